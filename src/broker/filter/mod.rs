//! Message filters that pulls and POP share (Java: `ExpressionMessageFilter`).
//!
//! `sql.rs` caches and applies SQL92 expressions, and `retry.rs` selects the records of a retry topic that a group
//! receives. Tags are filtered by the store, using the hash in the consume queue.
//!
//! Invariant: one read (`budget.rs`) or one batch of requests (`sql.rs`) does a bounded amount of filtering and parsing
//! before other tasks run.

pub mod budget;
pub mod retry;
pub mod sql;
#[cfg(test)]
mod tests;
