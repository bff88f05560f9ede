//! Replica liveness, as one Controller sees it from heartbeats. This state is in memory only and is not replicated.
//!
//! "Leader" means the Raft leader of the Controllers. A lease is a period, granted by the leader, during which an
//! mqcontainer master may accept writes and no other master is elected.

use std::collections::BTreeMap;

use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::incarnation::{ConfirmedEnd, IncarnationReport, KnownAssignment};
use mqcontainer_protocol::headers::lease::{NeedsSlaveFlag, ReplicaReport, UnansweredFlag};
use mqcontainer_protocol::headers::namesrv::BrokerHeartbeatRequest;
use mqcontainer_protocol::headers::placement::{LackFlag, MaintenanceFields};
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::error::Error;
use super::groups::{Group, Groups, LEASE_MILLIS_MAX, LogPosition, REPLICAS_MAX, validated_text};
use super::machine::ProbeId;
use super::master_counts::MasterCounts;
use super::status::ElectionCounts;

/// Maximum number of broker names whose heartbeats are kept. Heartbeats of unknown names must be kept too, because a
/// follower Controller may receive a heartbeat before its Raft log contains the name.
const BROKER_NAMES_MAX: usize = 16_384;

/// Maximum heartbeat timeout that a replica may request.
const TIMEOUT_MILLIS_MAX: i64 = 86_400_000;

/// The age at which a heartbeat's successor is overdue. Replicas send one per second by default.
const OVERDUE_MILLIS: i64 = 1_250;

/// State of the connection that a replica or another Controller used most recently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionState {
    /// The connection with this id is open.
    Open(u64),
    /// The connection is closed, but the process may still be running.
    Closed,
    /// The connection is closed, and a connection attempt is checking whether the process still runs.
    Probing(ProbeId),
    /// The connection is closed and the port refuses new ones, so the process has ended.
    ProcessEnded,
}

/// The last heartbeat of a replica.
#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    pub(super) received_at: Moment,
    /// When the first heartbeat of the same incarnation arrived.
    pub(super) first_received_at: Moment,
    pub(super) timeout_millis: i64,
    pub(super) address: String,
    pub(super) connection_state: ConnectionState,
    /// Epoch and end offset of the replica's commit log.
    pub(super) log_end: LogPosition,
    /// Election priority. A smaller value is preferred.
    pub(super) priority: i32,
    /// Whether the replica should be master only if no other can.
    pub(super) is_in_maintenance: bool,
    /// Whether the replica lacks something that another one has. It may still have the newest messages.
    pub(super) lacks_data: bool,
    /// See `NeedsSlaveFlag`.
    pub(super) needs_slave: bool,
    /// See `UnansweredFlag`.
    pub(super) is_unanswered: bool,
    /// Extra state that mqcontainer replicas report. `None` for a Java broker.
    pub(super) report: Option<ReplicaReport>,
    /// `None` for a Java broker, like the two fields that follow.
    pub(super) incarnation_report: Option<IncarnationReport>,
    pub(super) known_assignment: Option<KnownAssignment>,
    /// The end of the data that the whole SyncStateSet had when this replica was last its master.
    pub(super) confirmed: Option<LogPosition>,
}

impl Heartbeat {
    pub(super) fn open_connection(&self) -> Option<u64> {
        if let ConnectionState::Open(connection) = self.connection_state { Some(connection) } else { None }
    }

    pub(super) fn expires_at(&self) -> Moment {
        self.received_at.plus(self.timeout_millis)
    }

    /// Returns the longest lease that the sender may get as master.
    pub(super) fn lease_millis(&self) -> i64 {
        self.timeout_millis.min(LEASE_MILLIS_MAX)
    }

    fn is_live(&self, now: Moment) -> bool {
        now < self.expires_at() && !self.has_ended()
    }

    /// Returns whether the sender is alive and its connection is open.
    pub(super) fn is_connected(&self, now: Moment) -> bool {
        self.is_live(now) && matches!(self.connection_state, ConnectionState::Open(_))
    }

