//! Numbers in a queue are given once: no two acknowledged messages have the same, unless the first was allowed to be lost.

use std::collections::BTreeMap;

/// Acknowledged messages by queue and number.
#[derive(Debug, Default)]
pub struct AssignedOffsets {
    assigned: BTreeMap<(i32, i64), i64>,
}

impl AssignedOffsets {
    /// A message that begins at `physical` has this number.
    pub fn assign(&mut self, queue: i32, offset: i64, physical_offset: i64) -> Result<(), String> {
        match self.assigned.insert((queue, offset), physical_offset) {
            Some(other) => {
                Err(format!("number {offset} of queue {queue} was given at {other} and at {physical_offset}"))
            }
            None => Ok(()),
        }
    }

    /// The highest number of each queue.
    pub fn highest_offsets(&self) -> BTreeMap<i32, i64> {
        self.assigned.keys().copied().collect()
    }

    /// Where the newest message of a queue is.
    pub fn newest_physical_offset(&self, queue: i32) -> Option<i64> {
        self.assigned.range((queue, 0)..(queue + 1, 0)).next_back().map(|(_, physical_offset)| *physical_offset)
    }

    /// The message that begins there has left its queue without a trace: if it was the newest, its number is free again.
    pub fn forget(&mut self, physical_offset: i64) {
        self.assigned.retain(|_, assigned| *assigned != physical_offset);
    }

    /// The log was cut by a power failure that was allowed to: what lay behind is forgotten.
    pub fn truncate(&mut self, end: i64) {
        self.assigned.retain(|_, physical_offset| *physical_offset < end);
    }
}

#[test]
fn a_queue_offset_assigned_twice_is_detected() {
    let mut offsets = AssignedOffsets::default();
    assert_eq!(offsets.assign(0, 1, 10), Ok(()));
    assert_eq!(offsets.assign(1, 1, 20), Ok(()));
    assert!(offsets.assign(0, 1, 30).is_err());
    assert_eq!(offsets.highest_offsets(), BTreeMap::from([(0, 1), (1, 1)]));
    offsets.truncate(20);
    assert_eq!(offsets.assign(1, 1, 20), Ok(()));
}
