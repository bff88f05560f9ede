//! Invariant: a queue offset always identifies the same message, on every broker and at every time, and a consumer is
//! never moved backwards.

use std::collections::BTreeMap;

/// The physical offsets of the messages that clients have seen, by queue id and queue offset.
#[derive(Debug, Default)]
pub struct ObservedMessages {
    pub physical_offsets: BTreeMap<(i32, i64), i64>,
}

impl ObservedMessages {
    /// Records a message that was reported to a producer or consumer. Fails if its queue offset identified another
    /// message before.
    pub fn record(&mut self, queue: i32, queue_offset: i64, physical_offset: i64) -> Result<(), String> {
        match self.physical_offsets.insert((queue, queue_offset), physical_offset) {
            Some(other) if other != physical_offset => {
                Err(format!("message {queue_offset} of queue {queue} was at {other} and is now at {physical_offset}"))
            }
            _ => Ok(()),
        }
    }
}

/// Checks that the next offset returned to a consumer is not below `from`, the offset that it requested.
pub fn check_next(queue: i32, from: i64, next: i64) -> Result<(), String> {
    if next < from {
        return Err(format!("a consumer at {from} of queue {queue} is sent back to {next}"));
    }
    Ok(())
}

#[test]
fn a_different_message_at_the_same_queue_offset_is_detected() {
    let mut observed = ObservedMessages::default();
    assert_eq!(observed.record(0, 1, 100), Ok(()));
    assert_eq!(observed.record(0, 1, 100), Ok(()));
    assert_eq!(observed.record(1, 1, 200), Ok(()));
    assert!(observed.record(0, 1, 200).is_err());
    assert_eq!(check_next(0, 5, 5), Ok(()));
    assert!(check_next(0, 5, 4).is_err());
}
