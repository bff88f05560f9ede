//! Messages of a producer that sends one after the other are in the log in that order; numbers of a queue have no gaps.

use std::collections::{BTreeMap, BTreeSet};

/// A walk through the committed log, record by record.
#[derive(Debug, Default)]
pub struct Walk {
    newest: BTreeMap<u64, u64>,
    next: BTreeMap<i32, i64>,
    /// Queues that go on with any number once.
    open: BTreeSet<i32>,
}

impl Walk {
    /// The next record: `(producer, sequence)` of its body, `(queue, number)` it has.
    pub fn meet(&mut self, (producer, sequence): (u64, u64), (queue, number): (i32, i64)) -> Result<(), String> {
        if let Some(before) = self.newest.insert(producer, sequence).filter(|before| *before >= sequence) {
            return Err(format!("message {sequence} of producer {producer} is behind {before}"));
        }
        let next = self.next.entry(queue).or_default();
        if self.open.remove(&queue) {
            *next = number;
        }
        if *next != number {
            return Err(format!("queue {queue} goes on with {number} instead of {next}"));
        }
        *next += 1;
        Ok(())
    }

    /// A bit of a message of this queue has turned. Of its queue and its number there is no checksum, so the next one may count it or not, or go on from
    /// what it says.
    pub fn doubt(&mut self, queue: i32) {
        self.open.insert(queue);
    }
}

#[test]
fn another_order_and_a_gap_are_noticed() {
    let mut walk = Walk::default();
    assert_eq!(walk.meet((1, 1), (0, 0)), Ok(()));
    assert_eq!(walk.meet((2, 1), (1, 0)), Ok(()));
    assert_eq!(walk.meet((1, 3), (0, 1)), Ok(()));
    assert!(walk.meet((1, 2), (0, 2)).is_err());
    assert!(walk.meet((2, 2), (1, 2)).is_err());
    walk.doubt(1);
    assert_eq!(walk.meet((2, 3), (1, 7)), Ok(()));
    assert!(walk.meet((2, 4), (1, 9)).is_err());
}
