//! Time ranges in which the timer wheel's delivery progress (the set of timers that count as delivered) is not
//! accurate. This module does no I/O.
//!
//! A Java broker's progress is a single time, up to which all timers are delivered. A Java master that comes back
//! online may copy that time from this slave. If the slave lacks or has skipped earlier timers, the master would never
//! deliver them. This module records the time ranges of those timers, and the ranges in which a timer could be
//! delivered twice.
//!
//! A slot groups the timers that are due in the same interval. A gap is a range of slots that this broker counts as
//! delivered although the master may still have undelivered timers in it.

use std::ops::Range;

use bytes::{Buf, BufMut};
use mqcontainer_protocol::ids::Millis;

use super::progress::TimerProgress;

/// The time ranges in which the delivery progress is not accurate. They form the last section of `config/timercheck`.
/// All ranges are ranges of slot times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct InexactProgressRanges {
    /// Slots in which the master may have timers that this replica lacks.
    pub(super) not_replicated: Range<Millis>,
    /// Slots in which this slave, as acting master, skipped POP timers (those that POP consumption uses internally).
    /// Only the real master can deliver them.
    pub(super) left_to_master: Range<Millis>,
    /// Slots with timers that Java has rolled (appended again), so that one timer has several entries in the timer log.
    pub(super) rolled: Range<Millis>,
    /// The timers that this broker processed as acting master. It skipped the POP timers among them, and forwarded the
    /// rest to other masters (Java: escape). If this broker is promoted to master, it rescans the slots of
    /// `left_to_master` to deliver the POP timers. This set keeps the rescan from delivering the forwarded timers
    /// again.
    pub(super) processed_as_acting_master: TimerProgress,
}

impl InexactProgressRanges {
    /// Returns whether a Java master that continued from this slave's progress would lose timers.
    pub(super) fn has_gaps(&self) -> bool {
        !self.not_replicated.is_empty() || !self.left_to_master.is_empty()
    }

    /// Removes the slots before `delivered_until` from the gaps, because a Java master has delivered them itself.
    pub(super) fn close_gaps(&mut self, delivered_until: Millis) {
        for gap in [&mut self.not_replicated, &mut self.left_to_master] {
            gap.start = gap.start.max(delivered_until);
        }
    }

    /// Encodes the three ranges, then the length and bytes of `processed_as_acting_master`, then a CRC32 of all these.
    pub(super) fn encode(&self) -> Vec<u8> {
        let progress_bytes = self.processed_as_acting_master.encode();
        let times = [&self.not_replicated, &self.left_to_master, &self.rolled]
            .into_iter()
            .flat_map(|slots| [slots.start.0, slots.end.0]);
        let mut bytes: Vec<u8> =
            times.chain([progress_bytes.len() as i64]).flat_map(i64::to_be_bytes).chain(progress_bytes).collect();
        bytes.put_u32(crc32fast::hash(&bytes));
        bytes
    }

    /// Returns `None` if the data is corrupt or the file was written by a release without this section.
    pub(super) fn decode(bytes: &[u8]) -> Option<InexactProgressRanges> {
        let mut fields = bytes;
        let mut next_range = || Some(Millis(fields.try_get_i64().ok()?)..Millis(fields.try_get_i64().ok()?));
        let (not_replicated, left_to_master, rolled) = (next_range()?, next_range()?, next_range()?);
        let len = usize::try_from(fields.try_get_i64().ok()?).ok()?;
        let (progress_bytes, mut rest) = fields.split_at_checked(len)?;
        let is_valid = crc32fast::hash(&bytes[..bytes.len() - rest.len()]) == rest.try_get_u32().ok()?;
        is_valid.then_some(InexactProgressRanges {
            not_replicated,
            left_to_master,
            rolled,
            processed_as_acting_master: TimerProgress::decode(progress_bytes)?,
        })
    }
}

/// Extends the range `slots` to include `slot`.
pub(super) fn extend_range(slots: &mut Range<Millis>, slot: Millis) {
    *slots = if slots.is_empty() { slot..slot.plus(1) } else { slots.start.min(slot)..slots.end.max(slot.plus(1)) };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timers::progress::Tick;
    use mqcontainer_protocol::ids::QueueOffset;

    #[test]
    fn round_trips_and_decodes_zeros_of_an_older_file_as_none() {
        let [not_replicated, left_to_master, rolled] = [1, 3, 5].map(|time| Millis(time)..Millis(time + 1));
        let mut inexact_ranges = InexactProgressRanges {
            not_replicated,
            left_to_master,
            rolled,
            processed_as_acting_master: TimerProgress::default(),
        };
        inexact_ranges.processed_as_acting_master.mark_done_below(Tick::ALL, QueueOffset(7));
        assert_eq!(
            InexactProgressRanges::decode(&[inexact_ranges.encode(), vec![0; 100]].concat()),
            Some(inexact_ranges)
        );
        assert_eq!(InexactProgressRanges::decode(&[0; 100]), None);
    }
}
