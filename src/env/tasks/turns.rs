//! Tasks that ask before they run.
//!
//! ```text
//! woken: counted as waiting ─> polled: may it run? ── yes ─> runs, its share is charged for the time
//!                                ^                └ no ─> to the end of the queue ─┐
//!                                └─────────────────────────────────────────────────┘
//! ```
//!
//! Every task is known by its alarm, so a thread also knows whether it keeps a task that was woken and has not run ([`keeps_a_task`]).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Instant;

use super::fair::Share;

/// A task that runs when it is its share's turn; one that is nobody's always runs.
pub(super) struct InTurn<F> {
    task: F,
    turns: Turns,
}

impl<F> InTurn<F> {
    pub(super) fn new(task: F, share: Option<Arc<Share>>) -> InTurn<F> {
        InTurn { task, turns: Turns::new(share) }
    }
}

struct Turns {
    alarm: Arc<Alarm>,
    /// The alarm, as the task knows it.
    waker: Waker,
    /// How many tasks its thread had run when it was put off.
    put_off: Option<u64>,
}

thread_local! {
    /// Tasks that this thread has run, of all shares.
    static RAN: Cell<u64> = const { Cell::new(0) };
    /// The alarm of the task that this thread has woken last, while that has not run; else 0.
    static LAST_WOKEN: Cell<usize> = const { Cell::new(0) };
    /// Tasks that have used up the runtime's budget here. It keeps them where no other thread finds them, until this one looks at the sockets.
    static SPENT: RefCell<VecDeque<Waker>> = const { RefCell::new(VecDeque::new()) };
}

/// It does so after 61 tasks at the latest, each of which may bring three more.
const SPENT_MAX: usize = 256;

/// Wakes those, for a thread that may not come back soon. Most have run since, and are woken in vain.
pub(super) fn wake_spent() {
    while let Some(task) = SPENT.with_borrow_mut(VecDeque::pop_front) {
        task.wake();
    }
}

fn run<F: Future + Unpin>(task: &mut F, waker: &Waker) -> Poll<F::Output> {
    let polled = Pin::new(task).poll(&mut Context::from_waker(waker));
    if polled.is_pending() && !tokio::task::coop::has_budget_remaining() {
        SPENT.with_borrow_mut(|spent| {
            spent.truncate(SPENT_MAX);
            spent.push_front(waker.clone());
        });
    }
    polled
}

/// Whether this thread keeps a task for itself. The runtime puts the task that was woken last where no other thread finds it. A wrong yes is
/// harmless: the task may have got to another thread since.
pub(super) fn keeps_a_task() -> bool {
    LAST_WOKEN.get() != 0
}

/// The task that this thread kept is where others find it.
pub(super) fn keeps_no_task() {
    LAST_WOKEN.set(0);
}

/// Counts a task among those that wait, from the first time it is woken until it runs.
struct Alarm {
    share: Option<Arc<Share>>,
    /// It is counted.
    rang: AtomicBool,
    /// The runtime's own waker, which stays the same while the task lives.
    task: OnceLock<Waker>,
}

impl Turns {
    /// A new task waits for its first turn.
    fn new(share: Option<Arc<Share>>) -> Turns {
        let alarm = Arc::new(Alarm { share, rang: AtomicBool::new(false), task: OnceLock::new() });
        alarm.ring();
        Turns { waker: Arc::clone(&alarm).into(), alarm, put_off: None }
    }
}

impl Alarm {
    /// The task waits for its turn, if it did not before.
    fn ring(&self) {
        if !self.rang.swap(true, Ordering::AcqRel) {
            LAST_WOKEN.set(self.address());
            if let Some(share) = &self.share {
                share.waits();
            }
        }
    }

    /// The runtime has taken the task out of its queue.
    fn is_taken(&self) {
        if LAST_WOKEN.get() == self.address() {
            LAST_WOKEN.set(0);
        }
    }

    /// The task runs now; from here on it can be woken again.
    fn runs(&self, task: &Waker) {
        let _same = self.task.get_or_init(|| task.clone());
        self.waits_no_more(false);
    }

    fn waits_no_more(&self, stays_rung: bool) {
        if self.rang.swap(stays_rung, Ordering::AcqRel)
            && let Some(share) = &self.share
        {
            share.waits_no_more();
        }
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Alarm>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Alarm>) {
        self.ring();
        if let Some(task) = self.task.get() {
            task.wake_by_ref();
        }
    }
}

