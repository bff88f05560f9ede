//! Status and statistics of a Controller. An "entry" is an entry of the Controllers' Raft log, and holds the state of
//! all broker groups. The "state file" is the file in which a Controller stores that log.

use mqcontainer_observe::histogram::Histogram;
use mqcontainer_quorum::RaftStatus;

/// Upper bounds of the histogram buckets for the time between appending an entry and committing it.
pub const COMMIT_LATENCY_BUCKETS_MILLIS: [u64; 13] = [1, 3, 5, 10, 30, 50, 100, 300, 500, 1_000, 3_000, 5_000, 10_000];

/// The status of one Controller at a point in time.
#[derive(Clone, Debug)]
pub struct Status {
    /// The Controller's Raft role, term and leader.
    pub raft: RaftStatus,
    /// Whether the Controller started without a state file or with a restored one, and has not yet copied the leader's
    /// state. It may have lost entries that it had acknowledged, so its vote counts only in a unanimous election.
    pub is_catching_up: bool,
    /// The last write error, while the state file cannot be written.
    pub disk_error: Option<String>,
    /// Size of the state file in bytes.
    pub file_bytes: usize,
    /// Statistics of the entries that this Controller appended.
    pub appends: AppendStats,
    /// The broker groups as of the newest entry.
    pub groups: Vec<GroupStatus>,
}

/// The status of the replicas that share one broker name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// `brokerClusterName`.
    pub cluster: String,
    /// `brokerName`.
    pub name: String,
    /// Id of the master.
    pub master: Option<i64>,
    /// Address of the master.
    pub master_address: Option<String>,
    /// The master epoch, which increases with every election and whenever the group loses its master.
    pub master_epoch: i32,
    /// The ids of the replicas in the SyncStateSet.
    pub in_sync: Vec<i64>,
    /// The ids of the replicas whose heartbeats reach this Controller.
    pub alive: Vec<i64>,
    /// Counts of the elections that this Controller has run for the group.
    pub elections: ElectionCounts,
}

/// Election counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionCounts {
    /// Elections that chose a master.
    pub new_master: u64,
    /// Election requests that changed nothing because the master was alive.
    pub same_master: u64,
    /// Elections in which no replica could take over.
    pub without_master: u64,
}

/// Counts of appended entries by outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct AppendStats {
    /// The committed entries by their latency in milliseconds.
    pub commits: Histogram<{ COMMIT_LATENCY_BUCKETS_MILLIS.len() + 1 }>,
    /// Entries that were still uncommitted when this Controller stepped down.
    pub abandoned: u64,
}

impl AppendStats {
    /// Records an entry that was committed `millis` after it was appended.
    pub(super) fn record_commit(&mut self, millis: i64) {
        self.commits.record(&COMMIT_LATENCY_BUCKETS_MILLIS, millis.unsigned_abs());
    }
}
