//! Cache for lookups at NameServers and brokers. It saves a lookup per message, and keeps messages flowing while those
//! servers do not respond.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::Error;

/// The maximum number of entries in one cache, as in Java. When the cache is full, a new entry evicts an arbitrary one.
const ENTRIES_MAX: usize = 20_000;

/// How long a caller waits for a value that is not cached yet.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a caller waits for a refresh before it uses the stale value. It must be well below the clients' request
/// timeout of three seconds.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the next refresh is put off after one has timed out, so that few requests wait for a hung server.
const REFRESH_BACKOFF: Duration = Duration::from_secs(5);

/// A lookup in progress. Lookups are rare, so the future is boxed to keep it from enlarging the future of every caller.
pub(super) type LoadFuture<'a, V> = Pin<Box<dyn Future<Output = Result<V, Error>> + Send + 'a>>;

/// Lookup results by name. "Not found" is never cached, so a topic or group is found as soon as it is created.
pub(super) struct Cache<V> {
    entries: Mutex<HashMap<String, Entry<V>>>,
}

struct Entry<V> {
    /// Empty until the first lookup has succeeded. Concurrent callers wait on this cell and so share that lookup.
    value: Arc<OnceCell<V>>,
    /// The time from which the age of the value counts: the start of the last lookup, plus any `REFRESH_BACKOFF`.
    ages_from: Duration,
}

impl<V> Default for Cache<V> {
    fn default() -> Self {
        Cache { entries: Mutex::default() }
    }
}

impl<V: Clone> Cache<V> {
    /// Returns the value for `name`, calling `load` if none is cached. The first caller to find the value at least
    /// `max_age` old refreshes it, while other callers keep using the stale value.
    pub(super) async fn get<'a>(
        &self,
        name: &str,
        now: Duration,
        max_age: Duration,
        load: impl FnOnce() -> LoadFuture<'a, V>,
    ) -> Result<V, Error> {
        let (cell, needs_refresh) = self.cell_and_claim_refresh(name, now, max_age);
        match cell.get() {
            Some(cached) if !needs_refresh => Ok(cached.clone()),
            _ => Box::pin(self.load_or_refresh(name, now, &cell, load())).await,
        }
    }

    /// Returns the cached value for `name` regardless of its age, without loading it.
    pub(super) fn peek(&self, name: &str) -> Option<V> {
        self.entries.lock().get(name)?.value.get().cloned()
    }

    /// Runs the lookup and caches its result. If a refresh fails or times out, returns the stale value. If the result
    /// is "not found", or the first lookup fails, removes the entry and returns the error.
    async fn load_or_refresh(
        &self,
        name: &str,
        now: Duration,
        cell: &OnceCell<V>,
        load: LoadFuture<'_, V>,
    ) -> Result<V, Error> {
        let outcome = match cell.get() {
            Some(cached) => match timeout(REFRESH_TIMEOUT, load).await {
                Ok(Ok(value)) => Ok(value),
                Ok(Err(error)) if error.is_not_found() => Err(error),
                Ok(Err(_)) => return Ok(cached.clone()),
                Err(_elapsed) => {
                    if let Some(entry) = self.entries.lock().get_mut(name) {
                        entry.ages_from = now + REFRESH_BACKOFF;
                    }
                    return Ok(cached.clone());
                }
            },
            None => match timeout(LOAD_TIMEOUT, cell.get_or_try_init(|| load)).await {
                Ok(loaded) => loaded.cloned(),
                Err(_) => Err(Error::Unreachable(format!("the lookup of {name} timed out"))),
            },
        };
        let mut entries = self.entries.lock();
        match (&outcome, entries.get_mut(name)) {
            (Ok(value), Some(entry)) => entry.value = Arc::new(OnceCell::from(value.clone())),
            _ => drop(entries.remove(name)),
        }
        outcome
    }

    /// Returns the cell for `name`, creating it if needed, and whether this caller must refresh it. Within any period
    /// of `max_age`, at most one caller is told to refresh.
    fn cell_and_claim_refresh(&self, name: &str, now: Duration, max_age: Duration) -> (Arc<OnceCell<V>>, bool) {
        let mut entries = self.entries.lock();
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(name) {
            // Evict an arbitrary entry.
            entries.extract_if(|_, _| true).next();
        }
        let entry = entries.entry_ref(name).or_insert_with(|| Entry { value: Arc::default(), ages_from: now });
        let needs_refresh = now.saturating_sub(entry.ages_from) >= max_age;
        if needs_refresh {
            entry.ages_from = now;
        }
        (Arc::clone(&entry.value), needs_refresh)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the cache at time `second`, with a maximum age of 5 s. `loaded` is the result of a lookup, if one is made.
    async fn get_at(cache: &Cache<u8>, second: u64, loaded: Result<u8, Error>) -> Option<u8> {
        cache.get("t", Duration::from_secs(second), Duration::from_secs(5), || Box::pin(async { loaded })).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_refresh_that_hangs_puts_off_the_next_one() {
        let (cache, max_age) = (Cache::default(), Duration::from_secs(5));
        assert_eq!(get_at(&cache, 0, Ok(1)).await, Some(1));
        assert_eq!(cache.get("t", max_age, max_age, || Box::pin(std::future::pending())).await.ok(), Some(1));
        assert_eq!(get_at(&cache, 14, Ok(2)).await, Some(1));
        assert_eq!(get_at(&cache, 15, Ok(3)).await, Some(3));
    }

    #[tokio::test]
    async fn a_value_survives_a_failed_refresh_but_not_a_not_found_response() {
        let cache = Cache::default();
        assert_eq!(get_at(&cache, 0, Ok(1)).await, Some(1));
        assert_eq!(get_at(&cache, 4, Ok(2)).await, Some(1));
        assert_eq!(get_at(&cache, 5, Ok(3)).await, Some(3));
        assert_eq!(get_at(&cache, 10, Err(Error::Unreachable(String::new()))).await, Some(3));
        assert_eq!(get_at(&cache, 15, Err(Error::NoRoute(String::new()))).await, None);
        assert_eq!(get_at(&cache, 15, Ok(4)).await, Some(4));
    }
}
