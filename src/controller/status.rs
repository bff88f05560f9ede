//! What a Controller shows of itself.

use crate::quorum::RaftStatus;

/// Upper bounds of the times from an entry to its commit.
pub const COMMIT_BOUNDS_MILLIS: [u64; 13] = [1, 3, 5, 10, 30, 50, 100, 300, 500, 1_000, 3_000, 5_000, 10_000];

/// One Controller at one moment.
#[derive(Clone, Debug)]
pub struct Status {
    /// Its part among the Controllers.
    pub raft: RaftStatus,
    /// It began without a file and has not copied its leader's yet; until then its vote counts only with everybody's.
    pub is_catching_up: bool,
    /// Why it cannot write its file.
    pub disk_error: Option<String>,
    /// Length of that file.
    pub file_bytes: usize,
    /// The entries that it has made.
    pub appends: AppendStats,
    /// The broker names, as of its newest entry.
    pub groups: Vec<GroupStatus>,
}

/// The brokers of one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// `brokerClusterName`.
    pub cluster: String,
    /// `brokerName`.
    pub name: String,
    /// Id of the master.
    pub master: Option<i64>,
    /// Its address.
    pub master_address: Option<String>,
    /// Rises with every election, and when the group loses its master.
    pub master_epoch: i32,
    /// The SyncStateSet.
    pub in_sync: Vec<i64>,
    /// The replicas whose heartbeats reach this Controller.
    pub alive: Vec<i64>,
    /// Those that this Controller has held.
    pub elections: ElectionCounts,
}

/// Elections by their result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionCounts {
    /// Somebody was elected.
    pub new_master: u64,
    /// The master was alive.
    pub same_master: u64,
    /// Nobody could take over.
    pub without_master: u64,
}

/// Entries by what became of them.
#[derive(Clone, Copy, Debug, Default)]
pub struct AppendStats {
    /// Committed ones by [`COMMIT_BOUNDS_MILLIS`], and those that took longer.
    pub committed: [u64; COMMIT_BOUNDS_MILLIS.len() + 1],
    /// Their times together.
    pub total_millis: u64,
    /// Those that were not committed when it stepped down.
    pub abandoned: u64,
}

impl AppendStats {
    pub(super) fn committed(&mut self, millis: i64) {
        let millis = millis.unsigned_abs();
        self.committed[COMMIT_BOUNDS_MILLIS.partition_point(|bound| *bound < millis)] += 1;
        self.total_millis += millis;
    }
}
