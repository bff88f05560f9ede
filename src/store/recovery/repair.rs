//! Where recovery finds something that is no record: does the log end there, or is it damaged there?
//!
//! ```text
//!                         something whole behind it     nothing whole behind it
//! before what is durable  mended, read on               mended if its length is known, else the end, and an error is said
//! behind, after a kill    mended, read on               the end
//! behind, after a loss of power, and a sector is missing: the end. Writes of one sync reach the disk in any order
//! ```
//!
//! No CRC covers the number of a record in its queue. One that does not follow is believed when the next record of the queue goes on from it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::super::error::Error;
use super::corruption::{self, Repaired};
use super::execute::Recovery;
use super::lost_messages;
use crate::protocol::ids::{PhysicalOffset, QueueId};
use crate::protocol::record::{BLANK_SIZE, BodyCrc, RECORD_SIZE_MIN, RecordHeader, RecordView};
use crate::protocol::sys_flag;
use crate::store::commit_log::iter::walk;
use crate::store::commit_log::record::{self, RecordParseResult};
use crate::store::consume_queue::queue::GAP_UNITS_MAX;
use crate::store::dispatch::dispatcher::{self, QueueGap};
use crate::store::files::layout;

/// What a disk writes at once.
const SECTOR_BYTES: i64 = 512;

/// Numbers that get a second look, each of which may read much of the log. A log with more of them is as it is.
const SUSPECT_OFFSETS_MAX: usize = 64;
/// The next record of the queue is looked for in so many bytes.
const LOOK_AHEAD_BYTES: i64 = 16 << 20;

/// What a number is that does not follow the last one of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OffsetCheck {
    /// What the master or an earlier life of the broker has given: units are missing, or the topic was made anew.
    Valid,
    /// Damaged. The record is to be read again, it is another one now.
    Repaired,
}

/// The next number of each queue by records that are read and stay out of the queues, and whether it is sure: one number alone may be the damaged one.
pub(super) type ExpectedOffsets = BTreeMap<(String, QueueId), (i64, bool)>;

