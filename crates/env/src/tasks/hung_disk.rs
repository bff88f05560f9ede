//! Protection against a hung disk.
//!
//! Commit log appends run on the runtime's worker threads, because they normally take microseconds, which is faster
//! than a handoff to the I/O pool. A spare worker (`spare_worker.rs`), which is an extra runtime thread that normally
//! runs no tasks, checks ten times a second whether an append has hung. If one has, the spare worker starts running
//! tasks, and further appends use tokio's `block_in_place`, which first hands the worker's tasks to another thread. A
//! hung disk therefore stalls the brokers on other disks for at most a fifth of a second, no matter how many threads it
//! blocks.
//!
//! Two simpler designs were rejected because they cost up to a quarter more CPU: using `block_in_place` whenever half
//! of the workers are appending, and letting the extra worker run tasks all the time (three workers on two cores).
//!
//! [`flush_lifo_slot`] relies on the behaviour of tokio's LIFO slot, in which each worker keeps the task that it woke
//! last. The tests in this file fail if a tokio upgrade changes that behaviour.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::fair_task::{is_lifo_slot_occupied, mark_lifo_slot_empty, monotonic_nanos, wake_out_of_budget_tasks};

/// How often the spare worker checks for a hung append.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// An append that takes longer than this is treated as hung.
const HANG_THRESHOLD_NANOS: u64 = 50_000_000;
/// Number of consecutive checks that must find a hung append before a warning is logged. The delay avoids false alarms
/// on a busy machine, where a slow append may only be waiting for a CPU.
const WARN_AFTER_CHECKS: usize = 20;

/// Tracks the disk I/O in progress on worker threads, to detect a hung disk.
#[derive(Debug, Default)]
pub(super) struct DiskWatchdog {
    /// The start time of each operation in progress, in monotonic nanoseconds.
    start_times: Mutex<Vec<u64>>,
    /// Whether disk I/O must use `block_in_place`, because an operation is hung or the spare worker is not monitoring
    /// yet.
    needs_block_in_place: AtomicBool,
    /// Whether a spare worker has been started.
    has_spare_worker: AtomicBool,
}

impl DiskWatchdog {
    /// Runs `work` on this thread, after making the thread's other tasks available for stealing. With
    /// `always_wake_worker`, another worker is always woken to steal them. Otherwise one is woken only if a task waits
    /// in this thread's LIFO slot.
    pub(super) fn run<T>(&self, always_wake_worker: bool, work: impl FnOnce() -> T) -> T {
        let started_at = monotonic_nanos();
        self.start_times.lock().push(started_at);
        let _guard = InFlightGuard { watchdog: self, started_at };
        if self.needs_block_in_place.load(Ordering::Relaxed) {
            return tokio::task::block_in_place(work);
        }
        if self.has_spare_worker() {
            // A task that has used up tokio's cooperative budget sleeps until this thread wakes it. Wake such tasks
            // now, because `work` may hang.
            wake_out_of_budget_tasks();
            if always_wake_worker || is_lifo_slot_occupied() {
                flush_lifo_slot();
            }
        }
        work()
    }

