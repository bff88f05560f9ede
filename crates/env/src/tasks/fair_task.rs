//! A task wrapper that checks the task's CPU share before each poll. A CPU share is one broker's weighted part of the
//! runtime's threads (`cpu_shares.rs`).
//!
//! ```text
//! woken: counted as waiting ─> polled: may it run? ── yes ─> runs, its share is charged for the time
//!                                ^                └ no ─> deferred: sent to the end of the run queue ─┐
//!                                └────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! A broker's task is also deferred while an *urgent* task waits. Those carry Raft heartbeats, which pass through a dozen
//! tasks on a round trip. If each waited behind all busy brokers, load alone would cost a leader its role.
//!
//! Tokio keeps the task that a thread woke last in that thread's LIFO slot, where no other thread can steal it. The
//! protection against a hung disk (`hung_disk.rs`) must move that task away before the thread blocks. Every wakeup goes
//! through the task's `WakeTracker`, so this module also knows whether there is such a task
//! ([`is_lifo_slot_occupied`]).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Instant;

use super::cpu_shares::{CpuShare, CpuShares};

/// How often in a row a task is deferred for urgent tasks, so that a flood of their work cannot starve the brokers.
const URGENT_DEFERRALS_MAX: u32 = 32;

/// How a task competes for the threads.
#[derive(Clone)]
pub(super) enum Class {
    /// It runs in wakeup order.
    Plain,
    /// It is charged to a broker's share.
    Charged(Arc<CpuShare>),
    /// The tasks of these shares give way to it.
    Urgent(Arc<CpuShares>),
}

impl Class {
    pub(super) fn share(&self) -> Option<&Arc<CpuShare>> {
        if let Class::Charged(share) = self { Some(share) } else { None }
    }

    fn add_waiting(&self) {
        match self {
            Class::Plain => {}
            Class::Charged(share) => share.add_waiting(),
            Class::Urgent(shares) => shares.add_waiting_urgent_task(),
        }
    }

    fn remove_waiting(&self) {
        match self {
            Class::Plain => {}
            Class::Charged(share) => share.remove_waiting(),
            Class::Urgent(shares) => shares.remove_waiting_urgent_task(),
        }
    }
}

/// A task that is deferred in favor of other shares' tasks when its CPU share does not allow it to run. A task without
/// a share is never deferred.
pub(super) struct FairTask<F> {
    task: F,
    schedule: ScheduleState,
}

impl<F> FairTask<F> {
    pub(super) fn new(task: F, class: Class) -> FairTask<F> {
        FairTask { task, schedule: ScheduleState::new(class) }
    }

    pub(super) fn into_inner(self) -> F {
        self.task
    }
}

/// The scheduling state of one task.
struct ScheduleState {
    tracker: Arc<WakeTracker>,
    /// The waker given to the wrapped task. It wakes through `tracker`.
    waker: Waker,
    /// The thread's `POLL_COUNT` when this task was deferred (sent to the end of the run queue), or `None` if it has
    /// run since.
    poll_count_at_deferral: Option<u64>,
    /// How often the task has been deferred for urgent tasks since it last ran.
    urgent_deferrals: u32,
}

thread_local! {
    /// Number of polls that this thread has made of tasks with a CPU share.
    static POLL_COUNT: Cell<u64> = const { Cell::new(0) };
    /// Address of the `WakeTracker` of the task that this thread woke last, or 0 once that task has run.
    static LAST_WOKEN: Cell<usize> = const { Cell::new(0) };
    /// Wakers of the tasks on this thread that exhausted tokio's cooperative budget, the number of operations allowed
    /// in one poll. Tokio reschedules such tasks only when this thread next polls the sockets. Until then, no other
    /// thread can steal them.
    static OUT_OF_BUDGET: RefCell<VecDeque<Waker>> = const { RefCell::new(VecDeque::new()) };
}