impl Recovery<'_> {
    /// Looks at the number of a record that its group is not known to have committed. Dispatch will believe it later, and a damaged one would
    /// cost its queue all older messages.
    pub(super) fn check_uncommitted_offset(
        &mut self,
        record: &RecordView<'_>,
        next: &mut ExpectedOffsets,
    ) -> Result<OffsetCheck, Error> {
        if !dispatcher::has_queue_offset(record) {
            return Ok(OffsetCheck::Valid);
        }
        let (topic, queue, found) = (record.topic, record.queue_id, record.queue_offset);
        let next = next.entry((topic.to_owned(), queue)).or_insert_with(|| {
            let range = self.shared.queues.get(topic, queue).map(|queue| queue.range()).unwrap_or_default();
            (range.max.0, range.min < range.max)
        });
        let (expected, is_confirmed) = *next;
        // A topic that was made anew begins with 0.
        let is_suspect = is_confirmed
            && found.0 != expected
            && (found.0 != 0 || expected.count_ones() == 1 && self.next_queue_offset(record)? == Some(expected + 1));
        if is_suspect
            && self.check_offset(record, &QueueGap { topic: topic.to_owned(), queue, expected, found })?
                == OffsetCheck::Repaired
        {
            return Ok(OffsetCheck::Repaired);
        }
        *next = (found.0.saturating_add(1), found.0 == expected);
        Ok(OffsetCheck::Valid)
    }

    /// A group's log that has lost no record has no gaps, but for a single message whose topic or queue is damaged.
    fn is_bit_flip(&self, gap: &QueueGap, position: PhysicalOffset) -> Result<bool, Error> {
        let (differing, lost) = (gap.found.0 ^ gap.expected, self.shared.options.store.lost_messages());
        let is_possible = self.committed.is_some() && differing.count_ones() == 1 && differing != 1;
        Ok(is_possible
            && !lost_messages::has_loss_from(self.disk, &lost, PhysicalOffset(0))?
            && !self.has_filler(gap, position)?)
    }

    /// Whether bytes without a name stand between the last message of a queue and a position. Who has copied them from another member has no note of it.
    fn has_filler(&self, gap: &QueueGap, position: PhysicalOffset) -> Result<bool, Error> {
        let queues = &self.shared.queues;
        let last = queues.get(&gap.topic, gap.queue).map(|queue| queues.last_position(&queue)).transpose()?.flatten();
        let from = last.unwrap_or_default().max(PhysicalOffset(self.disk_state.log_start));
        let mut is_found = false;
        walk(&self.shared, from, position, |record| {
            is_found = corruption::is_lost(record) && record.topic.is_empty();
            if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(is_found)
    }

    /// Looks twice at a record whose number does not follow.
    pub(super) fn check_offset(&mut self, record: &RecordView<'_>, gap: &QueueGap) -> Result<OffsetCheck, Error> {
        self.suspect_offsets += 1;
        if self.suspect_offsets > SUSPECT_OFFSETS_MAX {
            return Ok(OffsetCheck::Valid);
        }
        let position = record.physical_offset;
        let next = self.next_queue_offset(record)?;
        let found = gap.found.0;
        let is_valid = match next {
            Some(next) if next == found + 1 => true,
            Some(next) if next == gap.expected || next == gap.expected + 1 => false,
            _ if self.is_bit_flip(gap, position)? => false,
            // Nobody knows. Believing it must not cost the queue what it has.
            _ => found > gap.expected && found - gap.expected <= GAP_UNITS_MAX,
        };
        if is_valid {
            return Ok(OffsetCheck::Valid);
        }
        let mut bytes = record.bytes.to_vec();
        if next == Some(gap.expected) {
            corruption::mark_rolled_back(&mut bytes, record);
            self.record_loss(position)?;
        } else {
            corruption::set_queue_offset(&mut bytes, gap.expected);
        }
        self.write(position, &bytes)?;
        let path = self.shared.log.path_of(self.shared.log.base_of(position));
        let (topic, queue, expected) = (&gap.topic, gap.queue, gap.expected);
        tracing::warn!(path = %path.display(), %position, topic, %queue, found, expected, "the number of a message in the log is damaged and was mended");
        Ok(OffsetCheck::Repaired)
    }

    /// Whether a message has lost its topic: no broker takes one under a name that cannot be that of a folder. No queue misses it when it was the
    /// first, so it is noted here. The record is to be read again then, it is another one now.
    pub(super) fn repair_invalid_topic(&mut self, record: &RecordView<'_>) -> Result<bool, Error> {
        let is_hidden = sys_flag::transaction(record.sys_flag) == sys_flag::TRANSACTION_ROLLBACK;
        if is_hidden || layout::check_topic(record.topic).is_ok() {
            return Ok(false);
        }
        let position = record.physical_offset;
        let mut bytes = record.bytes.to_vec();
        corruption::mark_rolled_back(&mut bytes, record);
        self.record_loss(position)?;
        self.write(position, &bytes)?;
        let path = self.shared.log.path_of(self.shared.log.base_of(position));
        tracing::error!(path = %path.display(), %position, topic = ?record.topic, "the log is damaged here, one message has lost its topic");
        Ok(true)
    }

    /// The number of the next record of the same queue, if one comes soon.
    fn next_queue_offset(&self, record: &RecordView<'_>) -> Result<Option<i64>, Error> {
        let from = record.physical_offset + i64::try_from(record.bytes.len()).unwrap_or(0);
        let to = PhysicalOffset(self.disk_state.files_end).min(from + LOOK_AHEAD_BYTES);
        let mut offset = None;
        walk(&self.shared, from, to, |next| {
            if next.queue_id != record.queue_id || next.topic != record.topic {
                return ControlFlow::Continue(());
            }
            offset = Some(next.queue_offset.0);
            ControlFlow::Break(())
        })?;
        Ok(offset)
    }

    /// Something that is no record stands at a position. Mends it when the log goes on behind it; `false` when the log ends there.
    pub(super) fn try_repair(&mut self, position: PhysicalOffset) -> Result<bool, Error> {
        let end = PhysicalOffset(self.disk_state.files_end);
        let next_valid = corruption::find_next_valid(&self.shared.log, position, end)?;
        if self.may_be_torn(position) && (next_valid.is_none() || self.has_zero_sector(position)?) {
            if let Some(next_valid) = next_valid {
                let path = self.shared.log.path_of(self.shared.log.base_of(position));
                tracing::warn!(path = %path.display(), %position, %next_valid, "the log ends here: the power failed before what follows was durable as a whole");
            }
            return Ok(false);
        }
        let framed_end = self.framed_end(position)?;
        let Some(next) = framed_end.or(next_valid).or_else(|| self.checkpoint_after(position)) else {
            let durable = self.disk_state.durable;
            if position < durable {
                let path = self.shared.log.path_of(self.shared.log.base_of(position));
                tracing::error!(path = %path.display(), %position, %durable, "the log ends here: nothing behind it is whole, although it was durable");
            }
            return Ok(false);
        };
        self.repair(position, next)?;
        Ok(true)
    }

    /// Whether a part of what was written there may never have reached the disk.
    pub(super) fn may_be_torn(&self, position: PhysicalOffset) -> bool {
        self.disk_state.power_lost && position >= self.disk_state.durable
    }

    /// Whether a sector of the record that begins there is empty.
    fn has_zero_sector(&self, position: PhysicalOffset) -> Result<bool, Error> {
        let (log, end) = (&self.shared.log, PhysicalOffset(self.disk_state.files_end));
        let header = corruption::read(log, position, end, BLANK_SIZE)?;
        let len = RecordHeader::parse(&header).map_or(RECORD_SIZE_MIN, |header| header.total_size);
        let bytes = corruption::read(log, position, end, len)?;
        let first = usize::try_from(SECTOR_BYTES - position.0 % SECTOR_BYTES).unwrap_or(0).min(bytes.len());
        let (first, rest) = bytes.split_at(first);
        let is_empty = |sector: &[u8]| sector.iter().all(|byte| *byte == 0);
        Ok(is_empty(first) || rest.chunks(SECTOR_BYTES as usize).any(is_empty))
    }

    /// Where the record ends that begins there, when its parts agree on it.
    fn framed_end(&self, position: PhysicalOffset) -> Result<Option<PhysicalOffset>, Error> {
        let (log, end) = (&self.shared.log, PhysicalOffset(self.disk_state.files_end));
        let mut bytes = corruption::read(log, position, end, BLANK_SIZE)?;
        if let RecordParseResult::Incomplete { needed } = record::parse_at(&bytes, position, BodyCrc::Trust) {
            bytes = corruption::read(log, position, end, needed)?;
        }
        Ok(corruption::framed_len(&bytes, position).map(|len| position + i64::try_from(len).unwrap_or(0)))
    }

    /// The position that our checkpoint marks as the start of a record or the end of the log, in the same file.
    fn checkpoint_after(&self, position: PhysicalOffset) -> Option<PhysicalOffset> {
        let checkpoint = &self.disk_state.checkpoint;
        let checkpointed = checkpoint.queues_position;
        let is_after =
            checkpointed - position >= RECORD_SIZE_MIN as i64 && checkpointed <= self.shared.log.file_end(position);
        (checkpoint.extension.is_some() && is_after).then_some(checkpointed)
    }

    /// Makes records of what stands before `next`, as far as one goes, durably.
    fn repair(&mut self, position: PhysicalOffset, next: PhysicalOffset) -> Result<(), Error> {
        let log = &self.shared.log;
        let file_end = log.file_end(position);
        let repaired = if next >= file_end {
            Repaired::rest_of_file(position, file_end)
        } else {
            let len = corruption::repair_len(usize::try_from(next - position).unwrap_or(0));
            corruption::repair(&corruption::read(log, position, next, len)?, position)
        };
        if !repaired.is_lossless {
            self.record_loss(position)?;
        }
        self.write(position, &repaired.bytes)?;
        self.log_repair(position, next, &repaired);
        Ok(())
    }

    fn write(&self, position: PhysicalOffset, bytes: &[u8]) -> Result<(), Error> {
        let log = &self.shared.log;
        let base = log.base_of(position);
        let path = log.path_of(base);
        let file = log.open(base)?;
        file.write_all_at((position.0 - base).unsigned_abs(), bytes).map_err(Error::io("mend", &path))?;
        file.sync().map_err(Error::io("sync", &path))
    }

    /// Noted before it is mended: afterwards nothing shows that a message is missing.
    fn record_loss(&mut self, position: PhysicalOffset) -> Result<(), Error> {
        self.first_lost = self.first_lost.or(Some(position));
        lost_messages::record_loss(self.disk, &self.shared.options.store.lost_messages(), position)
    }

    fn log_repair(&self, position: PhysicalOffset, next: PhysicalOffset, repaired: &Repaired) {
        let path = self.shared.log.path_of(self.shared.log.base_of(position));
        let path = path.display();
        if repaired.is_lossless {
            tracing::warn!(%path, %position, "the log is damaged here and was mended, no message is lost");
            return;
        }
        match record::parse_at(&repaired.bytes, position, BodyCrc::Trust) {
            RecordParseResult::Record(record) if !record.topic.is_empty() => {
                let (topic, queue, offset) = (record.topic, record.queue_id, record.queue_offset);
                tracing::error!(%path, %position, topic, %queue, %offset, "the log is damaged here, one message is lost");
            }
            _ => {
                let bytes = next - position;
                tracing::error!(%path, %position, bytes, "the log is damaged here, what these bytes held is lost");
            }
        }
    }
}
