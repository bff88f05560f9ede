//! Messages that the broker writes or reroutes on its own behalf, shared by several features.

use std::net::SocketAddr;

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId};
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::{lmq, timer, topic_name};
use mqcontainer_store::NewMessage;

use crate::basics::context::BrokerContext;

/// Builds a message for queue 0 of a system topic. With such messages, a broker records its own state changes in the
/// commit log, where recovery and the other replicas read them.
pub(crate) fn system_message(
    topic: &'static str,
    now: Millis,
    host: SocketAddr,
    properties: String,
    body: Bytes,
) -> NewMessage {
    NewMessage {
        topic: topic.into(),
        queue: QueueId(0),
        flag: 0,
        sys_flag: 0,
        born: now,
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
        properties: properties.into(),
        body,
    }
}

/// Moves a message to the timer topic without validating the delivery time. Returns its timer wheel slot, identified by
/// the slot's start time.
pub(crate) fn schedule_as_timer(context: &BrokerContext, message: &mut NewMessage, time: Millis) -> Millis {
    let slot = timer::slot_of(time, context.config.timers.precision_millis);
    move_to_timer_slot(message, slot);
    slot
}

/// Readdresses a message to the timer topic, to be delivered in the timer wheel slot that starts at `slot`.
pub(crate) fn move_to_timer_slot(message: &mut NewMessage, slot: Millis) {
    let mut text = String::from_utf8_lossy(&message.properties).into_owned();
    properties::set(&mut text, key::TIMER_OUT_MS, itoa::Buffer::new().format(slot.0));
    properties::set(&mut text, key::REAL_TOPIC, &message.topic);
    properties::set(&mut text, key::REAL_QUEUE_ID, itoa::Buffer::new().format(message.queue.0));
    (message.topic, message.queue, message.properties) = (topic_name::WHEEL_TIMER.into(), QueueId(0), text.into());
}

/// Builds the tombstone of a topic or a light message queue. Returns `None` for an invalid name, to which no message
/// can have been sent.
pub(crate) fn tombstone_message(context: &BrokerContext, topic: &str) -> Option<NewMessage> {
    if topic_name::check_topic(topic).is_err() && !lmq::is_non_lite_lmq(topic) {
        return None;
    }
    let body = Bytes::copy_from_slice(topic.as_bytes());
    Some(system_message(topic_name::TOPIC_TOMBSTONES, context.time.wall, context.store_host(), String::new(), body))
}
