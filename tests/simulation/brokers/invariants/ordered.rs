//! Invariant: messages that a producer sends sequentially appear in the log in that order, and queue offsets have no
//! gaps.

use std::collections::{BTreeMap, BTreeSet};

/// Checks the committed log record by record.
#[derive(Debug, Default)]
pub struct OrderChecker {
    last_sequences: BTreeMap<u64, u64>,
    next_offsets: BTreeMap<i32, i64>,
    /// Queues whose next record may have any queue offset.
    uncertain_queues: BTreeSet<i32>,
}

impl OrderChecker {
    /// Checks the next record, given the producer and sequence number from its body, and its queue id and queue offset.
    pub fn check_record(
        &mut self,
        (producer, sequence): (u64, u64),
        (queue, queue_offset): (i32, i64),
    ) -> Result<(), String> {
        if let Some(before) = self.last_sequences.insert(producer, sequence).filter(|before| *before >= sequence) {
            return Err(format!("message {sequence} of producer {producer} is stored after message {before}"));
        }
        let next = self.next_offsets.entry(queue).or_default();
        if self.uncertain_queues.remove(&queue) {
            *next = queue_offset;
        }
        if *next != queue_offset {
            return Err(format!("queue {queue} continues at offset {queue_offset} instead of {next}"));
        }
        *next += 1;
        Ok(())
    }

    /// Records that a bit was flipped in a message of this queue. No checksum covers the queue id or queue offset, so
    /// the next message's offset may count the corrupt message, skip it, or continue from its corrupt offset.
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
