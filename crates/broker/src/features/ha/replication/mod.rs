//! Commit log replication between a master and its slaves, as the broker sees it (Java: `DefaultHAService`). The
//! transfer itself is in [`mqcontainer_replication`].
//!
//! `links.rs` tracks the replication connections, `catch_up.rs` whether a replica has caught up, and `divergence.rs`
//! whether a slave's log has diverged from its master's. `queue_ends.rs` fetches the "queue ends": the max offsets of
//! queues whose messages expired before a replica started.
//!
//! Invariants:
//! - Before a slave truncates messages, it copies them to a quarantine directory (`engine/ha/replication/slave.rs`).
//! - Queue offsets never decrease, even on a replica that started after all messages of a queue had expired.
//! - A master reports in `/readyz` that it is not ready while another broker with the same broker name has log data
//!   that the master lacks. If a restore is the cause, it also serves no clients (`slaves_ahead.rs`).

pub(crate) mod catch_up;
pub(crate) mod divergence;
pub mod links;
pub(crate) mod queue_ends;
pub(crate) mod slaves_ahead;
#[cfg(test)]
mod tests;

use mqcontainer_protocol::body::queue_ends::QueueEnds;
use mqcontainer_protocol::command::Command;

/// An action that the broker must perform while it fetches the queue ends (`queue_ends.rs`).
#[derive(Debug)]
pub(crate) enum QueueEndsEffect {
    /// Send this query about the max offsets of queues to the broker whose commit log is replicated.
    Query(Command),
    /// Give the store the max offsets of queues whose messages have expired and therefore will not be replicated.
    Adopt(QueueEnds),
    /// Make the store forget the adopted max offsets, because they describe a different commit log from the one that is
    /// being replicated.
    Clear,
}
