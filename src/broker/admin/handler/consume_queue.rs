//! QUERY_CONSUME_QUEUE (321), which returns raw consume queue entries (called units in some names, after Java's
//! `CqUnit`).
//!
//! The handler builds a `Query`, which a reader task then runs against the store.

use super::query_message::Query;
use crate::broker::clients::Clients;
use crate::broker::engine::context::BrokerContext;
use crate::broker::error::Error;
use crate::broker::metadata::Metadata;
use crate::protocol::body::consume_queue::{ConsumeQueueData, ConsumeQueueUnits};
use crate::protocol::command::Command;
use crate::protocol::headers::stats_admin::ConsumeQueueRequest;
use crate::protocol::ids::{QueueId, QueueOffset};
use crate::store::{ReadError, ReadMode, View};

use super::stats::StatsQuery;
use crate::broker::engine::request::ok_json;

/// Maximum number of entries in one response, regardless of the requested count.
const ENTRIES_MAX: i64 = 10_000;

/// A range of consume queue entries to read, and the response body to which they are added.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumeQueueQuery {
    topic: String,
    queue: QueueId,
    first_offset: QueueOffset,
    count: i64,
    body: ConsumeQueueUnits,
}

/// Validates a QUERY_CONSUME_QUEUE request and builds the query for it. A negative `index` counts back from the end of
/// the queue.
pub(crate) fn build_query(
    metadata: &Metadata,
    clients: &Clients,
    context: &BrokerContext,
    command: &Command,
) -> Result<Query, Error> {
    let header = ConsumeQueueRequest::decode(&command.ext)?;
    let (topic, queue) = (header.topic, header.queue_id);
    let queue_count = metadata
        .topic_or_lmq(context, topic)
        .ok()
        .map(|(_, config)| config.read_queue_nums.max(config.write_queue_nums));
    if !queue_count.is_some_and(|queues| (0..queues).contains(&queue.0)) {
        return Err(Error::Failed { reason: format!("{queue}@{topic} is not exist!") });
    }
    let range = context.view.queue_range(topic, queue);
    let mut body = ConsumeQueueUnits {
        max_queue_index: range.max.0,
        min_queue_index: range.min.0,
        ..ConsumeQueueUnits::default()
    };
    if let Some(group) = header.consumer_group {
        let subscription = clients.consumers.get(group).and_then(|group| group.subscriptions.get(topic));
        body.subscription_data = subscription.cloned();
        let offline_text = || format!("{group}@{topic} is not online!");
        // This broker has no filter data to report. It sends the text `null` for an online group.
        body.filter_data = Some(if subscription.is_some() { "null".to_owned() } else { offline_text() });
    }
    let first = if header.index < 0 { range.max.0.saturating_add(header.index) } else { header.index };
    let first = QueueOffset(first).max(range.min);
    let count = i64::from(header.count).min(ENTRIES_MAX).min(range.max.0 - first.0).max(0);
    let query = ConsumeQueueQuery { topic: topic.to_owned(), queue, first_offset: first, count, body };
    Ok(Query::Stats(StatsQuery::ConsumeQueue(query)))
}

impl ConsumeQueueQuery {
    /// Reads the entries and builds the response.
    pub(crate) fn run(&self, view: &View, read_mode: ReadMode) -> Result<Command, ReadError> {
        let mut body = self.body.clone();
        for index in 0..self.count {
            let Some(entry) = view.queue_entry(&self.topic, self.queue, self.first_offset + index, read_mode)? else {
                break;
            };
            body.queue_data.push(ConsumeQueueData {
                physic_offset: entry.physical_offset.0,
                physic_size: entry.size,
                tags_code: entry.tags_code,
            });
        }
        Ok(ok_json(&body))
    }
}
