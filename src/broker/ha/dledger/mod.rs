//! A broker whose log belongs to a DLedger group: what it does when [`crate::quorum`] says that it leads, follows or has committed something. Pure.
//!
//! ```text
//! envelopes, links' reports, disk, time --> quorum --> Save -> raftState      Send -> an envelope to another member
//!
//!  Elected:    the store counts every queue's next number --> led --> Mark: the marker goes into the log --> Leads: role SYNC_MASTER
//!  StepsDown:  whoever waits is answered, role SLAVE, the log takes a leader's bytes again, of that term alone
//!  Commit:     the store shows it, producers are answered
//! ```
//!
//! A leader is a SYNC_MASTER with id 0 from the moment its marker is in its log, everybody else a SLAVE whose id is its number and one (Java:
//! `DLedgerRoleChangeHandler`). Nothing waits for dispatch: the numbers of records that are not dispatched yet are counted. Topics and
//! groups go through the log (tables.rs): a change is acknowledged when it is committed, and whoever is elected has it, also when it has not dispatched it.
//! Consumer offsets come from the leader as a slave's do, over the address that the leader's greeting names, ten times a second, and through the log
//! (offsets.rs), where they survive all members.
//!
//! Invariants: the epoch a leader writes has the number of its term; bytes, cuts and epochs of a link of another term are refused; an
//! answer is given for a commit of the term in which the message was appended, or the waiter is told that nobody knows; nothing committed is cut away:
//! the member fails instead, and its neighbours live on.
//! Must not know: sockets, how envelopes travel.

pub(crate) mod deferred_queries;
pub(crate) mod handler;
pub(crate) mod metadata_record;
mod state_file;

use crate::protocol::ids::Moment;
use crate::protocol::raft::MemberId;
use crate::protocol::topic_name;

pub use crate::quorum::{Member, RaftStatus};
pub use state_file::{Life, begin_anew, gives_log_up, open_state};

/// The topic of markers: the first record of each epoch, so that none is empty. Not in the table of topics; Java opens a directory with
/// it as any other.
pub const MARKER_TOPIC: &str = topic_name::DLEDGER_EPOCH;

/// Messages that may wait to be committed (Java: `LEADER_PENDING_FULL`).
pub(crate) const PENDING_MAX: usize = 10_000;

/// A member that leaves.
#[derive(Clone, Copy, Debug)]
pub(in crate::broker) struct Leaving {
    /// Who led when it was told to stop.
    leader: Option<MemberId>,
    pub(in crate::broker) until: Moment,
}
