//! Completion signal for a load that ends after a number of messages instead of a duration.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Signals when the last worker has finished its share. It never fires for a load that is limited only by time.
#[derive(Debug)]
pub(super) struct Completion {
    remaining_workers: AtomicUsize,
    notify: Notify,
}

impl Completion {
    pub(super) fn new(workers: usize) -> Completion {
        Completion { remaining_workers: AtomicUsize::new(workers), notify: Notify::new() }
    }

    /// Marks one worker as finished. Each worker must call this at most once.
    pub(super) fn worker_done(&self) {
        if self.remaining_workers.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.notify.notify_one();
        }
    }

    /// Waits until all workers have finished. Only one caller is woken, and only once.
    pub(super) async fn wait(&self) {
        self.notify.notified().await;
    }
}
