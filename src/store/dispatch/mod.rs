//! Dispatch: builds consume queue entries and index keys from commit log records, which makes the messages readable
//! (Java: `ReputMessageService`, `CommitLogDispatcher`).
//!
//! `reput` advances the dispatched offset towards the confirmed offset, which is the end of the data that is flushed or
//! committed as the configuration requires. `dispatcher` handles each record and reports its arrival, which wakes long
//! polls.
//!
//! Invariants:
//!
//! - Records are dispatched in log order, and never beyond the confirmed offset.
//! - Recovery uses the same `dispatcher` as the running store, so both build the same queues.

pub(super) mod dispatcher;
pub(super) mod reput;
