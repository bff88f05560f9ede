//! The role state machine of a replica, which follows the Controller's decisions.
//!
//! - An *assignment* is the Controller's current choice of master and SyncStateSet. A `Term` is a master epoch.
//! - An elected master *leads* once it has saved its epoch and appended the epoch's first record.
//! - In a *handover*, a master stops accepting messages, lets its slaves catch up and then resigns.
//! - A *promise* is a slave's guarantee to its master that it will not lead for a short time (`lease.rs`).
//! - The *session* is the replica's registration and exchange of heartbeats with the Controller.
//! - A *link* is the replication connection between a slave and its master.
//! - The *exchange fields* are the extra fields that mqcontainer replicas add to EXCHANGE_BROKER_HA_INFO.
//!
//! Methods push the operations that the broker must perform onto `effects`.

mod queries;

use std::sync::Arc;

use mqcontainer_config::{Broker, ControllerMode};
use mqcontainer_protocol::codes::request as code;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::headers::broker_admin::ExchangeHaInfo;
use mqcontainer_protocol::headers::incarnation::{ConfirmedEnd, IncarnationReport};
use mqcontainer_protocol::headers::lease::{ReplicaExchangeFields, ReplicaReport};
use mqcontainer_protocol::ids::{Moment, Now, PhysicalOffset, millis};
use mqcontainer_protocol::raft::{LogEnd, Term};

use super::exchange::{Assignment, Heartbeat, SessionUpdate};
use super::identity_files::{History, ReplicaFile, SavedState};
use super::lease::PROMISE_MILLIS;
use super::master::{Master, Phase};
use super::reachability::Reachability;
use super::session::ControllerSession;
use super::sync_state_set::{LogEnds, SlaveLink, SyncStateTracker};
use super::{Effect, ReplicaCall, request};

/// How long a slave waits before it requests the HA address again if the elected master has responded but is still
/// being promoted.
const PROMOTING_RETRY_MILLIS: i64 = 20;
/// How long a slave without a link waits before it requests the master's HA address again.
const MASTER_QUERY_RETRY_MILLIS: i64 = 250;

/// How long a master that is shutting down waits for its slaves and for the Controller.
const SHUTDOWN_TIMEOUT_MILLIS: i64 = 2_000;

/// The state of the broker that a replica bases its decisions on.
pub(crate) struct BrokerState<'a> {
    pub log_ends: LogEnds,
    /// The offset up to which the log is as durable as `flushDiskType` requires.
    pub durable_offset: PhysicalOffset,
    /// The epochs of the log, oldest first. The newest may have no bytes yet.
    pub epochs: &'a [Epoch],
    /// Whether the epoch file is up to date on disk.
    pub epochs_saved: bool,
    /// The smallest SyncStateSet with which a master accepts and confirms messages.
    pub min_in_sync: usize,
    pub has_disk_space: bool,
    pub is_linked_to_master: bool,
    pub slave_links: &'a [SlaveLink],
    /// `slaveReadEnable`, without which a master sends no consumer to a slave.
    pub slaves_serve_reads: bool,
    /// Whether any response waits for a flush, or for the slaves to get a message or a change of metadata.
    pub has_waiting_producers: bool,
    /// Whether the slaves have fetched the final metadata of this master during a handover.
    pub metadata_replicated: bool,
    /// Whether the log has the in-memory state that a successor needs.
    pub is_term_state_written: bool,
}

#[derive(Debug)]
enum RoleState {
    /// Neither master nor slave: the replica has no assignment, the group has no master, the replica has resigned or is
    /// stopping, or it may not act on its own election (`accepts_election`).
    Waiting,
    Slave(Slave),
    Master(Box<Master>),
}

#[derive(Debug, Default)]
struct Slave {
    /// The master's HA address, and whether the master is a Java broker.
    master_ha_endpoint: Option<(String, bool)>,
    /// When to request the HA address if there is no link. `None` while a request is in flight.
    next_query_at: Option<Moment>,
    is_linked: bool,
    /// The end of the master's log when the link was established.
    master_end: Option<PhysicalOffset>,
}

