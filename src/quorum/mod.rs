//! A replicated log as a thing of its own: who may write to it, whose bytes are in it, and what the others have of it. Pure.
//!
//! ```text
//! ReplicatedLog = epochs (who wrote which part) + progress (what followers have) + member (Raft, when a group decides who leads)
//!
//! raft::Action --.
//! time, disk ----+--> Member --> Effect --> whoever owns the log: a broker or a Controller
//!                       ^------- led, marked, heard: what became of it
//!
//! elected: Elected --every entry is known--> led --epoch on disk--> Mark --marker in the log--> marked --> Leads
//! another one leads: StepsDown --> Follows
//! ```
//!
//! Invariants: the epoch a leader writes has the number of its term and is on disk before its first byte; nobody leads before the first entry of the term
//! is in the log; an owner hears of `StepsDown` before anything else of the next term.
//! Must not know: messages, topics, requests, sockets; the bytes of the log are the store's.

mod desired_membership;
pub mod epoch_log;
pub mod log;
pub mod member;
pub mod save_tracker;
#[cfg(test)]
pub(crate) mod testing;

pub use log::{LogExtent, ReplicatedLog};
pub use member::{Effect, Member, RaftStatus};
