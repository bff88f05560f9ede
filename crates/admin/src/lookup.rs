//! Lookups in the brokers' stores: a queue's min and max offsets, offsets by time, and messages by key or id.

use std::time::Duration;

use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::offset::{MaxOffsetRequest, OffsetResponse, QueueRequest, SearchOffsetRequest};
use mqcontainer_protocol::headers::query::{MAY_HAVE_MORE_FIELD, QueryMessageRequest, ViewMessageRequest};
use mqcontainer_protocol::ids::{Millis, QueueId};
use mqcontainer_protocol::message_id;
use mqcontainer_remoting::CallError;

use super::client::{command, concurrently, ensure_success, malformed_response_error};
use super::error::{none_if_rejected_with, split_off_errors};
use super::java_4::is_from_java_4;
use super::{AdminClient, Broker, Error, Message, MessageFilter, Partial};

/// The number of messages requested from a broker's key index. For a query by message id, brokers never return more,
/// and paging through further results is unreliable. A result of this size is therefore treated as truncated.
const INDEX_RESULTS_MAX: usize = 32;

/// A result of at least this many bytes also counts as truncated, because brokers limit the size of a response.
const INDEX_RESULT_BYTES_MAX: usize = 1 << 20;

/// The result of a query of the key index.
pub(super) struct IndexMatches {
    pub messages: Vec<Message>,
    pub may_be_truncated: bool,
}

/// Returns whether a query may have failed because its matches exceed a frame. Java sends the frame, which closes the
/// connection.
fn may_exceed_frame(error: &Error) -> bool {
    match error {
        Error::Rejected { remark, .. } => remark.contains("exceeds the maximum frame length"),
        error => matches!(error, Error::Unreachable { source: CallError::Closed(_), .. }),
    }
}

/// Returns the queue offset in a response. A negative offset becomes 0.
fn decode_offset(broker: &Broker, response: &Command) -> Result<i64, Error> {
    let header = OffsetResponse::decode(&response.ext).map_err(|error| malformed_response_error(broker, error))?;
    Ok(header.offset.0.max(0))
}

impl AdminClient {
    pub(super) async fn min_offset(&self, broker: &Broker, topic: &str, queue: i32) -> Result<i64, Error> {
        let header = QueueRequest { topic, queue_id: QueueId(queue) };
        self.query_offset(broker, command(request::GET_MIN_OFFSET, |ext| header.encode(ext))).await
    }

    pub(super) async fn max_offset(&self, broker: &Broker, topic: &str, queue: i32) -> Result<i64, Error> {
        let header = MaxOffsetRequest { topic, queue_id: QueueId(queue), committed: true };
        self.query_offset(broker, command(request::GET_MAX_OFFSET, |ext| header.encode(ext))).await
    }

    /// Returns the queue offset of the first message that was stored at or after `time`.
    pub(super) async fn offset_at(&self, broker: &Broker, topic: &str, queue: i32, time: Millis) -> Result<i64, Error> {
        let search = |timestamp| {
            let header = SearchOffsetRequest { topic, queue_id: QueueId(queue), timestamp, ..Default::default() };
            command(request::SEARCH_OFFSET_BY_TIMESTAMP, |ext| header.encode(ext))
        };
        let response = self.call(broker, search(time)).await?;
        if !is_from_java_4(&response) {
            return decode_offset(broker, &response);
        }
        // RocketMQ 4 finds the nearest message, even an older one, and any of several with the same time.
        let nearest = self.query_offset(broker, search(Millis(time.0.saturating_sub(1)))).await?;
        Box::pin(self.skip_older_messages(broker, topic, queue, nearest, time)).await
    }

    /// Sends a request whose response holds a queue offset, and returns that offset.
    async fn query_offset(&self, broker: &Broker, query: Command) -> Result<i64, Error> {
        decode_offset(broker, &self.call(broker, query).await?)
    }

    /// Finds the messages that match `filter` in the key indexes of `brokers`, oldest first. Returns `None` if the
    /// topic has to be scanned instead: either the filter has no key or id, or so many messages match that a result may
    /// be truncated.
    pub(super) async fn look_up_in_indexes(
        &self,
        brokers: &[Broker],
        topic: &str,
        filter: &MessageFilter,
    ) -> Option<Partial<Vec<Message>>> {
        let Partial { value: found, errors } = self.search_indexes(brokers, topic, filter, None).await?;
        let needs_scan = found.may_be_truncated || errors.iter().any(may_exceed_frame);
        (!needs_scan).then_some(Partial { value: found.messages, errors })
    }

