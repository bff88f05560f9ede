//! Threads that are kept from the runtime while they are not needed.
//!
//! ```text
//! the first thread   runs tasks
//! further ones       rest while it has time to spare (crew.rs)
//! the last one       looks at the load and at the disks, and runs tasks only while one of those hangs (disk.rs)
//! ```
//!
//! A thread is kept by a task that blocks on purpose: the runtime takes it for busy and does not wake it. Invariant: it keeps no other task with it,
//! and another thread has taken over sockets and timers ([`hand_over`]). Two things would hide work from that, and no server has them:
//! `yield_now`, and a future with a waker of its own that is not `unconstrained`.

#![expect(clippy::disallowed_methods, reason = "these tasks are nobody's, and end with the runtime")]

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Handle, RuntimeMetrics};

use super::crew::{Crew, LOOK, Load};
use super::disk::{Waiting, give_up_last_woken};
use super::turns::{nanos, wake_spent};

/// How long other threads may take to fetch the tasks of one that is to be kept.
const HAND_OVER_MILLIS: usize = 10;

struct Reserve {
    state: Mutex<State>,
    changed: Condvar,
    runtime: RuntimeMetrics,
    /// What the process has used.
    cpu: fn() -> Duration,
}

#[derive(Default)]
struct State {
    /// Counts the times that all threads were called; a rest lasts until the next.
    calls: u64,
    has_ended: bool,
}

/// Lives as long as the runtime, which waits for its threads when it ends.
struct Lifeline(Arc<Reserve>);

impl Drop for Lifeline {
    fn drop(&mut self) {
        self.0.state().has_ended = true;
        self.0.changed.notify_all();
    }
}

/// Begins on the runtime of the caller.
pub(super) fn keep(disks: Arc<Waiting>, cpu: fn() -> Duration) {
    let runtime = Handle::current().metrics();
    let reserve = Arc::new(Reserve { state: Mutex::default(), changed: Condvar::new(), runtime, cpu });
    let lifeline = Lifeline(Arc::clone(&reserve));
    disks.prepare();
    tokio::spawn(async move {
        let _lifeline = lifeline;
        std::future::pending::<()>().await;
    });
    tokio::spawn(async move {
        while !reserve.state().has_ended {
            while !hand_over() {
                tokio::time::sleep(LOOK).await;
            }
            reserve.watch(&disks);
            reserve.call_all();
            disks.moved_on().await;
        }
    });
}

pub(super) fn process_cpu() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

impl Reserve {
    /// Returns when a disk hangs, or the runtime ends.
    fn watch(self: &Arc<Self>, disks: &Waiting) {
        let (mut crew, mut before) = (Crew::ALL, self.sample());
        while !disks.look() && self.sleep(crew.next_look()) {
            let now = self.sample();
            let next = crew.after(now.load_since(&before, disks.was_slow()));
            match (crew, next) {
                (Crew::All { .. }, Crew::One { .. }) => self.leave_one(),
                (Crew::One { .. }, Crew::All { .. }) => self.call_all(),
                _ => {}
            }
            (crew, before) = (next, now);
        }
    }

    /// Whether the runtime lives afterwards.
    fn sleep(&self, time: Duration) -> bool {
        let slept = self.changed.wait_timeout_while(self.state(), time, |state| !state.has_ended);
        !slept.unwrap_or_else(PoisonError::into_inner).0.has_ended
    }

    fn leave_one(self: &Arc<Self>) {
        let calls = self.state().calls;
        Arc::clone(self).send_to_rest(self.runtime.num_workers().saturating_sub(2), calls);
    }

    /// One after the other, so that they do not want the same thread.
    fn send_to_rest(self: Arc<Self>, threads: usize, calls: u64) {
        let Some(others) = threads.checked_sub(1) else { return };
        let lasts = move |state: &mut State| state.calls == calls && !state.has_ended;
        tokio::spawn(async move {
            while lasts(&mut self.state()) {
                if hand_over() {
                    Arc::clone(&self).send_to_rest(others, calls);
                    return drop(self.changed.wait_while(self.state(), lasts));
                }
                tokio::time::sleep(LOOK).await;
            }
        });
        give_up_last_woken();
    }

