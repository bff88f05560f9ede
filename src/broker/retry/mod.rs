//! Retry topics and dead letters (Java: `AbstractSendMessageProcessor.consumerSendMsgBack`).
//!
//! This feature has no state of its own: retries are messages in the commit log, and discards are topic attributes that
//! `filter/retry.rs` applies. The retries of popped messages are written by `pop/revive.rs`.
//!
//! Invariant: a retry topic that another group may also use is never deleted implicitly.

pub mod handler;
#[cfg(test)]
mod tests;
