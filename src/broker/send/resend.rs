//! A received message that is sent again, as `producer.send(received)` does, is a new message.
//!
//! It still carries the system properties of its first delivery. Taken at face value, they would fire a new timer at once, begin a transaction that nobody
//! ends, or name the wrong topic in a retry.

use crate::broker::engine::context::Turn;
use crate::protocol::headers::send::SendRequest;
use crate::protocol::ids::Millis;
use crate::protocol::properties::{self, Directives, key};
use crate::protocol::topic_name;

/// The producer group with which an acting slave forwards messages that are due. Java's leaves the served delay in the properties.
const ESCAPE_GROUP_PREFIX: &str = "InnerProducerGroup_";

const TIMER_PROPERTIES: [&str; 3] = [key::TIMER_DELAY_SEC, key::TIMER_DELAY_MS, key::TIMER_DELIVER_MS];

/// The properties without what is stale. None for retries, dead letters and sends to the broker's own topics, which continue a delivery.
pub(super) fn without_stale_properties(
    turn: &Turn,
    header: &SendRequest<'_>,
    client_properties: &str,
) -> Option<String> {
    let topic = header.topic;
    if topic_name::is_retry(topic) || topic_name::is_dlq(topic) || topic.starts_with(topic_name::SYSTEM_PREFIX) {
        return None;
    }
    let mut stale = stale_delays(turn, header, client_properties).to_vec();
    if is_committed_elsewhere(header, client_properties) {
        stale.push(key::TRANSACTION_PREPARED);
    }
    // A broker sets WAIT=false on a retry; the new message must be acknowledged as safely as any other.
    if properties::get(client_properties, key::RETRY_TOPIC).is_some() {
        stale.push(key::WAIT_STORE_MSG_OK);
    }
    let mut text = client_properties.to_owned();
    for name in stale.into_iter().chain(Directives::DELIVERY_PROPERTIES).chain([key::POP_CK]) {
        properties::remove(&mut text, name);
    }
    Some(text)
}

/// The delays that have been served and would override a new one. A delay that stands alone is honoured again, since the producer may have set it again.
fn stale_delays(turn: &Turn, header: &SendRequest<'_>, client_properties: &str) -> &'static [&'static str] {
    let has = |name| properties::get(client_properties, name).is_some();
    let number = |name| properties::get(client_properties, name)?.parse::<i64>().ok();
    let is_time_in_future = number(key::TIMER_DELIVER_MS).is_some_and(|time| Millis(time) > turn.time.wall);
    let Some(slot) = number(key::TIMER_OUT_MS) else {
        let has_new_time = is_time_in_future || has(key::TIMER_DELAY_SEC) || has(key::TIMER_DELAY_MS);
        return if has(key::REAL_TOPIC) && has_new_time { &[key::DELAY_TIME_LEVEL] } else { &[] };
    };
    let is_escape = header.producer_group.starts_with(ESCAPE_GROUP_PREFIX);
    // The slot begins less than one precision before the time, which was counted from about the moment of the enqueue.
    let matches_slot = |seconds: i64| {
        let time = number(key::TIMER_ENQUEUE_MS).map(|enqueued| Millis(enqueued).plus(seconds.saturating_mul(1_000)));
        time.is_some_and(|time| time.since(Millis(slot)).saturating_abs() <= 2 * turn.config.timers.precision_millis)
    };
    if is_time_in_future && !is_escape {
        &[key::DELAY_TIME_LEVEL, key::TIMER_DELAY_SEC, key::TIMER_DELAY_MS]
    } else if is_escape || number(key::DELAY_TIME_LEVEL).is_some_and(|level| level > 0) {
        &TIMER_PROPERTIES
    } else if has(key::TIMER_DELAY_MS) && number(key::TIMER_DELAY_SEC).is_some_and(matches_slot) {
        &[key::TIMER_DELAY_SEC]
    } else {
        &[]
    }
}

/// Whether `TRAN_MSG` is left from the committed transaction of another producer group. A half message that was read
/// from a system topic is not committed, and still names its destination.
fn is_committed_elsewhere(header: &SendRequest<'_>, client_properties: &str) -> bool {
    let has = |name| properties::get(client_properties, name).is_some();
    let is_of_other_group =
        properties::get(client_properties, key::PRODUCER_GROUP).is_some_and(|group| group != header.producer_group);
    is_of_other_group && has(key::TRANSACTION_ID) && (!has(key::REAL_TOPIC) || has(key::RETRY_TOPIC))
}
