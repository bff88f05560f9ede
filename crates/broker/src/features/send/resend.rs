//! Removal of stale properties from a message that a consumer received and sends again, as with
//! `producer.send(received)`.
//!
//! Such a send is a new message, but it still carries the system properties of its first delivery. If the broker
//! honoured them, they would fire a new timer immediately, begin a transaction that is never ended, or name the wrong
//! topic in a retry.

use mqcontainer_protocol::headers::send::SendRequest;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::properties::{self, Directives, key, value};
use mqcontainer_protocol::topic_name;

use crate::basics::context::BrokerContext;

/// Prefix of the producer group under which a slave that acts as master forwards due timer messages. A Java acting
/// master does not remove their delay properties, although the delay has elapsed.
const ACTING_MASTER_GROUP_PREFIX: &str = "InnerProducerGroup_";

/// Returns the properties with the stale ones removed. Returns `None` for a send to a retry, dead letter or system
/// topic, because such a send continues an existing delivery and keeps its properties.
pub(crate) fn without_stale_properties(
    context: &BrokerContext,
    header: &SendRequest<'_>,
    client_properties: &str,
) -> Option<String> {
    let topic = header.topic;
    if topic_name::is_retry(topic) || topic_name::is_dlq(topic) || topic.starts_with(topic_name::SYSTEM_PREFIX) {
        return None;
    }
    let mut stale = stale_delays(context, header, client_properties).to_vec();
    if has_stale_transaction_flag(header, client_properties) {
        stale.push(key::TRANSACTION_PREPARED);
    }
    // Remove the WAIT=false that a broker sets on a retry. A Java broker would obey it in a copy of the new message.
    if properties::get(client_properties, key::RETRY_TOPIC).is_some() {
        stale.push(key::WAIT_STORE_MSG_OK);
    }
    let mut text = client_properties.to_owned();
    for name in stale.into_iter().chain(Directives::DELIVERY_PROPERTIES).chain([key::POP_CK]) {
        properties::remove(&mut text, name);
    }
    Some(text)
}

/// Returns the names of the delay properties that have already elapsed and would override a new delay. If the message
/// has only one delay property, that property is kept, because the producer may have just set it.
fn stale_delays(context: &BrokerContext, header: &SendRequest<'_>, client_properties: &str) -> &'static [&'static str] {
    let has = |name| properties::get(client_properties, name).is_some();
    let time_property = |name| value::time(properties::get(client_properties, name)?);
    let is_time_in_future = time_property(key::TIMER_DELIVER_MS).is_some_and(|time| Millis(time) > context.time.wall);
    // `TIMER_OUT_MS` is present if the message has already waited as a timer, and holds the time of its timer wheel
    // slot.
    let Some(slot_time) = time_property(key::TIMER_OUT_MS) else {
        // The message has never been a timer. If it has `REAL_TOPIC`, a broker has already applied its delay level.
        // That old level must be removed if the producer has set a new time, because a level takes precedence.
        let has_new_time = is_time_in_future || has(key::TIMER_DELAY_SEC) || has(key::TIMER_DELAY_MS);
        return if has(key::REAL_TOPIC) && has_new_time { &[key::DELAY_TIME_LEVEL] } else { &[] };
    };
    let is_from_acting_master = header.producer_group.starts_with(ACTING_MASTER_GROUP_PREFIX);
    // Checks whether a delay in seconds is the one that produced the old timer slot. The tolerance is twice the timer
    // precision: once for rounding the delivery time to its slot, and once for the gap between the message's arrival
    // and its recorded enqueue time.
    let matches_slot = |seconds: i64| {
        let time =
            time_property(key::TIMER_ENQUEUE_MS).map(|enqueued| Millis(enqueued).plus(seconds.saturating_mul(1_000)));
        time.is_some_and(|time| {
            time.since(Millis(slot_time)).saturating_abs() <= 2 * context.config.timers.precision_millis
        })
    };
    if is_time_in_future && !is_from_acting_master {
        // The producer has set a new delivery time.
        &[key::DELAY_TIME_LEVEL, key::TIMER_DELAY_SEC, key::TIMER_DELAY_MS]
    } else if is_from_acting_master || Directives::parse(client_properties).delay_level > 0 {
        // The message is due now, or the producer has set a new delay level.
        &key::TIMERS
    } else if has(key::TIMER_DELAY_MS) && time_property(key::TIMER_DELAY_SEC).is_some_and(matches_slot) {
        // The delay in seconds is the old one, so the delay in milliseconds is new.
        &[key::TIMER_DELAY_SEC]
    } else {
        &[]
    }
}

/// Returns whether `TRAN_MSG` (`key::TRANSACTION_PREPARED`) is left over from a committed transaction of another
/// producer group.
///
/// A half message that was read from a system topic is not committed. It is recognized by `REAL_TOPIC`, which names its
/// destination. A committed message that a consumer has retried also has `REAL_TOPIC`, but together with `RETRY_TOPIC`.
fn has_stale_transaction_flag(header: &SendRequest<'_>, client_properties: &str) -> bool {
    let has = |name| properties::get(client_properties, name).is_some();
    let is_from_other_group = !header.producer_group.is_empty()
        && properties::get(client_properties, key::PRODUCER_GROUP).is_some_and(|group| group != header.producer_group);
    is_from_other_group && has(key::TRANSACTION_ID) && (!has(key::REAL_TOPIC) || has(key::RETRY_TOPIC))
}
