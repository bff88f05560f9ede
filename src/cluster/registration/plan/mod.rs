//! What to send to which NameServer, and when: the pure half of the registrar.
//!
//! ```text
//! per NameServer and broker:   unknown --register ok--> registered --period--> register or query (322), again
//!                                 ^  \-- failed: 1 s, 2 s, .. 5 s --/    |  topics changed: at once
//!                                 +------- connection lost ----------+   |  removed: unregister, forget
//!
//! with enableSlaveActingMaster, beside it: heartbeats where it was registered; who is in the group (`members`), also
//!                                          while the broker is joining and not to be registered yet
//! ```
//!
//! At most one request of each of the three kinds is under way per NameServer and broker ([`enrolment`]); what changes meanwhile
//! is sent when it has ended, so changes of many topics join into few registrations, and a NameServer that hangs delays nobody
//! but itself.

mod members;
mod state;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use self::state::RegistrationState;
use super::calls::EncodedBody;
use super::{DuplicateMaster, Membership, NameServerStatus, Registration};
use crate::broker::{Members, Upstream};
use crate::protocol::ids::{BrokerIdentity, Millis};

/// Both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timestamps {
    /// For waiting.
    pub monotonic: Duration,
    /// For people.
    pub wall: Millis,
}

/// A request to one NameServer about one broker.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub server: String,
    pub payload: Arc<RegistrationPayload>,
    pub kind: CallKind,
}

/// A registration with its body, which is written once for all NameServers and only if it is sent.
#[derive(Debug)]
pub(super) struct RegistrationPayload {
    pub registration: Registration,
    body: OnceLock<EncodedBody>,
}

impl RegistrationPayload {
    pub fn body(&self) -> &EncodedBody {
        self.body.get_or_init(|| EncodedBody::new(&self.registration))
    }
}

/// What is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CallKind {
    /// REGISTER_BROKER 103.
    Register,
    /// QUERY_DATA_VERSION 322: whether the NameServer has these topics already.
    Query,
    /// BROKER_HEARTBEAT 904, or 322 for NameServers before 5.0, oneway.
    Heartbeat,
    /// GET_BROKER_MEMBER_GROUP 901, or the route (105) of the group's own topic for NameServers before 5.0.
    Members,
    /// UNREGISTER_BROKER 104.
    Unregister,
}

/// How a request ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// 103 or 104 went well, a heartbeat was sent.
    Done,
    /// 103 of a slave went well, and this is its master.
    Master(Upstream),
    /// 322: the NameServer has other topics, or none.
    Changed(bool),
    /// 901 or 105: who is in the group.
    Members(Members),
    /// The NameServer answered with an error.
    Refused(String),
    /// 103: another master of the name lives, and is served.
    DuplicateMaster(DuplicateMaster),
    /// No answer.
    Unreachable(String),
}

/// What the log should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LogEvent {
    /// Registered where it was not before.
    Registered,
    /// The first failure after a success, or at all.
    Failed(String),
}

/// All NameServers and brokers.
#[derive(Debug, Default)]
pub(super) struct RegistrationPlan {
    servers: BTreeMap<String, NameServerEntry>,
    brokers: BTreeMap<BrokerIdentity, BrokerEntry>,
    /// What NameServers said last about the masters of slaves; kept when a master goes.
    masters: BTreeMap<BrokerIdentity, Upstream>,
    /// Who is in the groups, as the NameServers that answer say together; kept while none answers.
    members: BTreeMap<BrokerIdentity, Members>,
    /// Masters that a NameServer refused because another one of their name lives.
    duplicates: BTreeMap<BrokerIdentity, DuplicateMaster>,
    /// Counts updates of all brokers, so that a broker which comes back never repeats a revision.
    updates: u64,
}

#[derive(Debug)]
struct BrokerEntry {
    payload: Arc<RegistrationPayload>,
    /// Which update this is, to know whether a NameServer has it.
    revision: u64,
    /// A slave without a link to its master: what NameServers said of that may be old.
    seeks_master: bool,
}

impl BrokerEntry {
    fn group(&self) -> Option<&Membership> {
        self.payload.registration.group.as_ref()
    }

    /// How often it asks who else has its name, if at all.
    fn member_poll_interval(&self) -> Option<Duration> {
        let registration = &self.payload.registration;
        let group = registration.group.as_ref().map(|group| group.member_period);
        group.or(registration.queries_members.then_some(registration.period))
    }

    fn is_joining(&self) -> bool {
        self.group().is_some_and(|group| group.joining)
    }
}

#[derive(Debug, Default)]
struct NameServerEntry {
    states: BTreeMap<BrokerIdentity, RegistrationState>,
    health: Health,
}

/// How a NameServer is doing.
#[derive(Debug, Default)]
struct Health {
    reachable: Option<bool>,
    last_success: Option<Millis>,
    last_error: Option<(Millis, String)>,
}

