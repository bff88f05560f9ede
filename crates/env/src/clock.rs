//! Wall-clock and monotonic time.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Two clocks: the wall clock, for the timestamps in messages, and a monotonic clock, for measuring and waiting.
pub trait Clock: Send + Sync {
    /// Milliseconds since the Unix epoch; may jump when the operator sets the clock.
    fn now_millis(&self) -> i64;

    /// Returns the microseconds since the Unix epoch, for measuring latencies between processes on one machine. The
    /// default implementation has only the precision of [`Clock::now_millis`].
    fn now_micros(&self) -> i64 {
        self.now_millis().saturating_mul(1_000)
    }

    /// Returns the time since a fixed point in the past. It never decreases.
    fn monotonic(&self) -> Duration;
}

/// Sleeps for `wait`, or forever if it is `None`.
pub async fn sleep_or_pending(wait: Option<Duration>) {
    match wait {
        Some(wait) => tokio::time::sleep(wait).await,
        None => std::future::pending().await,
    }
}

/// The machine's clocks.
#[derive(Debug)]
pub struct SystemClock {
    started: Instant,
}

impl SystemClock {
    /// A clock whose monotonic time starts now.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn new() -> Self {
        SystemClock { started: Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the time since the Unix epoch, or zero if the clock is set before 1970. Its microseconds fit an `i64` for
/// 292,000 years.
#[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl Clock for SystemClock {
    fn now_millis(&self) -> i64 {
        i64::try_from(since_epoch().as_millis()).unwrap_or(i64::MAX)
    }

    fn now_micros(&self) -> i64 {
        i64::try_from(since_epoch().as_micros()).unwrap_or(i64::MAX)
    }

    fn monotonic(&self) -> Duration {
        self.started.elapsed()
    }
}
