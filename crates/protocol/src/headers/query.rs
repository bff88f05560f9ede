//! Headers for looking up messages by key or offset (request codes 12 and 33).

use super::header;
use crate::ids::{Millis, PhysicalOffset};

/// The header field of QUERY_MESSAGE that, when "true", searches by `UNIQ_KEY` instead of by one of the `KEYS`.
pub const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";

/// The field with which an mqcontainer broker marks a response to a query by key that may lack matches.
#[doc(hidden)]
pub const MAY_HAVE_MORE_FIELD: &str = "mayHaveMore";

header! {
    /// Messages by key (12 QUERY_MESSAGE).
    QueryMessageRequest<'a> = "QueryMessageRequestHeader" {
        /// Topic.
        topic: &'a str => "topic",
        /// Key.
        key: &'a str => "key",
        /// The maximum number of messages.
        max_num: i32 => "maxNum",
        /// Earliest store time.
        begin_timestamp: Millis => "beginTimestamp",
        /// Latest store time.
        end_timestamp: Millis => "endTimestamp",
        /// The index to search: `K` for keys, `U` for unique keys, `T` for tags (since RocketMQ 5.5).
        index_type: Option<&'a str> => "indexType",
        /// For paging: the index key at which the previous page of results ended (since RocketMQ 5.5).
        last_key: Option<&'a str> => "lastKey",
        /// Whether `key` is a `UNIQ_KEY`.
        unique_key_query: bool => "_UNIQUE_KEY_QUERY" or false,
    }
}

header! {
    /// Response to a query by key. Its fields show how far the commit log has been indexed. The body holds the records.
    QueryMessageResponse = "QueryMessageResponseHeader" {
        /// Store time of the last indexed message.
        index_last_update_timestamp: Millis => "indexLastUpdateTimestamp",
        /// The commit log offset of the last indexed message.
        index_last_update_offset: PhysicalOffset => "indexLastUpdatePhyoffset",
    }
}

header! {
    /// Reads one message by its commit log offset (33 VIEW_MESSAGE_BY_ID).
    ViewMessageRequest<'a> = "ViewMessageRequestHeader" {
        /// The commit log offset of the message.
        offset: PhysicalOffset => "offset",
        /// The topic; sent by clients from 5.x on.
        topic: Option<&'a str> => "topic",
    }
}
