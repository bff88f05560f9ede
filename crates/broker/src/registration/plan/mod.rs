//! Decides when to send which request to each NameServer, in order to keep the brokers registered. This module does no
//! I/O; the container's registrar sends the requests.
//!
//! Each broker is registered with each NameServer independently:
//!
//! - A broker registers at once when it is added or its topics change, and again after a lost connection.
//! - A broker with many topics sends an mqcontainer NameServer only the changes, and all topics once per period.
//!   That also holds for a slave that registers every second to find its master.
//! - An unreachable NameServer is tried twice a second. After a refusal, the delay grows from 1 s to 5 s.
//! - A registered broker periodically either registers again or checks with QUERY_DATA_VERSION that the NameServer
//!   still has its current topics.
//! - A removed broker is unregistered and then forgotten.
//! - With `enableSlaveActingMaster`, a broker also sends heartbeats to the NameServers where it is registered, and asks
//!   for the members of its group (`members.rs`). These member queries run even while the broker is pre-online.
//!
//! At most one registration, one heartbeat and one member query are in flight per NameServer and broker (see `state`).
//! Changes made during a registration are sent when it completes, which coalesces many topic changes into few
//! registrations. A NameServer that hangs does not delay requests to the others. A pre-online broker is still catching
//! up with its group, and is not registered yet.

mod members;
mod schedule;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mqcontainer_protocol::ids::{BrokerId, BrokerIdentity, Millis, Moment, millis};
use mqcontainer_remoting::lookup::merge_replicas;
use tokio::sync::OnceCell;

use self::schedule::Schedule;
use self::state::RegistrationState;
use super::calls::EncodedBody;
use super::{ActingMasterOptions, DuplicateMaster, NameServerStatus, Registration, RegistrationUpdate};
use crate::tables::metadata::snapshot::RegisteredTopics;
use crate::{MasterAddresses, Members};

/// How long a former master waits before it registers as a slave. Its successor registers meanwhile, so that no client
/// fetches a route without a master and keeps it for 30 s.
const DEMOTION_DELAY: Duration = Duration::from_secs(2);

/// Overall timeout for unregistering from all NameServers.
pub const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for asking a NameServer for the members of a broker group, the brokers that share a name (Java: 3 s).
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);

/// Periodic requests are sent on a tick of at most this period.
const TICK: Duration = Duration::from_secs(1);

/// Returns the last tick within `period` after `now`. The requests of many brokers then share a wake-up and a write.
pub(super) fn next_round(now: Duration, period: Duration) -> Duration {
    let tick = period.min(TICK);
    let due = Moment::from(now + period.saturating_sub(tick)).next_tick(millis(tick));
    Duration::from_millis(due.0.unsigned_abs())
}

/// The current time on the monotonic clock and on the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timestamps {
    /// Used for scheduling.
    pub monotonic: Duration,
    /// Used for status reports.
    pub wall: Millis,
}

/// A request to one NameServer about one broker.
#[derive(Clone, Debug)]
pub struct Call {
    /// The NameServer's address.
    pub server: String,
    /// The broker's registration.
    pub payload: Arc<RegistrationPayload>,
    /// What to request.
    pub kind: CallKind,
    /// The earlier registration, if this one lists only the changes since then.
    pub base: Option<Arc<RegistrationPayload>>,
    /// Whether this registers a master that has got its role back within `DEMOTION_DELAY`. The NameServer never saw it
    /// as a slave, and would take it for a second master.
    pub was_slave: bool,
}

impl Call {
    /// Returns how long to wait for the response.
    pub fn timeout(&self) -> Duration {
        match self.kind {
            CallKind::Unregister => UNREGISTER_TIMEOUT,
            CallKind::Members => MEMBERS_TIMEOUT,
            _ => self.payload.registration.timeout,
        }
    }
}

