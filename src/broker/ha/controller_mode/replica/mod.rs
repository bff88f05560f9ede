//! The role of a replica, and how it follows what the Controller decides.

mod queries;

use super::identity_files::{Identity, ReplicaFile};
use super::lease::PROMISE_MILLIS;
use super::master::{Master, Phase};
use super::session::{Assignment, ControllerSession, Heartbeat, SessionUpdate};
use super::sync_state_set::{LogEnds, SlaveLink, SyncStateTracker};
use super::{Effect, ReplicaCall, request};
use crate::config::{Broker, ControllerMode};
use crate::protocol::codes::request as code;
use crate::protocol::command::Command;
use crate::protocol::headers::broker_admin::ExchangeHaInfo;
use crate::protocol::headers::lease::{ReplicaGreeting, ReplicaReport};
use crate::protocol::ids::{Moment, Now, PhysicalOffset, millis};
use crate::protocol::raft::{LogEnd, Term};

/// A slave without a link asks its master again after this long: while that is being promoted, and otherwise.
const PROMOTING_RETRY_MILLIS: i64 = 20;
const MASTER_QUERY_RETRY_MILLIS: i64 = 250;

/// A master that is to stop waits no longer for its slaves and for the Controller.
const SHUTDOWN_TIMEOUT_MILLIS: i64 = 2_000;

/// What a replica has to know of its broker.
pub(super) struct BrokerState<'a> {
    pub ends: LogEnds,
    /// Up to where the log is as safe as the flush mode promises.
    pub durable: PhysicalOffset,
    /// The epoch of its last byte.
    pub last_epoch: Term,
    /// The newest in its epoch file.
    pub newest_epoch: Term,
    pub epochs_saved: bool,
    pub has_disk_space: bool,
    pub is_linked: bool,
    pub links: &'a [SlaveLink],
    pub has_waiting_producers: bool,
    /// The slaves have the last tables of a master that hands over.
    pub metadata_replicated: bool,
}

#[derive(Debug)]
enum RoleState {
    /// There is no master, or this one has resigned.
    Waiting,
    Slave(Slave),
    Master(Box<Master>),
}

#[derive(Debug, Default)]
struct Slave {
    /// Where the master's log is, and whether it is Java's.
    source: Option<(String, bool)>,
    /// When to ask for that, unless it is linked; `None` while a question is under way.
    next_query_at: Option<Moment>,
    is_linked: bool,
    /// Where the master's log ended when the link was made.
    master_end: Option<PhysicalOffset>,
}

/// A broker under a Controller.
#[derive(Debug)]
pub struct Replica {
    mode: ControllerMode,
    address: String,
    min_in_sync: usize,
    incarnation: i64,
    now: Moment,
    session: ControllerSession,
    /// What the Controller has said last.
    assignment: Option<Assignment>,
    role_state: RoleState,
    has_had_role: bool,
    /// It will not lead in this epoch or an earlier one, as the Controller was told.
    spent_epoch: Term,
    suspects_log_loss: bool,
    /// It does not lead before then.
    promised_until: Moment,
    /// Whether this life has promised that, or only supposes that the last one has.
    has_promised: bool,
    /// What consumers may see.
    confirmed: PhysicalOffset,
    /// How far the log is synced, and since when more has waited for that.
    flush_progress: (PhysicalOffset, Moment),
    /// It is to stop, then at the latest.
    shutdown_deadline: Option<Moment>,
}

impl Replica {
    /// Of a broker that starts, with what its files say; `seed` tells this life from others.
    pub(in crate::broker) fn new(
        (config, mode): (&Broker, &ControllerMode),
        (identity, suspects_log_loss): (Option<Identity>, bool),
        now: Moment,
        seed: u64,
    ) -> Replica {
        Replica {
            mode: mode.clone(),
            address: config.client_endpoint(),
            min_in_sync: config.replication.min_in_sync as usize,
            incarnation: seed.cast_signed(),
            now,
            // Its last life may have promised something with its last breath.
            promised_until: now.plus(if identity.is_some() { PROMISE_MILLIS } else { 0 }),
            has_promised: false,
            session: ControllerSession::new((config, mode), identity, now),
            assignment: None,
            role_state: RoleState::Waiting,
            has_had_role: false,
            spent_epoch: Term(0),
            suspects_log_loss,
            confirmed: PhysicalOffset(0),
            flush_progress: (PhysicalOffset(0), now),
            shutdown_deadline: None,
        }
    }

