//! `/api/v1/cluster/topics` and `/api/v1/cluster/topic`: the topics with their queues on all brokers.

use std::cmp::Reverse;

use mqcontainer_admin::{
    Group, Inventory, MESSAGE_TYPE, PendingWork, QueueRange, RetentionSource, Topic, TopicOnBroker,
};
use mqcontainer_observe::http::query_parameter;
use mqcontainer_protocol::delivery_limit::DeliveryLimit;
use mqcontainer_protocol::sys_flag::perm;
use serde::Serialize;

use super::{DETAILS_MAX, InventoryRequest};
use crate::container::http::api::groups::Progress;
use crate::container::http::api::list::{Page, Row, SortOrder};
use crate::container::http::api::topics::{TopicRow, Totals};
use crate::container::http::api::{ApiError, encode, round_rate, truncate_name};

#[derive(Serialize)]
struct Placement {
    name: String,
    readable: bool,
    writable: bool,
    retention_ms: Option<i64>,
    retention_source: Option<RetentionSource>,
    max_bytes: Option<i64>,
    archived_bytes: Option<i64>,
    oldest_stored_at: Option<i64>,
    #[serde(flatten)]
    totals: Totals,
}

/// A group with its progress in this topic only.
#[derive(Serialize)]
struct Subscriber {
    name: String,
    consumers: usize,
    broadcasting: bool,
    behind: bool,
    #[serde(flatten)]
    limit: DeliveryLimit,
    dead_letters: i64,
    #[serde(flatten)]
    progress: Progress,
}

#[derive(Serialize)]
struct QueueRow {
    broker: String,
    messages: i64,
    #[serde(flatten)]
    range: QueueRange,
}

impl Row for QueueRow {
    const SORT_ORDERS: &'static [SortOrder<Self>] = &[("messages", |queue| queue.messages as f64)];

    fn searchable(&self) -> impl Iterator<Item = &str> {
        [&*self.broker].into_iter()
    }
}

#[derive(Serialize)]
struct TopicDetails<'a> {
    summary: TopicRow,
    brokers: Vec<Placement>,
    group_count: usize,
    groups: Vec<Subscriber>,
    queues: Page<'a, QueueRow>,
}

fn totals(parts: &[TopicOnBroker]) -> Totals {
    Totals {
        queues: parts.iter().map(|part| i64::from(part.write_queues)).sum(),
        messages: parts.iter().flat_map(|part| &part.queues).map(QueueRange::messages).sum(),
        in_per_second: round_rate(parts.iter().map(|part| part.put_rate).sum()),
        in_bytes_per_second: None,
        pending: PendingWork::sum(parts.iter().map(|part| part.pending)),
    }
}

fn row(name: &str, parts: &[TopicOnBroker], inventory: &Inventory) -> TopicRow {
    TopicRow {
        name: name.to_owned(),
        system: inventory.internal_topics.contains(name),
        message_type: parts.iter().find_map(|part| part.attributes.get(MESSAGE_TYPE)).cloned(),
        brokers: parts.len(),
        totals: totals(parts),
    }
}

fn subscriber(group: &Group, topic: &str, inventory: &Inventory) -> Option<Subscriber> {
    let mut queues = group.queues.iter().filter(|queue| queue.topic == topic).peekable();
    if queues.peek().is_none() && !group.subscriptions.contains_key(topic) {
        return None;
    }
    let progress = Progress::of(queues);
    Some(Subscriber {
        name: truncate_name(&group.name),
        consumers: group.consumers.len(),
        broadcasting: group.is_broadcasting,
        behind: progress.is_behind(group.consumers.len()),
        limit: group.limit(),
        dead_letters: inventory.dead_letters.get(&group.name).map_or(0, |queue| queue.pending),
        progress,
    })
}

pub(super) fn list(request: &InventoryRequest<'_>) -> Result<String, ApiError> {
    let broker = query_parameter(request.query, "broker");
    let selected_row = |topic: &Topic| {
        let parts = match &broker {
            Some(broker) => std::slice::from_ref(topic.brokers.iter().find(|part| part.broker == *broker)?),
            None => &topic.brokers[..],
        };
        Some(row(&topic.name, parts, request.inventory))
    };
    let rows: Vec<_> = request.inventory.topics.values().filter_map(selected_row).collect();
    encode(&request.page(&rows)?)
}

pub(super) fn describe(request: &InventoryRequest<'_>) -> Result<String, ApiError> {
    let inventory = request.inventory;
    let topic = inventory.topics.get(&request.name()?).ok_or(ApiError::NotReported("topic"))?;
    let placement = |part: &TopicOnBroker| Placement {
        name: part.broker.clone(),
        readable: perm::is_readable(part.permission),
        writable: perm::is_writable(part.permission) && part.is_writable != Some(false),
        retention_ms: part.retention.map(|retention| retention.millis),
        retention_source: part.retention.map(|retention| retention.source),
        max_bytes: part.retention.and_then(|retention| retention.max_bytes),
        archived_bytes: part.archived_bytes,
        oldest_stored_at: part.oldest_stored_at,
        totals: totals(std::slice::from_ref(part)),
    };
    let mut groups: Vec<_> =
        inventory.groups.values().filter_map(|group| subscriber(group, &topic.name, inventory)).collect();
    groups.sort_by_key(|group| Reverse(group.progress.lag_messages));
    let mut queues = Vec::new();
    for part in &topic.brokers {
        let queue_row =
            |range: &QueueRange| QueueRow { broker: part.broker.clone(), messages: range.messages(), range: *range };
        queues.extend(part.queues.iter().map(queue_row));
    }
    encode(&TopicDetails {
        summary: row(&topic.name, &topic.brokers, inventory),
        brokers: topic.brokers.iter().take(DETAILS_MAX).map(placement).collect(),
        group_count: groups.len(),
        groups: groups.into_iter().take(DETAILS_MAX).collect(),
        queues: request.page(&queues)?,
    })
}