impl Health {
    fn apply(&mut self, kind: CallKind, outcome: &Outcome, now: Millis) {
        match outcome {
            // Sent, which says nothing about the other side.
            Outcome::Done if kind == CallKind::Heartbeat => {}
            Outcome::Done | Outcome::Master(_) | Outcome::Changed(_) | Outcome::Members(_) => {
                self.reachable = Some(true);
                self.last_success = Some(now);
            }
            Outcome::Refused(error) | Outcome::DuplicateMaster(DuplicateMaster { reason: error, .. }) => {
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
    /// A broker came or its topics changed; returns the revision to wait for.
    pub fn update(&mut self, registration: Registration, now: Timestamps) -> u64 {
        let identity = registration.identity.clone();
        let payload = Arc::new(RegistrationPayload { registration, body: OnceLock::new() });
        self.updates += 1;
        let revision = self.updates;
        let seeks_master = self.brokers.get(&identity).is_some_and(|known| known.seeks_master);
        let broker = BrokerEntry { payload, revision, seeks_master };
        // Whoever joins must not be found: what was registered before goes first.
        let joining = broker.is_joining();
        self.brokers.insert(identity.clone(), broker);
        for server in self.servers.values_mut() {
            let state = server.states.entry(identity.clone()).or_insert_with(|| RegistrationState::new(now.monotonic));
            state.pending_unregister = state.pending_unregister.take().filter(|_| joining);
            state.schedule_now(now.monotonic);
        }
        revision
    }

    /// A broker goes: it is unregistered wherever it may be registered.
    pub fn remove(&mut self, identity: &BrokerIdentity) {
        let Some(broker) = self.brokers.remove(identity) else { return };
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

    /// Replaces the list of NameServers. Those that are dropped are not told: they may be the same machines under new names.
    pub fn set_name_servers(&mut self, list: &[String], now: Timestamps) {
        self.servers.retain(|address, _| list.contains(address));
        for address in list {
            let server = self.servers.entry(address.clone()).or_default();
            for identity in self.brokers.keys() {
                server.states.entry(identity.clone()).or_insert_with(|| RegistrationState::new(now.monotonic));
            }
        }
        for identity in self.brokers() {
            self.merge_members(&identity);
        }
    }

    /// A slave has lost its master, or found it: while it seeks, each NameServer is asked again and again where that is.
    pub fn seek_master(&mut self, identity: &BrokerIdentity, seeks_master: bool, now: Timestamps) {
        let Some(broker) = self.brokers.get_mut(identity) else { return };
        broker.seeks_master = seeks_master;
        let states = self.servers.values_mut().filter_map(|server| server.states.get_mut(identity));
        states.filter(|_| seeks_master).for_each(|state| state.schedule_now(now.monotonic));
    }

    /// Somebody came to or left this broker's group: every NameServer is asked at once.
    pub fn ask_members(&mut self, identity: &BrokerIdentity, now: Timestamps) {
        for server in self.servers.values_mut() {
            if let Some(state) = server.states.get_mut(identity) {
                state.member_poll.schedule_now(now.monotonic);
                state.schedule_now(now.monotonic);
            }
        }
    }

    /// A NameServer closed its connection and has thereby forgotten all brokers registered over it.
    pub fn connection_lost(&mut self, server: &str, now: Timestamps) {
        let Some(server) = self.servers.get_mut(server) else { return };
        server.health.reachable = Some(false);
        for state in server.states.values_mut() {
            state.on_connection_lost(now.monotonic);
        }
        // Nothing is registered any more, so nobody has to be unregistered either.
        server.states.retain(|_, state| state.pending_unregister.is_none() || state.in_flight.is_some());
    }

    /// What is to be sent now. Each call is under way until [`RegistrationPlan::complete`].
    pub fn take_due_calls(&mut self, now: Timestamps) -> Vec<Call> {
        let mut calls = Vec::new();
        for (address, server) in &mut self.servers {
            for (identity, state) in &mut server.states {
                let broker = self.brokers.get(identity);
                for kind in state.take_due(broker, now.monotonic) {
                    let leaving = state.pending_unregister.as_ref().filter(|_| kind == CallKind::Unregister);
                    let payload = leaving.or(broker.map(|broker| &broker.payload));
                    let payload = payload.map(Arc::clone);
                    calls.extend(payload.map(|payload| Call { server: address.clone(), payload, kind }));
                }
            }
        }
        calls
    }

    /// When to call [`RegistrationPlan::take_due_calls`] again, if nothing happens before.
    pub fn next_due(&self) -> Option<Duration> {
        let earliest_due = |server: &NameServerEntry| {
            let states = server.states.iter();
            states.filter_map(|(identity, state)| state.next_due(self.brokers.get(identity)?)).min()
        };
        self.servers.values().filter_map(earliest_due).min()
    }

    /// A call ended. Calls to NameServers that were dropped meanwhile count for nothing.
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
        server.health.apply(kind, &outcome, now.wall);
        match kind {
            // Leaving is one try: whatever came of it, a NameServer forgets a silent broker by itself.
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
                    Outcome::Refused(error) | Outcome::Unreachable(error) => (None, Some(error)),
                    Outcome::Done | Outcome::Master(_) | Outcome::Changed(_) | Outcome::DuplicateMaster(_) => {
                        (None, None)
                    }
                };
                let first_failure = state.member_poll.complete(response);
                self.merge_members(identity);
                // NameServers before 5.0 do not know the question, and only a group needs its answer.
                let should_log =
                    first_failure && self.brokers.get(identity).is_some_and(|broker| broker.group().is_some());
                return error.filter(|_| should_log).map(LogEvent::Failed);
            }
            CallKind::Register | CallKind::Query | CallKind::Heartbeat => {}
        }
        let broker = self.brokers.get(identity)?;
        let (was_registered, had_failed) = (state.registered_revision.is_some(), state.failures > 0);
        state.apply(kind, revision, &outcome, broker, now.monotonic);
        if let Outcome::Master(master) = &outcome {
            self.masters.insert(identity.clone(), master.clone());
        }
        if let Outcome::DuplicateMaster(duplicate) = &outcome {
            self.duplicates.insert(identity.clone(), duplicate.clone());
        }
        match outcome {
            Outcome::Done | Outcome::Master(_) if kind == CallKind::Register && !was_registered => {
                Some(LogEvent::Registered)
            }
            Outcome::Refused(error)
            | Outcome::DuplicateMaster(DuplicateMaster { reason: error, .. })
            | Outcome::Unreachable(error)
                if !had_failed =>
            {
                Some(LogEvent::Failed(error))
            }
            _ => None,
        }
    }

    /// What the NameServers say of a broker's group, together. Nothing before each has answered or failed: one that has just started knows nobody.
    fn merge_members(&mut self, identity: &BrokerIdentity) {
        if !self.brokers.contains_key(identity) {
            return;
        }
        let states = self.servers.values().filter_map(|server| server.states.get(identity));
        if !self.members.contains_key(identity) && !states.clone().all(|state| state.member_poll.has_completed()) {
            return;
        }
        if let Some(members) = members::union(states.filter_map(|state| state.member_poll.response())) {
            self.members.insert(identity.clone(), members);
        }
    }

    /// Whether every NameServer that can be reached has this revision of the broker and has said who else there is, if it was asked, or is known
    /// to have failed.
    pub fn is_settled(&self, identity: &BrokerIdentity, revision: u64) -> bool {
        let polls_members = self.brokers.get(identity).is_some_and(|broker| broker.member_poll_interval().is_some());
        self.servers.values().all(|server| {
            server.states.get(identity).is_none_or(|state| {
                let has_revision = state.registered_revision.is_some_and(|registered| registered >= revision);
                state.failures > 0 || has_revision && (!polls_members || state.member_poll.has_completed())
            })
        })
    }

    /// Whether nothing is left to be sent for a broker that was removed.
    pub fn is_unregistered(&self, identity: &BrokerIdentity) -> bool {
        !self
            .servers
            .values()
            .any(|server| server.states.get(identity).is_some_and(|state| state.pending_unregister.is_some()))
    }

    /// Gives up unregistering: the time for it is over.
    pub fn abandon_unregister(&mut self, identity: &BrokerIdentity) {
        for server in self.servers.values_mut() {
            if server.states.get(identity).is_some_and(|state| state.pending_unregister.is_some()) {
                server.states.remove(identity);
            }
        }
    }

    /// The newest answers that named the master of a slave.
    pub fn masters(&self) -> &BTreeMap<BrokerIdentity, Upstream> {
        &self.masters
    }

    /// Masters whose place another one has, until they are removed.
    pub fn duplicates(&self) -> &BTreeMap<BrokerIdentity, DuplicateMaster> {
        &self.duplicates
    }

    /// Who is in the groups of brokers with `enableSlaveActingMaster`.
    pub fn members(&self) -> &BTreeMap<BrokerIdentity, Members> {
        &self.members
    }

    /// All brokers.
    pub fn brokers(&self) -> Vec<BrokerIdentity> {
        self.brokers.keys().cloned().collect()
    }

    /// How each NameServer is doing, for /readyz and the table printed at start.
    pub fn status(&self) -> Vec<NameServerStatus> {
        let status = |(address, server): (&String, &NameServerEntry)| NameServerStatus {
            address: address.clone(),
            reachable: server.health.reachable,
            last_success: server.health.last_success,
            last_error: server.health.last_error.clone(),
            registered: server
                .states
                .iter()
                .filter(|(_, state)| state.registered_revision.is_some())
                .map(|(identity, _)| identity.clone())
                .collect(),
        };
        self.servers.iter().map(status).collect()
    }
}
