//! Repair of the commit log from the other replicas, in every HA mode. The store lists the damage and overwrites it
//! (`store/repair`). This module decides which replica to ask for which range, and when readers stop waiting.
//!
//! - `schedule.rs` takes those decisions, one step at a time.
//! - `verification.rs` is a pass over the whole log that an operator has requested.
//! - `scans.rs` reads the log, for a verification or for another replica.
//! - `handler.rs` carries out the steps, and proves that two logs share their history.

pub(crate) mod handler;
pub(crate) mod scans;
pub(crate) mod schedule;
mod verification;

#[cfg(test)]
mod tests;
