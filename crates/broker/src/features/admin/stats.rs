//! The part of a statistics request that reads the store, usually for the store times of messages.

use mqcontainer_protocol::body::MessageQueue;
use mqcontainer_protocol::body::stats::KvTable;
use mqcontainer_protocol::body::topic::{ConsumeTimeSpan, QueueTimeSpan, TopicOffset, TopicStatsTable};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::operations::{
    ArchiveDeletionFields, ArchivedRetentionFields, PendingWorkFields, RetentionSettings, TopicHistoryFields,
};
use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
use mqcontainer_store::{ReadError, ReadMode, View};

use super::consume_progress::{ConsumeStatsReader, GroupTopics};
use super::consume_queue::ConsumeQueueQuery;
use super::group_progress::GroupProgressQuery;
use crate::basics::request::ok_json;

pub(crate) fn saturating_i64(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

/// A response body that still has to be completed with data from the store, usually the store times of messages.
#[derive(Clone, Debug, PartialEq)]
pub enum StatsQuery {
    /// GET_TOPIC_STATS_INFO, which needs the store times of each queue's first and last message.
    Topic(Box<TopicStatsQuery>),
    /// GET_CONSUME_STATS, which needs the store time of the last consumed message in each queue.
    Group(ConsumeStatsReader, GroupTopics),
    /// GET_BROKER_CONSUME_STATS, which needs the store time of the last consumed message for every group and queue.
    AllGroups(ConsumeStatsReader, Vec<GroupTopics>),
    /// GET_GROUP_PROGRESS, or GET_CONSUME_STATS with the lag.
    GroupProgress(Box<GroupProgressQuery>),
    /// QUERY_CONSUME_TIME_SPAN.
    TimeSpan {
        /// The time of the request.
        now: Millis,
        /// Each queue with its offset range and the group's consumer offset (-1 if it has none).
        queues: Vec<(MessageQueue, TopicOffset, QueueOffset)>,
    },
    /// QUERY_CONSUME_QUEUE.
    ConsumeQueue(ConsumeQueueQuery),
    /// GET_BROKER_RUNTIME_INFO, which needs the store time of the oldest message.
    RuntimeInfo(KvTable),
}

impl StatsQuery {
    /// Returns the number of queues that the query reads.
    #[must_use]
    pub fn queue_count(&self) -> usize {
        match self {
            StatsQuery::Topic(query) => query.body.offset_table.len(),
            StatsQuery::Group(_, group) => group.queue_count(),
            StatsQuery::AllGroups(_, groups) => groups.iter().map(|group| group.queue_count().max(1)).sum(),
            StatsQuery::GroupProgress(query) => query.queue_count(),
            StatsQuery::TimeSpan { queues, .. } => queues.len(),
            StatsQuery::ConsumeQueue(_) | StatsQuery::RuntimeInfo(_) => 1,
        }
    }

    /// Reads the missing data from the store and builds the response.
    ///
    /// # Errors
    /// [`ReadError::WouldBlock`] if `read_mode` is `CacheOnly` and the data is not in the page cache.
    pub fn run(&self, view: &View, read_mode: ReadMode) -> Result<Command, ReadError> {
        match self {
            StatsQuery::Topic(query) => query.run(view, read_mode),
            StatsQuery::Group(reader, group) => Ok(ok_json(&reader.read_group(view, group, read_mode)?)),
            StatsQuery::AllGroups(reader, groups) => Ok(ok_json(&reader.read_all_groups(view, groups, read_mode)?)),
            StatsQuery::GroupProgress(query) => query.run(view, read_mode),
            StatsQuery::TimeSpan { now, queues } => {
                let span = |(queue, range, committed): &(MessageQueue, TopicOffset, QueueOffset)| {
                    time_span(view, *now, queue, *range, *committed, read_mode)
                };
                let spans: Result<Vec<_>, ReadError> = queues.iter().map(span).collect();
                Ok(ok_json(&ConsumeTimeSpan { consume_time_span_set: spans? }))
            }
            StatsQuery::ConsumeQueue(query) => query.run(view, read_mode),
            StatsQuery::RuntimeInfo(body) => {
                let mut body = body.clone();
                let earliest = match view.earliest_store_time(read_mode) {
                    // This response is what reports an unreadable log.
                    Err(error) if error.is_awaiting_repair() => Millis(-1),
                    time => time?.unwrap_or(Millis(-1)),
                };
                body.table.insert("earliestMessageTimeStamp".to_owned(), earliest.to_string());
                Ok(ok_json(&body))
            }
        }
    }
}

/// A response to GET_TOPIC_STATS_INFO that lacks the data from the store.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicStatsQuery {
    pub(crate) topic: String,
    pub(crate) body: TopicStatsTable,
    pub(crate) pending_work: PendingWorkFields,
    pub(crate) retention: RetentionSettings,
    pub(crate) archived_retention: Option<ArchivedRetentionFields>,
}

