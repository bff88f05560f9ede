//! Parsing of frames into NameServer requests, with all validation that needs no route table.
//!
//! Parsing runs outside the task that owns the table, so that the JSON of ten thousand topics does not delay other
//! clients' route queries.

use std::collections::BTreeMap;
use std::time::Duration;

use mqcontainer_protocol::body::data_version::DataVersion;
use mqcontainer_protocol::body::operator_data::Replacement;
use mqcontainer_protocol::body::register::{RegisterBrokerBody, TopicChanges};
use mqcontainer_protocol::body::route::{QueueData, TopicRouteData};
use mqcontainer_protocol::codes::{language, own, request as code};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::headers::namesrv as header;
use mqcontainer_protocol::headers::topic_admin::TopicRequest;
use mqcontainer_protocol::networks::NetworkAddresses;
use mqcontainer_protocol::{json, topic_name};

use super::Error;
use super::settings;
use super::table::{Increment, Origin, Registration, UnitTopicFilter, WritePermission};

/// The header field that is "true" if the client wants only brokers of its own zone (`MixAll.ZONE_MODE`).
const ZONE_MODE: &str = "__ZONE_MODE";
/// The header field that names the client's zone (`MixAll.ZONE_NAME`).
const ZONE_NAME: &str = "__ZONE_NAME";

/// A request that the NameServer supports (`DefaultRequestProcessor`, `ClientRequestProcessor`).
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// GET_ROUTEINFO_BY_TOPIC (105).
    Route {
        /// The topic.
        topic: String,
        /// If set, the route omits the broker groups of other zones, except for groups that have no master.
        zone: Option<String>,
        /// Whether a group that is electing a master keeps its former one.
        keeps_former_masters: bool,
    },
    /// GET_BROKER_CLUSTER_INFO (106).
    Clusters {
        /// Whether to list the brokers that are no longer registered too.
        includes_missing: bool,
        /// Limits that list to the broker names that had this topic.
        topic: Option<String>,
    },
    /// FORGET_BROKER, with the broker name.
    ForgetBroker(String),
    /// FORGET_REPLICA.
    ForgetReplica {
        /// The broker name.
        name: String,
        /// The replica's address.
        address: String,
    },
    /// GET_BROKER_RECORD, with the broker name.
    BrokerRecord(String),
    /// CLEAR_DATA_HOLDER, with the broker name.
    ClearDataHolder(String),
    /// GET_OPERATOR_DATA.
    OperatorData,
    /// SET_OPERATOR_DATA.
    Replace(Replacement),
    /// A request sent by a broker.
    Broker(BrokerRequest),
    /// An admin request that lists or changes topics.
    Topics(TopicsRequest),
    /// A request that reads or changes the key-value configuration.
    KeyValue(KeyValueRequest),
    /// UPDATE_NAMESRV_CONFIG (318), with the new values by key.
    UpdateSettings(BTreeMap<String, String>),
    /// GET_NAMESRV_CONFIG (319).
    Settings,
}

impl Request {
    /// Returns whether the result is wrong while a running broker has not registered. What brokers need in order to
    /// start and register does not count.
    pub(crate) fn needs_all_brokers(&self) -> bool {
        match self {
            Request::Route { topic, .. } => !topic.starts_with(topic_name::SYNC_BROKER_MEMBER_PREFIX),
            Request::Topics(TopicsRequest::Register { .. } | TopicsRequest::Delete { .. })
            | Request::ForgetBroker(_)
            | Request::ForgetReplica { .. }
            | Request::BrokerRecord(_)
            | Request::ClearDataHolder(_)
            | Request::OperatorData
            | Request::Replace(_)
            | Request::Broker(_)
            | Request::KeyValue(_)
            | Request::UpdateSettings(_)
            | Request::Settings => false,
            Request::Clusters { .. } | Request::Topics(_) => true,
        }
    }
}

/// Requests of brokers.
#[derive(Clone, Debug, PartialEq)]
pub enum BrokerRequest {
    /// REGISTER_BROKER (103).
    Register(Box<Registration>),
    /// UNREGISTER_BROKER (104).
    Unregister(BrokerAddress),
    /// QUERY_DATA_VERSION (322), with the version of the broker's topic table.
    QueryVersion(BrokerAddress, DataVersion),
    /// BROKER_HEARTBEAT (904).
    Heartbeat(BrokerAddress),
    /// GET_BROKER_MEMBER_GROUP (901).
    Members {
        /// The cluster name, which is only echoed in the response.
        cluster: String,
        /// Broker name.
        name: String,
    },
}

