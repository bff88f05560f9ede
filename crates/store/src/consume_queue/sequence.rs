//! Decides what a queue does with a record whose queue offset is not the next one.
//!
//! Without a record checksum, nothing protects a record's topic, queue id and queue offset. One record is therefore
//! not enough to make a queue drop entries, or skip more offsets than known damage explains. The queue remembers the
//! *jump*, and its next record shows whether the jump was real.
//!
//! A record checksum or the master's own queue also confirms a jump. The master and its consumers continue from there,
//! so a slave that refused would hide every new message.
//!
//! If damage moves a record without a checksum to exactly the next offset of another queue, there is no jump. A broker
//! without another copy then cannot tell the two records apart, and keeps the first.

use mqcontainer_protocol::ids::PhysicalOffset;

/// A record whose queue offset was out of sequence, and that no later record has confirmed or refuted yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Jump {
    pub(crate) expected: i64,
    pub(crate) found: i64,
    /// Whether the record is the queue's last entry. Otherwise it is held back.
    pub(crate) is_enqueued: bool,
    /// The fields of the record's queue entry.
    pub(crate) position: PhysicalOffset,
    pub(crate) size: i32,
    pub(crate) tags_code: i64,
}

/// The end of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sequence {
    /// The queue's max offset.
    pub(crate) expected: i64,
    pub(crate) is_empty: bool,
    /// The position of the newest entry's record, if it is known.
    pub(crate) last_position: Option<PhysicalOffset>,
    pub(crate) jump: Option<Jump>,
}

/// What else is known about a record that is out of sequence.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Evidence {
    /// Whether the offset is right: the record checksum matches, or Java may have recreated the topic.
    pub(crate) is_trusted: bool,
    /// Whether the record's own header is in doubt until it is repaired.
    pub(crate) awaits_repair: bool,
    /// How many entries known damage can have removed since the queue's last record.
    pub(crate) missing_entries_max: i64,
}

/// What a queue does with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Add it at its offset.
    Follow,
    /// Add it at its offset, which removes no entry, and remember the jump.
    FollowForNow,
    /// Remember the jump, and add nothing.
    Hold,
    /// Add the held record, and then this one.
    Confirm(Jump),
    /// Remove the entry of the jump, and add this record.
    Undo(Jump),
}

impl Sequence {
    pub(crate) const EMPTY: Sequence = Sequence { expected: 0, is_empty: true, last_position: None, jump: None };

    /// `found` must be a valid queue offset.
    pub(crate) fn step(&self, found: i64, evidence: Evidence) -> Step {
        match self.jump {
            _ if found == self.expected => Step::Follow,
            Some(jump) if !jump.is_enqueued && found - 1 == jump.found => Step::Confirm(jump),
            _ if evidence.is_trusted => Step::Follow,
            Some(jump) if jump.is_enqueued && (0..=1).contains(&(found - jump.expected)) => Step::Undo(jump),
            _ if found < self.expected => Step::Hold,
            // The queue would start at that offset, and consumers would be moved there.
            _ if self.is_empty && evidence.awaits_repair => Step::Hold,
            // A record whose damage moved it to another queue may not have been noticed.
            _ if self.is_empty || found - self.expected <= evidence.missing_entries_max + 1 => Step::FollowForNow,
            _ => Step::Hold,
        }
    }

    /// Returns the end of the queue after it has taken `step` for `record`.
    pub(crate) fn after(self, step: Step, record: Jump) -> Sequence {
        if step == Step::Hold {
            return Sequence { jump: Some(record), ..self };
        }
        Sequence {
            expected: record.found + 1,
            is_empty: false,
            last_position: Some(record.position),
            jump: (step == Step::FollowForNow).then_some(Jump { is_enqueued: true, ..record }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the max offset after each record, for a queue that expects offset 10.
    fn ends(offsets: &[i64], evidence: Evidence) -> Vec<i64> {
        let mut sequence = Sequence { expected: 10, ..Sequence::default() };
        let add = |&found: &i64| {
            let position = PhysicalOffset(0);
            let record =
                Jump { expected: sequence.expected, found, is_enqueued: false, position, size: 1, tags_code: 0 };
            sequence = sequence.after(sequence.step(found, evidence), record);
            sequence.expected
        };
        offsets.iter().map(add).collect()
    }

    #[test]
    fn one_record_does_not_move_a_queue() {
        for wrong in [0, 2, 9, 74, 1 << 40] {
            assert_eq!(ends(&[wrong, 11], Evidence::default()), [10, 12], "a damaged offset");
            assert_eq!(ends(&[wrong, 10], Evidence::default()), [10, 11], "a record of another queue");
        }
        assert_eq!(ends(&[11, 11, 12], Evidence::default()), [12, 12, 13]);
    }

    #[test]
    fn a_second_record_or_other_evidence_does() {
        assert_eq!(ends(&[0, 1], Evidence::default()), [10, 2]);
        assert_eq!(ends(&[0], Evidence { is_trusted: true, ..Evidence::default() }), [1]);
        assert_eq!(ends(&[15], Evidence { missing_entries_max: 5, ..Evidence::default() }), [16]);
    }
}
