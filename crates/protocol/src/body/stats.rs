//! Bodies for broker statistics, key-value tables and HA status (request codes 28, 103, 219, 315, 907).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A key-value table. Java: `KVTable` (28 GET_BROKER_RUNTIME_INFO, 103 REGISTER_BROKER, 219 GET_KVLIST_BY_NAMESPACE).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KvTable {
    /// Names and values.
    pub table: BTreeMap<String, String>,
}

/// One counter's statistics over three periods. Java: `BrokerStatsData` (315 VIEW_BROKER_STATS_DATA).
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerStatsData {
    /// The last day.
    pub stats_day: BrokerStatsItem,
    /// The last hour.
    pub stats_hour: BrokerStatsItem,
    /// The last minute.
    pub stats_minute: BrokerStatsItem,
}

/// One counter's statistics over one period. Java: `BrokerStatsItem`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerStatsItem {
    /// The average per recorded event, such as the bytes per put. Java's name stands for "average per time".
    pub avgpt: f64,
    /// The sum of all values in the period.
    pub sum: i64,
    /// The rate per second.
    pub tps: f64,
}

/// A broker's replication status. Java: `HARuntimeInfo` (907 GET_BROKER_HA_STATUS).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HaRuntimeInfo {
    /// A slave's link to its master.
    pub ha_client_runtime_info: HaClientRuntimeInfo,
    /// A master's links to its slaves.
    pub ha_connection_info: Vec<HaConnectionRuntimeInfo>,
    /// The number of slaves that are in sync.
    pub in_sync_slave_nums: i32,
    /// Whether this is a master.
    pub master: bool,
    /// The max offset of the master's commit log.
    pub master_commit_log_max_offset: i64,
}

/// A master's view of its link to one slave. Java: `HARuntimeInfo.HAConnectionRuntimeInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HaConnectionRuntimeInfo {
    /// Address of the slave.
    pub addr: String,
    /// The slave's replication lag in bytes.
    pub diff: i64,
    /// Whether the slave is in sync.
    pub in_sync: bool,
    /// The commit log offset that the slave has acknowledged.
    pub slave_ack_offset: i64,
    /// The commit log offset of the next transfer.
    pub transfer_from_where: i64,
    /// The transfer rate in bytes per second.
    pub transferred_byte_in_second: i64,
}

/// A slave's view of its link to the master. Java: `HARuntimeInfo.HAClientRuntimeInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HaClientRuntimeInfo {
    /// Whether the link is up.
    pub activated: bool,
    /// Time of the last read.
    pub last_read_timestamp: i64,
    /// Time of the last write.
    pub last_write_timestamp: i64,
    /// Address of the master.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_addr: Option<String>,
    /// The offset up to which the master's commit log is flushed.
    pub master_flush_offset: i64,
    /// The max offset of the slave's commit log.
    pub max_offset: i64,
    /// The transfer rate in bytes per second.
    pub transferred_byte_in_second: i64,
}
