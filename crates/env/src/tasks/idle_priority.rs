//! Gives the threads of saturated brokers the kernel's idle priority (`SCHED_IDLE`).
//!
//! On a machine without a free core, a worker that is woken for a quiet broker otherwise waits until the time slice of a
//! saturated broker's thread has ended, which takes milliseconds. It preempts a thread with the idle priority at once.
//!
//! A watcher thread, which has the normal priority and needs no runtime, takes the idle priority away again when the
//! threads starve (`starvation.rs`). The kernel allows that only with `CAP_SYS_NICE` or an `RLIMIT_NICE` of at least 20.
//! Without this right, the priority is never lowered.

#![expect(clippy::disallowed_methods, reason = "env wraps the operating system")]

use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use procfs::FromRead;
use procfs::process::{Schedstat, Stat};
use rustix::process::{Pid, getpriority_process, setpriority_process};
use thread_priority::{
    NormalThreadSchedulePolicy as Policy, ThreadId, ThreadPriority, ThreadPriorityOsValue, ThreadSchedulePolicy,
};

use super::cpu_shares::CpuShares;
use super::starvation::{Interval, Priority, StarvationGuard, ThreadTimes};

/// How often the threads are checked while a broker is saturated. A thread stands still for at most twice as long.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// How often the watcher looks for a saturated broker while there is none.
const CALM_INTERVAL: Duration = Duration::from_millis(100);

/// The running threads of one runtime. Its size is bounded by the runtime's limit on threads.
#[derive(Debug, Default)]
pub(super) struct WatchedThreads(Mutex<Vec<WatchedThread>>);

#[derive(Debug)]
struct WatchedThread {
    /// The thread's `pthread_t`, which is valid for as long as the thread is listed. With musl, that type is a pointer,
    /// which could not be shared between threads.
    handle: usize,
    kernel_id: Pid,
    /// `None` at first, because a thread inherits the priority of the thread that starts it.
    priority: Option<Priority>,
    last_sample: Option<ThreadTimes>,
}

impl WatchedThreads {
    /// Adds the calling thread, which must call `leave` before it ends.
    pub(super) fn join(&self) {
        let handle = thread_priority::thread_native_id() as usize;
        let kernel_id = rustix::thread::gettid();
        self.0.lock().push(WatchedThread { handle, kernel_id, priority: None, last_sample: None });
    }

    pub(super) fn leave(&self) {
        let kernel_id = rustix::thread::gettid();
        self.0.lock().retain(|thread| thread.kernel_id != kernel_id);
    }

    /// Starts the watcher, which ends when `self` has been dropped.
    pub(super) fn start_watcher(self: &Arc<Self>, shares: Arc<CpuShares>) {
        let threads = Arc::downgrade(self);
        let report = |error: io::Error| {
            tracing::info!(
                %error,
                "saturated brokers keep the normal CPU priority, so they can delay their neighbors by milliseconds; to \
                 allow a lower one, set the limit on nice values to 20 (LimitNICE=20, or --ulimit nice=20)"
            );
        };
        let watcher = move || match try_both_priorities() {
            Ok(()) => watch(&threads, &shares),
            Err(error) => report(error),
        };
        if let Err(error) = std::thread::Builder::new().name("priority".to_owned()).spawn(watcher) {
            report(error);
        }
    }

    /// Returns what the threads did since the previous call.
    fn sample(&self) -> io::Result<Interval> {
        let mut interval = Interval::default();
        for thread in self.0.lock().iter_mut() {
            let times = read_times(thread.kernel_id)?;
            if let Some(before) = thread.last_sample.replace(times) {
                interval.add_thread(before, times);
            }
        }
        Ok(interval)
    }

    fn apply(&self, priority: Priority) {
        for thread in self.0.lock().iter_mut().filter(|thread| thread.priority != Some(priority)) {
            // After a failure, the next check tries again.
            thread.priority = set_priority(thread.handle as ThreadId, priority).ok().map(|()| priority);
        }
    }
}

