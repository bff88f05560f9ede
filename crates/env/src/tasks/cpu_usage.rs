//! The CPU time of one broker's tasks, for operators. Reading a thread's CPU clock needs a system call, so the time is
//! estimated from the duration of the task polls. Jobs on the I/O pool and the compute pool are not included.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::fair_task::monotonic_nanos;

/// The shortest period over which the recent usage is averaged.
const WINDOW_NANOS: u64 = 5_000_000_000;
/// Maximum time counted for one poll. A longer poll has probably waited for a disk or for a core.
const POLL_MAX_NANOS: u64 = 5_000_000;

/// Concurrent updates may move a poll to the next window, which is harmless.
#[derive(Debug, Default)]
pub struct CpuUsage {
    total_nanos: AtomicU64,
    /// The monotonic time in nanoseconds at which the current window began.
    window_start: AtomicU64,
    total_at_window_start: AtomicU64,
    last_window_permille: AtomicU64,
}

impl CpuUsage {
    /// Records a poll that began at the monotonic time `started_at` and ran for `nanos`.
    pub(super) fn record_poll(&self, started_at: u64, nanos: u64) {
        let total = self.total_nanos.fetch_add(nanos.min(POLL_MAX_NANOS), Relaxed);
        let window_start = self.window_start.load(Relaxed);
        let elapsed = started_at.saturating_sub(window_start);
        if elapsed >= WINDOW_NANOS
            && self.window_start.compare_exchange(window_start, started_at, Relaxed, Relaxed).is_ok()
        {
            let used = total.saturating_sub(self.total_at_window_start.swap(total, Relaxed));
            self.last_window_permille.store(used / (elapsed / 1_000), Relaxed);
        }
    }

    /// Returns the estimated CPU time of all task polls so far.
    pub fn total(&self) -> Duration {
        Duration::from_nanos(self.total_nanos.load(Relaxed))
    }

    /// Returns the recent usage in thousandths of a core.
    pub fn recent_permille(&self) -> u64 {
        self.permille_at(monotonic_nanos())
    }

    fn permille_at(&self, now: u64) -> u64 {
        // Only a poll ends a window, so an overdue window means that the tasks have stopped running.
        let is_overdue = now.saturating_sub(self.window_start.load(Relaxed)) >= 2 * WINDOW_NANOS;
        if is_overdue { 0 } else { self.last_window_permille.load(Relaxed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recent_usage_follows_the_load_and_ignores_waits() {
        let usage = CpuUsage::default();
        for started_at in (0..=WINDOW_NANOS).step_by(4_000_000) {
            usage.record_poll(started_at, 1_000_000);
        }
        assert_eq!(usage.total(), Duration::from_millis(1_251));
        assert_eq!(usage.permille_at(WINDOW_NANOS), 250);
        assert_eq!(usage.permille_at(3 * WINDOW_NANOS), 0);

        usage.record_poll(WINDOW_NANOS, WINDOW_NANOS);
        usage.record_poll(2 * WINDOW_NANOS, 0);
        assert_eq!(usage.permille_at(2 * WINDOW_NANOS), 1);
    }
}
