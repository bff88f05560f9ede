//! Checks the entries of consume queue files against the commit log, before a reader concludes from one that its message
//! has expired or is corrupt. The entries that are still in memory are trusted.
//!
//! Entries have no checksum in Java's format, so a pull checks only their order and range, and examines the log only if
//! an entry does not lead to its record.

use std::ops::ControlFlow;

use mqcontainer_protocol::filter::is_extension_address;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name;

use super::LogReader;
use crate::commit_log::iter::{Piece, walk_pieces};
use crate::commit_log::scanner;
use crate::consume_queue::lmq;
use crate::consume_queue::queue::{ConsumeQueueEntry, Queue};
use crate::consume_queue::search::EntryReader;
use crate::dispatch::dispatcher;
use crate::error::{Error, ReadError};
use crate::read_mode::ReadMode;
use crate::record::corruption::{PHYSICAL_OFFSET_AT, QUEUE_ID_AT, QUEUE_OFFSET_AT, SYS_FLAG_AT};

/// Returns the offset that a record claims in a queue, which may be a light message queue.
pub(crate) fn offset_in(queue: &Queue, record: &RecordView<'_>) -> Option<QueueOffset> {
    if record.queue_id == queue.id && *record.topic == *queue.topic {
        return Some(record.queue_offset);
    }
    let lmqs = topic_name::is_lmq(&queue.topic).then(|| lmq::names_and_offsets(record.topic, record.properties))?;
    lmqs.into_iter().find(|(name, _)| **name == *queue.topic).map(|(_, offset)| offset)
}

/// Returns whether a record's header names this queue id and offset. It never names those of a light message queue.
pub(super) fn header_has_place(header: &[u8], queue: &Queue, offset: QueueOffset) -> bool {
    let has_field = |at: usize, value: &[u8]| header.get(at..).is_some_and(|rest| rest.starts_with(value));
    has_field(QUEUE_ID_AT, &queue.id.0.to_be_bytes()) && has_field(QUEUE_OFFSET_AT, &offset.0.to_be_bytes())
        || topic_name::is_lmq(&queue.topic)
}

