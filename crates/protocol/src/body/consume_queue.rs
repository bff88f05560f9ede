//! Body that lists consume queue entries (request code 321).

use serde::{Deserialize, Serialize};

use super::heartbeat::SubscriptionData;

/// A range of consume queue entries, which Java calls units. Java: `QueryConsumeQueueResponseBody` (321
/// QUERY_CONSUME_QUEUE).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumeQueueUnits {
    /// The group's SQL filter as JSON, or the reason why the group has no such filter. An mqcontainer broker reports no
    /// filter: it sends the text `null` if the group subscribes to the topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter_data: Option<String>,
    /// The queue's max offset, one past its last entry.
    pub max_queue_index: i64,
    /// The queue's min offset.
    pub min_queue_index: i64,
    /// The consume queue entries.
    pub queue_data: Vec<ConsumeQueueData>,
    /// The group's subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_data: Option<SubscriptionData>,
}

/// One consume queue entry. Java: `ConsumeQueueData`, without the fields that come from Java's `ConsumeQueueExt`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumeQueueData {
    /// The commit log offset of the record.
    pub physic_offset: i64,
    /// The size of the record in bytes.
    pub physic_size: i32,
    /// Java's hash of the message's tags or, in the schedule topic, the time at which the delayed message is due.
    pub tags_code: i64,
}