    /// Like [`AdminClient::look_up_in_indexes`], but also returns a result that may be truncated. A Java broker applies
    /// `before` only to the second, so the caller must check the store times.
    pub(super) async fn search_indexes(
        &self,
        brokers: &[Broker],
        topic: &str,
        filter: &MessageFilter,
        before: Option<Millis>,
    ) -> Option<Partial<IndexMatches>> {
        let key = filter.id.as_deref().or(filter.key.as_deref())?;
        let is_id = filter.id.is_some();
        let results =
            concurrently(brokers.iter().map(|broker| self.query_index(broker, topic, key, is_id, before)).collect());
        let mut errors = Vec::new();
        let found = split_off_errors(results.await, &mut errors);
        let may_be_truncated = found.iter().any(|matches| matches.may_be_truncated);
        let mut messages: Vec<Message> = found.into_iter().flat_map(|matches| matches.messages).collect();
        // The id may be an `offsetMsgId`, which is not indexed.
        if is_id && messages.is_empty() {
            messages.extend(self.read_by_offset_id(topic, key).await);
        }
        // Drop false matches, which occur because the index compares only hash codes.
        messages.retain(|message| message.topic == topic && filter.matches(message));
        messages.sort_by(|a, b| (a.stored_at, &a.offset_id).cmp(&(b.stored_at, &b.offset_id)));
        messages.dedup_by(|a, b| a.offset_id == b.offset_id);
        Some(Partial { value: IndexMatches { messages, may_be_truncated }, errors })
    }

    /// Queries one broker's key index. `is_id` says that `key` is a unique message id (index type `U`) rather than a
    /// message key (`K`).
    pub(super) async fn query_index(
        &self,
        broker: &Broker,
        topic: &str,
        key: &str,
        is_id: bool,
        before: Option<Millis>,
    ) -> Result<IndexMatches, Error> {
        let header = QueryMessageRequest {
            topic,
            key,
            max_num: INDEX_RESULTS_MAX as i32,
            begin_timestamp: Millis(0),
            end_timestamp: Millis(before.map_or(i64::MAX, |time| time.0.saturating_sub(1))),
            index_type: Some(if is_id { "U" } else { "K" }),
            last_key: None,
            unique_key_query: is_id,
        };
        let query = command(request::QUERY_MESSAGE, |ext| header.encode(ext));
        let response = self.call_accepting_any_code(broker, query, Duration::ZERO).await?;
        let may_have_more = response.ext.get(MAY_HAVE_MORE_FIELD).is_some();
        let response = ensure_success(broker, request::QUERY_MESSAGE, response);
        let records = none_if_rejected_with(response::QUERY_NOT_FOUND, response)?.unwrap_or_default().body.to_bytes();
        let messages = Message::decode_all(broker, &records)?;
        let may_be_truncated =
            may_have_more || messages.len() >= INDEX_RESULTS_MAX || records.len() >= INDEX_RESULT_BYTES_MAX;
        Ok(IndexMatches { messages, may_be_truncated })
    }

    /// Reads the message that an `offsetMsgId` points to. The address in the id only selects among the registered
    /// brokers, so an id cannot direct the client to another host.
    pub(super) async fn read_by_offset_id(&self, topic: &str, id: &str) -> Vec<Message> {
        let Some((address, offset)) = message_id::decode(id) else { return Vec::new() };
        // A broker may be registered under a host name, so only the port is compared.
        let port = format!(":{}", address.port());
        let mut replica_groups = self.replica_groups().await.unwrap_or_default();
        replica_groups.retain(|group| group.members().any(|broker| broker.address.ends_with(&port)));
        let header = ViewMessageRequest { offset, topic: Some(topic) };
        let view_request = &command(request::VIEW_MESSAGE_BY_ID, |ext| header.encode(ext));
        let reads = replica_groups.into_iter().map(|group| async move {
            Message::decode_all(&group.primary, &self.call(&group.primary, view_request.clone()).await?.body.to_bytes())
        });
        // Failed reads are ignored, because a broker may have the same port without holding the message.
        concurrently(reads.collect()).await.into_iter().flatten().flatten().collect()
    }
}
