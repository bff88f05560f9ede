//! Encoding of a broker's requests to a NameServer and parsing of their responses. A broker's group consists of the
//! brokers that share its broker name. Legacy requests are those that NameServers before 5.0 also support
//! (`compatibleWithOldNameSrv`).

use bytes::Bytes;
use mqcontainer_env::Computation;
use mqcontainer_protocol::body::data_version::DataVersion;
use mqcontainer_protocol::body::oversized::BODY_BYTES_MAX;
use mqcontainer_protocol::body::register::INFLATED_MAX;
use mqcontainer_protocol::body::route::{BrokerMemberGroupBody, TopicRouteData};
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::frame::MAX_FRAME;
use mqcontainer_protocol::headers::namesrv::{
    AllTopicsRequest, BrokerHeartbeatRequest, BrokerMemberGroupRequest, BrokerRequest, DrainedResponse,
    KnownNetworksResponse, NetworkAddressesRequest, QueryDataVersionResponse, RegisterBrokerRequest,
    RegisterBrokerResponse, ReplicaFactsRequest, SecondMasterResponse, TopicChangesRequest, TopicChangesResponse,
    route_query,
};
use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity};
use mqcontainer_protocol::record::body_crc;
use mqcontainer_protocol::{json, topic_name};

use super::plan::{Call, CallKind, Outcome};
use super::{ActingMasterOptions, DuplicateMaster, Registration};
use crate::tables::metadata::snapshot::RegisteredTopics;
use crate::{MasterAddresses, Members};

/// The body of a registration, ready to be sent to every NameServer, with its checksum.
#[derive(Clone, Debug, Default)]
pub struct EncodedBody {
    bytes: Bytes,
    crc32: i32,
    is_compressed: bool,
    lists_changes: bool,
}

impl EncodedBody {
    /// Encodes the body of a registration, replacing its topic table with `topics` if that is given.
    ///
    /// The body is compressed only if it would exceed a frame, because the compressed form lacks `topicSysFlag`. It is
    /// never split, because a NameServer with `deleteTopicWithBrokerRegistration` would keep only the last part.
    ///
    /// # Errors
    /// The body is too large even when compressed. The text is meant for the operator.
    pub fn new(registration: &Registration, topics: Option<&RegisteredTopics>) -> Result<EncodedBody, String> {
        let mut body = registration.body.clone();
        if let Some(topics) = topics {
            body.topic_config_serialize_wrapper.topic_config_table = topics.to_table().topic_config_table;
        }
        let json = body.encode();
        if json.len() <= BODY_BYTES_MAX {
            return Ok(EncodedBody::with_checksum(json, false));
        }
        match body.encode_compressed() {
            Ok(compressed) if compressed.len() <= BODY_BYTES_MAX => Ok(EncodedBody::with_checksum(compressed, true)),
            _ => Err(format!(
                "its {} topics exceed the size limit of a registration, which is {} MiB before compression and {} MiB \
                 after it (Java: com.rocketmq.remoting.frameMaxLength) and cannot be raised; delete topics or their \
                 attributes, or move topics to another broker",
                body.topic_config_serialize_wrapper.topic_config_table.len(),
                INFLATED_MAX >> 20,
                MAX_FRAME >> 20,
            )),
        }
    }

    fn with_checksum(bytes: Vec<u8>, is_compressed: bool) -> EncodedBody {
        let crc32 = body_crc(&bytes).cast_signed();
        EncodedBody { bytes: bytes.into(), crc32, is_compressed, lists_changes: false }
    }
}

