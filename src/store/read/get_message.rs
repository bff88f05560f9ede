//! Reading messages of a queue (Java: `DefaultMessageStore.getMessage`, `isTheBatchFull`).

use bytes::Bytes;

use super::gather::RecordGatherer;
use super::view::View;
use crate::config::Transfer;
use crate::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use crate::store::commit_log::segments::ReadMode;
use crate::store::consume_queue::queue::{Range, Unit};
use crate::store::error::ReadError;
use crate::store::recovery::corruption;

/// Java reads at least so many bytes, whatever the client says.
const READ_BYTES_MIN: usize = 100;
/// Java: `MAX_PULL_MSG_SIZE`.
const READ_BYTES_MAX: usize = 128 << 20;
/// Java: `maxFilterMessageSize` of 16,000 bytes: units that one read looks at.
const UNITS_MAX: usize = 800;
/// Memory that is taken for an answer before its records are found; a frame is no longer.
const PREALLOCATED_BYTES_MAX: usize = 16 << 20;

/// What to read.
pub struct ReadRequest<'a> {
    /// Topic.
    pub topic: &'a str,
    /// Queue.
    pub queue: QueueId,
    /// The first message wanted.
    pub from: QueueOffset,
    /// At most so many messages.
    pub max_messages: usize,
    /// At most so many bytes, except that one message is always given.
    pub max_bytes: usize,
    /// Which tags codes are wanted; none wants all.
    pub filter: Option<&'a (dyn Fn(i64) -> bool + Sync)>,
}

/// Java's `GetMessageStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GetStatus {
    /// Messages.
    Found,
    /// Messages were there, none of them wanted.
    NoMatchedMessage,
    /// Retention is deleting them.
    MessageWasRemoving,
    /// The queue's entry could not be read.
    OffsetFoundNull,
    /// Far behind the end.
    OffsetOverflowBadly,
    /// At the end: nothing new yet.
    OffsetOverflowOne,
    /// Before the beginning.
    OffsetTooSmall,
    /// The queue has never had a message.
    NoMessageInQueue,
}

/// The outcome of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadResult {
    /// What it found.
    pub status: GetStatus,
    /// Where to go on.
    pub next: QueueOffset,
    /// First message of the queue.
    pub min: QueueOffset,
    /// Next message to come.
    pub max: QueueOffset,
    /// Records as stored, slices of one buffer.
    pub messages: Vec<Bytes>,
    /// Bytes of them all.
    pub bytes: usize,
    /// The messages lie so far behind the end of the log that a slave should serve them (`suggestPullingFromSlave`).
    pub is_cold: bool,
}

impl ReadResult {
    fn empty(status: GetStatus, next: QueueOffset, range: Range) -> ReadResult {
        ReadResult { status, next, min: range.min, max: range.max, messages: Vec::new(), bytes: 0, is_cold: false }
    }
}

/// The outcome of a read with its messages in one piece, as an answer carries them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadBatch {
    /// What was found, without the messages.
    pub read: ReadResult,
    /// The records one behind the other.
    pub records: Bytes,
    /// The length of each.
    pub lengths: Vec<usize>,
}

impl ReadBatch {
    fn empty(status: GetStatus, next: QueueOffset, range: Range) -> ReadBatch {
        ReadBatch { read: ReadResult::empty(status, next, range), records: Bytes::new(), lengths: Vec::new() }
    }
}

impl View {
    /// Reads messages of one queue.
    ///
    /// # Errors
    /// [`ReadError::WouldBlock`] without patience when the device would be needed; [`ReadError::Failed`] when a read failed.
    pub fn read(&self, request: &ReadRequest<'_>, read_mode: ReadMode) -> Result<ReadResult, ReadError> {
        let ReadBatch { mut read, mut records, lengths } = self.read_batch(request, read_mode)?;
        read.messages = lengths.into_iter().map(|len| records.split_to(len)).collect();
        Ok(read)
    }