    /// Returns whether the sender is connected and its next heartbeat is not overdue.
    pub(super) fn is_recent(&self, now: Moment) -> bool {
        self.is_connected(now) && now.since(self.received_at) < OVERDUE_MILLIS.min(self.timeout_millis / 2)
    }

    /// Returns whether the sender has reported its shutdown, or its process has certainly ended.
    pub(super) fn has_ended(&self) -> bool {
        self.connection_state == ConnectionState::ProcessEnded || self.report_satisfies(|report| report.stopping)
    }

    /// Returns whether the sender should not be master, because its disk is full or hangs.
    pub(super) fn is_unfit(&self) -> bool {
        self.report_satisfies(|report| report.unfit)
    }

    /// Returns a key by which the replica that is fitter to lead sorts last, in the order of `Condition::may_lead`.
    pub(super) fn fitness(&self) -> impl Ord + use<> {
        match self.is_unfit() {
            true => None,
            false => Some((!self.lacks_data, !self.is_in_maintenance)),
        }
    }

    /// Returns whether the sender has neither been master nor caught up with one since its start.
    pub(super) fn has_never_synced(&self) -> bool {
        self.incarnation_report.as_ref().is_some_and(|report| report.synced_epoch == 0)
    }

    /// Returns whether the sender's last ping reached `incarnation`, or the sender does not ping.
    pub(super) fn may_have_reached(&self, incarnation: i64) -> bool {
        self.incarnation_report.as_ref().is_none_or(|report| report.reached.contains(&incarnation))
    }

    pub(super) fn log_origin(&self) -> Option<i64> {
        self.incarnation_report.as_ref()?.log_origin
    }

    /// Returns whether the sender's commit log is known to be unrelated to the log with this origin.
    pub(super) fn has_other_origin(&self, origin: Option<i64>) -> bool {
        self.log_origin().zip(origin).is_some_and(|(own, other)| own != other)
    }

    /// Returns the sender's incarnation, or `None` for a Java broker.
    pub(super) fn incarnation(&self) -> Option<i64> {
        self.report.as_ref().map(|report| report.life)
    }

    /// Returns whether the replica's report satisfies `predicate`. Always false for a Java broker, which sends no
    /// report.
    pub(super) fn report_satisfies(&self, predicate: impl FnOnce(&ReplicaReport) -> bool) -> bool {
        self.report.as_ref().is_some_and(predicate)
    }
}

/// In-memory state of one broker group.
#[derive(Debug, Default)]
pub(super) struct GroupLiveness {
    /// The last heartbeat of each replica, keyed by replica id.
    pub(super) heartbeats: BTreeMap<i64, Heartbeat>,
    /// The last heartbeat of a process that claims the id of another one and is not admitted yet (`admission.rs`).
    pub(super) newcomers: BTreeMap<i64, Heartbeat>,
    /// Counts of the elections that this Controller has run for the group.
    pub(super) elections: ElectionCounts,
    pub(super) master_state: MasterState,
}

/// State that the leader keeps about a group's master during its term.
#[derive(Debug, Default)]
pub(super) struct MasterState {
    /// Expiry of the last lease that this leader granted.
    pub(super) leased_until: Option<Moment>,
    /// Whether an operator is waiting for the master to step down.
    pub(super) is_handover_requested: bool,
    /// Whether the master is being told to hand over. Its lease is not renewed meanwhile.
    pub(super) is_handing_over: bool,
    /// The id of the in-sync replica that should replace the master because it has a better election priority, and the
    /// time since which that has been the case.
    pub(super) preferred_replica: Option<(i64, Moment)>,
    /// Since when the master and its slaves have been unable to reach each other (`stranded.rs`).
    pub(super) stranded_since: Option<Moment>,
    /// When the slaves were asked for fresh heartbeats after their master's process had ended, so that the election
    /// compares their current log ends.
    pub(super) heartbeats_requested_at: Option<Moment>,
    /// When the leader began to wait for more replicas to send heartbeats before it elects the group's first master.
    pub(super) first_election_wait_started_at: Option<Moment>,
    /// Index of the Controllers' Raft log entry that contains the group's last change. Despite its type, it counts
    /// entries and not bytes.
    pub(super) last_change_index: PhysicalOffset,
}