/// A registration with its body, which is encoded once for all NameServers, and only when it is first sent.
#[derive(Debug)]
pub struct RegistrationPayload {
    /// What the broker registers.
    pub registration: Registration,
    /// The topics to send instead of those in `registration.body`.
    pub topics: Option<RegisteredTopics>,
    /// The encoded body, or an error message if the body exceeds a size limit.
    pub body: OnceCell<Result<EncodedBody, String>>,
}

impl RegistrationPayload {
    /// Returns whether a NameServer that has `base` need get only the changes of the topics.
    fn follows(&self, base: &RegistrationPayload) -> bool {
        let (new, old) = (&self.registration, &base.registration);
        (new.id, &new.address, new.generation) == (old.id, &old.address, old.generation)
            && self.topics.as_ref().zip(base.topics.as_ref()).is_some_and(|(topics, base)| topics.follows(base))
    }
}

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallKind {
    /// REGISTER_BROKER 103.
    Register,
    /// QUERY_DATA_VERSION 322: checks whether the NameServer already has the broker's current topics.
    Query,
    /// BROKER_HEARTBEAT 904, or QUERY_DATA_VERSION for NameServers before 5.0. Sent as a one-way request.
    Heartbeat,
    /// GET_BROKER_MEMBER_GROUP 901. For NameServers before 5.0, GET_ROUTEINFO_BY_TOPIC for a special topic that the
    /// group's members register.
    Members,
    /// UNREGISTER_BROKER 104.
    Unregister,
}

/// How a request ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A register or unregister request succeeded, or a heartbeat was sent.
    Done,
    /// A slave's registration succeeded and returned its master.
    SlaveRegistered(MasterAddresses),
    /// Result of a data version query.
    VersionCompared {
        /// Whether the NameServer's topics differ or are missing.
        differs: bool,
    },
    /// The group's members, from a member query.
    Members(Members),
    /// The NameServer responded with an error, or its response could not be parsed.
    Failed(String),
    /// The registration was refused because another master with this broker name is alive.
    DuplicateMaster(DuplicateMaster),
    /// No response arrived.
    Unreachable(String),
}

/// A change of state that should be logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// The broker is newly registered with a NameServer.
    Registered,
    /// The first of a series of failures.
    Failed(String),
}

/// The registration state of every broker at every NameServer, from which the next requests follow.
#[derive(Debug, Default)]
pub struct RegistrationPlan {
    servers: BTreeMap<String, NameServerEntry>,
    brokers: BTreeMap<BrokerIdentity, BrokerEntry>,
    /// Each slave's master as last reported by a NameServer; kept when the master goes away.
    masters: BTreeMap<BrokerIdentity, MasterAddresses>,
    /// Each broker's group members, merged from the responding NameServers; kept while none responds.
    members: BTreeMap<BrokerIdentity, Members>,
    /// Masters that a NameServer refused because another master with their name is alive.
    duplicates: BTreeMap<BrokerIdentity, DuplicateMaster>,
    /// The revision (sequence number) of the latest update of any broker. All brokers use this one counter, so that a
    /// broker that is removed and added again never repeats a revision.
    last_revision: u64,
    /// Every method that changes a broker's entry or states must mark that broker here.
    schedule: Schedule,
}

#[derive(Debug)]
struct BrokerEntry {
    payload: Arc<RegistrationPayload>,
    /// The sequence number of the broker's latest update, used to check whether a NameServer has received that update.
    revision: u64,
    /// Whether this is a slave that has lost the link to its master. The master's known address may then be stale.
    is_master_lost: bool,
    /// The broker does not register before this time (see `DEMOTION_DELAY`).
    not_before: Duration,
}

impl BrokerEntry {
    fn acting_master_options(&self) -> Option<&ActingMasterOptions> {
        self.payload.registration.acting_master.as_ref()
    }

    /// Returns the interval of member queries, or `None` if the broker makes none.
    fn member_poll_interval(&self) -> Option<Duration> {
        self.acting_master_options().map(|options| options.member_query_interval)
    }

    fn is_pre_online(&self) -> bool {
        self.acting_master_options().is_some_and(|options| options.is_pre_online)
    }
}

