//! What is served here: by port and code, what a request competes with, and what its server needs for it.
//!
//! Admission takes lanes from here, and a broker that joins its group, copies another one or does not lead refuses what [`Requirement`] more than it
//! has. A new request is a line here and one in its port's handler; `tests/integration/container/requests.rs` sends every code to every port and finds
//! out who forgot either. A code without a line is answered with `REQUEST_CODE_NOT_SUPPORTED`, in Java's words.

use super::codes::own;
use super::codes::request::*;

/// Whose port a request comes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Port {
    /// One of a broker's two.
    Broker,
    /// The NameServer's.
    NameServer,
    /// One of the container's own two.
    Container,
    /// The Controller's.
    Controller,
}

/// What a request competes with. Each lane has its own limits, so sends never starve heartbeats or administration, and
/// held long polls never starve sends. Java separates them by thread pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Sending, in all its forms (Java: `sendMessageExecutor` and its relatives).
    Send,
    /// Fetching, including held long polls (Java: `pullMessageExecutor` and its relatives).
    Fetch,
    /// Everything else: heartbeats, offsets, locks, queries, administration.
    Control,
}

impl Lane {
    /// All lanes.
    pub const ALL: [Lane; 3] = [Lane::Send, Lane::Fetch, Lane::Control];

    /// The word for remarks and metric labels.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Lane::Send => "send",
            Lane::Fetch => "fetch",
            Lane::Control => "control",
        }
    }
}

/// What a broker needs to do what it is asked for, and who has that.
///
/// ```text
///            joins its group    slave                  member of a DLedger group
/// Write      no                 no                     who leads
/// GiveBack   no                 asks another master    who leads
/// Lock       no                 yes                    who leads
/// Tables     yes                no                     who leads
/// Rewind     yes                no                     who leads: all others are slaves
/// Read       no                 `slaveReadEnable`      as any broker
/// Position   no                 yes                    who has the position, or knows the ends
/// Ends       yes                yes                    who knows them; others wait until they do
/// Online     no                 yes                    yes
/// Source     not as a master    yes                    yes
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Requirement {
    /// Nothing: any broker says what it knows.
    Nothing,
    /// A log that takes new messages.
    Write,
    /// A log that takes a message again which a consumer gives back.
    GiveBack,
    /// To be the one that all consumers ask for a queue.
    Lock,
    /// Say over topics and groups.
    Tables,
    /// Say over the positions of a whole group.
    Rewind,
    /// Messages for consumers.
    Read,
    /// The newest position of a consumer, or where a new one begins.
    Position,
    /// To know where queues begin and end.
    Ends,
    /// To take part in its group: what it is told now must not be forgotten.
    Online,
    /// Tables that others may copy.
    Source,
}

/// On what terms a request is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequestPolicy {
    /// What it competes with.
    pub lane: Lane,
    /// What its server needs for it.
    pub needs: Requirement,
}

/// Of a code that nobody serves: it is only refused.
impl Default for RequestPolicy {
    fn default() -> RequestPolicy {
        RequestPolicy { lane: Lane::Control, needs: Requirement::Nothing }
    }
}

impl Port {
    /// All ports.
    pub const ALL: [Port; 4] = [Port::Broker, Port::NameServer, Port::Container, Port::Controller];

    /// On what terms a request is served at this port; `None` when it is not.
    #[must_use]
    pub fn policy(self, code: i32) -> Option<RequestPolicy> {
        match self {
            Port::Broker => broker(code),
            Port::NameServer => name_server(code),
            Port::Container => container(code),
            Port::Controller => controller(code),
        }
    }
}

