//! The cache that limits how often the JSON API of the status page collects data from the brokers.

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_env::Env;
use tokio::sync::Mutex;

/// Minimum time for which collected data is reused. It is slightly below the status page's polling interval.
const REUSE_MIN: Duration = Duration::from_millis(1_500);

/// Maximum time for which collected data is reused.
const REUSE_MAX: Duration = Duration::from_secs(300);

/// The time by which each queried broker extends the reuse of a result.
const REUSE_PER_BROKER: Duration = Duration::from_millis(100);

/// The time by which each collected entry extends the reuse of a result.
const REUSE_PER_ENTRY: Duration = Duration::from_millis(2);

/// The cost of collecting a value once, which determines how long the value is reused.
#[derive(Clone, Copy, Default)]
pub(in crate::container::http) struct CollectionCost {
    /// Number of brokers that were queried.
    pub brokers: usize,
    /// Number of topics, consumer lags and clients that were read.
    pub entries: usize,
}

impl CollectionCost {
    /// Returns how long the result is reused. The time grows with the cost of collecting, so that polling takes about
    /// the same small share of a CPU core in a container of any size.
    pub fn reuse_time(self) -> Duration {
        let multiply = |unit: Duration, count: usize| unit.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        (multiply(REUSE_PER_BROKER, self.brokers) + multiply(REUSE_PER_ENTRY, self.entries)).clamp(REUSE_MIN, REUSE_MAX)
    }
}

/// A collected value. Times are monotonic.
pub(super) struct Collected<T> {
    pub(super) value: T,
    /// When the value was collected.
    pub(super) collected_at: Duration,
    expires_at: Duration,
}

/// The most recently collected value.
pub(super) struct Cache<T> {
    latest: Mutex<Option<Arc<Collected<T>>>>,
}

impl<T> Cache<T> {
    pub(super) fn new() -> Cache<T> {
        Cache { latest: Mutex::new(None) }
    }

    /// Returns the cached value. If there is none or it has expired, awaits `collect` and caches the result. Concurrent
    /// callers share one collection.
    pub(super) async fn get(&self, env: &Env, collect: impl Future<Output = (T, CollectionCost)>) -> Arc<Collected<T>> {
        let mut latest = self.latest.lock().await;
        if let Some(fresh) = latest.as_ref().filter(|latest| env.clock.monotonic() < latest.expires_at) {
            return Arc::clone(fresh);
        }
        let (value, cost) = collect.await;
        let collected_at = env.clock.monotonic();
        Arc::clone(latest.insert(Arc::new(Collected {
            value,
            collected_at,
            expires_at: collected_at + cost.reuse_time(),
        })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuse_time_grows_with_the_work_within_its_bounds() {
        let reuse_time = |brokers, entries| CollectionCost { brokers, entries }.reuse_time();
        assert_eq!(reuse_time(2, 50), REUSE_MIN);
        assert_eq!(reuse_time(200, 10_000), Duration::from_secs(40));
        assert_eq!(reuse_time(usize::MAX, usize::MAX), REUSE_MAX);
    }
}
