//! Dispatch: builds consume queue entries and index keys from commit log records, which makes the messages readable
//! (Java: `ReputMessageService`, `CommitLogDispatcher`).
//!
//! `reput` advances the dispatched offset towards the confirmed offset, which is the end of the data that is flushed or
//! committed as the configuration requires. `dispatcher` handles each record and reports its arrival, which wakes long
//! polls. The records wait in memory as `chunk`s. When the broker becomes master, `next_offsets` derives each queue's
//! next offset from the records that are not dispatched yet. `jumps` handles queue offsets that are out of sequence.
//!
//! Invariants:
//!
//! - Records are dispatched in log order, and never beyond the confirmed offset.
//! - Recovery uses the same `dispatcher` as the running store, so both build the same queues.

pub(super) mod chunk;
pub(super) mod dispatcher;
pub(super) mod jumps;
pub(super) mod next_offsets;
pub(super) mod reput;
