//! Bodies of VERIFY_STORE, which makes a replica check its commit log, compare it with the others' and repair it.

use serde::{Deserialize, Serialize};

/// The request, as JSON. The response to every action is a [`VerifyProgress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VerifyRequest {
    /// What the replica does before it reports its progress.
    pub action: VerifyAction,
    /// How fast the replica advances through its log. Only `Start` uses it.
    #[serde(default)]
    pub bytes_per_second: u64,
}

/// The operation that a [`VerifyRequest`] asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum VerifyAction {
    /// Starts a verification, or changes the rate of the running one.
    Start,
    /// Reports the progress and changes nothing.
    Status,
    /// Ends the verification and discards its progress.
    Stop,
}

/// The phase of a replica's latest verification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum VerifyState {
    /// There has been no verification since the broker started, or it was stopped.
    #[default]
    Idle,
    /// The replica is still checking its log or looking for repairs.
    Running,
    /// The verification has ended, early if [`VerifyProgress::error`] is set.
    Finished,
}

/// The response, which describes the replica's latest verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VerifyProgress {
    /// Whether a verification is running or has ended.
    pub state: VerifyState,
    /// The commit log offset at which the verification has started.
    pub start_offset: i64,
    /// How far the verification has advanced from `start_offset`.
    pub checked_bytes: u64,
    /// The size of the part of the log that the verification covers.
    pub total_bytes: u64,
    /// The number of records repaired and of files rebuilt since the verification started.
    pub repaired: u64,
    /// The current number of damaged ranges and files, whenever they were found.
    pub unrepaired: u64,
    /// The current number of records that differ from another replica's.
    pub conflicts: u64,
    /// The replicas with which a part of the log could not be compared.
    pub unreached: Vec<String>,
    /// The local error that has ended the verification early.
    pub error: Option<String>,
}
