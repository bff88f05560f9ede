//! What a replica tells the Controllers, and what it learns from them. `session.rs` carries both.

use std::sync::Arc;

use mqcontainer_protocol::body::controller::SyncStateSet;
use mqcontainer_protocol::headers::incarnation::{ConfirmedEnd, IncarnationReport, KnownAssignment};
use mqcontainer_protocol::headers::lease::ReplicaReport;
use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer_protocol::raft::{LogEnd, Term};

use super::ReplicaIds;

/// The Controller's current decision for the group: its master, SyncStateSet and lease.
#[derive(Clone, Debug, Default)]
pub(super) struct Assignment {
    pub epoch: Term,
    /// The master's id and address.
    pub master: Option<(BrokerId, Arc<str>)>,
    /// The master's incarnation at the time of its election. The Java Controller does not track this.
    pub master_incarnation: Option<i64>,
    pub sync_state_set: SyncStateSet,
    /// When the replica sent the request that returned this assignment, and for how many milliseconds from then no
    /// other replica will be elected.
    pub lease: (Moment, i64),
    /// Whether the Controller asks the master to hand its role over to another replica.
    pub requests_handover: bool,
    /// Whether the Controller may elect a replica outside the SyncStateSet (`enableElectUncleanMaster`).
    pub allows_unclean_election: bool,
    /// The replicas whose heartbeats reach the Controller. The Java Controller does not report them.
    pub alive_replicas: Option<ReplicaIds>,
    /// The number that identifies the group's commit log. Java Controllers send neither this field nor those that
    /// follow.
    pub log_origin: Option<i64>,
    /// Whether the Controller suspects that this replica lacks data that it has acknowledged.
    pub in_doubt: bool,
    /// The newest epoch whose master may have lacked acknowledged messages.
    pub unverified_epoch: Option<Term>,
    /// Another incarnation that claims this replica's id.
    pub rival: Option<i64>,
    /// The replicas to ping.
    pub peers: String,
    /// The number of replicas in the group, including dead ones.
    pub replica_count: Option<usize>,
    /// Whether the Controller expects the master to stay, and receives all live replicas' heartbeats on time.
    pub is_steady: bool,
}

/// The consequence of a Controller's response for the replica's role.
pub(super) enum SessionUpdate {
    Assigned(Box<Assignment>),
    /// The Controller does not know this replica or does not admit it, so earlier assignments are void.
    Rejected,
}

/// The state that a replica reports in a heartbeat.
pub(super) struct Heartbeat {
    /// The extra fields that only an mqcontainer Controller reads.
    pub report: ReplicaReport,
    pub incarnation_report: IncarnationReport,
    pub known_assignment: Option<KnownAssignment>,
    pub confirmed_end: Option<ConfirmedEnd>,
    pub log_end: LogEnd,
    pub confirm_offset: PhysicalOffset,
    /// Whether this replica has given up or declined the master role that the Controller still assigns to it.
    pub has_resigned: bool,
    /// Whether the Controller's last assignment names no master.
    pub lacks_master: bool,
    /// See `NeedsSlaveFlag`.
    pub needs_slave: bool,
}
