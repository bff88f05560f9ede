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
use super::corruption::{self, Mended};
use super::execute::Recovery;
use super::lost_messages;
use crate::protocol::ids::{PhysicalOffset, QueueId};
use crate::protocol::record::{BLANK_SIZE, BodyCrc, RECORD_SIZE_MIN, RecordHead, RecordView};
use crate::protocol::sys_flag;
use crate::store::commit_log::iter::walk;
use crate::store::commit_log::record::{self, Found};
use crate::store::consume_queue::queue::GAP_UNITS_MAX;
use crate::store::dispatch::dispatcher::{self, Gap};
use crate::store::files::layout;

/// What a disk writes at once.
const SECTOR_BYTES: i64 = 512;

/// Numbers that get a second look, each of which may read much of the log. A log with more of them is as it is.
const DOUBTS_MAX: usize = 64;
/// The next record of the queue is looked for in so many bytes.
const LOOK_AHEAD_BYTES: i64 = 16 << 20;

/// What a number is that does not follow the last one of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// What the master or an earlier life of the broker has given: units are missing, or the topic was made anew.
    Right,
    /// Damaged. The record is to be read again, it is another one now.
    Mended,
}

/// The next number of each queue by records that are read and stay out of the queues, and whether it is sure: one number alone may be the damaged one.
pub(super) type NextNumbers = BTreeMap<(String, QueueId), (i64, bool)>;