impl GroupLiveness {
    /// Returns the last heartbeat of a replica, or `None` if the replica is not alive.
    pub(super) fn live_heartbeat(&self, id: i64, now: Moment) -> Option<&Heartbeat> {
        self.heartbeats.get(&id).filter(|heartbeat| heartbeat.is_live(now))
    }

    /// Returns the end of the data that the whole SyncStateSet has, according to the master's last heartbeat.
    pub(super) fn confirmed_by_master(&self, group: &Group) -> Option<LogPosition> {
        let master = group.master?;
        self.heartbeats.get(&master.id).filter(|heartbeat| heartbeat.incarnation() == master.incarnation)?.confirmed
    }
}

/// Liveness state of all broker groups.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    pub(super) groups: BTreeMap<String, GroupLiveness>,
    pub(super) master_counts: MasterCounts,
}

impl Liveness {
    /// Brings `master_counts` up to date for one broker name.
    pub(super) fn count_master(&mut self, name: &str, groups: &Groups) {
        let master = groups.get(name).and_then(Group::master_id);
        let connection = master.and_then(|id| self.groups.get(name)?.heartbeats.get(&id)?.open_connection());
        self.master_counts.record(name, connection);
    }

    pub(super) fn is_alive(&self, name: &str, id: i64, now: Moment) -> bool {
        self.groups.get(name).is_some_and(|liveness| liveness.live_heartbeat(id, now).is_some())
    }

    /// Records a BROKER_HEARTBEAT request and returns its broker name.
    pub(super) fn record(
        &mut self,
        now: Moment,
        connection: u64,
        command: &Command,
        default_timeout_millis: i64,
        groups: &Groups,
    ) -> Result<String, Error> {
        let header = BrokerHeartbeatRequest::decode(&command.ext)?;
        let id = header.broker_id.ok_or_else(|| Error::Invalid("a heartbeat without brokerId".to_owned()))?.0;
        let name = validated_text("brokerName", header.broker_name)?;
        let mut heartbeat = Heartbeat {
            received_at: now,
            first_received_at: now,
            timeout_millis: header
                .heartbeat_timeout_millis
                .unwrap_or(default_timeout_millis)
                .clamp(1, TIMEOUT_MILLIS_MAX),
            address: validated_text("brokerAddr", header.broker_address)?,
            connection_state: ConnectionState::Open(connection),
            log_end: LogPosition {
                epoch: header.epoch.unwrap_or(0).max(0),
                offset: header.max_offset.unwrap_or_default().0,
            },
            priority: header.election_priority.unwrap_or(i32::MAX),
            lacks_data: LackFlag::decode(&command.ext).is_ok_and(|flag| flag.lacks_data),
            needs_slave: NeedsSlaveFlag::decode(&command.ext).is_ok_and(|flag| flag.needs_slave),
            is_unanswered: UnansweredFlag::decode(&command.ext).is_ok_and(|flag| flag.is_unanswered),
            is_in_maintenance: MaintenanceFields::decode(&command.ext).is_ok_and(|fields| fields.is_on),
            report: ReplicaReport::decode(&command.ext).ok(),
            incarnation_report: IncarnationReport::decode(&command.ext).ok(),
            known_assignment: KnownAssignment::decode(&command.ext).ok(),
            confirmed: ConfirmedEnd::decode(&command.ext).ok().map(LogPosition::from),
        };
        if self.groups.len() >= BROKER_NAMES_MAX && !self.groups.contains_key(&name) {
            return Err(Error::LimitReached(BROKER_NAMES_MAX, "broker names"));
        }
        let group = groups.get(&name);
        if heartbeat.has_other_origin(group.and_then(|group| group.log_origin)) {
            return Ok(name);
        }
        let liveness = self.groups.entry(name.clone()).or_default();
        // A copy that has received a new id no longer claims the old one. Only the leader has seen its refusal.
        liveness.newcomers.retain(|claimed_id, newcomer| {
            *claimed_id == id
                || newcomer.incarnation() != heartbeat.incarnation()
                || newcomer.address != heartbeat.address
        });
        let holder = group.and_then(|group| group.replica(id)?.incarnation);
        let heartbeats = if holder.zip(heartbeat.incarnation()).is_some_and(|(holder, sender)| holder.id != sender) {
            &mut liveness.newcomers
        } else {
            // On a follower, the sender was a newcomer until the entry with its admission arrived.
            if liveness.newcomers.get(&id).is_some_and(|newcomer| newcomer.incarnation() == heartbeat.incarnation()) {
                liveness.newcomers.remove(&id);
            }
            &mut liveness.heartbeats
        };
        if heartbeats.len() >= REPLICAS_MAX && !heartbeats.contains_key(&id) {
            return Err(Error::LimitReached(REPLICAS_MAX, "replicas of one broker"));
        }
        // Ignore an outdated heartbeat. Within one incarnation of the broker, `spent_epoch` (the highest
        // master epoch that the replica has given up) never decreases, and `stopping` never returns to false. These two
        // fields therefore show whether the stored heartbeat was sent later than this one.
        let send_order = |report: &ReplicaReport| (report.spent_epoch, report.stopping);
        let is_newer_than_received = |stored: &Heartbeat| {
            stored.report_satisfies(|old| {
                heartbeat.report_satisfies(|new| old.life == new.life && send_order(old) > send_order(new))
            })
        };
        if !heartbeats.get(&id).is_some_and(is_newer_than_received) {
            if let Some(stored) = heartbeats.get(&id).filter(|stored| stored.incarnation() == heartbeat.incarnation()) {
                heartbeat.first_received_at = stored.first_received_at;
            }
            heartbeats.insert(id, heartbeat);
        }
        Ok(name)
    }

