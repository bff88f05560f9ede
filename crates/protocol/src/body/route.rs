//! Bodies for topic routes and cluster membership (request codes 105, 106, 901).
//!
//! Broker ids are quoted when they are JSON keys, although Java's fastjson writes them without quotes. The Go client
//! parses `brokerAddrs` as text and needs it without whitespace.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::generation::Generation;

use super::static_topic::TopicQueueMappingInfo;

/// Java: `TopicRouteData`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicRouteData {
    /// Brokers that have the topic.
    pub broker_datas: Vec<BrokerData>,
    /// Maps broker address to filter servers. That feature is obsolete, so the table is empty.
    pub filter_server_table: BTreeMap<String, Vec<String>>,
    /// The ordered topic configuration, `broker:queues;...`. If there is none, the JSON field must be omitted, not sent
    /// as an empty string: Java's handling of static topics expects null.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order_topic_conf: Option<String>,
    /// Queues by broker.
    pub queue_datas: Vec<QueueData>,
    /// The queue mappings by broker name, if the topic is a static topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_queue_mapping_by_broker: Option<BTreeMap<String, TopicQueueMappingInfo>>,
}

/// A master and its slaves, which share one broker name. Java: `BrokerData`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerData {
    /// Maps broker id to address.
    pub broker_addrs: BTreeMap<i64, String>,
    /// The broker name.
    pub broker_name: String,
    /// The cluster name.
    pub cluster: String,
    /// Whether a slave may act as master.
    pub enable_acting_master: bool,
    /// The name of the broker's zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone_name: Option<String>,
}

/// Java: `QueueData`: the queues of a topic on one broker name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueueData {
    /// Name of the broker.
    pub broker_name: String,
    /// Permission bits: 4 is readable, 2 is writable, 1 lets auto-created topics inherit these settings.
    pub perm: i32,
    /// The number of read queues.
    pub read_queue_nums: i32,
    /// Bit flags for Java's unit mode (multi-site deployments); normally 0.
    pub topic_sys_flag: i32,
    /// The number of write queues.
    pub write_queue_nums: i32,
}

/// Java: `ClusterInfo` (106 GET_BROKER_CLUSTER_INFO).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterInfo {
    /// Brokers by name.
    pub broker_addr_table: BTreeMap<String, BrokerData>,
    /// The broker names of each cluster.
    pub cluster_addr_table: BTreeMap<String, BTreeSet<String>>,
}

/// A [`ClusterInfo`] to which an mqcontainer NameServer adds, on request, the brokers that are no longer registered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExtendedClusterInfo {
    /// The registered replicas of each broker name.
    pub broker_addr_table: BTreeMap<String, BrokerData>,
    /// The broker names of each cluster.
    pub cluster_addr_table: BTreeMap<String, BTreeSet<String>>,
    /// Sorted by name. Among those of one name, the one that left last comes first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_brokers: Vec<MissingBroker>,
}

/// A master or slave as it was last registered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MissingBroker {
    /// The address for clients, as `host:port`.
    pub broker_addr: String,
    /// The id within the replica group, which is 0 for a master.
    pub broker_id: i64,
    /// The name that a master shares with its slaves.
    pub broker_name: String,
    /// The name of the cluster in which the broker was registered.
    pub cluster: String,
}

/// What an mqcontainer NameServer remembers about a broker name, also across its restarts (GET_BROKER_RECORD).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerRecord {
    /// The address of a replica that has reported data, preferably the latest master. `None` if no replica has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_holder: Option<String>,
    /// The internal addresses of the registered and the missing replicas.
    pub replicas: Vec<String>,
    /// The generation whose registrations the NameServer accepts.
    #[serde(skip_serializing_if = "Generation::is_first")]
    pub generation: Generation,
    /// The addresses of the replicas that it has refused because of their generation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<String>,
}

/// Java: `BrokerMemberGroup`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerMemberGroup {
    /// Maps broker id to address.
    pub broker_addrs: BTreeMap<i64, String>,
    /// The broker name.
    pub broker_name: String,
    /// The cluster name.
    pub cluster: String,
}

/// Java: `GetBrokerMemberGroupResponseBody` (901 GET_BROKER_MEMBER_GROUP).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerMemberGroupBody {
    /// The members.
    pub broker_member_group: BrokerMemberGroup,
}
