//! Keys of `[container]`, `[http]` and `[namesrv]` (Java: `BrokerContainerConfig`, `NettyServerConfig`, `NamesrvConfig`).

use super::{I32_MAX, Key, Kind, MAIN_PORT, PORT, bytes, int, millis};
use crate::config::units::TimeUnit;

const MIB: i64 = 1 << 20;

pub(super) const CONTAINER: &[Key] = &[
    Key::new(
        "listenPort",
        MAIN_PORT,
        "10811",
        "Admin port of the container (mqadmin addBroker, removeBroker, getBrokerConfig); listenPort - 2 answers the same.",
    ),
    Key::computed(
        "namesrvAddr",
        Kind::Addresses,
        "without [namesrv] what the brokers name, else NAMESRV_ADDR of the environment, else the NameServer inside, else none",
        "NameServers at which every broker registers; replaces namesrvAddr of the single brokers, as in Java's container.",
    )
    .reloadable(),
    Key::new(
        "bindAddress",
        Kind::Ip,
        "0.0.0.0",
        "Address on which the ports of the container and of its brokers listen.",
    ),
    Key::new(
        "brokerConfigPaths",
        Kind::List(':'),
        "",
        "Java .conf files, one broker each, besides the [[broker]] tables.",
    ),
    Key::new(
        "configBlackList",
        Kind::List(';'),
        "configBlackList;brokerConfigPaths",
        "Keys of this table that mqadmin updateBrokerConfig may not change; those of the default and rocketmqHome always.",
    ),
    Key::new(
        "serverChannelMaxIdleTimeSeconds",
        Kind::Time {
            unit: TimeUnit::Seconds,
            min: 1,
            max: 86_400,
        },
        "120",
        "A connection without traffic for this long is closed.",
    ),
    Key::computed(
        "serverWorkerThreads",
        int(1, 1024),
        "the number of processors, at most 8",
        "Worker threads of the one runtime that serves all brokers; one more is kept in reserve for when a disk hangs.",
    ),
    Key::computed(
        "rocketmqHome",
        Kind::Path,
        "ROCKETMQ_HOME of the environment, else none",
        "Shown to tools that ask for it; nothing is read from there.",
    ),
    Key::new(
        "limits.connections",
        int(1, 1_000_000),
        "20000",
        "Open connections on all ports together; further ones are closed at once. Fewer where the process may open too few files for them \
         beside those of its stores (ulimit -n).",
    ),
    Key::new(
        "limits.inbound_bytes",
        bytes(16 * MIB, 1 << 40),
        "512MiB",
        "Bytes of requests read and not answered yet, all brokers together. Each may have as much as it leaves to others, further ones are \
         answered busy; so brokers that are stuck leave room for the rest.",
    ),
    Key::new(
        "limits.partial_bytes",
        bytes(32 * MIB, 1 << 40),
        "128MiB",
        "Bytes of frames that have not arrived completely, all connections together: beyond it frames above 64 KiB wait, and above \
         half of it frames that take longer than 5 s are closed. Every connection may hold one read of 64 KiB beyond it, in \
         which a shorter frame has begun.",
    ),
    Key::new(
        "limits.outbound_bytes",
        bytes(16 * MIB, 1 << 40),
        "256MiB",
        "Bytes that wait for slow readers, all connections together. Who reads steadily gets more when there is room again; beyond it \
         connections that take nothing are closed.",
    ),
    Key::new(
        "limits.io_threads",
        int(1, 256),
        "4",
        "Threads of the shared pool for disk work that may block.",
    ),
    Key::new(
        "limits.outbox_frames",
        int(1, I32_MAX),
        "1024",
        "Answers that may wait for a slow reader on one connection; it is not read beyond that.",
    ),
    Key::computed(
        "log.file",
        Kind::Path,
        "none, the log goes to stderr",
        "File for the log, which the program sets aside as .1, .2, ... when it is full; ~/ is the home directory.",
    ),
    Key::new("log.size", bytes(MIB, 1 << 40), "128MiB", "Length of one file of the log."),
    Key::new("log.files", int(1, 1_000), "10", "Files of the log that are kept, with the one that is written."),
];

pub(super) const HTTP: &[Key] = &[Key::new(
    "listen",
    Kind::Endpoint,
    "127.0.0.1:5557",
    "Address of /metrics, /livez, /readyz and /brokers, one endpoint for the whole process.",
)];

pub(super) const NAMESRV: &[Key] = &[
    Key::new("listenPort", PORT, "9876", "Port of the NameServer inside."),
    Key::computed("bindAddress", Kind::Ip, "bindAddress of [container]", "Address on which the NameServer listens."),
    Key::computed(
        "kvConfigPath",
        Kind::Path,
        "$HOME/namesrv/kvConfig.json",
        "File of the key-value configuration (mqadmin updateKvConfig, order topics). Beside it stands which brokers mqadmin wipeWritePerm has closed.",
    ),
    Key::new(
        "supportActingMaster",
        Kind::Bool,
        "false",
        "Show the slave with the smallest id as acting master of a group without master.",
    ),
    Key::new(
        "notifyMinBrokerIdChanged",
        Kind::Bool,
        "false",
        "Tell the brokers of a group when its smallest broker id changes.",
    ),
    Key::new(
        "scanNotActiveBrokerInterval",
        millis(10, 3_600_000),
        "5000",
        "How often brokers whose heartbeats have stopped are looked for.",
    ),
    Key::new(
        "returnOrderTopicConfigToBroker",
        Kind::Bool,
        "true",
        "Answer registrations with the configuration of ordered topics.",
    ),
    Key::new(
        "enableControllerInNamesrv",
        Kind::Bool,
        "false",
        "Start a Controller too; its keys may stand in this table or file.",
    ),
    Key::new("orderMessageEnable", Kind::Bool, "false", "Put the configuration of ordered topics into routes."),
    Key::new(
        "deleteTopicWithBrokerRegistration",
        Kind::Bool,
        "false",
        "Remove a topic that a broker's registration no longer lists.",
    ),
    Key::new(
        "configBlackList",
        Kind::List(';'),
        "configBlackList;configStorePath;kvConfigPath",
        "Keys of this table that mqadmin updateNamesrvConfig may not change; those of the default and rocketmqHome always.",
    ),
];
