//! Histograms of request stage durations and batch sizes. The broker's actor and the I/O pool update them atomically,
//! so a scrape reads them without involving the actor. A "turn" is the actor's processing of one batch of requests.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mqcontainer_observe::histogram::AtomicHistogram;

/// Upper bounds of the duration buckets in nanoseconds, from 20 µs to 2 s. One more bucket takes longer durations.
pub const NANOS_BOUNDS: [u64; 9] =
    [20_000, 50_000, 200_000, 1_000_000, 5_000_000, 20_000_000, 100_000_000, 500_000_000, 2_000_000_000];

/// Upper bounds of the batch size buckets. One more bucket takes larger batches.
pub const BATCH_BOUNDS: [u64; 9] = [1, 2, 4, 8, 16, 32, 64, 128, 256];

/// A histogram of durations. It counts nanoseconds, because most turns take only microseconds.
#[derive(Debug, Default)]
pub struct Durations(pub AtomicHistogram<{ NANOS_BOUNDS.len() + 1 }>);

/// A histogram of batch sizes.
#[derive(Debug, Default)]
pub struct BatchSizes(pub AtomicHistogram<{ BATCH_BOUNDS.len() + 1 }>);

/// The stage durations and batch sizes of one broker's requests, and the timestamps that reveal a stalled broker.
#[derive(Debug, Default)]
pub struct StageMetrics {
    /// Time from the arrival of a request until the actor takes it.
    pub mailbox_wait: Durations,
    /// Duration of the single write for all appends of a turn.
    pub append: Durations,
    /// Duration of a commit log flush, from submission to completion.
    pub flush: Durations,
    /// Duration of a whole turn: handling its requests, the commit log write, the dispatch and the responses. The sum
    /// is the actor's busy time.
    pub turn: Durations,
    /// Requests taken in one turn.
    pub requests_per_turn: BatchSizes,
    /// Appends per write. Each append is one message or one client batch.
    pub appends_per_write: BatchSizes,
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

impl Durations {
    pub(crate) fn record_duration(&self, elapsed: Duration) {
        self.0.record(&NANOS_BOUNDS, u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX));
    }
}

impl BatchSizes {
    pub(crate) fn record_size(&self, size: usize) {
        self.0.record(&BATCH_BOUNDS, size as u64);
    }
}
