//! Who is connected, and who has which queue for itself. Gone with the process: clients bring it again.
//!
//! Must not know: topics, offsets, delay levels, who leads, who waits for an answer.

pub mod handler;
pub mod lock_quorum;
pub mod locks;
pub mod registry;
#[cfg(test)]
mod tests;

use lock_quorum::Votes;
use locks::Locks;
use registry::{Consumers, Producers};

use crate::broker::engine::request::RequestId;

/// Producers, consumers and their locks.
#[derive(Debug, Default)]
pub struct Clients {
    /// Those that send.
    pub producers: Producers,
    /// Those that consume.
    pub consumers: Consumers,
    /// Queues of ordered consumers.
    pub locks: Locks,
    /// Locks that other brokers of the group are asked for.
    pub votes: Votes<RequestId>,
}
