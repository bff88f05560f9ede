//! Floors in the archive: which messages of a run a floor hides, and which floor an age or a size requires.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Unbounded};
use std::sync::Arc;

use mqcontainer_protocol::ids::PhysicalOffset;

use super::ArchiveReader;
use super::blocks::{BlockReader, incomplete};
use super::queue::ArchivedQueue;
use crate::archive::catalog::RunRef;
use crate::archive::format::entry::Entry;
use crate::clock::{Age, AgedMessage, Cutoff};
use crate::error::ReadError;
use crate::read_mode::ReadMode;

/// The number of entries that a search by age decodes at a time.
const SEARCH_ENTRIES: u32 = 256;

impl BlockReader<'_> {
    /// Returns the number of the run's messages before `position`.
    fn count_before(self, run: &RunRef, position: PhysicalOffset) -> Result<u32, ReadError> {
        match position {
            _ if position <= run.first_position => Ok(0),
            _ if position > run.last_position => Ok(run.count),
            _ => self.partition_point(run, |entry| entry.position < position),
        }
    }

    /// Like `count_before`, for the topic's current floor.
    pub(super) fn hidden_count(self, run: &RunRef, floor: PhysicalOffset) -> Result<u32, ReadError> {
        if floor <= run.first_position {
            return Ok(0);
        }
        let counts = &self.archive.hidden_counts;
        if let Some(count) = counts.exact(run, floor) {
            return Ok(count);
        }
        let count = self.count_before(run, floor)?;
        counts.insert(run, floor, count);
        Ok(count)
    }

    /// Returns the first message of a queue's `runs`, from `from` on, that has not expired. `floor` is the current one.
    fn first_unexpired(
        self,
        runs: &[RunRef],
        cutoff: &Cutoff,
        from: PhysicalOffset,
        floor: PhysicalOffset,
    ) -> Result<Option<AgedMessage>, ReadError> {
        let is_expired =
            |run: &RunRef| cutoff.age(run.first_position..=run.last_position, run.latest_time) == Age::Expired;
        for run in runs.iter().filter(|run| !is_expired(run)) {
            let head = AgedMessage::new(run.first_position, run.first_time, cutoff);
            if head.position >= from && head.age != Age::Expired {
                return Ok(Some(head));
            }
            // The entries are read in order, because a binary search could pass a message that is dated later.
            let mut index = if from == floor { self.hidden_count(run, floor)? } else { self.count_before(run, from)? };
            while index < run.count {
                let end = run.count.min(index + SEARCH_ENTRIES);
                let entries = self.entries(run, index..end)?;
                let mut messages =
                    entries.iter().map(|entry| AgedMessage::new(entry.position, entry.store_time, cutoff));
                if let Some(message) = messages.find(|message| message.age != Age::Expired) {
                    return Ok(Some(message));
                }
                index = end;
            }
        }
        Ok(None)
    }

    /// Returns the message that ends a stretch of messages, from `from` on, that are dated ahead. It reads only the last
    /// run that starts within the stretch, because to a clock that is far behind, the whole archive is dated ahead.
    fn first_not_dated_ahead(
        self,
        runs: &[RunRef],
        cutoff: &Cutoff,
        from: PhysicalOffset,
    ) -> Result<Option<AgedMessage>, ReadError> {
        let head = |run: &RunRef| AgedMessage::new(run.first_position, run.first_time, cutoff);
        let aged = |entry: Entry| AgedMessage::new(entry.position, entry.store_time, cutoff);
        let is_skipped = |message: AgedMessage| message.position < from || message.age == Age::DatedAhead;
        let (skipped, rest) = runs.split_at(runs.iter().take_while(|run| is_skipped(head(run))).count());
        if let Some(run) = skipped.last() {
            let index = self.partition_point(run, |entry| is_skipped(aged(entry)))?;
            if index < run.count {
                return Ok(Some(aged(self.entry(run, index)?)));
            }
        }
        Ok(rest.first().map(head))
    }

    /// Returns the size of the run's records from `position` on.
    fn bytes_from(self, run: &RunRef, position: PhysicalOffset) -> Result<i64, ReadError> {
        Ok(i64::from(match self.count_before(run, position)? {
            0 => run.bytes,
            index if index == run.count => 0,
            index => run.bytes - self.entry(run, index)?.start,
        }))
    }
}

