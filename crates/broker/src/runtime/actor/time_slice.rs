//! The time slice that limits how long a broker's actor occupies a thread of the shared runtime.
//!
//! The runtime does not preempt tasks, so the actor yields after a fixed number of requests, whether it handled them in
//! one turn (batch) or several. A lightly loaded broker then waits for at most one slice of each other broker. The
//! total CPU time of a broker's tasks is apportioned in `env/tasks`.

/// The maximum number of requests in one turn. At 4 microseconds per request, such a turn takes half a millisecond, yet
/// is large enough to amortize a commit log write. A limit of 512 produced turns of 7 ms.
pub(super) const TURN_REQUESTS_MAX: usize = 128;

/// Once the requests of a turn total this many bytes, the rest of the batch goes into another turn. This keeps a turn's
/// records small enough to still be in the CPU cache when the commit log write copies them.
pub(super) const TURN_BYTES_MAX: usize = 256 << 10;

/// Counts the requests that the actor has handled since it last yielded.
#[derive(Debug, Default)]
pub(super) struct TimeSlice {
    requests: usize,
}

impl TimeSlice {
    pub(super) fn record_requests(&mut self, requests: usize) {
        self.requests += requests;
    }

    /// Returns whether the actor must yield before the next batch.
    pub(super) fn is_exhausted(&self) -> bool {
        self.requests >= TURN_REQUESTS_MAX
    }

    /// Starts a new slice after the actor has yielded.
    pub(super) fn reset(&mut self) {
        self.requests = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that a slice is exhausted after `expected_batches` batches of `batch_size` requests each.
    fn assert_exhausted_after(batch_size: usize, expected_batches: usize) {
        let mut slice = TimeSlice::default();
        let batches_until_exhausted = (1..).find(|_| {
            slice.record_requests(batch_size);
            slice.is_exhausted()
        });
        assert_eq!(batches_until_exhausted, Some(expected_batches), "{batch_size} requests at a time");
        slice.reset();
        assert!(!slice.is_exhausted());
    }

    #[test]
    fn small_batches_do_not_extend_the_time_slice() {
        assert_exhausted_after(TURN_REQUESTS_MAX, 1);
        assert_exhausted_after(16, 8);
        assert_exhausted_after(1, TURN_REQUESTS_MAX);
    }
}
