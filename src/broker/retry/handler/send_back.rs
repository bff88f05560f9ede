//! CONSUMER_SEND_MSG_BACK (36): a consumer gives a message back; it comes again through %RETRY%group after a delay, or
//! goes to %DLQ%group when it was tried too often (Java: `AbstractSendMessageProcessor.consumerSendMsgBack`).
//!
//! The answer comes as soon as the message is in the log, as in Java: a client that hears of a late sync or slave, or hears nothing in
//! time, gives the message back once more, and it comes twice. Only a DLedger group is waited for, which could still lose it.
//!
//! A broker that is being drained refuses retries, which clients then send to another broker. It does store dead letters: an ordered consumer cannot
//! pass a message before its dead letter is stored, so the broker would never become empty.

use std::sync::Arc;

use bytes::Bytes;

use crate::broker::engine::action::{Action, AfterAppend, AfterEscape, AfterRecord};
use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::error::Error;
use crate::broker::ha::Leadership;
use crate::broker::metadata::Catalogue;
use crate::broker::scheduled::Schedule;
use crate::broker::scheduled::delay::handler::escape;
use crate::broker::send::handler::apply_delay_level;
use crate::broker::send::property_limit;
use crate::protocol::command::Command;
use crate::protocol::headers::send::SendBackRequest;
use crate::protocol::ids::{PhysicalOffset, QueueId};
use crate::protocol::properties::{self, key};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::sys_flag::{self, perm};
use crate::protocol::topic_name;
use crate::store::{Append, NewMessage};

use crate::broker::engine::request::RequestId;
use crate::broker::metadata::lookup::TOPICS_FULL;

/// Delay level of the first retry when the client leaves it to the broker (10 s with Java's levels).
const FIRST_RETRY_LEVEL: i32 = 3;

/// A send-back whose message is being looked up.
#[derive(Debug)]
pub struct SendBack {
    to: RequestId,
    physical_offset: PhysicalOffset,
    group: Arc<str>,
    retry_queues: i32,
    retry_queue: QueueId,
    unit_mode: bool,
    delay_level: i32,
    max_reconsume_times: i32,
}

impl SendBack {
    /// Who waits.
    pub(in crate::broker) fn to(&self) -> RequestId {
        self.to
    }

    /// The delay level after so many tries: the client's, or each time the next one.
    fn delay_level_for(&self, reconsume_times: i32) -> i32 {
        if self.delay_level == 0 { FIRST_RETRY_LEVEL.saturating_add(reconsume_times) } else { self.delay_level }
    }
}