/// Builds and signs a call's request. Only a registration uses `body`.
pub fn command(call: &Call, body: &EncodedBody) -> Command {
    let registration = &call.payload.registration;
    let mut command = match call.kind {
        CallKind::Register => register_request(call, body),
        CallKind::Query => data_version_request(registration),
        CallKind::Unregister => broker_request(request::UNREGISTER_BROKER, registration),
        // An old NameServer lacks BROKER_HEARTBEAT, but treats a data version query as a heartbeat (Java:
        // `sendHeartbeatViaDataVersion`).
        CallKind::Heartbeat if uses_legacy_requests(registration) => data_version_request(registration),
        CallKind::Heartbeat => heartbeat_request(registration),
        CallKind::Members => members_request(registration),
    };
    if let Some(credentials) = &registration.credentials {
        credentials.sign(&mut command);
    }
    command
}

/// Returns the computation of a call's request, if that is a registration with only the changed topics.
pub fn changes_command(call: &Call) -> Option<Computation<Command>> {
    let changes = call.payload.topics.as_ref()?.changes_since(call.base.as_ref()?.topics.as_ref()?)?;
    let call = call.clone();
    Some(Computation::new(changes.changed.len(), move || {
        let body = EncodedBody { lists_changes: true, ..EncodedBody::with_checksum(json::to_java(&changes), false) };
        command(&call, &body)
    }))
}

/// Returns whether a NameServer has applied a registration, and would accept only the changes in the next one.
pub fn accepts_changes(response: &Command) -> bool {
    TopicChangesResponse::decode(&response.ext).is_ok_and(|header| header.accepts_changes == Some(true))
}

/// Like [`parse_response`], but changes that the NameServer has not applied make all topics due at once.
pub fn outcome(call: &Call, response: &Command) -> Outcome {
    match call.base.is_some() && !accepts_changes(response) {
        true => Outcome::VersionCompared { differs: true },
        false => parse_response(call.kind, &call.payload.registration, response),
    }
}

/// Builds QUERY_DATA_VERSION, which checks whether the NameServer has the broker's current topics.
fn data_version_request(registration: &Registration) -> Command {
    let version = &registration.body.topic_config_serialize_wrapper.data_version;
    Command { body: json::to_java(version).into(), ..broker_request(request::QUERY_DATA_VERSION, registration) }
}

fn heartbeat_request(registration: &Registration) -> Command {
    let mut command = Command { code: request::BROKER_HEARTBEAT, ..Command::default() };
    let header = BrokerHeartbeatRequest {
        cluster_name: &registration.identity.cluster,
        broker_address: &registration.address,
        broker_name: &registration.identity.name,
        broker_id: Some(registration.id),
        epoch: None,
        max_offset: None,
        confirm_offset: None,
        heartbeat_timeout_millis: heartbeat_timeout_millis(registration),
        election_priority: None,
    };
    header.encode(&mut command.ext);
    command
}

/// Builds the query for the members of the broker's group, the brokers that share its broker name (Java:
/// `BrokerOuterAPI.syncBrokerMemberGroup`).
fn members_request(registration: &Registration) -> Command {
    let identity = &registration.identity;
    if uses_legacy_requests(registration) {
        return route_query(&format!("{}{}", topic_name::SYNC_BROKER_MEMBER_PREFIX, identity.name));
    }
    let mut command = Command { code: request::GET_BROKER_MEMBER_GROUP, ..Command::default() };
    BrokerMemberGroupRequest { cluster_name: &identity.cluster, broker_name: &identity.name }.encode(&mut command.ext);
    command
}

fn uses_legacy_requests(registration: &Registration) -> bool {
    registration.acting_master.is_some_and(|options| options.uses_legacy_requests)
}