    /// Everything that follows happens then.
    pub(in crate::broker) fn set_time(&mut self, now: Moment) {
        self.now = now;
    }

    pub(super) fn tick(&mut self, broker_state: &BrokerState<'_>, effects: &mut Vec<Effect>) {
        let (now, is_disk_stalled) = (self.now, self.check_disk_stall(broker_state.ends, effects));
        if let RoleState::Master(master) = &mut self.role_state {
            // Ours knows whether another one is better off, and asks for it.
            if is_disk_stalled && self.session.is_java() && !master.set.agreed().is_empty() {
                master.hand_over(now);
            }
            master.tick(now, broker_state, &self.session, effects);
            if master.phase == Phase::Leading {
                // Slaves may sync before their master does, and it may be elected again without what it had not synced.
                let replicated_to_all = master.set.confirmed().min(broker_state.durable);
                self.confirmed = if self.mode.all_ack { replicated_to_all } else { broker_state.ends.written };
            }
            if master.has_handed_over(now, broker_state) {
                self.enter_role(RoleState::Waiting, effects);
            }
        }
        self.find_master(broker_state.is_linked, effects);
        let has_caught_up = matches!(self.role_state, RoleState::Slave(Slave { master_end: Some(end), .. }) if broker_state.durable >= end);
        if self.suspects_log_loss && (has_caught_up || self.is_leading()) {
            self.suspects_log_loss = false;
            effects.push(Effect::Save(ReplicaFile::LogLossMarker, None));
        }
        let heartbeat = self.heartbeat(broker_state, is_disk_stalled || !broker_state.has_disk_space);
        self.session.tick(now, heartbeat, effects);
    }

    fn heartbeat(&mut self, broker_state: &BrokerState<'_>, unfit: bool) -> Heartbeat {
        let (Term(epoch), is_master) = (self.term(), self.as_master().is_some());
        self.spent_epoch =
            self.spent_epoch.max(if is_master { Term(epoch - 1) } else { Term(epoch).max(broker_state.newest_epoch) });
        let report = ReplicaReport {
            life: self.incarnation,
            known_epoch: epoch,
            spent_epoch: self.spent_epoch.0,
            in_doubt: self.suspects_log_loss,
            unfit,
            stopping: self.shutdown_deadline.is_some() && !is_master,
            learner: self.mode.is_learner,
        };
        Heartbeat {
            report,
            log: LogEnd { epoch: broker_state.last_epoch, end: broker_state.ends.written },
            confirmed: self.confirmed.min(broker_state.ends.written),
            has_resigned: self.is_assigned_master() && !is_master,
            lacks_master: self.assignment.is_some() && self.assigned_master().is_none(),
        }
    }

    /// Whether the disk hangs. What has waited for one heartbeat timeout is synced, which may take another.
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

    fn find_master(&mut self, is_linked: bool, effects: &mut Vec<Effect>) {
        let RoleState::Slave(slave) = &mut self.role_state else { return };
        slave.is_linked = is_linked;
        if slave.next_query_at.take_if(|at| !is_linked && self.now >= *at).is_some()
            && let Some((_, address)) = self.assigned_master()
        {
            let mut command = request(code::EXCHANGE_BROKER_HA_INFO);
            self.greeting(false).encode(&mut command.ext);
            effects.push(Effect::Call(address.to_string(), command, ReplicaCall::MasterHaAddress(self.term())));
        }
    }

