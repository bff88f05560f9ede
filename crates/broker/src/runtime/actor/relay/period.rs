//! Decides where the requests that need a master go, from the broker's role and the time. This module does no I/O.

use std::sync::Arc;

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::Moment;

use crate::handlers::ha::requirements::Mastership;

/// How long a former master relays. A client fetches its route within 30 s, and sends its first heartbeat to the
/// successor within another 30 s. The rest is for clients that miss a round.
pub(super) const RELAY_MILLIS: i64 = 120_000;

/// How long after the loss of its master a replica holds requests for the next one.
const HOLD_MILLIS: i64 = 5_000;

/// The longest time that one send is held. Java's client waits 3 s for a send, including its attempts at other
/// brokers, and a send that is relayed after that would be stored although it has failed.
const SEND_HOLD_MILLIS_MAX: i64 = 2_500;

/// The shortest time that a new link gets to reach a master.
const HOLD_MILLIS_MIN: i64 = 1_000;

/// A slave that has just started asks for its master every second, and Java's admin tools wait 5 s.
const CREATION_HOLD_MILLIS: i64 = 2_000;

/// How long the links have to register their clients with a new master before its consumer lists are used.
const REGISTRATION_MILLIS: i64 = 1_000;

/// The requests that a link carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Scope {
    /// The requests of producers and consumers, after a handover.
    Messaging,
    /// The creation of topics and groups, on any slave.
    Creation,
}

impl Scope {
    /// Returns when a wait for a master that begins now ends. `master_seen_at` is when this replica last was a master or
    /// followed one. If that is long ago, the wait is short, so that consumers and tools can read from this replica.
    pub(super) fn hold_end(self, now: Moment, master_seen_at: Option<Moment>) -> Moment {
        match self {
            Scope::Messaging => master_seen_at.unwrap_or(now).plus(HOLD_MILLIS).max(now.plus(HOLD_MILLIS_MIN)),
            Scope::Creation => now.plus(CREATION_HOLD_MILLIS),
        }
    }
}

/// Returns when a request that arrives now stops waiting, although its link still waits for a master. The client's next
/// attempt is held again. Only sends with a response expire: a late acknowledgement, offset or one-way send is still
/// better than none.
pub(super) fn expiry(command: &Command, now: Moment) -> Option<Moment> {
    let is_send =
        matches!(command.code, request::SEND_MESSAGE | request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE);
    (is_send && !command.is_oneway()).then(|| now.plus(SEND_HOLD_MILLIS_MAX))
}

/// The broker that handles a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Target {
    /// This broker, which serves or refuses it as its role requires.
    #[default]
    Here,
    /// A master that is not known yet.
    Unknown,
    Master(Arc<str>),
}

/// The period from the start of a handover, or from the restart of a recent master, until clients have followed the
/// role.
#[derive(Debug, Default)]
pub(super) struct Period {
    ends_at: Option<Moment>,
    /// The end of a period that begins as soon as this restarted replica has rejoined. Until then it holds nothing,
    /// because its group may be down, and a refused client can try another broker.
    pending_until: Option<Moment>,
    /// Whether this replica has not served since its start, and so may know only some of the consumers.
    has_restarted: bool,
    has_rejoined: bool,
    master: Target,
    master_since: Moment,
    /// Whether `master` does not know OPEN_RELAY.
    is_unsupported: bool,
    /// Whether `master` has refused a link. Only the first refusal is logged.
    is_refused: bool,
    is_stopped: bool,
}

impl Period {
    pub(super) fn after_restart(now: Moment) -> Period {
        Period { pending_until: Some(now.plus(RELAY_MILLIS)), has_restarted: true, ..Period::default() }
    }

    /// Records the broker's role and the address of its master. Returns whether a target has changed.
    pub(super) fn observe(&mut self, now: Moment, mastership: Mastership, upstream: Option<&str>) -> bool {
        let was_active = self.is_active();
        self.ends_at = match mastership {
            _ if self.is_stopped => None,
            Mastership::Serving => None,
            Mastership::HandingOver => Some(now.plus(RELAY_MILLIS)),
            Mastership::Waiting | Mastership::Slave => self.ends_at.filter(|end| now < *end),
        };
        let master = match (mastership, upstream) {
            _ if self.is_stopped => Target::Here,
            (Mastership::Serving, _) => Target::Here,
            (Mastership::Slave, Some(address)) => Target::Master(address.into()),
            _ => Target::Unknown,
        };
        self.has_restarted &= mastership != Mastership::Serving;
        self.pending_until = self.pending_until.filter(|end| now < *end && master != Target::Here);
        if self.has_rejoined && matches!(master, Target::Master(_)) {
            self.ends_at = self.ends_at.max(self.pending_until.take());
        }
        let has_moved = master != self.master;
        if has_moved {
            self.master = master;
            self.master_since = now;
            self.is_unsupported = false;
            self.is_refused = false;
        }
        has_moved || was_active != self.is_active()
    }

    pub(super) fn is_active(&self) -> bool {
        self.ends_at.is_some()
    }

    /// Records that this replica follows a master with the same history. If their logs have diverged, the offsets of
    /// this replica's clients mean nothing to that master.
    pub(super) fn on_rejoined(&mut self) {
        self.has_rejoined = true;
    }

    pub(super) fn is_pending(&self) -> bool {
        self.pending_until.is_some()
    }

    pub(super) fn target(&self, scope: Scope) -> Target {
        match scope {
            Scope::Messaging if !self.is_active() || self.is_unsupported => Target::Here,
            _ => self.master.clone(),
        }
    }