fn watch(threads: &Weak<WatchedThreads>, shares: &CpuShares) {
    let mut guard = StarvationGuard::new();
    let mut checked_at = Instant::now();
    while let Some(threads) = threads.upgrade() {
        let elapsed = std::mem::replace(&mut checked_at, Instant::now()).elapsed();
        // Threads that cannot be observed, for example for lack of file descriptors, get the normal priority.
        let last = shares.has_saturated().then(|| threads.sample().ok()).flatten();
        threads.apply(guard.decide(elapsed, last));
        std::thread::sleep(if last.is_some() { CHECK_INTERVAL } else { CALM_INTERVAL });
    }
}

/// Checks on the calling thread that a thread can be observed, and can return from the idle priority.
fn try_both_priorities() -> io::Result<()> {
    let handle = thread_priority::thread_native_id();
    let policy = thread_priority::thread_schedule_policy().map_err(io::Error::other)?;
    if policy != ThreadSchedulePolicy::Normal(Policy::Other) {
        return Err(io::Error::other("the process was started with a scheduling policy of its own"));
    }
    read_times(rustix::thread::gettid())?;
    // Returning to the former nice value needs the same right, and a refusal does not leave this thread to starve.
    let nice = getpriority_process(None)?;
    setpriority_process(None, nice + 1)?;
    setpriority_process(None, nice)?;
    set_priority(handle, Priority::Idle)?;
    set_priority(handle, Priority::Normal)
}

fn set_priority(thread: ThreadId, priority: Priority) -> io::Result<()> {
    let policy = match priority {
        Priority::Normal => Policy::Other,
        Priority::Idle => Policy::Idle,
    };
    // This nice value of 0 applies to the calling thread. `thread` keeps its own.
    let nice = ThreadPriority::Os(ThreadPriorityOsValue::default());
    thread_priority::set_thread_priority_and_policy(thread, nice, ThreadSchedulePolicy::Normal(policy))
        .map_err(io::Error::other)
}

fn read_times(thread: Pid) -> io::Result<ThreadTimes> {
    let path = |name: &str| format!("/proc/self/task/{}/{name}", thread.as_raw_pid());
    let times = Schedstat::from_file(path("schedstat")).map_err(io::Error::other)?;
    Ok(ThreadTimes {
        run: Duration::from_nanos(times.sum_exec_runtime),
        wait: Duration::from_nanos(times.run_delay),
        is_runnable: Stat::from_file(path("stat")).map_err(io::Error::other)?.state == 'R',
    })
}

#[cfg(test)]
mod tests {
    use rustix::process::{Resource, getrlimit};
    use rustix::thread::CapabilitySet;

    use super::*;

    fn has_idle_priority() -> bool {
        thread_priority::thread_schedule_policy().unwrap() == ThreadSchedulePolicy::Normal(Policy::Idle)
    }

    #[test]
    fn without_the_capability_the_limit_on_nice_values_decides() {
        let is_allowed = getrlimit(Resource::Nice).current.is_none_or(|limit| limit >= 20);
        // Capabilities belong to a thread, and each test has its own.
        let mut capabilities = rustix::thread::capabilities(None).unwrap();
        capabilities.effective.remove(CapabilitySet::SYS_NICE);
        rustix::thread::set_capabilities(None, capabilities).unwrap();
        let expected = if is_allowed { Ok(()) } else { Err(io::ErrorKind::PermissionDenied) };
        assert_eq!(try_both_priorities().map_err(|error| error.kind()), expected);
        assert!(!has_idle_priority());
    }

    #[test]
    fn a_thread_sees_itself_as_runnable_and_its_run_time_grows() {
        let read = || read_times(rustix::thread::gettid()).unwrap();
        let before = read();
        assert!(before.is_runnable);
        let start = Instant::now();
        while read().run == before.run {
            assert!(start.elapsed() < Duration::from_secs(60), "the run time does not grow");
        }
    }
}
