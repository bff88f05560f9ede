//! Bodies for broker-side rebalance (request codes 400, 401, 402).

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};

use serde::{Deserialize, Serialize};

use super::MessageQueue;
use super::heartbeat::MessageModel;
use crate::json;

/// Java: `QueryAssignmentRequestBody` (400 QUERY_ASSIGNMENT).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueryAssignmentRequest {
    /// Client id.
    pub client_id: String,
    /// Consumer group.
    pub consumer_group: String,
    /// Clustering or broadcasting.
    pub message_model: MessageModel,
    /// The allocation strategy: `AVG` or `AVG_BY_CIRCLE`.
    pub strategy_name: String,
    /// Topic.
    pub topic: String,
}

/// Java: `QueryAssignmentResponseBody`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueryAssignmentResponse {
    /// The queues assigned to the client. If absent, the client keeps its current ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_queue_assignments: Option<Vec<MessageQueueAssignment>>,
}

/// Java: `MessageQueueAssignment`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MessageQueueAssignment {
    /// Extra key-value pairs for extensions.
    pub attachments: BTreeMap<String, String>,
    /// The queue. Queue id -1 means all queues of the broker (POP).
    pub message_queue: MessageQueue,
    /// Whether the client pulls or pops the queue.
    pub mode: MessageRequestMode,
}

/// Java: `MessageRequestMode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MessageRequestMode {
    /// Pull consumption: the client tracks the consumer offset.
    #[default]
    Pull,
    /// POP consumption: the broker tracks the consumer offset.
    Pop,
}

/// Java: `SetMessageRequestModeRequestBody` (401 SET_MESSAGE_REQUEST_MODE).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SetMessageRequestMode {
    /// Consumer group.
    pub consumer_group: String,
    /// Whether the group pulls or pops the topic.
    pub mode: MessageRequestMode,
    /// In POP mode, each client pops its own queues and those of the next N clients in the list of client ids, where N
    /// is this value. With 0 or less, every client pops all queues.
    pub pop_share_queue_num: i32,
    /// Topic.
    pub topic: String,
}

/// Java: `MessageRequestModeSerializeWrapper` (402 GET_ALL_MESSAGE_REQUEST_MODE), the content of
/// `messageRequestMode.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MessageRequestModeTable {
    /// The request modes, by topic and then by consumer group.
    pub message_request_mode_map: BTreeMap<String, BTreeMap<String, SetMessageRequestMode>>,
}

/// A table of request modes with its precomputed size and hash. With these, a slave can compare its master's table with
/// its own, and replace its own, without iterating over the entries.
#[derive(Debug)]
pub struct ParsedRequestModes {
    /// The request modes.
    pub table: MessageRequestModeTable,
    /// The number of topic-group pairs in the table.
    pub mode_count: usize,
    /// The hash of the table's JSON, comparable only within one process.
    pub content_hash: u64,
}

impl ParsedRequestModes {
    /// Parses the JSON of a [`MessageRequestModeTable`].
    ///
    /// # Errors
    /// The content is not JSON of the expected form.
    pub fn parse(content: &[u8]) -> Result<ParsedRequestModes, json::JsonError> {
        let table: MessageRequestModeTable = json::from_java(content)?;
        let mode_count = table.message_request_mode_map.values().map(BTreeMap::len).sum();
        let mut hasher = DefaultHasher::new();
        hasher.write(content);
        Ok(ParsedRequestModes { table, mode_count, content_hash: hasher.finish() })
    }
}
