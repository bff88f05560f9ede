//! Raft consensus over byte offsets: decides a group's leader, term and commit offset. This crate does no I/O.
//!
//! Log bytes do not travel in Raft messages, but over a separate replication connection, the HA link. An epoch is the
//! range of the log written in one term. The marker is the first record of a term. The diagram shows a member's roles
//! and, below them, the `Event`s that `Raft` takes and the `Action`s that it returns.
//!
//! ```text
//!                      no heartbeat for an election timeout
//!            +----------------------------------------------+
//!            |                                              v
//!   start -> Follower <-- refused, or a leader is alive -- PreCandidate
//!            ^  ^  |                                        | a majority would vote for it
//!            |  |  +--- TakeOver from its leader ------+    v
//!            |  +------ a higher term, or no winner ---+- Candidate --- saves term and own vote, then requests votes
//!            |                                              | a majority has voted
//!            +--- a higher term; no majority responds; --  Leader
//!                 leadership transfer; disk failure
//!
//!   Message, Saved, MarkerAppended, Matched, Durable ... --> handle --> Save, Send, Lead, Follow, Commit ...
//!   time --------------------------------------------------> tick ---->
//! ```
//!
//! | Raft (Ongaro, Ousterhout 2014) | This implementation | Section |
//! |---|---|---|
//! | currentTerm, votedFor | [`HardState`], on disk before any response ([`Action::Save`]) | 5.1, 5.2, figure 2 |
//! | log\[\], entry | the commit log's bytes; a byte's term is its epoch's number (`replication::epochs`) | 5.3 |
//! | lastLogIndex, lastLogTerm | [`LogEnd`]: the log's end offset and the epoch of its last byte | 5.4.1 |
//! | RequestVote: term, candidateId, lastLog... | [`Message::Vote`], its sender, [`LogEnd`] | 5.2, 5.4.1 |
//! | AppendEntries: entries, prevLog... | the HA link: its handshake truncates by epoch, frames carry bytes | 5.3 |
//! | AppendEntries: empty, leaderCommit | [`Message::Heartbeat`] | 5.2, 5.3 |
//! | nextIndex\[\] | the next offset that the leader sends on the HA link | 5.3 |
//! | matchIndex\[\] | [`Event::Matched`], only from links of the current term | 5.3, 5.4.2 |
//! | commitIndex | [`Action::Commit`]: `commit.rs` | 5.3, 5.4.2 |
//! | lastApplied | the offset up to which consume queues are built, at most the commit offset | 5.3 |
//! | no-op at the start of a term | the marker, [`Event::MarkerAppended`] | 8 |
//! | pre-vote; leader steps down without a quorum | `election.rs`; `lease.rs` | thesis 9.6; 6.2 |
//! | transfer, TimeoutNow | [`Event::TransferLeadership`], [`Message::TakeOver`]: `transfer.rs` | thesis 3.10 |
//! | learner (non-voting member) | [`Membership::learners`] | thesis 4.2.1 |
//! | stable storage | not assumed; a member may lose acknowledged data: `log_loss.rs`, `marks.rs` | 5.1 |
//! | single-server changes | [`Event::ChangeMembership`]: `membership_change.rs`, no log record | thesis 4.1 |
//!
//! The log has Java's format, so it cannot hold membership records. The membership is stored beside the log and
//! propagated separately, ordered by (term, version), as in MongoDB (Schultz, Dardik, Tripakis: Design and Analysis of
//! a Logless Dynamic Reconfiguration Protocol, 2021):
//! - A voter votes only for a candidate whose membership is at least as new as its own.
//! - A new leader saves its membership again with its own term.
//! - A membership change requires that a majority has the current membership on disk and holds everything that is
//!   committed, including a record of the leader's term.
//!
//! Invariants:
//! - A term has one leader.
//! - A vote or a heartbeat acknowledgement is sent only after the hard state on which it depends is on disk.
//! - A leader commits bytes of earlier terms only by committing bytes of its own term.
//! - The commit offset never decreases.
//! - The vote of a member that may have lost data counts only if all voters vote for the same candidate. If
//!   the member can have lost only the tail of its log, this restriction ends after a timeout (`log_loss.rs`).
//! - No two members may accept writes at the same time, provided that each clock drifts by less than 5 %.
//!
//! This crate must not depend on brokers, stores or sockets. The caller supplies the time and the random seed.

#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod commit;
mod core;
mod election;
mod event;
mod follower;
mod hard_state;
mod leader;
mod lease;
mod log_loss;
mod marks;
mod membership_change;
mod placement;
mod reachability;
mod rng;
mod settled;
mod transfer;

#[cfg(test)]
mod tests;

pub use self::core::Raft;
pub use event::{Action, Event, Options, Role};
pub use hard_state::{HardState, HardStateFileError};
pub use hard_state::{format_marks, parse_marks};
pub use leader::Progress;
pub use log_loss::SuspectedLogLoss;
pub use mqcontainer_protocol::raft::{
    ChangeRefused, Gossip, HighWaterMark, HighWaterMarks, LogEnd, MEMBERS_MAX, MemberChange, MemberId, Membership,
    MembershipId, Message, Term,
};
pub use placement::Placement;
pub use transfer::TransferRefused;
