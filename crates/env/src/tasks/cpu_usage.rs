//! How long tasks occupy the worker threads, by the wall clock. That includes time in which a thread has no core, so it
//! is only the key by which the container divides the CPU time of the process.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::runtime::Handle;

use super::Tasks;

/// Maximum time counted for one poll. A longer poll has probably waited for a disk.
const POLL_MAX_NANOS: u64 = 5_000_000;

/// The duration of the polls of one broker's tasks.
#[derive(Debug, Default)]
pub struct CpuUsage {
    polled_nanos: AtomicU64,
    blocked_nanos: AtomicU64,
}

impl CpuUsage {
    pub(super) fn record_poll(&self, nanos: u64) {
        self.polled_nanos.fetch_add(nanos.min(POLL_MAX_NANOS), Relaxed);
        if nanos > POLL_MAX_NANOS {
            self.blocked_nanos.fetch_add(nanos - POLL_MAX_NANOS, Relaxed);
        }
    }

    /// Returns the duration of all polls so far, without [`CpuUsage::blocked`].
    pub fn polled(&self) -> Duration {
        Duration::from_nanos(self.polled_nanos.load(Relaxed))
    }

    /// Returns the time by which polls have exceeded the longest plausible computation.
    pub fn blocked(&self) -> Duration {
        Duration::from_nanos(self.blocked_nanos.load(Relaxed))
    }
}

impl Tasks {
    /// Returns the number of the main runtime's worker threads, without the spare one. Call it within a runtime.
    #[must_use]
    pub fn worker_threads(&self) -> usize {
        let workers = self.main_runtime().metrics().num_workers();
        workers.saturating_sub(usize::from(self.disk_watchdog.has_spare_worker())).max(1)
    }

    /// Returns how long the workers of both runtimes have been running tasks of any kind. Call it within a runtime.
    #[must_use]
    pub fn worker_busy_time(&self) -> Duration {
        let busy_time = |runtime: &Handle| -> Duration {
            let metrics = runtime.metrics();
            (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum()
        };
        let saturated = self.saturated_runtime.as_ref().and_then(|runtime| runtime.handle());
        busy_time(&self.main_runtime()) + saturated.map(busy_time).unwrap_or_default()
    }

    fn main_runtime(&self) -> Handle {
        self.saturated_runtime.as_ref().and_then(|runtime| runtime.main()).cloned().unwrap_or_else(Handle::current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_of_a_long_poll_counts_as_blocked() {
        let usage = CpuUsage::default();
        usage.record_poll(1_000_000);
        usage.record_poll(100_000_000);
        assert_eq!((usage.polled(), usage.blocked()), (Duration::from_millis(6), Duration::from_millis(95)));
    }
}