impl Recovery<'_> {
    /// Looks at the number of a record that its group is not known to have committed. Dispatch will believe it later, and a damaged one would
    /// cost its queue all older messages.
    pub(super) fn judge_uncommitted(
        &mut self,
        record: &RecordView<'_>,
        next: &mut NextNumbers,
    ) -> Result<Verdict, Error> {
        if !dispatcher::has_place(record) {
            return Ok(Verdict::Right);
        }
        let (topic, queue, found) = (record.topic, record.queue_id, record.queue_offset);
        let next = next.entry((topic.to_owned(), queue)).or_insert_with(|| {
            let range = self.shared.queues.get(topic, queue).map(|queue| queue.range()).unwrap_or_default();
            (range.max.0, range.min < range.max)
        });
        let (expected, is_sure) = *next;
        // A topic that was made anew begins with 0.
        let is_doubtful = is_sure
            && found.0 != expected
            && (found.0 != 0 || expected.count_ones() == 1 && self.next_number(record)? == Some(expected + 1));
        if is_doubtful
            && self.judge(record, &Gap { topic: topic.to_owned(), queue, expected, found })? == Verdict::Mended
        {
            return Ok(Verdict::Mended);
        }
        *next = (found.0.saturating_add(1), found.0 == expected);
        Ok(Verdict::Right)
    }

    /// A group's log that has lost no record has no gaps, but for a single message whose topic or queue is damaged.
    fn is_turned_bit(&self, gap: &Gap, position: PhysicalOffset) -> Result<bool, Error> {
        let (differing, lost) = (gap.found.0 ^ gap.expected, self.shared.options.store.lost_messages());
        let may_be = self.committed.is_some() && differing.count_ones() == 1 && differing != 1;
        Ok(may_be
            && !lost_messages::any_from(self.disk, &lost, PhysicalOffset(0))?
            && !self.has_filler(gap, position)?)
    }

    /// Whether bytes without a name stand between the last message of a queue and a position. Who has copied them from another member has no note of it.
    fn has_filler(&self, gap: &Gap, position: PhysicalOffset) -> Result<bool, Error> {
        let queues = &self.shared.queues;
        let last = queues.get(&gap.topic, gap.queue).map(|queue| queues.last_position(&queue)).transpose()?.flatten();
        let from = last.unwrap_or_default().max(PhysicalOffset(self.evidence.first));
        let mut is_found = false;
        walk(&self.shared, from, position, |record| {
            is_found = corruption::is_lost(record) && record.topic.is_empty();
            if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(is_found)
    }

    /// Looks twice at a record whose number does not follow.
    pub(super) fn judge(&mut self, record: &RecordView<'_>, gap: &Gap) -> Result<Verdict, Error> {
        self.doubts += 1;
        if self.doubts > DOUBTS_MAX {
            return Ok(Verdict::Right);
        }
        let position = record.physical_offset;
        let next = self.next_number(record)?;
        let found = gap.found.0;
        let is_right = match next {
            Some(next) if next == found + 1 => true,
            Some(next) if next == gap.expected || next == gap.expected + 1 => false,
            _ if self.is_turned_bit(gap, position)? => false,
            // Nobody knows. Believing it must not cost the queue what it has.
            _ => found > gap.expected && found - gap.expected <= GAP_UNITS_MAX,
        };
        if is_right {
            return Ok(Verdict::Right);
        }
        let mut bytes = record.bytes.to_vec();
        if next == Some(gap.expected) {
            corruption::hide(&mut bytes, record);
            self.lose(position)?;
        } else {
            corruption::renumber(&mut bytes, gap.expected);
        }
        self.write(position, &bytes)?;
        let path = self.shared.log.path_of(self.shared.log.base_of(position));
        let (topic, queue, expected) = (&gap.topic, gap.queue, gap.expected);
        tracing::warn!(path = %path.display(), %position, topic, %queue, found, expected, "the number of a message in the log is damaged and was mended");
        Ok(Verdict::Mended)
    }

    /// Whether a message has lost its topic: no broker takes one under a name that cannot be that of a folder. No queue misses it when it was the
    /// first, so it is noted here. The record is to be read again then, it is another one now.
    pub(super) fn is_nameless(&mut self, record: &RecordView<'_>) -> Result<bool, Error> {
        let is_hidden = sys_flag::transaction(record.sys_flag) == sys_flag::TRANSACTION_ROLLBACK;
        if is_hidden || layout::check_topic(record.topic).is_ok() {
            return Ok(false);
        }
        let position = record.physical_offset;
        let mut bytes = record.bytes.to_vec();
        corruption::hide(&mut bytes, record);
        self.lose(position)?;
        self.write(position, &bytes)?;
        let path = self.shared.log.path_of(self.shared.log.base_of(position));
        tracing::error!(path = %path.display(), %position, topic = ?record.topic, "the log is damaged here, one message has lost its topic");
        Ok(true)
    }

    /// The number of the next record of the same queue, if one comes soon.
    fn next_number(&self, record: &RecordView<'_>) -> Result<Option<i64>, Error> {
        let from = record.physical_offset + i64::try_from(record.bytes.len()).unwrap_or(0);
        let to = PhysicalOffset(self.evidence.end).min(from + LOOK_AHEAD_BYTES);
        let mut number = None;
        walk(&self.shared, from, to, |next| {
            if next.queue_id != record.queue_id || next.topic != record.topic {
                return ControlFlow::Continue(());
            }
            number = Some(next.queue_offset.0);
            ControlFlow::Break(())
        })?;
        Ok(number)
    }

    /// Something that is no record stands at a position. Mends it when the log goes on behind it; `false` when the log ends there.
    pub(super) fn goes_on(&mut self, position: PhysicalOffset) -> Result<bool, Error> {
        let end = PhysicalOffset(self.evidence.end);
        let behind = corruption::find_behind(&self.shared.log, position, end)?;
        if self.may_be_torn(position) && (behind.is_none() || self.lacks_sector(position)?) {
            if let Some(behind) = behind {
                let path = self.shared.log.path_of(self.shared.log.base_of(position));
                tracing::warn!(path = %path.display(), %position, %behind, "the log ends here: the power failed before what follows was durable as a whole");
            }
            return Ok(false);
        }
        let framed = self.framed(position)?;
        let Some(next) = framed.or(behind).or_else(|| self.marked_behind(position)) else {
            let durable = self.evidence.durable;
            if position < durable {
                let path = self.shared.log.path_of(self.shared.log.base_of(position));
                tracing::error!(path = %path.display(), %position, %durable, "the log ends here: nothing behind it is whole, although it was durable");
            }
            return Ok(false);
        };
        self.mend(position, next)?;
        Ok(true)
    }

    /// Whether a part of what was written there may never have reached the disk.
    pub(super) fn may_be_torn(&self, position: PhysicalOffset) -> bool {
        self.evidence.power_lost && position >= self.evidence.durable
    }

    /// Whether a sector of the record that begins there is empty.
    fn lacks_sector(&self, position: PhysicalOffset) -> Result<bool, Error> {
        let (log, end) = (&self.shared.log, PhysicalOffset(self.evidence.end));
        let head = corruption::read(log, position, end, BLANK_SIZE)?;
        let len = RecordHead::parse(&head).map_or(RECORD_SIZE_MIN, |head| head.total_size);
        let bytes = corruption::read(log, position, end, len)?;
        let first = usize::try_from(SECTOR_BYTES - position.0 % SECTOR_BYTES).unwrap_or(0).min(bytes.len());
        let (first, rest) = bytes.split_at(first);
        let is_empty = |sector: &[u8]| sector.iter().all(|byte| *byte == 0);
        Ok(is_empty(first) || rest.chunks(SECTOR_BYTES as usize).any(is_empty))
    }

    /// Where the record ends that begins there, when its parts agree on it.
    fn framed(&self, position: PhysicalOffset) -> Result<Option<PhysicalOffset>, Error> {
        let (log, end) = (&self.shared.log, PhysicalOffset(self.evidence.end));
        let mut bytes = corruption::read(log, position, end, BLANK_SIZE)?;
        if let Found::Incomplete { needed } = record::find(&bytes, position, BodyCrc::Trust) {
            bytes = corruption::read(log, position, end, needed)?;
        }
        Ok(corruption::framed(&bytes, position).map(|len| position + i64::try_from(len).unwrap_or(0)))
    }

    /// The position that our checkpoint marks as the start of a record or the end of the log, in the same file.
    fn marked_behind(&self, position: PhysicalOffset) -> Option<PhysicalOffset> {
        let checkpoint = &self.evidence.checkpoint;
        let marked = checkpoint.queues_position;
        let is_behind = marked - position >= RECORD_SIZE_MIN as i64 && marked <= self.shared.log.file_end(position);
        (checkpoint.ours.is_some() && is_behind).then_some(marked)
    }

    /// Makes records of what stands before `next`, as far as one goes, durably.
    fn mend(&mut self, position: PhysicalOffset, next: PhysicalOffset) -> Result<(), Error> {
        let log = &self.shared.log;
        let file_end = log.file_end(position);
        let mended = if next >= file_end {
            Mended::rest_of_file(position, file_end)
        } else {
            let len = corruption::piece(usize::try_from(next - position).unwrap_or(0));
            corruption::mend(&corruption::read(log, position, next, len)?, position)
        };
        if !mended.is_whole {
            self.lose(position)?;
        }
        self.write(position, &mended.bytes)?;
        self.tell(position, next, &mended);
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
    fn lose(&mut self, position: PhysicalOffset) -> Result<(), Error> {
        self.damaged = self.damaged.or(Some(position));
        lost_messages::note(self.disk, &self.shared.options.store.lost_messages(), position)
    }

    fn tell(&self, position: PhysicalOffset, next: PhysicalOffset, mended: &Mended) {
        let path = self.shared.log.path_of(self.shared.log.base_of(position));
        let path = path.display();
        if mended.is_whole {
            tracing::warn!(%path, %position, "the log is damaged here and was mended, no message is lost");
            return;
        }
        match record::find(&mended.bytes, position, BodyCrc::Trust) {
            Found::Record(record) if !record.topic.is_empty() => {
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
