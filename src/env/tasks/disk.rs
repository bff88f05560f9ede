//! Protection against a hung disk.
//!
//! Appends run on the runtime's worker threads, because they normally take microseconds, which is less than a hop to
//! the I/O pool. A spare worker (`reserve.rs`) checks ten times a second whether an append has hung. If one has, the
//! spare worker starts running tasks, and further appends use `block_in_place`. A hung disk therefore stalls its own
//! brokers, and the others for a fifth of a second at most, however many threads it blocks.
//!
//! Two simpler designs cost up to a quarter more CPU: `block_in_place` whenever half of the workers append, and a third
//! active worker on two cores.
//!
//! [`give_up_last_woken`] relies on how tokio's LIFO slot works. The tests of this file fail if an upgrade changes that.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::turns::{keeps_a_task, keeps_no_task, nanos, wake_spent};

/// How often the spare worker checks for a hung append.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// An append that takes longer may never come back.
const HANGS_AFTER_NANOS: u64 = 50_000_000;
/// Looks after which somebody should know: on a busy machine an append may just wait for a processor.
const TOLD_AFTER: usize = 20;

/// Work under way that a disk may hold up.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// When each began.
    began: Mutex<Vec<u64>>,
    /// Some of it hangs, or nobody looks whether it does.
    hangs: AtomicBool,
    /// There is a thread in reserve.
    is_prepared: AtomicBool,
}

impl Waiting {
    /// Runs `work` on this thread. Other threads may take all its tasks meanwhile; with `hands_on` one is woken even if there are none.
    pub(super) fn run<T>(&self, hands_on: bool, work: impl FnOnce() -> T) -> T {
        let began = nanos();
        self.began().push(began);
        let _here = Here { waiting: self, began };
        if self.hangs.load(Ordering::Relaxed) {
            return tokio::task::block_in_place(work);
        }
        if self.is_prepared.load(Ordering::Relaxed) {
            wake_spent();
            if hands_on || keeps_a_task() {
                give_up_last_woken();
            }
        }
        work()
    }

    /// A thread is about to be kept in reserve.
    pub(super) fn prepare(&self) {
        self.is_prepared.store(true, Ordering::Relaxed);
        self.hangs.store(true, Ordering::Relaxed);
    }

    /// Waits while something hangs.
    pub(super) async fn moved_on(&self) {
        let mut looks = 0;
        while self.is_any_late() {
            looks += 1;
            if looks == TOLD_AFTER {
                tracing::warn!(
                    "a disk hangs: an append has not come back; a thread in reserve serves the others meanwhile"
                );
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        if looks >= TOLD_AFTER {
            tracing::info!("no disk hangs any more");
        }
    }

    /// Whether something hangs. If not, the caller has to look again soon, from a thread that runs no other task.
    pub(super) fn look(&self) -> bool {
        let hangs = self.is_any_late();
        self.hangs.store(hangs, Ordering::Relaxed);
        hangs
    }

    fn is_any_late(&self) -> bool {
        let now = nanos();
        self.began().iter().any(|began| now.saturating_sub(*began) > HANGS_AFTER_NANOS)
    }

    fn began(&self) -> MutexGuard<'_, Vec<u64>> {
        self.began.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The runtime keeps the task that was woken last for the thread that woke it, where no other thread finds it; it may be one that all brokers
/// share. An empty task takes its place, and the runtime wakes a second thread for the two.
#[expect(clippy::disallowed_methods, reason = "it does nothing and is nobody's")]
pub(super) fn give_up_last_woken() {
    drop(tokio::spawn(async {}));
    keeps_no_task();
}

/// Work that is under way until this is dropped, however it ends.
struct Here<'a> {
    waiting: &'a Waiting,
    began: u64,
}

impl Drop for Here<'_> {
    fn drop(&mut self) {
        let mut under_way = self.waiting.began();
        // Another one of the same nanosecond is as good.
        if let Some(place) = under_way.iter().position(|began| *began == self.began) {
            under_way.swap_remove(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier, mpsc};

    use super::super::{TaskKind, Tasks};
    use super::*;

    /// Never a measure of speed.
    const PATIENCE: Duration = Duration::from_secs(60);

    async fn keep_reserve(tasks: &Tasks) {
        tasks.keep_reserve();
        while tasks.waiting.hangs.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Three times as many disks hang as threads run tasks.
    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn disks_that_hang_leave_threads_to_others() {
        const DISKS: usize = 6;
        let (tasks, owner) = (Tasks::new(), Arc::from("test"));
        keep_reserve(&tasks).await;
        let (hangs, hanging) = mpsc::channel();
        let move_on = Arc::new(Barrier::new(DISKS + 1));
        for _ in 0..DISKS {
            let (own, hangs, move_on) = (tasks.clone(), hangs.clone(), Arc::clone(&move_on));
            let append = move || {
                hangs.send(()).unwrap();
                move_on.wait();
            };
            drop(tasks.spawn(TaskKind::Load, &owner, async move { own.wait_for_disk(append) }));
        }
        (0..DISKS).for_each(|_| hanging.recv().unwrap());
        assert_eq!(tasks.spawn(TaskKind::Load, &owner, async { "runs" }).await.unwrap(), Ok("runs"));
        move_on.wait();
        tasks.cancel();
        tasks.ended().await;
        assert!(tasks.waiting.began().is_empty());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn who_was_woken_right_before_does_not_wait_too() {
        let (tasks, owner) = (Tasks::new(), Arc::from("test"));
        keep_reserve(&tasks).await;
        for round in 0..20 {
            let (wake, woken) = tokio::sync::oneshot::channel();
            let (news, heard) = mpsc::channel();
            drop(tasks.spawn(TaskKind::Load, &owner, async move {
                news.send("waits").unwrap();
                woken.await.unwrap();
                news.send("runs").unwrap();
            }));
            assert_eq!(heard.recv(), Ok("waits"));
            let own = tasks.clone();
            let hangs = tasks.spawn(TaskKind::Load, &owner, async move {
                wake.send(()).unwrap();
                let wait = || heard.recv_timeout(PATIENCE);
                if round % 2 == 0 { own.wait_for_disk(wait) } else { own.wait_for_disk_quietly(wait) }
            });
            assert_eq!(hangs.await.unwrap(), Ok(Ok("runs")));
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn who_has_used_up_its_budget_right_before_does_not_wait_too() {
        let (tasks, owner) = (Tasks::new(), Arc::from("test"));
        keep_reserve(&tasks).await;
        let own = tasks.clone();
        let busy = tasks.spawn(TaskKind::Load, &Arc::clone(&owner), async move {
            let ((news, heard), disk) = (mpsc::channel(), own.clone());
            let append = async move { disk.wait_for_disk_quietly(move || heard.recv_timeout(PATIENCE)) };
            let hangs = own.spawn(TaskKind::Load, &owner, append);
            for _ in 0..1_000 {
                tokio::task::coop::consume_budget().await;
            }
            news.send("runs").unwrap();
            hangs.await.unwrap().unwrap()
        });
        assert_eq!(busy.await.unwrap(), Ok(Ok("runs")));
    }
}
