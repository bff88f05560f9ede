//! Bodies of VERIFY_STORE, which makes a replica check its commit log, compare it with the others' and repair it.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VerifyRequest {
    pub(crate) action: VerifyAction,
    /// How fast the replica advances through its log. Only `Start` uses it.
    #[serde(default)]
    pub(crate) bytes_per_second: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum VerifyAction {
    /// Starts a verification, or changes the rate of the running one.
    Start,
    Status,
    Stop,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum VerifyState {
    /// There has been no verification since the broker started, or it was stopped.
    #[default]
    Idle,
    Running,
    Finished,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct VerifyProgress {
    pub(crate) state: VerifyState,
    /// The commit log offset at which the verification has started.
    pub(crate) start_offset: i64,
    pub(crate) checked_bytes: u64,
    pub(crate) total_bytes: u64,
    /// The number of records repaired since the verification started.
    pub(crate) repaired: u64,
    /// The current number of damaged ranges, whenever they were found.
    pub(crate) unrepaired: u64,
    /// The current number of records that differ from another replica's.
    pub(crate) conflicts: u64,
    /// The replicas with which a part of the log could not be compared.
    pub(crate) unreached: Vec<String>,
    /// The local error that has ended the verification early.
    pub(crate) error: Option<String>,
}
