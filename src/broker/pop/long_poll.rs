//! Pops, notifications and peeks until they are answered, by group and topic (Java: `PopLongPollingService`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::broker::engine::request::RequestId;
use crate::broker::offsets::TopicGroup;
use crate::broker::pop::inflight::GroupQueue;
use crate::protocol::filter::TagFilter;
use crate::protocol::ids::{Moment, QueueId, QueueOffset};
use crate::protocol::pop::Source;
use crate::protocol::sql92::Filter;
use crate::protocol::topic_name;
use crate::remoting::ConnectionId;
use crate::store::Arrival;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Pop,
    Notification,
    Peek,
}

/// A request for messages.
#[derive(Debug)]
pub(super) struct Poll {
    pub to: RequestId,
    pub connection: ConnectionId,
    pub kind: Kind,
    /// None for all.
    pub queue: Option<QueueId>,
    pub messages_max: usize,
    pub invisible_time: i64,
    pub is_ordered: bool,
    /// A new group begins with the oldest message.
    pub from_oldest: bool,
    pub attempt: Option<Arc<str>>,
    pub tags: TagFilter,
    pub filter: Option<Arc<Filter>>,
    /// Then it is answered without messages.
    pub until: Moment,
    /// By how many milliseconds it came too late, if that is more than a delay in the network explains.
    pub late_millis: Option<i64>,
    /// It would wait, but too many do.
    pub is_one_too_many: bool,
}

impl Poll {
    /// The connection that needs room for its messages. A notification carries none.
    pub fn recipient(&self) -> Option<ConnectionId> {
        (self.kind != Kind::Notification).then_some(self.connection)
    }

    /// Whether it reads a queue of its topic, or of a retry topic. Ordered pops read retries too: the group may have been unordered before.
    pub fn reads(&self, queue: QueueId, is_retry: bool) -> bool {
        is_retry || self.queue.is_none_or(|own| own == queue)
    }
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub poll: Arc<Poll>,
    /// It may repeat a pop whose answer was lost.
    pub may_repeat: bool,
    /// It was not served at some time because its connection had no room.
    pub was_congested: bool,
    /// Who only looks moves no cursor, and remembers by itself what it does not want.
    pub passed: BTreeMap<GroupQueue, QueueOffset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    No,
    Yes,
    /// The group was moved meanwhile.
    InVain,
}

/// The polls of one group for one topic.
#[derive(Debug)]
pub(super) struct Subscription {
    /// In the order in which they are served.
    pub waiting: VecDeque<Waiting>,
    pub reading: Reading,
    /// Its retry topics, v1 and v2.
    pub retry_topics: [Arc<str>; 2],
    /// Pops so far, which take turns with the queue that they begin with.
    pub served: usize,
}

#[derive(Debug, Default)]
pub(super) struct Polls {
    subscriptions: BTreeMap<TopicGroup, Subscription>,
    /// Who reads a topic or a retry topic.
    readers: BTreeMap<Arc<str>, Vec<TopicGroup>>,
    deadlines: BTreeMap<(Moment, RequestId), TopicGroup>,
    /// How many each peer has.
    by_connection: BTreeMap<ConnectionId, usize>,
    /// Those to look at.
    woken: VecDeque<TopicGroup>,
    is_woken: BTreeSet<TopicGroup>,
    /// Reads under way.
    pub reads: usize,
}

impl Polls {
    /// Polls whose time is not over.
    pub fn len(&self) -> usize {
        self.deadlines.len()
    }

    pub fn of_connection(&self, connection: ConnectionId) -> usize {
        self.by_connection.get(&connection).copied().unwrap_or_default()
    }

    pub fn get(&self, pair: &TopicGroup) -> Option<&Subscription> {
        self.subscriptions.get(pair)
    }

    pub fn get_mut(&mut self, pair: &TopicGroup) -> Option<&mut Subscription> {
        self.subscriptions.get_mut(pair)
    }

    pub fn of(&self, pair: &TopicGroup) -> impl Iterator<Item = &Arc<Poll>> {
        self.get(pair).into_iter().flat_map(|subscription| &subscription.waiting).map(|waiting| &waiting.poll)
    }

