//! What jobs use of the I/O pool, for operators. Jobs count while they wait and run, so a hung one is visible.

use std::cell::Cell;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

/// The sums over a set of jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoTotals {
    /// The number of jobs that have started.
    pub jobs: u64,
    /// The time from their submission to their start.
    pub waited: Duration,
    /// The time for which they have occupied threads.
    pub busy: Duration,
    /// The CPU time of those that have finished.
    pub cpu: Duration,
}

/// An account for the jobs of one broker, or of a whole pool.
#[derive(Debug, Default)]
pub struct IoUsage(Mutex<Account>);

#[derive(Debug, Default)]
struct Account {
    totals: IoTotals,
    waiting: u32,
    running: u32,
    /// The time up to which `totals` covers the waiting and running jobs.
    updated_at: Option<Instant>,
}

/// A step in the life of a job.
#[derive(Clone, Copy)]
pub(super) enum JobEvent {
    Submitted,
    Started,
    Finished { cpu: Duration },
}

impl Account {
    fn advance(&mut self, now: Instant) {
        let elapsed = self.updated_at.map_or(Duration::ZERO, |time| now.saturating_duration_since(time));
        self.totals.waited += elapsed * self.waiting;
        self.totals.busy += elapsed * self.running;
        self.updated_at = self.updated_at.max(Some(now));
    }
}

impl IoUsage {
    pub(super) fn record(&self, event: JobEvent, now: Instant) {
        let mut account = self.0.lock();
        account.advance(now);
        match event {
            JobEvent::Submitted => account.waiting += 1,
            JobEvent::Started => {
                account.waiting -= 1;
                account.running += 1;
                account.totals.jobs += 1;
            }
            JobEvent::Finished { cpu } => {
                account.running -= 1;
                account.totals.cpu += cpu;
            }
        }
    }

    /// Returns the sums up to now.
    pub fn totals(&self) -> IoTotals {
        self.totals_at(super::now())
    }

    fn totals_at(&self, now: Instant) -> IoTotals {
        let mut account = self.0.lock();
        account.advance(now);
        account.totals
    }
}

/// Reading a thread's CPU clock is a system call, which would be noticeable once per send.
const CPU_READ_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the CPU time of the calling thread that no earlier call has returned. A job's duration is no substitute, because
/// most of it is spent waiting for the disk. Short jobs are sampled: one in each `CPU_READ_INTERVAL` is charged for all.
pub(super) fn take_thread_cpu(now: Instant) -> Duration {
    thread_local!(static LAST_READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) });
    let last = LAST_READING.get();
    if last.is_some_and(|(read_at, _)| now.saturating_duration_since(read_at) < CPU_READ_INTERVAL) {
        return Duration::ZERO;
    }
    let total = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    LAST_READING.set(Some((now, total)));
    total.saturating_sub(last.map_or(Duration::ZERO, |(_, taken)| taken))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_jobs_count() {
        let (usage, start, seconds) = (IoUsage::default(), crate::pool::now(), Duration::from_secs);
        usage.record(JobEvent::Submitted, start);
        usage.record(JobEvent::Submitted, start);
        usage.record(JobEvent::Started, start + seconds(1));
        let hung = IoTotals { jobs: 1, waited: seconds(1 + 10), busy: seconds(9), cpu: Duration::ZERO };
        assert_eq!(usage.totals_at(start + seconds(10)), hung);
        usage.record(JobEvent::Finished { cpu: seconds(2) }, start + seconds(10));
        assert_eq!(usage.totals_at(start + seconds(11)), IoTotals { waited: seconds(12), cpu: seconds(2), ..hung });
    }

    #[test]
    fn the_cpu_clock_is_read_once_per_interval() {
        let start = crate::pool::now();
        assert!(take_thread_cpu(start) > Duration::ZERO);
        assert_eq!(take_thread_cpu(start + CPU_READ_INTERVAL / 2), Duration::ZERO);
        assert!(take_thread_cpu(start + CPU_READ_INTERVAL) > Duration::ZERO);
    }
}
