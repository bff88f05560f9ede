//! Keys of brokers under a Controller (Java: `BrokerConfig`, `MessageStoreConfig`).

use super::{Key, Kind, int, millis};

const HOUR: i64 = 3_600_000;

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "enableControllerMode",
        Kind::Bool,
        "false",
        "Let a Controller choose the master among the brokers of this name. brokerRole means nothing then, and brokerId only tells \
         brokers of one name in one container apart.",
    ),
    Key::new("controllerAddr", Kind::Addresses, "", "All Controllers of the group that decides for this broker."),
    Key::new(
        "controllerHeartBeatTimeoutMills",
        millis(100, HOUR),
        "10000",
        "Silence after which the Controller replaces this broker as master; it stops taking messages before.",
    ),
    Key::new(
        "syncBrokerMetadataPeriod",
        millis(10, HOUR),
        "5000",
        "The longest time between two questions to the Controller who is master; each heartbeat is one.",
    ),
    Key::new(
        "allAckInSyncStateSet",
        Kind::Bool,
        "false",
        "Answer a producer, and show its message, when the whole SyncStateSet has it. Only then an election loses no message.",
    ),
    Key::new(
        "haMaxTimeSlaveNotCatchup",
        millis(10, HOUR),
        "15000",
        "A slave that is behind for longer leaves the SyncStateSet; one whose connection has ended leaves at once.",
    ),
    Key::new(
        "asyncLearner",
        Kind::Bool,
        "false",
        "Copy the log, but stay out of the SyncStateSet: nobody waits for it, and it is not elected.",
    ),
    Key::new(
        "brokerElectionPriority",
        int(i32::MIN as i64, i32::MAX as i64),
        "2147483647",
        "Of replicas with equal logs the one with the smallest number is elected.",
    ),
    Key::computed(
        "storePathBrokerIdentity",
        Kind::Path,
        "brokerIdentity under storePathRootDir",
        "File with the id that the Controller has given this broker.",
    ),
    Key::computed(
        "storePathEpochFile",
        Kind::Path,
        "epochFileCheckpoint under storePathRootDir",
        "File that says which master wrote which part of the log; another place counts with enableControllerMode only.",
    ),
];
