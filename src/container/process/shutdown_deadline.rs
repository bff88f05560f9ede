//! How long a stop waits for its brokers: pure.
//!
//! Whoever stops a process kills it when it does not end in time: `docker stop` after 10 s, kubernetes after 30 s, systemd after 90 s, if nobody has
//! said otherwise. So a stop goes on while it gets somewhere, but not until it is killed, as nobody would hear what was not saved. One that gets nowhere ends
//! in time for kubernetes. For `docker stop` there is a line in the log before.

use std::time::Duration;

/// Nothing has moved for so long: the disk hangs. What comes after the brokers takes some seconds more.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// However much moves.
pub(super) const TOTAL_TIMEOUT: Duration = Duration::from_secs(75);

/// A broker that only opens its store has nothing to save, and may need hours.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The log says what is waited for.
const WARN_AFTER: Duration = Duration::from_secs(7);

/// A stop, and when it last got somewhere. Times are monotonic.
#[derive(Debug)]
pub(crate) struct ShutdownDeadline {
    started_at: Duration,
    last_progress_at: Duration,
    progress: u64,
    has_warned: bool,
}

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Look again.
    Wait,
    /// Say who is waited for, and look again.
    Warn,
    /// End without them.
    GiveUp,
}

impl ShutdownDeadline {
    /// Begins; `moves` is a count that grows with whatever gets done.
    pub(crate) fn new(now: Duration, progress: u64) -> ShutdownDeadline {
        ShutdownDeadline { started_at: now, last_progress_at: now, progress, has_warned: false }
    }

    /// Looks at the count; `saves` tells whether any of the brokers left has something to save.
    pub(crate) fn check(&mut self, now: Duration, progress: u64, is_saving: bool) -> Action {
        if progress != self.progress {
            (self.progress, self.last_progress_at) = (progress, now);
        }
        let since = |then: Duration| now.saturating_sub(then);
        let limit = if is_saving { TOTAL_TIMEOUT } else { RECOVERY_TIMEOUT };
        if since(self.started_at) >= limit || since(self.last_progress_at) >= STALL_TIMEOUT {
            return Action::GiveUp;
        }
        if is_saving && since(self.started_at) >= WARN_AFTER && !std::mem::replace(&mut self.has_warned, true) {
            return Action::Warn;
        }
        Action::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks at these seconds, with these counts, and says when it gave up.
    fn give_up_second(progress: impl Fn(u64) -> u64, is_saving: bool) -> u64 {
        let mut deadline = ShutdownDeadline::new(Duration::from_secs(100), progress(0));
        let mut check = |second: u64| deadline.check(Duration::from_secs(100 + second), progress(second), is_saving);
        (1..1_000).find(|second| check(*second) == Action::GiveUp).unwrap()
    }

    #[test]
    fn shutdown_continues_while_it_progresses_up_to_the_total_timeout() {
        assert_eq!(give_up_second(|_| 0, true), 20, "nothing moves");
        assert_eq!(give_up_second(|second| second.min(30), true), 50, "a disk hangs after a while");
        assert_eq!(give_up_second(|second| second / 19, true), 75, "a disk that is slow");
        assert_eq!(give_up_second(|second| second, false), 10, "a recovery");
    }

    #[test]
    fn slow_shutdown_warns_once() {
        let mut deadline = ShutdownDeadline::new(Duration::ZERO, 0);
        let warnings = (1..20).filter(|second| deadline.check(Duration::from_secs(*second), 0, true) == Action::Warn);
        assert_eq!(warnings.collect::<Vec<_>>(), [7]);
    }
}