impl Core {
    /// Checks a send-back and looks the message up.
    pub(in crate::broker) fn send_back(
        &mut self,
        to: RequestId,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<(), Error> {
        let header = SendBackRequest::decode(&command.ext)?;
        let (group, settings) = self.metadata.require_group(&self.turn, header.group)?;
        if settings.retry_queue_nums <= 0 && header.delay_level >= 0 {
            actions.push(Action::Reply { to, response: crate::broker::engine::request::ok() });
            return Ok(());
        }
        let send_back = SendBack {
            to,
            physical_offset: header.offset,
            group,
            retry_queues: settings.retry_queue_nums,
            retry_queue: self.next_queue(settings.retry_queue_nums),
            unit_mode: header.unit_mode,
            delay_level: header.delay_level,
            max_reconsume_times: crate::broker::requests::reconsume_times_max(
                command,
                header.max_reconsume_times,
                &settings,
            ),
        };
        actions.push(Action::ReadRecord { at: header.offset, then: AfterRecord::SendBack(Box::new(send_back)) });
        Ok(())
    }
}

/// The retry topic of a group. A slave makes no topic: the master that takes the message does.
fn retry_topic(catalogue: &mut Catalogue, turn: &Turn, send_back: &SendBack) -> Result<Arc<str>, Error> {
    if !perm::is_writable(i32::from(turn.config.requests.permission)) {
        return Err(Error::BrokerNotWritable { broker: turn.config.addresses.client.to_string() });
    }
    let name = topic_name::retry_topic(&send_back.group);
    if turn.is_slave() {
        return Ok(name.into());
    }
    catalogue.check_not_being_deleted(turn, &name)?;
    let sys_flag = if send_back.unit_mode { sys_flag::topic::UNIT_SUB } else { 0 };
    let (retry_topic, config) = catalogue
        .topics
        .get_or_create(turn.time.wall, &name, send_back.retry_queues, false, sys_flag)
        .ok_or(TOPICS_FULL)?;
    if !perm::is_writable(config.perm) {
        return Err(Error::TopicNotWritable { topic: name });
    }
    Ok(retry_topic)
}

/// The message was found; its copy goes to the retry or the dead letter topic.
pub(in crate::broker) fn on_send_back_record(
    catalogue: &mut Catalogue,
    schedule: &Schedule,
    leadership: &Leadership,
    turn: &Turn,
    send_back: &SendBack,
    record: Option<Bytes>,
    actions: &mut Vec<Action>,
) -> Result<(), Error> {
    let missing = || Error::MessageNotFound { offset: send_back.physical_offset };
    let record = record.ok_or_else(missing)?;
    let message = RecordView::parse(&record, BodyCrc::Trust).map_err(|_| missing())?;
    // A late retry would look like one of a new topic with that name.
    let is_deleted = |topic| turn.view.is_deleted_after(topic, message.physical_offset) == Some(true);
    let retried_topic = message.property(key::RETRY_TOPIC).filter(|_| topic_name::is_retry(message.topic));
    if is_deleted(retried_topic.unwrap_or(message.topic)) {
        actions.push(Action::Reply { to: send_back.to, response: crate::broker::engine::request::ok() });
        return Ok(());
    }
    let mut properties = message.properties_text().into_owned();
    if properties::get(&properties, key::RETRY_TOPIC).is_none() {
        properties::set(&mut properties, key::RETRY_TOPIC, message.topic);
    }
    if properties::get(&properties, key::ORIGIN_MESSAGE_ID).is_none_or(|id| id.trim().is_empty()) {
        let id = message.message_id();
        properties::set(&mut properties, key::ORIGIN_MESSAGE_ID, &id);
    }
    properties::set(&mut properties, key::WAIT_STORE_MSG_OK, "false");
    let original_topic: Arc<str> = properties::get(&properties, key::RETRY_TOPIC).unwrap_or_default().into();
    let is_dead_letter = message.reconsume_times >= send_back.max_reconsume_times || send_back.delay_level < 0;
    let (mut topic, mut queue, level) = if is_dead_letter {
        properties::remove(&mut properties, key::DELAY_TIME_LEVEL);
        let topic = dead_letter_topic(catalogue, turn, &send_back.group);
        (
            topic.inspect_err(|error| warn_dead_letter_failed(turn, &original_topic, &send_back.group, error))?,
            QueueId(0),
            0,
        )
    } else {
        let level = send_back.delay_level_for(message.reconsume_times);
        if !topic_name::is_retry(message.topic) {
            properties::set(&mut properties, key::ORIGIN_QUEUE_ID, &message.queue_id.to_string());
        }
        properties::set(&mut properties, key::DELAY_TIME_LEVEL, &level.to_string());
        (retry_topic(catalogue, turn, send_back)?, send_back.retry_queue, level)
    };
    apply_delay_level(schedule, level, &mut topic, &mut queue, &mut properties);
    let mut copy = NewMessage {
        topic,
        queue,
        flag: message.flag,
        sys_flag: message.sys_flag,
        born: message.born_timestamp,
        born_host: message.born_host,
        store_host: turn.store_host(),
        reconsume_times: message.reconsume_times.saturating_add(1),
        prepared_transaction_offset: PhysicalOffset(0),
        properties: properties.into(),
        body: record.slice_ref(message.body),
    };
    if !property_limit::shrink_to_limit(&mut copy) {
        // Bytes that are not UTF-8 have grown in the conversion to text.
        copy.properties = record.slice_ref(message.properties);
    }
    let (to, group) = (send_back.to, Arc::clone(&send_back.group));
    if turn.is_slave() {
        actions.push(escape(
            catalogue,
            copy,
            AfterEscape::SendBack { to, group, topic: original_topic, is_dead_letter },
        ));
        return Ok(());
    }
    // The consumer's offset passes the message next, and may reach the next master sooner than this copy.
    let goal = leadership.durability_goal(turn, leadership.replica().is_some())?;
    let then = AfterAppend::SendBack { to, group, topic: original_topic, is_dead_letter, durability: goal };
    actions.push(Action::Append { messages: Append { messages: smallvec::smallvec![copy] }, then });
    Ok(())
}

/// Clients repeat a failed dead letter silently, so the operator has to hear of it from the broker.
pub(in crate::broker) fn warn_dead_letter_failed(turn: &Turn, topic: &str, group: &str, error: &Error) {
    tracing::warn!(
        broker = %turn.identity, topic, group, %error,
        "dead letter not stored; the message stays in its queue, and an ordered consumer waits until a later attempt succeeds"
    );
}

/// The dead letter topic of a group; a slave makes none, as above.
fn dead_letter_topic(catalogue: &mut Catalogue, turn: &Turn, group: &str) -> Result<Arc<str>, Error> {
    if turn.is_slave() {
        return Ok(topic_name::dlq_topic(group).into());
    }
    catalogue.dead_letter_topic(turn, group)
}
