//! Backoff and log throttling for `accept` errors. This module does no I/O. A connection error concerns only the
//! connection that was being accepted. A listener error, such as a lack of file descriptors, would also make the next
//! `accept` fail.

use std::io;
use std::time::Duration;

use rustix::io::Errno;

/// Initial and maximum delay after a listener error. The delay doubles until a connection is accepted.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(320));

/// Maximum number of consecutive per-connection errors that are retried without delay. Further ones count as listener
/// errors, for example from a security policy that denies every `accept`.
const IMMEDIATE_RETRIES_MAX: u32 = 16;

/// A streak of errors ends after this long without an error.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// Tracks a streak of repeated errors, so that only the first error and the end of the streak are logged.
#[derive(Debug, Default)]
pub(super) struct ErrorStreak {
    count: u64,
    last_error_at: Duration,
}

impl ErrorStreak {
    /// Records an error and returns whether it is the first of the streak.
    pub(super) fn record(&mut self, now: Duration) -> bool {
        self.count += 1;
        self.last_error_at = now;
        self.count == 1
    }

    /// If the streak has ended, resets it and returns its number of errors.
    pub(super) fn take_if_ended(&mut self, now: Duration) -> Option<u64> {
        let is_over = self.count > 0 && now.saturating_sub(self.last_error_at) >= QUIET_PERIOD;
        is_over.then(|| std::mem::take(&mut self.count))
    }
}

/// The backoff state of one listener.
#[derive(Debug, Default)]
pub(super) struct AcceptBackoff {
    /// Errors since a connection was accepted.
    consecutive_errors: u32,
    delay: Duration,
    streak: ErrorStreak,
    /// The OS error code of the last listener error. A different code is logged again.
    last_error_code: Option<i32>,
}

/// The reaction to an `accept` error.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RetryDecision {
    /// The delay before the next `accept`.
    pub(super) delay: Duration,
    /// Whether to log the error.
    pub(super) should_log: bool,
}

impl AcceptBackoff {
    pub(super) fn on_error(&mut self, now: Duration, error: &io::Error) -> RetryDecision {
        self.consecutive_errors = self.consecutive_errors.saturating_add(1);
        if self.consecutive_errors <= IMMEDIATE_RETRIES_MAX && is_connection_error(error) {
            return RetryDecision { delay: Duration::ZERO, should_log: false };
        }
        self.delay = (self.delay * 2).clamp(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        let code = error.raw_os_error();
        let is_new_error = std::mem::replace(&mut self.last_error_code, code) != code;
        RetryDecision { delay: self.delay, should_log: self.streak.record(now) || is_new_error }
    }

    /// Resets the backoff after a successful `accept`. Returns the number of errors in the streak if it has ended.
    pub(super) fn on_accept(&mut self, now: Duration) -> Option<u64> {
        self.consecutive_errors = 0;
        self.delay = Duration::ZERO;
        self.streak.take_if_ended(now)
    }
}

/// Returns whether the error concerns only the connection being accepted, which has then left the backlog (man 2
/// accept, "Error handling").
fn is_connection_error(error: &io::Error) -> bool {
    let connection_errors = [
        [Errno::INTR, Errno::CONNABORTED, Errno::CONNRESET, Errno::CONNREFUSED, Errno::TIMEDOUT],
        [Errno::PERM, Errno::PROTO, Errno::NOPROTOOPT, Errno::OPNOTSUPP, Errno::NETDOWN],
        [Errno::NETUNREACH, Errno::HOSTDOWN, Errno::HOSTUNREACH, Errno::NONET, Errno::SOCKTNOSUPPORT],
    ];
    Errno::from_io_error(error).is_some_and(|errno| connection_errors.as_flattened().contains(&errno))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test event. The first field is its time in milliseconds.
    ///
    /// - `Error` also holds the OS error and the expected decision: (delay in milliseconds, whether to log).
    /// - `Accepted` also holds the expected number of errors in the streak that has ended, or `None` if none has.
    enum Event {
        Error(u64, Errno, (u64, bool)),
        Accepted(u64, Option<u64>),
    }

    /// Feeds the events to a new backoff, and asserts the expected result of each.
    fn check_events(events: impl IntoIterator<Item = Event>) {
        let mut backoff = AcceptBackoff::default();
        for (number, event) in events.into_iter().enumerate() {
            match event {
                Event::Error(at, errno, (delay, should_log)) => {
                    let decision = backoff.on_error(Duration::from_millis(at), &errno.into());
                    let expected = RetryDecision { delay: Duration::from_millis(delay), should_log };
                    assert_eq!(decision, expected, "event {number}: {errno}");
                }
                Event::Accepted(at, ended_streak) => {
                    assert_eq!(backoff.on_accept(Duration::from_millis(at)), ended_streak, "event {number}");
                }
            }
        }
    }

    #[test]
    fn listener_errors_back_off_and_connection_errors_do_not() {
        use Event::{Accepted, Error};
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::NOSPC, Errno::INVAL] {
            check_events([Error(0, errno, (20, true)), Error(20, errno, (40, false)), Error(60, errno, (80, false))]);
        }
        for errno in [Errno::CONNABORTED, Errno::INTR, Errno::PROTO, Errno::PERM, Errno::HOSTUNREACH, Errno::NETDOWN] {
            check_events([Error(0, errno, (0, false)), Error(0, errno, (0, false)), Accepted(0, None)]);
        }
    }

    #[test]
    fn backoff_grows_to_a_limit_and_resets_on_accept() {
        use Event::{Accepted, Error};
        check_events([
            Error(0, Errno::MFILE, (20, true)),
            Error(20, Errno::MFILE, (40, false)),
            Error(60, Errno::MFILE, (80, false)),
            Error(140, Errno::MFILE, (160, false)),
            Error(300, Errno::MFILE, (320, false)),
            Error(620, Errno::MFILE, (320, false)),
            Accepted(940, None),
            Error(941, Errno::MFILE, (20, false)),
        ]);
    }

    #[test]
    fn repeated_errors_are_logged_once_per_streak() {
        use Event::{Accepted, Error};
        check_events([
            Error(0, Errno::MFILE, (20, true)),
            Accepted(20, None),
            Error(9_000, Errno::MFILE, (20, false)),
            Error(9_020, Errno::NFILE, (40, true)),
            Accepted(19_019, None),
            Accepted(19_020, Some(3)),
            Accepted(60_000, None),
            Error(60_001, Errno::NFILE, (20, true)),
        ]);
    }

    #[test]
    fn endless_connection_errors_count_as_listener_errors() {
        let immediate = (0..IMMEDIATE_RETRIES_MAX).map(|_| Event::Error(0, Errno::PERM, (0, false)));
        let delayed = [Event::Error(0, Errno::PERM, (20, true)), Event::Error(20, Errno::PERM, (40, false))];
        check_events(immediate.chain(delayed));
    }
}
