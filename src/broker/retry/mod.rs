//! Retry topics and dead letters (Java: `AbstractSendMessageProcessor.consumerSendMsgBack`).
//!
//! This feature has no state of its own. Retries are messages in the commit log. When an offset reset or a deletion
//! discards retries, that is recorded in the retry topic's attributes, which `filter/retry.rs` applies to reads. The
//! retries of popped messages are written by `pop/revive.rs`.
//!
//! Invariant: a retry topic that another group may also use is never deleted implicitly.

pub mod handler;
#[cfg(test)]
mod tests;
