//! Registration state of one broker at one NameServer. There are three independent kinds of requests:
//!
//! ```text
//! registration:  register, query, unregister     at most one in flight
//! liveness:      heartbeat                       at most one being sent or waiting for a connection
//! membership:    members                         at most one in flight
//! ```
//!
//! A registration that hangs at a slow NameServer therefore delays no heartbeat, and the broker does not expire
//! meanwhile.
//!
//! "Query" is QUERY_DATA_VERSION, which checks whether the NameServer has the broker's current topics. "Members" asks
//! for the brokers that share the broker name. A pre-online broker is still catching up, and does not register yet.
//! Times are `Duration`s on the monotonic clock.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_protocol::ids::BrokerId;

use super::members::MemberPoll;
use super::{BrokerEntry, CallKind, Outcome, RegistrationPayload, next_round};
use crate::registration::ActingMasterOptions;

/// Interval of attempts to reach a NameServer. It is short, because one that returns holds its clients' queries until
/// the brokers have registered.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// Delay after the first refusal.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
/// Maximum delay between retries. A Java broker instead waits for its next periodic registration, 30 s later.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
/// Bounds of `registerNameServerPeriod` (Java: `BrokerController.start`).
const PERIOD_MIN: Duration = Duration::from_secs(10);
const PERIOD_MAX: Duration = Duration::from_secs(60);
/// Interval at which a slave registers again, to learn its master's address from the response. It applies while the
/// slave cannot reach its master or the NameServer knows no master. A Java broker instead waits for its next periodic
/// registration.
const MASTER_LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct RegistrationState {
    /// The revision that the NameServer is known to have, if any. Each update of the broker's registration data gets a
    /// new revision number.
    pub registered_revision: Option<u64>,
    /// Whether the NameServer accepted a registration on the current connection. The NameServer may still hold that
    /// registration even if a later one failed.
    pub maybe_registered: bool,
    /// The registration, query or unregistration in flight, with the revision that it carries.
    pub in_flight: Option<(CallKind, u64)>,
    /// When to register or query next.
    pub registration_due: Duration,
    /// The number of consecutive failed requests.
    pub failures: u32,
    /// The registration that still has to be removed from the NameServer with UNREGISTER_BROKER.
    pub pending_unregister: Option<Arc<RegistrationPayload>>,
    /// State of the periodic query for the group's members.
    pub member_poll: MemberPoll,
    /// The registration that the NameServer has accepted last, if it would accept the changes since then.
    pub base: Option<Arc<RegistrationPayload>>,
    /// Set while the NameServer has got only changes: when it gets all topics again. That restores the routes which a
    /// tool has deleted there.
    all_topics_due: Option<Duration>,
    /// Whether a notification has brought the next registration forward.
    pub is_notified: bool,
    /// Whether the broker has stopped being the master since its last registration was sent.
    pub has_unsent_demotion: bool,
    heartbeat_due: Duration,
    heartbeat_in_flight: bool,
    /// Whether the broker is a slave for which this NameServer knows no master.
    master_unknown: bool,
}

impl RegistrationState {
    pub fn new(now: Duration) -> RegistrationState {
        RegistrationState {
            registered_revision: None,
            maybe_registered: false,
            in_flight: None,
            registration_due: now,
            failures: 0,
            pending_unregister: None,
            member_poll: MemberPoll::new(now),
            base: None,
            all_topics_due: None,
            is_notified: false,
            has_unsent_demotion: false,
            heartbeat_due: now,
            heartbeat_in_flight: false,
            master_unknown: false,
        }
    }

    /// Marks the broker as unregistered, because the NameServer drops a broker when its connection closes.
    pub fn on_connection_lost(&mut self, now: Duration) {
        self.registered_revision = None;
        self.maybe_registered = false;
        self.schedule_now(now);
    }

    /// Makes the next registration or query due now, unless the last request to this NameServer failed. In that case
    /// the backoff stays in force, so that a broker with frequent updates cannot cause a retry storm.
    pub fn schedule_now(&mut self, now: Duration) {
        if self.failures == 0 {
            self.registration_due = now;
        }
    }

    /// Returns the calls to send now and marks them as in flight. `broker` is `None` if it was removed.
    pub fn take_due(&mut self, broker: Option<&BrokerEntry>, now: Duration) -> impl Iterator<Item = CallKind> + use<> {
        let registration_call = self.next_registration_call(broker, now);
        if let Some(kind) = registration_call {
            self.in_flight = Some((kind, broker.map_or(0, |broker| broker.revision)));
        }
        // Only a broker with `enableSlaveActingMaster` sends heartbeats.
        let options = broker.and_then(BrokerEntry::acting_master_options);
        let heartbeat =
            options.filter(|options| self.next_heartbeat(options).is_some_and(|due| due <= now)).map(|options| {
                self.heartbeat_in_flight = true;
                self.heartbeat_due = next_round(now, options.heartbeat_interval);
                CallKind::Heartbeat
            });
        let polls_members = broker
            .and_then(BrokerEntry::member_poll_interval)
            .is_some_and(|period| self.member_poll.take_due(period, now));
        [registration_call, heartbeat, polls_members.then_some(CallKind::Members)].into_iter().flatten()
    }

    /// Returns the earlier registration, if the one that is sent now need list only the changes since then.
    pub fn take_base(&mut self, broker: &BrokerEntry, now: Duration) -> Option<Arc<RegistrationPayload>> {
        let is_periodic = self.registered_revision == Some(broker.revision)
            && !self.is_notified
            && !self.is_looking_for_master(broker);
        let needs_all_topics = is_periodic || self.registered_revision.is_none();
        let all_topics_due =
            self.all_topics_due.unwrap_or(now + broker.payload.registration.period.clamp(PERIOD_MIN, PERIOD_MAX));
        let base =
            self.base.take().filter(|base| !needs_all_topics && now < all_topics_due && broker.payload.follows(base));
        self.all_topics_due = base.is_some().then_some(all_topics_due);
        base
    }

