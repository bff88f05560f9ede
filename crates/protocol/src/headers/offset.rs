//! Headers for consumer offsets and queue offsets (request codes 14, 15, 29, 30, 31, 32).

use super::{FieldValue, header};
use crate::command::ExtFields;
use crate::ids::{Millis, QueueId, QueueOffset};
use crate::typed_text::keyword;

header! {
    /// Queries a group's consumer offset in a queue (14 QUERY_CONSUMER_OFFSET).
    QueryConsumerOffsetRequest<'a> = "QueryConsumerOffsetRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id.
        queue_id: QueueId => "queueId",
        /// With `Some(false)`, a missing offset gives code 22 (`QUERY_NOT_FOUND`) instead of offset 0.
        set_zero_if_not_found: Option<bool> => "setZeroIfNotFound",
    }
}

header! {
    /// Response to QUERY_CONSUMER_OFFSET, SEARCH_OFFSET_BY_TIMESTAMP, GET_MAX_OFFSET and GET_MIN_OFFSET.
    OffsetResponse = "QueryConsumerOffsetResponseHeader, SearchOffsetResponseHeader, GetMaxOffsetResponseHeader, \
         GetMinOffsetResponseHeader" {
        /// Queue offset.
        offset: QueueOffset => "offset",
    }
}

header! {
    /// Commits a group's consumer offset in a queue (15 UPDATE_CONSUMER_OFFSET), usually one-way.
    UpdateConsumerOffsetRequest<'a> = "UpdateConsumerOffsetRequestHeader" {
        /// Consumer group.
        consumer_group: &'a str => "consumerGroup",
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id.
        queue_id: QueueId => "queueId",
        /// The consumer offset: the queue offset of the first message that has not been consumed.
        commit_offset: QueueOffset => "commitOffset",
    }
}

/// Selects which message a search by store time returns (Java: `BoundaryType`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Boundary {
    /// The first message stored at or after the time, or the queue's max offset if there is none.
    #[default]
    Lower,
    /// The last message stored at or before the time, or the queue's min offset if there is none. A Java broker may
    /// return a lower offset, such as 0.
    Upper,
}

impl<'a> FieldValue<'a> for Boundary {
    const EXPECTED: &'static str = "lower or upper";
    fn read(text: &'a str) -> Option<Self> {
        keyword(text, &["lower", "upper"]).map(|word| if word == "upper" { Boundary::Upper } else { Boundary::Lower })
    }
    fn write(&self, name: &'static str, ext: &mut ExtFields) {
        ext.set(
            name,
            match self {
                Boundary::Lower => "LOWER",
                Boundary::Upper => "UPPER",
            },
        );
    }
}

header! {
    /// Finds the queue offset of the message stored at a given time (29 SEARCH_OFFSET_BY_TIMESTAMP).
    SearchOffsetRequest<'a> = "SearchOffsetRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id.
        queue_id: QueueId => "queueId",
        /// Store time.
        timestamp: Millis => "timestamp",
        /// Whether to find the first message at or after the time, or the last one at or before it; `Lower` if absent.
        boundary: Option<Boundary> => "boundaryType",
        /// The lite topic (a lightweight topic under `topic`), if the request concerns one (since RocketMQ 5.5).
        lite_topic: Option<&'a str> => "liteTopic",
    }
}

header! {
    /// Queries a queue's max offset, one past its last message (30 GET_MAX_OFFSET).
    MaxOffsetRequest<'a> = "GetMaxOffsetRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id.
        queue_id: QueueId => "queueId",
        /// Whether to count only the messages that consumers may already read.
        committed: bool => "committed" or true,
    }
}

header! {
    /// Queries a queue's min offset (31 GET_MIN_OFFSET) or the store time of its oldest message (32
    /// GET_EARLIEST_MSG_STORETIME).
    QueueRequest<'a> = "GetMinOffsetRequestHeader, GetEarliestMsgStoretimeRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// The queue id.
        queue_id: QueueId => "queueId",
    }
}

header! {
    /// Response to 32 GET_EARLIEST_MSG_STORETIME.
    EarliestStoreTimeResponse = "GetEarliestMsgStoretimeResponseHeader" {
        /// The store time of the oldest retained message; -1 if there is none.
        timestamp: Millis => "timestamp",
    }
}