/// Requests about topics.
#[derive(Clone, Debug, PartialEq)]
pub enum TopicsRequest {
    /// GET_ALL_TOPIC_LIST_FROM_NAMESERVER (206).
    All,
    /// GET_TOPICS_BY_CLUSTER (224).
    ByCluster(String),
    /// GET_SYSTEM_TOPIC_LIST_FROM_NS (304).
    System,
    /// GET_UNIT_TOPIC_LIST (311), GET_HAS_UNIT_SUB_TOPIC_LIST (312) or GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST (313), which
    /// select topics by their flags for RocketMQ's unit mode (multi-site deployments).
    ByUnit(UnitTopicFilter),
    /// REGISTER_TOPIC_IN_NAMESRV (217).
    Register {
        /// The topic.
        topic: String,
        /// The topic's queues, with one entry per broker name.
        queues: Vec<QueueData>,
    },
    /// DELETE_TOPIC_IN_NAMESRV (216).
    Delete {
        /// The topic.
        topic: String,
        /// The cluster to delete the topic from, or `None` for all clusters.
        cluster: Option<String>,
    },
    /// WIPE_WRITE_PERM_OF_BROKER (205) or ADD_WRITE_PERM_OF_BROKER (327).
    SetWritePermission {
        /// Broker name.
        broker: String,
        /// Whether to wipe or add the permission.
        permission: WritePermission,
    },
}

/// Requests about the key-value configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyValueRequest {
    /// PUT_KV_CONFIG (100).
    Put {
        /// Namespace.
        namespace: String,
        /// Key.
        key: String,
        /// Value.
        value: String,
    },
    /// GET_KV_CONFIG (101).
    Get {
        /// Namespace.
        namespace: String,
        /// Key.
        key: String,
    },
    /// DELETE_KV_CONFIG (102).
    Delete {
        /// Namespace.
        namespace: String,
        /// Key.
        key: String,
    },
    /// GET_KVLIST_BY_NAMESPACE (219).
    Namespace(String),
}

/// Identifies a broker in unregister (104), version query (322) and heartbeat (904) requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerAddress {
    /// `clusterName`.
    pub cluster: String,
    /// `brokerName`.
    pub name: String,
    /// `brokerAddr`.
    pub address: String,
}

/// Returns the broker name of a request that must stay in order with the registrations of that name.
#[must_use]
pub(crate) fn affected_broker_name(command: &Command) -> Option<&str> {
    match command.code {
        code::REGISTER_BROKER
        | code::UNREGISTER_BROKER
        | own::FORGET_BROKER
        | own::FORGET_REPLICA
        | own::CLEAR_DATA_HOLDER
        | code::WIPE_WRITE_PERM_OF_BROKER
        | code::ADD_WRITE_PERM_OF_BROKER => command.ext.get("brokerName"),
        _ => None,
    }
}

/// Returns whether the request deletes a topic's route.
#[must_use]
pub(crate) fn is_topic_deletion(command: &Command) -> bool {
    command.code == code::DELETE_TOPIC_IN_NAMESRV
}

/// Estimates the number of topics in a registration from the size of its body. Returns 0 for other requests.
#[must_use]
pub(crate) fn estimate_topic_count(command: &Command) -> usize {
    const JSON_BYTES_PER_TOPIC: usize = 180;
    const COMPRESSED_BYTES_PER_TOPIC: usize = 3;
    if command.code != code::REGISTER_BROKER {
        return 0;
    }
    let is_compressed = header::RegisterBrokerRequest::decode(&command.ext).is_ok_and(|header| header.compressed);
    command.body.len() / if is_compressed { COMPRESSED_BYTES_PER_TOPIC } else { JSON_BYTES_PER_TOPIC }
}

/// Parses a request.
///
/// # Errors
/// Fails on an unknown request code, a missing or malformed field, or a body that cannot be parsed or has a wrong
/// checksum.
pub fn parse(command: &Command) -> Result<Request, Error> {
    match command.code {
        code::GET_ROUTEINFO_BY_TOPIC => return parse_route(command),
        code::GET_BROKER_CLUSTER_INFO => {
            let header = header::MissingBrokersRequest::decode(&command.ext)?;
            let includes_missing = header.includes_missing == Some(true);
            return Ok(Request::Clusters { includes_missing, topic: header.topic.map(str::to_owned) });
        }
        own::FORGET_BROKER => return parse_broker_name(command).map(Request::ForgetBroker),
        own::FORGET_REPLICA => {
            let header = header::ForgetReplicaRequest::decode(&command.ext)?;
            let (name, address) = (header.broker_name.to_owned(), header.broker_address.to_owned());
            return Ok(Request::ForgetReplica { name, address });
        }
        own::GET_BROKER_RECORD => return parse_broker_name(command).map(Request::BrokerRecord),
        own::CLEAR_DATA_HOLDER => return parse_broker_name(command).map(Request::ClearDataHolder),
        own::GET_OPERATOR_DATA => return Ok(Request::OperatorData),
        own::SET_OPERATOR_DATA => return Ok(Request::Replace(json::from_request(&command.body.to_bytes())?)),
        code::UPDATE_NAMESRV_CONFIG => {
            return Ok(Request::UpdateSettings(settings::parse_properties(&command.body.to_bytes())?));
        }
        code::GET_NAMESRV_CONFIG => return Ok(Request::Settings),
        _ => {}
    }
    if let Some(request) = parse_broker(command)? {
        return Ok(Request::Broker(request));
    }
    if let Some(request) = parse_topics(command)? {
        return Ok(Request::Topics(request));
    }
    let request = parse_key_value(command)?.ok_or(Error::UnknownCode(command.code))?;
    Ok(Request::KeyValue(request))
}