    /// Returns `Call::was_slave` for the registration that is sent now. Later ones do not repeat it, because a master
    /// that has missed its replacement must not displace its successor.
    pub fn take_was_slave(&mut self, broker: &BrokerEntry) -> bool {
        std::mem::take(&mut self.has_unsent_demotion) && broker.payload.registration.id == BrokerId::MASTER
    }

    fn is_looking_for_master(&self, broker: &BrokerEntry) -> bool {
        self.master_unknown || broker.is_master_lost
    }

    fn next_registration_call(&self, broker: Option<&BrokerEntry>, now: Duration) -> Option<CallKind> {
        if self.in_flight.is_some() {
            return None;
        }
        if self.pending_unregister.is_some() {
            return Some(CallKind::Unregister);
        }
        let broker =
            broker.filter(|broker| !broker.is_pre_online() && self.registration_due.max(broker.not_before) <= now)?;
        let has_current_revision = self.registered_revision == Some(broker.revision);
        // A slave that is looking for its master registers instead of querying, because only the response to a
        // registration contains the master's address.
        let may_query = !broker.payload.registration.force_register && !self.is_looking_for_master(broker);
        Some(if has_current_revision && may_query && self.all_topics_due.is_none() {
            CallKind::Query
        } else {
            CallKind::Register
        })
    }

    fn next_heartbeat(&self, options: &ActingMasterOptions) -> Option<Duration> {
        (!options.is_pre_online
            && self.maybe_registered
            && !self.heartbeat_in_flight
            && self.pending_unregister.is_none())
        .then_some(self.heartbeat_due)
    }

    /// Returns when the next call is due.
    pub fn next_due(&self, broker: &BrokerEntry) -> Option<Duration> {
        let options = broker.acting_master_options();
        let registration_due = (self.in_flight.is_none() && !broker.is_pre_online())
            .then_some(self.registration_due.max(broker.not_before));
        let heartbeat_due = options.and_then(|options| self.next_heartbeat(options));
        let member_query_due = broker.member_poll_interval().and_then(|_| self.member_poll.next_due());
        [registration_due, heartbeat_due, member_query_due].into_iter().flatten().min()
    }

    /// Marks a request as completed and returns its revision (0 for kinds without one). Returns `None` if it was not in
    /// flight. A members request always yields `Some(0)`, because `member_poll` tracks it separately.
    pub fn complete(&mut self, kind: CallKind) -> Option<u64> {
        match kind {
            CallKind::Heartbeat => std::mem::take(&mut self.heartbeat_in_flight).then_some(0),
            CallKind::Members => Some(0),
            CallKind::Register | CallKind::Query | CallKind::Unregister => {
                self.is_notified = false;
                self.in_flight.take().map(|(_, revision)| revision)
            }
        }
    }

    /// Applies the outcome of a registration, query or heartbeat. `revision` is the value that `complete` returned.
    pub fn apply(&mut self, kind: CallKind, revision: u64, outcome: &Outcome, broker: &BrokerEntry, now: Duration) {
        if kind == CallKind::Register {
            let is_slave = broker.payload.registration.id != BrokerId::MASTER;
            // `Done` is a successful registration whose response names no master.
            let was_master_unknown = self.master_unknown;
            self.master_unknown = is_slave && *outcome == Outcome::Done;
            // Without a master, the NameServer takes the routes from a slave, whose topics it has ignored until now.
            if self.master_unknown && !was_master_unknown && self.all_topics_due.is_some() {
                self.base = None;
            }
        }
        let period = match self.is_looking_for_master(broker) {
            true => MASTER_LOOKUP_INTERVAL,
            false => broker.payload.registration.period.clamp(PERIOD_MIN, PERIOD_MAX),
        };
        // If the broker was updated while the request was in flight, the next request is due at once.
        let next_due = if revision == broker.revision { next_round(now, period) } else { now };
        let next_due = self.all_topics_due.map_or(next_due, |due| due.min(next_due));
        match (kind, outcome) {
            (CallKind::Heartbeat, Outcome::Done) => {}
            (_, Outcome::Done | Outcome::SlaveRegistered(_) | Outcome::Members(_)) => {
                // Heartbeats start one interval after the broker has become registered.
                if let Some(options) = broker.acting_master_options().filter(|_| !self.maybe_registered) {
                    self.heartbeat_due = next_round(now, options.heartbeat_interval);
                }
                self.registered_revision = Some(revision);
                self.maybe_registered = true;
                self.failures = 0;
                self.registration_due = next_due;
            }
            (_, Outcome::VersionCompared { differs: false }) => {
                self.failures = 0;
                self.registration_due = next_due;
            }
            (_, Outcome::VersionCompared { differs: true }) => {
                self.registered_revision = None;
                self.registration_due = now;
            }
            (_, Outcome::Failed(_) | Outcome::DuplicateMaster(_) | Outcome::Unreachable(_)) => {
                self.registered_revision = None;
                // After a failed heartbeat, no further heartbeats are sent until a registration has succeeded.
                self.maybe_registered &= kind != CallKind::Heartbeat;
                let backoff = RETRY_DELAY_MIN.saturating_mul(1 << self.failures.min(8)).min(RETRY_DELAY_MAX);
                self.failures = self.failures.saturating_add(1);
                self.registration_due = match outcome {
                    Outcome::Unreachable(_) => next_round(now, RECONNECT_INTERVAL),
                    _ => now + backoff,
                };
            }
        }
    }
}
