//! The producer calls: SendMessage, EndTransaction and RecallMessage.

use std::time::Duration;

use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::body::heartbeat::SubscriptionData;
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::{Command, Serialization};
use mqcontainer_protocol::headers::send::{RecallRequest, RecallResponse, SendRequest, SendResponse};
use mqcontainer_protocol::headers::transaction::EndTransaction;
use mqcontainer_protocol::recall::RecallHandle;
use mqcontainer_protocol::{message_id, sys_flag, topic_name};

use super::{no_queue_error_with_java_prefix, overall_status, required_topic, with_code_prefix};
use crate::api::{self, Code, MessageType, SendResultEntry, TransactionResolution, TransactionSource};
use crate::brokers::command;
use crate::error::{PROXY_EXCEPTION_PREFIX, known_enum, require};
use crate::grpc::Caller;
use crate::message::ValidatedMessage;
use crate::routes::{CACHE_MAX_AGE, Route};
use crate::{Error, Shared, TransactionId, first_use, metadata, placement};

/// The minimum and maximum timeout of a send to a broker. Between these limits, the Proxy times out slightly before the
/// client does. An unresponsive broker is therefore already marked as failed when the client retries, and the retry can
/// avoid it.
const SEND_TIMEOUT_RANGE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Validates all messages, then sends them one by one. Sending stops at the first failure, which preserves their order.
pub(crate) async fn send(
    caller: &Caller,
    request: &api::SendMessageRequest,
) -> Result<api::SendMessageResponse, Error> {
    let shared = caller.shared();
    let first = request
        .messages
        .first()
        .ok_or_else(|| Error::refused(Code::MessageCorrupted, "no message to send; the request is empty"))?;
    let topic = required_topic(&first.topic)?;
    let mut messages = Vec::with_capacity(request.messages.len());
    for message in &request.messages {
        require!(
            message.topic == first.topic,
            MessageCorrupted,
            "topic in message is not same; the messages of one send must have one topic"
        );
        messages.push(ValidatedMessage::validate(message, topic, &shared.options, shared.wall_now())?);
    }
    let route = shared.routes.topic(topic).await?;
    for message in &messages {
        if shared.options.configures_on_first_use && matches!(message.kind, MessageType::Lite | MessageType::Priority) {
            Box::pin(first_use::set_topic_type(shared, topic, message.kind)).await?;
        }
        check_message_type(shared, topic, &route, message.kind).await?;
    }
    let (mut entries, mut status) = (Vec::with_capacity(messages.len()), api::Status::from(Code::Ok));
    for message in &messages {
        let mut entry = SendResultEntry::default();
        if status.code() == Code::Ok {
            match send_to_broker(caller, topic, &route, message).await {
                Ok(stored_entry) => entry = stored_entry,
                Err(error) => status = failure_status(&error),
            }
        }
        entries.push(SendResultEntry { status: Some(status.clone()), message_id: message.id.to_owned(), ..entry });
    }
    Ok(api::SendMessageResponse { status: call_status(&entries), entries })
}

/// Returns the status of the whole call, derived from the statuses of its messages.
fn call_status(entries: &[SendResultEntry]) -> Option<api::Status> {
    let status = overall_status(entries.iter().flat_map(|entry| &entry.status))?;
    Some(if java_send_status_name(status.code()).is_some() { with_code_prefix(status) } else { status })
}

/// Returns the status of a message that failed. For a flush or replication failure, the text starts like the Java
/// Proxy's.
fn failure_status(error: &Error) -> api::Status {
    match java_send_status_name(error.code()) {
        Some(name) => error.with_prefix(&format!("send message failed, sendStatus={name}")).status(),
        None => error.status(),
    }
}

/// Returns Java's `SendStatus` name for a code that means the message may be stored, but without the broker's
/// configured durability.
fn java_send_status_name(code: Code) -> Option<&'static str> {
    match code {
        Code::MasterPersistenceTimeout => Some("FLUSH_DISK_TIMEOUT"),
        Code::SlavePersistenceTimeout => Some("FLUSH_SLAVE_TIMEOUT"),
        Code::HaNotAvailable => Some("SLAVE_NOT_AVAILABLE"),
        _ => None,
    }
}