/// Bound on `OUT_OF_BUDGET`. A full list is emptied by waking its tasks, because only tokio knows which of them it has
/// already rescheduled.
const OUT_OF_BUDGET_MAX: usize = 256;

/// Wakes the tasks in `OUT_OF_BUDGET` before this thread blocks, so that other threads can steal them. Most have
/// already run again and get a harmless spurious wakeup.
pub(super) fn wake_out_of_budget_tasks() {
    while let Some(task) = OUT_OF_BUDGET.with_borrow_mut(VecDeque::pop_front) {
        task.wake();
    }
}

/// Empties `OUT_OF_BUDGET`. The caller must have these tasks woken.
pub(super) fn take_out_of_budget_tasks() -> VecDeque<Waker> {
    OUT_OF_BUDGET.take()
}

/// Polls `task`, and adds it to `OUT_OF_BUDGET` if it has exhausted its cooperative budget.
fn poll_task<F: Future + Unpin>(task: &mut F, waker: &Waker) -> Poll<F::Output> {
    let polled = Pin::new(task).poll(&mut Context::from_waker(waker));
    if polled.is_pending() && !tokio::task::coop::has_budget_remaining() {
        if OUT_OF_BUDGET.with_borrow(VecDeque::len) >= OUT_OF_BUDGET_MAX {
            wake_out_of_budget_tasks();
        }
        OUT_OF_BUDGET.with_borrow_mut(|wakers| wakers.push_front(waker.clone()));
    }
    polled
}

/// Returns whether this thread's LIFO slot may hold a task. A false positive, when the task has moved to another
/// thread, is harmless.
pub(super) fn is_lifo_slot_occupied() -> bool {
    LAST_WOKEN.get() != 0
}

/// Records that the task in the LIFO slot has moved to a queue from which other threads can steal it.
pub(super) fn mark_lifo_slot_empty() {
    LAST_WOKEN.set(0);
}

/// Counts a task as waiting in its class, from its first wakeup until it runs.
struct WakeTracker {
    class: Class,
    /// Whether the task has been woken since it last ran, and so is counted as waiting. It also stays set once the task
    /// has been dropped.
    is_woken: AtomicBool,
    /// The runtime's own waker, which stays the same while the task lives.
    runtime_waker: OnceLock<Waker>,
}

impl ScheduleState {
    /// Creates the state of a new task, which counts as waiting until its first poll.
    fn new(class: Class) -> ScheduleState {
        let tracker = Arc::new(WakeTracker { class, is_woken: AtomicBool::new(false), runtime_waker: OnceLock::new() });
        tracker.mark_woken();
        ScheduleState { waker: Arc::clone(&tracker).into(), tracker, poll_count_at_deferral: None, urgent_deferrals: 0 }
    }
}

