//! QUERY_CONSUME_QUEUE (321), which returns raw consume queue entries (called units in some names, after Java's
//! `CqUnit`).
//!
//! The handler builds a `Query`, which a reader task then runs against the store.

use mqcontainer_protocol::body::consume_queue::ConsumeQueueUnits;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::stats_admin::ConsumeQueueRequest;
use mqcontainer_protocol::ids::QueueOffset;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::features::admin::consume_queue::ConsumeQueueQuery;
use crate::features::admin::query_message::Query;
use crate::features::admin::stats::StatsQuery;
use crate::tables::clients::Clients;
use crate::tables::metadata::Metadata;

/// Maximum number of entries in one response, regardless of the requested count.
const ENTRIES_MAX: i64 = 10_000;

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
