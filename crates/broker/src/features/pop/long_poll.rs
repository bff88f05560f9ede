//! Long polling: pending pops, notifications and peeks, by group and topic (Java: `PopLongPollingService`).
//!
//! Each such request is a *poll*. To *wake* the polls of a group and topic is to queue them for a check for messages.
//! The *physical topic* is the one that stores a message, which may be a retry topic. An *attempt id* is the
//! `attemptId` that a client sends again when it repeats a pop.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mqcontainer_auth::RecordScope;
use mqcontainer_protocol::filter::TagFilter;
use mqcontainer_protocol::ids::{Moment, QueueId, QueueOffset};
use mqcontainer_protocol::pop::Source;
use mqcontainer_protocol::sql92::Filter;
use mqcontainer_protocol::topic_name;
use mqcontainer_remoting::ConnectionId;
use mqcontainer_store::Arrival;

use super::inflight::GroupQueue;
use super::obstacles::{Obstacle, Obstacles};
use super::reader::{FetchResult, QueueBatch};
use super::stops::Stops;
use crate::basics::request::RequestId;
use crate::tables::clients::subscriptions::FilterChange;
use crate::tables::filter::groups::GroupFilters;
use crate::tables::filter::selector::{ReadFilters, Selector};
use crate::tables::offsets::TopicGroup;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PollKind {
    Pop,
    Notification,
    Peek,
}

/// A request for messages.
#[derive(Debug)]
pub(crate) struct Poll {
    pub request_id: RequestId,
    pub connection: ConnectionId,
    pub kind: PollKind,
    /// The queue to read, or `None` for all queues.
    pub queue: Option<QueueId>,
    pub messages_max: usize,
    /// How long the popped messages stay invisible, in milliseconds.
    pub invisible_time: i64,
    pub is_ordered: bool,
    /// Whether all messages of the response must come from one queue.
    pub is_single_queue: bool,
    /// Whether a new group starts at the oldest message.
    pub from_oldest: bool,
    pub attempt_id: Option<Arc<str>>,
    pub tags: TagFilter,
    pub sql_filter: Option<Arc<Filter>>,
    /// The same filter, for comparison with those of other members. `None` if the poll takes every message.
    pub selector: Option<Arc<Selector>>,
    /// The messages that access control lets the consumer read.
    pub scope: RecordScope,
    /// The time at which the poll gets an empty response.
    pub deadline: Moment,
    /// Replaces `deadline` while the poll waits for the credit of its group. It is later only for a short poll time.
    pub credit_deadline: Moment,
    /// How many milliseconds after the client's deadline (`bornTime + pollTime`) the request arrived, or `None` if it
    /// was at most `LATE_TOLERANCE_MILLIS` late.
    pub late_millis: Option<i64>,
    /// Whether the poll gets its response without waiting, because too many polls are already waiting.
    pub is_over_limit: bool,
}

impl Poll {
    /// Returns the connection that will receive the messages and so needs outbound buffer space. Returns `None` for a
    /// notification, whose response carries no messages.
    pub(crate) fn recipient(&self) -> Option<ConnectionId> {
        (self.kind != PollKind::Notification).then_some(self.connection)
    }

    /// Returns the filters that a read must apply, if other members of the group have different ones.
    pub(crate) fn read_filters(&self, groups: &GroupFilters, pair: &TopicGroup) -> Option<ReadFilters> {
        groups.for_read(&pair.group, &pair.topic, self.selector.as_ref()?)
    }

    /// Returns whether the poll reads this queue of its topic or of a retry topic. Every poll reads the retry topics.
    /// Ordered pops never cause retries, but they read the retry topics too, because retries may remain from a time
    /// when the group consumed without ordering.
    pub(crate) fn reads_queue(&self, queue: QueueId, is_retry: bool) -> bool {
        is_retry || self.queue.is_none_or(|requested| requested == queue)
    }
}

