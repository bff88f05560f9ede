//! What producers do: SendMessage, EndTransaction, RecallMessage.

use std::time::Duration;

use super::{no_queue_to_use, overall, summarized, topic_of};
use crate::protocol::body::heartbeat::SubscriptionData;
use crate::protocol::codes::request;
use crate::protocol::command::{Command, Serialization};
use crate::protocol::headers::send::{RecallRequest, RecallResponse, SendRequest, SendResponse};
use crate::protocol::headers::transaction::EndTransaction;
use crate::protocol::recall::RecallHandle;
use crate::protocol::{message_id, sys_flag, topic_name};
use crate::proxy::api::{self, Code, MessageType, SendResultEntry, TransactionResolution, TransactionSource};
use crate::proxy::brokers::command;
use crate::proxy::error::{WRAPPED, require};
use crate::proxy::grpc::Caller;
use crate::proxy::message::Sent;
use crate::proxy::routes::{AGE, Route};
use crate::proxy::{Error, Shared, TransactionId, catalogue, placement};

/// How long a broker may take for a message, within these bounds a little less than the client waits: its next attempt then avoids that broker.
const SEND_PATIENCE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Checks all messages, then stores one after the other. None is stored after one that has failed, so their order holds.
pub(in crate::proxy) async fn send(
    caller: &Caller,
    request: &api::SendMessageRequest,
) -> Result<api::SendMessageResponse, Error> {
    let shared = caller.shared();
    let first = request
        .messages
        .first()
        .ok_or_else(|| Error::refused(Code::MessageCorrupted, "no message to send; the request is empty"))?;
    let topic = topic_of(&first.topic)?;
    let mut messages = Vec::with_capacity(request.messages.len());
    for message in &request.messages {
        require!(
            message.topic == first.topic,
            MessageCorrupted,
            "topic in message is not same; the messages of one send must have one topic"
        );
        messages.push(Sent::check(message, topic, &shared.options, shared.wall())?);
    }
    let route = shared.routes.topic(topic).await?;
    for message in &messages {
        check_type(shared, topic, &route, message.kind).await?;
    }
    let (mut entries, mut status) = (Vec::with_capacity(messages.len()), api::Status::from(Code::Ok));
    for message in &messages {
        let mut entry = SendResultEntry::default();
        if status.code() == Code::Ok {
            match store(caller, topic, &route, message).await {
                Ok(stored) => entry = stored,
                Err(error) => status = failure_status(&error),
            }
        }
        entries.push(SendResultEntry { status: Some(status.clone()), message_id: message.id.to_owned(), ..entry });
    }
    Ok(api::SendMessageResponse { status: status_of(&entries), entries })
}

fn status_of(entries: &[SendResultEntry]) -> Option<api::Status> {
    let status = overall(entries.iter().flat_map(|entry| &entry.status))?;
    Some(if send_status(status.code()).is_some() { summarized(status) } else { status })
}

fn failure_status(error: &Error) -> api::Status {
    match send_status(error.code()) {
        Some(name) => error.prefixed(&format!("send message failed, sendStatus={name}")).status(),
        None => error.status(),
    }
}

/// Java's `SendStatus` of a message that may be stored, but not as safely as its broker promises.
fn send_status(code: Code) -> Option<&'static str> {
    match code {
        Code::MasterPersistenceTimeout => Some("FLUSH_DISK_TIMEOUT"),
        Code::SlavePersistenceTimeout => Some("FLUSH_SLAVE_TIMEOUT"),
        Code::HaNotAvailable => Some("SLAVE_NOT_AVAILABLE"),
        _ => None,
    }
}

async fn check_type(shared: &Shared, topic: &str, route: &Route, kind: MessageType) -> Result<(), Error> {
    if shared.options.checks_message_type && !topic_name::is_retry(topic) && !topic_name::is_dlq(topic) {
        let (types, name) = (catalogue::types(shared, topic, route, AGE).await?, kind.as_str_name());
        let expected = if let [only] = types { only.as_str_name() } else { "MIXED" };
        require!(
            types.contains(&kind),
            MessagePropertyConflictWithType,
            "{WRAPPED}TopicMessageType validate failed, the expected type is {expected}, but actual type is {name}; \
             mqadmin updateTopic -a +message.type={name} makes a topic that takes such messages"
        );
    }
    Ok(())
}