    fn greeting(&self, promise: bool) -> ReplicaGreeting<'_> {
        let broker_id = self.id().unwrap_or_default();
        let releases = self.as_master().is_some_and(|master| master.releases_promises(self.now));
        ReplicaGreeting { broker_id, master_epoch: self.term().0, address: Some(&self.address), promise, releases }
    }

    /// Another replica of ours asks where the log is, or for a promise; the answer.
    pub(super) fn on_greeting(&mut self, peer: &ReplicaGreeting<'_>) -> ReplicaGreeting<'_> {
        // After a restart only the log says that this master was replaced long ago. Java's Controller does not count as the log does.
        let is_under_java = self.session.is_java() && self.assignment.is_some();
        let newest = if is_under_java { self.term() } else { self.term().max(self.spent_epoch) };
        let promises = peer.promise && peer.master_epoch >= newest.0 && self.as_master().is_none();
        if promises {
            (self.promised_until, self.has_promised) = (self.now.plus(PROMISE_MILLIS), true);
        }
        if peer.master_epoch > self.term().0 {
            self.heartbeat_now();
        }
        if let (RoleState::Master(master), Some(address)) = (&mut self.role_state, peer.address) {
            master.record_slave_address(peer.broker_id, address);
        }
        self.greeting(promises)
    }

    /// The Controller has news. It is fetched, not believed: a notice may be of any age.
    pub(super) fn heartbeat_now(&mut self) {
        self.session.heartbeat_now(self.now);
    }

    pub(super) fn on_file_saved(&mut self, file: ReplicaFile, effects: &mut Vec<Effect>) {
        self.session.on_file_saved(file, effects);
    }

    pub(super) fn on_response(
        &mut self,
        now: Now,
        (call, response): (ReplicaCall, Result<Command, String>),
        effects: &mut Vec<Effect>,
    ) {
        let update = match call {
            ReplicaCall::Heartbeat(from, sent_at, _) => {
                self.session.on_heartbeat_response(now, (from, sent_at), response.ok())
            }
            ReplicaCall::ControllerRequest(code, from, sent_at) => {
                self.session.on_request_response(now, (code, from, sent_at), response, effects)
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
                self.apply_assignment(assignment, effects)
            }
            Some(SessionUpdate::UnknownReplica) => {
                self.enter_role(RoleState::Waiting, effects);
                self.assignment = None;
            }
            _ => {}
        }
    }

    fn on_role_response(&mut self, call: ReplicaCall, response: Option<Command>, effects: &mut Vec<Effect>) {
        let term = self.term();
        match (call, &mut self.role_state, response) {
            (ReplicaCall::AlterSyncStateSet(_), RoleState::Master(master), response) => {
                master.on_alter_set_response(self.now, response, self.session.is_java());
            }
            (ReplicaCall::Promise(_, slave, sent_at), RoleState::Master(master), response) => {
                master.on_promise_response(slave, sent_at, response.as_ref());
            }
            (ReplicaCall::MasterHaAddress(_), RoleState::Slave(slave), response) => {
                let source = response.as_ref().and_then(|response| parse_ha_source(response, term));
                let is_promoting = response.is_some() && source.is_none();
                slave.next_query_at =
                    Some(self.now.plus(if is_promoting { PROMOTING_RETRY_MILLIS } else { MASTER_QUERY_RETRY_MILLIS }));
                // In a rolling restart it may be the next master within its first second.
                let releases =
                    |response: Command| ReplicaGreeting::decode(&response.ext).is_ok_and(|master| master.releases);
                if source.is_some() && !self.has_promised && response.is_some_and(releases) {
                    self.promised_until = self.now;
                }
                if source.is_some() {
                    slave.source = source;
                    effects.push(Effect::Follow);
                }
            }
            _ => {}
        }
    }

    fn apply_assignment(&mut self, assignment: Assignment, effects: &mut Vec<Effect>) {
        if self.assignment.is_none() || assignment.epoch > self.term() {
            let (epoch, master) = (assignment.epoch, &assignment.master);
            tracing::info!(broker = self.session.broker_name(), replica = ?self.id(), %epoch, ?master, "the Controller has decided");
            let role_state = match master {
                Some((id, _)) if Some(*id) != self.id() => {
                    RoleState::Slave(Slave { next_query_at: Some(self.now), ..Slave::default() })
                }
                Some((id, _)) if self.accepts_election(&assignment) => {
                    let set = SyncStateTracker::new(*id, millis(self.mode.slave_patience), self.min_in_sync);
                    RoleState::Master(Box::new(Master::new(*id, epoch, set)))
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

    /// Whether this life was elected: an earlier one may have had more in its log, or have written in that epoch.
    fn accepts_election(&self, assignment: &Assignment) -> bool {
        let is_this_incarnation = match self.session.is_java() {
            true => self.assignment.is_some(),
            false => assignment.master_incarnation == Some(self.incarnation) && assignment.epoch > self.spent_epoch,
        };
        is_this_incarnation && self.shutdown_deadline.is_none()
    }

    fn enter_role(&mut self, role_state: RoleState, effects: &mut Vec<Effect>) {
        if self.as_master().is_some() {
            effects.push(Effect::StepDown { term: self.term(), has_led: self.is_leading() });
        }
        self.has_had_role |= matches!(role_state, RoleState::Slave(_));
        (self.role_state, self.confirmed) = (role_state, PhysicalOffset(0));
        effects.push(Effect::Follow);
    }

    /// The broker is to stop: a master hands over.
    pub(super) fn begin_shutdown(&mut self) {
        self.shutdown_deadline.get_or_insert(self.now.plus(SHUTDOWN_TIMEOUT_MILLIS));
        if let RoleState::Master(master) = &mut self.role_state {
            master.hand_over(self.now);
        }
    }

    /// The broker ends now.
    pub(super) fn finish_shutdown(&mut self, effects: &mut Vec<Effect>) {
        self.shutdown_deadline = Some(self.now);
        self.enter_role(RoleState::Waiting, effects);
    }

    /// Whether a broker that is to stop has nothing more to wait for.
    #[must_use]
    pub fn is_ready_to_stop(&self) -> bool {
        let is_replaced = !self.is_assigned_master() || self.as_master().is_none() && self.session.leader().is_none();
        self.shutdown_deadline.is_some_and(|at| self.now >= at || is_replaced)
    }

    /// The log is its own from there on.
    pub(super) fn on_log_promoted(&mut self, start: PhysicalOffset) {
        if let RoleState::Master(master) = &mut self.role_state {
            (master.phase, master.start) = (Phase::SavingEpoch(self.now), start);
        }
    }

    /// The first record of an epoch was appended; whether it leads because of that.
    pub(super) fn on_marker_appended(&mut self, term: Term) -> bool {
        let is_awaited = term == self.term() && self.phase() == Some(Phase::AppendingMarker);
        if let (true, RoleState::Master(master)) = (is_awaited, &mut self.role_state) {
            (master.phase, self.has_had_role) = (Phase::Leading, true);
        }
        is_awaited
    }

    /// The log agrees with the master's, which ended there.
    pub(in crate::broker) fn on_log_compared(&mut self, term: Term, end: PhysicalOffset) {
        if let (true, RoleState::Slave(slave)) = (self.is_following_in(term), &mut self.role_state) {
            slave.master_end = Some(end);
        }
    }

    /// The master says that consumers may see the log up to there.
    pub(super) fn set_confirm_offset(&mut self, end: PhysicalOffset) {
        self.confirmed = end;
    }

    pub(in crate::broker) fn next_deadline(&self, written: PhysicalOffset) -> Option<Moment> {
        let role = match &self.role_state {
            RoleState::Waiting => None,
            RoleState::Slave(slave) => slave.next_query_at.filter(|_| !slave.is_linked),
            RoleState::Master(master) => master.next_deadline(written),
        };
        let future_deadlines =
            [Some(self.promised_until), self.shutdown_deadline].into_iter().flatten().filter(|at| *at > self.now);
        future_deadlines.chain(role).chain(self.session.next_deadline()).min()
    }
}

/// Where the master of this epoch has its log, and whether it is Java's; none while whoever answers is not that master.
fn parse_ha_source(response: &Command, term: Term) -> Option<(String, bool)> {
    let address =
        ExchangeHaInfo::decode(&response.ext).ok()?.master_ha_address.filter(|address| !address.is_empty())?;
    let epoch = ReplicaGreeting::decode(&response.ext).ok().map(|greeting| Term(greeting.master_epoch));
    epoch.is_none_or(|epoch| epoch == term).then(|| (address.to_owned(), epoch.is_none()))
}