/// The visible messages of a topic whose files have left the log.
pub(crate) struct ArchivedTopic<'a> {
    reader: BlockReader<'a>,
    queues: Vec<ArchivedQueue>,
    is_uncertain: bool,
}

impl<'a> ArchiveReader<'a> {
    pub(crate) fn topic(&self, name: &str) -> ArchivedTopic<'a> {
        let archive = self.archive;
        let mut topic = ArchivedTopic {
            reader: BlockReader::new(self, ReadMode::Blocking),
            queues: Vec::new(),
            is_uncertain: false,
        };
        if archive.is_used() {
            let catalog = archive.catalog();
            let ids = catalog.topics.get(name).into_iter().flat_map(BTreeMap::keys);
            topic.queues.extend(ids.filter_map(|id| self.queue(name, *id)));
            let may_lack_messages = archive.knowledge.lock().may_lack_messages_of(name);
            topic.is_uncertain = may_lack_messages && self.floor(name) < self.log.start();
        }
        topic
    }

    /// Returns the size of a topic's records that are in the archive and have not expired. Does not block.
    pub(crate) fn topic_bytes(&self, topic: &str) -> u64 {
        if !self.archive.is_used() {
            return 0;
        }
        let archive = self.archive;
        let floor = self.floor(topic);
        let catalog = archive.catalog();
        let runs = catalog.topics.get(topic).into_iter().flat_map(BTreeMap::values).flat_map(|chain| chain.iter());
        let visible_bytes = |run: &RunRef| match run.first_position < floor {
            // This is an estimate from the share of the messages.
            true => {
                let visible = run.count - archive.hidden_counts.known(run, floor);
                u64::from(run.bytes) * u64::from(visible) / u64::from(run.count)
            }
            false => u64::from(run.bytes),
        };
        runs.filter(|run| run.last_position >= floor).map(visible_bytes).sum()
    }

    /// Returns the first topic after `after` that has messages in the archive. Does not block.
    pub(crate) fn next_topic(&self, after: Bound<&str>) -> Option<Arc<str>> {
        let catalog = self.archive.is_used().then(|| self.archive.catalog())?;
        catalog.topics.range::<str, _>((after, Unbounded)).next().map(|(topic, _)| Arc::clone(topic))
    }

    /// Returns with which retention a topic's messages were archived, or `None` if none is visible. Does not block.
    pub(crate) fn retention(&self, topic: &str) -> Option<ArchivedRetention> {
        let catalog = self.archive.is_used().then(|| self.archive.catalog())?;
        let floor = self.floor(topic);
        let chains = catalog.topics.get(topic)?.values();
        let visible = chains.map(|chain| &chain[chain.partition_point(|run| run.last_position < floor)..]);
        let oldest = visible.clone().filter_map(<[RunRef]>::first).min_by_key(|run| run.first_position)?;
        let newest = visible.filter_map(<[RunRef]>::last).max_by_key(|run| run.last_position)?;
        let millis = |run: &RunRef| run.manifest.topics[run.topic as usize].retention_millis;
        Some(ArchivedRetention {
            first_position: oldest.first_position.max(floor),
            first_millis: millis(oldest),
            last_position: newest.last_position,
            last_millis: millis(newest),
        })
    }
}

/// The oldest and the newest visible message of a topic's archive, each with the retention at the time of its upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchivedRetention {
    /// A lower bound for the commit log offset of the oldest visible message.
    pub first_position: PhysicalOffset,
    /// The topic's retention period when the oldest message was uploaded.
    pub first_millis: i64,
    /// The commit log offset of the newest message.
    pub last_position: PhysicalOffset,
    /// The topic's retention period when the newest message was uploaded.
    pub last_millis: i64,
}

