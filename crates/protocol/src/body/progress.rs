//! Bodies for consumer offsets and consumption statistics (request codes 43, 45, 208, 220, 221, 222, 223, 308, 317).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::MessageQueue;
use super::connection::ConsumerConnection;
use super::data_version::DataVersion;
use crate::delivery_limit::DeliveryLimit;
use crate::json::object_keys;

/// A field of GET_CONSUME_STATS that asks for a [`GroupProgress`] instead of Java's body. A response with that body has
/// the field too. Java brokers ignore it.
pub const WITH_LAG_FIELD: &str = "withLag";

/// A field of QUERY_TOPICS_BY_CONSUMER that also asks for the topics that the group reads without having an offset in
/// them. Java brokers ignore it.
pub const WITH_UNSTARTED_FIELD: &str = "withUnstarted";

/// An optional field of GET_GROUP_PROGRESS, with further topics separated by `;`.
pub const TOPIC_LIST_FIELD: &str = "topicList";

/// The queue id of the [`QueueProgress`] that sums a group's lite topics under their parent.
pub const ALL_LITE_TOPICS: i32 = -1;

/// The response to 990420 GET_GROUP_PROGRESS, which only mqcontainer has.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupProgress {
    /// How many times the group retries a message before it becomes a dead letter.
    pub retry_max_times: i32,
    /// The limit that the broker enforces.
    pub limit: DeliveryLimit,
    /// The connected consumers and their subscriptions, or `None` if there are none.
    pub consumers: Option<ConsumerConnection>,
    /// Messages consumed per second.
    pub consume_tps: f64,
    /// The group's positions in this broker's queues.
    pub queues: Vec<QueueProgress>,
}

/// A group's position in one queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueProgress {
    /// The queue, whose id is [`ALL_LITE_TOPICS`] for a sum of lite topics.
    pub queue: MessageQueue,
    /// `None` if the group has committed no offset.
    pub consumer_offset: Option<i64>,
    /// The queue offset of the oldest message that the queue still has.
    pub min_offset: i64,
    /// The queue offset one past the last message.
    pub max_offset: i64,
    /// The age of the oldest unconsumed message, if there is one.
    pub lag_millis: Option<i64>,
    /// The lag that the broker has computed, if it could.
    pub computed: Option<ComputedLag>,
}

/// A group's lag in one queue, as the broker's metrics count it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ComputedLag {
    /// The consumer offset, or else the offset at which the group would start.
    pub position: i64,
    /// The number of unconsumed messages, including those in flight.
    pub messages: i64,
    /// The part of `messages` that has been delivered.
    pub in_flight: i64,
}

/// Java: `ConsumeStats` (208 GET_CONSUME_STATS).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumeStats {
    /// Messages per second.
    pub consume_tps: f64,
    /// The offsets of each queue.
    #[serde(with = "object_keys")]
    pub offset_table: BTreeMap<MessageQueue, OffsetWrapper>,
}

/// A consumer group's progress in one queue. Java: `OffsetWrapper`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OffsetWrapper {
    /// The queue's max offset, one past its last message.
    pub broker_offset: i64,
    /// The consumer offset: the queue offset of the first message that has not been consumed.
    pub consumer_offset: i64,
    /// Store time of the message consumed last.
    pub last_timestamp: i64,
    /// The queue offset of the first message that has not been pulled.
    pub pull_offset: i64,
}

/// Java: `ConsumeStatsList` (317 GET_BROKER_CONSUME_STATS).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumeStatsList {
    /// Address of the broker.
    pub broker_addr: String,
    /// One single-entry map per group, from the group name to its statistics for each topic.
    pub consume_stats_list: Vec<BTreeMap<String, Vec<ConsumeStats>>>,
    /// The total lag: the number of messages that have not been consumed.
    pub total_diff: i64,
    /// The number of messages that have been pulled but not consumed.
    pub total_inflight_diff: i64,
}

/// Java: `ResetOffsetBody` (220 RESET_CONSUMER_CLIENT_OFFSET, 222 INVOKE_BROKER_TO_RESET_OFFSET).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResetOffsetBody {
    /// The new consumer offset of each queue.
    #[serde(with = "object_keys")]
    pub offset_table: BTreeMap<MessageQueue, i64>,
}

/// The form of an offset reset (220 RESET_CONSUMER_CLIENT_OFFSET) that C++ clients expect. Java: `ResetOffsetBodyForC`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResetOffsetBodyForC {
    /// The new consumer offset of each queue.
    pub offset_table: Vec<MessageQueueForC>,
}

/// Java: `MessageQueueForC`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MessageQueueForC {
    /// Name of the broker.
    pub broker_name: String,
    /// The new consumer offset.
    pub offset: i64,
    /// Queue id.
    pub queue_id: i32,
    /// Topic.
    pub topic: String,
}

impl From<&ResetOffsetBody> for ResetOffsetBodyForC {
    fn from(body: &ResetOffsetBody) -> Self {
        let to_cpp_queue = |(queue, offset): (&MessageQueue, &i64)| MessageQueueForC {
            broker_name: queue.broker_name.clone(),
            offset: *offset,
            queue_id: queue.queue_id,
            topic: queue.topic.clone(),
        };
        ResetOffsetBodyForC { offset_table: body.offset_table.iter().map(to_cpp_queue).collect() }
    }
}

/// Java: `GetConsumerStatusBody` (221 GET_CONSUMER_STATUS_FROM_CLIENT, 223 INVOKE_BROKER_TO_GET_CONSUMER_STATUS).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerStatusBody {
    /// The consumer offsets of each client (223 INVOKE_BROKER_TO_GET_CONSUMER_STATUS).
    pub consumer_table: BTreeMap<String, QueueOffsets>,
    /// The consumer offset of each queue (221 GET_CONSUMER_STATUS_FROM_CLIENT).
    pub message_queue_table: QueueOffsets,
}

/// Consumer offsets by queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct QueueOffsets(#[serde(with = "object_keys")] pub BTreeMap<MessageQueue, i64>);

/// Java: `ConsumerOffsetSerializeWrapper` (43 GET_ALL_CONSUMER_OFFSET), the content of `consumerOffset.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerOffsetTable {
    /// Version of the table.
    pub data_version: DataVersion,
    /// Maps `topic@group`, then queue id, to the consumer offset.
    pub offset_table: BTreeMap<String, BTreeMap<i32, i64>>,
    /// Pull offsets, keyed like `offset_table` (since RocketMQ 5.5).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pull_offset_table: BTreeMap<String, BTreeMap<i32, i64>>,
}

/// Java: `QueryCorrectionOffsetBody` (308 QUERY_CORRECTION_OFFSET).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CorrectionOffsets {
    /// Maps each queue id to the smallest consumer offset among the topic's groups.
    pub correction_offsets: BTreeMap<i32, i64>,
}