    /// Changes every connection in state `from` to state `to`, and returns the affected broker names.
    pub(super) fn change_connection_state(&mut self, from: ConnectionState, to: ConnectionState) -> Vec<String> {
        let mut names = Vec::new();
        for (name, liveness) in &mut self.groups {
            let heartbeats = liveness.heartbeats.values_mut().chain(liveness.newcomers.values_mut());
            for heartbeat in heartbeats.filter(|heartbeat| heartbeat.connection_state == from) {
                heartbeat.connection_state = to;
                names.push(name.clone());
            }
        }
        names
    }

    /// Resets the state when this Controller becomes leader. Every connection that is not open becomes `Closed`, so
    /// that even a replica that was found dead is probed again. Such a replica may have restarted and contacted only
    /// other Controllers.
    pub(super) fn begin_term(&mut self, groups: &Groups) {
        self.master_counts = MasterCounts::default();
        groups.keys().for_each(|name| self.count_master(name, groups));
        for liveness in self.groups.values_mut() {
            liveness.master_state = MasterState::default();
            for heartbeat in liveness
                .heartbeats
                .values_mut()
                .filter(|heartbeat| !matches!(heartbeat.connection_state, ConnectionState::Open(_)))
            {
                heartbeat.connection_state = ConnectionState::Closed;
            }
        }
    }

    /// Forgets replicas whose heartbeats have timed out and that are not registered in any group.
    pub(super) fn prune_unregistered(&mut self, now: Moment, groups: &Groups) {
        self.groups.retain(|name, liveness| {
            let group = groups.get(name);
            liveness.heartbeats.retain(|id, heartbeat| {
                now < heartbeat.expires_at() || group.is_some_and(|group| group.replica(*id).is_some())
            });
            liveness.newcomers.retain(|_, newcomer| newcomer.is_connected(now));
            group.is_some() || !liveness.heartbeats.is_empty()
        });
    }
}
