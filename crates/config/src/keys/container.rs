//! Keys of `[container]`, `[http]` and `[namesrv]` (Java: `BrokerContainerConfig`, `NettyServerConfig`,
//! `NamesrvConfig`).
//!
//! Each entry has a name, a type, a default and a description. In `Key::with_derived_default`, the default is not a
//! value but a text that says how the value is determined. `reloadable` keys can be changed at run time. The type
//! `MAIN_PORT` accepts only ports from 3 upwards, so that the fast (VIP) port, `listenPort` - 2, is valid too.

use super::{I32_MAX, Key, Kind, MAIN_PORT, PORT, bytes, int, millis};
use crate::units::TimeUnit;

const MIB: i64 = 1 << 20;

pub(super) const CONTAINER: &[Key] = &[
    Key::new(
        "listenPort",
        MAIN_PORT,
        "10811",
        "Admin port of the container (mqadmin addBroker, removeBroker, getBrokerConfig). listenPort - 2 serves the \
         same requests.",
    ),
    Key::with_derived_default(
        "namesrvAddr",
        Kind::Addresses,
        "the brokers' namesrvAddr (only without [namesrv]), else the NAMESRV_ADDR environment variable, else the \
         embedded NameServer, else none",
        "NameServers with which every broker registers. Overrides the namesrvAddr of individual brokers, as in \
         Java's container.",
    )
    .reloadable(),
    Key::new(
        "fetchNameSrvAddrByDnsLookup",
        Kind::Bool,
        "false",
        "Resolve each host name in namesrvAddr and treat each of its IP addresses as a separate NameServer. Use this \
         with a Kubernetes headless service.",
    ),
    Key::new(
        "fetchNamesrvAddrInterval",
        millis(10, 3_600_000),
        "10000",
        "Interval between the DNS lookups of fetchNameSrvAddrByDnsLookup, and between requests to an address server.",
    ),
    Key::new(
        "bindAddress",
        Kind::Ip,
        "0.0.0.0",
        "Address on which the ports of the container and of its brokers listen. On a host with only IPv6, the default \
         is the IPv6 wildcard address.",
    ),
    Key::new(
        "brokerConfigPaths",
        Kind::List(':'),
        "",
        "Java .conf files, one per broker, loaded in addition to the [[broker]] tables.",
    ),
    Key::new(
        "configBlackList",
        Kind::List(';'),
        "configBlackList;brokerConfigPaths",
        "Keys of this table that mqadmin updateBrokerConfig may not change. The default entries and rocketmqHome \
         are always protected.",
    ),
    Key::new(
        "serverChannelMaxIdleTimeSeconds",
        Kind::Time { unit: TimeUnit::Seconds, min: 1, max: 86_400 },
        "120",
        "A connection without traffic for this long is closed.",
    ),
    Key::with_derived_default(
        "serverWorkerThreads",
        int(1, 1024),
        "the number of processors, at most 8",
        "Number of worker threads in the runtime that all brokers share. Saturated brokers move to a second \
         runtime of the same size. Each runtime keeps one extra thread in reserve in case a disk hangs.",
    ),
    Key::with_derived_default(
        "rocketmqHome",
        Kind::Path,
        "the ROCKETMQ_HOME environment variable, else none",
        "Reported to admin tools on request. No files are read from this directory.",
    ),
    Key::with_derived_default(
        "cluster.id",
        Kind::Name,
        "the MQCONTAINER_CLUSTER_ID environment variable, else none",
        "Keeps separate clusters apart: two servers that both have an id refuse each other unless it is the same. Give \
         the same id to all containers that share NameServers or Controllers.",
    ),
    Key::new(
        "masters.rebalance_delay",
        millis(0, 86_400_000),
        "0",
        "Hand masters of this container to others once the spread has been uneven for this long, in DLedger and \
         Controller mode. With 0, masters are not rebalanced automatically.",
    )
    .reloadable(),
    Key::new(
        "masters.route_wait",
        millis(0, 3_600_000),
        "35000",
        "How long maintenance and reload keep a former master running, so that remoting clients can fetch their \
         routes. It should exceed the clients' pollNameServerInterval.",
    )
    .reloadable(),
    Key::new(
        "limits.connections",
        int(1, 1_000_000),
        "20000",
        "Maximum number of open connections across all ports. Further clients are rejected, but other servers and \
         admin tools can still connect. The limit is lowered if ulimit -n does not cover both the connections and \
         the store files.",
    ),
    Key::new(
        "limits.inbound_bytes",
        bytes(16 * MIB, 1 << 40),
        "512MiB",
        "Maximum total size of in-flight requests across all brokers. Each broker gets a share that shrinks as total \
         usage grows, so a stalled broker cannot starve the others. When a broker has used up its share, large sends \
         wait and other requests get a busy response.",
    ),
    Key::new(
        "limits.partial_bytes",
        bytes(32 * MIB, 1 << 40),
        "128MiB",
        "Maximum total size of partially received large frames (64 KiB or more) across all connections. At the limit, \
         further large frames wait. Above half the limit, a connection whose frame takes longer than 5 s is closed. \
         Smaller frames have a separate budget of half this value. While that budget is used up, frames of 4 KiB or \
         more count as large.",
    ),
    Key::new(
        "limits.outbound_bytes",
        bytes(16 * MIB, 1 << 40),
        "256MiB",
        "Maximum total size of unsent responses across all connections. At the limit, responses are delayed until \
         buffer space is free, and connections that have stopped reading are closed.",
    ),
    Key::new("limits.io_threads", int(1, 256), "4", "Number of threads in the shared pool for blocking disk I/O."),
    Key::new(
        "limits.outbox_frames",
        int(1, I32_MAX),
        "1024",
        "Maximum number of unsent frames on one connection. At the limit, the server sends no further requests of its \
         own, such as notifications, over that connection.",
    ),
    Key::with_derived_default(
        "log.file",
        Kind::Path,
        "none, the log goes to stderr",
        "Log file. A full file is rotated to .1, .2 and so on. ~/ stands for the home directory.",
    ),
    Key::new("log.size", bytes(MIB, 1 << 40), "128MiB", "Maximum size of one log file."),
    Key::new("log.files", int(1, 1_000), "10", "Number of log files to keep, including the current one."),
];

