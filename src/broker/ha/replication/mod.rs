//! Commit log replication between a master and its slaves (Java: `DefaultHAService`).

pub(crate) mod catch_up;
pub(crate) mod catch_up_task;
pub(crate) mod divergence;
pub mod handler;
pub mod links;
pub(crate) mod queue_ends;
#[cfg(test)]
mod tests;

use crate::protocol::body::queue_ends::QueueEnds;
use crate::protocol::command::Command;

/// What the replication state asks the broker to do.
#[derive(Debug)]
pub(crate) enum ReplicationEffect {
    /// Send this query about the max offsets of queues to the broker whose commit log is replicated.
    QueryEnds(Command),
    /// Give the store the max offsets of queues whose messages it will not receive.
    LearnEnds(QueueEnds),
    /// Make the store forget those offsets, because they belong to another commit log.
    ForgetEnds,
}
