//! The end of a load that is counted instead of timed.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Told when the last lane has done its share. Loads that only time ends never finish.
#[derive(Debug)]
pub(super) struct Completion {
    remaining_workers: AtomicUsize,
    notify: Notify,
}

impl Completion {
    /// So many lanes have work.
    pub(super) fn new(workers: usize) -> Completion {
        Completion { remaining_workers: AtomicUsize::new(workers), notify: Notify::new() }
    }

    /// Of one lane, once.
    pub(super) fn worker_done(&self) {
        if self.remaining_workers.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.notify.notify_one();
        }
    }

    /// Returns when all lanes are done; to one waiter, once.
    pub(super) async fn wait(&self) {
        self.notify.notified().await;
    }
}
