//! Names and message properties of light message queues, or LMQs (Java: `LmqDispatch`, `MultiDispatchUtils`).
//!
//! An LMQ is a consume queue without a topic configuration. A producer lists LMQs in the property
//! `INNER_MULTI_DISPATCH`. The broker stores the message once, adds it to each listed queue, and records its offset in
//! each queue in the property `INNER_MULTI_QUEUE_OFFSET`. The queue of a lite topic ([`super::lite`]) is an LMQ that
//! belongs to a parent topic. All other LMQs are called non-lite.

use super::ids::QueueOffset;
use super::properties::{self, key};
use super::record::RecordView;
use super::{lite, topic_name};

/// Maximum length of an LMQ's name, which is used as a directory name.
pub const NAME_BYTES_MAX: usize = 255;
/// Maximum length of a `%LMQ%` group's name, which usually contains an MQTT client id.
pub const GROUP_BYTES_MAX: usize = 512;
/// Separates the elements of `INNER_MULTI_DISPATCH` and of `INNER_MULTI_QUEUE_OFFSET`.
pub const SEPARATOR: char = ',';
/// An offset of this value or more indicates corruption. It is too large for a queue file.
const QUEUE_OFFSET_MAX: i64 = 1 << 48;
/// Length of the largest offset in decimal digits, plus its separator.
const OFFSET_BYTES_MAX: usize = 16;

/// Returns whether `name` is a valid name of a non-lite LMQ. Unlike a topic name, it may contain nearly any character,
/// because it is usually derived from an MQTT topic filter.
#[must_use]
pub fn is_non_lite_lmq(name: &str) -> bool {
    topic_name::is_lmq(name)
        && name.len() <= NAME_BYTES_MAX
        && !name.contains(|c: char| matches!(c, '/' | '\\') || c.is_control())
        && lite::split(name).is_none()
}

/// Returns whether `name` is a valid name of a `%LMQ%` group, which needs no group configuration.
#[must_use]
pub fn is_lmq_group(name: &str) -> bool {
    topic_name::is_lmq(name) && name.len() <= GROUP_BYTES_MAX && !name.contains(char::is_control)
}

/// Returns whether messages that are stored in `topic` are added to non-lite LMQs. Retries and dead letters are not,
/// because the original message was already added. Delayed and half messages are added only when they reach their real
/// topic.
#[must_use]
pub fn topic_feeds_non_lite_lmqs(topic: &str) -> bool {
    !(topic_name::is_retry(topic)
        || topic_name::is_dlq(topic)
        || topic_name::is_lmq(topic)
        || topic.starts_with(topic_name::SYSTEM_PREFIX)
        || topic_name::is_forbidden_to_send(topic))
}

/// Returns whether a message in `topic` can be added to the LMQ `name`. A lite topic only takes messages of its parent.
#[must_use]
pub fn accepts_messages_of(name: &str, topic: &str) -> bool {
    match lite::split(name) {
        Some((parent, _)) => parent == topic,
        None => is_non_lite_lmq(name) && topic_feeds_non_lite_lmqs(topic),
    }
}

/// Returns a message's dispatch list, the value of `INNER_MULTI_DISPATCH`. Returns `None` if the message has no list,
/// and may also do so if the list names no LMQ.
#[must_use]
pub fn dispatch_list(properties: &[u8]) -> Option<&str> {
    // Fast path: every LMQ name starts with `%LMQ%`, and the properties of most messages contain no `%`.
    memchr::memchr(b'%', properties)?;
    properties::get_stored(properties, key::INNER_MULTI_DISPATCH)
}

/// Splits the value of `INNER_MULTI_DISPATCH` or `INNER_MULTI_QUEUE_OFFSET` into its elements. As in Java, trailing
/// separators are ignored.
pub fn split_list(list: &str) -> impl Iterator<Item = &str> + Clone {
    list.trim_end_matches(SEPARATOR).split(SEPARATOR)
}

/// Returns the maximum size of the `INNER_MULTI_QUEUE_OFFSET` property for a message with this dispatch list.
#[must_use]
pub fn offsets_bytes_max(list: &str) -> usize {
    key::INNER_MULTI_QUEUE_OFFSET.len() + 1 + split_list(list).count() * OFFSET_BYTES_MAX
}