/// Parses a broker request; returns `None` for other request codes.
fn parse_broker(command: &Command) -> Result<Option<BrokerRequest>, Error> {
    let ext = &command.ext;
    Ok(Some(match command.code {
        code::REGISTER_BROKER => BrokerRequest::Register(Box::new(parse_registration(command)?)),
        code::UNREGISTER_BROKER => BrokerRequest::Unregister(parse_broker_address(command)?),
        code::QUERY_DATA_VERSION => {
            BrokerRequest::QueryVersion(parse_broker_address(command)?, json::from_request(&command.body.to_bytes())?)
        }
        code::BROKER_HEARTBEAT => {
            let header = header::BrokerHeartbeatRequest::decode(ext)?;
            BrokerRequest::Heartbeat(BrokerAddress {
                cluster: header.cluster_name.to_owned(),
                name: header.broker_name.to_owned(),
                address: header.broker_address.to_owned(),
            })
        }
        code::GET_BROKER_MEMBER_GROUP => {
            let header = header::BrokerMemberGroupRequest::decode(ext)?;
            BrokerRequest::Members { cluster: header.cluster_name.to_owned(), name: header.broker_name.to_owned() }
        }
        _ => return Ok(None),
    }))
}

/// Parses a topic request; returns `None` for other request codes.
fn parse_topics(command: &Command) -> Result<Option<TopicsRequest>, Error> {
    let ext = &command.ext;
    Ok(Some(match command.code {
        code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => TopicsRequest::All,
        code::GET_SYSTEM_TOPIC_LIST_FROM_NS => TopicsRequest::System,
        code::GET_UNIT_TOPIC_LIST => TopicsRequest::ByUnit(UnitTopicFilter::Unit),
        code::GET_HAS_UNIT_SUB_TOPIC_LIST => TopicsRequest::ByUnit(UnitTopicFilter::Subscribed),
        code::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST => TopicsRequest::ByUnit(UnitTopicFilter::SubscribedNonUnit),
        code::GET_TOPICS_BY_CLUSTER => {
            TopicsRequest::ByCluster(header::TopicsByClusterRequest::decode(ext)?.cluster.to_owned())
        }
        code::REGISTER_TOPIC_IN_NAMESRV => {
            let topic = TopicRequest::decode(ext)?.topic.to_owned();
            let route: TopicRouteData = json::from_request(&command.body.to_bytes())?;
            TopicsRequest::Register { topic, queues: route.queue_datas }
        }
        code::DELETE_TOPIC_IN_NAMESRV => {
            let header = header::DeleteTopicRequest::decode(ext)?;
            let cluster = header.cluster_name.filter(|name| !name.is_empty()).map(str::to_owned);
            TopicsRequest::Delete { topic: header.topic.to_owned(), cluster }
        }
        code::WIPE_WRITE_PERM_OF_BROKER => parse_write_permission(command, WritePermission::Wipe)?,
        code::ADD_WRITE_PERM_OF_BROKER => parse_write_permission(command, WritePermission::Add)?,
        _ => return Ok(None),
    }))
}

/// Parses a key-value request; returns `None` for other request codes.
fn parse_key_value(command: &Command) -> Result<Option<KeyValueRequest>, Error> {
    let ext = &command.ext;
    let namespace_and_key =
        || header::KvRequest::decode(ext).map(|header| (header.namespace.to_owned(), header.key.to_owned()));
    Ok(Some(match command.code {
        code::PUT_KV_CONFIG => {
            let header = header::PutKvRequest::decode(ext)?;
            KeyValueRequest::Put {
                namespace: header.namespace.to_owned(),
                key: header.key.to_owned(),
                value: header.value.to_owned(),
            }
        }
        code::GET_KV_CONFIG => {
            let (namespace, key) = namespace_and_key()?;
            KeyValueRequest::Get { namespace, key }
        }
        code::DELETE_KV_CONFIG => {
            let (namespace, key) = namespace_and_key()?;
            KeyValueRequest::Delete { namespace, key }
        }
        code::GET_KVLIST_BY_NAMESPACE => {
            KeyValueRequest::Namespace(header::KvListRequest::decode(ext)?.namespace.to_owned())
        }
        _ => return Ok(None),
    }))
}

