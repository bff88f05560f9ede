//! Body that lists the epochs of a commit log (response to 1007 GET_BROKER_EPOCH_CACHE).

use serde::{Deserialize, Serialize};

/// One epoch. Java: `EpochEntry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EpochEntry {
    /// The commit log offset at which the epoch ends (exclusive); `i64::MAX` for the newest epoch.
    pub end_offset: i64,
    /// The epoch number.
    pub epoch: i32,
    /// The commit log offset at which the epoch starts.
    pub start_offset: i64,
}

/// The epochs of a broker's log. Java: `EpochEntryCache`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EpochEntryCache {
    /// The broker id.
    pub broker_id: i64,
    /// The broker name.
    pub broker_name: String,
    /// The cluster name.
    pub cluster_name: String,
    /// The epochs, oldest first.
    pub epoch_list: Vec<EpochEntry>,
    /// The max offset of the commit log.
    pub max_offset: i64,
}