/// Checks that the topic accepts messages of type `kind`, if that check is enabled. Retry and dead letter topics accept
/// all types.
async fn check_message_type(shared: &Shared, topic: &str, route: &Route, kind: MessageType) -> Result<(), Error> {
    if shared.options.checks_message_type && !topic_name::is_retry(topic) && !topic_name::is_dlq(topic) {
        let (types, name) = (metadata::message_types(shared, topic, route, CACHE_MAX_AGE).await?, kind.as_str_name());
        let expected = if let [only] = types { only.as_str_name() } else { "MIXED" };
        require!(
            types.contains(&kind),
            MessagePropertyConflictWithType,
            "{PROXY_EXCEPTION_PREFIX}TopicMessageType validate failed, the expected type is {expected}, but actual \
             type is {name}; a topic takes one type of message, so send to another topic, or change this one with \
             {} or with the attribute +message.type={name} of mqadmin updateTopic",
            Advice::set_topic_type(topic, name.to_lowercase())
        );
    }
    Ok(())
}

async fn send_to_broker(
    caller: &Caller,
    topic: &str,
    route: &Route,
    message: &ValidatedMessage<'_>,
) -> Result<SendResultEntry, Error> {
    let shared = caller.shared();
    let queue = match message.order_key {
        Some(key) => placement::queue_of(shared, topic, route, key).await?,
        None => route.next_queue(&|master| shared.brokers.health(master)),
    };
    let (master, queue_id) = queue.ok_or_else(|| no_queue_error_with_java_prefix(shared, topic, "writable"))?;
    let is_transaction = message.kind == MessageType::Transaction;
    if is_transaction {
        // Record the topic in the client's session. The Proxy then registers the producer with the topic's brokers, so
        // that the producer receives transaction check-backs.
        let (consumer_group, is_lite_consumer) = (None, false);
        caller.session()?.add_topic_to_profile(
            consumer_group,
            is_lite_consumer,
            &SubscriptionData { topic: topic.to_owned(), ..SubscriptionData::default() },
        );
    }
    // gRPC producers have no group, so the topic serves as the producer group.
    let header = SendRequest {
        producer_group: topic,
        topic,
        // A broker auto-creates a missing topic from the default topic, normally `TBW102`. With the topic as its own
        // default, the broker finds nothing to create it from. A send over a stale route therefore cannot recreate a
        // deleted topic.
        default_topic: topic,
        default_topic_queue_nums: metadata::NEW_TOPIC_QUEUES,
        queue_id,
        sys_flag: message.sys_flag,
        born_timestamp: message.born_timestamp,
        properties: Some(&message.properties),
        reconsume_times: Some(0),
        ..SendRequest::default()
    };
    let request = command(request::SEND_MESSAGE_V2, |ext| header.encode_v2(ext));
    let request = Command { body: message.body.clone().into(), serialization: Serialization::Binary, ..request };
    let (min_timeout, max_timeout) = SEND_TIMEOUT_RANGE;
    // Leave a sixteenth of the client's remaining time as a margin, so that the Proxy times out first.
    let timeout = caller.time_left().map_or(max_timeout, |left| (left - left / 16).clamp(min_timeout, max_timeout));
    let tracer = shared.tracer(topic);
    let response = shared.brokers.send(&caller.requester, master, request, timeout).await?;
    let response_header = SendResponse::decode(&response.ext).map_err(Error::malformed_response)?;
    if let Some(tracer) = tracer {
        tracer.sent(message, master, response_header.msg_id, shared.wall_now());
    }
    let mut entry = SendResultEntry {
        offset: response_header.queue_offset.0,
        recall_handle: response_header.recall_handle.unwrap_or_default().to_owned(),
        ..SendResultEntry::default()
    };
    if is_transaction {
        let (_, physical_offset) = message_id::decode(response_header.msg_id)
            .ok_or_else(|| Error::malformed_response("msgId does not contain a commit log offset"))?;
        entry.transaction_id =
            TransactionId { broker: &master.name, queue_offset: response_header.queue_offset, physical_offset }
                .to_string();
    }
    Ok(entry)
}

