//! Evictions: clients that have lost a lite topic to another client of an exclusive group (a group that allows one
//! subscriber per lite topic).
//!
//! An evicted client may miss the notification and keep the lite topic in the subscription list that it sends
//! periodically. The broker remembers the eviction, so that this list does not take the lite topic back from the new
//! subscriber. The eviction lasts until the client removes the lite topic from that list or explicitly subscribes
//! again. So that evictions survive a restart or failover, each change is written to the journal (an internal topic,
//! see `journal.rs`) as a JSON line, `[is_evicted, group, client, queue]`.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::lite;

use super::subscriptions::LiteConsumer;

/// The journal queue that holds eviction records.
pub(crate) const LITE_EVICTIONS_QUEUE: QueueId = QueueId(1);

/// The maximum number of remembered evictions. Beyond it the oldest are dropped, since most belong to clients that no
/// longer run.
const EVICTIONS_MAX: usize = 100_000;

/// The evicted client, and the name of the queue (an LMQ) that stores the lite topic that it lost.
type EvictionKey = (LiteConsumer, Arc<str>);

#[derive(Debug, Default)]
pub(crate) struct Evictions {
    /// The current evictions. Their sequence numbers order them by age, so that the oldest can be dropped.
    sequence_by_key: BTreeMap<EvictionKey, u64>,
    key_by_sequence: BTreeMap<u64, EvictionKey>,
    /// Changes that have not been written to the journal yet, one line each.
    pending_lines: Vec<String>,
}

impl Evictions {
    pub(crate) fn contains(&self, consumer: &LiteConsumer, queue: &Arc<str>) -> bool {
        self.sequence_by_key.contains_key(&(consumer.clone(), Arc::clone(queue)))
    }

    pub(super) fn add(&mut self, consumer: &LiteConsumer, queue: &Arc<str>) {
        self.set_and_journal((consumer.clone(), Arc::clone(queue)), true);
    }

    /// Ends the client's eviction from the lite topic that `queue` stores, if there is such an eviction.
    pub(super) fn clear(&mut self, consumer: &LiteConsumer, queue: &Arc<str>) {
        if self.contains(consumer, queue) {
            self.set_and_journal((consumer.clone(), Arc::clone(queue)), false);
        }
    }

    /// Ends a client's evictions from the lite topics that are no longer in its subscription list. `is_still_listed`
    /// takes a lite topic's queue name.
    pub(super) fn retain_for_client(&mut self, consumer: &LiteConsumer, is_still_listed: impl Fn(&Arc<str>) -> bool) {
        let keys = self.sequence_by_key.range((consumer.clone(), Arc::default())..).map(|(key, _)| key);
        let ended: Vec<EvictionKey> =
            keys.take_while(|key| key.0 == *consumer).filter(|key| !is_still_listed(&key.1)).cloned().collect();
        ended.into_iter().for_each(|key| self.set_and_journal(key, false));
    }

    pub(crate) fn clear_group(&mut self, group: &str) {
        let ended: Vec<EvictionKey> =
            self.sequence_by_key.keys().filter(|key| *key.0.group == *group).cloned().collect();
        ended.into_iter().for_each(|key| self.set_and_journal(key, false));
    }

    /// Ends the evictions from the lite topics of a parent topic.
    pub(crate) fn clear_parent(&mut self, parent: &str) {
        let ended: Vec<EvictionKey> =
            self.sequence_by_key.keys().filter(|key| lite::parent_or_self(&key.1) == parent).cloned().collect();
        ended.into_iter().for_each(|key| self.set_and_journal(key, false));
    }

    pub(crate) fn take_pending_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.pending_lines)
    }

    /// Applies the changes in the body of a journal record.
    pub(super) fn replay(&mut self, body: &[u8]) {
        let lines = body.split(|byte| *byte == b'\n');
        let changes = lines.filter_map(|line| serde_json::from_slice::<(bool, String, String, String)>(line).ok());
        for (is_evicted, group, client, queue) in changes {
            self.set((LiteConsumer { group: group.into(), client: client.into() }, queue.into()), is_evicted);
        }
    }

    fn set_and_journal(&mut self, key: EvictionKey, is_evicted: bool) {
        self.pending_lines.push(serde_json::json!([is_evicted, &*key.0.group, &*key.0.client, &*key.1]).to_string());
        self.set(key, is_evicted);
    }

    fn set(&mut self, key: EvictionKey, is_evicted: bool) {
        if let Some(sequence) = self.sequence_by_key.remove(&key) {
            self.key_by_sequence.remove(&sequence);
        }
        if is_evicted {
            let sequence = self.key_by_sequence.last_key_value().map_or(0, |(newest, _)| newest + 1);
            self.sequence_by_key.insert(key.clone(), sequence);
            self.key_by_sequence.insert(sequence, key);
        }
        if self.key_by_sequence.len() > EVICTIONS_MAX
            && let Some((_, oldest)) = self.key_by_sequence.pop_first()
        {
            self.sequence_by_key.remove(&oldest);
        }
    }
}
