//! Request codes, response codes, version and language numbers, named as in Java 5.5.1.
//!
//! Sources: `RequestCode`, `ResponseCode`, `RemotingSysResponseCode`, `MQVersion`, `LanguageCode`. Codes are plain
//! `i32` because any number can arrive from the network. An unknown request code gets
//! [`response::REQUEST_CODE_NOT_SUPPORTED`].

/// Defines a module of constants and a function that maps each code to its name. A code listed twice does not compile
/// (unreachable pattern).
macro_rules! codes {
    ($(#[$module_doc:meta])* $module:ident, $(#[$function_doc:meta])* $function:ident { $($name:ident = $value:literal,)* }) => {
        $(#[$module_doc])*
        pub mod $module {
            $(
                #[doc = concat!("Java: `", stringify!($name), "`.")]
                pub const $name: i32 = $value;
            )*
        }

        $(#[$function_doc])*
        #[must_use]
        #[deny(unreachable_patterns)]
        pub fn $function(code: i32) -> Option<&'static str> {
            match code {
                $($module::$name => Some(stringify!($name)),)*
                _ => None,
            }
        }
    };
}

/// mqcontainer's own request codes. They are far outside the ranges that Java uses, and Java responds to them with
/// [`response::REQUEST_CODE_NOT_SUPPORTED`].
pub mod own {

    /// Long poll in which a slave reports the versions of its metadata tables. The master responds as soon as its own
    /// versions differ from the slave's (headers/slave.rs).
    pub const WATCH_TABLES: i32 = 990_101;
    /// Request for the max offsets of all queues. A replica sends it if it starts replicating in the middle of the
    /// commit log, and so cannot derive those offsets from the records (body/queue_ends.rs).
    pub const QUEUE_ENDS: i32 = 990_102;
    /// A master that returns after an outage asks a slave to stop being acting master, and receives the slave's
    /// in-flight (popped but unacknowledged) messages (broker/handlers/ha/acting_master/step_down.rs).
    pub const STEP_DOWN: i32 = 990_103;
    /// Long poll in which a slave and its master exchange their users and policies (headers/access.rs).
    pub const SYNC_USERS: i32 = 990_104;
    /// A replica asks another for the id of the archive, or for its objects (store/archive/peer.rs).
    pub const READ_ARCHIVE: i32 = 990_105;
    /// A replica asks another for a part of the commit log, to repair or verify its own (body/log_copy.rs).
    pub const READ_LOG: i32 = 990_106;
    /// A replica returns to its master the topics and groups that the master has lost
    /// (broker/handlers/ha/slave_sync/restore.rs).
    pub const RESTORE_ENTRIES: i32 = 990_110;
    /// A former master dedicates a connection to the requests that it relays for one client (protocol/forwarded.rs).
    pub const OPEN_RELAY: i32 = 990_462;
    /// A broker asks another whether the requester of a reply message is connected to it (headers/send.rs).
    pub const FIND_REQUESTER: i32 = 990_324;
    /// A broker makes another push a reply message to its requester (headers/send.rs).
    pub const PASS_REPLY: i32 = 990_326;

    /// Removes a topic's oldest messages, or all of them (headers/topic_admin.rs).
    pub const PURGE_TOPIC: i32 = 990_430;
    /// Query for the number of messages that the same [`PURGE_TOPIC`] request would remove.
    pub const PREVIEW_PURGE: i32 = 990_431;

    /// Makes a NameServer forget a broker name that has no registered replica (namesrv/table/missing.rs).
    pub const FORGET_BROKER: i32 = 990_440;
    /// Makes a master stop expecting a slave that was removed (headers/broker_admin.rs).
    pub const FORGET_SLAVE: i32 = 990_441;
    /// Query for what a NameServer remembers about a broker name (`BrokerRecord` in body/route.rs).
    pub const GET_BROKER_RECORD: i32 = 990_442;
    /// Makes a NameServer forget that a broker name has held data (namesrv/table/saved.rs).
    pub const CLEAR_DATA_HOLDER: i32 = 990_443;
    /// Query for a NameServer's key-value configuration and drained brokers (body/operator_data.rs).
    pub const GET_OPERATOR_DATA: i32 = 990_448;
    /// Replaces one of the two (`Replacement` in body/operator_data.rs).
    pub const SET_OPERATOR_DATA: i32 = 990_449;
    /// Makes a NameServer forget one missing replica of a broker name (namesrv/table/missing.rs).
    pub const FORGET_REPLICA: i32 = 990_447;
    /// Makes a replica stop reporting its current damage and losses (body/findings.rs).
    pub const CLEAR_FINDINGS: i32 = 990_461;
    /// Makes a replica stop waiting for silent replicas or for a producer group (body/waits.rs).
    pub const GIVE_UP: i32 = 990_495;

    /// Asks a container what a reload of its file would do (body/reload.rs).
    pub const PLAN_RELOAD: i32 = 990_450;
    /// Makes a container carry out the plan of a [`PLAN_RELOAD`] (headers/container.rs).
    pub const START_RELOAD: i32 = 990_451;
    /// Query for the progress of a reload (headers/container.rs).
    pub const GET_RELOAD: i32 = 990_452;
    /// Query for what a container is doing, and which of its servers are ready (body/restart.rs).
    pub const GET_HOST_STATE: i32 = 990_453;
    /// Asks a container whether its program file could start with its configuration file (body/restart.rs).
    pub const CHECK_RESTART: i32 = 990_454;
    /// Makes a container stop and run its program file. It has the header of [`START_RELOAD`].
    pub const RESTART_CONTAINER: i32 = 990_455;
    /// A container asks another whether the two would accept each other after its restart (body/restart.rs).
    pub const CHECK_PEER_ACCESS: i32 = 990_456;

    /// Makes a DLedger leader hand over to another member (headers/placement.rs).
    pub const TRANSFER_LEADERSHIP: i32 = 990_465;
    /// Asks a container whether the cluster could do without it (body/maintenance.rs).
    pub const CHECK_MAINTENANCE: i32 = 990_466;
    /// Begins or ends the maintenance of a container (headers/placement.rs).
    pub const SET_MAINTENANCE: i32 = 990_467;
    /// Query for the roles that a container still has (body/maintenance.rs).
    pub const GET_MAINTENANCE: i32 = 990_468;
    /// Makes a container spread the masters of its cluster evenly (headers/placement.rs).
    pub const REBALANCE_MASTERS: i32 = 990_469;
    /// A replica's query for the condition of another one (body/condition.rs).
    pub const GET_CONDITION: i32 = 990_490;

    /// Asks a replica whether its commit log is the one that its group uses (body/resync.rs).
    pub const GET_LOG_STANDING: i32 = 990_470;
    /// Makes a replica quarantine its store, restart and copy its group's log (body/resync.rs).
    pub const RESYNC: i32 = 990_471;

    /// Starts, stops or queries the verification of a replica's commit log (body/verify.rs).
    pub const VERIFY_STORE: i32 = 990_460;

    /// A message from one Controller to another (controller/peer.rs).
    pub const CONTROLLER_PEER: i32 = 990_201;
    /// Query for the reason why a user may or may not do something on a broker (ports/access/explain.rs).
    pub const EXPLAIN_ACCESS: i32 = 990_401;
    /// Query for the connections and certificates of the process that hosts a broker (headers/operations.rs).
    pub const GET_PROCESS_STATUS: i32 = 990_402;
    /// Query for the stored copies of a message and a group's progress with them (body/trace.rs).
    pub const TRACE_MESSAGE: i32 = 990_410;
    /// Query for a group's consumers and progress, limited to the topics that the caller may read (body/progress.rs).
    pub const GET_GROUP_PROGRESS: i32 = 990_420;
    /// Deletes a group's offsets and retries in one topic (headers/group_admin.rs).
    pub const FORGET_GROUP_TOPIC: i32 = 990_421;
}

codes! {
    /// Request codes (Java: `RequestCode`).
    request,
    /// Returns the Java name of a request code, or `None` if Java does not define the code. Metric labels use this
    /// name, so that unknown codes cannot create unlimited label values.
    request_name {
        SEND_MESSAGE = 10,
        PULL_MESSAGE = 11,
        QUERY_MESSAGE = 12,
        QUERY_BROKER_OFFSET = 13,
        QUERY_CONSUMER_OFFSET = 14,
        UPDATE_CONSUMER_OFFSET = 15,
        UPDATE_AND_CREATE_TOPIC = 17,
        UPDATE_AND_CREATE_TOPIC_LIST = 18,
        GET_ALL_TOPIC_CONFIG = 21,
        GET_TOPIC_CONFIG_LIST = 22,
        GET_TOPIC_NAME_LIST = 23,
        UPDATE_BROKER_CONFIG = 25,
        GET_BROKER_CONFIG = 26,
        TRIGGER_DELETE_FILES = 27,
        GET_BROKER_RUNTIME_INFO = 28,
        SEARCH_OFFSET_BY_TIMESTAMP = 29,
        GET_MAX_OFFSET = 30,
        GET_MIN_OFFSET = 31,
        GET_EARLIEST_MSG_STORETIME = 32,
        VIEW_MESSAGE_BY_ID = 33,
        HEART_BEAT = 34,
        UNREGISTER_CLIENT = 35,
        CONSUMER_SEND_MSG_BACK = 36,
        END_TRANSACTION = 37,
        GET_CONSUMER_LIST_BY_GROUP = 38,
        CHECK_TRANSACTION_STATE = 39,
        NOTIFY_CONSUMER_IDS_CHANGED = 40,
        LOCK_BATCH_MQ = 41,
        UNLOCK_BATCH_MQ = 42,
        GET_ALL_CONSUMER_OFFSET = 43,
        GET_ALL_DELAY_OFFSET = 45,
        CHECK_CLIENT_CONFIG = 46,
        GET_CLIENT_CONFIG = 47,
        UPDATE_AND_CREATE_ACL_CONFIG = 50,
        DELETE_ACL_CONFIG = 51,
        GET_BROKER_CLUSTER_ACL_INFO = 52,
        UPDATE_GLOBAL_WHITE_ADDRS_CONFIG = 53,
        GET_BROKER_CLUSTER_ACL_CONFIG = 54,
        GET_TIMER_CHECK_POINT = 60,
        GET_TIMER_METRICS = 61,
        PUT_KV_CONFIG = 100,
        GET_KV_CONFIG = 101,
        DELETE_KV_CONFIG = 102,
        REGISTER_BROKER = 103,
        UNREGISTER_BROKER = 104,
        GET_ROUTEINFO_BY_TOPIC = 105,
        GET_BROKER_CLUSTER_INFO = 106,
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP = 200,
        GET_ALL_SUBSCRIPTIONGROUP_CONFIG = 201,
        GET_TOPIC_STATS_INFO = 202,
        GET_CONSUMER_CONNECTION_LIST = 203,
        GET_PRODUCER_CONNECTION_LIST = 204,
        WIPE_WRITE_PERM_OF_BROKER = 205,
        GET_ALL_TOPIC_LIST_FROM_NAMESERVER = 206,
        DELETE_SUBSCRIPTIONGROUP = 207,
        GET_CONSUME_STATS = 208,
        SUSPEND_CONSUMER = 209,
        RESUME_CONSUMER = 210,
        RESET_CONSUMER_OFFSET_IN_CONSUMER = 211,
        RESET_CONSUMER_OFFSET_IN_BROKER = 212,
        ADJUST_CONSUMER_THREAD_POOL = 213,
        WHO_CONSUME_THE_MESSAGE = 214,
        DELETE_TOPIC_IN_BROKER = 215,
        DELETE_TOPIC_IN_NAMESRV = 216,
        REGISTER_TOPIC_IN_NAMESRV = 217,
        GET_KVLIST_BY_NAMESPACE = 219,
        RESET_CONSUMER_CLIENT_OFFSET = 220,
        GET_CONSUMER_STATUS_FROM_CLIENT = 221,
        INVOKE_BROKER_TO_RESET_OFFSET = 222,
        INVOKE_BROKER_TO_GET_CONSUMER_STATUS = 223,
        GET_TOPICS_BY_CLUSTER = 224,
        UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST = 225,
        QUERY_TOPIC_CONSUME_BY_WHO = 300,
        REGISTER_FILTER_SERVER = 301,
        REGISTER_MESSAGE_FILTER_CLASS = 302,
        QUERY_CONSUME_TIME_SPAN = 303,
        GET_SYSTEM_TOPIC_LIST_FROM_NS = 304,
        GET_SYSTEM_TOPIC_LIST_FROM_BROKER = 305,
        CLEAN_EXPIRED_CONSUMEQUEUE = 306,
        GET_CONSUMER_RUNNING_INFO = 307,
        QUERY_CORRECTION_OFFSET = 308,
        CONSUME_MESSAGE_DIRECTLY = 309,
        SEND_MESSAGE_V2 = 310,
        GET_UNIT_TOPIC_LIST = 311,
        GET_HAS_UNIT_SUB_TOPIC_LIST = 312,
        GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST = 313,
        CLONE_GROUP_OFFSET = 314,
        VIEW_BROKER_STATS_DATA = 315,
        CLEAN_UNUSED_TOPIC = 316,
        GET_BROKER_CONSUME_STATS = 317,
        UPDATE_NAMESRV_CONFIG = 318,
        GET_NAMESRV_CONFIG = 319,
        SEND_BATCH_MESSAGE = 320,
        QUERY_CONSUME_QUEUE = 321,
        QUERY_DATA_VERSION = 322,
        RESUME_CHECK_HALF_MESSAGE = 323,
        SEND_REPLY_MESSAGE = 324,
        SEND_REPLY_MESSAGE_V2 = 325,
        PUSH_REPLY_MESSAGE_TO_CLIENT = 326,
        ADD_WRITE_PERM_OF_BROKER = 327,
        GET_ALL_PRODUCER_INFO = 328,
        DELETE_EXPIRED_COMMITLOG = 329,
        QUERY_TOPICS_BY_CONSUMER = 343,
        QUERY_SUBSCRIPTION_BY_CONSUMER = 345,
        GET_TOPIC_CONFIG = 351,
        GET_SUBSCRIPTIONGROUP_CONFIG = 352,
        UPDATE_AND_GET_GROUP_FORBIDDEN = 353,
        CHECK_ROCKSDB_CQ_WRITE_PROGRESS = 354,
        EXPORT_ROCKSDB_CONFIG_TO_JSON = 355,
        LITE_PULL_MESSAGE = 361,
        RECALL_MESSAGE = 370,
        QUERY_ASSIGNMENT = 400,
        SET_MESSAGE_REQUEST_MODE = 401,
        GET_ALL_MESSAGE_REQUEST_MODE = 402,
        UPDATE_AND_CREATE_STATIC_TOPIC = 513,
        GET_BROKER_MEMBER_GROUP = 901,
        ADD_BROKER = 902,
        REMOVE_BROKER = 903,
        BROKER_HEARTBEAT = 904,
        NOTIFY_MIN_BROKER_ID_CHANGE = 905,
        EXCHANGE_BROKER_HA_INFO = 906,
        GET_BROKER_HA_STATUS = 907,
        RESET_MASTER_FLUSH_OFFSET = 908,
        CONTROLLER_ALTER_SYNC_STATE_SET = 1001,
        CONTROLLER_ELECT_MASTER = 1002,
        CONTROLLER_REGISTER_BROKER = 1003,
        CONTROLLER_GET_REPLICA_INFO = 1004,
        CONTROLLER_GET_METADATA_INFO = 1005,
        CONTROLLER_GET_SYNC_STATE_DATA = 1006,
        GET_BROKER_EPOCH_CACHE = 1007,
        NOTIFY_BROKER_ROLE_CHANGED = 1008,
        UPDATE_CONTROLLER_CONFIG = 1009,
        GET_CONTROLLER_CONFIG = 1010,
        CLEAN_BROKER_DATA = 1011,
        CONTROLLER_GET_NEXT_BROKER_ID = 1012,
        CONTROLLER_APPLY_BROKER_ID = 1013,
        UPDATE_COLD_DATA_FLOW_CTR_CONFIG = 2001,
        REMOVE_COLD_DATA_FLOW_CTR_CONFIG = 2002,
        GET_COLD_DATA_FLOW_CTR_INFO = 2003,
        SET_COMMITLOG_READ_MODE = 2004,
        AUTH_CREATE_USER = 3001,
        AUTH_UPDATE_USER = 3002,
        AUTH_DELETE_USER = 3003,
        AUTH_GET_USER = 3004,
        AUTH_LIST_USER = 3005,
        AUTH_CREATE_ACL = 3006,
        AUTH_UPDATE_ACL = 3007,
        AUTH_DELETE_ACL = 3008,
        AUTH_GET_ACL = 3009,
        AUTH_LIST_ACL = 3010,
        SWITCH_TIMER_ENGINE = 5001,
        DELETE_TOPIC_IN_BROKER_LIST = 5002,
        DELETE_SUBSCRIPTION_GROUP_LIST = 5003,
        POP_MESSAGE = 200050,
        ACK_MESSAGE = 200051,
        PEEK_MESSAGE = 200052,
        CHANGE_MESSAGE_INVISIBLETIME = 200053,
        NOTIFICATION = 200054,
        POLLING_INFO = 200055,
        POP_ROLLBACK = 200056,
        POP_LITE_MESSAGE = 200070,
        LITE_SUBSCRIPTION_CTL = 200071,
        ACK_LITE_MESSAGE = 200072,
        NOTIFY_UNSUBSCRIBE_LITE = 200073,
        GET_BROKER_LITE_INFO = 200074,
        GET_PARENT_TOPIC_INFO = 200075,
        GET_LITE_TOPIC_INFO = 200076,
        GET_LITE_CLIENT_INFO = 200077,
        GET_LITE_GROUP_INFO = 200078,
        TRIGGER_LITE_DISPATCH = 200079,
        BATCH_ACK_MESSAGE = 200151,
    }
}

codes! {
    /// Response codes (Java: `ResponseCode`, `RemotingSysResponseCode`).
    response,
    /// The Java name of a response code; `None` for a number Java does not know.
    response_name {
        RPC_TIME_OUT = -1006,
        RPC_SEND_TO_CHANNEL_FAILED = -1004,
        RPC_ADDR_IS_NULL = -1002,
        RPC_UNKNOWN = -1000,
        SUCCESS = 0,
        SYSTEM_ERROR = 1,
        SYSTEM_BUSY = 2,
        REQUEST_CODE_NOT_SUPPORTED = 3,
        TRANSACTION_FAILED = 4,
        FLUSH_DISK_TIMEOUT = 10,
        SLAVE_NOT_AVAILABLE = 11,
        FLUSH_SLAVE_TIMEOUT = 12,
        MESSAGE_ILLEGAL = 13,
        SERVICE_NOT_AVAILABLE = 14,
        VERSION_NOT_SUPPORTED = 15,
        NO_PERMISSION = 16,
        TOPIC_NOT_EXIST = 17,
        TOPIC_EXIST_ALREADY = 18,
        PULL_NOT_FOUND = 19,
        PULL_RETRY_IMMEDIATELY = 20,
        PULL_OFFSET_MOVED = 21,
        QUERY_NOT_FOUND = 22,
        SUBSCRIPTION_PARSE_FAILED = 23,
        SUBSCRIPTION_NOT_EXIST = 24,
        SUBSCRIPTION_NOT_LATEST = 25,
        SUBSCRIPTION_GROUP_NOT_EXIST = 26,
        FILTER_DATA_NOT_EXIST = 27,
        FILTER_DATA_NOT_LATEST = 28,
        INVALID_PARAMETER = 29,
        TRANSACTION_SHOULD_COMMIT = 200,
        TRANSACTION_SHOULD_ROLLBACK = 201,
        TRANSACTION_STATE_UNKNOW = 202,
        TRANSACTION_STATE_GROUP_WRONG = 203,
        NO_BUYER_ID = 204,
        NOT_IN_CURRENT_UNIT = 205,
        CONSUMER_NOT_ONLINE = 206,
        CONSUME_MSG_TIMEOUT = 207,
        NO_MESSAGE = 208,
        POLLING_FULL = 209,
        POLLING_TIMEOUT = 210,
        BROKER_NOT_EXIST = 211,
        BROKER_DISPATCH_NOT_COMPLETE = 212,
        BROADCAST_CONSUMPTION = 213,
        FLOW_CONTROL = 215,
        NOT_LEADER_FOR_QUEUE = 501,
        ILLEGAL_OPERATION = 604,
        GO_AWAY = 1500,
        CONTROLLER_FENCED_MASTER_EPOCH = 2000,
        CONTROLLER_FENCED_SYNC_STATE_SET_EPOCH = 2001,
        CONTROLLER_INVALID_MASTER = 2002,
        CONTROLLER_INVALID_REPLICAS = 2003,
        CONTROLLER_MASTER_NOT_AVAILABLE = 2004,
        CONTROLLER_INVALID_REQUEST = 2005,
        CONTROLLER_BROKER_NOT_ALIVE = 2006,
        CONTROLLER_NOT_LEADER = 2007,
        CONTROLLER_BROKER_METADATA_NOT_EXIST = 2008,
        CONTROLLER_INVALID_CLEAN_BROKER_METADATA = 2009,
        CONTROLLER_BROKER_NEED_TO_BE_REGISTERED = 2010,
        CONTROLLER_MASTER_STILL_EXIST = 2011,
        CONTROLLER_ELECT_MASTER_FAILED = 2012,
        CONTROLLER_ALTER_SYNC_STATE_SET_FAILED = 2013,
        CONTROLLER_BROKER_ID_INVALID = 2014,
        CONTROLLER_JRAFT_INTERNAL_ERROR = 2015,
        CONTROLLER_BROKER_LIVE_INFO_NOT_EXISTS = 2016,
        LMQ_QUOTA_EXCEEDED = 2017,
        LITE_SUBSCRIPTION_QUOTA_EXCEEDED = 2018,
        USER_NOT_EXIST = 3001,
        POLICY_NOT_EXIST = 3002,
    }
}

/// RocketMQ versions on which behaviour depends, as their ordinals in Java's `MQVersion` enum.
pub mod version {

    /// The version that mqcontainer announces: 5.5.0.
    pub const CURRENT: i32 = V5_5_0;

    /// First version whose consumers respond to GET_CONSUMER_STATUS_FROM_CLIENT.
    pub const V3_0_7_SNAPSHOT: i32 = 28;
    /// First version whose consumers include `maxReconsumeTimes` when they send a message back for a retry.
    pub const V3_4_9: i32 = 121;
    /// The version that the Go remoting client sends.
    pub const V4_5_2: i32 = 317;
    /// Newest version that omits `_UNIQUE_KEY_QUERY` from the content that an ACL signature covers.
    pub const V4_9_3: i32 = 399;
    /// First version that can parse a route in standard JSON, where the broker ids that serve as keys are quoted.
    pub const V4_9_4: i32 = 401;
    /// First version of the 5.x line; its compressed registrations end with static-topic mappings.
    pub const V5_0_0: i32 = 413;
    /// Java 5.5.0.
    pub const V5_5_0: i32 = 513;

    const V4_0_0_SNAPSHOT: i32 = 212;
    /// The last ordinal, which stands for all versions after 5.9.9.
    const HIGHER_VERSION: i32 = 612;

    /// Returns the Java enum name of a version, for metric labels. From 4.0.0 on, the enum alternates between each
    /// version's snapshot and its release, so the name can be computed. All older versions are named `V3`.
    #[must_use]
    pub fn name(ordinal: i32) -> String {
        if ordinal < V4_0_0_SNAPSHOT {
            return "V3".to_owned();
        }
        if ordinal >= HIGHER_VERSION {
            return "HIGHER_VERSION".to_owned();
        }
        let number = (ordinal - V4_0_0_SNAPSHOT) / 2;
        let suffix = if (ordinal - V4_0_0_SNAPSHOT) % 2 == 0 { "_SNAPSHOT" } else { "" };
        format!("V{}_{}_{}{suffix}", 4 + number / 100, number / 10 % 10, number % 10)
    }
}

/// The numbers by which a header names the sender's programming language (Java: `LanguageCode`).
///
/// mqcontainer's requests and responses carry [`RUST`](language::RUST), or [`JAVA`](language::JAVA) if the peer is too
/// old to know that value. A Java broker reads the language of a request to recognize C++ clients (in
/// INVOKE_BROKER_TO_RESET_OFFSET), and to show it in connection lists and metrics.
pub mod language {
    /// Java. This is also the default when a header has no language.
    pub const JAVA: u8 = 0;
    /// C++. Its clients expect the offsets of an offset reset as a list instead of a map.
    pub const CPP: u8 = 1;
    /// Python.
    pub const PYTHON: u8 = 3;
    /// Any language that has no number of its own.
    pub const OTHER: u8 = 7;
    /// Go.
    pub const GO: u8 = 9;
    /// Rust, which mqcontainer reports.
    pub const RUST: u8 = 12;

    const NAMES: [&str; 14] = [
        "JAVA", "CPP", "DOTNET", "PYTHON", "DELPHI", "ERLANG", "RUBY", "OTHER", "HTTP", "GO", "PHP", "OMS", "RUST",
        "NODE_JS",
    ];

    /// Returns the Java enum name, as used in JSON headers. An unknown number gives `OTHER`.
    #[must_use]
    pub fn name(number: u8) -> &'static str {
        NAMES.get(usize::from(number)).copied().unwrap_or("OTHER")
    }

    /// Returns the number for a Java enum name in any letter case. An unknown name gives [`OTHER`].
    #[must_use]
    pub fn number(name: &str) -> u8 {
        NAMES
            .iter()
            .position(|known| known.eq_ignore_ascii_case(name))
            .and_then(|position| u8::try_from(position).ok())
            .unwrap_or(OTHER)
    }

    /// Returns the language that mqcontainer reports to a peer of this version. The oldest Java clients cannot parse a
    /// header that names a language which they do not know.
    #[must_use]
    pub fn reported_to(peer_version: i32) -> u8 {
        if peer_version < super::version::V4_9_4 { JAVA } else { RUST }
    }
}

/// Restores a request code that the binary header truncated to 16 bits. For example, 3442 becomes POP_MESSAGE (200050).
///
/// Java servers look up the truncated number and respond "not supported". This function restores the known codes from
/// 200050 on, whose upper 16 bits are 3. Their truncated values collide with no other request code.
#[must_use]
pub fn restore_truncated_request(code: i32) -> i32 {
    let untruncated = code.saturating_add(3 << 16);
    if request_name(code).is_none() && request_name(untruncated).is_some() { untruncated } else { code }
}

/// The start of the remark of a send that is refused for a lack of replicas. RocketMQ has no response code for that.
pub const NOT_ENOUGH_REPLICAS: &str = "in-sync replicas not enough";

/// The start of the remark of a request that a quota has refused, and that therefore had no effect.
pub const OVER_QUOTA: &str = "[QUOTA]start flow control for a while";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_codes_are_restored() {
        for code in 0..=300_000 {
            if request_name(code).is_some() {
                assert_eq!(restore_truncated_request(i32::from(code as i16)), code);
            }
        }
    }

    #[test]
    fn versions_have_names() {
        let names =
            [-1, 212, version::V4_5_2, version::V4_9_3, version::V5_0_0, version::V5_5_0, 611, 612].map(version::name);
        let expected = ["V3", "V4_0_0_SNAPSHOT", "V4_5_2", "V4_9_3", "V5_0_0", "V5_5_0", "V5_9_9", "HIGHER_VERSION"];
        assert_eq!(names, expected);
    }

    #[test]
    fn languages_have_names_and_numbers() {
        for number in 0..=13 {
            assert_eq!(language::number(language::name(number)), number);
        }
        assert_eq!((language::name(200), language::number("COBOL")), ("OTHER", language::OTHER));
    }
}
