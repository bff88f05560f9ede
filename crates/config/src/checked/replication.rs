//! Replication options (Java: `MessageStoreConfig`).

use std::time::Duration;

use crate::values::Values;

/// Options for commit log replication, on both masters and slaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replication {
    /// `haMasterAddress` as `host:port`. A slave replicates from this address instead of the one from the NameServers.
    pub master_ha_address: Option<String>,
    /// `haSendHeartbeatInterval`: idle time on a connection after which a heartbeat is sent.
    pub heartbeat: Duration,
    /// `haHousekeepingInterval`: idle time after which a replication connection is closed.
    pub housekeeping: Duration,
    /// `haTransferBatchSize`: maximum number of commit log bytes in one frame.
    pub batch_bytes: usize,
    /// `haMaxGapNotInSync`: number of bytes by which a slave may lag and still count as in sync.
    pub max_gap_not_in_sync: i64,
    /// `maxHaTransferByteInSecond` per slave, or `None` unless `haFlowControlEnable` is set.
    pub flow_limit: Option<u64>,
    /// `slaveTimeout`: how long a send waits for slaves before it gets FLUSH_SLAVE_TIMEOUT.
    pub slave_timeout: Duration,
    /// `inSyncReplicas`: number of replicas that a SYNC_MASTER waits for, including itself.
    pub in_sync: u32,
    /// `minInSyncReplicas`: with `auto_in_sync`, the fewest replicas that a master waits for. In Controller mode, it is
    /// also the minimum SyncStateSet size, which a large group raises if the key is not set. In the other modes, it is
    /// at most `in_sync`.
    pub min_in_sync: u32,
    /// `totalReplicas`: number of replicas in the broker group, including the master. Outside Controller mode, it is at
    /// least `in_sync`.
    pub total: u32,
    /// `enableAutoInSyncReplicas`: whether the master waits for fewer replicas when fewer slaves are in sync.
    pub auto_in_sync: bool,
}

impl Replication {
    pub(super) fn from_values(values: &Values) -> Replication {
        let master = values.text("haMasterAddress");
        let limit = values.number("maxHaTransferByteInSecond");
        Replication {
            master_ha_address: (!master.is_empty()).then(|| master.to_owned()),
            heartbeat: values.duration("haSendHeartbeatInterval"),
            housekeeping: values.duration("haHousekeepingInterval"),
            batch_bytes: values.number("haTransferBatchSize"),
            max_gap_not_in_sync: values.number("haMaxGapNotInSync"),
            flow_limit: values.bool("haFlowControlEnable").then_some(limit),
            slave_timeout: values.duration("slaveTimeout"),
            in_sync: values.number("inSyncReplicas"),
            min_in_sync: values.optional_number("minInSyncReplicas").unwrap_or(1),
            total: values.number("totalReplicas"),
            auto_in_sync: values.bool("enableAutoInSyncReplicas"),
        }
    }
}
