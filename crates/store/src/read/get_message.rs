//! Reading messages of a queue (Java: `DefaultMessageStore.getMessage`, `isTheBatchFull`).
//!
//! A record is hot if it is so close to the end of the log that it is probably in the page cache, and cold otherwise.

use bytes::Bytes;
use mqcontainer_config::Transfer;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};

use super::LogReader;
use super::entry_check::header_has_place;
use super::gather::RecordGatherer;
use crate::consume_queue::queue::{ConsumeQueueEntry, Queue, QueueRange};
use crate::error::ReadError;
use crate::options::LiveSettings;
use crate::read_mode::ReadMode;
use crate::record::corruption;

/// Lower bound for a request's byte limit, as in Java.
const READ_BYTES_MIN: usize = 100;
/// Upper bound for a request's byte limit (Java: `MAX_PULL_MSG_SIZE`).
const READ_BYTES_MAX: usize = 128 << 20;
/// Maximum number of queue entries that one filtered read examines, unless it requests more messages than that (Java:
/// `maxFilterMessageSize` of 16,000 bytes).
pub(crate) const FILTERED_ENTRIES_MAX: usize = 800;
/// Maximum memory reserved for a response before its records are read. Equals the maximum frame size.
const PREALLOCATED_BYTES_MAX: usize = 16 << 20;

/// The parameters of a read from one queue.
pub struct ReadRequest<'a> {
    /// Topic.
    pub topic: &'a str,
    /// Queue.
    pub queue: QueueId,
    /// The first message wanted.
    pub from: QueueOffset,
    /// Maximum number of messages.
    pub max_messages: usize,
    /// Maximum number of bytes. The first message is returned even if it is larger.
    pub max_bytes: usize,
    /// Selects messages by tags code. `None` selects all.
    pub filter: Option<&'a (dyn Fn(i64) -> bool + Sync)>,
}

/// Java's `GetMessageStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GetStatus {
    /// At least one message was found.
    Found,
    /// The queue has entries at the offset, but all that were examined are filtered out, blank or corrupt.
    NoMatchedMessage,
    /// Retention is deleting the requested messages.
    MessageWasRemoving,
    /// The queue's entry could not be read.
    OffsetFoundNull,
    /// The offset is greater than the queue's max offset.
    OffsetOverflowBadly,
    /// The offset equals the max offset, so there is no new message yet.
    OffsetOverflowOne,
    /// The offset is less than the queue's min offset.
    OffsetTooSmall,
    /// The queue has never had a message.
    NoMessageInQueue,
}

/// The outcome of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadResult {
    /// The status of the read.
    pub status: GetStatus,
    /// The offset for the next read.
    pub next: QueueOffset,
    /// The queue's min offset.
    pub min: QueueOffset,
    /// The queue's max offset.
    pub max: QueueOffset,
    /// The records as stored in the log. All are slices of one buffer.
    pub messages: Vec<Bytes>,
    /// Total size of the records.
    pub bytes: usize,
    /// Whether the last examined message is so far behind the end of the log that it is probably not in memory, so that
    /// a slave should serve the next read (`suggestPullingFromSlave`).
    pub is_cold: bool,
}

impl ReadResult {
    fn empty(status: GetStatus, next: QueueOffset, range: QueueRange) -> ReadResult {
        ReadResult { status, next, min: range.min, max: range.max, messages: Vec::new(), bytes: 0, is_cold: false }
    }
}

/// The outcome of a read with its records in one buffer, as a pull response carries them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadBatch {
    /// The status and offsets. `result.messages` is empty, because the messages are in `records`.
    pub result: ReadResult,
    /// The concatenated records.
    pub records: Bytes,
    /// The length of each record.
    pub lengths: Vec<usize>,
}

impl ReadBatch {
    pub(crate) fn empty(status: GetStatus, next: QueueOffset, range: QueueRange) -> ReadBatch {
        ReadBatch { result: ReadResult::empty(status, next, range), records: Bytes::new(), lengths: Vec::new() }
    }
}