#[derive(Debug)]
pub(crate) struct WaitingPoll {
    pub poll: Arc<Poll>,
    /// Whether the poll may repeat an earlier pop whose response was lost.
    pub may_be_repeated_attempt: bool,
    /// Whether the poll was ever skipped because its connection had no buffer space.
    pub was_congested: bool,
    /// How far a notification or peek has scanned each queue. These polls do not advance the group's position, so this
    /// is how they avoid rescanning messages that their filter rejected.
    pub scanned_to: BTreeMap<GroupQueue, QueueOffset>,
}

/// The state of the store read that serves the polls of one group and topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadState {
    Idle,
    InProgress,
    /// The group's position in a queue was reset during the read, so the result is discarded.
    Invalidated,
}

/// The polls of one group for one topic.
#[derive(Debug)]
pub(crate) struct PollQueue {
    /// The waiting polls, in the order in which they are served.
    pub waiting: VecDeque<WaitingPoll>,
    pub read_state: ReadState,
    /// The credit that the read in progress has taken from a limited group.
    pub credit_in_read: usize,
    pub obstacles: Obstacles,
    pub stops: Stops,
    /// The group's retry topics for this topic, in the v1 and v2 naming.
    pub retry_topics: [Arc<str>; 2],
    /// A counter of served pops, which rotates the queue that each pop reads first.
    pub first_queue_rotation: usize,
    /// The number of waiting polls whose deadline had passed at the last call of `Polls::wake_overdue`.
    pub overdue_count: usize,
    /// The number of waiting polls for each value of `Poll::queue`.
    count_by_queue: BTreeMap<Option<QueueId>, usize>,
    /// The attempt ids of the waiting polls that have one.
    attempts: BTreeSet<(Arc<str>, RequestId)>,
}

impl PollQueue {
    /// Returns whether a read or a fetch could be planned now.
    pub(crate) fn needs_planning(&self) -> bool {
        self.read_state == ReadState::Idle && !(self.waiting.is_empty() && self.obstacles.is_empty())
    }

    /// Returns the number of waiting polls that name this queue or, for `None`, that read all queues.
    pub(crate) fn count_for_queue(&self, queue: Option<QueueId>) -> usize {
        self.count_by_queue.get(&queue).copied().unwrap_or_default()
    }

    /// Returns whether a waiting poll has this attempt id.
    pub(crate) fn has_attempt(&self, attempt_id: &Arc<str>) -> bool {
        self.attempts.range((Arc::clone(attempt_id), RequestId(0))..).next().is_some_and(|(id, _)| id == attempt_id)
    }
}

/// All waiting polls of a broker.
#[derive(Debug, Default)]
pub(crate) struct Polls {
    poll_queues: BTreeMap<TopicGroup, PollQueue>,
    /// For each topic or retry topic, the keys of the poll queues that read it.
    keys_by_physical_topic: BTreeMap<Arc<str>, Vec<TopicGroup>>,
    /// The key of the poll queue of each poll, by the poll's deadline. `wake_overdue` removes overdue polls from here.
    deadlines: BTreeMap<(Moment, RequestId), TopicGroup>,
    /// The poll queues in which a read has failed or a poll has outlived its deadline, each with the time at which to
    /// check again.
    retries: BTreeSet<(Moment, TopicGroup)>,
    /// The key of the poll queue of each poll, by the poll's connection.
    by_connection: BTreeMap<(ConnectionId, RequestId), TopicGroup>,
    /// The poll queues to check for messages, in the order in which they were woken.
    woken: VecDeque<TopicGroup>,
    /// The same keys as in `woken`, so that no poll queue is listed there twice.
    woken_set: BTreeSet<TopicGroup>,
    pub reads_in_progress: usize,
}

impl Polls {
    /// Returns the number of polls whose deadline had not passed at the last call of `wake_overdue`.
    pub(crate) fn count_before_deadline(&self) -> usize {
        self.deadlines.len()
    }

    pub(crate) fn get(&self, topic_group: &TopicGroup) -> Option<&PollQueue> {
        self.poll_queues.get(topic_group)
    }

    pub(crate) fn get_mut(&mut self, topic_group: &TopicGroup) -> Option<&mut PollQueue> {
        self.poll_queues.get_mut(topic_group)
    }

