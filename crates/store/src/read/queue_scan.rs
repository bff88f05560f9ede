//! Queue scans: sequential reads of a queue for the broker's own services, such as the delivery of delayed messages.
//! Unlike a pull, a scan returns an entry for every offset, even if its message is gone.

use bytes::Bytes;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};

use super::LogReader;
use super::gather::RecordGatherer;
use crate::consume_queue::queue::{ConsumeQueueEntry, Queue};
use crate::error::{Error, ReadError};
use crate::read_mode::ReadMode;

/// The size of each read of [`LogReader::for_each_record`].
const REPLAY_LIMIT: ScanLimit = ScanLimit { messages: 4_096, bytes: 1 << 20 };

/// The size limits of one scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanLimit {
    /// Maximum number of entries.
    pub messages: usize,
    /// Limit on the total size of the records. The record that reaches it is still included, and ends the scan.
    pub bytes: usize,
}

/// Consecutive entries of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueScan {
    /// The entries in offset order.
    pub entries: Vec<ScanEntry>,
    /// The offset for the next scan.
    pub next: QueueOffset,
}

/// One queue offset and its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanEntry {
    /// The queue offset.
    pub offset: QueueOffset,
    /// The commit log offset at which its record starts.
    pub physical_offset: PhysicalOffset,
    /// The `tagsCode` of the consume queue entry: the hash of the tags or, in the delay topic, the message's due time.
    pub tags_code: i64,
    /// Whether the offset never had a message, or a floor hides it.
    pub is_blank: bool,
    /// The record, or `None` if it has expired or is corrupt. All records of a scan share one buffer.
    pub record: Option<Bytes>,
}

impl LogReader<'_> {
    /// Scans a queue from `from`, or from its min offset if that is greater. Verifies checksums and tags codes.
    pub(crate) fn scan_queue(
        &self,
        topic: &str,
        queue: QueueId,
        from: QueueOffset,
        limit: ScanLimit,
        read_mode: ReadMode,
    ) -> Result<QueueScan, ReadError> {
        let truncations_before = self.log.truncations();
        let empty_scan = |next| Ok(QueueScan { entries: Vec::new(), next });
        let Some(queue) = self.queues.get(topic, queue) else { return empty_scan(from) };
        let range = queue.readable_range();
        let first_offset = from.max(range.min);
        let count = usize::try_from(range.max - first_offset).unwrap_or(0).min(limit.messages);
        if count == 0 {
            return empty_scan(first_offset);
        }
        let entries = self.visible_entries(&queue, first_offset, count, read_mode)?;
        self.scan_entries(&queue, first_offset, &entries, limit.bytes, truncations_before, read_mode)
    }

    /// Reads and checks the records of `entries`, the first of which is at `from`, until `max_bytes` is reached.
    /// `truncations` is the log's count from before the entries were read.
    pub(super) fn scan_entries(
        &self,
        queue: &Queue,
        from: QueueOffset,
        entries: &[ConsumeQueueEntry],
        max_bytes: usize,
        truncations: u64,
        read_mode: ReadMode,
    ) -> Result<QueueScan, ReadError> {
        let (mut records, lengths) = self.gather_records(entries, max_bytes, read_mode)?;
        let mut scan = QueueScan { entries: Vec::with_capacity(lengths.len()), next: from };
        if self.log.truncations() != truncations {
            // The log was truncated, so the entries may now point to different records.
            return Ok(scan);
        }
        for (entry, len) in entries.iter().zip(lengths) {
            let bytes = records.split_to(len);
            let is_readable = match len {
                0 if entry.is_blank() => Ok(false),
                0 => self.check_mismatch(queue, scan.next, entry, read_mode).map(|()| false),
                _ => match self.check_record_of(queue, scan.next, entry, &bytes, read_mode) {
                    Ok(true) => {
                        self.check_tags_code(queue, scan.next, entry, &bytes).map(|()| true).map_err(Into::into)
                    }
                    other => other,
                },
            };
            let record = match is_readable {
                Ok(is_readable) => is_readable.then_some(bytes),
                Err(error) if scan.entries.is_empty() || matches!(error, ReadError::WouldBlock) => return Err(error),
                Err(_) => break,
            };
            scan.entries.push(ScanEntry {
                offset: scan.next,
                physical_offset: entry.physical_offset,
                tags_code: entry.tags_code,
                is_blank: entry.is_blank(),
                record,
            });
            scan.next = scan.next + 1;
        }
        Ok(scan)
    }

    /// Visits the readable records in queue 0 of a system topic, from `from` on. Blocks on I/O.
    pub(crate) fn for_each_record(
        &self,
        topic: &str,
        mut from: QueueOffset,
        mut visit: impl FnMut(&RecordView<'_>),
    ) -> Result<(), Error> {
        loop {
            let scan = match self.scan_queue(topic, QueueId(0), from, REPLAY_LIMIT, ReadMode::Blocking) {
                Ok(scan) if scan.next > from => scan,
                Ok(_) | Err(ReadError::WouldBlock) => return Ok(()),
                // The repair applies the record.
                Err(ReadError::Failed(Error::AwaitingRepair { .. })) => {
                    QueueScan { entries: Vec::new(), next: from.max(self.queue_range(topic, QueueId(0)).min) + 1 }
                }
                Err(ReadError::Failed(error)) => return Err(error),
            };
            let records = scan.entries.iter().filter_map(|entry| entry.record.as_ref());
            records.flat_map(|bytes| RecordView::parse(bytes, BodyCrc::Trust)).for_each(|record| visit(&record));
            from = scan.next;
        }
    }

    /// Reads the records of `entries` until `max_bytes` is reached. Returns the concatenated records and the length of
    /// each, which is 0 for a record that is not in the log.
    fn gather_records(
        &self,
        entries: &[ConsumeQueueEntry],
        max_bytes: usize,
        read_mode: ReadMode,
    ) -> Result<(Bytes, Vec<usize>), ReadError> {
        let mut gatherer = RecordGatherer::new(self.log, self.block_cache, read_mode, 0);
        let mut lengths = Vec::with_capacity(entries.len());
        for (index, entry) in entries.iter().enumerate() {
            let len = usize::try_from(entry.size).unwrap_or(0);
            let is_found =
                !entry.is_blank() && gatherer.try_append_range(entry.physical_offset, len, &entries[index..])?;
            lengths.push(if is_found { len } else { 0 });
            if gatherer.bytes.len() >= max_bytes {
                break;
            }
        }
        Ok((gatherer.bytes.into(), lengths))
    }
}
