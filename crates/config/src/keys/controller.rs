//! Keys of the Controller (Java: `ControllerConfig`, `JraftConfig`).
//!
//! Each entry has a name, a type, a default and a description. In `Key::with_derived_default`, the default is not a
//! value but a text that says how the value is determined. `reloadable` keys can be changed at run time.

use super::{Key, Kind, millis};

pub(super) const KEYS: &[Key] = &[
    Key::with_derived_default(
        "controllerDLegerGroup",
        Kind::Name,
        "`controller`",
        "Name of the Controller group. It must be the same on all Controllers.",
    ),
    Key::with_derived_default(
        "controllerDLegerPeers",
        Kind::Peers,
        "one Controller, on port 9878 of this machine",
        "The one, three or five Controllers of the group, with the addresses at which brokers, tools and other \
         Controllers reach them. This Controller listens on the port of its own entry.",
    ),
    Key::with_derived_default(
        "controllerDLegerSelfId",
        Kind::Member,
        "the only peer, if there is just one",
        "Id of this Controller in controllerDLegerPeers.",
    ),
    Key::with_derived_default(
        "controllerStorePath",
        Kind::Path,
        "$HOME/DLedgerController",
        "Directory for the Controller's state. Each Controller uses its own subdirectory, such as controller-n0 for \
         n0.",
    ),
    Key::with_derived_default(
        "bindAddress",
        Kind::Ip,
        "bindAddress of [container]",
        "Address on which the Controller listens.",
    ),
    Key::new(
        "enableElectUncleanMaster",
        Kind::Bool,
        "false",
        "Elect an out-of-sync replica if no in-sync replica is alive. Acknowledged messages may be lost.",
    )
    .reloadable(),
    Key::new(
        "election.rebalance_delay",
        millis(0, 86_400_000),
        "0",
        "Move a master to a replica with a smaller brokerElectionPriority once that replica has been in sync for this \
         long. With 0, a working master stays where it is.",
    )
    .reloadable(),
    Key::new(
        "notifyBrokerRoleChanged",
        Kind::Bool,
        "true",
        "Notify Java brokers of a new master immediately instead of waiting for their next poll. mqcontainer \
         brokers are always notified.",
    )
    .reloadable(),
    Key::new(
        "controllerHeartBeatTimeoutMills",
        millis(100, 3_600_000),
        "10000",
        "Heartbeat timeout for brokers that do not report their own, or that have sent no heartbeat since the \
         Controller started.",
    )
    .reloadable(),
    Key::new(
        "scanNotActiveBrokerInterval",
        millis(10, 3_600_000),
        "5000",
        "Interval between scans of all brokers. A master is replaced as soon as its heartbeat times out, regardless \
         of this interval.",
    )
    .reloadable(),
    Key::new(
        "controllerType",
        Kind::Words(&["DLedger", "jRaft"]),
        "DLedger",
        "With jRaft, the four jRaft keys supply the defaults for the group name, the peers and this Controller's \
         id. The implementation is the same for both types.",
    ),
    Key::new("jRaftGroupId", Kind::Name, "jRaft-Controller", "Name of the group."),
    Key::new(
        "jRaftControllerRPCAddr",
        Kind::Addresses,
        "localhost:9770,localhost:9771,localhost:9772",
        "Addresses of the Controllers n0, n1 and so on.",
    ),
    Key::new(
        "jRaftInitConf",
        Kind::Addresses,
        "localhost:9880,localhost:9881,localhost:9882",
        "jRaft ids of the Controllers, in the order of jRaftControllerRPCAddr. These addresses are only \
         identifiers; no port is opened for them.",
    ),
    Key::new("jRaftServerId", Kind::Address, "localhost:9880", "This Controller's entry in jRaftInitConf."),
    Key::with_derived_default(
        "configStorePath",
        Kind::Path,
        "none",
        "Properties file to which mqadmin updateControllerConfig writes. Set it to the Controller's own \
         configuration file so that changes survive a restart.",
    ),
    Key::new(
        "configBlackList",
        Kind::List(';'),
        "configBlackList;configStorePath",
        "Keys of this table that mqadmin updateControllerConfig may not change.",
    ),
];

/// The keys of Java's `ControllerConfig` and `JraftConfig` that are not in `KEYS`.
pub(super) const OTHER_JAVA_KEY_NAMES: &str = "
    controllerRequestThreadPoolQueueCapacity controllerThreadPoolNums electMasterMaxRetryCount isProcessReadEvent
    jRaftElectionTimeoutMs jRaftScanWaitTimeoutMs jRaftSnapshotIntervalSecs listenPort mappedFileSize
    metricGrpcExporterIntervalInMills metricGrpcExporterTimeOutInMills metricLoggingExporterIntervalInMills metricsExporterType
    metricsGrpcExporterHeader metricsGrpcExporterTarget metricsInDelta metricsLabel metricsPromExporterHost
    metricsPromExporterPort processReadEvent rocketmqHome scanInactiveMasterInterval
";