impl LogReader<'_> {
    /// Reads messages of one queue into a single buffer.
    pub(crate) fn read_batch(
        &self,
        request: &ReadRequest<'_>,
        settings: &LiveSettings,
        read_mode: ReadMode,
    ) -> Result<ReadBatch, ReadError> {
        let from = request.from;
        let truncation_count_before = self.log.truncations();
        let Some(queue) = self.queues.get(request.topic, request.queue) else {
            return Ok(ReadBatch::empty(GetStatus::NoMessageInQueue, QueueOffset(0), QueueRange::default()));
        };
        let range = queue.readable_range();
        if range.max.0 == 0 {
            return Ok(ReadBatch::empty(GetStatus::NoMessageInQueue, QueueOffset(0), range));
        } else if from < range.min {
            return Ok(ReadBatch::empty(GetStatus::OffsetTooSmall, range.min, range));
        } else if from == range.max {
            return Ok(ReadBatch::empty(GetStatus::OffsetOverflowOne, from, range));
        } else if from > range.max {
            return Ok(ReadBatch::empty(GetStatus::OffsetOverflowBadly, range.max, range));
        }
        let limits = Limits {
            transfer: settings.get().transfer.clone(),
            max_messages: request.max_messages,
            max_bytes: request.max_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX),
        };
        // Without a filter every entry yields a message, so no more entries are read than messages are requested.
        let entries_max = match request.filter {
            Some(_) => FILTERED_ENTRIES_MAX.max(request.max_messages),
            None => limits.largest_message_limit().max(1),
        };
        let entries = self.visible_entries(&queue, from, entries_max, read_mode)?;
        if entries.is_empty() {
            // Retention deleted the queue file after the range check.
            let range = queue.readable_range();
            return Ok(ReadBatch::empty(GetStatus::OffsetFoundNull, range.min.max(from), range));
        }
        let hot_bytes = self.options.hot_bytes(&limits.transfer);
        let mut selection = self.select_entries(request, &entries, &limits, hot_bytes);
        let examined = &entries[..usize::try_from(selection.next - from).unwrap_or(0)];
        if request.filter.is_some() && selection.entries.len() < examined.len() {
            let proved = self.count_proved_entries(&queue, from, examined, truncation_count_before, read_mode)?;
            if proved < examined.len() {
                selection = self.select_entries(request, &examined[..proved], &limits, hot_bytes);
            }
        }
        let source =
            EntrySource { queue: &queue, from, entries: &entries, truncations: truncation_count_before, read_mode };
        let batch = self.load_records(selection, source, range)?;
        if self.log.truncations() != truncation_count_before {
            // The log was truncated, so the entries may now point to different records.
            return Ok(ReadBatch::empty(GetStatus::OffsetFoundNull, from, queue.readable_range()));
        }
        Ok(batch)
    }

    /// Selects queue entries until the batch is full. The last `hot_bytes` of the log count as hot.
    fn select_entries(
        &self,
        request: &ReadRequest<'_>,
        entries: &[ConsumeQueueEntry],
        limits: &Limits,
        hot_bytes: i64,
    ) -> Selection {
        let log_end = self.log.written();
        let entries_max = entries.len().min(limits.largest_message_limit());
        let mut selection =
            Selection { entries: Vec::with_capacity(entries_max), bytes: 0, next: request.from, is_cold: false };
        for entry in entries {
            let size = usize::try_from(entry.size).unwrap_or(0);
            let is_hot = log_end - entry.physical_offset <= hot_bytes;
            if limits.is_batch_full(&selection, size, is_hot) {
                break;
            }
            selection.next = selection.next + 1;
            selection.is_cold = !is_hot;
            // The tags code of a record that awaits repair may come from damaged tags.
            let awaits_repair = || self.log.damage.at(entry.physical_offset).is_some_and(|it| it.delays_readers());
            if entry.is_blank() || request.filter.is_some_and(|filter| !filter(entry.tags_code) && !awaits_repair()) {
                continue;
            }
            selection.bytes += size;
            selection.entries.push(*entry);
        }
        selection
    }

    /// Reads the selected records, using one read for records that are adjacent in the log.
    fn load_records(
        &self,
        selection: Selection,
        mut source: EntrySource<'_>,
        range: QueueRange,
    ) -> Result<ReadBatch, ReadError> {
        let mut read = ReadResult::empty(GetStatus::NoMatchedMessage, selection.next, range);
        read.is_cold = selection.is_cold;
        let log = self.log;
        // Limit the allocation, because a corrupt entry may have any size.
        let expected_bytes = selection.bytes.min(PREALLOCATED_BYTES_MAX);
        let mut gatherer = RecordGatherer::new(log, self.block_cache, source.read_mode, expected_bytes);
        let mut lengths = Vec::with_capacity(selection.entries.len());
        let mut remaining_entries = selection.entries.as_slice();
        while let Some((adjacent_entries, len)) = contiguous_prefix(remaining_entries, log.segment_bytes()) {
            let start = adjacent_entries.first().map_or(PhysicalOffset(0), |entry| entry.physical_offset);
            let buffer_start = gatherer.bytes.len();
            if gatherer.try_append_range(start, len, remaining_entries)? {
                if log.truncations() != source.truncations {
                    break;
                }
                let bytes = &mut gatherer.bytes;
                match self.retain_valid_records(
                    bytes,
                    buffer_start,
                    adjacent_entries,
                    &mut source,
                    read.is_cold,
                    &mut lengths,
                ) {
                    Ok(()) => {}
                    Err(error) if lengths.is_empty() || matches!(error, ReadError::WouldBlock) => return Err(error),
                    Err(_) => {
                        read.next = source.from;
                        break;
                    }
                }
            } else if log.truncations() == source.truncations {
                for entry in adjacent_entries {
                    self.check_mismatch(source.queue, source.advance_to(entry), entry, source.read_mode)?;
                }
                // Retention deleted the records in the meantime.
                read.status = GetStatus::MessageWasRemoving;
            }
            remaining_entries = &remaining_entries[adjacent_entries.len()..];
        }
        if !lengths.is_empty() {
            read.status = GetStatus::Found;
        }
        read.bytes = gatherer.bytes.len();
        Ok(ReadBatch { result: read, records: gatherer.bytes.into(), lengths })
    }

    /// Removes corrupt records from the buffer, because clients stop at such a record and drop all that follow. The
    /// records of `adjacent_entries` begin at `bytes[start]`, and the length of each valid one is added to `lengths`.
    /// Only records that may come from the disk are checked in full. At a record that awaits repair, this fails, and
    /// removes the rest.
    fn retain_valid_records(
        &self,
        bytes: &mut Vec<u8>,
        start: usize,
        adjacent_entries: &[ConsumeQueueEntry],
        source: &mut EntrySource<'_>,
        is_cold: bool,
        lengths: &mut Vec<usize>,
    ) -> Result<(), ReadError> {
        let checks_all = is_cold || !self.log.damage.is_idle();
        let (mut read_at, mut write_at) = (start, start);
        for entry in adjacent_entries {
            let end = read_at + usize::try_from(entry.size).unwrap_or(0);
            let record = bytes.get(read_at..end).unwrap_or_default();
            let offset = source.advance_to(entry);
            let is_trusted = !checks_all
                && !self.log.may_be_from_disk(entry.physical_offset)
                && corruption::is_well_formed(record, entry.physical_offset)
                && header_has_place(record, source.queue, offset);
            let is_readable = match is_trusted {
                true => Ok(true),
                false => self.check_record_of(source.queue, offset, entry, record, source.read_mode),
            };
            if is_readable.inspect_err(|_| bytes.truncate(write_at))? {
                lengths.push(end - read_at);
                if read_at != write_at {
                    bytes.copy_within(read_at..end, write_at);
                }
                write_at += end - read_at;
            }
            read_at = end;
        }
        bytes.truncate(write_at);
        Ok(())
    }
}

