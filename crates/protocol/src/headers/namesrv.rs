//! Headers of NameServer requests (codes 100-105, 205, 216, 219, 224, 322, 327, 901, 904). REGISTER_TOPIC_IN_NAMESRV
//! (217) uses `topic_admin::TopicRequest`.

use super::header;
use crate::codes::request;
use crate::command::Command;
use crate::ids::{BrokerId, PhysicalOffset};

/// The namespace for ordered topics (`NamesrvUtil.NAMESPACE_ORDER_TOPIC_CONFIG`). Each key is a topic, and its value
/// lists broker names with their queue counts, as in `broker-a:8;broker-b:8`.
pub const ORDER_TOPICS: &str = "ORDER_TOPIC_CONFIG";

/// The namespace of the NameServer's key-value configuration in which Proxies store each topic's queue layout: the
/// brokers and queue counts over which the message groups of FIFO messages are hashed. The key is the topic name.
pub const QUEUE_LAYOUT_NAMESPACE: &str = "PROXY_QUEUE_LAYOUT";

header! {
    /// Route of a topic (105 GET_ROUTEINFO_BY_TOPIC).
    RouteRequest<'a> = "GetRouteInfoRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// Whether the client needs standard JSON, in which broker ids are quoted when they are keys. This NameServer
        /// always quotes them.
        accept_standard_json_only: Option<bool> => "acceptStandardJsonOnly",
    }
}

/// Builds the request for a topic's route in standard JSON.
pub fn route_query(topic: &str) -> Command {
    let mut query = Command { code: request::GET_ROUTEINFO_BY_TOPIC, ..Command::default() };
    RouteRequest { topic, accept_standard_json_only: Some(true) }.encode(&mut query.ext);
    query
}

header! {
    /// Registers a broker and all its topics (103 REGISTER_BROKER).
    RegisterBrokerRequest<'a> = "RegisterBrokerRequestHeader" {
        /// The broker name.
        broker_name: &'a str => "brokerName",
        /// The remoting address, to which clients connect.
        broker_address: &'a str => "brokerAddr",
        /// The cluster name.
        cluster_name: &'a str => "clusterName",
        /// The HA address, to which slaves connect.
        ha_server_address: &'a str => "haServerAddr" or "",
        /// The broker id.
        broker_id: BrokerId => "brokerId",
        /// Milliseconds without a heartbeat after which the broker is dropped.
        heartbeat_timeout_millis: Option<i64> => "heartbeatTimeoutMillis",
        /// Whether a slave may act as master; absent from brokers before 5.0.
        enable_acting_master: Option<bool> => "enableActingMaster",
        /// Whether the body is compressed.
        compressed: bool => "compressed" or false,
        /// The CRC-32 of the body as sent, masked with 0x7FFFFFFF. The value 0 disables the check.
        body_crc32: i32 => "bodyCrc32" or 0,
        /// Zone of the broker.
        zone_name: Option<&'a str> => "__ZONE_NAME",
    }
}

header! {
    /// Response to 103 REGISTER_BROKER. The fields are set only for a slave. The body is a `KvTable` with the
    /// configuration of ordered topics.
    RegisterBrokerResponse<'a> = "RegisterBrokerResponseHeader" {
        /// HA address of the master.
        ha_server_address: Option<&'a str> => "haServerAddr",
        /// Address of the master.
        master_address: Option<&'a str> => "masterAddr",
    }
}

header! {
    /// Extra field that an mqcontainer broker adds to 103 REGISTER_BROKER. Other NameServers ignore it.
    NetworkAddressesRequest<'a> = "RegisterBrokerRequestHeader" {
        /// The broker's addresses for clients of other networks, as `name=host:port;name=host:port`.
        addresses: Option<&'a str> => "networkAddrs",
    }
}

header! {
    /// Extra field that an mqcontainer broker adds to 103 REGISTER_BROKER. Other NameServers ignore it.
    AllTopicsRequest = "RegisterBrokerRequestHeader" {
        /// Whether the body lists all topics of the broker. That of a Java broker may list only those that changed.
        lists_all_topics: Option<bool> => "listsAllTopics",
    }
}