fn register_request(call: &Call, body: &EncodedBody) -> Command {
    let registration = &call.payload.registration;
    let mut command = Command { code: request::REGISTER_BROKER, body: body.bytes.clone().into(), ..Command::default() };
    let header = RegisterBrokerRequest {
        broker_name: &registration.identity.name,
        broker_address: &registration.address,
        cluster_name: &registration.identity.cluster,
        ha_server_address: &registration.ha_address,
        broker_id: registration.id,
        heartbeat_timeout_millis: heartbeat_timeout_millis(registration),
        enable_acting_master: Some(registration.acting_master.is_some()),
        compressed: body.is_compressed,
        body_crc32: body.crc32,
        zone_name: registration.zone.as_deref(),
    };
    header.encode(&mut command.ext);
    match body.lists_changes {
        true => TopicChangesRequest { lists_changes: Some(true) }.encode(&mut command.ext),
        false => AllTopicsRequest { lists_all_topics: Some(true) }.encode(&mut command.ext),
    }
    ReplicaFactsRequest {
        uses_elections: Some(registration.uses_elections),
        holds_data: Some(registration.holds_data),
        was_slave: call.was_slave.then_some(true),
    }
    .encode(&mut command.ext);
    registration.generation.encode(&mut command.ext);
    if !registration.network_addresses.is_empty() {
        let addresses = registration.network_addresses.to_string();
        NetworkAddressesRequest { addresses: Some(&addresses) }.encode(&mut command.ext);
    }
    command
}

/// A broker can advertise an extra address for each named client network. Returns the names that the NameServer does
/// not define, according to its `response` to a successful registration. If the NameServer does not support client
/// networks, all names are returned.
pub fn undefined_networks(registration: &Registration, response: &Command) -> Vec<String> {
    let known = KnownNetworksResponse::decode(&response.ext).ok().and_then(|header| header.names).unwrap_or_default();
    let names = registration.network_addresses.names();
    names.filter(|name| known.split(';').all(|known| known != *name)).map(str::to_owned).collect()
}

/// Returns whether the NameServer keeps producers away from the broker, if `response` can tell.
pub fn is_drained(kind: CallKind, response: &Command) -> Option<bool> {
    let can_tell = matches!(kind, CallKind::Register | CallKind::Query) && response.code == response::SUCCESS;
    can_tell.then(|| DrainedResponse::decode(&response.ext).is_ok_and(|header| header.is_drained == Some(true)))
}

fn broker_request(code: i32, registration: &Registration) -> Command {
    let mut command = Command { code, ..Command::default() };
    let header = BrokerRequest {
        broker_name: &registration.identity.name,
        broker_address: &registration.address,
        cluster_name: &registration.identity.cluster,
        broker_id: registration.id,
    };
    header.encode(&mut command.ext);
    command
}

/// Returns the heartbeat timeout (`brokerNotActiveTimeoutMillis`) in milliseconds. Returns `None` for a broker that
/// sends no heartbeats, so that the NameServer's default of 120 s applies.
fn heartbeat_timeout_millis(registration: &Registration) -> Option<i64> {
    let millis =
        |options: ActingMasterOptions| i64::try_from(options.not_active_timeout.as_millis()).unwrap_or(i64::MAX);
    registration.acting_master.map(millis)
}

/// Converts a NameServer's response into an outcome.
pub fn parse_response(kind: CallKind, registration: &Registration, response: &Command) -> Outcome {
    // An old NameServer lists the group as the route of a special topic. If that topic does not exist, no member has
    // registered yet.
    if kind == CallKind::Members && response.code == response::TOPIC_NOT_EXIST && uses_legacy_requests(registration) {
        return Outcome::Members(Members::default());
    }
    if response.code != response::SUCCESS {
        let error = format!("code {}: {}", response.code, response.remark.as_deref().unwrap_or("no remark"));
        // A NameServer that refuses a second master for a broker name returns the address of the live one.
        let is_duplicate = kind == CallKind::Register
            && registration.id == BrokerId::MASTER
            && master_from_response(response).is_some();
        if !is_duplicate {
            return Outcome::Failed(error);
        }
        let has_shorter_log =
            SecondMasterResponse::decode(&response.ext).is_ok_and(|header| header.has_less == Some(true));
        return Outcome::DuplicateMaster(DuplicateMaster { reason: error, has_shorter_log });
    }
    match kind {
        CallKind::Register => return master_from_response(response).map_or(Outcome::Done, Outcome::SlaveRegistered),
        CallKind::Heartbeat | CallKind::Unregister => return Outcome::Done,
        CallKind::Members => return parse_members(registration, &response.body.to_bytes()),
        CallKind::Query => {}
    }
    let changed = QueryDataVersionResponse::decode(&response.ext).map_or(true, |header| header.changed);
    let body = response.body.to_bytes();
    let name_server_version = (!body.is_empty()).then(|| json::from_java::<DataVersion>(&body));
    let local_version = &registration.body.topic_config_serialize_wrapper.data_version;
    // Java 4.9 responds without a body for an unknown broker, and may report "unchanged" with a version that differs
    // from this broker's.
    let differs = matches!(name_server_version, Some(Ok(version)) if version != *local_version);
    Outcome::VersionCompared { differs: changed || differs }
}

