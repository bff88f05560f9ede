//! The queue in which connections wait before they receive a large request, so that producers of large messages are
//! slowed down instead of rejected.
//!
//! Connections are served in order of arrival. If the first one finds no memory for a long time, the broker is stalled
//! rather than busy. Requests then stop waiting and take their chance with admission control, whose rejection makes
//! their producers try another broker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

/// How often the first connection checks for memory that other brokers or closed connections have released.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct LargeRequestQueue {
    /// How long the first connection waits before the broker counts as stalled.
    stall_timeout: Duration,
    /// Whether the broker is stalled. The first connection holds this lock, which is granted in order of arrival.
    is_stalled: Mutex<bool>,
    /// Whether a connection may be waiting for `released`.
    has_waiter: AtomicBool,
    released: Notify,
}

impl LargeRequestQueue {
    pub(super) fn new(stall_timeout: Duration) -> LargeRequestQueue {
        let (is_stalled, has_waiter, released) = Default::default();
        LargeRequestQueue { stall_timeout, is_stalled, has_waiter, released }
    }

    /// Waits until the caller is first in the queue and `try_reserve` succeeds. Returns `None` if the broker is stalled.
    pub(super) async fn wait<T>(&self, mut try_reserve: impl FnMut() -> Option<T>) -> Option<T> {
        let mut is_stalled = self.is_stalled.lock().await;
        let mut reserved = try_reserve();
        if reserved.is_none() && !*is_stalled {
            let retry = async {
                loop {
                    self.has_waiter.store(true, Ordering::Relaxed);
                    let _elapsed = timeout(RECHECK_INTERVAL, self.released.notified()).await;
                    if let Some(reserved) = try_reserve() {
                        return reserved;
                    }
                }
            };
            reserved = timeout(self.stall_timeout, retry).await.ok();
        }
        *is_stalled = reserved.is_none();
        reserved
    }

    /// Wakes the first connection after a request has released its memory. A wakeup that is missed only delays it until
    /// its next check.
    pub(super) fn notify_released(&self) {
        if self.has_waiter.load(Ordering::Relaxed) && self.has_waiter.swap(false, Ordering::Relaxed) {
            self.released.notify_one();
        }
    }
}