header! {
    /// Extra field of 103 REGISTER_BROKER, for a NameServer that has sent a [`TopicChangesResponse`].
    TopicChangesRequest = "RegisterBrokerRequestHeader" {
        /// Whether the body is a [`TopicChanges`](crate::body::register::TopicChanges).
        lists_changes: Option<bool> => "listsChanges",
    }
}

header! {
    /// Extra field that an mqcontainer NameServer adds to its response to 103 REGISTER_BROKER.
    TopicChangesResponse = "RegisterBrokerResponseHeader" {
        /// Whether the registration was applied, and the next one may list only the changes.
        accepts_changes: Option<bool> => "acceptsChanges",
    }
}

header! {
    /// Extra fields that an mqcontainer broker adds to 103 REGISTER_BROKER. Other NameServers ignore them.
    ReplicaFactsRequest = "RegisterBrokerRequestHeader" {
        /// Whether the broker's group elects its master.
        uses_elections: Option<bool> => "usesElections",
        /// Whether the broker has data that a new, empty group with its name would hide.
        holds_data: Option<bool> => "holdsData",
        /// Whether this master was a slave since its last registration, for too short a time to register as one.
        was_slave: Option<bool> => "wasSlave",
    }
}

header! {
    /// Extra field that an mqcontainer NameServer adds to its responses to 103 REGISTER_BROKER and 322
    /// QUERY_DATA_VERSION.
    DrainedResponse = "RegisterBrokerResponseHeader, QueryDataVersionResponseHeader" {
        /// Whether an operator has wiped the write permission of the broker name.
        is_drained: Option<bool> => "drained",
    }
}

header! {
    /// Extra fields with which 106 GET_BROKER_CLUSTER_INFO asks for the brokers that are no longer registered. Other
    /// NameServers ignore them.
    MissingBrokersRequest<'a> = "GetBrokerClusterInfoRequestHeader" {
        /// Whether the response lists those brokers.
        includes_missing: Option<bool> => "includeMissing",
        /// If set, it lists only the broker names that have no registered replica and had this topic.
        topic: Option<&'a str> => "missingWithTopic",
    }
}

header! {
    /// Extra field in the response to a registration with [`NetworkAddressesRequest`].
    KnownNetworksResponse<'a> = "RegisterBrokerResponseHeader" {
        /// The names of the client networks that are configured on the NameServer, separated by `;`.
        names: Option<&'a str> => "knownNetworks",
    }
}

header! {
    /// Extra field that an mqcontainer NameServer adds when it rejects a master because another master with the same
    /// broker name is alive.
    SecondMasterResponse = "RegisterBrokerResponseHeader" {
        /// Whether the rejected master has less data: its commit log is behind that of the registered master.
        has_less: Option<bool> => "hasLess",
    }
}

header! {
    /// A request that identifies one broker: 104 UNREGISTER_BROKER, 322 QUERY_DATA_VERSION.
    BrokerRequest<'a> = "UnRegisterBrokerRequestHeader, QueryDataVersionRequestHeader" {
        /// The broker name.
        broker_name: &'a str => "brokerName" or "",
        /// The remoting address, to which clients connect.
        broker_address: &'a str => "brokerAddr",
        /// The cluster name.
        cluster_name: &'a str => "clusterName",
        /// The broker id.
        broker_id: BrokerId => "brokerId" or BrokerId(0),
    }
}

header! {
    /// Response to 322 QUERY_DATA_VERSION.
    QueryDataVersionResponse = "QueryDataVersionResponseHeader" {
        /// Whether the broker's topic table differs from the NameServer's copy, so that the broker must register again.
        changed: bool => "changed",
    }
}

