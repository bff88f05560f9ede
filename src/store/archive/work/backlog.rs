//! Finds the messages that need archiving, by comparing the consume queues with the catalog. The result does not depend
//! on which replica has uploaded what, or on when a topic got its retention.

use std::io;
use std::sync::Arc;

use super::{Release, Work};
use crate::protocol::ids::{Millis, PhysicalOffset};
use crate::protocol::retention::TopicRetention;
use crate::store::archive::catalog::RunRef;
use crate::store::consume_queue::queue::Queue;
use crate::store::consume_queue::search::{EntryReader, Search};
use crate::store::{ConsumeQueueEntry, Error, ReadMode};

/// The first commit log file that is due for archiving.
pub(super) struct Backlog {
    pub(super) base: i64,
    /// The queues that have unarchived messages in it.
    pub(super) queues: Vec<Unarchived>,
    oldest_time: Option<Millis>,
}

/// The first message of a queue that the catalog lacks.
pub(super) struct Unarchived {
    pub(super) queue: Arc<Queue>,
    pub(super) retention: TopicRetention,
    pub(super) offset: i64,
    entry: ConsumeQueueEntry,
}

impl Work<'_> {
    pub(super) fn find_backlog(&mut self) -> io::Result<Option<Backlog>> {
        let is_current = self.worker.covered.policy_version == self.step.policy_version;
        let from = if is_current { self.worker.covered.end.max(self.log_start) } else { self.log_start };
        let due_end = self.due_end();
        if from >= due_end {
            return Ok(None);
        }
        let policy = self.archive.knowledge().policy.clone();
        let policy = policy.ok_or_else(|| io::Error::other("the topics are not loaded yet"))?;
        let catalog = self.archive.catalog();
        let mut queues = Vec::new();
        for of_topic in self.shared.queues.all().chunk_by(|a, b| a.topic == b.topic) {
            let topic = &of_topic[0].topic;
            let Some(retention) = policy.archived_retention(topic) else { continue };
            let from = from.max(self.shared.archive_floor(topic));
            for queue in of_topic {
                let chain = catalog.topics.get(topic).and_then(|queues| queues.get(&queue.id));
                let first = self.first_unarchived(queue, retention, chain.map_or(&[], |chain| chain), from);
                queues.extend(first.map_err(io::Error::other)?.filter(|first| first.entry.physical_offset < due_end));
            }
        }
        let oldest = queues.iter().map(|queue| queue.entry).min_by_key(|entry| entry.physical_offset);
        let end = oldest.map_or(due_end, |entry| PhysicalOffset(self.shared.log.file_start(entry.physical_offset)));
        self.worker.covered = Release { end, policy_version: self.step.policy_version, ..self.worker.covered };
        let Some(oldest) = oldest else { return Ok(None) };
        queues.retain(|queue| queue.entry.physical_offset < self.shared.log.file_end(end));
        let oldest_time = self.view.entry_store_time(&oldest, ReadMode::Blocking).map_err(io::Error::other)?;
        Ok(Some(Backlog { base: end.0, queues, oldest_time }))
    }

    fn first_unarchived(
        &self,
        queue: &Arc<Queue>,
        retention: TopicRetention,
        chain: &[RunRef],
        from: PhysicalOffset,
    ) -> Result<Option<Unarchived>, Error> {
        let range = queue.range();
        let mut reader = EntryReader::new(&self.shared.queues, queue);
        let mut offsets = range.min.0..range.max.0;
        loop {
            let is_before = |entry: ConsumeQueueEntry| entry.physical_offset < from;
            let (offset, entry) = reader.first_message(Search::Exponential, offsets.clone(), is_before)?;
            let Some(entry) = entry else { return Ok(None) };
            let run = chain.get(chain.partition_point(|run| run.last_position < entry.physical_offset));
            match run.filter(|run| run.first_position <= entry.physical_offset && run.offsets().contains(&offset)) {
                Some(run) => offsets.start = run.offsets().end.min(offsets.end),
                None => return Ok(Some(Unarchived { queue: Arc::clone(queue), retention, offset, entry })),
            }
        }
    }

    pub(super) fn publish_backlog(&self, backlog: Option<&Backlog>) {
        let status = &mut self.archive.knowledge().status;
        status.backlog_bytes = backlog.map_or(0, |backlog| (self.due_end().0 - backlog.base).unsigned_abs());
        status.oldest_unarchived_time = backlog.and_then(|backlog| backlog.oldest_time);
    }
}
