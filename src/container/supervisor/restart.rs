//! Restart backoff for a failed broker. This module does no I/O.
//!
//! ```text
//! failed --1 s--> start --failed--> 2 s, 4 s, .. 60 s, 60 s, ...
//!                   \---serves for HEALTHY_UPTIME---> the backoff resets to 1 s
//! ```
//!
//! Retries never end. The cause is usually external, such as a full disk or a port in use, and an operator who fixes it
//! should not also have to restart this process. A broker that keeps failing costs one start attempt per minute.

use std::time::Duration;

/// Delay after the first failure.
pub(crate) const BACKOFF_MIN: Duration = Duration::from_secs(1);

/// Maximum delay between start attempts.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Uptime after which a broker counts as healthy and its backoff resets.
pub(crate) const HEALTHY_UPTIME: Duration = Duration::from_secs(60);

/// The backoff state of one broker. Times are monotonic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RestartBackoff {
    /// The number of failures since the backoff was last reset.
    failures: u32,
    serving_since: Option<Duration>,
}

/// A change in the broker's state that affects the backoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The broker has started serving.
    Started,
    /// The broker failed to start or exited unexpectedly.
    Failed,
}

/// What the broker's supervisor must do after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// No action is needed.
    None,
    /// Restart the broker at this time.
    StartAt(Duration),
}

impl RestartBackoff {
    /// Applies one event.
    pub(crate) fn apply(&mut self, now: Duration, event: Event) -> Action {
        match event {
            Event::Started => {
                self.serving_since = Some(now);
                Action::None
            }
            Event::Failed => {
                let uptime = self.serving_since.take().map(|since| now.saturating_sub(since));
                if uptime.is_some_and(|uptime| uptime >= HEALTHY_UPTIME) {
                    self.failures = 0;
                }
                // Six doublings already exceed `BACKOFF_MAX`, and capping the exponent prevents an overflow.
                let delay = BACKOFF_MIN.saturating_mul(1 << self.failures.min(6)).min(BACKOFF_MAX);
                self.failures = self.failures.saturating_add(1);
                Action::StartAt(now + delay)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies `events`, each given as (time in seconds, event), and checks the resulting restart delays, in seconds.
    fn assert_restart_delays(events: &[(u64, Event)], expected: &[u64]) {
        let mut backoff = RestartBackoff::default();
        let mut delays = Vec::new();
        for &(second, event) in events {
            let now = Duration::from_secs(second);
            if let Action::StartAt(at) = backoff.apply(now, event) {
                delays.push((at - now).as_secs());
            }
        }
        assert_eq!(delays, expected);
    }

    #[test]
    fn backoff_grows_to_one_minute() {
        assert_restart_delays(&[(0, Event::Failed); 9], &[1, 2, 4, 8, 16, 32, 60, 60, 60]);
    }

    #[test]
    fn only_a_healthy_uptime_resets_the_backoff() {
        use Event::{Failed, Started};
        assert_restart_delays(&[(0, Failed), (1, Started), (60, Failed)], &[1, 2]);
        assert_restart_delays(&[(0, Failed), (1, Failed), (3, Started), (63, Failed)], &[1, 2, 1]);
    }

    #[test]
    fn a_healthy_run_resets_the_backoff_only_once() {
        use Event::{Failed, Started};
        assert_restart_delays(&[(0, Started), (100, Failed), (101, Failed), (200, Failed)], &[1, 2, 4]);
    }
}
