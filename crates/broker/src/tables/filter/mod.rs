//! Message filters that pulls and POP share (Java: `ExpressionMessageFilter`).
//!
//! `sql.rs` caches and applies SQL92 expressions, and `retry.rs` selects the records of a retry topic that a group
//! receives. Tags are filtered by the store, using the hash in the consume queue. `groups.rs` knows the filters of a
//! group's other members, whose messages a read must not skip.
//!
//! Invariant: filtering does a bounded amount of work before other tasks run. `budget.rs` limits the filtering in one
//! read, and `sql.rs` limits the parsing of expressions in one batch of requests.

pub(crate) mod budget;
pub(crate) mod groups;
pub(crate) mod retry;
pub(crate) mod saved_filters;
pub(crate) mod selector;
pub(crate) mod sql;
#[cfg(test)]
mod tests;
