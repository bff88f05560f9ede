//! High availability: how a broker gets its role, and how the brokers of one name replicate each other.
//!
//! ```text
//! replication/      the commit log, in every mode     slave_sync/       topics, groups and offsets on a slave
//! acting_master/    role from the configuration: the pre-online phase, and a slave that acts for its master
//! dledger/          role from a Raft election         controller_mode/  role from a Controller
//! ```
//!
//! [`Leadership`] holds the state of these features together. Its methods are in their handlers. The features share
//! `member_group.rs`, `upstream.rs` and `state_error.rs`.
//!
//! Invariant: only these handlers change `Turn::role` and `Turn::identity`. The state knows nothing about clients,
//! topics, offsets, delay levels or waiting responses.

pub mod acting_master;
pub mod controller_mode;
pub mod dledger;
pub mod member_group;
pub mod replication;
pub(crate) mod slave_sync;
pub mod state_error;
pub(crate) mod upstream;

use crate::broker::ha::dledger::PendingShutdown;
use crate::broker::ha::replication::divergence::DivergenceDetector;
use crate::broker::ha::replication::links::ReplicationLinks;
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::quorum::ReplicatedLog;
use acting_master::GroupState;
use controller_mode::Replica;
use replication::catch_up::CatchUp;
use replication::queue_ends::QueueEndsFetcher;

/// A broker among those of its name.
#[derive(Debug)]
pub struct Leadership {
    /// Whether it takes part, as the configuration decides it.
    pub(super) group: GroupState,
    /// The log among its copies; with a member when a DLedger group decides who leads.
    pub(super) log: ReplicatedLog,
    /// Its part under a Controller.
    pub(super) replica: Option<Box<Replica>>,
    /// What the others of this broker's name are doing.
    pub(super) links: ReplicationLinks,
    /// Whether a copy has all there is to copy.
    pub(super) catch_up: CatchUp,
    /// What other brokers of this name may have that this master lacks.
    pub(super) divergence: DivergenceDetector,
    /// Where queues end whose messages a copy does not have.
    pub(super) queue_ends: QueueEndsFetcher,
    /// When the next record of consumer offsets may be written by the leader of a DLedger group.
    pub(super) next_offsets_record_at: Moment,
    /// A member whose broker is to stop.
    pub(super) leaving: Option<PendingShutdown>,
    /// The end of the log at the start.
    pub(super) initial_end: PhysicalOffset,
}

impl Leadership {
    /// Up to where so many of the followers that count hold the log.
    pub(super) fn replicated_offset(&self, followers: usize) -> PhysicalOffset {
        let offset = match &self.replica {
            Some(replica) => replica.offset_replicated_to(followers),
            None => self.log.progress.offset_held_by(followers),
        };
        offset.unwrap_or_default()
    }
}
