//! Bodies for the queue locks of ordered consumption (request codes 41 and 42, which have no header).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::MessageQueue;

/// A request to lock (41 LOCK_BATCH_MQ) or unlock (42 UNLOCK_BATCH_MQ) queues. Java: `LockBatchRequestBody`,
/// `UnlockBatchRequestBody`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LockRequest {
    /// The client that locks or unlocks the queues.
    pub client_id: String,
    /// The client's consumer group.
    pub consumer_group: String,
    /// The queues to lock or unlock.
    pub mq_set: BTreeSet<MessageQueue>,
    /// Whether to apply the request to this broker only, without contacting its replicas.
    pub only_this_broker: bool,
}

/// The response to a lock request. Java: `LockBatchResponseBody`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LockResponse {
    /// The queues that the client holds a lock on.
    #[serde(rename = "lockOKMQSet")]
    pub locked: BTreeSet<MessageQueue>,
}
