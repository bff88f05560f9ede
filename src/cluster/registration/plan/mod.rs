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

mod enrolment;
mod members;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use self::enrolment::Enrolment;
use super::calls::EncodedBody;
use super::{Membership, NameServerStatus, Registration, Second};
use crate::broker::{Members, Upstream};
use crate::protocol::ids::{BrokerIdentity, Millis};

/// Both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Clocks {
    /// For waiting.
    pub monotonic: Duration,
    /// For people.
    pub wall: Millis,
}

/// A request to one NameServer about one broker.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub server: String,
    pub registrant: Arc<Registrant>,
    pub what: What,
}

/// A registration with its body, which is written once for all NameServers and only if it is sent.
#[derive(Debug)]
pub(super) struct Registrant {
    pub registration: Registration,
    body: OnceLock<EncodedBody>,
}

impl Registrant {
    pub fn body(&self) -> &EncodedBody {
        self.body.get_or_init(|| EncodedBody::new(&self.registration))
    }
}

/// What is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum What {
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
    Second(Second),
    /// No answer.
    Unreachable(String),
}

/// What the log should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Note {
    /// Registered where it was not before.
    Registered,
    /// The first failure after a success, or at all.
    Failed(String),
}

/// All NameServers and brokers.
#[derive(Debug, Default)]
pub(super) struct Plan {
    servers: BTreeMap<String, Server>,
    brokers: BTreeMap<BrokerIdentity, Broker>,
    /// What NameServers said last about the masters of slaves; kept when a master goes.
    masters: BTreeMap<BrokerIdentity, Upstream>,
    /// Who is in the groups, as the NameServers that answer say together; kept while none answers.
    members: BTreeMap<BrokerIdentity, Members>,
    /// Masters that a NameServer refused because another one of their name lives.
    seconds: BTreeMap<BrokerIdentity, Second>,
    /// Counts updates of all brokers, so that a broker which comes back never repeats a revision.
    updates: u64,
}

#[derive(Debug)]
struct Broker {
    registrant: Arc<Registrant>,
    /// Which update this is, to know whether a NameServer has it.
    revision: u64,
    /// A slave without a link to its master: what NameServers said of that may be old.
    seeks: bool,
}

impl Broker {
    fn group(&self) -> Option<&Membership> {
        self.registrant.registration.group.as_ref()
    }

    /// How often it asks who else has its name, if at all.
    fn asks_every(&self) -> Option<Duration> {
        let registration = &self.registrant.registration;
        let group = registration.group.as_ref().map(|group| group.member_period);
        group.or(registration.looks_for_others.then_some(registration.period))
    }

    fn is_joining(&self) -> bool {
        self.group().is_some_and(|group| group.joining)
    }
}

