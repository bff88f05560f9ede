//! Lookup of a message by a commit log offset that comes from outside the store, such as a client's request.
//!
//! A producer can send a body that looks like a stored record, with the right position and CRC, and whose lengths reach
//! into the messages that follow it. Parsing therefore cannot tell whether a record starts at an offset. The proof is
//! the consume queue: dispatch writes an entry for each message, and only the entry of a real record points back to it.

use bytes::Bytes;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{MAGIC_V1, RECORD_SIZE_MIN, RecordHeader};
use mqcontainer_protocol::sys_flag::{BORN_HOST_V6, STORE_HOST_V6};

use super::LogReader;
use crate::consume_queue::deleted_topics::DeletedTopics;
use crate::consume_queue::tombstones::Tombstones;
use crate::error::{Error, ReadError};
use crate::read_mode::ReadMode;
use crate::record::store_time_of;

/// The bytes that precede a record's body if both of its hosts are IPv6 addresses.
const HEAD_BYTES_MAX: usize = RECORD_SIZE_MIN - 3 + 24;
/// The size of the longest topic that can have a queue directory, with its length field.
const TOPIC_BYTES_MAX: usize = 2 + 255;

/// The result of [`crate::View::message_at`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageLookup {
    /// The record of the message that starts at the offset.
    Found(Bytes),
    /// The bytes at the offset name a topic that was deleted later, or whose floor lies above them. Nothing is proved.
    TopicDeleted,
    /// No readable message starts at the offset.
    NotFound,
}

impl MessageLookup {
    /// Returns the record, if one was found.
    #[must_use]
    pub fn into_record(self) -> Option<Bytes> {
        if let MessageLookup::Found(record) = self { Some(record) } else { None }
    }
}

/// What the bytes before a body say about their record. None of it is proved.
struct Claim {
    queue: QueueId,
    queue_offset: QueueOffset,
    /// The distance from the start of the record to the length of its topic.
    topic_at: i64,
    has_short_topic_length: bool,
}

impl Claim {
    /// Reads the fields at the positions that `protocol/record` documents.
    fn parse(head: &[u8]) -> Option<Claim> {
        let i32_at = |at: usize| head.get(at..)?.first_chunk().copied().map(i32::from_be_bytes);
        let header = RecordHeader::parse(head).ok()?;
        let sys_flag = i32_at(36)?;
        let ipv6_hosts = usize::from(sys_flag & BORN_HOST_V6 != 0) + usize::from(sys_flag & STORE_HOST_V6 != 0);
        let body_at = RECORD_SIZE_MIN - 3 + 12 * ipv6_hosts;
        let body_len = u32::try_from(i32_at(body_at - 4)?).ok()?;
        Some(Claim {
            queue: QueueId(i32_at(12)?),
            queue_offset: QueueOffset(i64::from_be_bytes(*head.get(20..)?.first_chunk()?)),
            topic_at: i64::try_from(body_at).ok()? + i64::from(body_len),
            has_short_topic_length: header.magic == MAGIC_V1,
        })
    }

    /// Returns the topic from the bytes that follow the body.
    fn topic<'b>(&self, after_body: &'b [u8]) -> Option<&'b str> {
        let (length, rest) = after_body.split_at_checked(if self.has_short_topic_length { 1 } else { 2 })?;
        let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        str::from_utf8(rest.get(..length)?).ok()
    }
}

impl LogReader<'_> {
    /// Returns the dispatched message that starts at `position`. The record is read only after the proof.
    pub(crate) fn message_at(
        &self,
        tombstones: &Tombstones,
        deleted_topics: &DeletedTopics,
        position: PhysicalOffset,
        read_mode: ReadMode,
    ) -> Result<MessageLookup, ReadError> {
        let log = self.log;
        let end = log.dispatched();
        if position.0 < 0 || position >= end {
            return Ok(MessageLookup::NotFound);
        }
        if log.damage.at(position).is_some_and(|finding| finding.delays_readers()) {
            return Err(Error::AwaitingRepair { position }.into());
        }
        let head = log.read_up_to(position, end, HEAD_BYTES_MAX, read_mode)?.unwrap_or_default();
        let Some(claim) = Claim::parse(&head).filter(|claim| position + claim.topic_at < end) else {
            return Ok(MessageLookup::NotFound);
        };
        let after_body =
            log.read_up_to(position + claim.topic_at, end, TOPIC_BYTES_MAX, read_mode)?.unwrap_or_default();
        let Some(topic) = claim.topic(&after_body) else { return Ok(MessageLookup::NotFound) };
        let entry = self.checked_entry(topic, claim.queue, claim.queue_offset, Some(position), read_mode)?;
        if entry.is_some_and(|entry| entry.physical_offset == position) {
            return Ok(log.record_at(position, read_mode)?.map_or(MessageLookup::NotFound, MessageLookup::Found));
        }
        let store_time = store_time_of(&head).unwrap_or_default();
        let is_deleted = tombstones.is_deleted_after(log, topic, position) == Some(true)
            || position < self.floors.of(topic)
            || deleted_topics.covers(topic, position, store_time);
        Ok(if is_deleted { MessageLookup::TopicDeleted } else { MessageLookup::NotFound })
    }
}
