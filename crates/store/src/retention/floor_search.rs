//! Finding the floor that an age or a size requires. Where the data leaves a doubt, the search keeps the message.

use std::ops::Range;
use std::sync::Arc;

use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};

use crate::archive::read::ArchiveReader;
use crate::archive::read::floors::ArchivedTopic;
use crate::clock::{Age, AgedMessage, Cutoff, SKEW_MILLIS_MAX};
use crate::consume_queue::queue::{ConsumeQueueEntry, Queue};
use crate::consume_queue::search::{EntryReader, Search};
use crate::error::ReadError;
use crate::floors::sizes::CHUNKS_PER_SEARCH_MAX;
use crate::read::LogReader;
use crate::read_mode::ReadMode;

/// The number of stretches of messages that are dated ahead which one search passes. The next search continues after them.
const STRETCHES_PER_SEARCH_MAX: usize = 16;

/// Which messages of a topic must go. A message goes if either limit requires it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FloorLimits {
    /// Messages stored before this time go.
    pub stored_before: Option<Millis>,
    /// The oldest messages go until the records of the others take at most this many bytes.
    pub bytes_to_keep: Option<i64>,
}

/// The result of [`crate::View::find_floor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundFloor {
    /// The floor.
    pub position: PhysicalOffset,
    /// The number of messages that it hides and the current floor does not.
    pub messages: i64,
}

/// The floor that a size limit requires in the log, and how much of the limit the messages above it leave.
struct FloorBySize {
    floor: PhysicalOffset,
    bytes_left: i64,
}

/// A queue, and the offsets of the messages that a search is still undecided about.
#[derive(Clone)]
struct Candidates {
    queue: Arc<Queue>,
    offsets: Range<i64>,
}

/// Searches the messages of a topic in both the log and the archive.
pub(crate) struct FloorSearch<'a> {
    pub(crate) reader: LogReader<'a>,
    pub(crate) archive_reader: ArchiveReader<'a>,
}

