//! Finding the floor that an age or a size requires. Where the data leaves a doubt, the search keeps the message.

use std::ops::Range;
use std::sync::Arc;

use super::sizes::CHUNKS_PER_SEARCH_MAX;
use crate::protocol::ids::{Millis, PhysicalOffset};
use crate::store::consume_queue::queue::{ConsumeQueueEntry, Queue};
use crate::store::consume_queue::search::{EntryReader, Search};
use crate::store::{ReadError, ReadMode, View};

/// How much older than a preceding message a message may be dated, as after a failover to a master with a slower clock.
/// A larger step back means that the clock was wrong, so the message's time says nothing about those before it.
const CLOCK_SKEW_MILLIS_MAX: i64 = 60_000;

/// Which messages of a topic must go. A message goes if either limit requires it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FloorLimits {
    /// Messages stored before this time go.
    pub stored_before: Option<Millis>,
    /// The oldest messages go until the records of the others take at most this many bytes.
    pub bytes_to_keep: Option<i64>,
}

/// The result of [`View::find_floor`].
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

impl View {
    /// Finds the floor with which a topic's messages before `log_end` meet `limits`. The log must be dispatched up to
    /// `log_end`. Returns `None` if the topic is too large to be measured in one call; the next call continues the work.
    /// Blocks on I/O.
    ///
    /// # Errors
    /// A read fails.
    pub fn find_floor(
        &self,
        topic: &str,
        limits: FloorLimits,
        log_end: PhysicalOffset,
    ) -> Result<Option<FoundFloor>, ReadError> {
        self.read_across_archive(|| self.search_floor(topic, limits, log_end))
    }

    fn search_floor(
        &self,
        topic: &str,
        limits: FloorLimits,
        log_end: PhysicalOffset,
    ) -> Result<Option<FoundFloor>, ReadError> {
        let current = self.shared.floors.of(topic).min(log_end);
        let archived = self.archived_topic(topic);
        if limits.bytes_to_keep != Some(0) {
            archived.check_certain()?;
        }
        // The queues may still have entries of files that have just left the log.
        let first_in_log =
            if self.uses_archive() { current.max(self.shared.log.start()).min(log_end) } else { current };
        let mut all = Vec::new();
        for queue in self.shared.queues.queues_for_topic(topic) {
            let range = queue.readable_range();
            let mut candidates = Candidates { queue, offsets: range.min.0..range.max.0 };
            candidates.offsets.start = self.offset_at(&candidates, first_in_log, Search::Exponential)?;
            candidates.offsets.end = self.offset_at(&candidates, log_end, Search::Binary)?;
            all.push(candidates);
        }
        let mut position = current;
        if let Some(bytes) = limits.bytes_to_keep {
            let Some(by_size) = self.floor_by_size(all.clone(), bytes, first_in_log..log_end)? else { return Ok(None) };
            position = match by_size.floor > first_in_log {
                true => by_size.floor,
                false => current.max(archived.floor_by_size(by_size.bytes_left)?),
            };
        }
        if let Some(time) = limits.stored_before {
            let in_archive = if position < first_in_log { archived.first_stored_from(time)? } else { None };
            let mut by_age = in_archive.unwrap_or(log_end);
            for candidates in &all {
                by_age = by_age.min(self.first_stored_from(candidates, time)?.unwrap_or(log_end));
            }
            position = position.max(by_age);
        }
        let mut messages = archived.count_before(position)?;
        for candidates in &all {
            messages += self.offset_at(candidates, position, Search::Exponential)? - candidates.offsets.start;
        }
        Ok(Some(FoundFloor { position, messages }))
    }

    /// Returns the queue offset of the first candidate at or after `position`, or the end of the candidates.
    fn offset_at(&self, candidates: &Candidates, position: PhysicalOffset, search: Search) -> Result<i64, ReadError> {
        let mut reader = EntryReader::new(&self.shared.queues, &candidates.queue);
        Ok(reader.first_message(search, candidates.offsets.clone(), |entry| entry.physical_offset < position)?.0)
    }

    /// Returns the position of the first candidate that was not stored before `time`.
    ///
    /// The search starts at the oldest message. A binary search could meet a message from a moment when the clock was
    /// far behind, and would then take all earlier ones for expired.
    fn first_stored_from(&self, candidates: &Candidates, time: Millis) -> Result<Option<PhysicalOffset>, ReadError> {
        let mut newest_expired = Millis(0);
        let mut first_kept = None;
        let is_expired = |entry: ConsumeQueueEntry| -> Result<bool, ReadError> {
            let stored_at = self.entry_store_time(&entry, ReadMode::Blocking)?.unwrap_or_default();
            let is_expired = stored_at < time && newest_expired.since(stored_at) <= CLOCK_SKEW_MILLIS_MAX;
            match is_expired {
                true => newest_expired = newest_expired.max(stored_at),
                false => first_kept = Some(entry.physical_offset),
            }
            Ok(is_expired)
        };
        let mut reader = EntryReader::new(&self.shared.queues, &candidates.queue);
        let read = |offset| reader.read(offset, ReadMode::Blocking);
        Search::Exponential.boundary(candidates.offsets.clone(), read, is_expired)?;
        Ok(first_kept)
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
                match self.shared.floors.sizes.bytes(&self.shared.queues, &candidates.queue, kept, &mut chunks_left)? {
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
