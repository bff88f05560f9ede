//! Fields with which an mqcontainer broker tells admin tools more than a Java broker does.

use super::header;

header! {
    /// Accepted messages that no consumer can see at the moment. The fields are added to the response header of 202
    /// GET_TOPIC_STATS_INFO for one topic, and to the table of 28 GET_BROKER_RUNTIME_INFO for the whole broker. A field
    /// is absent if the broker does not know the number, as on a slave or while the broker loads its state.
    PendingWorkFields = "PendingWorkFields" {
        /// Timer messages that have not been delivered.
        timers: Option<i64> => "pendingTimers",
        /// Messages in delay levels, including retries. A broker counts them only for all topics together.
        delayed: Option<i64> => "pendingDelayedMessages",
        /// Transactions that are neither committed nor rolled back.
        transactions: Option<i64> => "openTransactions",
        /// Popped messages that have not been acknowledged.
        in_flight: Option<i64> => "messagesInFlight",
    }
}

header! {
    /// 990410 TRACE_MESSAGE, which finds the stored copies of messages.
    TraceRequest<'a> = "TraceRequest" {
        /// The topic to which the messages were sent.
        topic: &'a str => "topic",
        /// A key or id of the messages.
        key: &'a str => "key",
        /// The group whose progress, retries and dead letters are reported, instead of timers and transactions.
        group: Option<&'a str> => "group",
    }
}

header! {
    /// Response to 990402 GET_PROCESS_STATUS, which describes the process that hosts a broker.
    ProcessStatus = "ProcessStatus" {
        /// The open connections of all ports, incoming and outgoing.
        connections: i64 => "connections",
        /// The number of connections at which further clients are refused.
        connection_limit: i64 => "connectionLimit",
        /// When the first of the TLS certificates in use expires, in seconds since the Unix epoch.
        certificate_expires_at: Option<i64> => "certificateExpiresAt",
        /// The number of NameServers with which the process registers its brokers.
        name_servers: i32 => "nameServers",
        /// Whether the broker listens only on a loopback address.
        is_loopback_only: bool => "loopbackOnly" or false,
    }
}

/// Keys that are added to the table of 28 GET_BROKER_RUNTIME_INFO.
pub mod runtime_key {
    /// Why a master rejects sends. It is empty if the master accepts them.
    pub const SEND_REFUSAL: &str = "sendRefusal";
    /// The number of slaves that a master should have.
    pub const SLAVES_EXPECTED: &str = "slavesExpected";
    /// In Controller mode, whether the Controllers' leader responds to the broker.
    pub const REACHES_CONTROLLER: &str = "reachesController";
}