impl WakeTracker {
    /// Counts the task as waiting, unless it already is.
    fn mark_woken(&self) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            LAST_WOKEN.set(self.address());
            self.class.add_waiting();
        }
    }

    /// Records that the runtime has taken the task out of its queue.
    fn on_dequeued(&self) {
        if LAST_WOKEN.get() == self.address() {
            LAST_WOKEN.set(0);
        }
    }

    /// Records that the task is being polled, so that the next wakeup counts it as waiting again.
    fn on_poll(&self, runtime_waker: &Waker) {
        let _stored_waker = self.runtime_waker.get_or_init(|| runtime_waker.clone());
        self.stop_waiting(false);
    }

    /// Stops counting the task as waiting. With `ignore_later_wakeups`, no later wakeup counts it again.
    fn stop_waiting(&self, ignore_later_wakeups: bool) {
        if self.is_woken.swap(ignore_later_wakeups, Ordering::AcqRel) {
            self.class.remove_waiting();
        }
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

impl Wake for WakeTracker {
    fn wake(self: Arc<WakeTracker>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<WakeTracker>) {
        self.mark_woken();
        if let Some(task) = self.runtime_waker.get() {
            task.wake_by_ref();
        }
    }
}

impl Drop for ScheduleState {
    /// Stops counting the task as waiting, but leaves `is_woken` set, so that a later wakeup does not count it again.
    fn drop(&mut self) {
        self.tracker.stop_waiting(true);
    }
}

impl<F: Future + Unpin> Future for FairTask<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let FairTask { task, schedule: ScheduleState { tracker, waker, poll_count_at_deferral, urgent_deferrals } } =
            &mut *self;
        tracker.on_dequeued();
        let Some(share) = tracker.class.share() else {
            tracker.on_poll(context.waker());
            return poll_task(task, waker);
        };
        // If there is only one share, its tasks are not charged, and give way only to urgent ones.
        let has_competitors = !share.is_alone();
        let started_at = monotonic_nanos();
        let poll_count = POLL_COUNT.get();
        // A deferral lets the tasks of other shares go first. If no task has run on this thread since this task was
        // deferred, those tasks are queued on another thread. Deferring again would only leave this thread without
        // useful work.
        let deferral_was_useless = *poll_count_at_deferral == Some(poll_count);
        let yields_to_urgent = *urgent_deferrals < URGENT_DEFERRALS_MAX && share.is_urgent_task_waiting();
        if !deferral_was_useless && (yields_to_urgent || has_competitors && !share.try_admit_task(started_at)) {
            *urgent_deferrals += u32::from(yields_to_urgent);
            *poll_count_at_deferral = Some(poll_count);
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        *poll_count_at_deferral = None;
        *urgent_deferrals = 0;
        POLL_COUNT.set(poll_count + 1);
        tracker.on_poll(context.waker());
        let polled = poll_task(task, waker);
        let nanos = monotonic_nanos().saturating_sub(started_at);
        share.usage.record_poll(nanos);
        if has_competitors {
            share.record_poll(started_at, nanos);
        }
        polled
    }
}

