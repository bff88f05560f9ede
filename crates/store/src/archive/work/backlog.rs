//! Finds the messages that need archiving, by comparing the consume queues with the catalog. The result does not depend
//! on which replica has uploaded what, or on when a topic got its retention.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset, millis};
use mqcontainer_protocol::retention::TopicRetention;

use super::{Release, Work};
use crate::archive::catalog::{CATALOG_RUNS_MAX, RunRef};
use crate::consume_queue::queue::Queue;
use crate::consume_queue::search::{EntryReader, Search};
use crate::{ConsumeQueueEntry, Error, ReadError, ReadMode};

/// The first commit log file that has messages which await archiving.
pub(super) struct Backlog {
    pub(super) base: i64,
    /// The queues that have unarchived messages in it.
    pub(super) queues: Vec<Unarchived>,
    /// Whether it should be uploaded now. The file that is still being written collects messages for a while.
    pub(super) is_due: bool,
    oldest_position: PhysicalOffset,
    oldest_time: Option<Millis>,
}

/// When a step first found a message at the head of the backlog.
#[derive(Clone, Copy)]
pub(super) struct FirstSeen {
    position: PhysicalOffset,
    at: Moment,
}

/// The first message of a queue that the catalog lacks.
pub(super) struct Unarchived {
    pub(super) queue: Arc<Queue>,
    pub(super) retention: TopicRetention,
    pub(super) offset: i64,
    entry: ConsumeQueueEntry,
}

impl Backlog {
    pub(super) fn file(&self) -> PhysicalOffset {
        PhysicalOffset(self.base)
    }

    pub(super) fn oldest_position(&self) -> PhysicalOffset {
        self.oldest_position
    }
}

impl Work<'_> {
    pub(super) fn find_backlog(&mut self) -> io::Result<Option<Backlog>> {
        let is_current = self.worker.upload.covered.policy_version == self.step.policy_version;
        let from = if is_current { self.worker.upload.covered.end.max(self.log_start) } else { self.log_start };
        let due_end = self.due_end();
        if from >= due_end {
            return Ok(None);
        }
        let policy = self.archive.knowledge.lock().policy.clone();
        let policy = policy.ok_or_else(|| io::Error::other("the topics are not loaded yet"))?;
        let catalog = self.archive.catalog();
        let mut queues = Vec::new();
        for of_topic in self.log_reader.queues.all().chunk_by(|a, b| a.topic == b.topic) {
            let topic = &of_topic[0].topic;
            let Some(retention) = policy.archived_retention(topic) else { continue };
            let from = from.max(self.archive_reader.floor(topic));
            for queue in of_topic {
                let chain = catalog.topics.get(topic).and_then(|queues| queues.get(&queue.id));
                let first = self.first_unarchived(queue, retention, chain.map_or(&[], |chain| chain), from);
                queues.extend(first.map_err(io::Error::other)?.filter(|first| first.entry.physical_offset < due_end));
            }
        }
        let oldest = queues.iter().map(|queue| queue.entry).min_by_key(|entry| entry.physical_offset);
        let end = oldest.map_or(due_end, |entry| entry.physical_offset);
        self.worker.upload.covered =
            Release { end, policy_version: self.step.policy_version, ..self.worker.upload.covered };
        let Some(oldest) = oldest else { return Ok(None) };
        queues.retain(|queue| queue.entry.physical_offset < self.log.file_end(end));
        let oldest_time = self.log_reader.entry_store_time(&oldest, ReadMode::Blocking).map_err(io::Error::other)?;
        let is_due = end < self.step.closed_end || self.is_open_file_due(end, oldest_time);
        Ok(Some(Backlog { base: self.log.file_start(end), queues, is_due, oldest_position: end, oldest_time }))
    }

    fn is_open_file_due(&mut self, oldest_position: PhysicalOffset, oldest_time: Option<Millis>) -> bool {
        self.worker.upload.oldest_unarchived.take_if(|seen| seen.position != oldest_position);
        let first_seen = FirstSeen { position: oldest_position, at: self.step.now };
        let waited_millis = self.step.now.since(self.worker.upload.oldest_unarchived.get_or_insert(first_seen).at);
        let age_millis = oldest_time.map_or(0, |time| self.step.wall_time.since(time));
        let within = self.options.archive_times.upload_within;
        // Small uploads add many runs, and must leave room in the catalog for the uploads of full files.
        self.archive.catalog().run_count < CATALOG_RUNS_MAX / 2
            && has_waited_enough(waited_millis, age_millis, within, self.settings.get().retention.clean_interval)
    }

    fn first_unarchived(
        &self,
        queue: &Arc<Queue>,
        retention: TopicRetention,
        chain: &[RunRef],
        from: PhysicalOffset,
    ) -> Result<Option<Unarchived>, Error> {
        let range = queue.range();
        let mut reader = EntryReader::new(self.log_reader.queues, queue);
        let mut offsets = range.min.0..range.max.0;
        loop {
            let is_before = |entry: ConsumeQueueEntry| entry.physical_offset < from;
            let (offset, entry) = reader.first_message(Search::Exponential, offsets.clone(), is_before)?;
            self.log_reader.check_entry(queue, offset, entry, ReadMode::Blocking).or_else(ReadError::into_failure)?;
            let Some(entry) = entry else { return Ok(None) };
            let run = chain.get(chain.partition_point(|run| run.last_position < entry.physical_offset));
            match run.filter(|run| run.first_position <= entry.physical_offset && run.offsets().contains(&offset)) {
                Some(run) => offsets.start = run.offsets().end.min(offsets.end),
                None => return Ok(Some(Unarchived { queue: Arc::clone(queue), retention, offset, entry })),
            }
        }
    }

    pub(super) fn publish_backlog(&self, backlog: Option<&Backlog>) {
        let status = &mut self.archive.knowledge.lock().status;
        status.backlog_bytes = backlog.map_or(0, |backlog| (self.due_end() - backlog.oldest_position).unsigned_abs());
        status.oldest_unarchived_time = backlog.and_then(|backlog| backlog.oldest_time);
    }
}

/// Returns whether a message must be uploaded now to arrive `within` its time. The wait of this run is immune to the
/// clock, and the age covers restarts. A tenth of the time is left for the upload itself.
fn has_waited_enough(waited_millis: i64, age_millis: i64, within: Duration, clean_interval: Duration) -> bool {
    let limit = millis(within) / 10 * 9 - millis(clean_interval);
    waited_millis >= limit || age_millis.saturating_abs() >= limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_uploaded_in_time_whatever_the_clock_says() {
        const MINUTE: i64 = 60_000;
        for (waited, age, expected) in
            [(52, 52, false), (53, 53, true), (0, 53, true), (53, 0, true), (0, -53, true), (0, -1, false)]
        {
            let is_due =
                has_waited_enough(waited * MINUTE, age * MINUTE, Duration::from_hours(1), Duration::from_mins(1));
            assert_eq!(is_due, expected, "waited {waited} minutes at an age of {age}");
        }
    }
}
