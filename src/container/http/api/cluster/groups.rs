//! `/api/v1/cluster/groups` and `/api/v1/cluster/group`: the consumer groups with their progress on all brokers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use mqcontainer_admin::{Group, Inventory, PendingWork, QueueLag};
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::topic_name;
use serde::Serialize;

use super::clients::identify;
use super::{DETAILS_MAX, InventoryRequest};
use crate::container::http::api::clients::Client;
use crate::container::http::api::groups::{Consumption, GroupRow, Progress, TOPICS_PER_GROUP_MAX, TopicLag};
use crate::container::http::api::list::{Page, Row, SortOrder};
use crate::container::http::api::{ApiError, encode, round_rate, truncate_name};

#[derive(Serialize)]
struct Subscription {
    name: String,
    exists: bool,
    filter: Option<String>,
    #[serde(flatten)]
    progress: Progress,
    pending: Option<PendingWork>,
}

#[derive(Serialize)]
struct QueueRow {
    topic: String,
    broker: String,
    queue: i32,
    consumer_offset: i64,
    max_offset: i64,
    expired_messages: i64,
    #[serde(flatten)]
    progress: Progress,
}

impl Row for QueueRow {
    const SORT_ORDERS: &'static [SortOrder<Self>] = &[
        ("lag", |queue| queue.progress.lag_messages as f64),
        ("age", |queue| queue.progress.lag_ms.unwrap_or(0) as f64),
    ];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        [&*self.topic, &*self.broker].into_iter()
    }
}

#[derive(Serialize)]
struct GroupDetails<'a> {
    summary: GroupRow,
    limit_exceptions: &'a [String],
    resume_command: String,
    max_retries: i32,
    retry_messages: i64,
    last_dead_letter_at: Option<i64>,
    topics: Vec<Subscription>,
    clients: Vec<Client>,
    queues: Page<'a, QueueRow>,
}

/// Returns the topics that a group consumes or subscribes to, highest lag first.
fn subscriptions(group: &Group, inventory: &Inventory) -> Vec<Subscription> {
    let mut queues: BTreeMap<&String, &[QueueLag]> = group.subscriptions.keys().map(|topic| (topic, &[][..])).collect();
    queues.extend(group.queues.chunk_by(|a, b| a.topic == b.topic).map(|queues| (&queues[0].topic, queues)));
    let subscription = |(name, queues): (&String, &[QueueLag])| Subscription {
        name: truncate_name(name),
        exists: !queues.is_empty() || inventory.topics.contains_key(name),
        filter: group.subscriptions.get(name).map(|filter| truncate_name(filter)),
        progress: Progress::of(queues),
        pending: inventory
            .topics
            .get(name)
            .map(|topic| PendingWork::sum(topic.brokers.iter().map(|part| part.pending))),
    };
    let mut topics: Vec<_> = queues.into_iter().map(subscription).collect();
    // Every push consumer subscribes to its retry topic, which is of interest only if messages wait in it.
    topics.retain(|topic| !topic_name::is_retry(&topic.name) || topic.progress.lag_messages > 0);
    topics.sort_by_key(|topic| Reverse(topic.progress.lag_messages));
    topics
}

fn row(group: &Group, inventory: &Inventory) -> GroupRow {
    let progress = Progress::of(&group.queues);
    let mut topics = subscriptions(group, inventory);
    topics.retain(|topic| topic.exists);
    let topic_lag = |topic: Subscription| TopicLag { name: topic.name, lag_messages: topic.progress.lag_messages };
    GroupRow {
        name: truncate_name(&group.name),
        system: None,
        consumers: group.consumers.len(),
        consumption: Consumption::Broadcasting(group.is_broadcasting),
        behind: progress.is_behind(group.consumers.len()),
        limit: group.limit(),
        progress,
        out_per_second: round_rate(group.get_rate),
        dead_letters: inventory.dead_letters.get(&group.name).map_or(0, |queue| queue.pending),
        topic_count: topics.len(),
        topics: topics.into_iter().take(TOPICS_PER_GROUP_MAX).map(topic_lag).collect(),
    }
}

pub(super) fn list(request: &InventoryRequest<'_>) -> Result<String, ApiError> {
    let rows: Vec<_> = request.inventory.groups.values().map(|group| row(group, request.inventory)).collect();
    encode(&request.page(&rows)?)
}

pub(super) fn describe(request: &InventoryRequest<'_>) -> Result<String, ApiError> {
    let inventory = request.inventory;
    let group = inventory.groups.get(&request.name()?).ok_or(ApiError::NotReported("group"))?;
    let queue_row = |queue: &QueueLag| QueueRow {
        topic: queue.topic.clone(),
        broker: queue.broker.clone(),
        queue: queue.queue,
        consumer_offset: queue.consumer_offset,
        max_offset: queue.max_offset,
        expired_messages: queue.expired,
        progress: Progress::of([queue]),
    };
    let queues: Vec<_> = group.queues.iter().map(queue_row).collect();
    let retries = group.queues.iter().filter(|queue| topic_name::is_retry(&queue.topic));
    encode(&GroupDetails {
        summary: row(group, inventory),
        limit_exceptions: &group.limit_exceptions,
        resume_command: Advice::resume_group(&group.name).to_string(),
        max_retries: group.max_retries,
        retry_messages: Progress::of(retries).lag_messages,
        last_dead_letter_at: inventory.dead_letters.get(&group.name).and_then(|queue| queue.last_stored_at),
        topics: subscriptions(group, inventory).into_iter().take(DETAILS_MAX).collect(),
        clients: group.consumers.iter().take(DETAILS_MAX).map(identify).collect(),
        queues: request.page(&queues)?,
    })
}
