//! Whether a consumer that has stopped calling this Proxy is dead, or calls another one. Pure.
//!
//! A Proxy registers a consumer at its brokers only while it hears from it. So a Proxy that has withdrawn its own
//! registration learns from the brokers' list of consumers whether any other Proxy still hears from the consumer.

use std::time::Duration;

/// The state of a silent consumer that still holds messages.
pub(super) struct Absence {
    /// The silence after which a consumer counts as absent. The other times are fractions of it.
    silence: Duration,
    /// None while the brokers are being asked.
    next_check: Option<Duration>,
    /// A negative answer before this time is not final: a new master knows the consumer only after a few seconds.
    trusted_until: Duration,
    is_dead: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    AskBrokers,
    GiveBack,
}

impl Absence {
    /// The first check leaves the brokers time to notice that this Proxy has withdrawn its registration.
    pub(super) fn new(now: Duration, silence: Duration) -> Absence {
        Absence { silence, next_check: Some(now + silence / 32), trusted_until: now, is_dead: false }
    }

    pub(super) fn step(&mut self, now: Duration) -> Step {
        if self.is_dead {
            return Step::GiveBack;
        }
        self.next_check.take_if(|due| *due <= now).map_or(Step::Wait, |_| Step::AskBrokers)
    }

    /// The brokers were asked; `may_be_alive` if one lists the consumer or none has answered.
    pub(super) fn checked(&mut self, may_be_alive: bool, now: Duration) {
        if may_be_alive {
            self.trusted_until = now + self.silence / 2;
        }
        self.is_dead = now >= self.trusted_until && !may_be_alive;
        self.next_check = Some(now + self.silence / 8);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the messages are given back, if the brokers list the consumer at these seconds.
    fn given_back_at(is_listed: impl Fn(u64) -> bool) -> Option<u64> {
        let mut absence = Absence::new(Duration::ZERO, Duration::from_secs(20));
        (0..100).find(|second| {
            let now = Duration::from_secs(*second);
            let step = absence.step(now);
            if step == Step::AskBrokers {
                assert_eq!(absence.step(now), Step::Wait, "one check at a time");
                absence.checked(is_listed(*second), now);
            }
            step == Step::GiveBack
        })
    }

    #[test]
    fn a_consumer_is_dead_when_no_broker_lists_it() {
        assert_eq!(given_back_at(|_| false), Some(2));
        assert_eq!(given_back_at(|second| second < 30), Some(41));
    }

    #[test]
    fn a_short_gap_in_its_registration_costs_a_consumer_nothing() {
        assert_eq!(given_back_at(|second| !(30..36).contains(&second)), None);
    }
}
