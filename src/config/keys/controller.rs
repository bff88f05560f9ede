//! Keys of the Controller (Java: `ControllerConfig`, `JraftConfig`).

use super::{Key, Kind, millis};

pub(super) const KEYS: &[Key] = &[
    Key::computed(
        "controllerDLegerGroup",
        Kind::Name,
        "`controller`",
        "Name of the Controllers' group, the same for all of them.",
    ),
    Key::computed(
        "controllerDLegerPeers",
        Kind::Peers,
        "one Controller, on port 9878 of this machine",
        "One, three or five Controllers, with the addresses at which brokers, tools and the others reach them; this one listens on its own port.",
    ),
    Key::computed(
        "controllerDLegerSelfId",
        Kind::Member,
        "the only one",
        "Which of controllerDLegerPeers this Controller is.",
    ),
    Key::computed(
        "controllerStorePath",
        Kind::Path,
        "$HOME/DLedgerController",
        "Where it keeps its file, in a folder of its own: controller-n0 for n0.",
    ),
    Key::computed("bindAddress", Kind::Ip, "bindAddress of [container]", "Address on which the Controller listens."),
    Key::new(
        "enableElectUncleanMaster",
        Kind::Bool,
        "false",
        "Elect a replica that is not in sync when no other is alive; acknowledged messages may be lost.",
    )
    .reloadable(),
    Key::new(
        "notifyBrokerRoleChanged",
        Kind::Bool,
        "true",
        "Tell Java brokers of a new master at once, before they ask; ours are always told.",
    )
    .reloadable(),
    Key::new(
        "controllerHeartBeatTimeoutMills",
        millis(100, 3_600_000),
        "10000",
        "How long a broker may be silent that does not say so itself, or has not been heard since the start.",
    )
    .reloadable(),
    Key::new(
        "scanNotActiveBrokerInterval",
        millis(10, 3_600_000),
        "5000",
        "How often all brokers are looked at; a silent master is replaced when its time is up, whatever this says.",
    )
    .reloadable(),
    Key::new(
        "controllerType",
        Kind::Words(&["DLedger", "jRaft"]),
        "DLedger",
        "With jRaft the four keys below give the defaults of group, peers and own id; the Controller is the same.",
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
        "Their names, in the same order; nobody listens there.",
    ),
    Key::new("jRaftServerId", Kind::Address, "localhost:9880", "Which of jRaftInitConf this Controller is."),
    Key::computed(
        "configStorePath",
        Kind::Path,
        "none",
        "The properties file into which mqadmin updateControllerConfig writes; name the Controller's own, and changes outlast a restart.",
    ),
    Key::new(
        "configBlackList",
        Kind::List(';'),
        "configBlackList;configStorePath",
        "Keys of this table that mqadmin updateControllerConfig may not change.",
    ),
];

/// The other names of `ControllerConfig` and `JraftConfig`.
pub(super) const KNOWN_TO_JAVA: &str = "
    controllerRequestThreadPoolQueueCapacity controllerThreadPoolNums electMasterMaxRetryCount isProcessReadEvent
    jRaftElectionTimeoutMs jRaftScanWaitTimeoutMs jRaftSnapshotIntervalSecs listenPort mappedFileSize
    metricGrpcExporterIntervalInMills metricGrpcExporterTimeOutInMills metricLoggingExporterIntervalInMills metricsExporterType
    metricsGrpcExporterHeader metricsGrpcExporterTarget metricsInDelta metricsLabel metricsPromExporterHost
    metricsPromExporterPort processReadEvent rocketmqHome scanInactiveMasterInterval
";
