//! High availability: the assignment of a broker's role, and replication between the brokers with the same
//! `brokerName`.
//!
//! - `replication/` replicates the commit log, in every mode.
//! - `repair/` fetches damaged records from the other replicas, in every mode.
//! - `condition.rs` compares this replica's losses with the condition of the others.
//! - `generation.rs` keeps the requests between replicas within one generation.
//! - `term_state/` passes a master's in-memory state to its successor.
//! - `slave_sync/` copies topics, groups and offsets to a slave.
//! - `acting_master/` applies when the role comes from the configuration. It implements the pre-online phase, in which
//!   a starting broker catches up with its group, and the role of a slave that stands in for its master.
//! - `dledger/` applies when the role comes from a Raft election.
//! - `controller_mode/` applies when the role comes from a Controller.
//!
//! [`HaState`] holds the state of all these modules, and its methods are defined in `handlers/ha/`. The
//! modules share `member_group.rs`, `upstream.rs` and `state_error.rs`.
//!
//! The reactions to elections, replication links and fetched tables affect most other features, so they are in
//! `engine/ha/`.
//!
//! Invariant: only those reactions, directly or through `engine/roles.rs`, change the broker's role and identity (in
//! `BrokerContext`). `HaState` knows nothing about clients, topics, offsets, delay levels or waiting responses.

pub mod acting_master;
pub(crate) mod condition;
pub mod controller_mode;
pub mod dledger;
pub mod generation;
pub mod member_group;
pub(crate) mod repair;
pub mod replication;
pub(crate) mod silent_replicas;
pub mod slave_sync;
pub mod state_error;
pub(crate) mod term_state;
pub(crate) mod upstream;

use mqcontainer_protocol::generation::{Generation, ReplicaReport};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_quorum::ReplicatedLog;

use acting_master::GroupState;
use controller_mode::Replica;
use dledger::PendingShutdown;
use repair::Repair;
use replication::catch_up::CatchUp;
use replication::divergence::DivergenceDetector;
use replication::links::ReplicationLinks;
use replication::queue_ends::QueueEndsFetcher;
use replication::slaves_ahead::SlavesAhead;

/// The high availability state of a broker: its role among the brokers of the same name, and its replication. Every
/// broker has one, whether it is a master or a slave.
#[derive(Debug)]
pub struct HaState {
    /// The generation of the store, which is the same for as long as the broker runs.
    pub generation: Generation,
    /// The running replicas of other generations, as the container has last found them.
    pub(crate) rivals: Vec<ReplicaReport>,
    /// The pre-online and acting master state of a broker whose role comes from its configuration.
    pub(crate) group: GroupState,
    /// The replication state of the commit log. In DLedger mode it includes the Raft member.
    pub(crate) log: ReplicatedLog,
    /// The broker's role state machine in Controller mode, or `None` in any other mode.
    pub(crate) controller_replica: Option<Box<Replica>>,
    /// The replication links to the other brokers of this name.
    pub(crate) links: ReplicationLinks,
    /// Tracks whether this replica has caught up with its master.
    pub(crate) catch_up: CatchUp,
    /// Detects whether this master may lack messages that another broker of the group has.
    pub(crate) divergence: DivergenceDetector,
    /// The slaves that have messages which this master lacks after a restore.
    pub(crate) slaves_ahead: SlavesAhead,
    /// Fetches the max offsets ("ends") of queues whose messages expired before this replica could receive them.
    pub(crate) queue_ends_fetcher: QueueEndsFetcher,
    /// Passes a master's in-memory state to its successor.
    pub(crate) term_state: term_state::TermStateTransfer,
    /// What this replica has lost, and what the others have.
    pub(crate) condition: condition::ConditionState,
    /// The fetched tables that this replica has refused, which the slave sync fetches again.
    pub refused_tables: slave_sync::Refusals,
    /// Repairs and verifies the commit log.
    pub(crate) repair: Repair,
    /// When the leader of a DLedger group may append the next consumer offset record.
    pub(crate) next_offsets_record_at: Moment,
    /// Set while a DLedger member's tables lack records that were dispatched before its start.
    pub(crate) metadata_replay: Option<dledger::replay::UnfinishedReplay>,
    /// What a DLedger leader knows about its standbys, and what a standby holds back.
    pub(crate) standby: dledger::standby::StandbyState,
    /// Set while a DLedger member is shutting down.
    pub(crate) pending_shutdown: Option<PendingShutdown>,
    /// The end of the commit log at startup.
    pub(crate) log_end_at_startup: PhysicalOffset,
}

impl HaState {
    /// Returns the commit log offset up to which at least `follower_count` slaves or DLedger followers have the log. In
    /// Controller mode, only slaves in the SyncStateSet count.
    pub(crate) fn replicated_offset(&self, follower_count: usize) -> PhysicalOffset {
        let offset = match &self.controller_replica {
            Some(replica) => replica.offset_replicated_to(follower_count),
            None => self.log.progress.offset_held_by(follower_count),
        };
        offset.unwrap_or_default()
    }
}