/// Returns the nanoseconds since the first call. A simulation pauses tokio's clock, so that its polls take no time and
/// their order does not depend on the machine.
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
pub(super) fn monotonic_nanos() -> u64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let elapsed = tokio::time::Instant::now().into_std().saturating_duration_since(*ORIGIN);
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;
    use std::sync::mpsc;

    use super::super::{TaskKind, Tasks};
    use super::*;

    /// Two shares compete for one thread. One has weight 1 and 40 busy tasks, the other weight 4 and 4 busy tasks.
    #[tokio::test]
    async fn busy_tasks_share_a_thread_by_weight() {
        let (tasks, owner) = (Tasks::new(), Arc::from("test"));
        let counts = [(1, 40), (4, 4)].map(|(weight, task_count)| {
            let (share, count) = (tasks.with_cpu_share(weight), Arc::new(AtomicU64::new(0)));
            for _ in 0..task_count {
                let (tasks, count) = (share.clone(), Arc::clone(&count));
                drop(share.spawn(TaskKind::Load, &owner, async move {
                    while !tasks.is_cancelled() {
                        std::hint::black_box((0..4_000_u64).fold(1, |sum, number| sum ^ std::hint::black_box(number)));
                        count.fetch_add(1, Ordering::Relaxed);
                        requeue().await;
                    }
                }));
            }
            count
        });
        let [low_weight_polls, high_weight_polls] = counts;
        while high_weight_polls.load(Ordering::Relaxed) < 2_000 {
            requeue().await;
        }
        let percent = 100 * low_weight_polls.load(Ordering::Relaxed) / high_weight_polls.load(Ordering::Relaxed);
        assert!((15..50).contains(&percent), "the low weight got {percent}% as many polls, expected about 25%");
        tasks.cancel();
        tasks.ended().await;
    }

    const BROKERS: u64 = 200;

    /// Returns how often busy brokers run while a task of `tasks` passes through the run queue `hops` times.
    async fn broker_polls_during(tasks: Tasks, hops: u64) -> u64 {
        let (owner, polls) = (Arc::from("test"), Arc::new(AtomicU64::new(0)));
        for _ in 0..BROKERS {
            let (broker, polls) = (tasks.with_cpu_share(1), Arc::clone(&polls));
            drop(broker.clone().spawn(TaskKind::Load, &owner, async move {
                while !broker.is_cancelled() {
                    polls.fetch_add(1, Ordering::Relaxed);
                    requeue().await;
                }
            }));
        }
        let task = tasks.spawn(TaskKind::RaftPeers, &owner, async move {
            for _ in 1..hops {
                requeue().await;
            }
            polls.load(Ordering::Relaxed)
        });
        let polls = task.await.unwrap().unwrap();
        tasks.cancel();
        tasks.ended().await;
        polls
    }

    #[tokio::test(start_paused = true)]
    async fn an_urgent_task_overtakes_busy_brokers() {
        assert_eq!(broker_polls_during(Tasks::new(), 12).await, 12 * BROKERS);
        let polls = broker_polls_during(Tasks::new().urgent(), 12).await;
        assert!(polls <= 12, "{polls}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_urgent_task_does_not_starve_the_brokers() {
        let polls = broker_polls_during(Tasks::new().urgent(), 3 * u64::from(URGENT_DEFERRALS_MAX + 1)).await;
        assert!(polls >= 3 * BROKERS, "{polls}");
    }

    /// Moves the calling task to the end of the run queue.
    async fn requeue() {
        let mut has_yielded = false;
        std::future::poll_fn(|context| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Before disk I/O, a thread empties its LIFO slot, which wakes a second thread. `run_disk_io_at_low_load` saves
    /// that wakeup if the slot is already empty, so it needs to know whether the slot is occupied.
    #[tokio::test]
    async fn lifo_slot_occupancy_is_tracked() {
        for tasks in [Tasks::new(), Tasks::new().with_cpu_share(1)] {
            let (owner, (wake, woken)) = (Arc::from("test"), tokio::sync::oneshot::channel::<()>());
            let task = tasks.spawn(TaskKind::Load, &owner, woken);
            assert!(is_lifo_slot_occupied(), "the task was just spawned");
            requeue().await;
            assert!(!is_lifo_slot_occupied(), "the task is pending");
            wake.send(()).unwrap();
            assert!(is_lifo_slot_occupied(), "the task was woken");
            task.await.unwrap().unwrap().unwrap();
            assert!(!is_lifo_slot_occupied(), "the task has finished");
        }
    }

    #[tokio::test]
    async fn finished_task_is_not_counted_as_waiting() {
        let (tasks, owner) = (Tasks::new().with_cpu_share(1), Arc::from("test"));
        let (waker_sender, waker) = mpsc::channel();
        let task = tasks.spawn(
            TaskKind::Load,
            &owner,
            std::future::poll_fn(move |context| {
                waker_sender.send(context.waker().clone()).unwrap();
                Poll::Ready(())
            }),
        );
        let share = tasks.class.share().unwrap();
        assert!(share.has_waiting(), "a new task counts as waiting");
        task.await.unwrap().unwrap();
        waker.recv().unwrap().wake();
        assert!(!share.has_waiting(), "a stale waker must not count the task as waiting");
    }

    #[tokio::test]
    async fn no_task_out_of_budget_is_forgotten() {
        #[derive(Default)]
        struct WakeCount(AtomicU64);
        impl Wake for WakeCount {
            fn wake(self: Arc<WakeCount>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        while tokio::task::coop::has_budget_remaining() {
            tokio::task::coop::consume_budget().await;
        }
        let count = Arc::new(WakeCount::default());
        let waker = Waker::from(Arc::clone(&count));
        for _ in 0..1_000 {
            assert!(poll_task(&mut std::future::pending::<()>(), &waker).is_pending());
            assert!(OUT_OF_BUDGET.with_borrow(VecDeque::len) <= OUT_OF_BUDGET_MAX);
        }
        wake_out_of_budget_tasks();
        assert_eq!(count.0.load(Ordering::Relaxed), 1_000);
    }
}
