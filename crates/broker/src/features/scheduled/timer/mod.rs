//! Timer messages and their recall (Java: `TimerMessageStore`, `RecallMessageProcessor`).
//!
//! `enqueue.rs` moves a message to the timer topic, where the store's timer wheel (`store/timers/`) indexes it.
//! `handlers/scheduled/timer/dequeue.rs` delivers due timers, one batch at a time (`dequeue_state.rs`).
//! `handlers/scheduled/timer/recall.rs` cancels a timer.
//!
//! Invariants:
//! - A timer is delivered once, even across failovers. Each batch is written between two *progress records*, commit log
//!   records that say which timers have been delivered before and after the batch. They are replicated with the batch,
//!   so a new master knows where to resume. The exception is an acting master, which forwards due timers to other
//!   masters and writes no progress record, so those timers may be delivered twice.
//! - A recall that was acknowledged stays in force, and repeating it changes nothing.

pub(crate) mod dequeue_state;
pub(crate) mod enqueue;
pub(crate) mod recall;
pub(crate) mod recent_recalls;
#[cfg(test)]
mod tests;
