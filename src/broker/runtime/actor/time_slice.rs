//! How long a broker's own task keeps a thread of the shared runtime.
//!
//! The runtime interrupts nobody. So a broker that has taken a certain number of requests goes to the end of the queue, and who asks little
//! waits for no more than one such turn of each neighbour. How much time the tasks of a broker have in all is shared out in `env/tasks`.

/// Requests of one turn: half a millisecond at 4 us each, and still worth one write to the log. With 512, turns of 7 ms were seen.
pub(super) const TURN_REQUESTS: usize = 128;

/// Bytes of requests that are written together: their records are still in the processor's cache when the kernel copies them.
pub(super) const TURN_BYTES: usize = 256 << 10;

/// The turn of one broker.
#[derive(Debug, Default)]
pub(super) struct TimeSlice {
    requests: usize,
}

impl TimeSlice {
    pub(super) fn record_requests(&mut self, requests: usize) {
        self.requests += requests;
    }

    /// Whether others are to run before the next batch.
    pub(super) fn is_exhausted(&self) -> bool {
        self.requests >= TURN_REQUESTS
    }

    /// Others have run.
    pub(super) fn reset(&mut self) {
        self.requests = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(batch: usize, batches: usize) {
        let mut slice = TimeSlice::default();
        let taken = (1..).find(|_| {
            slice.record_requests(batch);
            slice.is_exhausted()
        });
        assert_eq!(taken, Some(batches), "{batch} requests at a time");
        slice.reset();
        assert!(!slice.is_exhausted());
    }

    #[test]
    fn small_batches_do_not_extend_the_time_slice() {
        check(TURN_REQUESTS, 1);
        check(16, 8);
        check(1, TURN_REQUESTS);
    }
}
