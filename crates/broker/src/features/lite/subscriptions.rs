//! Registry of lite topic subscriptions and of each client's ready queues, which are the queues that may have messages
//! for that client (Java: `LiteSubscriptionRegistry`, `LiteEventDispatcher`).
//!
//! Each lite topic belongs to a parent topic and is stored as one queue (an LMQ). A wildcard subscription covers all
//! lite topics of a parent, and is stored as the name prefix that their queues share. The wildcard clients of a group
//! share one set of ready queues, so an additional client or a repeated subscription causes no work per lite topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::ids::Now;
use mqcontainer_protocol::lite;
use mqcontainer_remoting::ConnectionId;

use super::ready_queues::ReadyQueues;
use crate::basics::request::RequestId;
use crate::tables::offsets::TopicGroup;

/// Names of queues.
pub(super) type QueueNames = BTreeSet<Arc<str>>;

/// A client in a group. It is identified by client ID rather than by connection, so that it can switch to another
/// Proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LiteConsumer {
    pub(crate) group: Arc<str>,
    pub(crate) client: Arc<str>,
}

/// The state of a `LiteConsumer` that has at least one subscription.
pub(super) struct Subscriber {
    /// The connection of the client's most recent request, which arrived at `last_contact`. `None` if the
    /// subscriber comes from a snapshot and has sent no request since.
    pub(super) connection: Option<ConnectionId>,
    pub(super) last_contact: Now,
    /// The names of the subscribed queues, or the name prefix of a wildcard subscription.
    pub(super) queues: QueueNames,
    ready_queues: ReadyQueues,
    pub(super) last_attempt: Option<PollAttempt>,
}

/// A client's last poll that received messages, and the queues that they came from. A client repeats the `attempt_id`
/// if it did not receive the response.
pub(super) struct PollAttempt {
    pub(crate) attempt_id: String,
    pub(super) pop_request_id: RequestId,
    /// The queues that the messages came from. In each pair, `topic` is the queue's name and `group` is the client's
    /// group.
    pub(super) topic_groups: Vec<TopicGroup>,
}

/// The kind of request that created a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubscriptionOrigin {
    /// The client explicitly subscribed to this lite topic (PARTIAL_ADD).
    PartialAdd,
    /// The name was in the client's periodic subscription list (COMPLETE_ADD), which does not show when the client
    /// subscribed. That may have been long ago.
    CompleteAdd,
}

#[derive(Default)]
pub(crate) struct Subscriptions {
    pub(super) subscribers: BTreeMap<LiteConsumer, Subscriber>,
    /// Every subscription, keyed by its queue name (or wildcard prefix) and its consumer.
    by_queue: BTreeMap<(Arc<str>, LiteConsumer), SubscriptionOrigin>,
    /// The ready queues of each group's wildcard subscription. The key's `topic` holds the wildcard's name prefix.
    /// After its last client leaves, an entry stays until the next call of `housekeeping`.
    wildcards: BTreeMap<TopicGroup, ReadyQueues>,
    /// Wildcard subscriptions for which the parent's existing queues must still be read from the store and marked as
    /// ready.
    pub(super) wildcards_awaiting_queue_list: BTreeSet<TopicGroup>,
    /// Consumers whose polls must be checked, because they have a new ready queue or a new poll.
    pub(super) woken_consumers: BTreeSet<LiteConsumer>,
    /// Keys of `wildcards` that have a new ready queue.
    pub(super) woken_wildcards: BTreeSet<TopicGroup>,
}

/// Returns the name prefix that stands for all lite topics of a parent topic.
fn wildcard_prefix_of(parent: &str) -> Arc<str> {
    lite::queue_name(parent, "").into()
}

fn is_wildcard(queue: &str) -> bool {
    lite::parent_of_prefix(queue).is_some()
}

impl Subscriptions {
    /// Iterates over the queue and the group of each subscription.
    pub(crate) fn queues_with_groups(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
        self.by_queue.keys().map(|(queue, consumer)| (queue, &consumer.group))
    }

    /// Returns the number of subscriptions of all clients.
    pub(super) fn len(&self) -> usize {
        self.by_queue.len()
    }

    pub(super) fn is_subscribed(&self, consumer: &LiteConsumer, queue: &str) -> bool {
        self.subscribers.get(consumer).is_some_and(|subscriber| subscriber.queues.contains(queue))
    }