    pub fn add(&mut self, pair: &TopicGroup, poll: Poll) {
        self.deadlines.insert((poll.until, poll.to), pair.clone());
        *self.by_connection.entry(poll.connection).or_default() += 1;
        let subscription = self.subscriptions.entry(pair.clone()).or_insert_with(|| {
            let retry_topics =
                [Source::RetryV1, Source::RetryV2].map(|source| source.topic(&pair.topic, &pair.group).into());
            for topic in retry_topics.iter().chain([&pair.topic]) {
                self.readers.entry(Arc::clone(topic)).or_default().push(pair.clone());
            }
            // A group that pops seldom is not to begin with the same queue each time.
            Subscription { waiting: VecDeque::new(), reading: Reading::No, retry_topics, served: poll.to.0 as usize }
        });
        let may_repeat = poll.attempt.is_some();
        subscription.waiting.push_back(Waiting {
            poll: Arc::new(poll),
            may_repeat,
            was_congested: false,
            passed: BTreeMap::new(),
        });
        self.wake(pair);
    }

    /// Takes polls of one group and topic away, to be answered.
    pub fn take(&mut self, pair: &TopicGroup, wanted: &dyn Fn(&Poll) -> bool) -> Vec<Arc<Poll>> {
        let Some(subscription) = self.subscriptions.get_mut(pair) else { return Vec::new() };
        let mut taken = Vec::new();
        subscription.waiting.retain(|Waiting { poll, .. }| {
            let is_wanted = wanted(poll);
            if is_wanted {
                self.deadlines.remove(&(poll.until, poll.to));
                *self.by_connection.entry(poll.connection).or_default() -= 1;
                taken.push(Arc::clone(poll));
            }
            !is_wanted
        });
        taken
    }

    /// The same of all groups.
    pub fn take_all(&mut self, wanted: &dyn Fn(&Poll) -> bool) -> Vec<Arc<Poll>> {
        let has_one = |pair: &&TopicGroup| self.of(pair).any(|poll| wanted(poll));
        let pairs: Vec<_> = self.subscriptions.keys().filter(has_one).cloned().collect();
        pairs.iter().flat_map(|pair| self.take(pair, wanted)).collect()
    }

    /// Forgets groups that do not poll now.
    pub fn forget_idle(&mut self) {
        self.subscriptions.retain(|_, known| !known.waiting.is_empty() || known.reading != Reading::No);
        self.by_connection.retain(|_, polls| *polls > 0);
        self.readers.retain(|_, pairs| {
            pairs.retain(|pair| self.subscriptions.contains_key(pair));
            !pairs.is_empty()
        });
    }

    /// Of each group the first poll that wants the message is served next; a group without one sleeps on.
    pub fn arrived(&mut self, arrival: &Arrival) {
        for pair in self.readers.get(&arrival.topic).into_iter().flatten() {
            let Some(Subscription { waiting, .. }) = self.subscriptions.get_mut(pair) else { continue };
            let is_retry = pair.topic != arrival.topic;
            let wants = |Waiting { poll, .. }: &Waiting| {
                poll.reads(arrival.queue, is_retry) && poll.tags.matches(arrival.tags_code)
            };
            if !self.is_woken.contains(pair)
                && let Some(first) = waiting.iter().position(wants)
            {
                waiting.rotate_left(first);
                self.is_woken.insert(pair.clone());
                self.woken.push_back(pair.clone());
            }
        }
    }

    pub fn wake(&mut self, pair: &TopicGroup) {
        if self.of(pair).next().is_some() && self.is_woken.insert(pair.clone()) {
            self.woken.push_back(pair.clone());
        }
    }

    /// There may be something to get in `stored`, which may be a retry topic.
    pub fn wake_reader_of(&mut self, stored: &TopicGroup) {
        self.wake(stored);
        if topic_name::is_retry(&stored.topic) {
            self.wake(&popped(stored));
        }
    }

    /// What is being read of `stored` is not given out.
    pub fn void_read(&mut self, stored: &TopicGroup) {
        if let Some(subscription) = self.get_mut(&popped(stored)).filter(|known| known.reading == Reading::Yes) {
            subscription.reading = Reading::InVain;
        }
        self.wake_reader_of(stored);
    }

    pub fn wake_overdue(&mut self, now: Moment) {
        while self.next_deadline().is_some_and(|until| until <= now)
            && let Some((_, pair)) = self.deadlines.pop_first()
        {
            self.wake(&pair);
        }
    }

    pub fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    pub fn next_woken(&mut self) -> Option<TopicGroup> {
        let pair = self.woken.pop_front()?;
        self.is_woken.remove(&pair);
        Some(pair)
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.keys().next().map(|(until, _)| *until)
    }
}

/// The topic that a group pops to get what is in `stored`.
pub(super) fn popped(stored: &TopicGroup) -> TopicGroup {
    match topic_name::is_retry(&stored.topic) {
        true => TopicGroup { topic: Source::popped_topic(&stored.topic, &stored.group).into(), ..stored.clone() },
        false => stored.clone(),
    }
}
