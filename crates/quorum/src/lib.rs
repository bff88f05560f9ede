//! State of a replicated log: which replica may write, which leader wrote each part, and how much each follower has.
//! This crate does no I/O.
//!
//! `ReplicatedLog` holds the epochs, the followers' offsets and a `Member`. An epoch is the range of the log that one
//! leader wrote. The `Member` is the Raft state, and is present only when Raft elects the leader. The owner of the log
//! is a broker or a Controller. The owner receives `Effect`s, which are commands that it must carry out, and reports
//! the results by calling methods.
//!
//! ```text
//! raft::Action --.
//! time, disk ----+--> Member --> Effect --> the owner of the log
//!                       ^------- results: on_promoted, on_marker_appended, handle_event
//! ```
//!
//! When a member is elected, its owner receives three effects in this order:
//! 1. `Elected`: prepare the log for writes, call `on_promoted`, and save the new epoch.
//! 2. `AppendMarker`: append the marker, which is the first entry of the term (Raft's no-op entry), and call
//!    `on_marker_appended`.
//! 3. `BecameLeader`: start serving as leader.
//!
//! When a leader is deposed, its owner receives two:
//! 1. `StepDown`: stop appending local writes.
//! 2. `Follow`: replicate from the new leader, or wait until one is known.
//!
//! Invariants:
//! - A leader's epoch has the number of its term, and is saved to disk before the leader appends anything.
//! - A member serves as leader only after the marker is in the log.
//! - The owner receives `StepDown` before any other effect of the next term.
//!
//! This crate must not depend on messages, topics, requests or sockets. The store owns the bytes of the log.

#![cfg(target_os = "linux")]
#![warn(clippy::too_many_lines)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod agreement;
mod desired_membership;
pub mod epoch_log;
pub mod founding;
pub mod generation;
pub mod log;
pub mod member;
mod preferences;
pub mod save_tracker;
#[doc(hidden)]
pub mod testing;

pub use log::{LogExtent, ReplicatedLog};
pub use member::{ALL_VOTERS_REMEDY, DUPLICATE_REMEDY, LOST_MAJORITY_REMEDY};
pub use member::{Effect, Member, RaftStatus};