#[derive(Debug, Default)]
struct NameServerEntry {
    states: BTreeMap<BrokerIdentity, RegistrationState>,
    health: Health,
}

/// The results of recent requests to a NameServer.
#[derive(Debug, Default)]
struct Health {
    reachable: Option<bool>,
    last_success: Option<Millis>,
    last_error: Option<(Millis, String)>,
}

impl Health {
    fn apply(&mut self, kind: CallKind, outcome: &Outcome, now: Millis) {
        match outcome {
            // A heartbeat is oneway, so sending it proves nothing about the NameServer.
            Outcome::Done if kind == CallKind::Heartbeat => {}
            Outcome::Done | Outcome::SlaveRegistered(_) | Outcome::VersionCompared { .. } | Outcome::Members(_) => {
                self.reachable = Some(true);
                self.last_success = Some(now);
            }
            Outcome::Failed(error) | Outcome::DuplicateMaster(DuplicateMaster { reason: error, .. }) => {
                self.reachable = Some(true);
                self.last_error = Some((now, error.clone()));
            }
            Outcome::Unreachable(error) => {
                self.reachable = Some(false);
                self.last_error = Some((now, error.clone()));
            }
        }
    }
}

impl RegistrationPlan {
    /// Adds a broker or updates its registration. Returns the update's revision, which the caller can pass to
    /// `is_update_complete`.
    pub fn update(&mut self, update: impl Into<RegistrationUpdate>, now: Timestamps) -> u64 {
        let RegistrationUpdate { registration, topics } = update.into();
        let identity = registration.identity.clone();
        let payload = Arc::new(RegistrationPayload { registration, topics, body: OnceCell::new() });
        self.last_revision += 1;
        let revision = self.last_revision;
        let is_master_lost = self.brokers.get(&identity).is_some_and(|known| known.is_master_lost);
        let (not_before, is_demotion) =
            match self.brokers.get(&identity).filter(|_| payload.registration.id != BrokerId::MASTER) {
                Some(known) if known.payload.registration.id == BrokerId::MASTER && !known.is_pre_online() => {
                    (now.monotonic + DEMOTION_DELAY, true)
                }
                Some(known) => (known.not_before, false),
                None => (Duration::ZERO, false),
            };
        let broker = BrokerEntry { payload, revision, is_master_lost, not_before };
        // If the broker was removed and is now added again, its pending unregistration is cancelled. The exception is a
        // pre-online broker, which must not appear in routes.
        let is_pre_online = broker.is_pre_online();
        self.brokers.insert(identity.clone(), broker);
        self.schedule.mark_changed(&identity);
        for server in self.servers.values_mut() {
            let state = server.states.entry(identity.clone()).or_insert_with(|| RegistrationState::new(now.monotonic));
            state.pending_unregister = state.pending_unregister.take().filter(|_| is_pre_online);
            state.has_unsent_demotion |= is_demotion;
            state.schedule_now(now.monotonic);
        }
        revision
    }

    /// Removes a broker and unregisters it wherever it may be registered.
    pub fn remove(&mut self, identity: &BrokerIdentity) {
        let Some(broker) = self.brokers.remove(identity) else { return };
        self.schedule.mark_changed(identity);
        self.masters.remove(identity);
        self.members.remove(identity);
        self.duplicates.remove(identity);
        for server in self.servers.values_mut() {
            let Some(state) = server.states.get_mut(identity) else { continue };
            if state.maybe_registered || state.in_flight.is_some() {
                state.pending_unregister = Some(Arc::clone(&broker.payload));
            } else {
                server.states.remove(identity);
            }
        }
    }

    /// Replaces the list of NameServers. Brokers are not unregistered from a removed NameServer, because the new list
    /// may contain the same NameServer under another address.
    pub fn set_name_servers(&mut self, list: &[String], now: Timestamps) {
        for (_, removed) in self.servers.extract_if(.., |address, _| !list.contains(address)) {
            removed.states.keys().for_each(|identity| self.schedule.mark_changed(identity));
        }
        for address in list {
            let server = self.servers.entry(address.clone()).or_default();
            for identity in self.brokers.keys() {
                server.states.entry(identity.clone()).or_insert_with(|| RegistrationState::new(now.monotonic));
            }
        }
        for identity in self.brokers() {
            self.schedule.mark_changed(&identity);
            self.merge_members(&identity);
        }
    }