    pub(crate) fn iter_for(&self, topic_group: &TopicGroup) -> impl Iterator<Item = &Arc<Poll>> {
        self.get(topic_group).into_iter().flat_map(|poll_queue| &poll_queue.waiting).map(|waiting| &waiting.poll)
    }

    pub(crate) fn add(&mut self, topic_group: &TopicGroup, poll: Poll) {
        self.deadlines.insert((poll.deadline, poll.request_id), topic_group.clone());
        self.by_connection.insert((poll.connection, poll.request_id), topic_group.clone());
        let poll_queue = self.poll_queues.entry(topic_group.clone()).or_insert_with(|| {
            let retry_topics = [Source::RetryV1, Source::RetryV2]
                .map(|source| source.topic(&topic_group.topic, &topic_group.group).into());
            for topic in retry_topics.iter().chain([&topic_group.topic]) {
                self.keys_by_physical_topic.entry(Arc::clone(topic)).or_default().push(topic_group.clone());
            }
            // Seed `first_queue_rotation` from the request id, so that a group that rarely pops does not always start
            // with the same queue.
            PollQueue {
                waiting: VecDeque::new(),
                read_state: ReadState::Idle,
                credit_in_read: 0,
                obstacles: Obstacles::default(),
                stops: Stops::default(),
                retry_topics,
                first_queue_rotation: poll.request_id.0 as usize,
                overdue_count: 0,
                count_by_queue: BTreeMap::new(),
                attempts: BTreeSet::new(),
            }
        });
        *poll_queue.count_by_queue.entry(poll.queue).or_default() += 1;
        poll_queue.attempts.extend(poll.attempt_id.clone().map(|attempt_id| (attempt_id, poll.request_id)));
        let may_be_repeated_attempt = poll.attempt_id.is_some();
        poll_queue.waiting.push_back(WaitingPoll {
            poll: Arc::new(poll),
            may_be_repeated_attempt,
            was_congested: false,
            scanned_to: BTreeMap::new(),
        });
        self.wake(topic_group);
    }

    /// Removes and returns the matching polls of one group and topic. The caller must respond to them.
    pub(crate) fn take(&mut self, topic_group: &TopicGroup, predicate: &dyn Fn(&Poll) -> bool) -> Vec<Arc<Poll>> {
        let Some(poll_queue) = self.poll_queues.get_mut(topic_group) else { return Vec::new() };
        let mut taken = Vec::new();
        poll_queue.waiting.retain(|WaitingPoll { poll, .. }| {
            let is_wanted = predicate(poll);
            taken.extend(is_wanted.then(|| Arc::clone(poll)));
            !is_wanted
        });
        taken.iter().for_each(|poll| self.remove_from_indexes(topic_group, poll));
        taken
    }

    /// Removes a poll whose response has been created. Polls are served from the front of their queue, so the search is
    /// short.
    pub(crate) fn remove_served(&mut self, topic_group: &TopicGroup, request_id: RequestId) {
        let Some(PollQueue { waiting, .. }) = self.poll_queues.get_mut(topic_group) else { return };
        let position = waiting.iter().position(|waiting| waiting.poll.request_id == request_id);
        if let Some(served) = position.and_then(|position| waiting.remove(position)) {
            self.remove_from_indexes(topic_group, &served.poll);
        }
    }

    /// Removes and returns the polls of a connection for one group or for all. The caller must respond to them.
    pub(crate) fn take_for_connection(&mut self, connection: ConnectionId, group: Option<&str>) -> Vec<Arc<Poll>> {
        let polls = self.by_connection.range((connection, RequestId(0))..=(connection, RequestId(u64::MAX)));
        let topic_groups: BTreeSet<TopicGroup> = polls.map(|(_, topic_group)| topic_group.clone()).collect();
        topic_groups
            .iter()
            .filter(|topic_group| group.is_none_or(|group| *topic_group.group == *group))
            .flat_map(|topic_group| self.take(topic_group, &|poll| poll.connection == connection))
            .collect()
    }