    pub(super) fn origin(&self, consumer: &LiteConsumer, queue: &Arc<str>) -> Option<SubscriptionOrigin> {
        self.by_queue.get(&(Arc::clone(queue), consumer.clone())).copied()
    }

    pub(super) fn queues_of(&self, consumer: &LiteConsumer) -> Vec<Arc<str>> {
        self.subscribers.get(consumer).into_iter().flat_map(|subscriber| subscriber.queues.iter().cloned()).collect()
    }

    pub(super) fn clients_of(&self, group: &str) -> Vec<LiteConsumer> {
        let range_start = LiteConsumer { group: group.into(), client: Arc::default() };
        let consumers = self.subscribers.range(range_start..).map(|(consumer, _)| consumer);
        consumers.take_while(|consumer| *consumer.group == *group).cloned().collect()
    }

    /// Returns the subscribers of exactly this queue or wildcard, in one group or in all groups.
    pub(super) fn direct_subscribers(
        &self,
        name: &Arc<str>,
        group: Option<&str>,
    ) -> Vec<(LiteConsumer, SubscriptionOrigin)> {
        let range_start = LiteConsumer { group: group.map(Arc::from).unwrap_or_default(), client: Arc::default() };
        let entries = self
            .by_queue
            .range((Arc::clone(name), range_start)..)
            .take_while(|((queue, consumer), _)| queue == name && group.is_none_or(|group| *consumer.group == *group));
        entries.map(|((_, consumer), origin)| (consumer.clone(), *origin)).collect()
    }

    /// Returns the consumers that receive a queue's messages, directly or by wildcard, in one group or in all groups.
    pub(super) fn consumers_of(&self, queue: &Arc<str>, group: Option<&str>) -> Vec<LiteConsumer> {
        let names = [Arc::clone(queue), wildcard_prefix_of(lite::parent_or_self(queue))];
        names.iter().flat_map(|name| self.direct_subscribers(name, group)).map(|(consumer, _)| consumer).collect()
    }

    /// Records a request from a client. Does nothing if the client has no subscription.
    pub(super) fn record_contact(&mut self, consumer: &LiteConsumer, connection: ConnectionId, now: Now) {
        if let Some(subscriber) = self.subscribers.get_mut(consumer) {
            (subscriber.connection, subscriber.last_contact) = (Some(connection), now);
        }
    }

    /// Subscribes a client to a queue or wildcard. `contact` is the connection and time of the request, which are
    /// recorded only if this is the client's first subscription.
    pub(super) fn add(
        &mut self,
        consumer: &LiteConsumer,
        queue: &Arc<str>,
        origin: SubscriptionOrigin,
        contact: (Option<ConnectionId>, Now),
    ) {
        let (connection, last_contact) = contact;
        let new_subscriber = || Subscriber {
            connection,
            last_contact,
            queues: QueueNames::new(),
            ready_queues: ReadyQueues::default(),
            last_attempt: None,
        };
        let subscriber = self.subscribers.entry(consumer.clone()).or_insert_with(new_subscriber);
        subscriber.queues.insert(Arc::clone(queue));
        self.by_queue.insert((Arc::clone(queue), consumer.clone()), origin);
        let wildcard = TopicGroup { topic: Arc::clone(queue), group: Arc::clone(&consumer.group) };
        if !is_wildcard(queue) {
            subscriber.ready_queues.add(queue);
        } else if !self.wildcards.contains_key(&wildcard) {
            self.wildcards.insert(wildcard.clone(), ReadyQueues::default());
            self.wildcards_awaiting_queue_list.insert(wildcard);
        }
        self.woken_consumers.insert(consumer.clone());
    }

    /// Removes a subscription and returns whether it existed. The client is removed with its last subscription.
    pub(super) fn remove(&mut self, consumer: &LiteConsumer, queue: &Arc<str>) -> bool {
        let Some(subscriber) = self.subscribers.get_mut(consumer) else { return false };
        subscriber.queues.remove(queue);
        subscriber.ready_queues.remove(queue);
        if subscriber.queues.is_empty() {
            self.subscribers.remove(consumer);
        }
        self.by_queue.remove(&(Arc::clone(queue), consumer.clone())).is_some()
    }

    pub(super) fn remove_all(&mut self, consumer: &LiteConsumer) {
        for queue in self.queues_of(consumer) {
            self.remove(consumer, &queue);
        }
    }

