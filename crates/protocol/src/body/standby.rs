//! What a DLedger leader reports about the standbys of its group.

use serde::{Deserialize, Serialize};

/// How far one standby is behind, by the leader's monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StandbyLag {
    /// The standby's member number.
    pub member: u32,
    /// Its IP address or DNS name.
    pub host: String,
    /// The age of the leader's newest state that the standby is known to have. It grows while the standby is absent,
    /// even if nothing is written.
    pub lag_millis: i64,
    /// Whether the standby has not caught up with this leader yet. The lag then counts from the leader's election or
    /// the standby's addition, and the copy may be older.
    pub is_lower_bound: bool,
    /// Whether the standby responds and replicates.
    pub is_connected: bool,
    /// Whether it is connected, and has acknowledged the leader's whole log.
    pub is_complete: bool,
}
