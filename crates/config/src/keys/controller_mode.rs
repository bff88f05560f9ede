//! Keys of brokers in Controller mode (Java: `BrokerConfig`, `MessageStoreConfig`).
//!
//! Each entry has a name, a type, a default and a description. In `Key::with_derived_default`, the default is not a
//! value but a text that says how the value is determined.

use super::{Key, Kind, int, millis};

const HOUR_MILLIS: i64 = 3_600_000;

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "enableControllerMode",
        Kind::Bool,
        "false",
        "Let a Controller elect the master among the brokers with this brokerName. brokerRole is then ignored, and \
         brokerId only distinguishes brokers of the same name within one container.",
    ),
    Key::new(
        "controllerAddr",
        Kind::Addresses,
        "",
        "Addresses of all Controllers in the group that manages this broker.",
    ),
    Key::new(
        "controllerHeartBeatTimeoutMills",
        millis(100, HOUR_MILLIS),
        "10000",
        "Time without a heartbeat after which the Controller replaces this broker as master. The broker stops \
         accepting messages before that.",
    ),
    Key::new(
        "syncBrokerMetadataPeriod",
        millis(10, HOUR_MILLIS),
        "5000",
        "Maximum interval between queries to the Controller for the current master. Every heartbeat also counts as \
         a query.",
    ),
    Key::new(
        "allAckInSyncStateSet",
        Kind::Bool,
        "true",
        "Acknowledge a message, and make it visible to consumers, only when the whole SyncStateSet has it. Without \
         this, a failover can lose messages.",
    ),
    Key::new(
        "haMaxTimeSlaveNotCatchup",
        millis(10, HOUR_MILLIS),
        "15000",
        "A slave that lags for longer than this is removed from the SyncStateSet. A slave that disconnects is \
         removed immediately.",
    ),
    Key::new(
        "asyncLearner",
        Kind::Bool,
        "false",
        "Replicate the commit log without joining the SyncStateSet. Sends do not wait for this broker, and it is \
         never elected.",
    ),
    Key::new(
        "brokerElectionPriority",
        int(i32::MIN as i64, i32::MAX as i64),
        "2147483647",
        "Among replicas with equal commit logs, the one with the smallest value is elected.",
    ),
    Key::with_derived_default(
        "storePathBrokerIdentity",
        Kind::Path,
        "brokerIdentity under storePathRootDir",
        "File that stores the broker id assigned by the Controller.",
    ),
    Key::with_derived_default(
        "storePathEpochFile",
        Kind::Path,
        "epochFileCheckpoint under storePathRootDir",
        "File that records which master epoch wrote each part of the commit log. A custom path applies only with \
         enableControllerMode.",
    ),
];
