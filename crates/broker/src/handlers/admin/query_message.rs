//! Read-only store lookups: a message by offset or key, a queue offset by time, and a queue's earliest store time.
//!
//! The core (the broker's state and logic, without I/O) validates the request and builds a `Query`. A reader task
//! runs it against a read-only view of the store, first using only the page cache and then, if necessary, on the I/O
//! pool. The reader sends the response without involving the core again.

use mqcontainer_auth::RecordScope;
use mqcontainer_protocol::codes::{own, request};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{QueueRequest, SearchOffsetRequest};
use mqcontainer_protocol::headers::query::{QueryMessageRequest, ViewMessageRequest};
use mqcontainer_protocol::lite;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;
use crate::features::admin::query_message::{KeyLookup, Query};

/// Maximum number of messages returned for a unique key (Java: `defaultQueryMaxNum`).
const UNIQUE_KEY_MESSAGES_MAX: usize = 32;

/// `indexType` of a query by tag.
const TAG_INDEX_TYPE: &str = "T";

/// Decodes a lookup request into the query that a reader task will run.
pub(crate) fn decode_query(context: &BrokerContext, command: &Command) -> Result<Query, Error> {
    let ext = &command.ext;
    let query = match command.code {
        request::VIEW_MESSAGE_BY_ID => {
            let header = ViewMessageRequest::decode(ext)?;
            Query::Message {
                physical_offset: header.offset,
                scope: RecordScope::with_named_topic(command, header.topic),
            }
        }
        own::READ_ARCHIVE => Query::Archive(
            serde_json::from_slice(&command.body.to_bytes())
                .map_err(|error| Error::InvalidParameter { reason: error.to_string() })?,
        ),
        request::QUERY_MESSAGE => {
            Query::Key(key_lookup(context, &QueryMessageRequest::decode(ext)?, RecordScope::of(command)))
        }
        request::SEARCH_OFFSET_BY_TIMESTAMP => {
            let header = SearchOffsetRequest::decode(ext)?;
            let lite_queue_name =
                header.lite_topic.filter(|name| !name.is_empty()).map(|name| lite::queue_name(header.topic, name));
            Query::OffsetByTime {
                topic: lite_queue_name.as_deref().unwrap_or(header.topic).into(),
                queue: header.queue_id,
                time: header.timestamp,
                boundary: header.boundary.unwrap_or_default(),
            }
        }
        request::GET_EARLIEST_MSG_STORETIME => {
            let header = QueueRequest::decode(ext)?;
            Query::EarliestStoreTime { topic: header.topic.into(), queue: header.queue_id }
        }
        code => return Err(Error::CodeUnknown { code }),
    };
    Ok(query)
}

fn key_lookup(context: &BrokerContext, header: &QueryMessageRequest<'_>, scope: RecordScope) -> KeyLookup {
    // `query_messages` is `maxMsgsNumBatch`, the maximum number of messages that one query returns.
    let limit = usize::try_from(context.config.requests.query_messages).unwrap_or(usize::MAX);
    let requested = usize::try_from(header.max_num).unwrap_or(0);
    let messages_max = if header.unique_key_query { UNIQUE_KEY_MESSAGES_MAX } else { requested };
    KeyLookup {
        topic: header.topic.into(),
        key: header.key.into(),
        by_tag: header.index_type == Some(TAG_INDEX_TYPE),
        messages_max: messages_max.min(limit),
        begin_time: header.begin_timestamp,
        end_time: header.end_timestamp,
        scope,
    }
}
