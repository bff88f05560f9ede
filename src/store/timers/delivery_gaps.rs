//! What a wheel remembers beside its progress, because Java knows only a time up to which all is delivered. Pure.

use std::ops::Range;

use bytes::{Buf, BufMut};

use super::progress::TimerProgress;
use crate::protocol::ids::Millis;

/// The end of `config/timercheck`. Times are those of slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ProgressExceptions {
    /// Here the master may have timers that are not in this copy of its log.
    pub(super) not_replicated: Range<Millis>,
    /// Here this slave has left timers of POP to its master.
    pub(super) left_to_master: Range<Millis>,
    /// Here Java has rolled timers, so that several units stand for one.
    pub(super) rolled: Range<Millis>,
    /// How far it had come as a slave, when it began to lead and went back for what it had left.
    pub(super) escaped: TimerProgress,
}

impl ProgressExceptions {
    /// Whether a Java master that went on where this slave is would lose timers.
    pub(super) fn has_gaps(&self) -> bool {
        !self.not_replicated.is_empty() || !self.left_to_master.is_empty()
    }

    /// Java has delivered the slots before this time by itself.
    pub(super) fn close_gaps(&mut self, before: Millis) {
        for gap in [&mut self.not_replicated, &mut self.left_to_master] {
            gap.start = gap.start.max(before);
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let escaped = self.escaped.encode();
        let times = [&self.not_replicated, &self.left_to_master, &self.rolled]
            .into_iter()
            .flat_map(|slots| [slots.start.0, slots.end.0]);
        let mut bytes: Vec<u8> =
            times.chain([escaped.len() as i64]).flat_map(i64::to_be_bytes).chain(escaped).collect();
        bytes.put_u32(crc32fast::hash(&bytes));
        bytes
    }

    /// None when they are damaged, or the file is of a release without them.
    pub(super) fn decode(bytes: &[u8]) -> Option<ProgressExceptions> {
        let mut fields = bytes;
        let mut slots = || Some(Millis(fields.try_get_i64().ok()?)..Millis(fields.try_get_i64().ok()?));
        let (not_replicated, left_to_master, rolled) = (slots()?, slots()?, slots()?);
        let len = usize::try_from(fields.try_get_i64().ok()?).ok()?;
        let (escaped, mut rest) = fields.split_at_checked(len)?;
        let is_valid = crc32fast::hash(&bytes[..bytes.len() - rest.len()]) == rest.try_get_u32().ok()?;
        is_valid.then_some(ProgressExceptions {
            not_replicated,
            left_to_master,
            rolled,
            escaped: TimerProgress::decode(escaped)?,
        })
    }
}

/// Widens `slots` to hold one more.
pub(super) fn extend_range(slots: &mut Range<Millis>, slot: Millis) {
    *slots = if slots.is_empty() { slot..slot.plus(1) } else { slots.start.min(slot)..slots.end.max(slot.plus(1)) };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::ids::QueueOffset;
    use crate::store::timers::progress::Tick;

    #[test]
    fn round_trips_and_decodes_zeros_of_an_older_file_as_none() {
        let [not_replicated, left_to_master, rolled] = [1, 3, 5].map(|time| Millis(time)..Millis(time + 1));
        let mut exceptions =
            ProgressExceptions { not_replicated, left_to_master, rolled, escaped: TimerProgress::default() };
        exceptions.escaped.raise(Tick::ALL, QueueOffset(7));
        assert_eq!(ProgressExceptions::decode(&[exceptions.encode(), vec![0; 100]].concat()), Some(exceptions));
        assert_eq!(ProgressExceptions::decode(&[0; 100]), None);
    }
}
