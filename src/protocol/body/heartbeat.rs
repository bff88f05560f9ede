//! Bodies for client heartbeats, consumer lists and configuration checks (request codes 34, 38, 46).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Java: `HeartbeatData` (34).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HeartbeatData {
    /// Client id.
    #[serde(rename = "clientID")]
    pub client_id: String,
    /// Consumer groups.
    pub consumer_data_set: Vec<ConsumerData>,
    /// Hash of the subscriptions; 0 when the client does not use heartbeats of version 2.
    pub heartbeat_fingerprint: i32,
    /// Producer groups.
    pub producer_data_set: Vec<ProducerData>,
    /// In a version 2 heartbeat: the subscriptions are omitted, and those of the last full heartbeat still apply.
    pub without_sub: bool,
}

/// Java: `ProducerData`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProducerData {
    /// Group.
    pub group_name: String,
}

/// Java: `ConsumerData`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerData {
    /// Where the group starts if it has no consumer offset.
    pub consume_from_where: ConsumeFromWhere,
    /// Pull, push or POP consumption.
    pub consume_type: ConsumeType,
    /// Group.
    pub group_name: String,
    /// Clustering or broadcasting.
    pub message_model: MessageModel,
    /// Subscriptions.
    pub subscription_data_set: Vec<SubscriptionData>,
    /// Java's unit mode flag.
    pub unit_mode: bool,
}

/// Java: `ConsumeFromWhere`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ConsumeFromWhere {
    /// Start at the queue's max offset.
    #[default]
    ConsumeFromLastOffset,
    /// Deprecated; starts at the max offset.
    ConsumeFromLastOffsetAndFromMinWhenBootFirst,
    /// Deprecated; starts at the min offset.
    ConsumeFromMinOffset,
    /// Deprecated; starts at the max offset.
    ConsumeFromMaxOffset,
    /// Start at the queue's min offset.
    ConsumeFromFirstOffset,
    /// Start at a given time.
    ConsumeFromTimestamp,
}

/// Java: `ConsumeType`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ConsumeType {
    /// Pull consumer: the application fetches messages.
    ConsumeActively,
    /// Push consumer: the client library fetches messages and passes them to the application.
    #[default]
    ConsumePassively,
    /// POP consumer: the broker tracks the consumer offset.
    ConsumePop,
}

/// Java: `MessageModel`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MessageModel {
    /// Every consumer in the group receives each message.
    Broadcasting,
    /// One consumer in the group receives each message.
    #[default]
    Clustering,
    /// Lite topics (5.5).
    LiteSelective,
}

/// Java: `SubscriptionData`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionData {
    /// Whether the subscription filters by a Java class, which is no longer supported.
    pub class_filter_mode: bool,
    /// Java hashes of `tags_set`.
    pub code_set: BTreeSet<i32>,
    /// TAG or SQL92.
    pub expression_type: String,
    /// The expression.
    pub sub_string: String,
    /// When the subscription was made.
    pub sub_version: i64,
    /// The tags; empty means all.
    pub tags_set: BTreeSet<String>,
    /// Topic.
    pub topic: String,
}

impl Default for SubscriptionData {
    fn default() -> Self {
        SubscriptionData {
            class_filter_mode: false,
            code_set: BTreeSet::new(),
            expression_type: "TAG".into(),
            sub_string: String::new(),
            sub_version: 0,
            tags_set: BTreeSet::new(),
            topic: String::new(),
        }
    }
}

/// Java: `GetConsumerListByGroupResponseBody` (38).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerIdList {
    /// Client ids.
    pub consumer_id_list: Vec<String>,
}

/// Java: `CheckClientRequestBody` (46).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CheckClientRequest {
    /// Client id.
    pub client_id: String,
    /// Consumer group.
    pub group: String,
    /// Namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The subscription to check.
    pub subscription_data: SubscriptionData,
}