    /// Reads messages of one queue into one piece.
    ///
    /// # Errors
    /// As [`View::read`].
    pub fn read_batch(&self, request: &ReadRequest<'_>, read_mode: ReadMode) -> Result<ReadBatch, ReadError> {
        let from = request.from;
        let truncations = self.shared.log.truncations();
        let Some(queue) = self.shared.queues.get(request.topic, request.queue) else {
            return Ok(ReadBatch::empty(GetStatus::NoMessageInQueue, QueueOffset(0), Range::default()));
        };
        let range = queue.range();
        if range.max.0 == 0 {
            return Ok(ReadBatch::empty(GetStatus::NoMessageInQueue, QueueOffset(0), range));
        } else if from < range.min {
            return Ok(ReadBatch::empty(GetStatus::OffsetTooSmall, range.min, range));
        } else if from == range.max {
            return Ok(ReadBatch::empty(GetStatus::OffsetOverflowOne, from, range));
        } else if from > range.max {
            return Ok(ReadBatch::empty(GetStatus::OffsetOverflowBadly, range.max, range));
        }
        // Without a filter every unit is a message, and no more are needed than messages are wanted.
        let limits = Limits {
            transfer: self.shared.settings().transfer.clone(),
            messages: request.max_messages,
            bytes: request.max_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX),
        };
        let units_max = match request.filter {
            Some(_) => UNITS_MAX.max(request.max_messages),
            None => limits.messages(true).max(limits.messages(false)).max(1),
        };
        let units = self.shared.queues.read(&queue, from.0, units_max, read_mode)?;
        if units.is_empty() {
            // Its file went with retention since the look at the range.
            let range = queue.range();
            return Ok(ReadBatch::empty(GetStatus::OffsetFoundNull, range.min.max(from), range));
        }
        let selection = self.select(request, &units, &limits);
        let batch = self.load(selection, range, read_mode)?;
        if self.shared.log.truncations() != truncations {
            // The units may point to where other records stand by now.
            return Ok(ReadBatch::empty(GetStatus::OffsetFoundNull, from, queue.range()));
        }
        Ok(batch)
    }

    /// Picks units until the batch is full.
    fn select(&self, request: &ReadRequest<'_>, units: &[Unit], limits: &Limits) -> Selection {
        let end = self.shared.log.written();
        let hot_bytes = self.shared.options.hot_bytes();
        let units_max = units.len().min(limits.messages(true).max(limits.messages(false)));
        let mut selection =
            Selection { units: Vec::with_capacity(units_max), bytes: 0, next: request.from, is_cold: false };
        for unit in units {
            let size = usize::try_from(unit.size).unwrap_or(0);
            let is_hot = end - unit.physical <= hot_bytes;
            if limits.is_full(&selection, size, is_hot) {
                break;
            }
            selection.next = selection.next + 1;
            selection.is_cold = !is_hot;
            if unit.is_blank() || request.filter.is_some_and(|filter| !filter(unit.tags_code)) {
                continue;
            }
            selection.bytes += size;
            selection.units.push(*unit);
        }
        selection
    }

    /// Reads the records; neighbours in the log with one read.
    fn load(&self, selection: Selection, range: Range, read_mode: ReadMode) -> Result<ReadBatch, ReadError> {
        let mut read = ReadResult::empty(GetStatus::NoMatchedMessage, selection.next, range);
        read.is_cold = selection.is_cold;
        let log = &self.shared.log;
        // A damaged unit may say any length.
        let expected = selection.bytes.min(PREALLOCATED_BYTES_MAX);
        let mut gatherer = RecordGatherer::new(log, &self.shared.block_cache, read_mode, expected);
        let mut lengths = Vec::with_capacity(selection.units.len());
        let mut rest = selection.units.as_slice();
        while let Some((run, len)) = contiguous_prefix(rest, log.segment_bytes()) {
            let start = run.first().map_or(PhysicalOffset(0), |unit| unit.physical);
            let before = gatherer.bytes.len();
            if gatherer.add(start, len, rest)? {
                self.retain_valid_records(&mut gatherer.bytes, before, run, read.is_cold, &mut lengths);
            } else if lengths.is_empty() {
                // Retention was faster.
                read.status = GetStatus::MessageWasRemoving;
            }
            rest = &rest[run.len()..];
        }
        if !lengths.is_empty() {
            read.status = GetStatus::Found;
        }
        read.bytes = gatherer.bytes.len();
        Ok(ReadBatch { read, records: gatherer.bytes.into(), lengths })
    }
}

impl View {
    /// Leaves out what is no message any more: clients stop at it and drop what comes behind it. Bodies are compared with their CRC only where they
    /// come from the disk.
    fn retain_valid_records(
        &self,
        bytes: &mut Vec<u8>,
        start: usize,
        run: &[Unit],
        is_cold: bool,
        lengths: &mut Vec<usize>,
    ) {
        let (mut from, mut to) = (start, start);
        for unit in run {
            let end = from + usize::try_from(unit.size).unwrap_or(0);
            let found = bytes.get(from..end).unwrap_or_default();
            if corruption::is_readable(found, unit.physical, is_cold || self.shared.is_from_previous_run(unit.physical))
            {
                lengths.push(end - from);
                if from != to {
                    bytes.copy_within(from..end, to);
                }
                to += end - from;
            } else {
                self.shared.log.report_corrupt(unit.physical);
            }
            from = end;
        }
        bytes.truncate(to);
    }
}

/// What one answer holds at most.
struct Limits {
    transfer: Transfer,
    /// What the request says.
    messages: usize,
    bytes: usize,
}

impl Limits {
    /// Messages at most, of records that are in memory or on disk only.
    fn messages(&self, is_hot: bool) -> usize {
        let messages = if is_hot { self.transfer.memory_messages } else { self.transfer.disk_messages };
        self.messages.min(messages as usize)
    }

    fn bytes(&self, is_hot: bool) -> usize {
        let bytes = if is_hot { self.transfer.memory_bytes } else { self.transfer.disk_bytes };
        self.bytes.min(usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Java: `isTheBatchFull`; the first message always fits.
    fn is_full(&self, selection: &Selection, size: usize, is_hot: bool) -> bool {
        let units = selection.units.len();
        units > 0 && (units + 1 > self.messages(is_hot) || selection.bytes + size > self.bytes(is_hot))
    }
}

/// Units to load.
struct Selection {
    units: Vec<Unit>,
    bytes: usize,
    next: QueueOffset,
    is_cold: bool,
}

/// The first units whose records lie side by side in one file, and their bytes.
fn contiguous_prefix(units: &[Unit], segment_bytes: i64) -> Option<(&[Unit], usize)> {
    let first = units.first()?;
    let file_end = first.physical.0 - first.physical.0.rem_euclid(segment_bytes) + segment_bytes;
    let mut end = first.physical + i64::from(first.size);
    let mut count = 1;
    for unit in &units[1..] {
        if unit.physical != end || (unit.physical + i64::from(unit.size)).0 > file_end {
            break;
        }
        end = unit.physical + i64::from(unit.size);
        count += 1;
    }
    Some((&units[..count], usize::try_from(end - first.physical).ok()?))
}
