//! Keeps the copies of an accepted message within a record's limit of 32,767 bytes of properties.
//!
//! A producer may use all of that space. The broker later copies the message to retry it, to dead-letter it or to
//! deliver it after a delay. Each copy gets more properties, and must not fail because of the limit. An oversized copy
//! therefore drops properties that brokers and client libraries have added, the least useful first. The producer's own
//! properties are always kept.

use mqcontainer_protocol::ids::QueueId;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::NewMessage;

/// Purely informational properties, on which no delivery depends.
const INFORMATIONAL_PROPERTIES: [&str; 18] = [
    key::CRC32,
    key::TIMER_DEQUEUE_MS,
    key::TIMER_ENQUEUE_MS,
    key::MIN_OFFSET,
    key::MAX_OFFSET,
    key::CONSUME_START_TIMESTAMP,
    key::RECONSUME_TIME,
    key::MAX_RECONSUME_TIMES,
    key::TRANSACTION_CHECK_TIMES,
    key::INNER_MULTI_QUEUE_OFFSET,
    key::FIRST_POP_TIME,
    key::ORIGIN_GROUP,
    key::WAIT_STORE_MSG_OK,
    key::ORIGIN_QUEUE_ID,
    key::TRACE_SWITCH,
    key::MSG_REGION,
    key::CLUSTER,
    key::ORIGIN_MESSAGE_ID,
];

/// Properties that a message needs only while it waits in the schedule topic or the timer topic.
const DELAY_PROPERTIES: [&str; 3] = [key::DELAY_TIME_LEVEL, key::REAL_QUEUE_ID, key::REAL_TOPIC];

/// Space reserved for the property that the store adds later to record a message's offset in its lite topic: the
/// property's name, two separators and at most 15 digits.
const LITE_OFFSET_BYTES: usize = key::INNER_MULTI_QUEUE_OFFSET.len() + 17;

/// Removes dispensable properties until the message is within the limit. Returns whether it now fits. If it does not,
/// its properties are left unchanged.
///
/// If a retry does not fit together with its delay properties, this function redirects it from the schedule topic to
/// its retry topic, so that it is delivered without a delay.
pub(crate) fn shrink_to_limit(message: &mut NewMessage) -> bool {
    if message.properties.len() + LITE_OFFSET_BYTES <= properties::LENGTH_MAX {
        return true;
    }
    let mut text = String::from_utf8_lossy(&message.properties).into_owned();
    let is_lite = properties::get(&text, key::INNER_MULTI_DISPATCH)
        .and_then(mqcontainer_protocol::lite::split)
        .is_some_and(|(parent, _)| parent == &*message.topic);
    let limit = properties::LENGTH_MAX - if is_lite { LITE_OFFSET_BYTES } else { 0 };
    if message.properties.len() <= limit {
        return true;
    }
    if !remove_until_within(&mut text, &INFORMATIONAL_PROPERTIES, limit)
        && *message.topic == *topic_name::SCHEDULE
        && let Some(retry_topic) = properties::get(&text, key::REAL_TOPIC).filter(|topic| topic_name::is_retry(topic))
    {
        tracing::warn!(
            topic = retry_topic,
            "retrying a message without delay because the delay properties would exceed the size limit"
        );
        (message.topic, message.queue) = (retry_topic.into(), QueueId(0));
    }
    if !matches!(&*message.topic, topic_name::SCHEDULE | topic_name::WHEEL_TIMER) {
        remove_until_within(&mut text, &DELAY_PROPERTIES, limit);
    }
    let fits = remove_until_within(&mut text, &[key::RETRY_TOPIC], limit);
    if fits {
        message.properties = text.into();
    }
    fits
}

/// Removes `names` in their order until `text` is within `limit`. Returns whether `text` fits in the end.
fn remove_until_within(text: &mut String, names: &[&str], limit: usize) -> bool {
    for name in names {
        if text.len() > limit {
            properties::remove(text, name);
        }
    }
    text.len() <= limit
}
