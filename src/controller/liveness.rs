//! What one Controller has heard of the replicas. None of it is in the log.

use std::collections::BTreeMap;

use super::error::Error;
use super::groups::{Groups, REPLICAS_MAX, validated_text};
use super::machine::ProbeId;
use super::status::ElectionCounts;
use crate::protocol::command::Command;
use crate::protocol::headers::lease::ReplicaReport;
use crate::protocol::headers::namesrv::BrokerHeartbeatRequest;
use crate::protocol::ids::{Moment, PhysicalOffset};

/// Broker names whose heartbeats are kept; a follower may hear of one before its log has it.
const NAMES_MAX: usize = 16_384;

/// The longest silence that a replica may ask to be forgiven.
const TIMEOUT_MILLIS_MAX: i64 = 86_400_000;

/// The connection on which a replica or another Controller spoke last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionState {
    Open(u64),
    /// That says nothing of its process yet.
    Closed,
    Probing(ProbeId),
    /// Its port refuses too: the process has ended.
    ProcessEnded,
}

/// The last heartbeat of a replica.
#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    pub(super) received_at: Moment,
    pub(super) timeout_millis: i64,
    pub(super) address: String,
    pub(super) connection_state: ConnectionState,
    /// Epoch and end of its log.
    pub(super) log_end: (i32, PhysicalOffset),
    /// The smaller is preferred.
    pub(super) priority: i32,
    /// None of a Java broker.
    pub(super) report: Option<ReplicaReport>,
}

impl Heartbeat {
    pub(super) fn expires_at(&self) -> Moment {
        self.received_at.plus(self.timeout_millis)
    }

    pub(super) fn incarnation(&self) -> Option<i64> {
        self.report.as_ref().map(|report| report.life)
    }

    /// False of a Java broker.
    pub(super) fn reports(&self, predicate: impl FnOnce(&ReplicaReport) -> bool) -> bool {
        self.report.as_ref().is_some_and(predicate)
    }
}

/// What is kept in memory of one broker name.
#[derive(Debug, Default)]
pub(super) struct GroupLiveness {
    /// By id.
    pub(super) heartbeats: BTreeMap<i64, Heartbeat>,
    pub(super) elections: ElectionCounts,
    pub(super) master_state: MasterState,
}

/// What a leader keeps of a name during its term.
#[derive(Debug, Default)]
pub(super) struct MasterState {
    /// The end of the last lease that it has granted.
    pub(super) leased_until: Option<Moment>,
    /// An operator waits for the master to make way.
    pub(super) is_handover_requested: bool,
    /// The master is told to, and gets no lease.
    pub(super) is_handing_over: bool,
    /// When the slaves of a master that was killed were asked for heartbeats.
    pub(super) heartbeats_requested_at: Option<Moment>,
    /// Since when the first election waits for more replicas.
    pub(super) first_election_since: Option<Moment>,
    /// The entry with the last change of the group.
    pub(super) last_change_index: PhysicalOffset,
}

impl GroupLiveness {
    /// The last heartbeat of a replica that is alive.
    pub(super) fn live_heartbeat(&self, id: i64, now: Moment) -> Option<&Heartbeat> {
        let heartbeat = self.heartbeats.get(&id)?;
        (now < heartbeat.expires_at()
            && heartbeat.connection_state != ConnectionState::ProcessEnded
            && !heartbeat.reports(|report| report.stopping))
        .then_some(heartbeat)
    }
}

/// Of all names.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    pub(super) groups: BTreeMap<String, GroupLiveness>,
}

impl Liveness {
    pub(super) fn is_alive(&self, name: &str, id: i64, now: Moment) -> bool {
        self.groups.get(name).is_some_and(|liveness| liveness.live_heartbeat(id, now).is_some())
    }

    /// Keeps a heartbeat (904); returns its broker name.
    pub(super) fn record(
        &mut self,
        now: Moment,
        connection: u64,
        command: &Command,
        default_timeout: i64,
    ) -> Result<String, Error> {
        let header = BrokerHeartbeatRequest::decode(&command.ext)?;
        let id = header.broker_id.ok_or_else(|| Error::Invalid("a heartbeat without brokerId".to_owned()))?.0;
        let name = validated_text("brokerName", header.broker_name)?;
        let heartbeat = Heartbeat {
            received_at: now,
            timeout_millis: header.heartbeat_timeout_millis.unwrap_or(default_timeout).clamp(1, TIMEOUT_MILLIS_MAX),
            address: validated_text("brokerAddr", header.broker_address)?,
            connection_state: ConnectionState::Open(connection),
            log_end: (header.epoch.unwrap_or(0).max(0), header.max_offset.unwrap_or_default()),
            priority: header.election_priority.unwrap_or(i32::MAX),
            report: ReplicaReport::decode(&command.ext).ok(),
        };
        if self.groups.len() >= NAMES_MAX && !self.groups.contains_key(&name) {
            return Err(Error::TooManyReplicas);
        }
        let heartbeats = &mut self.groups.entry(name.clone()).or_default().heartbeats;
        if heartbeats.len() >= REPLICAS_MAX && !heartbeats.contains_key(&id) {
            return Err(Error::TooManyReplicas);
        }
        // Within one life these only grow.
        let progress = |report: &ReplicaReport| (report.spent_epoch, report.stopping);
        let is_newer = |before: &Heartbeat| {
            before.reports(|old| heartbeat.reports(|new| old.life == new.life && progress(old) > progress(new)))
        };
        if !heartbeats.get(&id).is_some_and(is_newer) {
            heartbeats.insert(id, heartbeat);
        }
        Ok(name)
    }

    /// Whoever had one contact has the other now; returns their names.
    pub(super) fn change_connection_state(&mut self, from: ConnectionState, to: ConnectionState) -> Vec<String> {
        let mut names = Vec::new();
        for (name, liveness) in &mut self.groups {
            for heartbeat in liveness.heartbeats.values_mut().filter(|heartbeat| heartbeat.connection_state == from) {
                heartbeat.connection_state = to;
                names.push(name.clone());
            }
        }
        names
    }

    /// Its term as leader begins. Who had ended may have come back and spoken to other Controllers only, so it is probed again.
    pub(super) fn begin_term(&mut self) {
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

    /// Forgets who is silent and in no group.
    pub(super) fn prune_unregistered(&mut self, now: Moment, groups: &Groups) {
        self.groups.retain(|name, liveness| {
            let group = groups.get(name);
            liveness.heartbeats.retain(|id, heartbeat| {
                now < heartbeat.expires_at() || group.is_some_and(|group| group.replica(*id).is_some())
            });
            group.is_some() || !liveness.heartbeats.is_empty()
        });
    }
}
