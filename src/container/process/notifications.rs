//! Decides which notifications systemd gets about the state of the process. This module does no I/O.

use std::time::Duration;

use mqcontainer_env::Notification;

/// Time that startup may go without visible progress before systemd ends the process. It is long because some steps of
/// a recovery, such as loading the consume queues, report no progress.
const STARTUP_STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// The phase of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Some broker has not finished its first start attempt.
    Starting,
    Running,
    Stopping,
    /// The shutdown of a restart. If it were reported as a stop, systemd would kill the new program after
    /// `TimeoutStopSec`.
    Restarting,
}

/// Remembers what systemd has been sent.
#[derive(Debug)]
pub(super) struct Notifier {
    /// Whether systemd expects regular `Watchdog` notifications.
    has_watchdog: bool,
    phase: Phase,
    /// The status line that was sent last, which `systemctl status` shows.
    summary: String,
    /// The recovery progress counter at the last update.
    progress: Option<u64>,
}

impl Notifier {
    pub(super) fn new(has_watchdog: bool) -> Notifier {
        Notifier { has_watchdog, phase: Phase::Starting, summary: String::new(), progress: None }
    }

    /// Returns the notifications for the current state. `progress` is a counter that changes while recovery advances.
    ///
    /// `Ready` is sent without waiting for replicas or a quorum. Otherwise `systemctl start` would block until brokers
    /// on other machines are up.
    pub(super) fn update(&mut self, phase: Phase, summary: &str, progress: u64) -> Vec<Notification> {
        let mut notifications = Vec::new();
        if summary != self.summary {
            summary.clone_into(&mut self.summary);
            notifications.push(Notification::Status(summary.to_owned()));
        }
        let is_new_phase = std::mem::replace(&mut self.phase, phase) != phase;
        let has_advanced = self.progress.replace(progress) != Some(progress);
        match phase {
            Phase::Starting if has_advanced => notifications.push(Notification::ExtendTimeout(STARTUP_STALL_TIMEOUT)),
            Phase::Running if is_new_phase => notifications.push(Notification::Ready),
            Phase::Stopping if is_new_phase => notifications.push(Notification::Stopping),
            Phase::Restarting if is_new_phase => notifications.push(Notification::Reloading),
            _ => {}
        }
        if self.has_watchdog {
            notifications.push(Notification::Watchdog);
        }
        notifications
    }
}

#[cfg(test)]
mod tests {
    use super::Notification::{ExtendTimeout, Ready, Reloading, Status, Stopping, Watchdog};
    use super::*;

    #[test]
    fn startup_is_extended_only_while_recovery_advances() {
        let mut notifier = Notifier::new(false);
        let extension = ExtendTimeout(STARTUP_STALL_TIMEOUT);
        assert_eq!(notifier.update(Phase::Starting, "a", 0), [Status("a".into()), extension.clone()]);
        assert_eq!(notifier.update(Phase::Starting, "a", 0), []);
        assert_eq!(notifier.update(Phase::Starting, "a", 7), [extension]);
        assert_eq!(notifier.update(Phase::Running, "a", 8), [Ready]);
        assert_eq!(notifier.update(Phase::Running, "a", 9), [], "the restart of one broker is not a startup");
    }

    #[test]
    fn phases_are_sent_once_and_the_watchdog_every_time() {
        let mut notifier = Notifier::new(true);
        assert_eq!(notifier.update(Phase::Running, "a", 0), [Status("a".into()), Ready, Watchdog]);
        assert_eq!(notifier.update(Phase::Running, "a", 0), [Watchdog]);
        assert_eq!(notifier.update(Phase::Restarting, "a", 0), [Reloading, Watchdog]);
        assert_eq!(notifier.update(Phase::Stopping, "b", 0), [Status("b".into()), Stopping, Watchdog]);
        assert_eq!(notifier.update(Phase::Stopping, "b", 0), [Watchdog]);
    }
}
