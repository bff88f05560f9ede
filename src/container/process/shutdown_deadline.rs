//! Deadline for a graceful shutdown of the brokers. This module does no I/O.
//!
//! Service managers kill a process that does not exit in time: by default, `docker stop` after 10 s, Kubernetes after
//! 30 s and systemd after 90 s. A shutdown continues while it makes progress, but gives up before systemd's limit,
//! because a killed process cannot report unsaved data. A stalled shutdown gives up before Kubernetes' limit. A warning
//! is logged before the limit of `docker stop`.

use std::time::Duration;

/// Time without progress after which the disk is considered hung. It is well below Kubernetes' 30 s, because the rest
/// of the shutdown takes a few more seconds after the brokers have stopped.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Upper limit for the shutdown, even if it is still making progress.
pub(super) const TOTAL_TIMEOUT: Duration = Duration::from_secs(75);

/// Time limit when only recovering brokers remain. They have nothing to save, and recovery may take hours.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Time after which a warning names the brokers that are still stopping.
const WARN_AFTER: Duration = Duration::from_secs(7);

/// Tracks when a shutdown started and when it last made progress. Times are monotonic.
#[derive(Debug)]
pub(crate) struct ShutdownDeadline {
    started_at: Duration,
    last_progress_at: Duration,
    /// The last value of the caller's counter of completed work.
    progress: u64,
    has_warned: bool,
}

/// The next step of a shutdown that is waiting for brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Keep waiting.
    Wait,
    /// Log the brokers that are still stopping, then keep waiting.
    Warn,
    /// Stop waiting and abandon the remaining brokers.
    GiveUp,
}

impl ShutdownDeadline {
    /// Starts the deadline. `progress` is a counter that increases whenever work completes.
    pub(crate) fn new(now: Duration, progress: u64) -> ShutdownDeadline {
        ShutdownDeadline { started_at: now, last_progress_at: now, progress, has_warned: false }
    }

    /// Decides the next step from the `progress` counter. `has_data_to_save` is false if only recovering brokers
    /// remain.
    pub(crate) fn check(&mut self, now: Duration, progress: u64, has_data_to_save: bool) -> Action {
        if progress != self.progress {
            (self.progress, self.last_progress_at) = (progress, now);
        }
        let elapsed_since = |then: Duration| now.saturating_sub(then);
        let limit = if has_data_to_save { TOTAL_TIMEOUT } else { RECOVERY_TIMEOUT };
        if elapsed_since(self.started_at) >= limit || elapsed_since(self.last_progress_at) >= STALL_TIMEOUT {
            return Action::GiveUp;
        }
        if has_data_to_save
            && elapsed_since(self.started_at) >= WARN_AFTER
            && !std::mem::replace(&mut self.has_warned, true)
        {
            return Action::Warn;
        }
        Action::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks once a second, with the counter given by `progress`, and returns the second at which the shutdown gives
    /// up.
    fn give_up_second(progress: impl Fn(u64) -> u64, has_data_to_save: bool) -> u64 {
        let mut deadline = ShutdownDeadline::new(Duration::from_secs(100), progress(0));
        let mut check =
            |second: u64| deadline.check(Duration::from_secs(100 + second), progress(second), has_data_to_save);
        (1..1_000).find(|second| check(*second) == Action::GiveUp).unwrap()
    }

    #[test]
    fn shutdown_continues_while_it_progresses_up_to_the_total_timeout() {
        assert_eq!(give_up_second(|_| 0, true), 20, "no progress");
        assert_eq!(give_up_second(|second| second.min(30), true), 50, "a disk hangs after a while");
        assert_eq!(give_up_second(|second| second / 19, true), 75, "a slow disk makes progress every 19 s");
        assert_eq!(give_up_second(|second| second, false), 10, "only recovering brokers remain");
    }

    #[test]
    fn slow_shutdown_warns_once() {
        let mut deadline = ShutdownDeadline::new(Duration::ZERO, 0);
        let warnings = (1..20).filter(|second| deadline.check(Duration::from_secs(*second), 0, true) == Action::Warn);
        assert_eq!(warnings.collect::<Vec<_>>(), [7]);
    }
}
