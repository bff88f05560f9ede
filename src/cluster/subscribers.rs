//! Wakes only the brokers that a change concerns. One channel for a table of all brokers would wake each of them for
//! the start and the stop of every other one.

use std::collections::BTreeMap;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The subscriptions to the entries of one table, by key. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Subscribers<K>(Arc<Mutex<BTreeMap<K, Vec<Arc<Notify>>>>>);

// Released versions of `Registrar` have these traits, which the locks of parking_lot do not pass on.
impl<K> UnwindSafe for Subscribers<K> {}
impl<K> RefUnwindSafe for Subscribers<K> {}

impl<K: Clone + Ord> Subscribers<K> {
    pub(crate) fn new() -> Subscribers<K> {
        Subscribers(Arc::default())
    }

    /// Returns a subscription that counts as changed, so that its owner also handles earlier changes.
    pub(crate) fn subscribe(&self, key: K) -> Subscription<K> {
        let changed = Arc::new(Notify::new());
        changed.notify_one();
        self.0.lock().entry(key.clone()).or_default().push(Arc::clone(&changed));
        Subscription { subscribers: self.clone(), key, changed }
    }

    /// Call it after the entry of `key` has changed.
    pub(crate) fn notify(&self, key: &K) {
        self.0.lock().get(key).into_iter().flatten().for_each(|changed| changed.notify_one());
    }
}

/// A subscription to one key. Dropping it unsubscribes.
pub(crate) struct Subscription<K: Ord> {
    subscribers: Subscribers<K>,
    key: K,
    changed: Arc<Notify>,
}

impl<K: Ord> Subscription<K> {
    /// Waits for a change since the last call. It is cancel safe.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl<K: Ord> Drop for Subscription<K> {
    fn drop(&mut self) {
        let mut by_key = self.subscribers.0.lock();
        let Some(others) = by_key.get_mut(&self.key) else { return };
        others.retain(|other| !Arc::ptr_eq(other, &self.changed));
        if others.is_empty() {
            by_key.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_change_wakes_the_subscribers_of_its_key_once() {
        let subscribers = Subscribers::new();
        let subscriptions = ["a", "a", "b"].map(|key| subscribers.subscribe(key));
        let take_changes = || subscriptions.each_ref().map(|it| it.changed().now_or_never().is_some());
        assert_eq!(take_changes(), [true; 3]);
        subscribers.notify(&"a");
        subscribers.notify(&"a");
        assert_eq!(take_changes(), [true, true, false]);
        assert_eq!(take_changes(), [false; 3]);
        drop(subscriptions);
        assert!(subscribers.0.lock().is_empty());
    }
}
