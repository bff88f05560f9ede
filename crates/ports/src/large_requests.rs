//! The queue in which connections wait to reserve memory before they read a large request, so that producers of large
//! messages are slowed down instead of rejected.
//!
//! Connections are served in order of arrival. If they wait too long and no large request is admitted, the broker is
//! stalled rather than busy. Connections then stop waiting and read their requests without a reservation. If admission
//! control rejects such a request, its producer tries another broker.
//!
//! Only the admission of a request counts as progress. A reservation does not, because any peer can get one by sending
//! just the length of a frame.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::{Sleep, sleep, timeout};

/// How often the connection at the head of the queue checks for memory that other brokers or closed connections have
/// released.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct LargeRequestQueue {
    /// How long connections wait without progress before the broker counts as stalled.
    stall_timeout: Duration,
    /// The timer for `stall_timeout`. It starts when a connection has to wait, and progress resets it.
    ///
    /// The mutex also serves as the queue: tokio grants it in order of arrival, so the connection that holds it is at
    /// the head of the queue.
    stall_timer: Mutex<Option<Pin<Box<Sleep>>>>,
    /// Whether a request with a reservation has been admitted since `stall_timer` was last cleared.
    has_progressed: AtomicBool,
    /// Whether a connection may be waiting for `memory_released`.
    has_waiter: AtomicBool,
    memory_released: Notify,
}

impl LargeRequestQueue {
    pub(super) fn new(stall_timeout: Duration) -> LargeRequestQueue {
        let (stall_timer, has_progressed, has_waiter, memory_released) = Default::default();
        LargeRequestQueue { stall_timeout, stall_timer, has_progressed, has_waiter, memory_released }
    }

    /// Waits until the caller is first in the queue and `try_reserve` succeeds. Returns `None` if the broker is
    /// stalled.
    pub(super) async fn wait<T>(&self, mut try_reserve: impl FnMut() -> Option<T>) -> Option<T> {
        let mut stall_timer = self.stall_timer.lock().await;
        loop {
            if let Some(reserved) = try_reserve() {
                return Some(reserved);
            }
            if self.has_progressed.swap(false, Ordering::Relaxed) {
                *stall_timer = None;
            }
            let stalled = stall_timer.get_or_insert_with(|| Box::pin(sleep(self.stall_timeout)));
            self.has_waiter.store(true, Ordering::Relaxed);
            tokio::select! {
                biased;
                () = stalled.as_mut() => return try_reserve(),
                _ = timeout(RECHECK_INTERVAL, self.memory_released.notified()) => {}
            }
        }
    }

    /// Records that a request with a reservation has passed access control and has been admitted.
    pub(super) fn record_progress(&self) {
        self.has_progressed.store(true, Ordering::Relaxed);
    }

    /// Wakes the connection at the head of the queue after a request has released its memory. A wakeup that is missed
    /// only delays that connection until its next check.
    pub(super) fn notify_released(&self) {
        if self.has_waiter.load(Ordering::Relaxed) && self.has_waiter.swap(false, Ordering::Relaxed) {
            self.memory_released.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_admitted_requests_postpone_a_stall() {
        let queue = LargeRequestQueue::new(RECHECK_INTERVAL * 100);
        // Each reservation becomes available after 60 % of the stall timeout. Without progress, the timer keeps running
        // across reservations, so it expires during the second one.
        let reserve = || {
            let mut checks = 0..60;
            queue.wait(move || checks.next().is_none().then_some(()))
        };
        assert_eq!([reserve().await, reserve().await, reserve().await], [Some(()), None, None]);
        assert_eq!(queue.wait(|| Some(())).await, Some(()), "free memory is reserved even during a stall");
        for _ in 0..3 {
            queue.record_progress();
            assert_eq!(reserve().await, Some(()));
        }
    }
}
