//! Bodies for client heartbeats, consumer lists and configuration checks (request codes 34, 38, 46).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::json::enum_or_default;

/// Java: `HeartbeatData` (34 HEART_BEAT).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HeartbeatData {
    /// Client id.
    #[serde(rename = "clientID")]
    pub client_id: String,
    /// Consumer groups.
    pub consumer_data_set: Vec<ConsumerData>,
    /// Hash of the subscriptions, which lets later heartbeats omit them (Java's heartbeat V2); 0 if the client does not
    /// use V2.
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
    /// The group name.
    pub group_name: String,
}

/// Java: `ConsumerData`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerData {
    /// Where the group starts if it has no consumer offset.
    #[serde(deserialize_with = "enum_or_default")]
    pub consume_from_where: ConsumeFromWhere,
    /// Pull, push or POP consumption.
    #[serde(deserialize_with = "enum_or_default")]
    pub consume_type: ConsumeType,
    /// The group name.
    pub group_name: String,
    /// Clustering or broadcasting.
    #[serde(deserialize_with = "enum_or_default")]
    pub message_model: MessageModel,
    /// Subscriptions.
    pub subscription_data_set: Vec<SubscriptionData>,
    /// Whether the client runs in Java's unit mode (multi-site deployments).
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
    /// Deprecated. Despite the name, Java's push consumer starts at the max offset.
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
    /// Each consumer receives the lite topics that it has subscribed to (since RocketMQ 5.5).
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
    /// The type of the filter expression: TAG or SQL92.
    pub expression_type: String,
    /// The filter expression.
    pub sub_string: String,
    /// The subscription's version, which is its creation time in milliseconds.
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

/// Java: `GetConsumerListByGroupResponseBody` (38 GET_CONSUMER_LIST_BY_GROUP).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerIdList {
    /// Client ids.
    pub consumer_id_list: Vec<String>,
}

/// Java: `CheckClientRequestBody` (46 CHECK_CLIENT_CONFIG).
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