    /// Removes and returns the filtered polls that a consumer sent before it changed a filter. The caller must respond.
    pub(crate) fn take_outdated(&mut self, change: &FilterChange) -> Vec<Arc<Poll>> {
        let earlier = (change.connection, RequestId(0))..(change.connection, change.heartbeat);
        let topic_groups = self.by_connection.range(earlier.clone()).map(|(_, topic_group)| topic_group);
        let topic_groups: BTreeSet<TopicGroup> = topic_groups.filter(|it| it.group == change.group).cloned().collect();
        let is_outdated = |poll: &Poll| {
            earlier.contains(&(poll.connection, poll.request_id))
                && (poll.tags != TagFilter::All || poll.sql_filter.is_some())
        };
        topic_groups.iter().flat_map(|topic_group| self.take(topic_group, &is_outdated)).collect()
    }

    /// Removes and returns the polls of all groups. The caller must respond to them.
    pub(crate) fn take_all(&mut self) -> Vec<Arc<Poll>> {
        let topic_groups: Vec<_> = self.poll_queues.keys().cloned().collect();
        topic_groups.iter().flat_map(|topic_group| self.take(topic_group, &|_| true)).collect()
    }

    fn remove_from_indexes(&mut self, topic_group: &TopicGroup, poll: &Poll) {
        let is_overdue = self.deadlines.remove(&(poll.deadline, poll.request_id)).is_none();
        self.by_connection.remove(&(poll.connection, poll.request_id));
        let Some(poll_queue) = self.poll_queues.get_mut(topic_group) else { return };
        poll_queue.overdue_count -= usize::from(is_overdue);
        *poll_queue.count_by_queue.entry(poll.queue).or_default() -= 1;
        if let Some(attempt_id) = &poll.attempt_id {
            poll_queue.attempts.remove(&(Arc::clone(attempt_id), poll.request_id));
        }
    }

    /// Records a place at which a read of this group could not continue.
    pub(crate) fn add_obstacle(&mut self, now: Moment, topic_group: &TopicGroup, obstacle: Obstacle) {
        let Some(poll_queue) = self.poll_queues.get_mut(topic_group) else { return };
        // A repeated pop is served before all others, so it must not insist on messages that cannot be read.
        for waiting in poll_queue.waiting.iter_mut().filter(|waiting| Arc::ptr_eq(&waiting.poll, &obstacle.poll)) {
            waiting.may_be_repeated_attempt = false;
        }
        let retry_at = poll_queue.obstacles.insert(now, obstacle);
        self.retries.extend(retry_at.map(|retry_at| (retry_at, topic_group.clone())));
    }

    /// Records the queues in which a poll has stopped at a message for other members.
    pub(crate) fn add_stops(&mut self, now: Moment, topic_group: &TopicGroup, poll: &Poll, batches: &[QueueBatch]) {
        for QueueBatch { queue, stopped_from, .. } in batches {
            if let Some(head) = *stopped_from
                && let Some(poll_queue) = self.poll_queues.get_mut(topic_group)
            {
                self.retries.insert((poll_queue.stops.insert(now, queue, head, poll), topic_group.clone()));
            }
        }
    }

    pub(crate) fn on_fetched(&mut self, now: Moment, FetchResult { topic_group, fetched, failure }: FetchResult) {
        if let Some(poll_queue) = self.poll_queues.get_mut(&topic_group) {
            poll_queue.obstacles.end_fetch(&fetched, failure.is_none());
        }
        if let Some(obstacle) = failure {
            self.add_obstacle(now, &topic_group, obstacle);
        }
        self.wake(&topic_group);
    }

    /// Removes the poll queues that have neither polls nor a read in progress.
    pub(crate) fn remove_idle(&mut self) {
        self.poll_queues.retain(|_, poll_queue| {
            !poll_queue.waiting.is_empty()
                || poll_queue.read_state != ReadState::Idle
                || poll_queue.obstacles.is_fetching
        });
        self.keys_by_physical_topic.retain(|_, topic_groups| {
            topic_groups.retain(|topic_group| self.poll_queues.contains_key(topic_group));
            !topic_groups.is_empty()
        });
    }

