//! Who decides what this broker is, and what the brokers of its name have of each other's logs.
//!
//! ```text
//! decides:  the configuration, with role/ while it joins or acts      or its DLedger group, with quorum/ and raft/      or a Controller, with controlled/
//! is now:   `Turn::role` and `Turn::identity`, which nobody else writes
//! ```
//!
//! Its methods stand with their subject: most in role/, raft/, controlled/, catch_up/, replicas.rs and queue_ends.rs, and what it tells other brokers and tools in
//! requests/ha.rs.
//!
//! Must not know: clients, topics, offsets, delay levels, who waits for an answer.

pub mod acting_master;
pub mod controller_mode;
pub mod dledger;
pub mod member_group;
pub mod replication;
pub(crate) mod slave_sync;
pub mod state_error;
pub(crate) mod upstream;

use crate::broker::ha::dledger::Leaving;
use crate::broker::ha::replication::divergence::OtherCopies;
use crate::broker::ha::replication::links::Replicas;
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::quorum::ReplicatedLog;
use acting_master::Part;
use controller_mode::Replica;
use replication::catch_up::CatchUp;
use replication::queue_ends::Ends;

/// A broker among those of its name.
#[derive(Debug)]
pub struct Leadership {
    /// Whether it takes part, as the configuration decides it.
    pub(super) part: Part,
    /// The log among its copies; with a member when a DLedger group decides who leads.
    pub(super) log: ReplicatedLog,
    /// Its part under a Controller.
    pub(super) replica: Option<Box<Replica>>,
    /// What the others of this broker's name are doing.
    pub(super) replicas: Replicas,
    /// Whether a copy has all there is to copy.
    pub(super) catch_up: CatchUp,
    /// What other brokers of this name may have that this master lacks.
    pub(super) copies: OtherCopies,
    /// Where queues end whose messages a copy does not have.
    pub(super) ends: Ends,
    /// When the next record of consumer offsets may be written by the leader of a DLedger group.
    pub(super) offsets_at: Moment,
    /// A member whose broker is to stop.
    pub(super) leaving: Option<Leaving>,
    /// The end of the log at the start.
    pub(super) initial_end: PhysicalOffset,
}

impl Leadership {
    /// Up to where so many of the followers that count hold the log.
    pub(super) fn held_by(&self, followers: usize) -> PhysicalOffset {
        let held = match &self.replica {
            Some(replica) => replica.held_by(followers),
            None => self.log.progress.held_by(followers),
        };
        held.unwrap_or_default()
    }
}