header! {
    /// A broker's one-way heartbeat (904 BROKER_HEARTBEAT).
    BrokerHeartbeatRequest<'a> = "BrokerHeartbeatRequestHeader" {
        /// The cluster name.
        cluster_name: &'a str => "clusterName",
        /// The remoting address, to which clients connect.
        broker_address: &'a str => "brokerAddr",
        /// The broker name.
        broker_name: &'a str => "brokerName" or "",
        /// The broker id.
        broker_id: Option<BrokerId> => "brokerId",
        /// The epoch of the broker's commit log; sent to a Controller.
        epoch: Option<i32> => "epoch",
        /// The max offset of the broker's commit log; sent to a Controller.
        max_offset: Option<PhysicalOffset> => "maxOffset",
        /// The broker's confirm offset; sent to a Controller.
        confirm_offset: Option<PhysicalOffset> => "confirmOffset",
        /// Milliseconds without a heartbeat after which the broker is dropped. The wire name keeps Java's misspelling.
        heartbeat_timeout_millis: Option<i64> => "heartbeatTimeoutMills",
        /// The broker's election priority; sent to a Controller.
        election_priority: Option<i32> => "electionPriority",
    }
}

header! {
    /// Queries the master and slaves that share a broker name (901 GET_BROKER_MEMBER_GROUP).
    BrokerMemberGroupRequest<'a> = "GetBrokerMemberGroupRequestHeader" {
        /// The cluster name.
        cluster_name: &'a str => "clusterName" or "",
        /// The broker name.
        broker_name: &'a str => "brokerName",
    }
}

header! {
    /// Deletes a topic's route (216 DELETE_TOPIC_IN_NAMESRV).
    DeleteTopicRequest<'a> = "DeleteTopicFromNamesrvRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// If set, deletes the route only for the brokers of this cluster.
        cluster_name: Option<&'a str> => "clusterName",
    }
}

header! {
    /// Identifies a replica group by broker name: 205 WIPE_WRITE_PERM_OF_BROKER, 327 ADD_WRITE_PERM_OF_BROKER, 990440
    /// FORGET_BROKER, 990442 GET_BROKER_RECORD, 990443 CLEAR_DATA_HOLDER.
    BrokerNameRequest<'a> = "WipeWritePermOfBrokerRequestHeader, AddWritePermOfBrokerRequestHeader" {
        /// The broker name.
        broker_name: &'a str => "brokerName",
    }
}

header! {
    /// Makes a NameServer forget a missing replica (990447 FORGET_REPLICA).
    ForgetReplicaRequest<'a> = "ForgetReplicaRequest" {
        /// The broker name.
        broker_name: &'a str => "brokerName",
        /// The address under which the replica was registered.
        broker_address: &'a str => "brokerAddr",
    }
}

header! {
    /// Response to 205 WIPE_WRITE_PERM_OF_BROKER.
    WipeWritePermResponse = "WipeWritePermOfBrokerResponseHeader" {
        /// The number of topics changed.
        wipe_topic_count: i32 => "wipeTopicCount",
    }
}

header! {
    /// Response to 327 ADD_WRITE_PERM_OF_BROKER.
    AddWritePermResponse = "AddWritePermOfBrokerResponseHeader" {
        /// The number of topics changed.
        add_topic_count: i32 => "addTopicCount",
    }
}

header! {
    /// Set a value (100 PUT_KV_CONFIG).
    PutKvRequest<'a> = "PutKVConfigRequestHeader" {
        /// Namespace.
        namespace: &'a str => "namespace",
        /// Key.
        key: &'a str => "key",
        /// Value.
        value: &'a str => "value",
    }
}

header! {
    /// A request that names one configuration key: 101 GET_KV_CONFIG, 102 DELETE_KV_CONFIG.
    KvRequest<'a> = "GetKVConfigRequestHeader, DeleteKVConfigRequestHeader" {
        /// Namespace.
        namespace: &'a str => "namespace",
        /// Key.
        key: &'a str => "key",
    }
}

header! {
    /// Response to 101 GET_KV_CONFIG.
    KvResponse<'a> = "GetKVConfigResponseHeader" {
        /// Value.
        value: Option<&'a str> => "value",
    }
}

header! {
    /// All keys of a namespace (219 GET_KVLIST_BY_NAMESPACE).
    KvListRequest<'a> = "GetKVListByNamespaceRequestHeader" {
        /// Namespace.
        namespace: &'a str => "namespace",
    }
}

header! {
    /// Topics of a cluster (224 GET_TOPICS_BY_CLUSTER).
    TopicsByClusterRequest<'a> = "GetTopicsByClusterRequestHeader" {
        /// The cluster name.
        cluster: &'a str => "cluster",
    }
}
