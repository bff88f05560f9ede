//! State of a replicated log: which replica may write, which leader wrote each part, and how far the followers are.
//! This module does no I/O.
//!
//! An epoch is the range of the log that one leader wrote. An `Effect` is an action that the owner of the log must
//! carry out. The marker is the first entry of a leader's term (Raft's no-op entry); the effect `Mark` asks the owner
//! to append it.
//!
//! ```text
//! ReplicatedLog = epochs (the writer of each part) + progress (follower offsets) + member (Raft, if it elects the leader)
//!
//! raft::Action --.
//! time, disk ----+--> Member --> Effect --> the owner of the log: a broker or a Controller
//!                       ^------- results: on_promoted, on_marker_appended, handle_event
//!
//! elected:  Elected --> on_promoted --epoch on disk--> Mark --> on_marker_appended --> Leads
//! deposed:  StepsDown --> Follows
//! ```
//!
//! Invariants:
//! - A leader's epoch has the number of its term, and is on disk before the epoch's first byte.
//! - A member serves as leader only after the marker is in the log.
//! - The owner receives `StepsDown` before any other effect of the next term.
//!
//! This module must not depend on messages, topics, requests or sockets. The store owns the bytes of the log.

mod desired_membership;
pub mod epoch_log;
pub mod log;
pub mod member;
pub mod save_tracker;
#[cfg(test)]
pub(crate) mod testing;

pub use log::{LogExtent, ReplicatedLog};
pub use member::{Effect, Member, RaftStatus};
