//! Table of the supported requests: for each port and request code, the permission that the caller needs, the lane (a
//! class of requests with its own admission limits) and the broker state that the request requires.
//!
//! Admission control takes the lane from this table. A broker that is pre-online (started, but not yet serving
//! clients), a slave or a DLedger follower rejects requests whose [`Requirement`] it does not meet. A new request needs
//! a line here and one in its port's handler; `tests/integration/container/requests.rs` sends every code to every port
//! and detects if either is missing. An unlisted code gets `REQUEST_CODE_NOT_SUPPORTED` with Java's remark.

use super::codes::own;
use super::codes::request::*;

#[expect(deprecated, reason = "the former names stay reachable")]
pub use crate::deprecated::{Needs, Terms};

/// The kind of server port on which a request arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Either of a broker's two remoting ports.
    Broker,
    /// The NameServer's port.
    NameServer,
    /// Either of the container's own two remoting ports.
    Container,
    /// The Controller's port.
    Controller,
}

/// A class of requests that share admission limits. Each lane has its own limits, so sends never starve heartbeats or
/// administration, and held long polls never starve sends. Java separates them by thread pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Requests that send messages (Java: `sendMessageExecutor` and similar executors).
    Send,
    /// Pulls and pops, including held long polls (Java: `pullMessageExecutor` and similar executors).
    Fetch,
    /// Everything else: heartbeats, offsets, locks, queries, administration.
    Control,
}

impl Lane {
    /// All lanes.
    pub const ALL: [Lane; 3] = [Lane::Send, Lane::Fetch, Lane::Control];

    /// Returns the lane's name for remarks and metric labels.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Lane::Send => "send",
            Lane::Fetch => "fetch",
            Lane::Control => "control",
        }
    }
}

/// The capability that a broker needs in order to serve a request. The table below shows whether a broker has each
/// capability while it is pre-online, a slave, or in a DLedger group. `GiveBack` is needed for send-backs, `Lock` for
/// queue locks and POP, `Tables` for changes to topics and groups, and `Rewind` for offset resets. `Position` is needed
/// for consumer offset queries, `Ends` for queries of the queue bounds (min and max offset), and `Source` for serving
/// metadata to other replicas.
///
/// ```text
///            pre-online        slave                        member of a DLedger group
/// Write      no                no                           the leader
/// GiveBack   no                forwards to another master   the leader
/// Lock       no                yes                          the leader
/// Tables     yes               no                           the leader
/// Rewind     yes               no                           the leader (all others are slaves)
/// Read       no                `slaveReadEnable`            the leader; others with `slaveReadEnable`
/// Position   no                yes                          if it has the consumer offset or the queue bounds
/// Ends       yes               yes                          if it knows the queue bounds; otherwise the request waits
/// Online     no                yes                          yes
/// Source     unless a master   yes                          yes
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// Any broker can serve the request.
    Nothing,
    /// The commit log must accept new messages.
    Write,
    /// The broker must be able to store a message that a consumer sends back for a retry.
    GiveBack,
    /// The broker must be the single owner of its queues' consumption state, as queue locks and POP require. A slave
    /// passes this check, but the POP handler rejects POP requests on a slave that is not acting as master.
    Lock,
    /// The broker must be allowed to change topics and subscription groups.
    Tables,
    /// The broker must be allowed to reset the consumer offsets of a whole group.
    Rewind,
    /// The broker must be allowed to serve messages to consumers.
    Read,
    /// The broker must be able to respond to a consumer offset query: it must know the group's latest consumer offset,
    /// or the offset at which a new consumer starts.
    Position,
    /// The broker must know both ends of its queues, that is, their min and max offsets.
    Ends,
    /// The broker must have finished its pre-online phase. Otherwise the request's change, such as a consumer offset
    /// commit, could be lost.
    Online,
    /// The broker's metadata tables must be up to date, so that other brokers may replicate them from it.
    Source,
}

/// The right that a caller needs if authorization is enabled. Pub, Sub, Create, Update, Delete, Get and List are the
/// actions of RocketMQ's ACL. Unless a variant says otherwise, the caller needs the action on every topic and group
/// that the request names; `auth/rights.rs` extracts those names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// The request code has no access rule, so the request is refused.
    Refused,
    /// A route or cluster query, which clients make before they contact a broker.
    Route,
    /// Every authenticated user may make the request. Its handler limits what the user gets.
    Any,
    /// Pub on the topic. Sending to a group's retry topic needs Sub on that group instead.
    Pub,
    /// Sub.
    Sub,
    /// Sub or Get.
    SubOrGet,
    /// Sub or Update.
    SubOrUpdate,
    /// Sub on the topic and Update on the group.
    SubAndUpdate,
    /// Create.
    Create,
    /// Update.
    Update,
    /// Delete.
    Delete,
    /// Get.
    Get,
    /// List on all topics, on all groups, or on both.
    List,
    /// Get on the cluster.
    ClusterGet,
    /// Update on the cluster.
    ClusterUpdate,
}

