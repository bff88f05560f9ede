//! A run of a queue as the broker reads it for itself: every place is accounted for, also one whose message is gone.

use bytes::Bytes;

use super::gather::Gather;
use super::view::View;
use crate::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use crate::store::commit_log::segments::Patience;
use crate::store::consume_queue::queue::Unit;
use crate::store::error::ReadError;
use crate::store::recovery::corruption;

/// How long a run may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunLimit {
    /// Places at most.
    pub messages: usize,
    /// It ends with the record that reaches so many bytes.
    pub bytes: usize,
}

/// Places of a queue that follow each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// In their order.
    pub entries: Vec<RunEntry>,
    /// Where to go on.
    pub next: QueueOffset,
}

/// One place of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunEntry {
    /// Which.
    pub offset: QueueOffset,
    /// Where its record starts.
    pub physical: PhysicalOffset,
    /// As the consume queue has it.
    pub tags_code: i64,
    /// None when it has expired or is damaged. All records of a run share one buffer.
    pub record: Option<Bytes>,
}

impl View {
    /// Reads a queue from a place on, or from its first message if that comes later. Bodies are compared with their CRC.
    ///
    /// # Errors
    /// As [`View::read`].
    pub fn read_run(
        &self,
        topic: &str,
        queue: QueueId,
        from: QueueOffset,
        limit: RunLimit,
        patience: Patience,
    ) -> Result<Run, ReadError> {
        let cuts = self.shared.log.cuts();
        let nothing = |next| Ok(Run { entries: Vec::new(), next });
        let Some(queue) = self.shared.queues.get(topic, queue) else { return nothing(from) };
        let range = queue.range();
        let first = from.max(range.min);
        let count = usize::try_from(range.max - first).unwrap_or(0).min(limit.messages);
        if count == 0 {
            return nothing(first);
        }
        let units = self.shared.queues.read(&queue, first.0, count, patience)?;
        let (mut records, lengths) = self.gather_run(&units, limit.bytes, patience)?;
        if self.shared.log.cuts() != cuts {
            // The units may point to where other records stand by now.
            return nothing(first);
        }
        let mut run = Run { entries: Vec::with_capacity(lengths.len()), next: first };
        for (unit, len) in units.iter().zip(lengths) {
            let record =
                Some(records.split_to(len)).filter(|record| corruption::is_readable(record, unit.physical, true));
            run.entries.push(RunEntry { offset: run.next, physical: unit.physical, tags_code: unit.tags_code, record });
            run.next = run.next + 1;
        }
        Ok(run)
    }

    /// The records of the first units, and the length of each: 0 where the log has none.
    fn gather_run(&self, units: &[Unit], bytes: usize, patience: Patience) -> Result<(Bytes, Vec<usize>), ReadError> {
        let mut gather = Gather::new(&self.shared.log, &self.shared.blocks, patience, 0);
        let mut lengths = Vec::with_capacity(units.len());
        for (index, unit) in units.iter().enumerate() {
            let len = usize::try_from(unit.size).unwrap_or(0);
            let is_there = !unit.is_blank() && gather.add(unit.physical, len, &units[index..])?;
            lengths.push(if is_there { len } else { 0 });
            if gather.bytes.len() >= bytes {
                break;
            }
        }
        Ok((gather.bytes.into(), lengths))
    }
}