pub(super) const HTTP: &[Key] = &[
    Key::new(
        "listen",
        // An IP address with a port. Host names are not accepted.
        Kind::Endpoint,
        "127.0.0.1:5557",
        "Address of /metrics, /livez, /readyz and /brokers, one endpoint for the whole process.",
    ),
    Key::new("show_messages", Kind::Bool, "false", "Let the status page show messages with their bodies."),
    Key::new(
        "host_names",
        Kind::List(';'),
        "",
        "Further names under which the status page and /api respond without a password, such as that of an ingress. IP \
         addresses, localhost and the names that the file gives this container need no entry.",
    ),
];

/// Keys of both `[container]` and a broker. They apply to the whole process.
pub(super) const ADDRESS_SERVER: &[Key] = &[
    Key::new(
        "fetchNamesrvAddrByAddressServer",
        Kind::Bool,
        "false",
        "Get the NameServers of the whole process from an address server, unless namesrvAddr, NAMESRV_ADDR or \
         [namesrv] is set.",
    ),
    Key::with_derived_default(
        "rmqAddressServerDomain",
        Kind::Text,
        "-Drocketmq.namesrv.domain, else Java's default",
        "Host of the address server, or host:port. The default port is 8080.",
    ),
    Key::with_derived_default(
        "rmqAddressServerSubGroup",
        Kind::Text,
        "-Drocketmq.namesrv.domain.subgroup, else nsaddr",
        "Last part of the address server's path, /rocketmq/SUBGROUP.",
    ),
];

pub(super) const NAMESRV: &[Key] = &[
    Key::new("listenPort", PORT, "9876", "Port of the embedded NameServer."),
    Key::with_derived_default(
        "bindAddress",
        Kind::Ip,
        "bindAddress of [container]",
        "Address on which the NameServer listens.",
    ),
    Key::new(
        "networks.ports",
        Kind::Items,
        "",
        "Further ports of the NameServer, each as name=port. Their clients receive the addresses that brokers list \
         under that name in networks.addresses.",
    ),
    Key::new(
        "networks.clients",
        Kind::Items,
        "",
        "Ranges of client addresses, each as name=range, such as office=10.1.0.0/16. A client on listenPort receives \
         the broker addresses for the first range that contains it.",
    ),
    Key::with_derived_default(
        "kvConfigPath",
        Kind::Path,
        "$HOME/namesrv/kvConfig.json",
        "File that stores the key-value configuration (mqadmin updateKvConfig, ordered topics). The brokers made \
         read-only by mqadmin wipeWritePerm are recorded next to it.",
    ),
    Key::new(
        "supportActingMaster",
        Kind::Bool,
        "false",
        "In a broker group without a master, list the slave with the smallest id as acting master.",
    ),
    Key::new(
        "notifyMinBrokerIdChanged",
        Kind::Bool,
        "false",
        "Notify the brokers of a group when its smallest broker id changes.",
    ),
    Key::new(
        "scanNotActiveBrokerInterval",
        millis(10, 3_600_000),
        "5000",
        "Interval between scans for brokers whose heartbeats have stopped.",
    ),
    Key::new(
        "returnOrderTopicConfigToBroker",
        Kind::Bool,
        "true",
        "Include the configuration of ordered topics in registration responses.",
    ),
    Key::new(
        "enableControllerInNamesrv",
        Kind::Bool,
        "false",
        "Also start a Controller. Its keys may be set in this table or file.",
    ),
    Key::new("orderMessageEnable", Kind::Bool, "false", "Put the configuration of ordered topics into routes."),
    Key::new(
        "deleteTopicWithBrokerRegistration",
        Kind::Bool,
        "false",
        "Remove a topic that a broker's registration no longer lists. For mqcontainer masters, this is always done.",
    ),
    Key::new(
        "configBlackList",
        Kind::List(';'),
        "configBlackList;configStorePath;kvConfigPath",
        "Keys of this table that mqadmin updateNamesrvConfig may not change. The default entries and rocketmqHome \
         are always protected.",
    ),
];
