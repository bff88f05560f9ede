//! Pulling messages (Java: `PullMessageProcessor`, `PullRequestHoldService`).
//!
//! The handler validates a pull and passes it to a reader task, which responds if it finds messages. Otherwise the pull
//! returns to the handler, which either responds or holds it in `long_poll.rs` until a message arrives or it times out.
//! A pull of a group that is paused or has a maximum rate may be held before its read too (`handlers/pull/credit.rs`).
//! So is the pull with which a consumer starts at the end of a queue (`first_pulls.rs`).
//!
//! Invariant: no message is delivered before the store has confirmed it, that is, made it readable
//! (`store/commit_log/flush.rs`).

pub mod consumer_state;
pub(crate) mod first_pulls;
pub mod long_poll;
pub mod sorted_read;
#[cfg(test)]
mod tests;