impl ArchivedTopic<'_> {
    pub(super) fn runs(&self) -> impl Iterator<Item = &RunRef> {
        self.queues.iter().flat_map(ArchivedQueue::runs)
    }

    /// Fails if the catalog may lack messages, which a floor could then hide although they have not expired.
    pub(crate) fn check_certain(&self) -> Result<(), ReadError> {
        if self.is_uncertain { Err(incomplete()) } else { Ok(()) }
    }

    /// Makes the queues' min offsets exact.
    pub(in crate::archive) fn apply_floor(&self) -> Result<(), ReadError> {
        let mut firsts = self.queues.iter().filter_map(|queue| Some((queue.runs().first()?, queue.floor)));
        firsts.try_for_each(|(run, floor)| self.reader.hidden_count(run, floor).map(drop))
    }

    /// Returns the first message from `from` on whose age is not `skipped`.
    pub(crate) fn first_other_than(
        &self,
        skipped: Age,
        cutoff: &Cutoff,
        from: PhysicalOffset,
    ) -> Result<Option<AgedMessage>, ReadError> {
        let mut firsts = Vec::new();
        for queue in &self.queues {
            let from = from.max(queue.floor);
            let runs = &queue.runs()[queue.runs().partition_point(|run| run.last_position < from)..];
            firsts.extend(if skipped == Age::Expired {
                self.reader.first_unexpired(runs, cutoff, from, queue.floor)?
            } else {
                self.reader.first_not_dated_ahead(runs, cutoff, from)?
            });
        }
        Ok(firsts.into_iter().min_by_key(|message| message.position))
    }

    /// Returns the lowest floor that leaves at most `bytes_max` of the records, or 0 if the current one does.
    pub(crate) fn floor_by_size(&self, mut bytes_max: i64) -> Result<PhysicalOffset, ReadError> {
        let Some(floor) = self.queues.first().map(|queue| queue.floor) else { return Ok(PhysicalOffset(0)) };
        let mut by_file: BTreeMap<PhysicalOffset, Vec<&RunRef>> = BTreeMap::new();
        self.runs().for_each(|run| by_file.entry(run.manifest.end).or_default().push(run));
        // The manifests give the size of whole files, so only the file in which the limit is reached needs its entries.
        for (end, runs) in by_file.into_iter().rev() {
            let whole: i64 = runs.iter().map(|run| i64::from(run.bytes)).sum();
            if whole <= bytes_max {
                bytes_max -= whole;
                continue;
            }
            let fits = |position| -> Result<bool, ReadError> {
                let sizes = runs.iter().map(|run| self.reader.bytes_from(run, position));
                Ok(sizes.sum::<Result<i64, ReadError>>()? <= bytes_max)
            };
            let mut candidates = floor.0.max(runs[0].manifest.name.base)..end.0;
            if fits(PhysicalOffset(candidates.start))? {
                break;
            }
            while !candidates.is_empty() {
                let middle = candidates.start.midpoint(candidates.end);
                match fits(PhysicalOffset(middle))? {
                    true => candidates.end = middle,
                    false => candidates.start = middle + 1,
                }
            }
            return Ok(PhysicalOffset(candidates.end));
        }
        Ok(PhysicalOffset(0))
    }

    /// Returns the number of visible messages before `position`.
    pub(crate) fn count_before(&self, position: PhysicalOffset) -> Result<i64, ReadError> {
        let mut count = 0;
        for queue in self.queues.iter().filter(|queue| queue.floor < position) {
            let mut counted_to = 0;
            for run in queue.runs().iter().take_while(|run| run.first_position < position) {
                // A purge must work during an outage, even if its count then includes some hidden messages.
                let hidden = match self.reader.hidden_count(run, queue.floor) {
                    Err(ReadError::Failed(_)) => self.reader.archive.hidden_counts.known(run, queue.floor),
                    hidden => hidden?,
                };
                let end = run.first_offset + i64::from(self.reader.count_before(run, position)?);
                count += (end - counted_to.max(run.first_offset + i64::from(hidden))).max(0);
                counted_to = end;
            }
        }
        Ok(count)
    }
}
