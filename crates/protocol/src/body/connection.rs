//! Bodies that list connected clients (request codes 203, 204, 328). A client's responses to 307
//! GET_CONSUMER_RUNNING_INFO and 309 CONSUME_MESSAGE_DIRECTLY have no type here, because the broker relays them as raw
//! bytes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel, SubscriptionData};
use super::language_name;
use crate::json::enum_or_default;

/// A field of the response that says that a group has no connections. It is set if the group must not expire, because
/// it is paused or was in use until recently. Java brokers never set it.
pub const GROUP_IN_USE_FIELD: &str = "groupInUse";

/// A field of the response about an expiring group's connections: the milliseconds since the group may have started on
/// this broker. Java brokers and those up to 0.1.5 never set it.
pub const GROUP_AGE_FIELD: &str = "groupAge";

/// Java: `Connection`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Connection {
    /// `ip:port`.
    pub client_addr: String,
    /// Client id.
    pub client_id: String,
    /// The client's programming language, as a number from `codes::language`. In JSON it is a name, such as `JAVA`.
    #[serde(with = "language_name")]
    pub language: u8,
    /// The client's version, as an ordinal of `MQVersion`.
    pub version: i32,
}

/// Java: `ConsumerConnection` (203 GET_CONSUMER_CONNECTION_LIST).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerConnection {
    /// The connections of the group's consumers.
    pub connection_set: Vec<Connection>,
    /// Where the group starts consuming if it has no consumer offset.
    #[serde(deserialize_with = "enum_or_default")]
    pub consume_from_where: ConsumeFromWhere,
    /// Pull, push or POP consumption.
    #[serde(deserialize_with = "enum_or_default")]
    pub consume_type: ConsumeType,
    /// Clustering or broadcasting.
    #[serde(deserialize_with = "enum_or_default")]
    pub message_model: MessageModel,
    /// Subscriptions by topic.
    pub subscription_table: BTreeMap<String, SubscriptionData>,
}

/// Java: `ProducerConnection` (204 GET_PRODUCER_CONNECTION_LIST).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProducerConnection {
    /// The connections of the group's producers.
    pub connection_set: Vec<Connection>,
}

/// Java: `ProducerTableInfo` (328 GET_ALL_PRODUCER_INFO).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProducerTable {
    /// The connected producers by producer group.
    pub data: BTreeMap<String, Vec<ProducerInfo>>,
}

/// Java: `ProducerInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProducerInfo {
    /// Client id.
    pub client_id: String,
    /// The client's programming language, as a number from `codes::language`. In JSON it is a name, such as `JAVA`.
    #[serde(with = "language_name")]
    pub language: u8,
    /// Time of the last heartbeat.
    pub last_update_timestamp: i64,
    /// The producer's address.
    #[serde(rename = "remoteIP")]
    pub remote_ip: String,
    /// The client's version, as an ordinal of `MQVersion`.
    pub version: i32,
}
