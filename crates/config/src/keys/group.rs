//! Keys for slave-acting-master mode in a broker group (Java: `BrokerConfig`).
//!
//! The arguments of `Key::new` are the name, the type, the default and the description. `millis` takes the minimum and
//! the maximum value.

use super::{Key, Kind, millis};

const HOUR_MILLIS: i64 = 3_600_000;

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "enableSlaveActingMaster",
        Kind::Bool,
        "false",
        "While the master is down, let the live broker with the smallest id act as master, so that consumption and \
         delivery of delayed messages continue. Set it together with slaveReadEnable on all brokers of the group, \
         and set supportActingMaster on the NameServers.",
    ),
    Key::new(
        "skipPreOnline",
        Kind::Bool,
        "false",
        "With enableSlaveActingMaster, go online immediately instead of first catching up with the other brokers of \
         the group.",
    ),
    Key::new(
        "enableRemoteEscape",
        Kind::Bool,
        "false",
        "Let an acting master also forward delayed messages and consumer retries to masters in other containers.",
    ),
    Key::new(
        "lockInStrictMode",
        Kind::Bool,
        "false",
        "Lock queues of ordered consumers on more than half of totalReplicas brokers instead of on one.",
    ),
    Key::new(
        "brokerNotActiveTimeoutMillis",
        millis(1000, HOUR_MILLIS),
        "10000",
        "With enableSlaveActingMaster, the time without a heartbeat after which the NameServers unregister this \
         broker.",
    ),
    Key::new(
        "syncBrokerMemberGroupPeriod",
        millis(100, HOUR_MILLIS),
        "1000",
        "With enableSlaveActingMaster, how often the broker fetches the members of its group from the NameServers.",
    ),
    Key::new(
        "compatibleWithOldNameSrv",
        Kind::Bool,
        "true",
        "With enableSlaveActingMaster, use heartbeats and queries that NameServers older than 5.0 also support.",
    ),
];
