//! Bodies for POP consumption: batch acknowledgements (200151 BATCH_ACK_MESSAGE) and the records of the revive topic.
//!
//! A checkpoint records the messages that one pop took from one queue. The broker writes checkpoints and
//! acknowledgements to the revive topic, and redelivers the messages that are not acknowledged within their invisible
//! time. A receipt handle identifies one delivery of a message.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::ids::QueueOffset;
use crate::pop::Source;

/// The body of BATCH_ACK_MESSAGE. Java: `BatchAckMessageRequestBody`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BatchAckRequest {
    /// The acknowledgements, one entry per checkpoint.
    pub acks: Vec<BatchAck>,
    /// The broker name in the receipt handles.
    pub broker_name: String,
}

/// Acknowledgements for one checkpoint. Java: `BatchAck`. All fields except `bits`, `group` and `topic` are copied from
/// the receipt handle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchAck {
    /// Bit `n` is set if the message at queue offset `start + n` is acknowledged. Within a byte, the lowest bit comes
    /// first.
    #[serde(rename = "b", alias = "bitSet", with = "base64_text")]
    pub bits: Vec<u8>,
    /// Consumer group.
    #[serde(rename = "c", alias = "consumerGroup")]
    pub group: String,
    /// The invisible time in milliseconds.
    #[serde(rename = "it", alias = "invisibleTime")]
    pub invisible_time: i64,
    /// The time at which the messages became invisible.
    #[serde(rename = "pt", alias = "popTime")]
    pub pop_time: i64,
    /// The queue id.
    #[serde(rename = "q", alias = "queueId")]
    pub queue: i32,
    /// Whether the messages are stored in the topic itself or in a retry topic.
    #[serde(rename = "r", alias = "retry")]
    pub source: Source,
    /// The queue of the revive topic that holds the checkpoint.
    #[serde(rename = "rq", alias = "reviveQueueId")]
    pub revive_queue: i32,
    /// The queue offset at which the checkpoint starts.
    #[serde(rename = "so", alias = "startOffset")]
    pub start: i64,
    /// The topic that was popped.
    #[serde(rename = "t", alias = "topic")]
    pub topic: String,
}

impl BatchAck {
    /// Returns the queue offsets of the acknowledged messages.
    pub fn offsets(&self) -> impl Iterator<Item = QueueOffset> {
        let bytes = (0..).step_by(8).zip(&self.bits).filter(|(_, byte)| **byte != 0);
        let set_bits =
            bytes.flat_map(|(first, byte)| (0..8).filter(move |bit| byte >> bit & 1 == 1).map(move |bit| first + bit));
        set_bits.map(|delta: i64| QueueOffset(self.start.saturating_add(delta)))
    }
}

mod base64_text {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// The body of a revive topic record. It covers Java's `PopCheckPoint`, `AckMsg` and `BatchAckMsg`, which share the
/// fields that identify a checkpoint; the record's tag identifies the type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReviveBody<'a> {
    /// The queue offset that an ack acknowledges; -1 in a batch ack.
    #[serde(rename = "ao", alias = "ackOffset", skip_serializing_if = "Option::is_none")]
    pub acked_offset: Option<i64>,
    /// The queue offsets that a batch ack acknowledges.
    #[serde(rename = "aol", alias = "ackOffsetList", skip_serializing_if = "Vec::is_empty")]
    pub batch_acked_offsets: Vec<i64>,
    /// A bit set of the checkpoint's messages that were already acknowledged when the checkpoint was written.
    #[serde(rename = "bm", skip_serializing_if = "Option::is_none")]
    pub acked_bits: Option<i32>,
    /// The broker from which the messages were popped.
    #[serde(rename = "bn", alias = "brokerName")]
    pub broker_name: Cow<'a, str>,
    /// The consumer group that popped the messages.
    #[serde(rename = "c", alias = "consumerGroup")]
    pub group: Cow<'a, str>,
    /// For each checkpointed message, its queue offset minus `start_offset`. If empty, the offsets are consecutive.
    #[serde(rename = "d", skip_serializing_if = "Vec::is_empty")]
    pub offset_deltas: Vec<i64>,
    /// For how many milliseconds after `pop_time` a checkpoint's messages stay invisible.
    #[serde(rename = "it", skip_serializing_if = "Option::is_none")]
    pub invisible_time: Option<i64>,
    /// The number of messages in the checkpoint.
    #[serde(rename = "n", skip_serializing_if = "Option::is_none")]
    pub message_count: Option<usize>,
    /// When the messages were popped, in milliseconds since the Unix epoch.
    #[serde(rename = "pt", alias = "popTime")]
    pub pop_time: i64,
    /// The id of the queue from which the messages were popped.
    #[serde(rename = "q", alias = "queueId")]
    pub queue: i32,
    /// The queue offset at which the checkpoint starts.
    #[serde(rename = "so", alias = "startOffset")]
    pub start_offset: i64,
    /// If true, a redelivery does not count as another attempt.
    #[serde(rename = "sp", skip_serializing_if = "Option::is_none")]
    pub suspended: Option<bool>,
    /// The topic that stores the messages, which may be a retry topic.
    #[serde(rename = "t", alias = "topic")]
    pub topic: Cow<'a, str>,
    /// Extra fields of mqcontainer, which Java ignores.
    #[serde(rename = "x", skip_serializing_if = "Option::is_none")]
    pub extras: Option<CheckpointExtras<'a>>,
}

/// The fields that mqcontainer adds to a checkpoint. Each list either has one entry per message or is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckpointExtras<'a> {
    /// The `attemptId` of the pop, an idempotency key that stays the same when the client repeats the request.
    #[serde(rename = "attempt", skip_serializing_if = "Option::is_none")]
    pub attempt_id: Option<Cow<'a, str>>,
    /// For each message, the queue offset of its copy in the topic `rmq_sys_pop_kept`, or `None` if there is no copy.
    /// The broker copies an unacknowledged message there before it deletes the message's commit log file.
    #[serde(rename = "copies", skip_serializing_if = "Vec::is_empty")]
    pub retention_copy_offsets: Vec<Option<i64>>,
    /// For ordered consumption: the message was acknowledged, but the acknowledgement takes effect only once an earlier
    /// message is acknowledged too.
    #[serde(rename = "deferred", skip_serializing_if = "std::ops::Not::not")]
    pub is_ack_deferred: bool,
    /// The queue offset from which the group's next pop reads.
    #[serde(rename = "next")]
    pub next_pop_offset: i64,
    /// For ordered consumption: the group's offset may be past these messages although they are unacknowledged.
    #[serde(rename = "passed", skip_serializing_if = "std::ops::Not::not")]
    pub may_be_passed: bool,
    /// A lower bound for the commit log offsets of the checkpoint's messages.
    #[serde(rename = "physical")]
    pub min_physical_offset: i64,
    /// For each message, how often it was redelivered from its own queue rather than through the retry topic.
    #[serde(rename = "repeats", skip_serializing_if = "Vec::is_empty")]
    pub redeliveries: Vec<i32>,
    /// For each message, the pop time of its first receipt handle. Changing the invisible time issues a new handle with
    /// a later pop time.
    #[serde(rename = "since", skip_serializing_if = "Vec::is_empty")]
    pub delivered_at: Vec<i64>,
}