#[derive(Debug, Default)]
struct Server {
    enrolments: BTreeMap<BrokerIdentity, Enrolment>,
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
    fn apply(&mut self, what: What, outcome: &Outcome, now: Millis) {
        match outcome {
            // Sent, which says nothing about the other side.
            Outcome::Done if what == What::Heartbeat => {}
            Outcome::Done | Outcome::Master(_) | Outcome::Changed(_) | Outcome::Members(_) => {
                self.reachable = Some(true);
                self.last_success = Some(now);
            }
            Outcome::Refused(error) | Outcome::Second(Second { reason: error, .. }) => {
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

impl Plan {
    /// A broker came or its topics changed; returns the revision to wait for.
    pub fn update(&mut self, registration: Registration, now: Clocks) -> u64 {
        let identity = registration.identity.clone();
        let registrant = Arc::new(Registrant { registration, body: OnceLock::new() });
        self.updates += 1;
        let revision = self.updates;
        let seeks = self.brokers.get(&identity).is_some_and(|known| known.seeks);
        let broker = Broker { registrant, revision, seeks };
        // Whoever joins must not be found: what was registered before goes first.
        let joining = broker.is_joining();
        self.brokers.insert(identity.clone(), broker);
        for server in self.servers.values_mut() {
            let enrolment = server.enrolments.entry(identity.clone()).or_insert_with(|| Enrolment::new(now.monotonic));
            enrolment.leaving = enrolment.leaving.take().filter(|_| joining);
            enrolment.hurry(now.monotonic);
        }
        revision
    }

    /// A broker goes: it is unregistered wherever it may be registered.
    pub fn remove(&mut self, identity: &BrokerIdentity) {
        let Some(broker) = self.brokers.remove(identity) else { return };
        self.masters.remove(identity);
        self.members.remove(identity);
        self.seconds.remove(identity);
        for server in self.servers.values_mut() {
            let Some(enrolment) = server.enrolments.get_mut(identity) else { continue };
            if enrolment.known || enrolment.under_way.is_some() {
                enrolment.leaving = Some(Arc::clone(&broker.registrant));
            } else {
                server.enrolments.remove(identity);
            }
        }
    }

    /// Replaces the list of NameServers. Those that are dropped are not told: they may be the same machines under new names.
    pub fn set_name_servers(&mut self, list: &[String], now: Clocks) {
        self.servers.retain(|address, _| list.contains(address));
        for address in list {
            let server = self.servers.entry(address.clone()).or_default();
            for identity in self.brokers.keys() {
                server.enrolments.entry(identity.clone()).or_insert_with(|| Enrolment::new(now.monotonic));
            }
        }
        for identity in self.brokers() {
            self.join_answers(&identity);
        }
    }

    /// A slave has lost its master, or found it: while it seeks, each NameServer is asked again and again where that is.
    pub fn seek_master(&mut self, identity: &BrokerIdentity, seeks: bool, now: Clocks) {
        let Some(broker) = self.brokers.get_mut(identity) else { return };
        broker.seeks = seeks;
        let enrolments = self.servers.values_mut().filter_map(|server| server.enrolments.get_mut(identity));
        enrolments.filter(|_| seeks).for_each(|enrolment| enrolment.hurry(now.monotonic));
    }

    /// Somebody came to or left this broker's group: every NameServer is asked at once.
    pub fn ask_members(&mut self, identity: &BrokerIdentity, now: Clocks) {
        for server in self.servers.values_mut() {
            if let Some(enrolment) = server.enrolments.get_mut(identity) {
                enrolment.poll.hurry(now.monotonic);
                enrolment.hurry(now.monotonic);
            }
        }
    }

    /// A NameServer closed its connection and has thereby forgotten all brokers registered over it.
    pub fn connection_lost(&mut self, server: &str, now: Clocks) {
        let Some(server) = self.servers.get_mut(server) else { return };
        server.health.reachable = Some(false);
        for enrolment in server.enrolments.values_mut() {
            enrolment.forgotten(now.monotonic);
        }
        // Nothing is registered any more, so nobody has to be unregistered either.
        server.enrolments.retain(|_, enrolment| enrolment.leaving.is_none() || enrolment.under_way.is_some());
    }

    /// What is to be sent now. Each call is under way until [`Plan::ended`].
    pub fn due(&mut self, now: Clocks) -> Vec<Call> {
        let mut calls = Vec::new();
        for (address, server) in &mut self.servers {
            for (identity, enrolment) in &mut server.enrolments {
                let broker = self.brokers.get(identity);
                for what in enrolment.take_due(broker, now.monotonic) {
                    let leaving = enrolment.leaving.as_ref().filter(|_| what == What::Unregister);
                    let registrant = leaving.or(broker.map(|broker| &broker.registrant));
                    let registrant = registrant.map(Arc::clone);
                    calls.extend(registrant.map(|registrant| Call { server: address.clone(), registrant, what }));
                }
            }
        }
        calls
    }

    /// When to call [`Plan::due`] again, if nothing happens before.
    pub fn next_due(&self) -> Option<Duration> {
        let wakes = |server: &Server| {
            let enrolments = server.enrolments.iter();
            enrolments.filter_map(|(identity, enrolment)| enrolment.wakes(self.brokers.get(identity)?)).min()
        };
        self.servers.values().filter_map(wakes).min()
    }

    /// A call ended. Calls to NameServers that were dropped meanwhile count for nothing.
    pub fn ended(
        &mut self,
        server: &str,
        identity: &BrokerIdentity,
        what: What,
        outcome: Outcome,
        now: Clocks,
    ) -> Option<Note> {
        let server = self.servers.get_mut(server)?;
        let enrolment = server.enrolments.get_mut(identity)?;
        let revision = enrolment.ended(what)?;
        server.health.apply(what, &outcome, now.wall);
        match what {
            // Leaving is one try: whatever came of it, a NameServer forgets a silent broker by itself.
            What::Unregister if self.brokers.contains_key(identity) => {
                *enrolment = Enrolment::new(now.monotonic);
                return None;
            }
            What::Unregister => {
                server.enrolments.remove(identity);
                return None;
            }
            What::Members => {
                let (answer, error) = match outcome {
                    Outcome::Members(members) => (Some(members), None),
                    Outcome::Refused(error) | Outcome::Unreachable(error) => (None, Some(error)),
                    Outcome::Done | Outcome::Master(_) | Outcome::Changed(_) | Outcome::Second(_) => (None, None),
                };
                let first_failure = enrolment.poll.ended(answer);
                self.join_answers(identity);
                // NameServers before 5.0 do not know the question, and only a group needs its answer.
                let matters =
                    first_failure && self.brokers.get(identity).is_some_and(|broker| broker.group().is_some());
                return error.filter(|_| matters).map(Note::Failed);
            }
            What::Register | What::Query | What::Heartbeat => {}
        }
        let broker = self.brokers.get(identity)?;
        let (was_registered, had_failed) = (enrolment.registered.is_some(), enrolment.failures > 0);
        enrolment.apply(what, revision, &outcome, broker, now.monotonic);
        if let Outcome::Master(master) = &outcome {
            self.masters.insert(identity.clone(), master.clone());
        }
        if let Outcome::Second(second) = &outcome {
            self.seconds.insert(identity.clone(), second.clone());
        }
        match outcome {
            Outcome::Done | Outcome::Master(_) if what == What::Register && !was_registered => Some(Note::Registered),
            Outcome::Refused(error) | Outcome::Second(Second { reason: error, .. }) | Outcome::Unreachable(error)
                if !had_failed =>
            {
                Some(Note::Failed(error))
            }
            _ => None,
        }
    }

    /// What the NameServers say of a broker's group, together. Nothing before each has answered or failed: one that has just started knows nobody.
    fn join_answers(&mut self, identity: &BrokerIdentity) {
        if !self.brokers.contains_key(identity) {
            return;
        }
        let enrolments = self.servers.values().filter_map(|server| server.enrolments.get(identity));
        if !self.members.contains_key(identity) && !enrolments.clone().all(|enrolment| enrolment.poll.has_ended()) {
            return;
        }
        if let Some(members) = members::union(enrolments.filter_map(|enrolment| enrolment.poll.answer())) {
            self.members.insert(identity.clone(), members);
        }
    }

    /// Whether every NameServer that can be reached has this revision of the broker and has said who else there is, if it was asked, or is known
    /// to have failed.
    pub fn is_settled(&self, identity: &BrokerIdentity, revision: u64) -> bool {
        let asks = self.brokers.get(identity).is_some_and(|broker| broker.asks_every().is_some());
        self.servers.values().all(|server| {
            server.enrolments.get(identity).is_none_or(|enrolment| {
                let has_it = enrolment.registered.is_some_and(|registered| registered >= revision);
                enrolment.failures > 0 || has_it && (!asks || enrolment.poll.has_ended())
            })
        })
    }

    /// Whether nothing is left to be sent for a broker that was removed.
    pub fn is_gone(&self, identity: &BrokerIdentity) -> bool {
        !self
            .servers
            .values()
            .any(|server| server.enrolments.get(identity).is_some_and(|enrolment| enrolment.leaving.is_some()))
    }

    /// Gives up unregistering: the time for it is over.
    pub fn forget(&mut self, identity: &BrokerIdentity) {
        for server in self.servers.values_mut() {
            if server.enrolments.get(identity).is_some_and(|enrolment| enrolment.leaving.is_some()) {
                server.enrolments.remove(identity);
            }
        }
    }

    /// The newest answers that named the master of a slave.
    pub fn masters(&self) -> &BTreeMap<BrokerIdentity, Upstream> {
        &self.masters
    }

    /// Masters whose place another one has, until they are removed.
    pub fn seconds(&self) -> &BTreeMap<BrokerIdentity, Second> {
        &self.seconds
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
        let status = |(address, server): (&String, &Server)| NameServerStatus {
            address: address.clone(),
            reachable: server.health.reachable,
            last_success: server.health.last_success,
            last_error: server.health.last_error.clone(),
            registered: server
                .enrolments
                .iter()
                .filter(|(_, enrolment)| enrolment.registered.is_some())
                .map(|(identity, _)| identity.clone())
                .collect(),
        };
        self.servers.iter().map(status).collect()
    }
}
