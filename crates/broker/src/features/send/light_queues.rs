//! Validation of the light message queues (LMQs) that a producer lists in `INNER_MULTI_DISPATCH`, and the limit on the
//! number of LMQs, which include lite topics. The store adds the message to them (`store/consume_queue/lmq.rs`).
//!
//! A delayed or transactional message is added to its LMQs only on delivery. It is still validated when it is sent,
//! because a later error could not be returned to the producer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::{lite, lmq, topic_name};
use mqcontainer_store::NewMessage;

use crate::basics::context::BrokerContext;
use crate::basics::error::Error;

/// How long after its message is due a reservation ends if the queue has not been created. That happens after a
/// rollback or a recall.
const RESERVATION_GRACE_MILLIS: i64 = 60_000;

/// Space that is reserved in the properties for what the broker adds to a delayed, timer or transactional message.
const BROKER_PROPERTIES_BYTES: usize = 1_024;

/// Checks that a message for `topic` can be added to all LMQs that its properties list.
///
/// # Errors
/// A name is invalid, or the properties would become too long when the store adds the message's offset in each LMQ to
/// them.
pub(crate) fn check_dispatch_list(context: &BrokerContext, topic: &str, properties: &str) -> Result<(), Error> {
    // `topic_feeds_non_lite_lmqs` is false for topics whose messages are never added to LMQs, such as retry topics.
    if !context.config.store.multi_dispatch || !lmq::topic_feeds_non_lite_lmqs(topic) {
        return Ok(());
    }
    let Some(list) = properties::get(properties, key::INNER_MULTI_DISPATCH) else { return Ok(()) };
    // Accept a list that names no LMQ, because Java stores the message and ignores the list. A list that mixes LMQs and
    // other names is rejected below.
    if !list.contains(topic_name::LMQ_PREFIX) {
        return Ok(());
    }
    for name in lmq::split_list(list) {
        if !lmq::accepts_messages_of(name, topic) {
            let (key, limit) = (key::INNER_MULTI_DISPATCH, lmq::NAME_BYTES_MAX);
            let reason = format!(
                "{key} lists {name:?}; each name must start with %LMQ%, have at most {limit} bytes, contain no slash, \
                 backslash or control character, and not be a lite topic of another topic"
            );
            return Err(Error::MessageIllegal { reason });
        }
    }
    // A lite topic is stored as an LMQ. The size check does not apply if the list names only lite topics.
    let has_non_lite_lmq = lmq::split_list(list).any(lmq::is_non_lite_lmq);
    let size = properties.len() + lmq::offsets_bytes_max(list) + BROKER_PROPERTIES_BYTES;
    if has_non_lite_lmq && size > properties::LENGTH_MAX {
        let limit = properties::LENGTH_MAX;
        let reason = format!(
            "the properties may grow to {size} bytes with the offsets in the light message queues, but the limit is \
             {limit}; list fewer queues"
        );
        return Err(Error::MessageIllegal { reason });
    }
    Ok(())
}

/// The LMQs that accepted messages will create. They count towards the limit, which therefore also bounds their number.
/// Reservations are not saved, so those of delayed messages are lost in a restart or failover.
#[derive(Debug, Default)]
pub(crate) struct LmqReservations {
    ends: BTreeMap<Arc<str>, Millis>,
    by_end: BTreeSet<(Millis, Arc<str>)>,
}

impl LmqReservations {
    /// Reserves the missing LMQs of the messages that a client has sent to `topic`. Every request that stores a
    /// client's new messages must call this.
    ///
    /// # Errors
    /// The limit on LMQs would be exceeded, or the process has too little memory for a new one. Nothing is reserved.
    pub(crate) fn reserve(
        &mut self,
        context: &BrokerContext,
        topic: &str,
        messages: &[NewMessage],
    ) -> Result<(), Error> {
        let mut missing = BTreeMap::<&str, Millis>::new();
        for message in messages {
            for name in lmqs_of(context, topic, message).filter(|name| !context.view.has_lmq(name)) {
                let end = due_time(context, message).plus(RESERVATION_GRACE_MILLIS);
                missing.entry(name).and_modify(|known| *known = end.max(*known)).or_insert(end);
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        while let Some((_, name)) = self.by_end.first().filter(|(end, _)| *end <= context.time.wall).cloned() {
            self.release(&name);
        }
        let new_count = missing.keys().filter(|name| !self.ends.contains_key(**name)).count();
        context.check_memory_for_new_entry(|| new_count > 0)?;
        let limit = context.config.lite.topics_max;
        if new_count > limit.saturating_sub(context.view.lmq_count() + self.ends.len()) {
            let are_lite_topics = missing.keys().all(|name| lite::split(name).is_some());
            return Err(if are_lite_topics {
                Error::LiteTopicsFull { limit }
            } else {
                Error::LightQueuesFull { limit }
            });
        }
        for (name, end) in missing {
            let end = self.release(name).map_or(end, |earlier| earlier.max(end));
            let name: Arc<str> = name.into();
            self.by_end.insert((end, Arc::clone(&name)));
            self.ends.insert(name, end);
        }
        Ok(())
    }

    /// Ends the reservations of the LMQs that an append has created. If the append has failed, ends those of all its
    /// messages' LMQs.
    pub(crate) fn on_append_finished(&mut self, context: &BrokerContext, messages: &[NewMessage], has_failed: bool) {
        if self.ends.is_empty() {
            return;
        }
        for message in messages {
            for name in lmqs_of(context, &message.topic, message) {
                if has_failed || context.view.has_lmq(name) {
                    self.release(name);
                }
            }
        }
    }

    /// Ends a reservation, and returns the time at which it would have ended.
    fn release(&mut self, name: &str) -> Option<Millis> {
        let (name, end) = self.ends.remove_entry(name)?;
        self.by_end.remove(&(end, name));
        Some(end)
    }
}

/// Returns the LMQs that get an entry when `message` is stored in `topic`.
fn lmqs_of<'m>(
    context: &BrokerContext,
    topic: &'m str,
    message: &'m NewMessage,
) -> impl Iterator<Item = &'m str> + use<'m> {
    let listed = context.view.effective_dispatch_list(topic, &message.properties).into_iter().flat_map(lmq::split_list);
    listed.filter(move |name| lmq::accepts_messages_of(name, topic)).chain(context.serves_lmq(topic).then_some(topic))
}

/// Returns when a delayed or timer message is due, and the current time for any other message.
fn due_time(context: &BrokerContext, message: &NewMessage) -> Millis {
    let delayed_until = match &*message.topic {
        topic_name::WHEEL_TIMER => properties::get_stored(&message.properties, key::TIMER_OUT_MS)
            .and_then(|time| time.parse().ok())
            .map(Millis),
        // The schedule topic has one queue for each delay level.
        topic_name::SCHEDULE => usize::try_from(message.queue.0)
            .ok()
            .and_then(|index| context.config.delay_levels.0.get(index))
            .and_then(|delay| i64::try_from(delay.as_millis()).ok())
            .map(|delay| context.time.wall.plus(delay)),
        _ => None,
    };
    delayed_until.unwrap_or(context.time.wall)
}
