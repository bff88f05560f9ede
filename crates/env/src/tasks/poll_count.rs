//! Counts how often tasks run, which tokio's stable metrics do not report. The cost tests bound this count.

use std::cell::Cell;

use super::Tasks;

thread_local! {
    static POLLS: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn record_poll() {
    POLLS.set(POLLS.get() + 1);
}

impl Tasks {
    /// Returns how often the calling thread has polled a task of any group.
    #[must_use]
    pub fn polls_on_this_thread() -> u64 {
        POLLS.get()
    }
}
