//! The spare worker thread, which runs tasks only while a disk hangs (`hung_disk.rs`).
//!
//! The runtime has one more worker than `serverWorkerThreads`. A watchdog task blocks that worker on purpose, so the
//! runtime considers it busy and never wakes it. When a commit log append hangs, the watchdog returns the thread to the
//! runtime.
//!
//! Invariant: the blocked thread holds no other task, and another worker has taken over sockets and timers
//! ([`try_hand_over_tasks`]). Tokio keeps a task that has yielded in a list from which other workers cannot steal, so
//! the hand-over could miss it. Server code therefore never calls `yield_now`. It also wraps every future that has its
//! own waker in tokio's `unconstrained`, because tokio puts such a future's wakeup in the same list when the task's
//! cooperative budget runs out.

#![expect(clippy::disallowed_methods, reason = "these tasks have no owner and end with the runtime")]

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;

use super::fair_task::wake_out_of_budget_tasks;
use super::hung_disk::{CHECK_INTERVAL, DiskWatchdog, flush_lifo_slot};

/// How long the other workers may take to steal the tasks of the thread that is about to block.
const HAND_OVER_MILLIS: usize = 10;

/// Starts the watchdog on the caller's runtime.
pub(super) fn start(watchdog: Arc<DiskWatchdog>) {
    // A runtime that shuts down drops its tasks and then joins its threads. Dropping this task disconnects the
    // channel, which releases the blocked thread.
    let (alive, shutdown) = crossbeam_channel::bounded::<Infallible>(0);
    tokio::spawn(async move {
        let _alive = alive;
        std::future::pending::<()>().await;
    });
    watchdog.enable();
    tokio::spawn(async move {
        loop {
            while !try_hand_over_tasks() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            while !watchdog.refresh_hang_state() {
                if shutdown.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Disconnected) {
                    return;
                }
            }
            watchdog.wait_until_recovered().await;
        }
    });
}

/// Offers this thread's tasks to the other workers, and returns whether they have stolen all of them, so that the
/// caller may block the thread. Workers steal the oldest task first, so an empty task spawned last serves as the
/// marker. The worker that is woken to steal polls sockets and timers from then on.
fn try_hand_over_tasks() -> bool {
    wake_out_of_budget_tasks();
    let last = tokio::spawn(async {});
    flush_lifo_slot();
    (0..HAND_OVER_MILLIS).any(|_| {
        std::thread::sleep(Duration::from_millis(1));
        last.is_finished()
    })
}