    pub(crate) fn remove_group(&mut self, group: &str) {
        self.clients_of(group).iter().for_each(|consumer| self.remove_all(consumer));
        self.wildcards.retain(|wildcard, _| *wildcard.group != *group);
    }

    /// Returns the ready queues that serve this client's polls for this parent topic.
    pub(super) fn ready_queues_for(&mut self, consumer: &LiteConsumer, parent: &str) -> Option<&mut ReadyQueues> {
        let (subscriber, topic) = (self.subscribers.get_mut(consumer)?, wildcard_prefix_of(parent));
        match subscriber.queues.contains(&topic) {
            true => self.wildcards.get_mut(&TopicGroup { topic, group: Arc::clone(&consumer.group) }),
            false => Some(&mut subscriber.ready_queues),
        }
    }

    /// Notes that a queue may have messages for one group, or for all groups, and wakes its subscribers.
    pub(crate) fn mark_ready(&mut self, queue: &Arc<str>, group: Option<&str>) {
        for (consumer, _) in self.direct_subscribers(queue, group) {
            if let Some(subscriber) = self.subscribers.get_mut(&consumer) {
                subscriber.ready_queues.add(queue);
                self.woken_consumers.insert(consumer);
            }
        }
        if self.wildcards.is_empty() {
            return;
        }
        let range_start = TopicGroup { topic: wildcard_prefix_of(lite::parent_or_self(queue)), group: Arc::default() };
        // `add` returns true only for the first ready queue. For later ones, the clients have already been woken.
        for (wildcard, ready_queues) in
            self.wildcards.range_mut(&range_start..).take_while(|(key, _)| key.topic == range_start.topic)
        {
            if group.is_none_or(|group| *wildcard.group == *group) && ready_queues.add(queue) {
                self.woken_wildcards.insert(wildcard.clone());
            }
        }
    }

    /// Marks every queue that a group subscribes to as ready.
    pub(super) fn mark_group_ready(&mut self, group: &str) {
        for consumer in self.clients_of(group) {
            if let Some(Subscriber { queues, ready_queues, .. }) = self.subscribers.get_mut(&consumer) {
                ready_queues.add_all(queues.iter().filter(|queue| !is_wildcard(queue)).cloned().collect());
                self.woken_consumers.insert(consumer);
            }
        }
        self.wildcards_awaiting_queue_list
            .extend(self.wildcards.keys().filter(|wildcard| *wildcard.group == *group).cloned());
    }

    /// Handles the store's list of the queues that a wildcard covers: marks them as ready and wakes the wildcard's
    /// subscribers.
    pub(crate) fn on_wildcard_listed(&mut self, wildcard: &TopicGroup, queues: QueueNames) {
        if let Some(ready_queues) = self.wildcards.get_mut(wildcard) {
            ready_queues.add_all(queues);
            self.woken_wildcards.insert(wildcard.clone());
        }
    }

    /// Removes inactive clients, and wildcards that have no clients. Also makes the deferred queues ready again. A
    /// queue is deferred if it could not be served earlier.
    pub(super) fn housekeeping(&mut self, is_expired: impl Fn(&Subscriber) -> bool) {
        let expired = self.subscribers.iter().filter(|(_, subscriber)| is_expired(subscriber));
        for consumer in expired.map(|(consumer, _)| consumer.clone()).collect::<Vec<_>>() {
            self.remove_all(&consumer);
        }
        for (consumer, subscriber) in &mut self.subscribers {
            if subscriber.ready_queues.restore_deferred() {
                self.woken_consumers.insert(consumer.clone());
            }
        }
        for (wildcard, mut ready_queues) in std::mem::take(&mut self.wildcards) {
            if ready_queues.restore_deferred() {
                self.woken_wildcards.insert(wildcard.clone());
            }
            if !self.direct_subscribers(&wildcard.topic, Some(&wildcard.group)).is_empty() {
                self.wildcards.insert(wildcard, ready_queues);
            }
        }
    }

    /// Returns whether a consumer or a wildcard group was woken by a new ready queue or poll, so that its polls must be
    /// checked.
    pub(super) fn has_woken_consumers(&self) -> bool {
        !self.woken_consumers.is_empty() || !self.woken_wildcards.is_empty()
    }

    pub(super) fn wildcard_has_ready_queues(&self, wildcard: &TopicGroup) -> bool {
        self.wildcards.get(wildcard).is_some_and(|ready_queues| !ready_queues.is_empty())
    }
}