    fn call_all(&self) {
        self.state().calls += 1;
        self.changed.notify_all();
    }

    fn sample(&self) -> Sample {
        let runtime = &self.runtime;
        let thread = |number| (runtime.worker_park_unpark_count(number), runtime.worker_total_busy_duration(number));
        Sample { nanos: nanos(), cpu: (self.cpu)(), threads: (0..runtime.num_workers()).map(thread).collect() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether others have taken all tasks of this thread, so that the caller may block it. They take the oldest first; the one that is woken for that
/// looks at sockets and timers from then on.
fn hand_over() -> bool {
    wake_spent();
    let last = tokio::spawn(async {});
    give_up_last_woken();
    (0..HAND_OVER_MILLIS).any(|_| {
        std::thread::sleep(Duration::from_millis(1));
        last.is_finished()
    })
}

/// The counters of one moment.
struct Sample {
    nanos: u64,
    cpu: Duration,
    /// How often each has fallen asleep or woken up, which is even while it is awake; and its time of work, which it adds up only between tasks.
    threads: Vec<(u64, Duration)>,
}

impl Sample {
    fn load_since(&self, before: &Sample, is_disk_slow: bool) -> Load {
        let time = Duration::from_nanos(self.nanos.saturating_sub(before.nanos).max(1));
        let threads = self.threads.iter().zip(&before.threads);
        let have_slept = threads.filter(|(now, then)| now.0 != then.0 || now.0 % 2 == 1);
        let idle: Duration = have_slept.map(|(now, then)| time.saturating_sub(now.1.saturating_sub(then.1))).sum();
        let processors = self.cpu.saturating_sub(before.cpu).div_duration_f64(time);
        Load { processors, idle_threads: idle.div_duration_f64(time), is_disk_slow }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::super::{TaskKind, Tasks};
    use super::*;

    /// Never a measure of speed.
    const PATIENCE: Duration = Duration::from_secs(60);

    fn until(what: &str, holds: impl Fn() -> bool) {
        let began = nanos();
        while !holds() {
            assert!(Duration::from_nanos(nanos() - began) < PATIENCE, "still not: {what}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// The runtime ends while they rest.
    #[tokio::test(flavor = "multi_thread", worker_threads = 5)]
    async fn threads_rest_without_keeping_a_task_and_come_when_one_is_not_enough() {
        let (tasks, owner, runtime) = (Tasks::new(), Arc::from("test"), Handle::current().metrics());
        keep(Arc::clone(&tasks.waiting), Duration::default);
        let ticks = [(); 8].map(|()| Arc::new(AtomicUsize::new(0)));
        for count in ticks.clone() {
            drop(tasks.spawn(TaskKind::Load, &owner, async move {
                while count.fetch_add(1, Ordering::SeqCst) < usize::MAX {
                    for _ in 0..200 {
                        tokio::task::coop::consume_budget().await;
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }));
        }
        let sleeps = || [0, 1, 2, 3, 4].map(|number| runtime.worker_park_unpark_count(number));
        for _ in 0..3 {
            let arrived = Arc::new(AtomicUsize::new(0));
            let meeting = [(); 4].map(|()| Arc::clone(&arrived)).map(|arrived| {
                tasks.spawn(TaskKind::Load, &owner, async move {
                    arrived.fetch_add(1, Ordering::SeqCst);
                    until("four threads run tasks", || arrived.load(Ordering::SeqCst) == 4);
                })
            });
            for task in meeting {
                task.await.unwrap().unwrap();
            }
            until("one thread runs all tasks", || {
                let before = sleeps();
                ticks.iter().for_each(|count| count.store(0, Ordering::SeqCst));
                until("every task goes on", || ticks.iter().all(|count| count.load(Ordering::SeqCst) > 10));
                sleeps().into_iter().zip(before).filter(|(now, then)| now == then && now % 2 == 0).count() == 4
            });
        }
    }
}
