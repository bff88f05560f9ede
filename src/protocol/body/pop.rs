//! POP: acknowledgements in batches (200151), and the bodies of the revive topic's records.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::protocol::ids::QueueOffset;
use crate::protocol::pop::Source;

/// Java: `BatchAckMessageRequestBody`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct BatchAckRequest {
    /// One for each checkpoint.
    pub acks: Vec<BatchAck>,
    /// The broker that the handles name.
    pub broker_name: String,
}

/// Java: `BatchAck`. But for the bits, group and topic, the fields are those of a handle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BatchAck {
    /// A bit for each offset from `start` on, the lowest bit of a byte first.
    #[serde(rename = "b", alias = "bitSet", with = "base64_text")]
    pub bits: Vec<u8>,
    /// Consumer group.
    #[serde(rename = "c", alias = "consumerGroup")]
    pub group: String,
    /// Milliseconds.
    #[serde(rename = "it", alias = "invisibleTime")]
    pub invisible_time: i64,
    /// Since when the messages are invisible.
    #[serde(rename = "pt", alias = "popTime")]
    pub pop_time: i64,
    /// Queue.
    #[serde(rename = "q", alias = "queueId")]
    pub queue: i32,
    /// Which topic holds the messages.
    #[serde(rename = "r", alias = "retry")]
    pub source: Source,
    /// The queue of the revive topic.
    #[serde(rename = "rq", alias = "reviveQueueId")]
    pub revive_queue: i32,
    /// Where the checkpoint begins.
    #[serde(rename = "so", alias = "startOffset")]
    pub start: i64,
    /// The topic that was popped.
    #[serde(rename = "t", alias = "topic")]
    pub topic: String,
}

impl BatchAck {
    /// The messages that are acknowledged.
    pub fn offsets(&self) -> impl Iterator<Item = QueueOffset> {
        let bytes = (0..).step_by(8).zip(&self.bits).filter(|(_, byte)| **byte != 0);
        let set =
            bytes.flat_map(|(first, byte)| (0..8).filter(move |bit| byte >> bit & 1 == 1).map(move |bit| first + bit));
        set.map(|delta: i64| QueueOffset(self.start.saturating_add(delta)))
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

/// The body of a record of the revive topic. Java's `PopCheckPoint`, `AckMsg` and `BatchAckMsg` have their key in common; the record's tag says
/// which of them it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ReviveBody<'a> {
    /// The message of an ack; -1 in a batch.
    #[serde(rename = "ao", alias = "ackOffset", skip_serializing_if = "Option::is_none")]
    pub acked: Option<i64>,
    /// The messages of a batch ack.
    #[serde(rename = "aol", alias = "ackOffsetList", skip_serializing_if = "Vec::is_empty")]
    pub all_acked: Vec<i64>,
    /// A bit for each message of a checkpoint that was acknowledged before it was written.
    #[serde(rename = "bm", skip_serializing_if = "Option::is_none")]
    pub acked_bits: Option<i32>,
    #[serde(rename = "bn", alias = "brokerName")]
    pub broker_name: Cow<'a, str>,
    #[serde(rename = "c", alias = "consumerGroup")]
    pub group: Cow<'a, str>,
    /// Of each message of a checkpoint from `start`; without them the messages follow each other.
    #[serde(rename = "d", skip_serializing_if = "Vec::is_empty")]
    pub distances: Vec<i64>,
    #[serde(rename = "it", skip_serializing_if = "Option::is_none")]
    pub invisible_time: Option<i64>,
    #[serde(rename = "n", skip_serializing_if = "Option::is_none")]
    pub messages: Option<usize>,
    #[serde(rename = "pt", alias = "popTime")]
    pub pop_time: i64,
    #[serde(rename = "q", alias = "queueId")]
    pub queue: i32,
    #[serde(rename = "so", alias = "startOffset")]
    pub start: i64,
    #[serde(rename = "sp", skip_serializing_if = "Option::is_none")]
    pub suspended: Option<bool>,
    #[serde(rename = "t", alias = "topic")]
    pub topic: Cow<'a, str>,
    /// Ours. Java passes it over.
    #[serde(rename = "x", skip_serializing_if = "Option::is_none")]
    pub extras: Option<CheckpointExtras<'a>>,
}

/// What a checkpoint of ours says besides. A list has an entry for each message, or none when there is nothing to say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CheckpointExtras<'a> {
    /// `attemptId` of the pop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<Cow<'a, str>>,
    /// Where each message was copied to before its file was deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<Option<i64>>,
    /// The ordered message was acknowledged, but an earlier one was not yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deferred: bool,
    /// Where the group goes on in the queue.
    pub next: i64,
    /// None of the messages lies before this place of the log.
    pub physical: i64,
    /// How often each was given out again from its place.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repeats: Vec<i32>,
    /// The pop time of each one's first handle.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub since: Vec<i64>,
}
