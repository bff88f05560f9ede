//! A run of a queue as the broker reads it for itself: every place is accounted for, also one whose message is gone.

use bytes::Bytes;

use super::gather::RecordGatherer;
use super::view::View;
use crate::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use crate::store::commit_log::segments::ReadMode;
use crate::store::consume_queue::queue::Unit;
use crate::store::error::ReadError;
use crate::store::recovery::corruption;

/// How long a run may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanLimit {
    /// Places at most.
    pub messages: usize,
    /// It ends with the record that reaches so many bytes.
    pub bytes: usize,
}

/// Places of a queue that follow each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueScan {
    /// In their order.
    pub entries: Vec<ScanEntry>,
    /// Where to go on.
    pub next: QueueOffset,
}

/// One place of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanEntry {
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
    pub fn scan_queue(
        &self,
        topic: &str,
        queue: QueueId,
        from: QueueOffset,
        limit: ScanLimit,
        read_mode: ReadMode,
    ) -> Result<QueueScan, ReadError> {
        let truncations = self.shared.log.truncations();
        let empty = |next| Ok(QueueScan { entries: Vec::new(), next });
        let Some(queue) = self.shared.queues.get(topic, queue) else { return empty(from) };
        let range = queue.range();
        let first = from.max(range.min);
        let count = usize::try_from(range.max - first).unwrap_or(0).min(limit.messages);
        if count == 0 {
            return empty(first);
        }
        let units = self.shared.queues.read(&queue, first.0, count, read_mode)?;
        let (mut records, lengths) = self.gather_records(&units, limit.bytes, read_mode)?;
        if self.shared.log.truncations() != truncations {
            // The units may point to where other records stand by now.
            return empty(first);
        }
        let mut scan = QueueScan { entries: Vec::with_capacity(lengths.len()), next: first };
        for (unit, len) in units.iter().zip(lengths) {
            let record =
                Some(records.split_to(len)).filter(|record| corruption::is_readable(record, unit.physical, true));
            scan.entries.push(ScanEntry {
                offset: scan.next,
                physical: unit.physical,
                tags_code: unit.tags_code,
                record,
            });
            scan.next = scan.next + 1;
        }
        Ok(scan)
    }

    /// The records of the first units, and the length of each: 0 where the log has none.
    fn gather_records(
        &self,
        units: &[Unit],
        max_bytes: usize,
        read_mode: ReadMode,
    ) -> Result<(Bytes, Vec<usize>), ReadError> {
        let mut gatherer = RecordGatherer::new(&self.shared.log, &self.shared.block_cache, read_mode, 0);
        let mut lengths = Vec::with_capacity(units.len());
        for (index, unit) in units.iter().enumerate() {
            let len = usize::try_from(unit.size).unwrap_or(0);
            let is_found = !unit.is_blank() && gatherer.add(unit.physical, len, &units[index..])?;
            lengths.push(if is_found { len } else { 0 });
            if gatherer.bytes.len() >= max_bytes {
                break;
            }
        }
        Ok((gatherer.bytes.into(), lengths))
    }
}