impl FloorSearch<'_> {
    /// Finds the floor with which the messages before `log_end` meet both limits. Returns `None` if the topic is too
    /// large to be measured in one call. Blocks on I/O.
    pub(crate) fn find(
        &self,
        topic: &str,
        cutoff: Option<&Cutoff>,
        bytes_to_keep: Option<i64>,
        log_end: PhysicalOffset,
    ) -> Result<Option<FoundFloor>, ReadError> {
        let current = self.reader.floors.of(topic).min(log_end);
        let archived = self.archive_reader.topic(topic);
        if bytes_to_keep != Some(0) {
            archived.check_certain()?;
        }
        // The queues may still have entries of files that have just left the log.
        let first_in_log = if self.archive_reader.archive.is_used() {
            current.max(self.reader.log.start()).min(log_end)
        } else {
            current
        };
        let mut all = Vec::new();
        for queue in self.reader.queues.queues_for_topic(topic) {
            let range = queue.readable_range();
            let mut candidates = Candidates { queue, offsets: range.min.0..range.max.0 };
            candidates.offsets.start = self.offset_at(&candidates, first_in_log, Search::Exponential)?;
            candidates.offsets.end = self.offset_at(&candidates, log_end, Search::Binary)?;
            all.push(candidates);
        }
        let mut position = current;
        if let Some(bytes) = bytes_to_keep {
            let Some(by_size) = self.floor_by_size(all.clone(), bytes, first_in_log..log_end)? else { return Ok(None) };
            position = match by_size.floor > first_in_log {
                true => by_size.floor,
                false => current.max(archived.floor_by_size(by_size.bytes_left)?),
            };
        }
        if let Some(cutoff) = cutoff {
            // The messages in a damaged range may have no queue entries, so the search cannot see their dates.
            let known_end = self.reader.log.damage.first_awaiting_repair().unwrap_or(log_end);
            position =
                self.floor_by_age(&archived, &all, cutoff, position)?.unwrap_or(log_end).min(known_end).max(position);
        }
        let mut messages = archived.count_before(position)?;
        for candidates in &all {
            messages += self.offset_at(candidates, position, Search::Exponential)? - candidates.offsets.start;
        }
        Ok(Some(FoundFloor { position, messages }))
    }

    /// Returns the queue offset of the first candidate at or after `position`, or the end of the candidates.
    fn offset_at(&self, candidates: &Candidates, position: PhysicalOffset, search: Search) -> Result<i64, ReadError> {
        let mut entries = EntryReader::new(self.reader.queues, &candidates.queue);
        Ok(entries.first_message(search, candidates.offsets.clone(), |entry| entry.physical_offset < position)?.0)
    }

    /// Returns the position of the first message from `from` on that must stay.
    ///
    /// Messages that are dated ahead go only if the next message with a credible date has expired. Any other message
    /// goes only by its own date, because a later one with an older date may stem from a clock that was behind.
    fn floor_by_age(
        &self,
        archived: &ArchivedTopic<'_>,
        all: &[Candidates],
        cutoff: &Cutoff,
        mut from: PhysicalOffset,
    ) -> Result<Option<PhysicalOffset>, ReadError> {
        let first_other_than = |age: Age, from: PhysicalOffset| -> Result<Option<AgedMessage>, ReadError> {
            if let Some(message) = archived.first_other_than(age, cutoff, from)? {
                return Ok(Some(message));
            }
            let firsts = all.iter().map(|candidates| self.first_other_than(age, candidates, cutoff, from));
            Ok(firsts.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().min_by_key(|message| message.position))
        };
        for _ in 0..STRETCHES_PER_SEARCH_MAX {
            let Some(first) = first_other_than(Age::Expired, from)? else { return Ok(None) };
            if first.age == Age::Current {
                return Ok(Some(first.position));
            }
            match first_other_than(Age::DatedAhead, first.position)? {
                Some(AgedMessage { position, age: Age::Expired }) => from = position,
                _ => return Ok(Some(first.position)),
            }
        }
        Ok(Some(from))
    }

    /// Returns the first candidate from `from` on whose age is not `skipped`.
    ///
    /// The search starts at the oldest message. A binary search could meet a message from a moment when the clock was
    /// far behind, and would then take all earlier ones for expired.
    fn first_other_than(
        &self,
        skipped: Age,
        candidates: &Candidates,
        cutoff: &Cutoff,
        from: PhysicalOffset,
    ) -> Result<Option<AgedMessage>, ReadError> {
        let mut newest_expired = Millis(0);
        let mut first = None;
        let is_skipped = |entry: ConsumeQueueEntry| -> Result<bool, ReadError> {
            let position = entry.physical_offset;
            let dated = self.reader.entry_store_time(&entry, ReadMode::Blocking)?.unwrap_or_default();
            let mut message = AgedMessage::new(position, dated, cutoff);
            // A damaged date must not hide a message on the replicas that have it intact.
            if message.age == Age::Expired && is_awaiting_repair(self.reader, position)? {
                message.age = Age::Current;
            }
            if skipped == Age::Expired && message.age == Age::Expired {
                let time = cutoff.latest_time(position..=position, dated);
                newest_expired = newest_expired.max(time);
                // After a step back, a date says nothing about the messages that the search has passed over.
                if newest_expired.since(time) > SKEW_MILLIS_MAX {
                    message.age = Age::Current;
                }
            }
            if message.age != skipped {
                first = Some(message);
            }
            Ok(message.age == skipped)
        };
        let offsets = self.offset_at(candidates, from, Search::Exponential)?..candidates.offsets.end;
        let mut entries = EntryReader::new(self.reader.queues, &candidates.queue);
        // The position of an entry can become the floor of all replicas.
        let read = |offset| {
            let entry = entries.read(offset, ReadMode::Blocking)?;
            self.reader.check_entry(&candidates.queue, offset, entry, ReadMode::Blocking).map(|()| entry)
        };
        Search::Exponential.boundary(offsets, read, is_skipped)?;
        Ok(first)
    }

    /// Returns the lowest floor that leaves at most `bytes_left` of the candidates, all of which lie within `positions`.
    fn floor_by_size(
        &self,
        mut all: Vec<Candidates>,
        mut bytes_left: i64,
        mut positions: Range<PhysicalOffset>,
    ) -> Result<Option<FloorBySize>, ReadError> {
        if bytes_left == 0 {
            return Ok(Some(FloorBySize { floor: positions.end, bytes_left }));
        }
        let mut chunks_left = CHUNKS_PER_SEARCH_MAX;
        // Bisect the positions, but first try to keep everything, which is the usual result.
        let mut floor = positions.start;
        while positions.start < positions.end {
            let mut bytes = 0;
            let mut cuts = Vec::with_capacity(all.len());
            for candidates in &all {
                let cut = self.offset_at(candidates, floor, Search::Binary)?;
                let kept = cut..candidates.offsets.end;
                match self.reader.floors.sizes.bytes(self.reader.queues, &candidates.queue, kept, &mut chunks_left)? {
                    Some(kept_bytes) => bytes += kept_bytes,
                    None => return Ok(None),
                }
                cuts.push(cut);
            }
            if bytes <= bytes_left {
                bytes_left -= bytes;
                positions.end = floor;
                all.iter_mut().zip(cuts).for_each(|(candidates, cut)| candidates.offsets.end = cut);
            } else {
                positions.start = floor + 1;
                all.iter_mut().zip(cuts).for_each(|(candidates, cut)| candidates.offsets.start = cut);
            }
            floor = positions.start + (positions.end - positions.start) / 2;
        }
        Ok(Some(FloorBySize { floor: positions.end, bytes_left }))
    }
}

fn is_awaiting_repair(reader: LogReader<'_>, position: PhysicalOffset) -> Result<bool, ReadError> {
    match reader.log.record_at(position, ReadMode::Blocking) {
        Err(error) if error.is_awaiting_repair() => Ok(true),
        record => record.map(|_| false),
    }
}

/// Returns whether a message of the log has expired by its own date, or no longer exists. The date of a damaged record
/// proves nothing. Blocks on I/O.
pub(crate) fn has_expired(
    reader: LogReader<'_>,
    topic: &str,
    queue: QueueId,
    offset: QueueOffset,
    cutoff: &Cutoff,
) -> Result<bool, ReadError> {
    let entry = match reader.queue_entry(topic, queue, offset, ReadMode::Blocking) {
        Err(error) if error.is_awaiting_repair() => return Ok(false),
        entry => entry?,
    };
    let Some(entry) = entry else { return Ok(true) };
    let Some(dated) = reader.entry_store_time(&entry, ReadMode::Blocking)? else { return Ok(true) };
    if AgedMessage::new(entry.physical_offset, dated, cutoff).age != Age::Expired {
        return Ok(false);
    }
    match reader.log.record_at(entry.physical_offset, ReadMode::Blocking) {
        Err(error) if error.is_awaiting_repair() => Ok(false),
        record => Ok(record?.is_some()),
    }
}