/// The state of a broker in Controller mode.
#[derive(Debug)]
pub struct Replica {
    mode: ControllerMode,
    /// The address at which clients reach this broker.
    address: String,
    /// `BrokerState::min_in_sync` at the last tick.
    min_in_sync: usize,
    /// The size of the largest SyncStateSet that this incarnation has seen.
    largest_sync_state_set: usize,
    /// The id of this incarnation.
    incarnation: i64,
    history: History,
    /// Whether this replica is known to belong to a group that has had its first election.
    has_joined: bool,
    /// Whether it may be elected before that. If not, it reports itself as a learner, which every Controller passes over.
    may_found: bool,
    /// The newest epoch in which this incarnation has led or has caught up with the master.
    synced_epoch: Term,
    /// What the whole SyncStateSet had when this replica last led. It outlasts a handover, so that the Controller
    /// learns the final value.
    confirmed_end: Option<ConfirmedEnd>,
    reachability: Reachability,
    now: Moment,
    session: ControllerSession,
    /// The latest assignment from the Controller.
    assignment: Option<Assignment>,
    role_state: RoleState,
    /// Whether this incarnation has been a slave, or a master in `Phase::Leading`. Until then, the broker is still
    /// starting.
    has_had_role: bool,
    /// The last time at which this replica led.
    last_led_at: Option<Moment>,
    /// This replica will not lead in this epoch or any earlier one. The value is reported to the Controller.
    last_unusable_epoch: Term,
    /// Whether the log may have lost data that this replica has acknowledged.
    suspects_log_loss: bool,
    broker_name: Arc<str>,
    /// The replica has promised not to lead before this time.
    may_not_lead_until: Moment,
    /// Whether this incarnation gave a promise. If not, `may_not_lead_until` only covers a promise that the previous
    /// incarnation may have given.
    has_promised: bool,
    /// The confirm offset, up to which consumers may read the log.
    confirm_offset: PhysicalOffset,
    /// The flushed offset, and the last time at which it advanced or nothing was left to flush.
    flush_progress: (PhysicalOffset, Moment),
    is_disk_stalled: bool,
    /// The latest time to stop, once a shutdown has begun.
    shutdown_deadline: Option<Moment>,
}

impl Replica {
    /// Creates the replica of a starting broker from the content of its files.
    pub(crate) fn new((config, mode): (&Broker, &ControllerMode), saved: SavedState, now: Moment) -> Replica {
        let SavedState { identity, suspects_log_loss, incarnation, history } = saved;
        Replica {
            mode: mode.clone(),
            address: config.client_endpoint(),
            min_in_sync: config.min_sync_state_set(0, 0),
            largest_sync_state_set: 0,
            incarnation,
            history,
            has_joined: false,
            may_found: true,
            synced_epoch: Term(0),
            confirmed_end: None,
            reachability: Reachability::new(millis(mode.heartbeat_timeout)),
            now,
            // The previous incarnation may have given a promise just before it ended.
            may_not_lead_until: now.plus(if identity.is_some() { PROMISE_MILLIS } else { 0 }),
            has_promised: false,
            session: ControllerSession::new((config, mode), identity, now),
            assignment: None,
            role_state: RoleState::Waiting,
            has_had_role: false,
            last_led_at: None,
            last_unusable_epoch: Term(0),
            suspects_log_loss,
            broker_name: config.identity.name.as_str().into(),
            confirm_offset: PhysicalOffset(0),
            flush_progress: (PhysicalOffset(0), now),
            is_disk_stalled: false,
            shutdown_deadline: None,
        }
    }

    /// Sets the current time for the calls that follow.
    pub(crate) fn set_time(&mut self, now: Moment) {
        self.now = now;
        if self.is_leading() {
            self.last_led_at = Some(now);
        }
    }

    /// Sets whether this replica should be master only if no other can.
    pub(crate) fn set_maintenance(&mut self, is_on: bool) {
        self.session.set_maintenance(self.now, is_on);
    }

    pub(crate) fn set_may_found(&mut self, may_found: bool) {
        self.may_found = may_found;
    }

    /// Sets whether another replica has data that this one lacks.
    pub(crate) fn set_lacks_data(&mut self, lacks_data: bool) {
        self.session.set_lacks_data(self.now, lacks_data);
    }

    pub(crate) fn set_controllers(&mut self, addresses: &[String]) {
        self.session.set_controllers(addresses);
    }