    /// Records that a spare worker is about to start. Disk I/O uses `block_in_place` until the worker's first check.
    pub(super) fn enable(&self) {
        self.has_spare_worker.store(true, Ordering::Relaxed);
        self.needs_block_in_place.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_spare_worker(&self) -> bool {
        self.has_spare_worker.load(Ordering::Relaxed)
    }

    /// Waits until no operation is hung.
    pub(super) async fn wait_until_recovered(&self) {
        let mut checks = 0;
        while self.is_any_operation_hung() {
            checks += 1;
            if checks == WARN_AFTER_CHECKS {
                tracing::warn!(
                    "a disk is hung: an append has not returned; a spare thread serves the other brokers meanwhile"
                );
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        if checks >= WARN_AFTER_CHECKS {
            tracing::info!("the hung disk has recovered");
        }
    }

    /// Updates `needs_block_in_place` and returns whether an operation is hung. If none is, disk I/O stops using
    /// `block_in_place`. To notice the next hang, the caller must then call this again soon, from a thread that runs no
    /// other task and so cannot be blocked by that hang.
    pub(super) fn refresh_hang_state(&self) -> bool {
        let is_hung = self.is_any_operation_hung();
        self.needs_block_in_place.store(is_hung, Ordering::Relaxed);
        is_hung
    }

    fn is_any_operation_hung(&self) -> bool {
        let now = monotonic_nanos();
        self.start_times.lock().iter().any(|started_at| now.saturating_sub(*started_at) > HANG_THRESHOLD_NANOS)
    }
}

/// Moves the task in this thread's LIFO slot to the run queue. No other thread can steal from that slot, so a hung
/// append would block that task too, and all brokers may depend on that task. To displace it, this function spawns an
/// empty task, which takes the slot. The runtime then also wakes another worker, which can steal the displaced task.
#[expect(clippy::disallowed_methods, reason = "the task is empty and has no owner")]
pub(super) fn flush_lifo_slot() {
    drop(tokio::spawn(async {}));
    mark_lifo_slot_empty();
}

/// Removes an operation from the watchdog when dropped, even after a panic.
struct InFlightGuard<'a> {
    watchdog: &'a DiskWatchdog,
    started_at: u64,
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        let mut start_times = self.watchdog.start_times.lock();
        // Entries with the same start time are interchangeable.
        if let Some(index) = start_times.iter().position(|started_at| *started_at == self.started_at) {
            start_times.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier, mpsc};

    use super::super::{TaskKind, Tasks};
    use super::*;

    /// A generous timeout that only keeps a broken test from hanging.
    const TEST_TIMEOUT: Duration = Duration::from_secs(60);

    async fn start_spare_worker(tasks: &Tasks) {
        tasks.start_spare_worker();
        while tasks.disk_watchdog.needs_block_in_place.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Six disks hang, but the runtime has only two regular workers and the spare one.
    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn hung_disks_do_not_block_other_tasks() {
        const DISKS: usize = 6;
        let (tasks, owner) = (Tasks::new(), Arc::from("test"));
        start_spare_worker(&tasks).await;
        let (hang_sender, hang_receiver) = mpsc::channel();
        let release = Arc::new(Barrier::new(DISKS + 1));
        for _ in 0..DISKS {
            let (tasks_handle, hang_sender, release) = (tasks.clone(), hang_sender.clone(), Arc::clone(&release));
            let append = move || {
                hang_sender.send(()).unwrap();
                release.wait();
            };
            drop(tasks.spawn(TaskKind::Load, &owner, async move { tasks_handle.run_disk_io(append) }));
        }
        (0..DISKS).for_each(|_| hang_receiver.recv_timeout(TEST_TIMEOUT).unwrap());
        assert_eq!(tasks.spawn(TaskKind::Load, &owner, async { "runs" }).await.unwrap(), Ok("runs"));
        release.wait();
        tasks.cancel();
        tasks.ended().await;
        assert!(tasks.disk_watchdog.start_times.lock().is_empty());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn task_in_the_lifo_slot_is_not_blocked_by_a_hung_disk() {
        let (tasks, owner) = (Tasks::new(), Arc::from("test"));
        start_spare_worker(&tasks).await;
        for round in 0..20 {
            let (wake, woken) = tokio::sync::oneshot::channel();
            let (sender, receiver) = mpsc::channel();
            drop(tasks.spawn(TaskKind::Load, &owner, async move {
                sender.send("waits").unwrap();
                woken.await.unwrap();
                sender.send("runs").unwrap();
            }));
            assert_eq!(receiver.recv_timeout(TEST_TIMEOUT), Ok("waits"));
            let tasks_handle = tasks.clone();
            let hung_task = tasks.spawn(TaskKind::Load, &owner, async move {
                wake.send(()).unwrap();
                let wait = || receiver.recv_timeout(TEST_TIMEOUT);
                if round % 2 == 0 { tasks_handle.run_disk_io(wait) } else { tasks_handle.run_disk_io_at_low_load(wait) }
            });
            assert_eq!(hung_task.await.unwrap(), Ok(Ok("runs")));
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn task_out_of_coop_budget_is_not_blocked_by_a_hung_disk() {
        let (tasks, owner) = (Tasks::new(), Arc::from("test"));
        start_spare_worker(&tasks).await;
        let tasks_handle = tasks.clone();
        let busy_task = tasks.spawn(TaskKind::Load, &Arc::clone(&owner), async move {
            let ((sender, receiver), append_tasks) = (mpsc::channel(), tasks_handle.clone());
            let append =
                async move { append_tasks.run_disk_io_at_low_load(move || receiver.recv_timeout(TEST_TIMEOUT)) };
            let hung_task = tasks_handle.spawn(TaskKind::Load, &owner, append);
            for _ in 0..1_000 {
                tokio::task::coop::consume_budget().await;
            }
            sender.send("runs").unwrap();
            hung_task.await.unwrap().unwrap()
        });
        assert_eq!(busy_task.await.unwrap(), Ok(Ok("runs")));
    }
}
