//! Keeps the messages that a group cannot read right now from delaying those that it can.
//!
//! One read serves all polls and queues of a group, so it must neither wait for the archive nor fail as a whole. Where it
//! cannot continue, it reports an *obstacle*, and later reads stop there. The group's cursor stays, so nothing is skipped.
//! A *fetch* repeats the read at one obstacle on the side, which fills the archive's cache. It removes the obstacle or
//! fails, and is then repeated for as long as polls arrive.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::ids::{Moment, QueueOffset};

use super::inflight::GroupQueue;
use super::long_poll::Poll;
use super::reader::QueueBacklog;
use super::service::RETRY_MILLIS;

/// A pop looks past at most this many unreadable in-flight messages of a queue for others to redeliver.
const SKIPPED_REDELIVERIES_MAX: usize = 1_024;

/// A place in a queue at which a read could not continue.
#[derive(Clone, Debug)]
pub(crate) struct Obstacle {
    /// The poll that reached it.
    pub poll: Arc<Poll>,
    /// What the poll was reading: one message to redeliver, or the unread messages from the obstacle on.
    pub backlog: QueueBacklog,
    /// Why the read failed, or `None` if it would only have waited for the archive.
    pub error: Option<String>,
}

impl Obstacle {
    fn offset(&self) -> QueueOffset {
        self.backlog.redeliveries.first().map_or(self.backlog.unread.start, |(_, lease)| lease.offset)
    }

    fn affects(&self, poll: &Poll) -> bool {
        poll.reads_queue(self.backlog.queue.id, self.backlog.is_retry)
    }
}

#[derive(Debug)]
struct Entry {
    obstacle: Obstacle,
    recorded_at: Moment,
}

/// The obstacles of one group in one topic and its retry topics.
#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    by_queue: BTreeMap<GroupQueue, BTreeMap<QueueOffset, Entry>>,
    pub is_fetching: bool,
    /// When a failed read may be tried again.
    retry_at: Option<Moment>,
    /// Set by a successful fetch, for the next read. That read may wait for the archive, which has just responded, so
    /// that the group advances even if the cache cannot hold what was fetched.
    pub may_wait_for_archive: bool,
}

