//! What NameServers and brokers have said, kept so that a message costs no question, and so that it passes while they are silent.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hashbrown::HashMap;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::{Error, locked};

/// Names in one cache, as in Java. One more takes the place of any other.
const ENTRIES_MAX: usize = 20_000;

/// How long a caller waits for an answer when there is none yet.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// How long it waits for a newer one; clients give up after three seconds.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// A question on its way. Boxed, as it is rare and would make the future of every call large.
pub(super) type LoadFuture<'a, V> = Pin<Box<dyn Future<Output = Result<V, Error>> + Send + 'a>>;

/// Answers by name. That something does not exist is not kept, so it is found as soon as it is made.
pub(super) struct Cache<V> {
    entries: Mutex<HashMap<String, Entry<V>>>,
}

struct Entry<V> {
    value: Arc<OnceCell<V>>,
    requested_at: Duration,
}

impl<V> Default for Cache<V> {
    fn default() -> Self {
        Cache { entries: Mutex::default() }
    }
}

impl<V: Clone> Cache<V> {
    /// The value of `name`. The first caller who finds it as old as `age` asks again; the others go on with what there is.
    pub(super) async fn get<'a>(
        &self,
        name: &str,
        now: Duration,
        max_age: Duration,
        load: impl FnOnce() -> LoadFuture<'a, V>,
    ) -> Result<V, Error> {
        let (cell, needs_refresh) = self.entry(name, now, max_age);
        match cell.get() {
            Some(cached) if !needs_refresh => Ok(cached.clone()),
            _ => Box::pin(self.load_or_refresh(name, &cell, load())).await,
        }
    }

    /// The value of `name`, however old it is.
    pub(super) fn peek(&self, name: &str) -> Option<V> {
        locked(&self.entries).get(name)?.value.get().cloned()
    }

    async fn load_or_refresh(&self, name: &str, cell: &OnceCell<V>, load: LoadFuture<'_, V>) -> Result<V, Error> {
        let outcome = match cell.get() {
            Some(cached) => match timeout(REFRESH_TIMEOUT, load).await {
                Ok(Ok(value)) => Ok(value),
                Ok(Err(error)) if error.is_not_found() => Err(error),
                _ => return Ok(cached.clone()),
            },
            None => match timeout(LOAD_TIMEOUT, cell.get_or_try_init(|| load)).await {
                Ok(loaded) => loaded.cloned(),
                Err(_) => Err(Error::Unreachable(format!("nobody answers questions about {name}"))),
            },
        };
        let mut entries = locked(&self.entries);
        match (&outcome, entries.get_mut(name)) {
            (Ok(value), Some(entry)) => entry.value = Arc::new(OnceCell::from(value.clone())),
            _ => drop(entries.remove(name)),
        }
        outcome
    }

    /// The cell of `name`, and whether this caller is to refresh it.
    fn entry(&self, name: &str, now: Duration, max_age: Duration) -> (Arc<OnceCell<V>>, bool) {
        let mut entries = locked(&self.entries);
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(name) {
            entries.extract_if(|_, _| true).next();
        }
        let entry = entries.entry_ref(name).or_insert_with(|| Entry { value: Arc::default(), requested_at: now });
        let needs_refresh = now.saturating_sub(entry.requested_at) >= max_age;
        if needs_refresh {
            entry.requested_at = now;
        }
        (Arc::clone(&entry.value), needs_refresh)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn get(cache: &Cache<u8>, second: u64, loaded: Result<u8, Error>) -> Option<u8> {
        cache.get("t", Duration::from_secs(second), Duration::from_secs(5), || Box::pin(async { loaded })).await.ok()
    }

    #[tokio::test]
    async fn a_value_survives_a_failed_refresh_but_not_a_not_found_response() {
        let cache = Cache::default();
        assert_eq!(get(&cache, 0, Ok(1)).await, Some(1));
        assert_eq!(get(&cache, 4, Ok(2)).await, Some(1));
        assert_eq!(get(&cache, 5, Ok(3)).await, Some(3));
        assert_eq!(get(&cache, 10, Err(Error::Unreachable(String::new()))).await, Some(3));
        assert_eq!(get(&cache, 15, Err(Error::NoRoute(String::new()))).await, None);
        assert_eq!(get(&cache, 15, Ok(4)).await, Some(4));
    }
}
