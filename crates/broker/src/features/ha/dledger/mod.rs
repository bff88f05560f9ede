//! DLedger mode: the broker's reactions to elections and commits in its Raft group (Java: `DLedgerRoleChangeHandler`,
//! `DLedgerCommitLog`). Only `state_file.rs` does I/O.
//!
//! The broker passes Raft messages, replication progress, disk results and the time to [`mqcontainer_quorum`]. That
//! crate tells the broker when to write the `raftState` file, send a Raft message, or change its role.
//!
//! 1. When this member is elected, the store determines each queue's next offset. To avoid waiting for dispatch, it
//!    counts the records that are not in the consume queues yet.
//! 2. The member appends a marker, the first record of its term. It is then the leader: a SYNC_MASTER with id 0.
//! 3. When records are committed, the store makes them visible, and producers get their responses.
//! 4. When the member steps down, waiting requests get a response and it becomes a SLAVE. Its log then accepts data
//!    only from the leader of the current term.
//!
//! Every member other than the leader is a SLAVE whose id is its member number plus one.
//!
//! Changes of topics and subscription groups are commit log records (`handlers/ha/dledger/metadata.rs`). A change is
//! acknowledged when it is committed, and every later leader knows the change, even before that leader has dispatched
//! the record.
//!
//! Followers fetch consumer offsets from the leader as a slave does, up to ten times a second. They learn the leader's
//! address in the replication handshake. Consumer offsets are also written to the commit log
//! (`handlers/ha/dledger/offsets.rs`), where they survive the failure of all members.
//!
//! Invariants:
//! - An epoch (the part of the log that one leader writes) has the number of that leader's term.
//! - Data, truncations and epochs from a replication link of another term are rejected.
//! - A send succeeds only if it is committed in the term in which it was appended. Otherwise its outcome is reported as
//!   unknown.
//! - Committed records are never truncated. A member that would have to truncate them keeps its log, and reports
//!   that it has diverged.
//!
//! This module knows nothing about sockets or how Raft messages are transported.
//!
//! Only sends wait for a leader's overdue lease, which ends shortly before the leader would step down. POP and lock
//! requests fail meanwhile. If they waited, an unlock, which needs no lease, could overtake its lock.

pub(crate) mod deferred_queries;
pub(crate) mod metadata_record;
pub(crate) mod replay;
pub(crate) mod standby;
pub(crate) mod state_file;
#[cfg(test)]
mod tests;

use mqcontainer_protocol::ids::Moment;
use mqcontainer_protocol::raft::MemberId;
use mqcontainer_protocol::topic_name;

pub use mqcontainer_quorum::{Member, RaftStatus};
pub use state_file::{discard_log_if_pending, open_raft_state, suspect_loss_if_copied};

/// The topic of epoch markers. A marker is the first record of each epoch, so that no epoch is empty. The topic is not
/// in the topic table, and its records do not keep a Java broker from opening the store.
pub const MARKER_TOPIC: &str = topic_name::DLEDGER_EPOCH;

/// The maximum number of messages that may wait to be committed. Beyond it, sends are rejected as busy (Java:
/// `LEADER_PENDING_FULL`).
pub(crate) const UNCOMMITTED_MESSAGES_MAX: usize = 10_000;

/// The state of a member whose broker is shutting down.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingShutdown {
    /// The leader at the time when the shutdown began.
    pub(crate) leader: Option<MemberId>,
    pub(crate) deadline: Moment,
}
