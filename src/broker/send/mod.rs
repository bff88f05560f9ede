//! Sending messages (Java: `SendMessageProcessor`, `ReplyMessageProcessor`).
//!
//! `handler/fast_path.rs` handles ordinary sends with as little work as possible in the actor, the broker's single
//! task. `handler/mod.rs` is the general path for all other sends: rejections, new topics, delays, retries and
//! transactions. Fast failure of sends that waited too long is in `runtime/actor/fast_failure.rs`, because it needs the
//! actor's request queue.
//!
//! Invariants:
//! - The fast path and the general path give the same result.
//! - A message in a batch is stored as it would be alone. However, a batch is rejected if it is sent to a retry topic
//!   or if one of its messages begins a transaction.
//! - A later copy of an accepted message, such as a retry or a dead letter, is never rejected for its size
//!   (`property_limit.rs`).

pub mod handler;
pub(crate) mod light_queues;
pub(crate) mod property_limit;
pub(crate) mod resend;
pub(crate) mod result;
#[cfg(test)]
mod tests;
pub mod unique_ids;