pub(crate) async fn end_transaction(
    caller: &Caller,
    request: &api::EndTransactionRequest,
) -> Result<api::EndTransactionResponse, Error> {
    let (shared, topic) = (caller.shared(), required_topic(&request.topic)?);
    let id = TransactionId::parse(&request.transaction_id)?;
    let commit_or_rollback = match known_enum("the resolution", request.resolution, Code::BadRequest)? {
        TransactionResolution::Commit => sys_flag::TRANSACTION_COMMIT,
        TransactionResolution::Rollback => sys_flag::TRANSACTION_ROLLBACK,
        // An unknown outcome is not forwarded. The broker checks back again in any case, and a Java broker would send
        // no response to such a request.
        TransactionResolution::Unspecified => return Ok(api::EndTransactionResponse::default()),
    };
    let header = EndTransaction {
        topic: Some(topic),
        producer_group: topic,
        tran_state_table_offset: id.queue_offset,
        commit_log_offset: id.physical_offset,
        commit_or_rollback,
        from_transaction_check: request.source() == TransactionSource::SourceServerCheck,
        msg_id: &request.message_id,
        transaction_id: Some(&request.message_id),
        broker_name: Some(id.broker),
    };
    let master = shared.routes.master(id.broker).await?;
    shared
        .brokers
        .request(&caller.requester, &master, command(request::END_TRANSACTION, |ext| header.encode(ext)))
        .await?;
    if let Some(tracer) = shared.tracer(topic) {
        tracer.transaction_ended(&header, &master);
    }
    Ok(api::EndTransactionResponse::default())
}

pub(crate) async fn recall(
    caller: &Caller,
    request: &api::RecallMessageRequest,
) -> Result<api::RecallMessageResponse, Error> {
    let (shared, topic) = (caller.shared(), required_topic(&request.topic)?);
    let route = shared.routes.topic(topic).await?;
    check_message_type(shared, topic, &route, MessageType::Delay).await?;
    let invalid_handle_error = |error| {
        Error::Refused(
            Code::BadRequest,
            format!("{PROXY_EXCEPTION_PREFIX}{error}; use the recall handle from the send result"),
        )
    };
    let broker = RecallHandle::decode(&request.recall_handle).map_err(invalid_handle_error)?.broker;
    let broker_queues = route.brokers.iter().find(|broker_queues| *broker_queues.master.name == broker);
    let broker_queues =
        broker_queues.ok_or_else(|| Error::Refused(Code::BadRequest, Error::NoMaster(broker).message()))?;
    let header = RecallRequest { producer_group: Some(topic), topic, recall_handle: &request.recall_handle };
    let response = shared
        .brokers
        .request(&caller.requester, &broker_queues.master, command(request::RECALL_MESSAGE, |ext| header.encode(ext)))
        .await?;
    let message_id = RecallResponse::decode(&response.ext).map_err(Error::malformed_response)?.msg_id.to_owned();
    if let Some(tracer) = shared.tracer(topic) {
        tracer.recalled(&message_id);
    }
    Ok(api::RecallMessageResponse { status: None, message_id })
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::codes::response;

    #[test]
    fn flush_and_replication_failures_have_the_java_proxy_texts() {
        for (code, entry_text, call_text) in [
            (response::FLUSH_DISK_TIMEOUT, "FLUSH_DISK_TIMEOUT", "MASTER_PERSISTENCE_TIMEOUT; "),
            (response::FLUSH_SLAVE_TIMEOUT, "FLUSH_SLAVE_TIMEOUT", "SLAVE_PERSISTENCE_TIMEOUT; "),
            (response::SLAVE_NOT_AVAILABLE, "SLAVE_NOT_AVAILABLE", "HA_NOT_AVAILABLE; "),
        ] {
            let status = failure_status(&Error::Broker { code, remark: String::new() });
            assert!(
                status.message.starts_with(&format!("send message failed, sendStatus={entry_text}; ")),
                "{status:?}"
            );
            let status =
                call_status(&[SendResultEntry { status: Some(status), ..SendResultEntry::default() }]).unwrap();
            assert!(status.message.starts_with(call_text), "{status:?}");
        }
    }
}