    /// Sets whether a slave has lost its master. While the master is lost, every NameServer is polled for its address.
    pub fn set_master_lost(&mut self, identity: &BrokerIdentity, is_master_lost: bool, now: Timestamps) {
        let Some(broker) = self.brokers.get_mut(identity) else { return };
        broker.is_master_lost = is_master_lost;
        self.schedule.mark_changed(identity);
        let states = self.servers.values_mut().filter_map(|server| server.states.get_mut(identity));
        states.filter(|_| is_master_lost).for_each(|state| state.schedule_now(now.monotonic));
    }

    /// Makes a member query and a registration due at every NameServer now, because a member has joined or left this
    /// broker's group.
    pub fn schedule_member_query(&mut self, identity: &BrokerIdentity, now: Timestamps) {
        self.schedule.mark_changed(identity);
        for server in self.servers.values_mut() {
            if let Some(state) = server.states.get_mut(identity) {
                state.member_poll.schedule_now(now.monotonic);
                state.is_notified = true;
                state.schedule_now(now.monotonic);
            }
        }
    }

    /// Records that the connection to a NameServer closed. The NameServer then drops all brokers that were registered
    /// over that connection.
    pub fn connection_lost(&mut self, server: &str, now: Timestamps) {
        let Some(server) = self.servers.get_mut(server) else { return };
        server.health.reachable = Some(false);
        for (identity, state) in &mut server.states {
            self.schedule.mark_changed(identity);
            state.on_connection_lost(now.monotonic);
        }
        // The NameServer has dropped all brokers, so pending unregistrations are unnecessary.
        server.states.retain(|identity, state| {
            let is_unregistered = state.in_flight.is_none() && state.pending_unregister.take().is_some();
            !is_unregistered || self.brokers.contains_key(identity)
        });
    }

    /// Returns the calls to send now. Each stays in flight until [`RegistrationPlan::complete`].
    pub fn take_due_calls(&mut self, now: Timestamps) -> Vec<Call> {
        let due_brokers = self.schedule.take_due(now.monotonic);
        let mut calls = Vec::new();
        for (address, server) in &mut self.servers {
            for identity in &due_brokers {
                let Some(state) = server.states.get_mut(identity) else { continue };
                let broker = self.brokers.get(identity);
                for kind in state.take_due(broker, now.monotonic) {
                    let unregister_payload = state.pending_unregister.as_ref().filter(|_| kind == CallKind::Unregister);
                    let payload = unregister_payload.or(broker.map(|broker| &broker.payload));
                    let payload = payload.map(Arc::clone);
                    let registrant = broker.filter(|_| kind == CallKind::Register);
                    let base = registrant.and_then(|it| state.take_base(it, now.monotonic));
                    let was_slave = registrant.is_some_and(|it| state.take_was_slave(it));
                    calls.extend(payload.map(|payload| Call {
                        server: address.clone(),
                        payload,
                        kind,
                        base,
                        was_slave,
                    }));
                }
            }
        }
        for identity in due_brokers {
            if let Some(due) = self.next_call_due(&identity) {
                self.schedule.set(identity, due);
            }
        }
        calls
    }

    /// Returns when a broker's next call to any NameServer is due.
    fn next_call_due(&self, identity: &BrokerIdentity) -> Option<Duration> {
        let broker = self.brokers.get(identity)?;
        self.servers.values().filter_map(|server| server.states.get(identity)?.next_due(broker)).min()
    }

    /// Returns when to call [`RegistrationPlan::take_due_calls`] again if no event occurs earlier.
    pub fn next_due(&self) -> Option<Duration> {
        self.schedule.next_due()
    }

