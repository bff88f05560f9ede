//! Completion signal for a benchmark load that ends after a number of messages instead of a duration.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Signals when the last part of a load is finished. A part is a producer's connection or a consumer's queue. The
/// signal never fires for a load that is limited only by time.
#[derive(Debug)]
pub(super) struct Completion {
    remaining_parts: AtomicUsize,
    notify: Notify,
}

impl Completion {
    pub(super) fn new(parts: usize) -> Completion {
        Completion { remaining_parts: AtomicUsize::new(parts), notify: Notify::new() }
    }

    /// Marks one part as finished. It must be called at most once for each part.
    pub(super) fn count_down(&self) {
        if self.remaining_parts.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.notify.notify_one();
        }
    }

    /// Waits until all parts are finished. Only one caller is woken, and only once.
    pub(super) async fn wait(&self) {
        self.notify.notified().await;
    }
}