impl TopicStatsQuery {
    fn run(&self, view: &View, read_mode: ReadMode) -> Result<Command, ReadError> {
        let mut body = self.body.clone();
        for (queue, offset) in &mut body.offset_table {
            let time = store_time_at(view, queue, offset.max_offset - 1, read_mode)?;
            offset.last_update_timestamp = time.unwrap_or(0);
        }
        let history = TopicHistoryFields {
            archived_bytes: Some(saturating_i64(view.archived_bytes(&self.topic))),
            oldest_store_time: self.oldest_store_time(view, read_mode)?,
        };
        let mut response = ok_json(&body);
        self.pending_work.encode(&mut response.ext);
        self.retention.encode(&mut response.ext);
        self.archived_retention.iter().for_each(|fields| fields.encode(&mut response.ext));
        history.encode(&mut response.ext);
        ArchiveDeletionFields { delete_after_millis: view.archive_delete_after_millis() }.encode(&mut response.ext);
        Ok(response)
    }

    fn oldest_store_time(&self, view: &View, read_mode: ReadMode) -> Result<Option<Millis>, ReadError> {
        let mut oldest = None;
        for (queue, range) in self.body.offset_table.iter().filter(|(_, range)| range.min_offset < range.max_offset) {
            match store_time_at(view, queue, range.min_offset, read_mode) {
                Ok(time) => oldest = oldest.into_iter().chain(time).min(),
                Err(ReadError::WouldBlock) => return Err(ReadError::WouldBlock),
                // Java's request does not read this message, so its failure must not fail the request.
                Err(_) => {}
            }
        }
        Ok(oldest.map(Millis))
    }
}

/// Returns the store time in milliseconds of the message at `offset`, or `None` if there is no such message. The
/// time of an archived message may be an estimate, because statistics must not wait for the archive.
pub(super) fn store_time_at(
    view: &View,
    queue: &MessageQueue,
    offset: i64,
    read_mode: ReadMode,
) -> Result<Option<i64>, ReadError> {
    if offset < 0 {
        return Ok(None);
    }
    let time = view.approximate_store_time(&queue.topic, QueueId(queue.queue_id), QueueOffset(offset), read_mode)?;
    Ok(time.map(|time| time.0))
}

/// Builds one queue's entry of QUERY_CONSUME_TIME_SPAN: the store times of its first, last and last consumed messages
/// (-1 if there is no such message), and the age of its oldest unconsumed message. `committed` is the consumer offset.
/// If the group has consumed nothing, the first message is reported as the last consumed one.
fn time_span(
    view: &View,
    now: Millis,
    queue: &MessageQueue,
    range: TopicOffset,
    committed: QueueOffset,
    read_mode: ReadMode,
) -> Result<QueueTimeSpan, ReadError> {
    let time = |offset| store_time_at(view, queue, offset, read_mode).map(|time| time.unwrap_or(-1));
    let min_time_stamp = time(range.min_offset)?;
    let mut span = QueueTimeSpan {
        consume_time_stamp: if committed.0 > 0 { time(committed.0 - 1)? } else { min_time_stamp },
        delay_time: 0,
        max_time_stamp: time(range.max_offset - 1)?,
        message_queue: queue.clone(),
        min_time_stamp,
    };
    if committed.0 < range.max_offset {
        let oldest_unconsumed_time = store_time_at(view, queue, committed.0.max(range.min_offset), read_mode)?;
        span.delay_time = oldest_unconsumed_time.map_or(0, |stored_at| now.0.saturating_sub(stored_at));
    }
    Ok(span)
}