    /// Records that the NameServer has accepted this registration, and would accept the changes that follow it.
    pub fn allow_changes_after(&mut self, call: &Call) {
        let identity = &call.payload.registration.identity;
        if let Some(state) = self.servers.get_mut(&call.server).and_then(|server| server.states.get_mut(identity)) {
            state.base = Some(Arc::clone(&call.payload));
        }
    }

    /// Records the outcome of a call, and returns the event to log, if any. Calls to NameServers that were removed
    /// meanwhile are ignored.
    pub fn complete(
        &mut self,
        server: &str,
        identity: &BrokerIdentity,
        kind: CallKind,
        outcome: Outcome,
        now: Timestamps,
    ) -> Option<LogEvent> {
        let server = self.servers.get_mut(server)?;
        let state = server.states.get_mut(identity)?;
        let revision = state.complete(kind)?;
        self.schedule.mark_changed(identity);
        server.health.apply(kind, &outcome, now.wall);
        match kind {
            // Unregistration is tried only once, because a NameServer expires a silent broker anyway.
            CallKind::Unregister if self.brokers.contains_key(identity) => {
                *state = RegistrationState::new(now.monotonic);
                return None;
            }
            CallKind::Unregister => {
                server.states.remove(identity);
                return None;
            }
            CallKind::Members => {
                let (response, error) = match outcome {
                    Outcome::Members(members) => (Some(members), None),
                    Outcome::Failed(error) | Outcome::Unreachable(error) => (None, Some(error)),
                    Outcome::Done
                    | Outcome::SlaveRegistered(_)
                    | Outcome::VersionCompared { .. }
                    | Outcome::DuplicateMaster(_) => (None, None),
                };
                let is_first_failure = state.member_poll.complete(response);
                self.merge_members(identity);
                // A failure is logged only with `enableSlaveActingMaster`. Other groups do not depend on the query, and
                // NameServers before 5.0 do not support it.
                let should_log = is_first_failure
                    && self.brokers.get(identity).is_some_and(|broker| broker.acting_master_options().is_some());
                return error.filter(|_| should_log).map(LogEvent::Failed);
            }
            CallKind::Register | CallKind::Query | CallKind::Heartbeat => {}
        }
        let broker = self.brokers.get(identity)?;
        let (was_registered, had_failed) = (state.registered_revision.is_some(), state.failures > 0);
        state.apply(kind, revision, &outcome, broker, now.monotonic);
        if let Outcome::SlaveRegistered(master) = &outcome {
            self.masters.insert(identity.clone(), master.clone());
        }
        if let Outcome::DuplicateMaster(duplicate) = &outcome {
            self.duplicates.insert(identity.clone(), duplicate.clone());
        }
        match outcome {
            Outcome::Done | Outcome::SlaveRegistered(_) if kind == CallKind::Register && !was_registered => {
                Some(LogEvent::Registered)
            }
            Outcome::Failed(error)
            | Outcome::DuplicateMaster(DuplicateMaster { reason: error, .. })
            | Outcome::Unreachable(error)
                if !had_failed =>
            {
                Some(LogEvent::Failed(error))
            }
            _ => None,
        }
    }

    /// Merges the NameServers' member lists for a broker's group. The first merge happens only after every NameServer
    /// has responded or failed, because the first response alone may come from a NameServer that has just started and
    /// knows no members yet.
    fn merge_members(&mut self, identity: &BrokerIdentity) {
        if !self.brokers.contains_key(identity) {
            return;
        }
        let states = self.servers.values().filter_map(|server| server.states.get(identity));
        if !self.members.contains_key(identity) && !states.clone().all(|state| state.member_poll.has_completed_once()) {
            return;
        }
        let views: Vec<_> = states.filter_map(|state| state.member_poll.response()).map(|Members(view)| view).collect();
        if let Some(members) = merge_replicas(&views, BrokerId::MASTER) {
            self.members.insert(identity.clone(), Members(members));
        }
    }

