//! Connected producers and consumers, and the queue locks of ordered consumers (Java: `ClientManageProcessor`,
//! `ProducerManager`, `ConsumerManager`, `RebalanceLockManager`, `Broker2Client`).
//!
//! Nothing here is persisted: after a restart, clients register and lock again. `Clients` does not depend on topics,
//! offsets, delay levels, the broker's role or waiting responses; only `handler` uses those.

pub mod handler;
pub mod lock_quorum;
pub mod locks;
pub mod registry;
#[cfg(test)]
mod tests;

use lock_quorum::LockVotes;
use locks::Locks;
use registry::{Consumers, Producers};

use crate::broker::engine::request::RequestId;

/// Producers, consumers and their locks.
#[derive(Debug, Default)]
pub struct Clients {
    /// The registered producers.
    pub producers: Producers,
    /// The registered consumers.
    pub consumers: Consumers,
    /// The queue locks of ordered consumers.
    pub locks: Locks,
    /// Queue lock requests that wait until a majority of the brokers with this broker name has granted them
    /// (`lockInStrictMode`).
    pub votes: LockVotes<RequestId>,
}