/// Extracts the master's addresses from a registration response.
fn master_from_response(response: &Command) -> Option<MasterAddresses> {
    let header = RegisterBrokerResponse::decode(&response.ext).ok()?;
    let non_empty = |address: Option<&str>| address.filter(|text| !text.is_empty()).map(str::to_owned);
    let address = non_empty(header.master_address)?;
    Some(MasterAddresses { address: Some(address), ha_address: non_empty(header.ha_server_address), local_link: None })
}

/// Parses the members from the response to GET_BROKER_MEMBER_GROUP or GET_ROUTEINFO_BY_TOPIC, ignoring a group of the
/// same name in another cluster.
fn parse_members(registration: &Registration, body: &[u8]) -> Outcome {
    let BrokerIdentity { cluster, name, .. } = &registration.identity;
    let addresses = if uses_legacy_requests(registration) {
        json::from_java::<TopicRouteData>(body).map(|route| {
            let group =
                route.broker_datas.into_iter().find(|data| data.broker_name == *name && data.cluster == *cluster);
            group.map(|group| group.broker_addrs).unwrap_or_default()
        })
    } else {
        json::from_java::<BrokerMemberGroupBody>(body).map(|body| body.broker_member_group.broker_addrs)
    };
    match addresses {
        Ok(addresses) => {
            Outcome::Members(Members(addresses.into_iter().map(|(id, address)| (BrokerId(id), address)).collect()))
        }
        Err(error) => Outcome::Failed(format!("its list of members cannot be read: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::registration::plan::RegistrationPayload;
    use mqcontainer_protocol::body::register::RegisterBrokerBody;

    fn registration(uses_legacy_requests: bool) -> Registration {
        let options = ActingMasterOptions {
            is_pre_online: false,
            heartbeat_interval: Duration::from_secs(1),
            not_active_timeout: Duration::from_secs(10),
            member_query_interval: Duration::from_secs(1),
            uses_legacy_requests,
        };
        Registration {
            identity: BrokerIdentity { cluster: "c".into(), name: "a".into(), id: BrokerId(1) },
            id: BrokerId(1),
            address: "h:1".into(),
            ha_address: "h:2".into(),
            network_addresses: Default::default(),
            zone: None,
            acting_master: Some(options),
            uses_elections: false,
            holds_data: false,
            generation: Default::default(),
            period: Duration::from_secs(30),
            timeout: Duration::from_secs(24),
            force_register: true,
            credentials: None,
            body: RegisterBrokerBody::default(),
        }
    }

    fn command_of(kind: CallKind, registration: Registration) -> Command {
        let body = EncodedBody::new(&registration, None).unwrap();
        let payload = Arc::new(RegistrationPayload { registration, topics: None, body: Default::default() });
        command(&Call { server: String::new(), payload, kind, base: None, was_slave: false }, &body)
    }

    #[test]
    fn heartbeats_and_member_queries_match_the_name_server_version() {
        // The request codes are 103 REGISTER_BROKER, 105 GET_ROUTEINFO_BY_TOPIC, 322 QUERY_DATA_VERSION, 901
        // GET_BROKER_MEMBER_GROUP and 904 BROKER_HEARTBEAT.
        let check = |kind, uses_legacy_requests, code, fields: &[(&str, &str)], has_body| {
            let command = command_of(kind, registration(uses_legacy_requests));
            let mut actual: Vec<_> = command.ext.iter().collect();
            actual.sort_unstable();
            let actual: Vec<_> = actual.into_iter().filter(|(name, _)| *name != "bodyCrc32").collect();
            assert_eq!((command.code, &actual[..], !command.body.to_bytes().is_empty()), (code, fields, has_body));
        };
        let broker_request = [("brokerAddr", "h:1"), ("brokerId", "1"), ("brokerName", "a"), ("clusterName", "c")];
        let with_field = |name, value| {
            let mut fields = [&broker_request[..], &[(name, value)]].concat();
            fields.sort_unstable();
            fields
        };
        check(CallKind::Heartbeat, true, 322, &broker_request, true);
        check(CallKind::Heartbeat, false, 904, &with_field("heartbeatTimeoutMills", "10000"), false);
        check(CallKind::Members, false, 901, &[("brokerName", "a"), ("clusterName", "c")], false);
        let topic = [("acceptStandardJsonOnly", "true"), ("topic", "rmq_sys_SYNC_BROKER_MEMBER_a")];
        check(CallKind::Members, true, 105, &topic, false);
        let mut register = with_field("heartbeatTimeoutMillis", "10000");
        register.extend([("compressed", "false"), ("enableActingMaster", "true"), ("haServerAddr", "h:2")]);
        register.extend([("listsAllTopics", "true"), ("usesElections", "false"), ("holdsData", "false")]);
        register.sort_unstable();
        check(CallKind::Register, true, 103, &register, true);
    }

    #[test]
    fn requests_carry_the_current_broker_id_instead_of_the_configured_one() {
        let check = |id: i64| {
            for kind in [CallKind::Register, CallKind::Query, CallKind::Heartbeat, CallKind::Unregister] {
                let command = command_of(kind, Registration { id: BrokerId(id), ..registration(true) });
                let found = command.ext.iter().find(|(name, _)| *name == "brokerId");
                assert_eq!(found, Some(("brokerId", id.to_string().as_str())), "{kind:?}");
            }
        };
        check(0);
        check(3);
    }

    #[test]
    fn member_response_is_parsed_into_members_or_an_error() {
        // Response code 0 is SUCCESS and 17 is TOPIC_NOT_EXIST. `expected` holds the members' broker ids.
        let check = |uses_legacy_requests, code, body: &'static str, expected: Result<&[i64], &str>| {
            let response = Command { code, body: Bytes::from_static(body.as_bytes()).into(), ..Command::default() };
            let members = |ids: &[i64]| Members(ids.iter().map(|id| (BrokerId(*id), format!("h{id}:1"))).collect());
            let expected = match expected {
                Ok(ids) => Outcome::Members(members(ids)),
                Err(error) => Outcome::Failed(error.to_owned()),
            };
            assert_eq!(parse_response(CallKind::Members, &registration(uses_legacy_requests), &response), expected);
        };
        let group = r#"{"brokerMemberGroup":{"brokerAddrs":{0:"h0:1",2:"h2:1"},"brokerName":"a","cluster":"c"}}"#;
        check(false, 0, group, Ok(&[0, 2]));
        check(false, 17, "", Err("code 17: no remark"));
        // An old NameServer knows the group through a special topic, which the first member registers.
        let route = r#"{"brokerDatas":[{"brokerAddrs":{"5":"h5:1"},"brokerName":"a","cluster":"other"},
            {"brokerAddrs":{0:"h0:1",1:"h1:1"},"brokerName":"a","cluster":"c"}],"queueDatas":[]}"#;
        check(true, 0, route, Ok(&[0, 1]));
        check(true, 17, "", Ok(&[]));
        check(true, 0, r#"{"brokerDatas":[]}"#, Ok(&[]));
    }
}
