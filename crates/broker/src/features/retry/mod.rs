//! Retry topics and dead letters (Java: `AbstractSendMessageProcessor.consumerSendMsgBack`).
//!
//! This feature has no state of its own. Retries are messages in the commit log. An offset reset, or the deletion of a
//! topic or group, may discard retries. The retry topic's attributes record which retries are discarded, and
//! `tables/filter/retry.rs` hides them from reads. The retries of popped messages are written by `pop/revive.rs`.
//!
//! Invariant: a retry topic that another group may also use is never deleted as a side effect of another operation.
//! Two groups can have the same retry topic because the names are ambiguous: `%RETRY%a_b` holds the pull retries of
//! group `a_b` and the POP retries of group `a` from topic `b`.

pub(crate) mod origin;
pub(crate) mod send_back;
#[cfg(test)]
mod tests;