    /// Wakes each group that has a poll matching the new message, and rotates its waiting polls so that the first such
    /// poll is at the front. Other groups, and groups that are already woken, are left as they are.
    pub(crate) fn on_arrival(&mut self, arrival: &Arrival) {
        for topic_group in self.keys_by_physical_topic.get(&arrival.topic).into_iter().flatten() {
            let Some(PollQueue { waiting, .. }) = self.poll_queues.get_mut(topic_group) else { continue };
            let is_retry = topic_group.topic != arrival.topic;
            let matches_message = |WaitingPoll { poll, .. }: &WaitingPoll| {
                poll.reads_queue(arrival.queue, is_retry) && poll.tags.matches(arrival.tags_code)
            };
            if !self.woken_set.contains(topic_group)
                && let Some(first) = waiting.iter().position(matches_message)
            {
                waiting.rotate_left(first);
                self.woken_set.insert(topic_group.clone());
                self.woken.push_back(topic_group.clone());
            }
        }
    }

    pub(crate) fn wake(&mut self, topic_group: &TopicGroup) {
        if self.iter_for(topic_group).next().is_some() && self.woken_set.insert(topic_group.clone()) {
            self.woken.push_back(topic_group.clone());
        }
    }

    /// Wakes the polls of a group and topic at a later time.
    pub(crate) fn wake_at(&mut self, time: Moment, topic_group: &TopicGroup) {
        self.retries.insert((time, topic_group.clone()));
    }

    /// Wakes a group's polls that read the given physical topic, which may be a retry topic.
    pub(crate) fn wake_for_physical_topic(&mut self, physical_topic_group: &TopicGroup) {
        self.wake(physical_topic_group);
        if topic_name::is_retry(&physical_topic_group.topic) {
            self.wake(&subscribed_topic_group(physical_topic_group));
        }
    }

    /// Discards the result of any read in progress for a group and a physical topic, and wakes the group's polls.
    pub(crate) fn invalidate_read(&mut self, physical_topic_group: &TopicGroup) {
        if let Some(poll_queue) = self
            .get_mut(&subscribed_topic_group(physical_topic_group))
            .filter(|candidate| candidate.read_state == ReadState::InProgress)
        {
            poll_queue.read_state = ReadState::Invalidated;
        }
        self.wake_for_physical_topic(physical_topic_group);
    }

    /// Wakes each poll queue with a poll whose deadline has passed, and counts those polls in `overdue_count`. Also wakes
    /// those that are due to be checked again.
    pub(crate) fn wake_overdue(&mut self, now: Moment) {
        while self.retries.first().is_some_and(|(retry_at, _)| *retry_at <= now)
            && let Some((_, topic_group)) = self.retries.pop_first()
        {
            self.wake(&topic_group);
        }
        while self.deadlines.keys().next().is_some_and(|(deadline, _)| *deadline <= now)
            && let Some((_, topic_group)) = self.deadlines.pop_first()
        {
            if let Some(poll_queue) = self.poll_queues.get_mut(&topic_group) {
                poll_queue.overdue_count += 1;
            }
            self.wake(&topic_group);
        }
    }

    pub(crate) fn has_woken_queues(&self) -> bool {
        !self.woken.is_empty()
    }

    pub(crate) fn take_next_woken(&mut self) -> Option<TopicGroup> {
        let topic_group = self.woken.pop_front()?;
        self.woken_set.remove(&topic_group);
        Some(topic_group)
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        let poll_deadline = self.deadlines.keys().next().map(|(deadline, _)| *deadline);
        poll_deadline.into_iter().chain(self.retries.first().map(|(retry_at, _)| *retry_at)).min()
    }
}

/// Replaces a physical topic with the topic that the group subscribes to. A retry topic maps to its original topic, and
/// any other topic to itself.
pub(super) fn subscribed_topic_group(physical_topic_group: &TopicGroup) -> TopicGroup {
    match topic_name::is_retry(&physical_topic_group.topic) {
        true => TopicGroup {
            topic: Source::popped_topic(&physical_topic_group.topic, &physical_topic_group.group).into(),
            ..physical_topic_group.clone()
        },
        false => physical_topic_group.clone(),
    }
}