fn parse_route(command: &Command) -> Result<Request, Error> {
    let topic = header::RouteRequest::decode(&command.ext)?.topic.to_owned();
    let is_zone_mode = command.ext.get(ZONE_MODE).is_some_and(|mode| mode.eq_ignore_ascii_case("true"));
    let zone = command.ext.get(ZONE_NAME).filter(|name| is_zone_mode && !name.trim().is_empty());
    // The servers and tools of every mqcontainer release must see at once that a master is gone. A query that a Proxy
    // forwards keeps its client's language.
    let keeps_former_masters = command.language != language::RUST;
    Ok(Request::Route { topic, zone: zone.map(str::to_owned), keeps_former_masters })
}

fn parse_broker_name(command: &Command) -> Result<String, Error> {
    Ok(header::BrokerNameRequest::decode(&command.ext)?.broker_name.to_owned())
}

fn parse_broker_address(command: &Command) -> Result<BrokerAddress, Error> {
    let header = header::BrokerRequest::decode(&command.ext)?;
    Ok(BrokerAddress {
        cluster: header.cluster_name.to_owned(),
        name: header.broker_name.to_owned(),
        address: header.broker_address.to_owned(),
    })
}

fn parse_write_permission(command: &Command, permission: WritePermission) -> Result<TopicsRequest, Error> {
    let broker = parse_broker_name(command)?;
    Ok(TopicsRequest::SetWritePermission { broker, permission })
}

fn parse_registration(command: &Command) -> Result<Registration, Error> {
    let header = header::RegisterBrokerRequest::decode(&command.ext)?;
    let bytes = command.body.to_bytes();
    let crc = checksum(&bytes);
    if header.body_crc32 != 0 && header.body_crc32 != crc {
        return Err(Error::Checksum { expected: header.body_crc32, found: crc });
    }
    let (body, increment) = match header::TopicChangesRequest::decode(&command.ext)?.lists_changes {
        Some(true) => {
            let TopicChanges { base_version, changed, deleted, version } = json::from_java(&bytes)?;
            let mut body = RegisterBrokerBody::default();
            body.topic_config_serialize_wrapper.data_version = version;
            body.topic_config_serialize_wrapper.topic_config_table = changed;
            (body, Some(Increment { base_version, deleted }))
        }
        _ => (RegisterBrokerBody::decode(&bytes, header.compressed, command.version)?, None),
    };
    let topics = body.topic_config_serialize_wrapper;
    let timeout = header.heartbeat_timeout_millis;
    let network_addresses = header::NetworkAddressesRequest::decode(&command.ext)?.addresses.unwrap_or_default();
    let facts = header::ReplicaFactsRequest::decode(&command.ext)?;
    Ok(Registration {
        cluster: header.cluster_name.to_owned(),
        name: header.broker_name.to_owned(),
        id: header.broker_id,
        address: header.broker_address.to_owned(),
        ha_address: header.ha_server_address.to_owned(),
        network_addresses: NetworkAddresses::from_header(network_addresses)?,
        zone: header.zone_name.map(str::to_owned),
        heartbeat_timeout: timeout.map(|millis| Duration::from_millis(u64::try_from(millis).unwrap_or(0))),
        // Despite its name, this field is the broker's `enableSlaveActingMaster` setting, not its current role.
        acting_master: header.enable_acting_master,
        version: topics.data_version,
        topics: topics.topic_config_table,
        lists_all_topics: header::AllTopicsRequest::decode(&command.ext)?.lists_all_topics == Some(true),
        increment,
        mappings: topics.topic_queue_mapping_info_map,
        filter_servers: body.filter_server_list,
        // Java does not say so, but in Controller mode its state version is the master's epoch.
        uses_elections: facts.uses_elections.unwrap_or(topics.data_version.state_version > 0),
        holds_data: facts.holds_data == Some(true),
        was_slave: facts.was_slave == Some(true),
        generation: Generation::decode(&command.ext)?,
        origin: if facts.uses_elections.is_some() { Origin::Container } else { Origin::Other },
    })
}

/// Java's `UtilAll.crc32`: CRC-32 without its highest bit.
#[expect(clippy::cast_possible_wrap, reason = "the highest bit is cleared")]
fn checksum(bytes: &[u8]) -> i32 {
    (crc32fast::hash(bytes) & 0x7FFF_FFFF) as i32
}
