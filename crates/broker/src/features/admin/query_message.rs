//! Read-only store lookups: a message by offset or key, a queue offset by time, and a queue's earliest store time.

use std::sync::Arc;

use mqcontainer_auth::{RecordScope, destination};
use mqcontainer_protocol::command::{Body, Command};
use mqcontainer_protocol::headers::offset::{Boundary, EarliestStoreTimeResponse, OffsetResponse};
use mqcontainer_protocol::headers::query::{MAY_HAVE_MORE_FIELD, QueryMessageResponse};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_store::{KeyQuery, MessageLookup, PeerRequest, ReadError, ReadMode, View};

use super::stats::StatsQuery;
use crate::basics::error::Error;
use crate::basics::request::{fits_into_response, ok};

/// A QUERY_MESSAGE that is ready to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyLookup {
    pub(crate) topic: Arc<str>,
    pub(crate) key: Arc<str>,
    /// Whether `key` is a tag rather than a message key (`indexType` T, since RocketMQ 5.5).
    pub(crate) by_tag: bool,
    pub(crate) messages_max: usize,
    pub(crate) begin_time: Millis,
    pub(crate) end_time: Millis,
    pub(crate) scope: RecordScope,
}

/// A lookup that is ready to run.
#[derive(Clone, Debug, PartialEq)]
pub enum Query {
    /// VIEW_MESSAGE_BY_ID.
    Message {
        /// The commit log offset of the message.
        physical_offset: PhysicalOffset,
        /// The messages that access control lets the caller see.
        scope: RecordScope,
    },
    /// QUERY_MESSAGE.
    Key(KeyLookup),
    /// SEARCH_OFFSET_BY_TIMESTAMP.
    OffsetByTime {
        /// The topic.
        topic: Arc<str>,
        /// The queue.
        queue: QueueId,
        /// The store time to search for.
        time: Millis,
        /// Selects the first message stored at or after `time` (`Lower`), or the last one stored at or before it
        /// (`Upper`).
        boundary: Boundary,
    },
    /// GET_EARLIEST_MSG_STORETIME.
    EarliestStoreTime {
        /// The topic.
        topic: Arc<str>,
        /// The queue.
        queue: QueueId,
    },
    /// READ_ARCHIVE, from another replica.
    Archive(PeerRequest),
    /// A statistics request that needs store times of messages.
    Stats(StatsQuery),
}

impl Query {
    /// Returns the number of queues that the lookup reads, as a measure of how long it takes.
    #[must_use]
    pub fn queue_count(&self) -> usize {
        if let Query::Stats(query) = self { query.queue_count() } else { 1 }
    }

    /// Runs the lookup and builds the response.
    ///
    /// # Errors
    /// [`ReadError::WouldBlock`] if `read_mode` is `CacheOnly` and the data is not in the page cache. The caller then
    /// runs the query again on a thread that may block.
    pub fn run(&self, view: &View, read_mode: ReadMode) -> Result<Command, ReadError> {
        match self {
            Query::Message { physical_offset, scope } => {
                let not_found =
                    || Error::Failed { reason: format!("can not find message by the offset, {physical_offset}") };
                Ok(match view.message_at(*physical_offset, read_mode)? {
                    MessageLookup::Found(record) if waits_for_deleted_topic(view, &record) => not_found().to_response(),
                    MessageLookup::Found(record) if scope.contains_record(&record) => {
                        Command { body: record.into(), ..ok() }
                    }
                    MessageLookup::Found(_) => not_found().concealing_message().to_response(),
                    MessageLookup::TopicDeleted | MessageLookup::NotFound => not_found().to_response(),
                })
            }
            Query::Key(query) => query_by_key(view, query, read_mode),
            Query::OffsetByTime { topic, queue, time, boundary } => {
                let offset = view.offset_by_time(topic, *queue, *time, *boundary, read_mode)?;
                let mut response = ok();
                OffsetResponse { offset }.encode(&mut response.ext);
                Ok(response)
            }
            Query::EarliestStoreTime { topic, queue } => {
                let first = view.queue_range(topic, *queue).min;
                let timestamp = view.approximate_store_time(topic, *queue, first, read_mode)?.unwrap_or(Millis(-1));
                let mut response = ok();
                EarliestStoreTimeResponse { timestamp }.encode(&mut response.ext);
                Ok(response)
            }
            Query::Archive(request) => {
                Ok(Command { body: view.respond_to_archive_peer(request, read_mode)?.into(), ..ok() })
            }
            Query::Stats(query) => query.run(view, read_mode),
        }
    }
}

/// Returns whether a record is a timer, delayed or half message whose topic has been deleted since. Such a record stays
/// in the queue of a system topic.
pub(crate) fn waits_for_deleted_topic(view: &View, record: &[u8]) -> bool {
    RecordView::parse(record, BodyCrc::Trust).is_ok_and(|record| {
        let topic = destination(record.topic, record.properties);
        topic != record.topic && view.is_deleted_after(topic, record.physical_offset) == Some(true)
    })
}

fn query_by_key(view: &View, lookup: &KeyLookup, read_mode: ReadMode) -> Result<Command, ReadError> {
    if read_mode == ReadMode::CacheOnly {
        // An index lookup reads from all over the index file, so assume that it needs disk I/O.
        return Err(ReadError::WouldBlock);
    }
    let KeyLookup { topic, key, by_tag, messages_max, begin_time: begin, end_time: end, scope } = lookup;
    let query = KeyQuery { topic, key, is_tag: *by_tag, max: *messages_max, begin: *begin, end: *end };
    let mut found = view.query_key_with_archive(&query)?;
    found.records.retain(|record| scope.contains_record(record) && !waits_for_deleted_topic(view, record));
    let mut response_bytes = 0;
    let newest_excess = found.records.iter().rposition(|record| {
        let fits = fits_into_response(response_bytes, record);
        response_bytes += record.len();
        !fits
    });
    let may_have_more = found.is_incomplete || newest_excess.is_some() || found.records.len() >= *messages_max;
    found.records.drain(..newest_excess.map_or(0, |index| index + 1));
    let mut response = if found.records.is_empty() {
        let reason = "can not find message, maybe time range not correct".to_owned();
        Error::NotFound { reason }.to_response()
    } else {
        Command { body: Body::Many(found.records), ..ok() }
    };
    QueryMessageResponse {
        index_last_update_timestamp: found.index_last_update_time,
        index_last_update_offset: found.index_last_update_offset,
    }
    .encode(&mut response.ext);
    if may_have_more {
        response.ext.set(MAY_HAVE_MORE_FIELD, true);
    }
    Ok(response)
}
