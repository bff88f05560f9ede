//! Notifications to systemd, for units with `Type=notify` (see sd_notify(3)), and detection of its journal.

use std::io;
use std::time::Duration;

use sd_notify::NotifyState;

/// One message to systemd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// Startup has finished.
    Ready,
    /// Shutdown has begun.
    Stopping,
    /// The process is about to replace itself, and will send `Ready` again.
    Reloading,
    /// The line that `systemctl status` shows.
    Status(String),
    /// The process is alive, so the watchdog timer starts again.
    Watchdog,
    /// Startup may take this much longer, counted from now.
    ExtendTimeout(Duration),
}

/// Sends `notifications` in one datagram. Does nothing unless `NOTIFY_SOCKET` is set.
///
/// # Errors
/// Fails if the socket cannot be reached.
pub fn notify_systemd(notifications: &[Notification]) -> io::Result<()> {
    if notifications.is_empty() {
        return Ok(());
    }
    let states = notifications.iter().map(|notification| match notification {
        Notification::Ready => NotifyState::Ready,
        Notification::Stopping => NotifyState::Stopping,
        Notification::Reloading => NotifyState::Reloading,
        // Send only the first line, because a line break would start another notification.
        Notification::Status(text) => NotifyState::Status(text.split(['\n', '\r']).next().unwrap_or_default()),
        Notification::Watchdog => NotifyState::Watchdog,
        Notification::ExtendTimeout(time) => {
            NotifyState::ExtendTimeoutUsec(time.as_micros().try_into().unwrap_or(u32::MAX))
        }
    });
    let time = notifications.contains(&Notification::Reloading).then(NotifyState::monotonic_usec_now).transpose()?;
    sd_notify::notify(&states.chain(time).collect::<Vec<_>>())
}

/// Returns the unit's `WatchdogSec`, if it has one.
#[must_use]
pub fn systemd_watchdog_timeout() -> Option<Duration> {
    sd_notify::watchdog_enabled().filter(|timeout| !timeout.is_zero())
}

/// Returns whether stderr is connected to the journal. `JOURNAL_STREAM` alone does not prove that, because a process
/// with a redirected stderr inherits it too (see systemd.exec(5)).
pub fn is_stderr_journal() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    rustix::fs::fstat(io::stderr()).is_ok_and(|stderr| stream == format!("{}:{}", stderr.st_dev, stderr.st_ino))
}