    pub(crate) fn tick(&mut self, broker_state: &BrokerState<'_>, effects: &mut Vec<Effect>) {
        let (now, is_disk_stalled) = (self.now, self.check_disk_stall(broker_state.log_ends, effects));
        self.is_disk_stalled = is_disk_stalled;
        self.min_in_sync = broker_state.min_in_sync;
        if let RoleState::Master(master) = &mut self.role_state {
            master.sync_state.set_min_in_sync(self.min_in_sync);
            // Under a Java Controller, a master whose disk is stalled begins the handover itself, provided that the
            // SyncStateSet has a slave. An mqcontainer Controller instead requests the handover, because it knows
            // whether another replica is healthier.
            if is_disk_stalled && self.session.is_java_controller() && !master.sync_state.agreed_slaves().is_empty() {
                master.begin_handover(now);
            }
            master.tick(now, broker_state, &self.session, effects);
            if master.phase == Phase::Leading {
                // Slaves may flush before their master does. The master could then crash and be re-elected without its
                // unflushed data, which the slaves would truncate too. So confirm only what is also durable on the
                // master.
                let replicated_to_all = master.sync_state.confirm_offset().min(broker_state.durable_offset);
                // `all_ack` is `allAckInSyncStateSet`.
                self.confirm_offset = if self.mode.all_ack { replicated_to_all } else { broker_state.log_ends.written };
                self.confirmed_end = master.confirmed_end(broker_state);
                master.announce_confirm_offset(now, self.confirm_offset, broker_state);
            }
            if master.is_ready_to_resign(now, broker_state) {
                self.enter_role(RoleState::Waiting, effects);
            }
        }
        self.request_ha_address_if_due(broker_state.is_linked_to_master, effects);
        let has_caught_up = matches!(self.role_state, RoleState::Slave(Slave { master_end: Some(end), .. }) if broker_state.durable_offset >= end);
        if has_caught_up || self.is_leading() {
            self.synced_epoch = self.term();
            if std::mem::take(&mut self.suspects_log_loss) {
                // `None` deletes the file that records the suspicion.
                effects.push(Effect::Save(ReplicaFile::LogLossMarker, None));
            }
        }
        let heartbeat = self.prepare_heartbeat(broker_state, is_disk_stalled || !broker_state.has_disk_space);
        self.session.tick(now, heartbeat, effects);
    }

    fn prepare_heartbeat(&mut self, broker_state: &BrokerState<'_>, is_disk_unhealthy: bool) -> Heartbeat {
        let (Term(epoch), is_master) = (self.term(), self.as_master().is_some());
        let written = broker_state.log_ends.written;
        let number = |epoch: Option<&Epoch>| Term(epoch.map_or(0, |epoch| epoch.number));
        let last_written_epoch = number(broker_state.epochs.iter().rev().find(|epoch| epoch.start < written));
        // A master can still use its current epoch. Any other replica may lead only in an epoch newer than all that it
        // knows.
        self.last_unusable_epoch = self.last_unusable_epoch.max(if is_master {
            Term(epoch - 1)
        } else {
            Term(epoch).max(number(broker_state.epochs.last()))
        });
        self.has_joined = !self.is_founding(written);
        let report = ReplicaReport {
            life: self.incarnation,
            known_epoch: epoch,
            spent_epoch: self.last_unusable_epoch.0,
            in_doubt: self.suspects_log_loss,
            unfit: is_disk_unhealthy,
            stopping: self.shutdown_deadline.is_some() && !is_master,
            learner: self.mode.is_learner || !(self.has_joined || self.may_found),
        };
        let incarnation_report = IncarnationReport {
            lives: self.history.incarnations.clone(),
            log_origin: self.history.log_origin.filter(|_| written.0 > 0),
            synced_epoch: self.synced_epoch.0,
            rival: self.assignment.as_ref().and_then(|assignment| assignment.rival),
            reached: self.reachability.reached(),
        };
        Heartbeat {
            report,
            incarnation_report,
            known_assignment: self.known_assignment(),
            confirmed_end: self.confirmed_end.clone(),
            log_end: LogEnd { epoch: last_written_epoch, end: written },
            confirm_offset: self.confirm_offset.min(written),
            has_resigned: self.is_assigned_master() && !is_master,
            lacks_master: self.assignment.is_some() && self.assigned_master().is_none(),
            needs_slave: self.mode.all_ack && self.min_in_sync > 1,
        }
    }

    /// Returns whether the disk is stalled. If flushing makes no progress for one heartbeat timeout, this requests a
    /// flush, and after a second timeout the disk counts as stalled. It also counts as stalled if saving a new epoch
    /// takes longer than one timeout.
    fn check_disk_stall(&mut self, ends: LogEnds, effects: &mut Vec<Effect>) -> bool {
        if ends.flushed != self.flush_progress.0 || ends.flushed == ends.written {
            self.flush_progress = (ends.flushed, self.now);
        }
        let (waited, timeout) = (self.now.since(self.flush_progress.1), millis(self.mode.heartbeat_timeout));
        if waited > timeout {
            effects.push(Effect::FlushLog);
        }
        waited > 2 * timeout
            || matches!(self.phase(), Some(Phase::SavingEpoch(since)) if self.now.since(since) > timeout)
    }