impl Drop for Turns {
    /// The alarm stays rung: who wakes a task that has ended counts nothing.
    fn drop(&mut self) {
        self.alarm.waits_no_more(true);
    }
}

impl<F: Future + Unpin> Future for InTurn<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let InTurn { task, turns: Turns { alarm, waker, put_off } } = &mut *self;
        alarm.is_taken();
        let Some(share) = &alarm.share else {
            alarm.runs(context.waker());
            return run(task, waker);
        };
        let (began, ran) = ((!share.is_alone()).then(nanos), RAN.get());
        // When nothing else ran since it was put off, whoever waits is in the queue of another thread, and this one would stand still.
        let in_vain = *put_off == Some(ran);
        if began.is_some_and(|now| !in_vain && !share.may_run(now)) {
            *put_off = Some(ran);
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        *put_off = None;
        RAN.set(ran + 1);
        alarm.runs(context.waker());
        let polled = run(task, waker);
        if let Some(began) = began {
            share.ran(nanos().saturating_sub(began));
        }
        polled
    }
}

/// Nanoseconds since the first question.
#[expect(clippy::disallowed_methods, reason = "what tasks take, which the simulator does not ask")]
pub(super) fn nanos() -> u64 {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(BEGAN.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;
    use std::sync::mpsc;

    use super::super::{TaskKind, Tasks};
    use super::*;

    /// Forty tasks run without end on one thread, and beside them four of a share with four times the weight.
    #[tokio::test]
    async fn busy_tasks_share_a_thread_by_weight() {
        let (tasks, owner) = (Tasks::new(), Arc::from("test"));
        let counts = [(1, 40), (4, 4)].map(|(weight, number)| {
            let (share, count) = (tasks.of_share(weight), Arc::new(AtomicU64::new(0)));
            for _ in 0..number {
                let (tasks, count) = (share.clone(), Arc::clone(&count));
                drop(share.spawn(TaskKind::Load, &owner, async move {
                    while !tasks.is_cancelled() {
                        std::hint::black_box((0..4_000_u64).fold(1, |sum, number| sum ^ std::hint::black_box(number)));
                        count.fetch_add(1, Ordering::Relaxed);
                        to_the_end_of_the_queue().await;
                    }
                }));
            }
            count
        });
        let [light, heavy] = counts;
        while heavy.load(Ordering::Relaxed) < 2_000 {
            to_the_end_of_the_queue().await;
        }
        let per_hundred = 100 * light.load(Ordering::Relaxed) / heavy.load(Ordering::Relaxed);
        assert!((15..50).contains(&per_hundred), "{per_hundred}, not about 25");
        tasks.cancel();
        tasks.ended().await;
    }

    async fn to_the_end_of_the_queue() {
        let mut done = false;
        std::future::poll_fn(|context| {
            if std::mem::replace(&mut done, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Whoever waits for a disk hands a task on only then: handing one on wakes a second thread.
    #[tokio::test]
    async fn a_thread_knows_whether_it_keeps_a_woken_task() {
        for tasks in [Tasks::new(), Tasks::new().of_share(1)] {
            let (owner, (wake, woken)) = (Arc::from("test"), tokio::sync::oneshot::channel::<()>());
            let task = tasks.spawn(TaskKind::Load, &owner, woken);
            assert!(keeps_a_task(), "it has just begun");
            to_the_end_of_the_queue().await;
            assert!(!keeps_a_task(), "it waits");
            wake.send(()).unwrap();
            assert!(keeps_a_task(), "it was woken");
            task.await.unwrap().unwrap().unwrap();
            assert!(!keeps_a_task(), "it has ended");
        }
    }

    #[tokio::test]
    async fn a_task_that_has_ended_waits_for_nothing() {
        let (tasks, owner) = (Tasks::new().of_share(1), Arc::from("test"));
        let (left, waker) = mpsc::channel();
        let task = tasks.spawn(
            TaskKind::Load,
            &owner,
            std::future::poll_fn(move |context| {
                left.send(context.waker().clone()).unwrap();
                Poll::Ready(())
            }),
        );
        let share = tasks.share.clone().unwrap();
        assert!(share.has_waiting(), "from its start");
        task.await.unwrap().unwrap();
        waker.recv().unwrap().wake();
        assert!(!share.has_waiting(), "a waker that was left behind");
    }
}