async fn store(caller: &Caller, topic: &str, route: &Route, message: &Sent<'_>) -> Result<SendResultEntry, Error> {
    let shared = caller.shared();
    let queue = match message.order_key {
        Some(key) => placement::queue_of(shared, topic, route, key).await?,
        None => route.next_queue(&|master| shared.brokers.is_well(master)),
    };
    let (master, queue_id) = queue.ok_or_else(|| no_queue_to_use(shared, topic, "writable"))?;
    let is_transaction = message.kind == MessageType::Transaction;
    if is_transaction {
        caller.session()?.observe(
            None,
            false,
            &SubscriptionData { topic: topic.to_owned(), ..SubscriptionData::default() },
        );
    }
    let header = SendRequest {
        producer_group: topic,
        topic,
        // Itself, so that a route that is out of date does not bring a deleted topic back.
        default_topic: topic,
        default_topic_queue_nums: catalogue::NEW_TOPIC_QUEUES,
        queue_id,
        sys_flag: message.sys_flag,
        born_timestamp: message.born,
        properties: Some(&message.properties),
        reconsume_times: Some(0),
        ..SendRequest::default()
    };
    let question = command(request::SEND_MESSAGE_V2, |ext| header.encode_v2(ext));
    let question = Command { body: message.body.clone().into(), serialization: Serialization::Binary, ..question };
    let (least, most) = SEND_PATIENCE;
    let patience = caller.time_left().map_or(most, |left| (left - left / 16).clamp(least, most));
    let answer = shared.brokers.send(master, question, patience).await?;
    let stored = SendResponse::decode(&answer.ext).map_err(Error::unreadable)?;
    let mut entry = SendResultEntry {
        offset: stored.queue_offset.0,
        recall_handle: stored.recall_handle.unwrap_or_default().to_owned(),
        ..SendResultEntry::default()
    };
    if is_transaction {
        let (_, place) =
            message_id::decode(stored.msg_id).ok_or_else(|| Error::unreadable("msgId names no place in the log"))?;
        entry.transaction_id = TransactionId { broker: &master.name, offset: stored.queue_offset, place }.to_string();
    }
    Ok(entry)
}

pub(in crate::proxy) async fn end_transaction(
    caller: &Caller,
    request: &api::EndTransactionRequest,
) -> Result<api::EndTransactionResponse, Error> {
    let (shared, topic) = (caller.shared(), topic_of(&request.topic)?);
    let id = TransactionId::parse(&request.transaction_id)?;
    let commit_or_rollback = match request.resolution() {
        TransactionResolution::Commit => sys_flag::TRANSACTION_COMMIT,
        TransactionResolution::Rollback => sys_flag::TRANSACTION_ROLLBACK,
        // The broker will ask again, and Java's would not answer.
        TransactionResolution::Unspecified => return Ok(api::EndTransactionResponse::default()),
    };
    let header = EndTransaction {
        topic: Some(topic),
        producer_group: topic,
        tran_state_table_offset: id.offset,
        commit_log_offset: id.place,
        commit_or_rollback,
        from_transaction_check: request.source() == TransactionSource::SourceServerCheck,
        msg_id: &request.message_id,
        transaction_id: Some(&request.message_id),
        broker_name: Some(id.broker),
    };
    let master = shared.routes.master(id.broker).await?;
    shared.brokers.ask(&master, command(request::END_TRANSACTION, |ext| header.encode(ext))).await?;
    Ok(api::EndTransactionResponse::default())
}

pub(in crate::proxy) async fn recall(
    caller: &Caller,
    request: &api::RecallMessageRequest,
) -> Result<api::RecallMessageResponse, Error> {
    let (shared, topic) = (caller.shared(), topic_of(&request.topic)?);
    let route = shared.routes.topic(topic).await?;
    check_type(shared, topic, &route, MessageType::Delay).await?;
    let invalid = |error| Error::Refused(Code::BadRequest, format!("{WRAPPED}{error}; use that of the send"));
    let broker = RecallHandle::decode(&request.recall_handle).map_err(invalid)?.broker;
    let share = route.shares.iter().find(|share| *share.master.name == broker);
    let share = share.ok_or_else(|| Error::Refused(Code::BadRequest, Error::NoMaster(broker).message()))?;
    let header = RecallRequest { producer_group: Some(topic), topic, recall_handle: &request.recall_handle };
    let answer = shared.brokers.ask(&share.master, command(request::RECALL_MESSAGE, |ext| header.encode(ext))).await?;
    let message_id = RecallResponse::decode(&answer.ext).map_err(Error::unreadable)?.msg_id.to_owned();
    Ok(api::RecallMessageResponse { status: None, message_id })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::codes::response;

    #[test]
    fn a_send_that_is_not_safe_has_javas_texts() {
        for (code, of_entry, of_call) in [
            (response::FLUSH_DISK_TIMEOUT, "FLUSH_DISK_TIMEOUT", "MASTER_PERSISTENCE_TIMEOUT; "),
            (response::FLUSH_SLAVE_TIMEOUT, "FLUSH_SLAVE_TIMEOUT", "SLAVE_PERSISTENCE_TIMEOUT; "),
            (response::SLAVE_NOT_AVAILABLE, "SLAVE_NOT_AVAILABLE", "HA_NOT_AVAILABLE; "),
        ] {
            let status = failure_status(&Error::Broker { code, remark: String::new() });
            assert!(status.message.starts_with(&format!("send message failed, sendStatus={of_entry}; ")), "{status:?}");
            let status = status_of(&[SendResultEntry { status: Some(status), ..SendResultEntry::default() }]).unwrap();
            assert!(status.message.starts_with(of_call), "{status:?}");
        }
    }
}
