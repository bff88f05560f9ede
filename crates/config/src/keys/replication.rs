//! Keys for replication (Java: `MessageStoreConfig`, `BrokerConfig`).
//!
//! Each entry has a name, a type, a default and a description. `reloadable` keys can be changed at run time.

use super::{Key, Kind, bytes, int, millis};

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;
const HOUR_MILLIS: i64 = 3_600_000;

pub(super) const KEYS: &[Key] = &[
    Key::with_derived_default(
        "totalReplicas",
        int(1, 1000),
        "2 for a SYNC_MASTER, otherwise 1",
        "Number of replicas in the broker group, including the master.",
    )
    .reloadable(),
    Key::with_derived_default(
        "inSyncReplicas",
        int(1, 1000),
        "2 for a SYNC_MASTER unless totalReplicas is 1, otherwise 1",
        "Number of replicas that a SYNC_MASTER waits for, including itself; at most totalReplicas. With 1 it waits \
         for no slave.",
    )
    .reloadable(),
    Key::with_derived_default(
        "minInSyncReplicas",
        int(1, 1000),
        "2 in Controller mode with three or more replicas that are no learners, otherwise 1",
        "Lower bound for enableAutoInSyncReplicas; at most inSyncReplicas. In Controller mode, the minimum \
         SyncStateSet size at which the master accepts messages.",
    )
    .reloadable(),
    Key::new(
        "enableAutoInSyncReplicas",
        Kind::Bool,
        "false",
        "With enableSlaveActingMaster, wait for fewer replicas when fewer slaves are in sync, but never for fewer \
         than minInSyncReplicas.",
    )
    .reloadable(),
    Key::new(
        "slaveTimeout",
        millis(1, HOUR_MILLIS),
        "3000",
        "How long a SYNC_MASTER waits for its slaves before it responds with FLUSH_SLAVE_TIMEOUT.",
    )
    .reloadable(),
    Key::new(
        "haMasterAddress",
        Kind::Address,
        "",
        "Replication address (host and haListenPort) of this slave's master. If empty, the slave gets it from the \
         NameServers.",
    ),
    Key::new(
        "haSendHeartbeatInterval",
        millis(10, HOUR_MILLIS),
        "5000",
        "Idle time on a replication connection after which a heartbeat is sent.",
    ),
    Key::new(
        "haHousekeepingInterval",
        millis(10, HOUR_MILLIS),
        "20000",
        "Idle time after which a replication connection is closed.",
    ),
    Key::new(
        "haTransferBatchSize",
        bytes(KIB, 16 * MIB),
        "32KiB",
        "Maximum number of commit log bytes in one frame sent to a slave.",
    ),
    Key::new(
        "haMaxGapNotInSync",
        bytes(0, 1 << 40),
        "256MiB",
        "A slave that lags by more bytes than this does not count as in sync.",
    )
    .reloadable(),
    Key::new(
        "haFlowControlEnable",
        Kind::Bool,
        "false",
        "Limit the replication rate to each slave to maxHaTransferByteInSecond.",
    ),
    Key::new(
        "maxHaTransferByteInSecond",
        bytes(KIB, 1 << 40),
        "100MiB",
        "With haFlowControlEnable, the maximum number of bytes per second sent to one slave.",
    ),
    Key::new(
        "offsetCheckInSlave",
        Kind::Bool,
        "false",
        "Let a slave correct a consumer offset that is outside its queue's range. Otherwise only the master does.",
    )
    .reloadable(),
    Key::with_derived_default(
        "limits.repair_wait",
        millis(0, 24 * HOUR_MILLIS),
        "no limit",
        "How long consumers wait for an unreachable replica that may have a damaged or missing message. After that, \
         they skip the message.",
    )
    .reloadable(),
];