    /// Returns whether the master's consumer lists are at least as complete as this broker's. A consumer that got an
    /// incomplete list would take the queues of the others.
    pub(super) fn relays_consumer_lists(&self, now: Moment) -> bool {
        self.has_restarted
            || matches!(self.master, Target::Master(_)) && now.since(self.master_since) >= REGISTRATION_MILLIS
    }

    /// Records that the current master accepts no relayed messaging.
    pub(super) fn on_unsupported(&mut self) {
        self.is_unsupported = true;
    }

    /// Records that the current master has refused a link. Returns whether that is its first refusal.
    pub(super) fn on_refused(&mut self) -> bool {
        !std::mem::replace(&mut self.is_refused, true)
    }

    /// Ends relaying for good, from the next call of `observe` on.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }
}

#[cfg(test)]
mod tests {
    use mqcontainer_protocol::command::FLAG_ONEWAY;

    use super::Mastership::{HandingOver, Serving, Slave, Waiting};
    use super::*;

    fn observe(period: &mut Period, millis: i64, mastership: Mastership, upstream: Option<&str>) -> Target {
        period.observe(Moment(millis), mastership, upstream);
        period.target(Scope::Messaging)
    }

    fn relaying_to_b() -> Period {
        let mut period = Period::default();
        assert_eq!(observe(&mut period, 0, HandingOver, None), Target::Unknown);
        assert_eq!(observe(&mut period, 1, Slave, None), Target::Unknown);
        assert_eq!(observe(&mut period, 2, Slave, Some("b")), Target::Master("b".into()));
        period
    }

    #[test]
    fn messaging_follows_the_master_until_the_period_ends() {
        let period = &mut relaying_to_b();
        assert!(!period.relays_consumer_lists(Moment(3)));
        assert!(period.relays_consumer_lists(Moment(2 + REGISTRATION_MILLIS)));
        assert_eq!(observe(period, RELAY_MILLIS - 1, Slave, Some("c")), Target::Master("c".into()));
        assert_eq!(observe(period, RELAY_MILLIS, Slave, Some("c")), Target::Here);
        assert_eq!(period.target(Scope::Creation), Target::Master("c".into()));
    }

    #[test]
    fn a_master_that_returns_and_then_fails_does_not_relay() {
        let period = &mut relaying_to_b();
        assert_eq!(observe(period, 3, Waiting, None), Target::Unknown);
        assert_eq!(observe(period, 4, Serving, None), Target::Here);
        assert_eq!(observe(period, 5, Waiting, None), Target::Here);
        assert_eq!(observe(period, 6, Slave, Some("b")), Target::Here);
    }

    #[test]
    fn only_a_master_that_does_not_know_the_relay_stops_it() {
        let period = &mut relaying_to_b();
        assert_eq!([period.on_refused(), period.on_refused()], [true, false]);
        assert_eq!(observe(period, 3, Slave, Some("b")), Target::Master("b".into()));
        period.on_unsupported();
        assert_eq!(observe(period, 3, Slave, Some("b")), Target::Here);
        assert_eq!(observe(period, 4, Slave, Some("c")), Target::Master("c".into()));
    }

    #[test]
    fn only_a_send_whose_client_waits_expires_before_the_wait_for_a_master_ends() {
        let expiry_of = |code, flag| expiry(&Command { code, flag, ..Command::default() }, Moment(0));
        assert!(expiry_of(request::SEND_MESSAGE_V2, 0).is_some_and(|end| end < Moment(3_000)));
        assert_eq!(expiry_of(request::SEND_MESSAGE_V2, FLAG_ONEWAY), None);
        assert_eq!(expiry_of(request::ACK_MESSAGE, 0), None);
    }

    #[test]
    fn a_new_client_waits_only_briefly_for_a_master_that_is_long_gone() {
        assert_eq!(Scope::Messaging.hold_end(Moment(10), Some(Moment(0))), Moment(HOLD_MILLIS));
        assert_eq!(Scope::Messaging.hold_end(Moment(60_000), Some(Moment(0))), Moment(60_000 + HOLD_MILLIS_MIN));
    }

    #[test]
    fn a_restarted_master_relays_once_it_follows_its_successor() {
        let period = &mut Period::after_restart(Moment(0));
        assert_eq!(observe(period, 1, Slave, None), Target::Here);
        assert_eq!(observe(period, 1, Slave, Some("b")), Target::Here);
        period.on_rejoined();
        assert_eq!(observe(period, 2, Slave, Some("b")), Target::Master("b".into()));
        assert!(period.relays_consumer_lists(Moment(2)));
        assert_eq!(observe(period, 3, Slave, None), Target::Unknown);
        assert_eq!(observe(period, RELAY_MILLIS, Slave, Some("c")), Target::Here);
    }

    #[test]
    fn a_restart_is_forgotten_after_the_period_or_a_new_term_as_master() {
        for (millis, mastership) in [(RELAY_MILLIS, Slave), (1, Serving)] {
            let period = &mut Period::after_restart(Moment(0));
            observe(period, millis, mastership, None);
            assert!(!period.is_pending());
            period.on_rejoined();
            assert_eq!(observe(period, millis, Slave, Some("b")), Target::Here);
        }
    }

    #[test]
    fn a_stopping_broker_holds_nothing() {
        let period = &mut relaying_to_b();
        period.stop();
        assert_eq!(observe(period, 3, HandingOver, None), Target::Here);
        assert_eq!(period.target(Scope::Creation), Target::Here);
    }
}
