//! What a member shows of a queue is committed, and in one life its end never goes back.

use std::collections::BTreeMap;

/// The ends of queues that one life has shown.
#[derive(Debug, Default)]
pub struct Shown(BTreeMap<i32, i64>);

impl Shown {
    /// A queue ends at `end`; its last message begins at `last`, and everything below `committed` is committed.
    pub fn show(&mut self, queue: i32, end: i64, last: i64, committed: i64) -> Result<(), String> {
        let before = self.0.insert(queue, end).unwrap_or(0);
        if end < before {
            return Err(format!("queue {queue} ended at {before} and ends at {end} now"));
        }
        if end > 0 && last >= committed {
            return Err(format!("queue {queue} shows a message at {last}, but only {committed} is committed"));
        }
        Ok(())
    }
}

#[test]
fn what_is_not_committed_and_what_goes_back_is_noticed() {
    let mut shown = Shown::default();
    assert_eq!(shown.show(0, 0, 0, 0), Ok(()));
    assert_eq!(shown.show(0, 2, 50, 100), Ok(()));
    assert!(shown.show(0, 3, 100, 100).is_err());
    assert!(Shown(BTreeMap::from([(0, 2)])).show(0, 1, 0, 100).is_err());
}
