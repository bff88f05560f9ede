//! The model: the records that the group's log has ever had, apart from those that a failover has removed.

use std::collections::BTreeMap;

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};

#[derive(Clone)]
pub struct Message {
    pub topic: &'static str,
    pub queue: QueueId,
    pub offset: QueueOffset,
    pub position: PhysicalOffset,
    pub store_time: Millis,
    pub key: String,
    pub record: Bytes,
    /// Whether the topic was archived whenever a replica could have deleted the message's file.
    pub must_be_archived: bool,
}

/// The record of a floor, or a tombstone.
struct Floor {
    topic: &'static str,
    hides_below: PhysicalOffset,
    record_position: PhysicalOffset,
    is_deletion: bool,
}

/// A floor or a deletion with its time. No failover removes it.
struct Hiding {
    topic: &'static str,
    below: PhysicalOffset,
    at: i64,
}

#[derive(Default)]
pub struct History {
    pub messages: Vec<Message>,
    floors: Vec<Floor>,
    hidings: Vec<Hiding>,
    /// For each topic, the highest floor that a failover has removed. The former leader may have deleted the objects
    /// below it, so those messages may or may not be served.
    lost_floors: BTreeMap<&'static str, PhysicalOffset>,
}

impl History {
    pub fn add_floor(&mut self, topic: &'static str, hides_below: PhysicalOffset, record_position: PhysicalOffset) {
        self.floors.push(Floor { topic, hides_below, record_position, is_deletion: false });
    }

    pub fn note_hiding(&mut self, topic: &'static str, below: PhysicalOffset, at: i64) {
        self.hidings.push(Hiding { topic, below, at });
    }

    /// Returns when a message was first hidden.
    pub fn hidden_at(&self, message: &Message) -> Option<i64> {
        self.hidings.iter().find(|it| it.topic == message.topic && message.position < it.below).map(|it| it.at)
    }

    pub fn add_deletion(&mut self, topic: &'static str, position: PhysicalOffset) {
        self.floors.push(Floor { topic, hides_below: position, record_position: position, is_deletion: true });
    }

    /// Removes the records from `end` on. Returns whether a floor was among them.
    pub fn truncate(&mut self, end: PhysicalOffset) -> bool {
        self.messages.retain(|message| message.position < end);
        let lost = self.floors.split_off(self.floors.partition_point(|floor| floor.record_position < end));
        for floor in &lost {
            let highest = self.lost_floors.entry(floor.topic).or_default();
            *highest = floor.hides_below.max(*highest);
        }
        self.lost_floors.values_mut().for_each(|floor| *floor = end.min(*floor));
        !lost.is_empty()
    }

    pub fn message_at(&self, position: PhysicalOffset) -> Option<&Message> {
        let index = self.messages.binary_search_by_key(&position, |message| message.position);
        index.ok().map(|index| &self.messages[index])
    }

    /// Returns the position below which a replica must hide a topic's messages once it has dispatched up to `end`.
    pub fn floor(&self, topic: &str, end: PhysicalOffset) -> PhysicalOffset {
        let floors = self.floors.iter().filter(|floor| floor.topic == topic && floor.record_position < end);
        floors.map(|floor| floor.hides_below).max().unwrap_or_default()
    }

    /// Returns the position below which any replica may hide a topic's messages. A follower can learn a floor from the
    /// archive before it has the record.
    pub fn highest_floor(&self, topic: &str) -> PhysicalOffset {
        self.floor(topic, PhysicalOffset(i64::MAX)).max(self.lost_floors.get(topic).copied().unwrap_or_default())
    }

    pub fn is_deleted(&self, message: &Message) -> bool {
        self.floors.iter().any(|it| it.is_deletion && it.topic == message.topic && message.position < it.hides_below)
    }

    /// Returns the newest message of a queue since its topic was last deleted.
    pub fn newest(&self, topic: &str, queue: QueueId) -> Option<&Message> {
        let newest = self.messages.iter().rfind(|message| message.topic == topic && message.queue == queue);
        newest.filter(|message| !self.is_deleted(message))
    }
}
