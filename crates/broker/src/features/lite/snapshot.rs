//! The subscriptions and in-flight messages of lite topics, in the form in which a master passes them to its successor.
//! Times are wall clock times, because monotonic ones mean nothing in another process.

use mqcontainer_protocol::ids::{Millis, Now, QueueOffset};
use mqcontainer_store::LMQ_QUEUE_ID;
use serde::{Deserialize, Serialize};

use super::inflight::{InFlightMessage, QueueLease};
use super::subscriptions::{LiteConsumer, SubscriptionOrigin};
use super::{Lite, LiteContext};
use crate::tables::offsets::TopicGroup;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LiteSnapshot {
    subscribers: Vec<SavedSubscriber>,
    leases: Vec<SavedLease>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedSubscriber {
    group: String,
    client: String,
    last_contact: Millis,
    /// The queues that the client has subscribed to with PARTIAL_ADD.
    added: Vec<String>,
    /// The queues that the client has subscribed to with COMPLETE_ADD.
    listed: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct SavedLease {
    queue: String,
    group: String,
    client: String,
    end: i64,
    unacked: Vec<SavedMessage>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedMessage {
    offset: i64,
    deliveries: u32,
    visible_at: Millis,
    first_pop_time: Millis,
    last_pop_time: Millis,
}

impl LiteSnapshot {
    /// Converts the times to a clock that is `millis` ahead. Pop times stay, because they identify receipt handles.
    pub(crate) fn shift_times(&mut self, millis: i64) {
        for subscriber in &mut self.subscribers {
            subscriber.last_contact = subscriber.last_contact.plus(millis);
        }
        for message in self.leases.iter_mut().flat_map(|lease| &mut lease.unacked) {
            message.visible_at = message.visible_at.plus(millis);
        }
    }
}

impl SavedLease {
    fn new(now: Now, pair: &TopicGroup, lease: &QueueLease) -> SavedLease {
        let mut lease = lease.clone();
        if lease.is_being_read {
            // The poll gets an empty response, so the successor must deliver these messages.
            lease.redeliver_without_counting(now.steady);
        }
        let save = |message: &InFlightMessage| SavedMessage {
            offset: message.offset.0,
            deliveries: message.deliveries,
            visible_at: now.wall.plus(message.visible_at.since(now.steady)),
            first_pop_time: message.first_pop_time,
            last_pop_time: message.last_pop_time,
        };
        SavedLease {
            queue: pair.topic.to_string(),
            group: pair.group.to_string(),
            client: lease.client.to_string(),
            end: lease.end.0,
            unacked: lease.unacked.iter().map(save).collect(),
        }
    }

    fn to_lease(&self, now: Now) -> QueueLease {
        let restore = |message: &SavedMessage| InFlightMessage {
            offset: QueueOffset(message.offset),
            deliveries: message.deliveries,
            visible_at: now.steady.plus(message.visible_at.since(now.wall)),
            first_pop_time: message.first_pop_time,
            last_pop_time: message.last_pop_time,
        };
        QueueLease {
            unacked: self.unacked.iter().map(restore).collect(),
            end: QueueOffset(self.end),
            pop_request_id: None,
            is_being_read: false,
            client: self.client.as_str().into(),
        }
    }
}

impl Lite {
    pub(crate) fn snapshot(&self, now: Now) -> LiteSnapshot {
        if let Some(snapshot) = &self.snapshot_to_restore {
            return snapshot.clone();
        }
        let subscribers = self.subscriptions.subscribers.iter().map(|(consumer, subscriber)| {
            let queues_with = |origin| {
                let queues = subscriber.queues.iter();
                let queues = queues.filter(|queue| self.subscriptions.origin(consumer, queue) == Some(origin));
                queues.map(ToString::to_string).collect()
            };
            SavedSubscriber {
                group: consumer.group.to_string(),
                client: consumer.client.to_string(),
                last_contact: subscriber.last_contact.wall,
                added: queues_with(SubscriptionOrigin::PartialAdd),
                listed: queues_with(SubscriptionOrigin::CompleteAdd),
            }
        });
        let leases =
            self.leases.topic_groups().filter_map(|pair| Some(SavedLease::new(now, pair, self.leases.get(pair)?)));
        LiteSnapshot { subscribers: subscribers.collect(), leases: leases.collect() }
    }

    /// Applies `snapshot_to_restore` if this broker serves consumers.
    pub(crate) fn restore_snapshot(&mut self, context: &LiteContext<'_>) {
        let Some(snapshot) = self.snapshot_to_restore.take_if(|_| self.is_serving) else { return };
        let now = context.broker.time;
        for SavedSubscriber { group, client, last_contact, added, listed } in snapshot.subscribers {
            let consumer = LiteConsumer { group: group.into(), client: client.into() };
            let last_contact = now.plus(last_contact.since(now.wall).min(0));
            for (queues, origin) in [(added, SubscriptionOrigin::PartialAdd), (listed, SubscriptionOrigin::CompleteAdd)]
            {
                for queue in queues {
                    self.subscriptions.add(&consumer, &queue.into(), origin, (None, last_contact));
                }
            }
        }
        for saved in snapshot.leases {
            let lease = saved.to_lease(now);
            let pair = TopicGroup { topic: saved.queue.into(), group: saved.group.into() };
            // The offsets arrive separately. A lease that does not match them could make an ack skip messages.
            if context.offsets.committed(&pair, LMQ_QUEUE_ID) == Some(lease.consumer_offset()) {
                self.leases.insert(&pair, lease);
            }
        }
    }
}