    /// Returns whether a caller can stop waiting for an update: each NameServer is either failing, or has this revision
    /// of the broker's registration and has completed the member query (if the broker makes one).
    pub fn is_update_complete(&self, identity: &BrokerIdentity, revision: u64) -> bool {
        let polls_members = self.brokers.get(identity).is_some_and(|broker| broker.member_poll_interval().is_some());
        self.servers.values().all(|server| {
            server.states.get(identity).is_none_or(|state| {
                let has_revision = state.registered_revision.is_some_and(|registered| registered >= revision);
                state.failures > 0 || has_revision && (!polls_members || state.member_poll.has_completed_once())
            })
        })
    }

    /// Returns whether a removed broker has no pending unregistration at any NameServer.
    pub fn is_unregistered(&self, identity: &BrokerIdentity) -> bool {
        !self
            .servers
            .values()
            .any(|server| server.states.get(identity).is_some_and(|state| state.pending_unregister.is_some()))
    }

    /// Abandons the pending unregistrations of a broker after their timeout.
    pub fn abandon_unregister(&mut self, identity: &BrokerIdentity) {
        // Abandon nothing if the broker has been added again, because its states are in use. Such a broker has a
        // pending unregistration only if it is pre-online, and that request must still remove it from the routes.
        if self.brokers.contains_key(identity) {
            return;
        }
        self.schedule.mark_changed(identity);
        for server in self.servers.values_mut() {
            if server.states.get(identity).is_some_and(|state| state.pending_unregister.is_some()) {
                server.states.remove(identity);
            }
        }
    }

    /// Returns the most recently reported master of each slave.
    pub fn masters(&self) -> &BTreeMap<BrokerIdentity, MasterAddresses> {
        &self.masters
    }

    /// Returns the masters that were refused as duplicates. An entry stays until its broker is removed.
    pub fn duplicate_masters(&self) -> &BTreeMap<BrokerIdentity, DuplicateMaster> {
        &self.duplicates
    }

    /// Returns the group members of each broker that queries them.
    pub fn members(&self) -> &BTreeMap<BrokerIdentity, Members> {
        &self.members
    }

    /// Returns whether this NameServer is in the list.
    pub fn has_server(&self, address: &str) -> bool {
        self.servers.contains_key(address)
    }

    /// Returns whether this broker has been added and not removed.
    pub fn has_broker(&self, identity: &BrokerIdentity) -> bool {
        self.brokers.contains_key(identity)
    }

    /// Returns the brokers that have been added and not removed.
    pub fn brokers(&self) -> Vec<BrokerIdentity> {
        self.brokers.keys().cloned().collect()
    }

    /// Returns the status of each NameServer, for /readyz and the table printed at startup.
    pub fn status(&self) -> Vec<NameServerStatus> {
        let identities = self.servers.values().flat_map(|server| server.states.keys()).cloned().collect();
        self.status_from(Vec::new(), &identities)
    }

    /// Returns the brokers whose registration, master, members or refusal may have changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<BrokerIdentity> {
        self.schedule.take_changed()
    }

    /// Like [`RegistrationPlan::status`], but looks only at the brokers that have `changed` since the `previous` status.
    pub fn status_from(
        &self,
        mut previous: Vec<NameServerStatus>,
        changed: &BTreeSet<BrokerIdentity>,
    ) -> Vec<NameServerStatus> {
        let status = |(address, server): (&String, &NameServerEntry)| {
            let known = previous.iter_mut().find(|known| known.address == *address);
            let mut registered = known.map(|known| std::mem::take(&mut known.registered)).unwrap_or_default();
            for identity in changed {
                let is_registered =
                    server.states.get(identity).is_some_and(|state| state.registered_revision.is_some());
                match registered.binary_search(identity) {
                    Err(index) if is_registered => registered.insert(index, identity.clone()),
                    Ok(index) if !is_registered => drop(registered.remove(index)),
                    Ok(_) | Err(_) => {}
                }
            }
            NameServerStatus {
                address: address.clone(),
                reachable: server.health.reachable,
                last_success: server.health.last_success,
                last_error: server.health.last_error.clone(),
                registered,
            }
        };
        self.servers.iter().map(status).collect()
    }
}
