//! Commit log replication between a master and its slaves (Java: `DefaultHAService`).

pub(crate) mod catch_up;
pub(crate) mod catch_up_task;
pub(crate) mod divergence;
pub mod handler;
pub(crate) mod queue_ends;
#[cfg(test)]
mod tests;
