//! Clients of exclusive groups that have lost a lite topic to another client.
//!
//! Such a client may have missed the notification, and then goes on naming the lite topic in the list that it repeats.
//! The eviction lasts until the client drops the name or subscribes to it anew. Each change is a line in the journal,
//! `[is evicted, group, client, queue]` in JSON, so that it outlasts a restart or a failover.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::subscriptions::LiteConsumer;
use crate::protocol::ids::QueueId;

/// The queue of the journal that holds these lines.
pub(super) const LITE_EVICTIONS: QueueId = QueueId(1);

/// Evictions that are remembered. Beyond that the oldest go: most are of clients that no longer run.
const EVICTIONS_MAX: usize = 100_000;

type EvictionKey = (LiteConsumer, Arc<str>);

#[derive(Debug, Default)]
pub(super) struct Evictions {
    sequences: BTreeMap<EvictionKey, u64>,
    by_age: BTreeMap<u64, EvictionKey>,
    /// Lines that are not in the journal yet.
    pending_lines: Vec<String>,
}

impl Evictions {
    pub(super) fn contains(&self, consumer: &LiteConsumer, queue: &Arc<str>) -> bool {
        self.sequences.contains_key(&(consumer.clone(), Arc::clone(queue)))
    }

    pub(super) fn add(&mut self, consumer: &LiteConsumer, queue: &Arc<str>) {
        self.change((consumer.clone(), Arc::clone(queue)), true);
    }

    pub(super) fn clear(&mut self, consumer: &LiteConsumer, queue: &Arc<str>) {
        if self.contains(consumer, queue) {
            self.change((consumer.clone(), Arc::clone(queue)), false);
        }
    }

    /// Ends the evictions of a client, except from the queues that it `still_names`.
    pub(super) fn clear_client(&mut self, consumer: &LiteConsumer, is_still_listed: impl Fn(&Arc<str>) -> bool) {
        let keys = self.sequences.range((consumer.clone(), Arc::default())..).map(|(key, _)| key);
        let ended: Vec<EvictionKey> =
            keys.take_while(|key| key.0 == *consumer).filter(|key| !is_still_listed(&key.1)).cloned().collect();
        ended.into_iter().for_each(|key| self.change(key, false));
    }

    pub(super) fn clear_group(&mut self, group: &str) {
        let ended: Vec<EvictionKey> = self.sequences.keys().filter(|key| *key.0.group == *group).cloned().collect();
        ended.into_iter().for_each(|key| self.change(key, false));
    }

    pub(super) fn take_pending_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.pending_lines)
    }

    /// Applies the body of a record.
    pub(super) fn replay(&mut self, body: &[u8]) {
        let lines = body.split(|byte| *byte == b'\n');
        let changes = lines.filter_map(|line| serde_json::from_slice::<(bool, String, String, String)>(line).ok());
        for (is_evicted, group, client, queue) in changes {
            self.set((LiteConsumer { group: group.into(), client: client.into() }, queue.into()), is_evicted);
        }
    }

    fn change(&mut self, key: EvictionKey, is_evicted: bool) {
        self.pending_lines.push(serde_json::json!([is_evicted, &*key.0.group, &*key.0.client, &*key.1]).to_string());
        self.set(key, is_evicted);
    }

    fn set(&mut self, key: EvictionKey, is_evicted: bool) {
        if let Some(sequence) = self.sequences.remove(&key) {
            self.by_age.remove(&sequence);
        }
        if is_evicted {
            let sequence = self.by_age.last_key_value().map_or(0, |(newest, _)| newest + 1);
            self.sequences.insert(key.clone(), sequence);
            self.by_age.insert(sequence, key);
        }
        if self.by_age.len() > EVICTIONS_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.sequences.remove(&oldest);
        }
    }
}