impl Obstacles {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries().next().is_none()
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.by_queue.values().flat_map(BTreeMap::values)
    }

    /// Records an obstacle. If it is a failure, returns when to try again.
    pub(crate) fn insert(&mut self, now: Moment, obstacle: Obstacle) -> Option<Moment> {
        let retry_at = obstacle.error.is_some().then(|| now.plus(RETRY_MILLIS));
        self.retry_at = self.retry_at.max(retry_at);
        let entries = self.by_queue.entry(obstacle.backlog.queue.clone()).or_default();
        entries.insert(obstacle.offset(), Entry { obstacle, recorded_at: now });
        retry_at
    }

    /// Returns how many more redeliveries a queue's backlog needs, to make up for those that `exclude_from` removes.
    pub(crate) fn extra_redeliveries(&self, queue: &GroupQueue) -> usize {
        self.by_queue.get(queue).map_or(0, BTreeMap::len).min(SKIPPED_REDELIVERIES_MAX)
    }

    /// Ends each backlog before its first obstacle, and removes the redeliveries that are obstacles. Forgets the
    /// obstacles that lie in no backlog, for example after an offset reset.
    pub(crate) fn exclude_from(&mut self, backlogs: &mut [QueueBacklog]) {
        let mut previous = std::mem::take(&mut self.by_queue);
        for backlog in backlogs {
            let Some(mut entries) = previous.remove(&backlog.queue) else { continue };
            let unread = backlog.unread.clone();
            entries.retain(|offset, _| {
                let is_redelivery = backlog.exclude_redelivery(*offset);
                let is_unread = unread.contains(offset);
                if is_unread {
                    backlog.unread.end = backlog.unread.end.min(*offset);
                }
                is_redelivery || is_unread
            });
            self.by_queue.insert(backlog.queue.clone(), entries);
        }
    }

    /// Returns the obstacle to fetch now: the one that has waited longest, among those that are due.
    pub(crate) fn begin_fetch(&mut self, now: Moment) -> Option<Obstacle> {
        if self.is_fetching {
            return None;
        }
        let may_retry = self.retry_at.is_none_or(|retry_at| retry_at <= now);
        let due = self.entries().filter(|entry| may_retry || entry.obstacle.error.is_none());
        let obstacle = due.min_by_key(|entry| entry.recorded_at)?.obstacle.clone();
        self.is_fetching = true;
        Some(obstacle)
    }

    /// Ends the fetch at `fetched`. The caller inserts the obstacle at which it has failed, if any.
    pub(crate) fn end_fetch(&mut self, fetched: &Obstacle, has_succeeded: bool) {
        self.is_fetching = false;
        self.may_wait_for_archive = has_succeeded;
        if let Some(entries) = self.by_queue.get_mut(&fetched.backlog.queue) {
            entries.remove(&fetched.offset());
        }
        if has_succeeded {
            // The others probably had the same cause. That one read works says nothing about earlier failures, unless
            // it had failed too.
            let has_recovered = fetched.error.is_some();
            for entries in self.by_queue.values_mut() {
                entries.retain(|_, entry| entry.obstacle.error.is_some() && !has_recovered);
            }
        }
    }

    /// Returns the failure that keeps messages from a poll.
    pub(crate) fn error_for(&self, poll: &Poll) -> Option<&str> {
        self.entries().filter(|entry| entry.obstacle.affects(poll)).find_map(|entry| entry.obstacle.error.as_deref())
    }

    /// Returns whether a poll should wait beyond its deadline, because its messages only have to be fetched.
    pub(crate) fn is_worth_waiting(&self, poll: &Poll) -> bool {
        self.entries().any(|entry| entry.obstacle.affects(poll)) && self.error_for(poll).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::request::RequestId;
    use crate::features::pop::long_poll::PollKind;
    use crate::tables::offsets::TopicGroup;
    use crate::testing::client;
    use mqcontainer_auth::RecordScope;
    use mqcontainer_protocol::filter::TagFilter;
    use mqcontainer_protocol::ids::QueueId;

    fn obstacle(queue: i32, error: Option<&str>) -> Obstacle {
        let poll = Poll {
            request_id: RequestId(0),
            connection: client(1).connection,
            kind: PollKind::Pop,
            queue: None,
            messages_max: 1,
            invisible_time: 0,
            is_ordered: false,
            is_single_queue: false,
            from_oldest: true,
            attempt_id: None,
            tags: TagFilter::All,
            sql_filter: None,
            selector: None,
            scope: RecordScope::default(),
            deadline: Moment(0),
            credit_deadline: Moment(0),
            late_millis: None,
            is_over_limit: false,
        };
        let queue = GroupQueue { topic_group: TopicGroup { topic: "t".into(), group: "g".into() }, id: QueueId(queue) };
        let is_retry = false;
        let backlog = QueueBacklog::new(queue, is_retry, QueueOffset(0)..QueueOffset(10));
        Obstacle { poll: Arc::new(poll), backlog, error: error.map(str::to_owned) }
    }

    #[test]
    fn a_failed_read_is_repeated_after_a_second_and_delays_no_other_fetch() {
        let mut obstacles = Obstacles::default();
        assert_eq!(obstacles.insert(Moment(0), obstacle(0, Some("lost"))), Some(Moment(1_000)));
        assert!(obstacles.begin_fetch(Moment(0)).is_none());

        assert_eq!(obstacles.insert(Moment(1), obstacle(1, None)), None);
        let fetched = obstacles.begin_fetch(Moment(1)).unwrap();
        assert_eq!(fetched.backlog.queue.id, QueueId(1));
        assert!(obstacles.begin_fetch(Moment(1)).is_none(), "one fetch runs at a time");
        let has_succeeded = true;
        obstacles.end_fetch(&fetched, has_succeeded);

        assert!(obstacles.begin_fetch(Moment(999)).is_none());
        assert_eq!(obstacles.begin_fetch(Moment(1_000)).unwrap().backlog.queue.id, QueueId(0));
    }
}
