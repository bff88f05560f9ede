//! Classification of requests by what access control must still do after it has allowed them.
//!
//! A lane is a class of requests: send, fetch (pulls and POPs) or control. The `own` request codes exist only in
//! mqcontainer; `WATCH_TABLES` and `SYNC_USERS` are long polls of a slave to its master.

use mqcontainer_auth::audit::truncate_text;
use mqcontainer_protocol::codes::own;
use mqcontainer_protocol::codes::request::*;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::properties_text;
use mqcontainer_protocol::requests::{Lane, Port};

/// The message property that marks a request in request-reply messaging. The broker later pushes the reply to the
/// producer that sent the request.
const REPLY_TO_CLIENT: &str = "REPLY_TO_CLIENT";

/// Maximum size of a configuration update whose keys are listed in the audit log.
const AUDITED_UPDATE_BYTES_MAX: usize = 64 * 1024;

/// The follow-up that an allowed request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// Regular traffic of clients or cluster members, which needs no follow-up.
    Routine,
    /// A long poll. The response may come much later, and the sender must still be authorized then.
    Poll,
    /// A request after which the broker sends its own requests on this connection, such as a heartbeat. The sender must
    /// stay authorized while the connection is open.
    ClientRegistration,
    /// Everything else, which goes to the audit log.
    Admin,
}

impl RequestKind {
    pub(super) fn classify(port: Port, command: &Command) -> RequestKind {
        let lane = port.policy(command.code).map(|policy| policy.lane);
        match (port, command.code) {
            (Port::Broker, SEND_MESSAGE | SEND_MESSAGE_V2) if is_request_reply_send(command) => {
                RequestKind::ClientRegistration
            }
            (Port::Broker, HEART_BEAT | LITE_SUBSCRIPTION_CTL) => RequestKind::ClientRegistration,
            (Port::Broker, own::WATCH_TABLES | own::SYNC_USERS) => RequestKind::Poll,
            (Port::Broker, EXCHANGE_BROKER_HA_INFO) if is_ping(command) => RequestKind::Routine,
            _ if lane == Some(Lane::Fetch) => RequestKind::Poll,
            _ if lane == Some(Lane::Send) || is_routine(command.code) => RequestKind::Routine,
            _ => RequestKind::Admin,
        }
    }
}

/// Returns whether an EXCHANGE_BROKER_HA_INFO request changes nothing. Replicas in Controller mode ping each other so.
fn is_ping(command: &Command) -> bool {
    ["masterHaAddress", "masterAddress", "masterFlushOffset", "masterEpoch"]
        .iter()
        .all(|field| command.ext.get(field).is_none())
}

fn is_request_reply_send(command: &Command) -> bool {
    // SEND_MESSAGE_V2 abbreviates the header field `properties` to `i`.
    let properties = command.ext.get("i").or_else(|| command.ext.get("properties"));
    properties.is_some_and(|properties| properties.contains(REPLY_TO_CLIENT))
}

/// Returns whether clients or cluster members send this control request routinely, without any action of an operator.
fn is_routine(code: i32) -> bool {
    matches!(
        code,
        // Clients to brokers
        QUERY_CONSUMER_OFFSET
            | UPDATE_CONSUMER_OFFSET
            | LOCK_BATCH_MQ
            | UNLOCK_BATCH_MQ
            | UNREGISTER_CLIENT
            | CHECK_CLIENT_CONFIG
            | GET_CONSUMER_LIST_BY_GROUP
            | ACK_MESSAGE
            | BATCH_ACK_MESSAGE
            | CHANGE_MESSAGE_INVISIBLETIME
            | QUERY_ASSIGNMENT
            | SEARCH_OFFSET_BY_TIMESTAMP
            | GET_MAX_OFFSET
            | GET_MIN_OFFSET
            // A former master to its successor, for each client
            | own::OPEN_RELAY
            // A broker to the others, for a reply message
            | own::FIND_REQUESTER
            // Clients and brokers to NameServers and Controllers
            | GET_ROUTEINFO_BY_TOPIC
            | GET_BROKER_CLUSTER_INFO
            | QUERY_DATA_VERSION
            | BROKER_HEARTBEAT
            | GET_BROKER_MEMBER_GROUP
            | own::GET_BROKER_RECORD
            | CONTROLLER_GET_REPLICA_INFO
            | CONTROLLER_GET_METADATA_INFO
            // `mqcontainer reload` and `mqcontainer maintenance`, while they wait
            | own::GET_RELOAD
            | own::GET_MAINTENANCE
    )
}

/// Header fields that say what an admin request concerns, each with its prefix in the audit log. None holds a secret.
const AFFECTED_NAME_FIELDS: [(&str, &str); 8] = [
    ("username", "User:"),
    ("subject", ""),
    ("resource", ""),
    ("topic", "Topic:"),
    ("brokerName", "Broker:"),
    ("configPath", "File:"),
    ("namespace", "Namespace:"),
    ("key", "Key:"),
];

/// Returns the names that an admin request mentions (users, topics, configuration keys and so on). Its audit record
/// lists them in addition to the resources on which the request needs rights.
pub(super) fn affected_names(command: &Command) -> Vec<String> {
    let prefixed_name = |(field, prefix): &(&str, &str)| {
        command
            .ext
            .get(field)
            .filter(|value| !value.is_empty())
            .map(|value| format!("{prefix}{}", truncate_text(value)))
    };
    let mut names: Vec<String> = AFFECTED_NAME_FIELDS.iter().filter_map(prefixed_name).collect();
    let is_update = matches!(command.code, UPDATE_BROKER_CONFIG | UPDATE_NAMESRV_CONFIG | UPDATE_CONTROLLER_CONFIG);
    if is_update && command.body.len() <= AUDITED_UPDATE_BYTES_MAX {
        let pairs = properties_text::parse(&String::from_utf8_lossy(&command.body.to_bytes())).unwrap_or_default();
        // Values are omitted, because they may be secrets.
        names.extend(pairs.into_iter().map(|(key, _)| format!("Key:{key}")));
    }
    names
}
