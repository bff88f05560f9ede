//! DLedger mode: how a broker reacts when [`crate::quorum`] reports that it leads, follows or has committed records
//! (Java: `DLedgerRoleChangeHandler`, `DLedgerCommitLog`). Pure, except for `state_file.rs`.
//!
//! ```text
//! envelopes, link reports, disk, time --> quorum --> Save: write raftState      Send: an envelope to another member
//!
//! Elected:    the store computes each queue's next offset --> Mark: append the marker --> Leads: role SYNC_MASTER
//! StepsDown:  waiting requests get a response, role SLAVE, the log accepts bytes from the leader of that term only
//! Commit:     the store makes the records visible, and producers get their responses
//! ```
//!
//! A leader is a SYNC_MASTER with id 0 as soon as its marker is in its log. Every other member is a SLAVE whose id is
//! its member number plus one. A new leader does not wait for dispatch: it counts the records that are not dispatched
//! yet.
//!
//! Topics and groups go through the log (`handler/metadata.rs`). A change is acknowledged when it is committed, and
//! every later leader has it, even before dispatching it. Followers fetch consumer offsets as a slave does, ten times a
//! second, from the address in the leader's handshake. Offsets also go through the log (`handler/offsets.rs`), where
//! they survive the failure of all members.
//!
//! Invariants:
//! - The epoch that a leader writes has the number of its term.
//! - Bytes, truncations and epochs from a link of another term are rejected.
//! - A send succeeds only by a commit in the term in which it was appended. Otherwise its outcome is reported as
//!   unknown.
//! - Committed records are never truncated. The member fails instead, and the other brokers of the container keep
//!   running.
//!
//! This feature knows nothing about sockets or how envelopes are transported.

pub(crate) mod deferred_queries;
pub(crate) mod handler;
pub(crate) mod metadata_record;
mod state_file;

use crate::protocol::ids::Moment;
use crate::protocol::raft::MemberId;
use crate::protocol::topic_name;

pub use crate::quorum::{Member, RaftStatus};
pub use state_file::{BootMarker, discard_log_if_pending, is_log_discard_pending, open_state};

/// The topic of epoch markers. A marker is the first record of each epoch, so that no epoch is empty. The topic is not
/// in the topic table, and Java opens a store that contains it like any other.
pub const MARKER_TOPIC: &str = topic_name::DLEDGER_EPOCH;

/// The most messages that may wait to be committed (Java: `LEADER_PENDING_FULL`).
pub(crate) const PENDING_MAX: usize = 10_000;

/// The state of a member whose broker is shutting down.
#[derive(Clone, Copy, Debug)]
pub(in crate::broker) struct PendingShutdown {
    /// The leader at the time when the shutdown began.
    leader: Option<MemberId>,
    pub(in crate::broker) deadline: Moment,
}
