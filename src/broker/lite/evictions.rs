//! Clients of exclusive groups that have lost a lite topic to another client.
//!
//! Such a client may have missed the notification, and then goes on naming the lite topic in the list that it repeats.
//! The eviction lasts until the client drops the name or subscribes to it anew. Each change is a line in the journal,
//! `[is evicted, group, client, queue]` in JSON, so that it outlasts a restart or a failover.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::subscriptions::Consumer;
use crate::protocol::ids::QueueId;

/// The queue of the journal that holds these lines.
pub(super) const LITE_EVICTIONS: QueueId = QueueId(1);

/// Evictions that are remembered. Beyond that the oldest go: most are of clients that no longer run.
const EVICTIONS_MAX: usize = 100_000;

type Key = (Consumer, Arc<str>);

#[derive(Debug, Default)]
pub(super) struct Evictions {
    numbers: BTreeMap<Key, u64>,
    by_age: BTreeMap<u64, Key>,
    /// Lines that are not in the journal yet.
    unlogged: Vec<String>,
}

impl Evictions {
    pub(super) fn contains(&self, consumer: &Consumer, queue: &Arc<str>) -> bool {
        self.numbers.contains_key(&(consumer.clone(), Arc::clone(queue)))
    }

    pub(super) fn add(&mut self, consumer: &Consumer, queue: &Arc<str>) {
        self.change((consumer.clone(), Arc::clone(queue)), true);
    }

    pub(super) fn lift(&mut self, consumer: &Consumer, queue: &Arc<str>) {
        if self.contains(consumer, queue) {
            self.change((consumer.clone(), Arc::clone(queue)), false);
        }
    }

    /// Ends the evictions of a client, except from the queues that it `still_names`.
    pub(super) fn lift_client(&mut self, consumer: &Consumer, still_names: impl Fn(&Arc<str>) -> bool) {
        let keys = self.numbers.range((consumer.clone(), Arc::default())..).map(|(key, _)| key);
        let ended: Vec<Key> =
            keys.take_while(|key| key.0 == *consumer).filter(|key| !still_names(&key.1)).cloned().collect();
        ended.into_iter().for_each(|key| self.change(key, false));
    }

    pub(super) fn lift_group(&mut self, group: &str) {
        let ended: Vec<Key> = self.numbers.keys().filter(|key| *key.0.group == *group).cloned().collect();
        ended.into_iter().for_each(|key| self.change(key, false));
    }

    pub(super) fn take_unlogged(&mut self) -> Vec<String> {
        std::mem::take(&mut self.unlogged)
    }

    /// Applies the body of a record.
    pub(super) fn replay(&mut self, body: &[u8]) {
        let lines = body.split(|byte| *byte == b'\n');
        let changes = lines.filter_map(|line| serde_json::from_slice::<(bool, String, String, String)>(line).ok());
        for (is_evicted, group, client, queue) in changes {
            self.set((Consumer { group: group.into(), client: client.into() }, queue.into()), is_evicted);
        }
    }

    fn change(&mut self, key: Key, is_evicted: bool) {
        self.unlogged.push(serde_json::json!([is_evicted, &*key.0.group, &*key.0.client, &*key.1]).to_string());
        self.set(key, is_evicted);
    }

    fn set(&mut self, key: Key, is_evicted: bool) {
        if let Some(number) = self.numbers.remove(&key) {
            self.by_age.remove(&number);
        }
        if is_evicted {
            let number = self.by_age.last_key_value().map_or(0, |(newest, _)| newest + 1);
            self.numbers.insert(key.clone(), number);
            self.by_age.insert(number, key);
        }
        if self.by_age.len() > EVICTIONS_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.numbers.remove(&oldest);
        }
    }
}
