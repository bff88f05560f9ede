//! Which client wants which queues, and at which of them it should look (Java: `LiteSubscriptionRegistry`, `LiteEventDispatcher`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use crate::broker::action::RequestId;
use crate::broker::consumption::offsets::TopicGroup;
use crate::protocol::ids::Now;
use crate::protocol::lite;
use crate::remoting::ConnectionId;

/// Names of queues.
pub(super) type Queues = BTreeSet<Arc<str>>;

/// A client in a group. It is known by its id, so that it may come through another Proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Consumer {
    pub(super) group: Arc<str>,
    pub(super) client: Arc<str>,
}

pub(super) struct Subscriber {
    /// Over which it was last heard, and when.
    pub(super) connection: ConnectionId,
    pub(super) heard: Now,
    /// What all queues of a parent begin with stands for all of them.
    pub(super) queues: Queues,
    /// Those that may have something for it.
    hints: Queues,
    /// The hint that it took last: they are taken in turns.
    last: Option<Arc<str>>,
    pub(super) attempt: Option<Attempt>,
}

/// The last poll of a client that got something, and where.
pub(super) struct Attempt {
    pub(super) id: String,
    pub(super) poll: RequestId,
    pub(super) pairs: Vec<TopicGroup>,
}

impl Subscriber {
    pub(super) fn take_hint(&mut self) -> Option<Arc<str>> {
        let later = (self.last.as_deref().map_or(Unbounded, Excluded), Unbounded);
        let queue = self.hints.range::<str, _>(later).next().or_else(|| self.hints.first())?;
        let queue = Arc::clone(queue);
        self.hints.remove(&queue);
        self.last = Some(Arc::clone(&queue));
        Some(queue)
    }
}

#[derive(Default)]
pub(super) struct Subscriptions {
    pub(super) subscribers: BTreeMap<Consumer, Subscriber>,
    by_queue: BTreeSet<(Arc<str>, Consumer)>,
    /// Those with a new hint or a new poll.
    pub(super) roused: BTreeSet<Consumer>,
}

impl Subscriptions {
    pub(super) fn len(&self) -> usize {
        self.by_queue.len()
    }

    pub(super) fn has(&self, consumer: &Consumer, queue: &str) -> bool {
        self.subscribers.get(consumer).is_some_and(|subscriber| subscriber.queues.contains(queue))
    }

    pub(super) fn queues_of(&self, consumer: &Consumer) -> Vec<Arc<str>> {
        self.subscribers.get(consumer).into_iter().flat_map(|subscriber| subscriber.queues.iter().cloned()).collect()
    }

    /// Who gets the messages of a queue, in one group or in all.
    pub(super) fn consumers_of(&self, queue: &Arc<str>, group: Option<&str>) -> Vec<Consumer> {
        let mut consumers = Vec::new();
        for name in [Arc::clone(queue), lite::queue_name(lite::topic_of(queue), "").into()] {
            let first = (name, Consumer::default());
            let entries = self.by_queue.range(&first..).take_while(|entry| entry.0 == first.0);
            consumers.extend(
                entries
                    .map(|entry| &entry.1)
                    .filter(|consumer| group.is_none_or(|group| *consumer.group == *group))
                    .cloned(),
            );
        }
        consumers
    }

    pub(super) fn add(&mut self, consumer: &Consumer, queue: &Arc<str>, connection: ConnectionId, heard: Now) {
        let new =
            || Subscriber { connection, heard, queues: Queues::new(), hints: Queues::new(), last: None, attempt: None };
        let subscriber = self.subscribers.entry(consumer.clone()).or_insert_with(new);
        (subscriber.connection, subscriber.heard) = (connection, heard);
        subscriber.queues.insert(Arc::clone(queue));
        self.by_queue.insert((Arc::clone(queue), consumer.clone()));
    }

    /// Whether it had the queue. With its last one a client is forgotten.
    pub(super) fn remove(&mut self, consumer: &Consumer, queue: &Arc<str>) -> bool {
        let Some(subscriber) = self.subscribers.get_mut(consumer) else { return false };
        subscriber.queues.remove(queue);
        subscriber.hints.remove(queue);
        if subscriber.queues.is_empty() {
            self.subscribers.remove(consumer);
        }
        self.by_queue.remove(&(Arc::clone(queue), consumer.clone()))
    }

    pub(super) fn remove_all(&mut self, consumer: &Consumer) {
        for queue in self.queues_of(consumer) {
            self.remove(consumer, &queue);
        }
    }

    /// A queue may have something for a group, or for all.
    pub(super) fn hint(&mut self, queue: &Arc<str>, group: Option<&str>) {
        for consumer in self.consumers_of(queue, group) {
            self.hint_to(consumer, [Arc::clone(queue)]);
        }
    }

    pub(super) fn hint_to(&mut self, consumer: Consumer, queues: impl IntoIterator<Item = Arc<str>>) {
        if let Some(subscriber) = self.subscribers.get_mut(&consumer) {
            subscriber.hints.extend(queues);
            self.roused.insert(consumer);
        }
    }
}
