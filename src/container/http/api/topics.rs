//! `/api/v1/topics`: the topics, summed over the container's brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_admin::PendingWork;
use mqcontainer_broker::runtime::inventory::TopicEntry;
use mqcontainer_protocol::topic_name;
use serde::Serialize;

use super::cache::CollectionCost;
use super::list::{Row, Rows, SortOrder};
use super::{Components, round_rate};
use crate::container::supervisor::status::{BrokerStatus, State};

/// Maximum number of topics that are collected. At the limit, the list is marked as incomplete.
const TOPICS_MAX: usize = 200_000;

/// A topic in the list of the container or of the cluster.
#[derive(Default, Serialize)]
pub(super) struct TopicRow {
    pub(super) name: String,
    /// Whether the list leaves the topic out by default.
    pub(super) system: bool,
    pub(super) message_type: Option<String>,
    /// Number of broker groups that have the topic.
    pub(super) brokers: usize,
    #[serde(flatten)]
    pub(super) totals: Totals,
}

/// A topic's values on some of its brokers.
#[derive(Default, Serialize)]
pub(super) struct Totals {
    /// Number of write queues.
    pub(super) queues: i64,
    /// Number of messages that retention has not deleted yet.
    pub(super) messages: i64,
    /// Messages stored per second.
    pub(super) in_per_second: f64,
    /// Only the container's list has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) in_bytes_per_second: Option<f64>,
    pub(super) pending: PendingWork,
}

impl Row for TopicRow {
    const SORT_ORDERS: &'static [SortOrder<TopicRow>] =
        &[("rate", |topic| topic.totals.in_per_second), ("messages", |topic| topic.totals.messages as f64)];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        [&*self.name].into_iter()
    }

    fn is_system(&self) -> bool {
        self.system
    }
}

impl TopicRow {
    fn new(topic: &TopicEntry) -> TopicRow {
        TopicRow {
            name: topic.name.to_string(),
            system: topic.is_system || topic_name::is_retry(&topic.name),
            message_type: topic.message_type().map(str::to_owned),
            ..TopicRow::default()
        }
    }

    fn add(&mut self, topic: TopicEntry) {
        let pending = PendingWork::new(topic.pending);
        let totals = &mut self.totals;
        totals.pending = if self.brokers == 0 { pending } else { PendingWork::sum([totals.pending, pending]) };
        totals.queues += i64::from(topic.config.write_queue_nums);
        totals.messages += topic.retained_messages;
        totals.in_per_second = round_rate(totals.in_per_second + topic.messages_per_second);
        totals.in_bytes_per_second =
            Some(round_rate(totals.in_bytes_per_second.unwrap_or(0.0) + topic.bytes_per_second));
        self.brokers += 1;
    }
}

/// Lists the topics of every broker group. Also returns the number of brokers and entries that were read. This cost
/// determines how long the result is cached.
pub(super) async fn collect(components: &Components) -> (Rows<TopicRow>, CollectionCost) {
    let (mut topics, mut is_complete, mut cost) = (BTreeMap::new(), true, CollectionCost::default());
    for broker in one_replica_per_group(components.supervisor.brokers()) {
        let State::Serving(serving) = &broker.state else { continue };
        cost.brokers += 1;
        let add = |topic: TopicEntry| {
            cost.entries += 1;
            if topics.len() < TOPICS_MAX || topics.contains_key(&topic.name) {
                topics.entry(Arc::clone(&topic.name)).or_insert_with(|| TopicRow::new(&topic)).add(topic);
            }
        };
        is_complete &= serving.handle.list_topics(&components.env, add).await.is_some();
    }
    is_complete &= topics.len() < TOPICS_MAX;
    (Rows { rows: topics.into_values().collect(), is_complete }, cost)
}

/// Selects one serving broker of each group, preferably the master, so that replicated messages count once.
fn one_replica_per_group(mut brokers: Vec<BrokerStatus>) -> Vec<BrokerStatus> {
    brokers.retain(|broker| matches!(broker.state, State::Serving(_)));
    let group = |broker: &BrokerStatus| (broker.identity.cluster.clone(), broker.identity.name.clone());
    brokers.sort_by_cached_key(|broker| (group(broker), broker.id_for_clients()));
    brokers.dedup_by_key(|broker| group(broker));
    brokers
}
