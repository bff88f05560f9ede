//! Copies of stored messages that are sent to another topic or cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use mqcontainer_protocol::java_hash::string_hash;
use mqcontainer_protocol::properties::key;

use super::dead_letters::DELIVERY_PROPERTIES;
use super::producer::{Outgoing, Placement};
use super::{Compression, Error, Producer, SendReceipt};

/// Properties that the source broker has added about itself, and about a timer or transaction that has ended.
const BROKER_PROPERTIES: [&str; 13] = [
    key::CLUSTER,
    key::MSG_REGION,
    key::TRACE_SWITCH,
    key::MIN_OFFSET,
    key::MAX_OFFSET,
    key::INNER_MULTI_QUEUE_OFFSET,
    key::TIMER_ENQUEUE_MS,
    key::TIMER_DEQUEUE_MS,
    key::TIMER_ROLL_TIMES,
    key::TIMER_DELAY_LEVEL,
    key::TRANSACTION_CHECK_TIMES,
    key::TRANSACTION_PREPARED_QUEUE_OFFSET,
    key::PRODUCER_GROUP,
];

/// The property in which the copy of a dead letter or retry names the topic of the original message.
const ORIGIN_TOPIC: &str = "ORIGIN_TOPIC";

/// The default of `maxMessageSize`. A larger body was stored compressed, so its copy is compressed too.
const UNCOMPRESSED_BYTES_MAX: usize = 4 << 20;

/// A message as it was read from a topic.
pub struct MessageCopy {
    /// The uncompressed payload.
    pub body: Bytes,
    /// All properties, including the id, tag, keys and message group.
    pub properties: BTreeMap<String, String>,
    /// The number that the producer has set for its own purposes.
    pub flag: i32,
    /// The broker name and queue id of the original.
    pub source: Option<(String, i32)>,
    /// The time until consumers can see the copy. The delay of the original does not apply again.
    pub delay: Option<Duration>,
    /// How to compress the copy. With `None`, only a body above 4 MiB is compressed, with zlib.
    pub compression: Option<Compression>,
}

impl MessageCopy {
    /// Returns where the copy goes. Messages that shared a message group or a queue share a queue again, which keeps
    /// their order.
    fn placement(&self) -> Placement<'_> {
        match (self.properties.get(key::SHARDING_KEY), &self.source) {
            (Some(group), _) => Placement::MessageGroup(group),
            (None, Some((broker, queue))) => Placement::Index(
                (string_hash(broker).unsigned_abs() as usize).wrapping_add(queue.unsigned_abs() as usize),
            ),
            (None, None) => Placement::Next,
        }
    }

    fn kept_properties(&self) -> Vec<(&str, &str)> {
        let is_lite = self.properties.contains_key(key::LITE_TOPIC);
        let is_dropped = |name: &str| {
            DELIVERY_PROPERTIES.contains(&name)
                // Without any of them, a topic that has no lite topics would refuse the copy as a new message.
                || BROKER_PROPERTIES.contains(&name) && !(is_lite && name == key::CLUSTER)
                // The queue of a lite topic is named after its parent topic, so the broker derives it again.
                || is_lite && name == key::INNER_MULTI_DISPATCH
        };
        let all = self.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        // Under its own name, the topic of a dead letter would misdirect the retries of the copy.
        let origin = [key::RETRY_TOPIC, key::DLQ_ORIGIN_TOPIC].into_iter().find_map(|name| self.properties.get(name));
        let origin = origin.filter(|_| !self.properties.contains_key(ORIGIN_TOPIC));
        all.filter(|(name, _)| !is_dropped(name)).chain(origin.map(|topic| (ORIGIN_TOPIC, topic.as_str()))).collect()
    }
}

impl Producer {
    /// Like [`Producer::send`], for a copy. It keeps its id.
    #[doc(hidden)]
    pub async fn send_copy(&mut self, copy: &MessageCopy) -> Result<SendReceipt, Error> {
        let delay = copy.delay.map(|delay| delay.as_millis().to_string());
        let mut properties = copy.kept_properties();
        properties.extend(delay.as_deref().map(|millis| (key::TIMER_DELAY_MS, millis)));
        self.send_outgoing(Outgoing {
            body: &copy.body,
            properties,
            flag: copy.flag,
            compression: copy.compression.or((copy.body.len() > UNCOMPRESSED_BYTES_MAX).then_some(Compression::Zlib)),
            placement: copy.placement(),
        })
        .await
    }
}