/// One port's lines as a function; a code listed twice would not compile. A line without columns has [`RequestPolicy::default`].
macro_rules! table {
    ($(#[$doc:meta])* $port:ident { $($code:path $(| $lane:ident | $needs:ident)?;)* }) => {
        $(#[$doc])*
        #[deny(unreachable_patterns)]
        fn $port(code: i32) -> Option<RequestPolicy> {
            match code {
                $($code => Some(RequestPolicy { $(lane: Lane::$lane, needs: Requirement::$needs,)? ..RequestPolicy::default() }),)*
                _ => None,
            }
        }
    };
}

table! {
    /// Java: `BrokerController.registerProcessor`, `AdminBrokerProcessor`.
    broker {
        // Producers and consumers
        SEND_MESSAGE                             | Send    | Write;
        SEND_MESSAGE_V2                          | Send    | Write;
        SEND_BATCH_MESSAGE                       | Send    | Write;
        END_TRANSACTION                          | Send    | Write;
        RECALL_MESSAGE                           | Send    | Write;
        SEND_REPLY_MESSAGE                       | Send    | Write;
        SEND_REPLY_MESSAGE_V2                    | Send    | Write;
        CONSUMER_SEND_MSG_BACK                   | Send    | GiveBack;
        PULL_MESSAGE                             | Fetch   | Read;
        LITE_PULL_MESSAGE                        | Fetch   | Read;
        QUERY_CONSUMER_OFFSET                    | Control | Position;
        UPDATE_CONSUMER_OFFSET                   | Control | Online;
        LOCK_BATCH_MQ                            | Control | Lock;
        UNLOCK_BATCH_MQ                          | Control | Online;
        HEART_BEAT                               | Control | Nothing;
        UNREGISTER_CLIENT                        | Control | Nothing;
        CHECK_CLIENT_CONFIG                      | Control | Nothing;
        GET_CONSUMER_LIST_BY_GROUP               | Control | Nothing;

        // POP; acks have another lane than polls
        POP_MESSAGE                              | Fetch   | Lock;
        PEEK_MESSAGE                             | Fetch   | Lock;
        NOTIFICATION                             | Fetch   | Lock;
        ACK_MESSAGE                              | Control | Lock;
        BATCH_ACK_MESSAGE                        | Control | Lock;
        CHANGE_MESSAGE_INVISIBLETIME             | Control | Lock;
        QUERY_ASSIGNMENT                         | Control | Nothing;
        SET_MESSAGE_REQUEST_MODE                 | Control | Tables;
        POLLING_INFO                             | Control | Lock;

        // Messages and queues
        QUERY_MESSAGE                            | Control | Nothing;
        VIEW_MESSAGE_BY_ID                       | Control | Nothing;
        GET_EARLIEST_MSG_STORETIME               | Control | Nothing;
        SEARCH_OFFSET_BY_TIMESTAMP               | Control | Ends;
        GET_MAX_OFFSET                           | Control | Ends;
        GET_MIN_OFFSET                           | Control | Ends;
        RESUME_CHECK_HALF_MESSAGE                | Control | Write;
        QUERY_CONSUME_QUEUE                      | Control | Nothing;

        // Topics
        UPDATE_AND_CREATE_TOPIC                  | Control | Tables;
        UPDATE_AND_CREATE_TOPIC_LIST             | Control | Tables;
        DELETE_TOPIC_IN_BROKER                   | Control | Tables;
        CLEAN_UNUSED_TOPIC                       | Control | Tables;
        GET_TOPIC_CONFIG                         | Control | Nothing;
        GET_TOPIC_STATS_INFO                     | Control | Nothing;
        GET_SYSTEM_TOPIC_LIST_FROM_BROKER        | Control | Nothing;
        QUERY_TOPIC_CONSUME_BY_WHO               | Control | Nothing;

        // Lite topics
        POP_LITE_MESSAGE                         | Fetch   | Lock;
        LITE_SUBSCRIPTION_CTL                    | Control | Lock;
        GET_BROKER_LITE_INFO                     | Control | Nothing;
        GET_PARENT_TOPIC_INFO                    | Control | Nothing;
        GET_LITE_TOPIC_INFO                      | Control | Nothing;
        GET_LITE_CLIENT_INFO                     | Control | Nothing;
        GET_LITE_GROUP_INFO                      | Control | Nothing;
        TRIGGER_LITE_DISPATCH                    | Control | Nothing;

        // Groups and clients
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP      | Control | Tables;
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST | Control | Tables;
        DELETE_SUBSCRIPTIONGROUP                 | Control | Tables;
        UPDATE_AND_GET_GROUP_FORBIDDEN           | Control | Tables;
        INVOKE_BROKER_TO_RESET_OFFSET            | Control | Rewind;
        CLONE_GROUP_OFFSET                       | Control | Rewind;
        GET_SUBSCRIPTIONGROUP_CONFIG             | Control | Nothing;
        GET_CONSUME_STATS                        | Control | Nothing;
        GET_BROKER_CONSUME_STATS                 | Control | Nothing;
        QUERY_CONSUME_TIME_SPAN                  | Control | Nothing;
        QUERY_CORRECTION_OFFSET                  | Control | Nothing;
        QUERY_TOPICS_BY_CONSUMER                 | Control | Nothing;
        QUERY_SUBSCRIPTION_BY_CONSUMER           | Control | Nothing;
        GET_CONSUMER_CONNECTION_LIST             | Control | Nothing;
        GET_PRODUCER_CONNECTION_LIST             | Control | Nothing;
        GET_ALL_PRODUCER_INFO                    | Control | Nothing;
        GET_CONSUMER_RUNNING_INFO                | Control | Nothing;
        INVOKE_BROKER_TO_GET_CONSUMER_STATUS     | Control | Nothing;
        CONSUME_MESSAGE_DIRECTLY                 | Control | Nothing;

        // The broker itself
        UPDATE_BROKER_CONFIG                     | Control | Nothing;
        GET_BROKER_CONFIG                        | Control | Nothing;
        GET_BROKER_RUNTIME_INFO                  | Control | Nothing;
        VIEW_BROKER_STATS_DATA                   | Control | Nothing;
        CLEAN_EXPIRED_CONSUMEQUEUE               | Control | Nothing;
        DELETE_EXPIRED_COMMITLOG                 | Control | Nothing;

        // Other brokers of its name, and the NameServer
        GET_ALL_TOPIC_CONFIG                     | Control | Source;
        GET_ALL_SUBSCRIPTIONGROUP_CONFIG         | Control | Source;
        GET_ALL_CONSUMER_OFFSET                  | Control | Source;
        GET_ALL_DELAY_OFFSET                     | Control | Source;
        own::WATCH_TABLES                        | Control | Source;
        own::QUEUE_ENDS                          | Control | Source;
        own::STEP_DOWN                           | Control | Nothing;
        GET_ALL_MESSAGE_REQUEST_MODE             | Control | Nothing;
        GET_TIMER_CHECK_POINT                    | Control | Nothing;
        GET_TIMER_METRICS                        | Control | Nothing;
        NOTIFY_MIN_BROKER_ID_CHANGE              | Control | Nothing;
        EXCHANGE_BROKER_HA_INFO                  | Control | Nothing;
        GET_BROKER_HA_STATUS                     | Control | Nothing;
        RESET_MASTER_FLUSH_OFFSET                | Control | Nothing;
        GET_BROKER_EPOCH_CACHE                   | Control | Nothing;
        NOTIFY_BROKER_ROLE_CHANGED               | Control | Nothing;
    }
}

table! {
    /// Java: `DefaultRequestProcessor`, `ClientRequestProcessor`.
    name_server {
        // Clients and tools
        GET_ROUTEINFO_BY_TOPIC;
        GET_BROKER_CLUSTER_INFO;
        GET_ALL_TOPIC_LIST_FROM_NAMESERVER;
        GET_SYSTEM_TOPIC_LIST_FROM_NS;
        GET_TOPICS_BY_CLUSTER;
        GET_UNIT_TOPIC_LIST;
        GET_HAS_UNIT_SUB_TOPIC_LIST;
        GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST;
        DELETE_TOPIC_IN_NAMESRV;
        WIPE_WRITE_PERM_OF_BROKER;
        ADD_WRITE_PERM_OF_BROKER;
        PUT_KV_CONFIG;
        GET_KV_CONFIG;
        DELETE_KV_CONFIG;
        GET_KVLIST_BY_NAMESPACE;
        UPDATE_NAMESRV_CONFIG;
        GET_NAMESRV_CONFIG;

        // Brokers
        REGISTER_BROKER;
        UNREGISTER_BROKER;
        REGISTER_TOPIC_IN_NAMESRV;
        QUERY_DATA_VERSION;
        BROKER_HEARTBEAT;
        GET_BROKER_MEMBER_GROUP;
    }
}

table! {
    /// Java: `BrokerContainerProcessor`.
    container {
        ADD_BROKER;
        REMOVE_BROKER;
        UPDATE_BROKER_CONFIG;
        GET_BROKER_CONFIG;
    }
}

table! {
    /// Java: `ControllerRequestProcessor`.
    controller {
        BROKER_HEARTBEAT;
        CONTROLLER_GET_NEXT_BROKER_ID;
        CONTROLLER_APPLY_BROKER_ID;
        CONTROLLER_REGISTER_BROKER;
        CONTROLLER_ALTER_SYNC_STATE_SET;
        CONTROLLER_ELECT_MASTER;
        CONTROLLER_GET_REPLICA_INFO;
        CONTROLLER_GET_METADATA_INFO;
        CONTROLLER_GET_SYNC_STATE_DATA;
        CLEAN_BROKER_DATA;
        UPDATE_CONTROLLER_CONFIG;
        GET_CONTROLLER_CONFIG;

        // In a lane of its own: requests that wait for a commit must not keep it from coming.
        own::CONTROLLER_PEER | Send | Nothing;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::codes::request_name;

    /// What Java asks of clients.
    const SERVED_BY_CLIENTS: [i32; 6] = [
        CHECK_TRANSACTION_STATE,
        NOTIFY_CONSUMER_IDS_CHANGED,
        RESET_CONSUMER_CLIENT_OFFSET,
        GET_CONSUMER_STATUS_FROM_CLIENT,
        PUSH_REPLY_MESSAGE_TO_CLIENT,
        NOTIFY_UNSUBSCRIBE_LITE,
    ];

    /// What no server of Java 5.5.0 answers either: codes without a sender, and those of access lists before 5.3.
    const UNUSED_IN_JAVA: [i32; 19] = [
        QUERY_BROKER_OFFSET,
        GET_TOPIC_CONFIG_LIST,
        GET_TOPIC_NAME_LIST,
        TRIGGER_DELETE_FILES,
        GET_CLIENT_CONFIG,
        UPDATE_AND_CREATE_ACL_CONFIG,
        DELETE_ACL_CONFIG,
        GET_BROKER_CLUSTER_ACL_INFO,
        UPDATE_GLOBAL_WHITE_ADDRS_CONFIG,
        GET_BROKER_CLUSTER_ACL_CONFIG,
        SUSPEND_CONSUMER,
        RESUME_CONSUMER,
        RESET_CONSUMER_OFFSET_IN_CONSUMER,
        RESET_CONSUMER_OFFSET_IN_BROKER,
        ADJUST_CONSUMER_THREAD_POOL,
        WHO_CONSUME_THE_MESSAGE,
        REGISTER_FILTER_SERVER,
        REGISTER_MESSAGE_FILTER_CLASS,
        ACK_LITE_MESSAGE,
    ];

    /// What Java serves and this program refuses.
    const UNSUPPORTED: &[&[i32]] = &[
        // POP in RocksDB.
        &[POP_ROLLBACK],
        // Access.
        &[
            AUTH_CREATE_USER,
            AUTH_UPDATE_USER,
            AUTH_DELETE_USER,
            AUTH_GET_USER,
            AUTH_LIST_USER,
            AUTH_CREATE_ACL,
            AUTH_UPDATE_ACL,
            AUTH_DELETE_ACL,
            AUTH_GET_ACL,
            AUTH_LIST_ACL,
        ],
        // Static topics, and what belongs to stores of RocksDB.
        &[UPDATE_AND_CREATE_STATIC_TOPIC, CHECK_ROCKSDB_CQ_WRITE_PROGRESS, EXPORT_ROCKSDB_CONFIG_TO_JSON],
        // Cold reads, timers.
        &[
            UPDATE_COLD_DATA_FLOW_CTR_CONFIG,
            REMOVE_COLD_DATA_FLOW_CTR_CONFIG,
            GET_COLD_DATA_FLOW_CTR_INFO,
            SET_COMMITLOG_READ_MODE,
            SWITCH_TIMER_ENGINE,
        ],
    ];

    #[test]
    fn every_java_request_code_is_served_or_listed() {
        let not_served =
            || SERVED_BY_CLIENTS.iter().chain(&UNUSED_IN_JAVA).chain(UNSUPPORTED.iter().copied().flatten());
        for code in 0..=300_000 {
            let Some(name) = request_name(code) else { continue };
            let served = usize::from(Port::ALL.iter().any(|port| port.policy(code).is_some()));
            let occurrences = served + not_served().filter(|other| **other == code).count();
            assert_eq!(occurrences, 1, "{name} ({code}) is served, or stands in one of the lists above");
        }
    }
}
