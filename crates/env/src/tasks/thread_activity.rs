//! What a simulation of whole containers must know about the tasks on its thread, and tokio's stable metrics do not report:
//! how often they have run, and whether one waits for another thread. The cost tests also bound the first count.

use std::cell::Cell;
use std::sync::Arc;

use super::Tasks;

thread_local! {
    static POLLS: Cell<u64> = const { Cell::new(0) };
    /// Each [`ThreadWait`] that has begun on this thread holds a clone.
    static THREAD_WAITS: Arc<()> = Arc::default();
}

pub(super) fn record_poll() {
    POLLS.set(POLLS.get() + 1);
}

/// Held by a task while it waits for a thread outside the runtime and the I/O pool.
pub(crate) struct ThreadWait {
    _count: Arc<()>,
}

impl ThreadWait {
    pub(crate) fn begin() -> ThreadWait {
        ThreadWait { _count: THREAD_WAITS.with(Arc::clone) }
    }
}

impl Tasks {
    /// Returns how often the calling thread has polled a task of any group.
    #[must_use]
    pub fn polls_on_this_thread() -> u64 {
        POLLS.get()
    }

    /// Returns whether a task of the calling thread waits for a long computation, an archive or a name lookup. Simulated
    /// time must not run ahead of such work.
    #[must_use]
    pub fn waits_for_another_thread() -> bool {
        THREAD_WAITS.with(Arc::strong_count) > 1
    }
}