    fn request_ha_address_if_due(&mut self, is_linked: bool, effects: &mut Vec<Effect>) {
        let RoleState::Slave(slave) = &mut self.role_state else { return };
        slave.is_linked = is_linked;
        if slave.next_query_at.take_if(|at| !is_linked && self.now >= *at).is_some()
            && let Some((_, address)) = self.assigned_master()
        {
            let mut command = request(code::EXCHANGE_BROKER_HA_INFO);
            let gives_promise = false;
            self.exchange_fields(gives_promise).encode(&mut command.ext);
            effects.push(Effect::Call(address.to_string(), command, ReplicaCall::MasterHaAddress(self.term())));
        }
    }

    /// Builds the exchange fields. `gives_promise` is whether the replica promises not to lead. A master sets
    /// `releases` to tell its slaves that they may drop their earlier promises.
    fn exchange_fields(&self, gives_promise: bool) -> ReplicaExchangeFields<'_> {
        let broker_id = self.id().unwrap_or_default();
        let releases = self.as_master().is_some_and(|master| master.may_release_promises(self.now));
        ReplicaExchangeFields {
            broker_id,
            master_epoch: self.term().0,
            address: Some(&self.address),
            promise: gives_promise,
            releases,
        }
    }

    /// Handles another mqcontainer replica's request for the HA address or for a promise, and returns the response
    /// fields.
    pub(crate) fn on_peer_exchange(&mut self, peer: &ReplicaExchangeFields<'_>) -> ReplicaExchangeFields<'_> {
        // Do not promise anything to a master that has been replaced, which means that its epoch is not the newest.
        // After a restart there is no assignment yet, so also consider `last_unusable_epoch`, which covers the epochs
        // in the log. Once a Java Controller has sent an assignment, use only the assignment's epoch, because that
        // Controller's epoch numbers can differ from those in the log.
        let has_java_assignment = self.session.is_java_controller() && self.assignment.is_some();
        let newest = if has_java_assignment { self.term() } else { self.term().max(self.last_unusable_epoch) };
        let is_promise_requested = peer.promise;
        let gives_promise = is_promise_requested && peer.master_epoch >= newest.0 && self.as_master().is_none();
        if gives_promise {
            (self.may_not_lead_until, self.has_promised) = (self.now.plus(PROMISE_MILLIS), true);
        }
        if peer.master_epoch > self.term().0 {
            self.heartbeat_now();
        }
        if let (RoleState::Master(master), Some(address)) = (&mut self.role_state, peer.address) {
            master.record_slave_address(peer.broker_id, address);
        }
        self.exchange_fields(gives_promise)
    }

    /// Sends a heartbeat at once to fetch the current assignment. The content of a role change notification from the
    /// Controller is never applied directly, because it may be outdated.
    pub(crate) fn heartbeat_now(&mut self) {
        self.session.heartbeat_now(self.now);
    }

    pub(crate) fn on_file_saved(&mut self, file: ReplicaFile, effects: &mut Vec<Effect>) {
        self.session.on_file_saved(file, effects);
    }

    pub(crate) fn on_response(
        &mut self,
        now: Now,
        (call, response): (ReplicaCall, Result<Command, String>),
        effects: &mut Vec<Effect>,
    ) {
        let update = match call {
            ReplicaCall::Heartbeat(from, sent_at, _) => {
                self.session.on_heartbeat_response(now, (from, sent_at), response.ok())
            }
            ReplicaCall::ControllerRequest(request) => {
                self.session.on_request_response(now, request, response, effects)
            }
            ReplicaCall::Ping { incarnation, .. } => {
                return self.reachability.on_response(incarnation, response.ok().as_ref());
            }
            ReplicaCall::AlterSyncStateSet(term)
            | ReplicaCall::MasterHaAddress(term)
            | ReplicaCall::Promise(term, ..)
                if term != self.term() =>
            {
                None
            }
            _ => return self.on_role_response(call, response.ok(), effects),
        };
        match update {
            Some(SessionUpdate::Assigned(assignment)) if assignment.epoch >= self.term() => {
                self.apply_assignment(*assignment, effects)
            }
            Some(SessionUpdate::Rejected) if self.assignment.is_some() => {
                self.enter_role(RoleState::Waiting, effects);
                (self.assignment, self.synced_epoch, self.confirmed_end) = (None, Term(0), None);
            }
            _ => {}
        }
    }

    /// Handles the response to a request that this replica made in its current role as master or slave.
    fn on_role_response(&mut self, call: ReplicaCall, response: Option<Command>, effects: &mut Vec<Effect>) {
        let term = self.term();
        match (call, &mut self.role_state, response) {
            (ReplicaCall::AlterSyncStateSet(_), RoleState::Master(master), response) => {
                master.on_alter_set_response(self.now, response, self.session.is_java_controller());
            }
            (ReplicaCall::Promise(_, slave, sent_at), RoleState::Master(master), response) => {
                master.on_promise_response(slave, sent_at, response.as_ref());
            }
            (ReplicaCall::MasterHaAddress(_), RoleState::Slave(slave), response) => {
                let endpoint = response.as_ref().and_then(|response| parse_ha_endpoint(response, term));
                let is_being_promoted = response.is_some() && endpoint.is_none();
                let retry_millis = if is_being_promoted { PROMOTING_RETRY_MILLIS } else { MASTER_QUERY_RETRY_MILLIS };
                slave.next_query_at = Some(self.now.plus(retry_millis));
                // At startup, a replica assumes that its previous incarnation gave a promise. It drops that promise
                // early if the master allows it. In a rolling restart, the replica may have to become master right
                // after its start, and the promise would delay that.
                let releases_promises = |response: Command| {
                    ReplicaExchangeFields::decode(&response.ext).is_ok_and(|master| master.releases)
                };
                if endpoint.is_some() && !self.has_promised && response.is_some_and(releases_promises) {
                    self.may_not_lead_until = self.now;
                }
                if endpoint.is_some() {
                    slave.master_ha_endpoint = endpoint;
                    effects.push(Effect::RefreshUpstream);
                }
            }
            _ => {}
        }
    }

    fn apply_assignment(&mut self, assignment: Assignment, effects: &mut Vec<Effect>) {
        self.largest_sync_state_set = self.largest_sync_state_set.max(assignment.sync_state_set.sync_state_set.len());
        let log_origin = assignment.log_origin.or(self.history.log_origin);
        if log_origin != self.history.log_origin || self.history.admitted != Some(self.incarnation) {
            self.history.log_origin = log_origin;
            self.history.admitted = Some(self.incarnation);
            effects.push(Effect::Save(ReplicaFile::History, Some(self.history.to_file_content())));
        }
        self.reachability.ping(self.now, &assignment.peers, assignment.is_steady, effects);
        if self.assignment.is_none() || assignment.epoch > self.term() {
            let (epoch, master) = (assignment.epoch, &assignment.master);
            tracing::info!(
                broker = self.session.broker_name(),
                replica = self.id().map(|id| id.0),
                %epoch,
                master = master.as_ref().map_or("none", |(_, address)| &**address),
                master_id = master.as_ref().map(|(id, _)| id.0),
                "received a new master assignment from the Controller"
            );
            let role_state = match master {
                Some((id, _)) if Some(*id) != self.id() => {
                    RoleState::Slave(Slave { next_query_at: Some(self.now), ..Slave::default() })
                }
                Some((id, _)) if self.accepts_election(&assignment) => {
                    // `slave_patience` is `haMaxTimeSlaveNotCatchup`.
                    let slave_lag_max_millis = millis(self.mode.slave_patience);
                    let previous_master =
                        self.assignment.as_ref().and_then(|previous| Some(previous.master.as_ref()?.0));
                    let sync_state = SyncStateTracker::new(*id, slave_lag_max_millis, self.min_in_sync)
                        .with_previous_master(previous_master);
                    RoleState::Master(Box::new(Master::new(*id, epoch, sync_state)))
                }
                _ => RoleState::Waiting,
            };
            self.enter_role(role_state, effects);
        }
        if let RoleState::Master(master) = &mut self.role_state {
            master.apply_assignment(self.now, assignment.clone());
        }
        self.assignment = Some(assignment);
    }

    /// Returns whether this incarnation may act on its election. An election of an earlier incarnation does not count,
    /// because that incarnation may have had a longer log than this one, or may already have written messages in the
    /// epoch.
    fn accepts_election(&self, assignment: &Assignment) -> bool {
        // The Java Controller does not track incarnations. The first assignment that it reports may predate this run,
        // so only a later election counts.
        let is_this_incarnation_elected = match self.session.is_java_controller() {
            true => self.assignment.is_some(),
            false => {
                assignment.master_incarnation == Some(self.incarnation) && assignment.epoch > self.last_unusable_epoch
            }
        };
        is_this_incarnation_elected && self.shutdown_deadline.is_none()
    }

    fn enter_role(&mut self, role_state: RoleState, effects: &mut Vec<Effect>) {
        if let Some(master) = self.as_master() {
            let is_handover = master.is_handing_over();
            effects.push(Effect::StepDown { term: self.term(), has_led: self.is_leading(), is_handover });
        }
        if matches!(role_state, RoleState::Slave(_)) {
            (self.has_had_role, self.confirmed_end) = (true, None);
        }
        (self.role_state, self.confirm_offset) = (role_state, PhysicalOffset(0));
        effects.push(Effect::RefreshUpstream);
    }

    /// Begins a graceful shutdown. A master starts to hand over its role.
    pub(crate) fn begin_shutdown(&mut self) {
        self.shutdown_deadline.get_or_insert(self.now.plus(SHUTDOWN_TIMEOUT_MILLIS));
        if let RoleState::Master(master) = &mut self.role_state {
            master.begin_handover(self.now);
        }
    }

    /// Gives up the current role, because the broker stops now.
    pub(crate) fn finish_shutdown(&mut self, effects: &mut Vec<Effect>) {
        self.shutdown_deadline = Some(self.now);
        self.enter_role(RoleState::Waiting, effects);
    }

    /// Returns whether a shutdown has begun and has nothing more to wait for.
    #[must_use]
    pub fn is_ready_to_stop(&self) -> bool {
        // Either this replica is not the assigned master, or it has resigned and knows no Controller leader that could
        // elect a successor.
        let is_handover_settled =
            !self.is_assigned_master() || self.as_master().is_none() && self.session.leader().is_none();
        self.shutdown_deadline.is_some_and(|at| self.now >= at || is_handover_settled)
    }

    /// Records that the store has switched to the master role, and that this master writes the log from `start` on.
    pub(crate) fn on_log_promoted(&mut self, start: PhysicalOffset) {
        if let RoleState::Master(master) = &mut self.role_state {
            (master.phase, master.epoch_start) = (Phase::SavingEpoch(self.now), start);
        }
    }

    /// Records that the marker, the first record of the epoch `term`, was appended. Returns whether this made the
    /// replica the leading master.
    pub(crate) fn on_marker_appended(&mut self, term: Term) -> bool {
        let is_awaited = term == self.term() && self.phase() == Some(Phase::AppendingMarker);
        if let (true, RoleState::Master(master)) = (is_awaited, &mut self.role_state) {
            (master.phase, self.has_had_role) = (Phase::Leading, true);
        }
        is_awaited
    }

    /// Records that the local log is consistent with the master's, which ended at `end` when they were compared.
    pub(crate) fn on_log_compared(&mut self, term: Term, end: PhysicalOffset) {
        if let (true, RoleState::Slave(slave)) = (self.is_following_in(term), &mut self.role_state) {
            slave.master_end = Some(end);
        }
    }

    /// On a slave, stores the confirm offset that the master has reported, up to which consumers may read the log.
    pub(crate) fn set_confirm_offset(&mut self, end: PhysicalOffset) {
        self.confirm_offset = end;
    }

    pub(crate) fn next_deadline(&self, written: PhysicalOffset) -> Option<Moment> {
        let role_deadline = match &self.role_state {
            RoleState::Waiting => None,
            RoleState::Slave(slave) => slave.next_query_at.filter(|_| !slave.is_linked),
            RoleState::Master(master) => master.next_deadline(written),
        };
        let future_deadlines =
            [Some(self.may_not_lead_until), self.shutdown_deadline].into_iter().flatten().filter(|at| *at > self.now);
        future_deadlines.chain(role_deadline).chain(self.session.next_deadline()).min()
    }
}

/// Returns the HA address of the master of `term`, and whether it is a Java broker. Returns `None` if the responding
/// broker is not that master yet.
fn parse_ha_endpoint(response: &Command, term: Term) -> Option<(String, bool)> {
    let address =
        ExchangeHaInfo::decode(&response.ext).ok()?.master_ha_address.filter(|address| !address.is_empty())?;
    let epoch =
        ReplicaExchangeFields::decode(&response.ext).ok().map(|exchange_fields| Term(exchange_fields.master_epoch));
    epoch.is_none_or(|epoch| epoch == term).then(|| (address.to_owned(), epoch.is_none()))
}