impl LogReader<'_> {
    /// Returns whether an entry has the position, the size and the tags code of a record.
    pub(crate) fn is_entry_of(&self, record: &RecordView<'_>, entry: &ConsumeQueueEntry) -> bool {
        let expected = dispatcher::entry_of(self.options, record);
        // The delay levels may have changed since the dispatch, but they are whole seconds.
        let delay = entry.tags_code.saturating_sub(record.store_timestamp.0);
        let is_due_time = record.topic == topic_name::SCHEDULE && delay >= 0 && delay % 1_000 == 0;
        (entry.physical_offset, entry.size) == (expected.physical_offset, expected.size)
            && (entry.tags_code == expected.tags_code || is_due_time || is_extension_address(entry.tags_code))
    }

    /// Fails if the readable record in `bytes` refutes the tags code of its entry.
    pub(super) fn check_tags_code(
        &self,
        queue: &Queue,
        offset: QueueOffset,
        entry: &ConsumeQueueEntry,
        bytes: &[u8],
    ) -> Result<(), Error> {
        let is_refuted = offset.0 < queue.written_end()
            && RecordView::parse(bytes, BodyCrc::Trust).is_ok_and(|record| !self.is_entry_of(&record, entry))
            && self.log.damage.at(entry.physical_offset).is_none();
        if is_refuted {
            let reason = "an entry has the wrong tag or due time";
            return Err(self.queues.report_damage(queue, offset.0..offset.0 + 1, &reason));
        }
        Ok(())
    }

    /// Fails if an entry points outside the log or below the topic's `floor`, although its message cannot have expired.
    /// Reads nothing.
    pub(crate) fn check_bounds(
        &self,
        queue: &Queue,
        from: QueueOffset,
        entries: &[ConsumeQueueEntry],
        floor: PhysicalOffset,
    ) -> Result<(), Error> {
        let (start, end) = self.log.range();
        for (entry, offset) in entries.iter().zip(from.0..) {
            let position = entry.physical_offset;
            let is_valid = if position < start {
                queue.needs_new_min(start) || offset < queue.range().min.0
            } else if position < floor {
                let applied = queue.floor();
                position >= applied.valid_up_to || offset < applied.offset
            } else {
                i64::from(entry.size) <= end - position
            };
            if !is_valid && !entry.is_blank() && offset < queue.written_end() {
                return Err(self.queues.report_damage(queue, offset..offset + 1, &"an entry is out of range"));
            }
        }
        Ok(())
    }

    /// Checks an entry that a search has read, and on which its result depends.
    pub(crate) fn check_entry(
        &self,
        queue: &Queue,
        offset: i64,
        entry: Option<ConsumeQueueEntry>,
        read_mode: ReadMode,
    ) -> Result<(), ReadError> {
        let Some(entry) = entry.filter(|entry| !entry.is_blank()) else { return Ok(()) };
        self.check_bounds(queue, QueueOffset(offset), &[entry], self.floors.of(&queue.topic))?;
        self.check_header(queue, QueueOffset(offset), &entry, read_mode)
    }

    /// Checks an entry against its record's header, for a caller that goes on with the position alone.
    pub(super) fn check_header(
        &self,
        queue: &Queue,
        offset: QueueOffset,
        entry: &ConsumeQueueEntry,
        read_mode: ReadMode,
    ) -> Result<(), ReadError> {
        if offset.0 >= queue.written_end() {
            return Ok(());
        }
        let mut header = [0; SYS_FLAG_AT];
        let matches = self.log.read_into(entry.physical_offset, &mut header, read_mode)?
            && header.starts_with(&entry.size.to_be_bytes())
            && header[PHYSICAL_OFFSET_AT..].starts_with(&entry.physical_offset.0.to_be_bytes())
            && header_has_place(&header, queue, offset);
        if matches { Ok(()) } else { self.check_mismatch(queue, offset, entry, read_mode) }
    }

    /// Decides whether the entry or the log is damaged if an entry does not lead to its record. Fails if it is the entry.
    #[cold]
    pub(crate) fn check_mismatch(
        &self,
        queue: &Queue,
        offset: QueueOffset,
        entry: &ConsumeQueueEntry,
        read_mode: ReadMode,
    ) -> Result<(), ReadError> {
        let log = self.log;
        let position = entry.physical_offset;
        let is_explained = || position < log.start() || log.damage.at(position).is_some();
        if offset.0 >= queue.written_end() || is_explained() {
            return Ok(());
        }
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let is_in_log = log.contains(position, usize::try_from(entry.size).unwrap_or(usize::MAX));
        if (!is_in_log || self.is_refuted_by_log(queue, offset, entry)?) && !is_explained() {
            let reason = "an entry does not point to its record";
            return Err(self.queues.report_damage(queue, offset.0..offset.0 + 1, &reason).into());
        }
        Ok(())
    }

    /// Returns whether the log is intact where an entry points, and has something else there.
    fn is_refuted_by_log(&self, queue: &Queue, offset: QueueOffset, entry: &ConsumeQueueEntry) -> Result<bool, Error> {
        let log = self.log;
        let position = entry.physical_offset;
        let mut is_refuted = false;
        walk_pieces(log, scanner::find_valid_before(log, position)?, log.written(), |piece| {
            if piece.range().end <= position {
                return Ok(ControlFlow::Continue(()));
            }
            is_refuted = match &piece {
                _ if !piece.condition(log).is_readable() => false,
                // Without a record checksum, damage can make a record claim another place.
                Piece::Record(record) if piece.range() == entry.range() => {
                    offset_in(queue, record) != Some(offset) && self.is_in_claimed_place(record)?
                }
                _ => true,
            };
            Ok(ControlFlow::Break(()))
        })?;
        Ok(is_refuted)
    }

    fn is_in_claimed_place(&self, record: &RecordView<'_>) -> Result<bool, Error> {
        let queue = self.queues.get(record.topic, record.queue_id);
        let Some(queue) = queue.filter(|queue| (0..queue.range().max.0).contains(&record.queue_offset.0)) else {
            return Ok(false);
        };
        let entry = EntryReader::new(self.queues, &queue).read_blocking(record.queue_offset.0)?;
        Ok(entry.is_some_and(|entry| !entry.is_blank() && entry.physical_offset == record.physical_offset))
    }
}
