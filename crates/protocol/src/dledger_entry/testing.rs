//! Builders of records and DLedger entries for tests.
#![allow(clippy::unwrap_used, reason = "only tests call this")]

use bytes::BytesMut;

use super::EntryId;
use crate::ids::{Millis, PhysicalOffset, QueueId, QueueOffset};
use crate::record::{NewRecord, encode, patch};

/// The message fields that tests vary. `prepared_transaction_offset` is the commit log offset of a half message, or 0.
pub struct Message<'a> {
    pub topic: &'a str,
    pub queue_offset: i64,
    pub sys_flag: i32,
    pub prepared_transaction_offset: i64,
    pub properties: &'a str,
    pub body: &'a [u8],
}

impl Default for Message<'_> {
    fn default() -> Self {
        Message {
            topic: "TopicTest",
            queue_offset: 5,
            sys_flag: 0,
            prepared_transaction_offset: 0,
            properties: "",
            body: b"body",
        }
    }
}

/// Encodes a record for the given commit log offset.
pub fn record(position: i64, message: &Message<'_>) -> Vec<u8> {
    let host = "127.0.0.1:10911".parse().unwrap();
    let record = NewRecord {
        topic: message.topic,
        queue_id: QueueId(1),
        flag: 0,
        sys_flag: message.sys_flag,
        born_timestamp: Millis(1),
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(message.prepared_transaction_offset),
        body: message.body,
        properties: message.properties.as_bytes(),
    };
    let mut bytes = BytesMut::new();
    encode(&record, &mut bytes).unwrap();
    patch(&mut bytes, QueueOffset(message.queue_offset), PhysicalOffset(position), Millis(2));
    bytes.to_vec()
}

/// Encodes a record with the given commit log offset, topic and body.
#[cfg(test)]
pub(crate) fn record_at(position: i64, topic: &str, body: &[u8]) -> Vec<u8> {
    record(position, &Message { topic, body, ..Message::default() })
}

/// Wraps `body` in a DLedger entry for the given position. `magic` is the entry's type: 1 for a message, 2 for a no-op
/// and 3 for a membership change. The entry's header has 48 bytes.
pub fn encode_entry(magic: i32, id: EntryId, position: i64, body: &[u8]) -> Vec<u8> {
    let body_size = i32::try_from(body.len()).unwrap();
    let mut bytes = [magic, body_size + 48].map(i32::to_be_bytes).concat();
    bytes.extend([id.index, id.term, position].map(i64::to_be_bytes).concat());
    // The channel and the two CRCs are 0.
    bytes.extend([0, 0, 0, body_size].map(i32::to_be_bytes).concat());
    bytes.extend_from_slice(body);
    bytes
}