/// Pairs each name of a stored message's dispatch list with the message's offset in that queue. As in Java, the result
/// is empty if the number of offsets differs from the number of names. A name with an invalid offset is skipped.
pub fn stored_offsets<'p>(list: &'p str, properties: &'p [u8]) -> impl Iterator<Item = (&'p str, QueueOffset)> {
    let offsets = properties::get_stored(properties, key::INNER_MULTI_QUEUE_OFFSET).map(split_list);
    let offsets = offsets.filter(|offsets| offsets.clone().count() == split_list(list).count());
    split_list(list).zip(offsets.into_iter().flatten()).filter_map(|(name, offset)| {
        let offset = offset.parse().ok().filter(|offset| (0..QUEUE_OFFSET_MAX).contains(offset))?;
        Some((name, QueueOffset(offset)))
    })
}

/// Returns the queue offset of a record that was read from `topic`. If `topic` is an LMQ, the offset comes from the
/// record's properties, because the header holds the offset in the topic that the message was sent to.
#[must_use]
pub fn offset_in(record: &RecordView<'_>, topic: &str) -> QueueOffset {
    let list = (topic != record.topic).then(|| dispatch_list(record.properties)).flatten();
    let found = list.and_then(|list| stored_offsets(list, record.properties).find(|(name, _)| *name == topic));
    found.map_or(record.queue_offset, |(_, offset)| offset)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse_offsets(list: &str, offsets: &str) -> Vec<(String, i64)> {
        let text = properties::from_pairs([(key::INNER_MULTI_QUEUE_OFFSET, offsets)]);
        stored_offsets(list, text.as_bytes()).map(|(name, offset)| (name.to_owned(), offset.0)).collect()
    }

    #[test]
    fn names_from_mqtt_are_valid_but_paths_and_lite_topics_are_not() {
        for name in ["%LMQ%home%+%", "%LMQ%home%#%", "%LMQ%a b@c%é", "%LMQ%$SYS%", "%LMQ%.."] {
            assert!(is_non_lite_lmq(name), "{name}");
        }
        for name in ["home", "%LMQ%../x", "%LMQ%a\\b", "%LMQ%a\nb", "%LMQ%$t$a", &format!("%LMQ%{}", "x".repeat(251))] {
            assert!(!is_non_lite_lmq(name), "{name}");
        }
    }

    #[test]
    fn only_messages_in_their_real_topic_are_dispatched() {
        assert!(
            accepts_messages_of("%LMQ%a", "t")
                && accepts_messages_of("%LMQ%$t$a", "t")
                && !accepts_messages_of("%LMQ%$u$a", "t")
        );
        let system_topics = [topic_name::SCHEDULE, topic_name::WHEEL_TIMER, topic_name::TRANSACTION_HALF];
        for topic in system_topics.into_iter().chain(["%RETRY%g", "%DLQ%g", "%LMQ%b"]) {
            assert!(!accepts_messages_of("%LMQ%a", topic), "{topic}");
        }
    }

    #[test]
    fn malformed_offsets_are_skipped() {
        assert_eq!(parse_offsets("a,b,", "3,4"), [("a".to_owned(), 3), ("b".to_owned(), 4)]);
        assert_eq!(parse_offsets("a,b,c,d", ",-1,281474976710656,4"), [("d".to_owned(), 4)]);
        assert_eq!(parse_offsets("a,b", "3,"), []);
    }

    proptest! {
        #[test]
        fn offsets_round_trip_within_their_size_limit(offsets in prop::collection::vec(0..QUEUE_OFFSET_MAX, 1..9)) {
            let list = vec!["q"; offsets.len()].join(",");
            let value = offsets.iter().map(i64::to_string).collect::<Vec<_>>().join(",");
            let stored = properties::from_pairs([(key::INNER_MULTI_QUEUE_OFFSET, value.as_str())]);
            prop_assert!(stored.len() <= offsets_bytes_max(&list));
            let parsed = parse_offsets(&list, &value);
            prop_assert_eq!(parsed.into_iter().map(|(_, offset)| offset).collect::<Vec<_>>(), offsets);
        }
    }
}
