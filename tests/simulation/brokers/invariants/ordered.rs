//! Messages of a producer that sends one after the other are in the log in that order; numbers of a queue have no gaps.

use std::collections::{BTreeMap, BTreeSet};

/// A walk through the committed log, record by record.
#[derive(Debug, Default)]
pub struct OrderChecker {
    last_sequences: BTreeMap<u64, u64>,
    next_offsets: BTreeMap<i32, i64>,
    /// Queues that go on with any number once.
    uncertain_queues: BTreeSet<i32>,
}

impl OrderChecker {
    /// The next record: `(producer, sequence)` of its body, `(queue, number)` it has.
    pub fn check_record(
        &mut self,
        (producer, sequence): (u64, u64),
        (queue, queue_offset): (i32, i64),
    ) -> Result<(), String> {
        if let Some(before) = self.last_sequences.insert(producer, sequence).filter(|before| *before >= sequence) {
            return Err(format!("message {sequence} of producer {producer} is behind {before}"));
        }
        let next = self.next_offsets.entry(queue).or_default();
        if self.uncertain_queues.remove(&queue) {
            *next = queue_offset;
        }
        if *next != queue_offset {
            return Err(format!("queue {queue} goes on with {queue_offset} instead of {next}"));
        }
        *next += 1;
        Ok(())
    }

    /// A bit of a message of this queue has turned. Of its queue and its number there is no checksum, so the next one may count it or not, or go on from
    /// what it says.
    pub fn mark_uncertain(&mut self, queue: i32) {
        self.uncertain_queues.insert(queue);
    }
}

#[test]
fn reordering_and_offset_gaps_are_detected() {
    let mut checker = OrderChecker::default();
    assert_eq!(checker.check_record((1, 1), (0, 0)), Ok(()));
    assert_eq!(checker.check_record((2, 1), (1, 0)), Ok(()));
    assert_eq!(checker.check_record((1, 3), (0, 1)), Ok(()));
    assert!(checker.check_record((1, 2), (0, 2)).is_err());
    assert!(checker.check_record((2, 2), (1, 2)).is_err());
    checker.mark_uncertain(1);
    assert_eq!(checker.check_record((2, 3), (1, 7)), Ok(()));
    assert!(checker.check_record((2, 4), (1, 9)).is_err());
}