/// The consecutive entries from which a read has selected, which tell the queue offset of each selected one.
struct EntrySource<'a> {
    queue: &'a Queue,
    /// The offset of the first of `entries`.
    from: QueueOffset,
    entries: &'a [ConsumeQueueEntry],
    /// The log's truncation count before the entries were read.
    truncations: u64,
    read_mode: ReadMode,
}

impl EntrySource<'_> {
    /// Drops the entries before `entry`, and returns its offset.
    fn advance_to(&mut self, entry: &ConsumeQueueEntry) -> QueueOffset {
        let index = self.entries.iter().position(|other| other == entry).unwrap_or(0);
        self.entries = &self.entries[index..];
        self.from = self.from + index as i64;
        self.from
    }
}

/// The size limits of one response.
struct Limits {
    /// The broker's limits, such as `maxTransferCountOnMessageInMemory` and `maxTransferBytesOnMessageInDisk`.
    transfer: Transfer,
    /// The message limit of the request.
    max_messages: usize,
    max_bytes: usize,
}

impl Limits {
    /// Returns the message limit for records that are in memory (`is_hot`) or only on disk.
    fn max_messages(&self, is_hot: bool) -> usize {
        let messages = if is_hot { self.transfer.memory_messages } else { self.transfer.disk_messages };
        self.max_messages.min(messages as usize)
    }

    /// Returns the larger of the message limits for hot and for cold records.
    fn largest_message_limit(&self) -> usize {
        self.max_messages(true).max(self.max_messages(false))
    }

    fn max_bytes(&self, is_hot: bool) -> usize {
        let bytes = if is_hot { self.transfer.memory_bytes } else { self.transfer.disk_bytes };
        self.max_bytes.min(usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Returns whether a record of `size` bytes would exceed the limits (Java: `isTheBatchFull`). The first message
    /// always fits.
    fn is_batch_full(&self, selection: &Selection, size: usize, is_hot: bool) -> bool {
        let selected_count = selection.entries.len();
        selected_count > 0
            && (selected_count + 1 > self.max_messages(is_hot) || selection.bytes + size > self.max_bytes(is_hot))
    }
}

/// The queue entries selected for loading.
struct Selection {
    entries: Vec<ConsumeQueueEntry>,
    /// The total size of their records.
    bytes: usize,
    /// The offset after the last examined entry, which may have been filtered out.
    next: QueueOffset,
    /// Whether the record of the last examined entry is cold.
    is_cold: bool,
}

/// Returns the leading entries whose records are adjacent in one file, and their total size.
fn contiguous_prefix(entries: &[ConsumeQueueEntry], segment_bytes: i64) -> Option<(&[ConsumeQueueEntry], usize)> {
    let first = entries.first()?;
    let file_end = first.physical_offset.0 - first.physical_offset.0.rem_euclid(segment_bytes) + segment_bytes;
    let mut end = first.physical_offset + i64::from(first.size);
    let mut count = 1;
    for entry in &entries[1..] {
        if entry.physical_offset != end || (entry.physical_offset + i64::from(entry.size)).0 > file_end {
            break;
        }
        end = entry.physical_offset + i64::from(entry.size);
        count += 1;
    }
    Some((&entries[..count], usize::try_from(end - first.physical_offset).ok()?))
}