/// The conditions under which a request is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestPolicy {
    /// The admission lane of the request.
    pub lane: Lane,
    /// The capability that the broker needs to serve the request.
    pub needs: Requirement,
    /// The right that the caller needs.
    pub permission: Permission,
}

/// The default policy also applies to unsupported codes, for which the only work is to send a rejection.
impl Default for RequestPolicy {
    fn default() -> RequestPolicy {
        RequestPolicy { lane: Lane::Control, needs: Requirement::Nothing, permission: Permission::Refused }
    }
}

impl Port {
    /// All ports.
    pub const ALL: [Port; 4] = [Port::Broker, Port::NameServer, Port::Container, Port::Controller];

    /// Returns the policy for a request code on this port, or `None` if the port does not serve it.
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

/// Turns one port's table into a lookup function. The columns are request code, `Permission`, `Lane` and `Requirement`.
/// Codes in `own::` are those that only mqcontainer has. A code listed twice does not compile. A line without a lane
/// and a requirement gets those of [`RequestPolicy::default`].
macro_rules! table {
    ($(#[$doc:meta])* $port:ident { $($code:path | $permission:ident $(| $lane:ident | $needs:ident)?;)* }) => {
        $(#[$doc])*
        #[deny(unreachable_patterns)]
        #[allow(clippy::needless_update, reason = "only some lines give all columns")]
        fn $port(code: i32) -> Option<RequestPolicy> {
            match code {
                $($code => Some(RequestPolicy {
                    permission: Permission::$permission,
                    $(lane: Lane::$lane, needs: Requirement::$needs,)?
                    ..RequestPolicy::default()
                }),)*
                _ => None,
            }
        }
    };
}

table! {
    /// Java: `BrokerController.registerProcessor`, `AdminBrokerProcessor`.
    broker {
        // The columns are request code, `Permission`, `Lane` and `Requirement`.

        // Producers and consumers
        SEND_MESSAGE                             | Pub           | Send    | Write;
        SEND_MESSAGE_V2                          | Pub           | Send    | Write;
        SEND_BATCH_MESSAGE                       | Pub           | Send    | Write;
        END_TRANSACTION                          | Pub           | Send    | Write;
        RECALL_MESSAGE                           | Pub           | Send    | Write;
        SEND_REPLY_MESSAGE                       | Pub           | Send    | Write;
        SEND_REPLY_MESSAGE_V2                    | Pub           | Send    | Write;
        CONSUMER_SEND_MSG_BACK                   | Sub           | Send    | GiveBack;
        PULL_MESSAGE                             | Sub           | Fetch   | Read;
        LITE_PULL_MESSAGE                        | Sub           | Fetch   | Read;
        QUERY_CONSUMER_OFFSET                    | SubOrGet      | Control | Position;
        UPDATE_CONSUMER_OFFSET                   | SubOrUpdate   | Control | Online;
        LOCK_BATCH_MQ                            | Sub           | Control | Lock;
        UNLOCK_BATCH_MQ                          | Sub           | Control | Online;
        HEART_BEAT                               | Sub           | Control | Nothing;
        UNREGISTER_CLIENT                        | Sub           | Control | Nothing;
        CHECK_CLIENT_CONFIG                      | Sub           | Control | Nothing;
        GET_CONSUMER_LIST_BY_GROUP               | SubOrGet      | Control | Nothing;

        // POP. Acks use a different lane from long polls, so that waiting polls cannot block them.
        POP_MESSAGE                              | Sub           | Fetch   | Lock;
        PEEK_MESSAGE                             | Sub           | Fetch   | Lock;
        NOTIFICATION                             | Sub           | Fetch   | Lock;
        ACK_MESSAGE                              | Sub           | Control | Lock;
        BATCH_ACK_MESSAGE                        | Sub           | Control | Lock;
        CHANGE_MESSAGE_INVISIBLETIME             | Sub           | Control | Lock;
        QUERY_ASSIGNMENT                         | Sub           | Control | Nothing;
        SET_MESSAGE_REQUEST_MODE                 | SubAndUpdate  | Control | Tables;
        POLLING_INFO                             | Get           | Control | Lock;

        // Messages and queues
        QUERY_MESSAGE                            | SubOrGet      | Control | Nothing;
        VIEW_MESSAGE_BY_ID                       | Get           | Control | Nothing;
        GET_EARLIEST_MSG_STORETIME               | Get           | Control | Nothing;
        SEARCH_OFFSET_BY_TIMESTAMP               | SubOrGet      | Control | Ends;
        GET_MAX_OFFSET                           | SubOrGet      | Control | Ends;
        GET_MIN_OFFSET                           | SubOrGet      | Control | Ends;
        RESUME_CHECK_HALF_MESSAGE                | Update        | Control | Write;
        own::TRACE_MESSAGE                       | Get           | Control | Nothing;
        QUERY_CONSUME_QUEUE                      | Get           | Control | Nothing;

        // Topics
        UPDATE_AND_CREATE_TOPIC                  | Create        | Control | Tables;
        UPDATE_AND_CREATE_TOPIC_LIST             | Create        | Control | Tables;
        DELETE_TOPIC_IN_BROKER                   | Delete        | Control | Tables;
        DELETE_TOPIC_IN_BROKER_LIST              | Delete        | Control | Tables;
        CLEAN_UNUSED_TOPIC                       | ClusterUpdate | Control | Tables;
        GET_TOPIC_CONFIG                         | Get           | Control | Nothing;
        GET_TOPIC_STATS_INFO                     | Get           | Control | Nothing;
        GET_SYSTEM_TOPIC_LIST_FROM_BROKER        | List          | Control | Nothing;
        QUERY_TOPIC_CONSUME_BY_WHO               | Get           | Control | Nothing;

        // Lite topics
        POP_LITE_MESSAGE                         | Sub           | Fetch   | Lock;
        LITE_SUBSCRIPTION_CTL                    | Sub           | Control | Lock;
        GET_BROKER_LITE_INFO                     | ClusterGet    | Control | Nothing;
        GET_PARENT_TOPIC_INFO                    | Get           | Control | Nothing;
        GET_LITE_TOPIC_INFO                      | Get           | Control | Nothing;
        GET_LITE_CLIENT_INFO                     | Get           | Control | Nothing;
        GET_LITE_GROUP_INFO                      | Get           | Control | Nothing;
        TRIGGER_LITE_DISPATCH                    | Update        | Control | Nothing;

        // Groups and clients
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP      | Create        | Control | Tables;
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST | Create        | Control | Tables;
        DELETE_SUBSCRIPTIONGROUP                 | Delete        | Control | Tables;
        DELETE_SUBSCRIPTION_GROUP_LIST           | Delete        | Control | Tables;
        UPDATE_AND_GET_GROUP_FORBIDDEN           | Update        | Control | Tables;
        INVOKE_BROKER_TO_RESET_OFFSET            | Update        | Control | Rewind;
        CLONE_GROUP_OFFSET                       | Update        | Control | Rewind;
        GET_SUBSCRIPTIONGROUP_CONFIG             | Get           | Control | Nothing;
        GET_CONSUME_STATS                        | Get           | Control | Nothing;
        own::GET_GROUP_PROGRESS                  | SubOrGet      | Control | Nothing;
        GET_BROKER_CONSUME_STATS                 | ClusterGet    | Control | Nothing;
        QUERY_CONSUME_TIME_SPAN                  | Get           | Control | Nothing;
        QUERY_CORRECTION_OFFSET                  | Get           | Control | Nothing;
        QUERY_TOPICS_BY_CONSUMER                 | Get           | Control | Nothing;
        QUERY_SUBSCRIPTION_BY_CONSUMER           | Get           | Control | Nothing;
        GET_CONSUMER_CONNECTION_LIST             | Get           | Control | Nothing;
        GET_PRODUCER_CONNECTION_LIST             | ClusterGet    | Control | Nothing;
        GET_ALL_PRODUCER_INFO                    | ClusterGet    | Control | Nothing;
        GET_CONSUMER_RUNNING_INFO                | Get           | Control | Nothing;
        INVOKE_BROKER_TO_GET_CONSUMER_STATUS     | Get           | Control | Nothing;
        CONSUME_MESSAGE_DIRECTLY                 | Sub           | Control | Nothing;

        // The broker itself
        UPDATE_BROKER_CONFIG                     | ClusterUpdate | Control | Nothing;
        GET_BROKER_CONFIG                        | ClusterGet    | Control | Nothing;
        GET_BROKER_RUNTIME_INFO                  | ClusterGet    | Control | Nothing;
        VIEW_BROKER_STATS_DATA                   | ClusterGet    | Control | Nothing;
        own::GET_PROCESS_STATUS                  | ClusterGet    | Control | Nothing;
        own::EXPLAIN_ACCESS                      | Any           | Control | Nothing;
        CLEAN_EXPIRED_CONSUMEQUEUE               | ClusterUpdate | Control | Nothing;
        DELETE_EXPIRED_COMMITLOG                 | ClusterUpdate | Control | Nothing;
        own::CLEAR_FINDINGS                      | ClusterUpdate | Control | Nothing;

        // Users and policies. The handler of SYNC_USERS also requires a super user.
        AUTH_CREATE_USER                         | ClusterUpdate | Control | Nothing;
        AUTH_UPDATE_USER                         | ClusterUpdate | Control | Nothing;
        AUTH_DELETE_USER                         | ClusterUpdate | Control | Nothing;
        AUTH_GET_USER                            | ClusterGet    | Control | Nothing;
        AUTH_LIST_USER                           | ClusterGet    | Control | Nothing;
        AUTH_CREATE_ACL                          | ClusterUpdate | Control | Nothing;
        AUTH_UPDATE_ACL                          | ClusterUpdate | Control | Nothing;
        AUTH_DELETE_ACL                          | ClusterUpdate | Control | Nothing;
        AUTH_GET_ACL                             | ClusterGet    | Control | Nothing;
        AUTH_LIST_ACL                            | ClusterGet    | Control | Nothing;
        own::SYNC_USERS                          | ClusterUpdate | Control | Nothing;

        // Requests from other brokers of the replica group, and from the NameServer
        GET_ALL_TOPIC_CONFIG                     | List          | Control | Source;
        GET_ALL_SUBSCRIPTIONGROUP_CONFIG         | List          | Control | Source;
        GET_ALL_CONSUMER_OFFSET                  | ClusterGet    | Control | Source;
        GET_ALL_DELAY_OFFSET                     | ClusterGet    | Control | Source;
        own::WATCH_TABLES                        | ClusterGet    | Control | Source;
        own::QUEUE_ENDS                          | ClusterGet    | Control | Source;
        // READ_ARCHIVE and READ_LOG reach the messages of all topics, so the broker also requires a super user.
        own::READ_ARCHIVE                        | ClusterUpdate | Control | Nothing;
        own::READ_LOG                            | ClusterUpdate | Control | Nothing;
        // OPEN_RELAY sets the address by which later requests are judged, so it requires a super user too.
        own::OPEN_RELAY                          | ClusterUpdate | Control | Nothing;
        own::VERIFY_STORE                        | ClusterUpdate | Control | Nothing;
        own::RESTORE_ENTRIES                     | ClusterUpdate | Control | Tables;
        own::PURGE_TOPIC                         | Delete        | Control | Tables;
        own::PREVIEW_PURGE                       | Get           | Control | Nothing;
        own::STEP_DOWN                           | ClusterUpdate | Control | Nothing;
        GET_ALL_MESSAGE_REQUEST_MODE             | List          | Control | Nothing;
        GET_TIMER_CHECK_POINT                    | ClusterGet    | Control | Nothing;
        GET_TIMER_METRICS                        | List          | Control | Nothing;
        NOTIFY_MIN_BROKER_ID_CHANGE              | ClusterUpdate | Control | Nothing;
        EXCHANGE_BROKER_HA_INFO                  | ClusterUpdate | Control | Nothing;
        GET_BROKER_HA_STATUS                     | ClusterGet    | Control | Nothing;
        RESET_MASTER_FLUSH_OFFSET                | ClusterUpdate | Control | Nothing;
        own::FORGET_SLAVE                        | ClusterUpdate | Control | Nothing;
        own::TRANSFER_LEADERSHIP                 | ClusterUpdate | Control | Nothing;
        GET_BROKER_EPOCH_CACHE                   | ClusterGet    | Control | Nothing;
        NOTIFY_BROKER_ROLE_CHANGED               | ClusterUpdate | Control | Nothing;
    }
}

table! {
    /// Java: `DefaultRequestProcessor`, `ClientRequestProcessor`.
    name_server {
        // Clients and tools
        GET_ROUTEINFO_BY_TOPIC             | Route;
        GET_BROKER_CLUSTER_INFO            | Route;
        GET_ALL_TOPIC_LIST_FROM_NAMESERVER | ClusterGet;
        GET_SYSTEM_TOPIC_LIST_FROM_NS      | ClusterGet;
        GET_TOPICS_BY_CLUSTER              | ClusterGet;
        GET_UNIT_TOPIC_LIST                | ClusterGet;
        GET_HAS_UNIT_SUB_TOPIC_LIST        | ClusterGet;
        GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST | ClusterGet;
        DELETE_TOPIC_IN_NAMESRV            | ClusterUpdate;
        WIPE_WRITE_PERM_OF_BROKER          | ClusterUpdate;
        ADD_WRITE_PERM_OF_BROKER           | ClusterUpdate;
        own::FORGET_BROKER                 | ClusterUpdate;
        PUT_KV_CONFIG                      | ClusterUpdate;
        GET_KV_CONFIG                      | ClusterGet;
        DELETE_KV_CONFIG                   | ClusterUpdate;
        GET_KVLIST_BY_NAMESPACE            | ClusterGet;
        UPDATE_NAMESRV_CONFIG              | ClusterUpdate;
        GET_NAMESRV_CONFIG                 | ClusterGet;

        // Brokers
        REGISTER_BROKER                    | ClusterUpdate;
        UNREGISTER_BROKER                  | ClusterUpdate;
        REGISTER_TOPIC_IN_NAMESRV          | ClusterUpdate;
        QUERY_DATA_VERSION                 | ClusterUpdate;
        BROKER_HEARTBEAT                   | ClusterUpdate;
        GET_BROKER_MEMBER_GROUP            | ClusterGet;
    }
}

table! {
    /// Java: `BrokerContainerProcessor`.
    container {
        ADD_BROKER                         | ClusterUpdate;
        REMOVE_BROKER                      | ClusterUpdate;
        own::PLAN_RELOAD                   | ClusterUpdate;
        own::START_RELOAD                  | ClusterUpdate;
        own::GET_RELOAD                    | ClusterGet;
        own::CHECK_MAINTENANCE             | ClusterUpdate;
        own::SET_MAINTENANCE               | ClusterUpdate;
        own::GET_MAINTENANCE               | ClusterGet;
        own::REBALANCE_MASTERS             | ClusterUpdate;
        UPDATE_BROKER_CONFIG               | ClusterUpdate;
        GET_BROKER_CONFIG                  | ClusterGet;
    }
}

table! {
    /// Java: `ControllerRequestProcessor`.
    controller {
        BROKER_HEARTBEAT                   | ClusterUpdate;
        CONTROLLER_GET_NEXT_BROKER_ID      | ClusterGet;
        CONTROLLER_APPLY_BROKER_ID         | ClusterUpdate;
        CONTROLLER_REGISTER_BROKER         | ClusterUpdate;
        CONTROLLER_ALTER_SYNC_STATE_SET    | ClusterUpdate;
        CONTROLLER_ELECT_MASTER            | ClusterUpdate;
        CONTROLLER_GET_REPLICA_INFO        | ClusterGet;
        CONTROLLER_GET_METADATA_INFO       | ClusterGet;
        CONTROLLER_GET_SYNC_STATE_DATA     | ClusterGet;
        CLEAN_BROKER_DATA                  | ClusterUpdate;
        UPDATE_CONTROLLER_CONFIG           | ClusterUpdate;
        GET_CONTROLLER_CONFIG              | ClusterGet;

        // Raft messages between Controllers use a different lane from the requests above. Otherwise, requests that wait
        // for a Raft commit could block the messages that the commit needs.
        own::CONTROLLER_PEER               | ClusterUpdate | Send | Nothing;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes::request_name;

    /// Requests that servers send to clients.
    const SERVED_BY_CLIENTS: [i32; 6] = [
        CHECK_TRANSACTION_STATE,
        NOTIFY_CONSUMER_IDS_CHANGED,
        RESET_CONSUMER_CLIENT_OFFSET,
        GET_CONSUMER_STATUS_FROM_CLIENT,
        PUSH_REPLY_MESSAGE_TO_CLIENT,
        NOTIFY_UNSUBSCRIBE_LITE,
    ];

    /// Codes that Java 5.5.0 does not serve either: those that are never sent, and the ACL requests from before 5.3.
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

    /// Codes that Java serves and mqcontainer rejects.
    const UNSUPPORTED: &[&[i32]] = &[
        // POP in RocksDB.
        &[POP_ROLLBACK],
        // Static topics, and requests specific to RocksDB stores.
        &[UPDATE_AND_CREATE_STATIC_TOPIC, CHECK_ROCKSDB_CQ_WRITE_PROGRESS, EXPORT_ROCKSDB_CONFIG_TO_JSON],
        // Flow control for cold data, and switching the timer engine.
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
            assert_eq!(occurrences, 1, "{name} ({code}) must be either served or in exactly one of the lists above");
        }
    }
}
