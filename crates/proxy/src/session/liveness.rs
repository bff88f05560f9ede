//! Liveness check for a consumer that has stopped calling this Proxy: it is either dead or calling another Proxy. This
//! module does no I/O.
//!
//! A Proxy keeps a consumer registered with its brokers only while it receives calls from that consumer. So this Proxy
//! first withdraws its own registration of the consumer. If a broker still lists the consumer after that, another Proxy
//! is in contact with it.

use std::time::Duration;

/// The liveness check of a silent consumer that still holds unacknowledged messages. Once the consumer counts as dead,
/// its messages are released, that is, made visible to other consumers.
pub(super) struct LivenessCheck {
    /// How long a consumer must make no calls before this check begins. The delays of the check are fractions of this
    /// time.
    silence_timeout: Duration,
    /// The time of the next check, or `None` while the brokers are being queried.
    next_check: Option<Duration>,
    /// Before this time, the consumer does not count as dead even if no broker lists it. This covers a failover, after
    /// which the new master needs a few seconds to learn of the consumer.
    assumed_alive_until: Duration,
    is_dead: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum LivenessStep {
    Wait,
    QueryBrokers,
    ReleaseMessages,
}

impl LivenessCheck {
    /// Schedules the first check after a short delay, so that the brokers can notice that this Proxy has withdrawn its
    /// registration.
    pub(super) fn new(now: Duration, silence_timeout: Duration) -> LivenessCheck {
        LivenessCheck {
            silence_timeout,
            next_check: Some(now + silence_timeout / 32),
            assumed_alive_until: now,
            is_dead: false,
        }
    }

    /// Returns what the caller must do now. After `QueryBrokers`, the caller must pass the result to `on_check_result`.
    pub(super) fn step(&mut self, now: Duration) -> LivenessStep {
        if self.is_dead {
            return LivenessStep::ReleaseMessages;
        }
        self.next_check.take_if(|due| *due <= now).map_or(LivenessStep::Wait, |_| LivenessStep::QueryBrokers)
    }

    /// Records the result of querying the brokers. `may_be_alive` is true if a broker lists the consumer or if no
    /// broker has responded.
    pub(super) fn on_check_result(&mut self, may_be_alive: bool, now: Duration) {
        if may_be_alive {
            self.assumed_alive_until = now + self.silence_timeout / 2;
        }
        self.is_dead = now >= self.assumed_alive_until && !may_be_alive;
        self.next_check = Some(now + self.silence_timeout / 8);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second at which the messages are released. `is_listed` says whether the brokers list the consumer at
    /// a given second.
    fn released_at(is_listed: impl Fn(u64) -> bool) -> Option<u64> {
        let mut liveness = LivenessCheck::new(Duration::ZERO, Duration::from_secs(20));
        (0..100).find(|second| {
            let now = Duration::from_secs(*second);
            let step = liveness.step(now);
            if step == LivenessStep::QueryBrokers {
                assert_eq!(liveness.step(now), LivenessStep::Wait, "no second query starts while one is running");
                liveness.on_check_result(is_listed(*second), now);
            }
            step == LivenessStep::ReleaseMessages
        })
    }

    #[test]
    fn a_consumer_is_dead_when_no_broker_lists_it() {
        assert_eq!(released_at(|_| false), Some(2));
        assert_eq!(released_at(|second| second < 30), Some(41));
    }

    #[test]
    fn a_consumer_keeps_its_messages_over_a_short_registration_gap() {
        assert_eq!(released_at(|second| !(30..36).contains(&second)), None);
    }
}
