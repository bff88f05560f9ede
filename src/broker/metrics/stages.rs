//! Histograms of request stage durations and batch sizes. The broker's actor and the I/O pool update them atomically,
//! so a scrape reads them without involving the actor. A "turn" is the actor's processing of one batch of requests.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the duration buckets in microseconds. One more bucket takes longer durations.
pub const MICROS_BOUNDS: [u64; 9] = [20, 50, 200, 1_000, 5_000, 20_000, 100_000, 500_000, 2_000_000];

/// Upper bounds of the batch size buckets. One more bucket takes larger batches.
pub const BATCH_BOUNDS: [u64; 9] = [1, 2, 4, 8, 16, 32, 64, 128, 256];

/// A histogram with atomic bucket counts.
#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; 10],
    sum: AtomicU64,
}

/// The stage durations and batch sizes of one broker's requests, and the timestamps that reveal a stalled broker.
#[derive(Debug, Default)]
pub struct StageMetrics {
    /// Time from the arrival of a request until the actor takes it.
    pub mailbox_wait: Histogram,
    /// Duration of the single write for all appends of a turn.
    pub append: Histogram,
    /// Duration of a commit log flush, from submission to completion.
    pub flush: Histogram,
    /// Duration of a whole turn: handling its requests, the commit log write, the dispatch and the responses. The sum
    /// is the actor's busy time.
    pub turn: Histogram,
    /// Requests taken in one turn.
    pub requests_per_turn: Histogram,
    /// Appends per write. Each append is one message or one client batch.
    pub appends_per_write: Histogram,
    /// When the last turn began, in milliseconds of monotonic time.
    turn_started_at: AtomicU64,
    /// Monotonic time in milliseconds after which sends are rejected if the current log write is still running; 0 if no
    /// write is running.
    write_deadline: AtomicU64,
}

impl StageMetrics {
    /// Records the start of a turn, even one without requests. An idle broker runs a turn every second.
    pub(crate) fn on_turn_started(&self, now: Duration) {
        self.turn_started_at.store(millis(now), Ordering::Relaxed);
    }

    /// Records the start of a log write that should finish by `deadline`.
    pub(crate) fn on_write_started(&self, deadline: Duration) {
        self.write_deadline.store(millis(deadline).max(1), Ordering::Relaxed);
    }

    /// Records that the log write has finished.
    pub(crate) fn on_write_finished(&self) {
        self.write_deadline.store(0, Ordering::Relaxed);
    }

    /// Returns whether the running commit log write has passed its deadline (Java: `isOSPageCacheBusy`).
    pub(crate) fn is_write_stalled(&self, now: Duration) -> bool {
        let deadline = self.write_deadline.load(Ordering::Relaxed);
        deadline != 0 && millis(now) >= deadline
    }

    /// Returns the time since the last turn began. Even an idle broker runs a turn every second, so a much longer time
    /// means that the actor is stalled, typically on disk I/O.
    #[must_use]
    pub fn time_since_last_turn(&self, now: Duration) -> Duration {
        Duration::from_millis(millis(now).saturating_sub(self.turn_started_at.load(Ordering::Relaxed)))
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Histogram {
    fn record(&self, bounds: &[u64; 9], value: u64, sum_increment: u64) {
        let bucket = bounds.iter().position(|bound| value <= *bound).unwrap_or(bounds.len());
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(sum_increment, Ordering::Relaxed);
    }

    pub(crate) fn record_duration(&self, elapsed: Duration) {
        let nanos = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        self.record(&MICROS_BOUNDS, nanos / 1_000, nanos);
    }

    pub(crate) fn record_size(&self, size: usize) {
        self.record(&BATCH_BOUNDS, size as u64, size as u64);
    }

    /// Returns the count of each bucket. The last bucket holds the values above all bounds.
    #[must_use]
    pub fn counts(&self) -> [u64; 10] {
        std::array::from_fn(|bucket| self.counts[bucket].load(Ordering::Relaxed))
    }

    /// Returns the sum of all values. Durations are summed in nanoseconds, because most turns take only microseconds.
    #[must_use]
    pub fn sum(&self) -> u64 {
        self.sum.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_counts_and_sum(record_value: impl FnOnce(&Histogram), counts: [u64; 10], sum: u64) {
        let histogram = Histogram::default();
        record_value(&histogram);
        assert_eq!((histogram.counts(), histogram.sum()), (counts, sum));
    }

    #[test]
    fn bucket_upper_bounds_are_inclusive() {
        assert_counts_and_sum(|sizes| sizes.record_size(1), [1, 0, 0, 0, 0, 0, 0, 0, 0, 0], 1);
        assert_counts_and_sum(|sizes| sizes.record_size(3), [0, 0, 1, 0, 0, 0, 0, 0, 0, 0], 3);
        assert_counts_and_sum(|sizes| sizes.record_size(512), [0, 0, 0, 0, 0, 0, 0, 0, 0, 1], 512);
        assert_counts_and_sum(
            |times| times.record_duration(Duration::from_nanos(20_999)),
            [1, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            20_999,
        );
        assert_counts_and_sum(
            |times| times.record_duration(Duration::from_secs(3)),
            [0, 0, 0, 0, 0, 0, 0, 0, 0, 1],
            3_000_000_000,
        );
    }
}
