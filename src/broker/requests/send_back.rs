//! CONSUMER_SEND_MSG_BACK (36): a consumer gives a message back; it comes again through %RETRY%group after a delay, or
//! goes to %DLQ%group when it was tried too often (Java: `AbstractSendMessageProcessor.consumerSendMsgBack`).
//!
//! The answer comes as soon as the message is in the log, as in Java: a client that hears of a late sync or slave, or hears nothing in
//! time, gives the message back once more, and it comes twice. Only a DLedger group is waited for, which could still lose it.

use std::sync::Arc;

use bytes::Bytes;

use crate::broker::action::{Action, AfterAppend, AfterEscape, AfterRecord, RequestId};
use crate::broker::catalogue::Catalogue;
use crate::broker::core::Core;
use crate::broker::delivery::escape;
use crate::broker::error::Error;
use crate::broker::leadership::Leadership;
use crate::broker::requests::send::delay;
use crate::broker::schedule::Schedule;
use crate::broker::turn::Turn;
use crate::protocol::command::Command;
use crate::protocol::headers::send::SendBackRequest;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueId};
use crate::protocol::properties::{self, key};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::sys_flag::{self, perm};
use crate::protocol::topic_name;
use crate::store::{Append, NewMessage};

use crate::broker::catalogue::lookup::TOPICS_FULL;

/// Delay level of the first retry when the client leaves it to the broker (10 s with Java's levels).
const FIRST_RETRY_LEVEL: i32 = 3;

/// A send-back whose message is being looked up.
#[derive(Debug)]
pub struct SendBack {
    to: RequestId,
    at: PhysicalOffset,
    group: Arc<str>,
    retry_topic: Arc<str>,
    retry_queue: QueueId,
    delay_level: i32,
    tries_max: i32,
}

impl SendBack {
    /// Who waits.
    pub(in crate::broker) fn to(&self) -> RequestId {
        self.to
    }

    /// The delay level after so many tries: the client's, or each time the next one.
    fn level_after(&self, tried: i32) -> i32 {
        if self.delay_level == 0 { FIRST_RETRY_LEVEL.saturating_add(tried) } else { self.delay_level }
    }
}

impl Core {
    /// Checks a send-back and looks the message up.
    pub(in crate::broker) fn send_back(
        &mut self,
        now: Millis,
        to: RequestId,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> Result<(), Error> {
        let header = SendBackRequest::decode(&command.ext)?;
        let (group, settings) = self.catalogue.group_in_use(&self.turn, header.group)?;
        if !perm::is_writable(i32::from(self.turn.config.requests.permission)) {
            return Err(Error::BrokerNotWritable { broker: self.turn.config.addresses.client.to_string() });
        }
        if settings.retry_queue_nums <= 0 {
            actions.push(Action::Reply { to, response: super::ok() });
            return Ok(());
        }
        let retry_topic =
            retry_topic(&mut self.catalogue, &self.turn, now, &group, settings.retry_queue_nums, header.unit_mode)?;
        self.queue_turn = self.queue_turn.wrapping_add(1) & i32::MAX;
        let send_back = SendBack {
            to,
            at: header.offset,
            group,
            retry_topic,
            retry_queue: QueueId(self.queue_turn % settings.retry_queue_nums),
            delay_level: header.delay_level,
            tries_max: super::reconsume_times_max(command, header.max_reconsume_times, &settings),
        };
        actions.push(Action::ReadRecord { at: header.offset, then: AfterRecord::SendBack(Box::new(send_back)) });
        Ok(())
    }
}

/// The retry topic of a group. A slave makes no topic: the master that takes the message does.
fn retry_topic(
    catalogue: &mut Catalogue,
    turn: &Turn,
    now: Millis,
    group: &str,
    queues: i32,
    unit_mode: bool,
) -> Result<Arc<str>, Error> {
    let name = topic_name::retry_topic(group);
    if turn.is_slave() {
        return Ok(name.into());
    }
    catalogue.check_open(turn, &name)?;
    let sys_flag = if unit_mode { sys_flag::topic::UNIT_SUB } else { 0 };
    let (retry_topic, config) = catalogue.topics.ensure(now, &name, queues, false, sys_flag).ok_or(TOPICS_FULL)?;
    if !perm::is_writable(config.perm) {
        return Err(Error::TopicNotWritable { topic: name });
    }
    Ok(retry_topic)
}

/// The message was found; its copy goes to the retry or the dead letter topic.
pub(in crate::broker) fn send_back_found(
    catalogue: &mut Catalogue,
    schedule: &Schedule,
    leadership: &Leadership,
    turn: &Turn,
    send_back: &SendBack,
    record: Option<Bytes>,
    actions: &mut Vec<Action>,
) -> Result<(), Error> {
    let missing = || Error::MessageNotFound { offset: send_back.at };
    let record = record.ok_or_else(missing)?;
    let message = RecordView::parse(&record, BodyCrc::Trust).map_err(|_| missing())?;
    let mut properties = message.properties_text().into_owned();
    if properties::get(&properties, key::RETRY_TOPIC).is_none() {
        properties::set(&mut properties, key::RETRY_TOPIC, message.topic);
    }
    if properties::get(&properties, key::ORIGIN_MESSAGE_ID).is_none_or(|id| id.trim().is_empty()) {
        let id = message.message_id();
        properties::set(&mut properties, key::ORIGIN_MESSAGE_ID, &id);
    }
    properties::set(&mut properties, key::WAIT_STORE_MSG_OK, "false");
    let original: Arc<str> = properties::get(&properties, key::RETRY_TOPIC).unwrap_or_default().into();
    // The record was read meanwhile.
    catalogue.check_open(turn, &send_back.retry_topic)?;
    let dead = message.reconsume_times >= send_back.tries_max || send_back.delay_level < 0;
    let (mut topic, mut queue, level) = if dead {
        properties::remove(&mut properties, key::DELAY_TIME_LEVEL);
        (dead_letter_of(catalogue, turn, &send_back.group)?, QueueId(0), 0)
    } else {
        let level = send_back.level_after(message.reconsume_times);
        if !topic_name::is_retry(message.topic) {
            properties::set(&mut properties, key::ORIGIN_QUEUE_ID, &message.queue_id.to_string());
        }
        properties::set(&mut properties, key::DELAY_TIME_LEVEL, &level.to_string());
        (Arc::clone(&send_back.retry_topic), send_back.retry_queue, level)
    };
    delay(schedule, level, &mut topic, &mut queue, &mut properties);
    let copy = NewMessage {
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
    let (to, group) = (send_back.to, Arc::clone(&send_back.group));
    if turn.is_slave() {
        actions.push(escape(catalogue, copy, AfterEscape::SendBack { to, group, topic: original, dead }));
        return Ok(());
    }
    // The consumer's offset passes the message next, and may reach the next master sooner than this copy.
    let goal = leadership.goal(turn, leadership.replica().is_some())?;
    let then = AfterAppend::SendBack { to, group, topic: original, dead, goal };
    actions.push(Action::Append { messages: Append { messages: smallvec::smallvec![copy] }, then });
    Ok(())
}

/// The dead letter topic of a group; a slave makes none, as above.
fn dead_letter_of(catalogue: &mut Catalogue, turn: &Turn, group: &str) -> Result<Arc<str>, Error> {
    if turn.is_slave() {
        return Ok(topic_name::dlq_topic(group).into());
    }
    catalogue.dead_letter_topic(turn, group)
}
