//! The topic that a retry or dead letter names as its origin.
//!
//! The record that a consumer sends back is often not in that topic: it may be an earlier retry, a dead letter, or a
//! message that still waits for its delivery time.

use mqcontainer_protocol::pop::Source;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::topic_name;

use crate::tables::filter::retry::{DIVERTED, REQUEUED};

/// Records in `properties` where a message that `group` sends back came from. `stored_in` is the topic of its record.
///
/// `RETRY_TOPIC` names the topic to which the producer sent the message. If the group has received it from the retry or
/// dead letter topic of another group, `DLQ_ORIGIN_TOPIC` names that topic, so that it can be resent there.
pub(crate) fn set_origin(properties: &mut String, stored_in: &str, group: &str) {
    let property = |name| properties::get(properties, name);
    let is_waiting = matches!(stored_in, topic_name::SCHEDULE | topic_name::WHEEL_TIMER | topic_name::TRANSACTION_HALF);
    let stored_in = property(key::REAL_TOPIC).filter(|_| is_waiting).unwrap_or(stored_in);
    let earlier_origin = property(key::RETRY_TOPIC);
    let is_own_topic = |prefix| stored_in.strip_prefix(prefix) == Some(group);
    let received_from = if is_own_topic(topic_name::RETRY_PREFIX) || is_own_topic(topic_name::DLQ_PREFIX) {
        // Java and release 0.1.0 name the POP retry topic in the dead letter of a POP retry.
        Source::popped_topic(earlier_origin.unwrap_or(stored_in), group)
    } else if earlier_origin.is_none() || property(key::ORIGIN_GROUP) == Some(group) {
        Source::popped_topic(stored_in, group)
    } else {
        // This is no POP retry of the group, even if the topic's name looks like it.
        stored_in
    };
    // In an ordinary topic, an earlier origin is left over from a message that an application has sent on.
    let holds_copies = topic_name::is_retry(received_from) || topic_name::is_dlq(received_from);
    let origin = earlier_origin.filter(|_| holds_copies).unwrap_or(received_from).to_owned();
    let other_groups_topic = (received_from != origin).then(|| received_from.to_owned());
    properties::remove(properties, DIVERTED);
    properties::remove(properties, REQUEUED);
    properties::set(properties, key::RETRY_TOPIC, &origin);
    match other_groups_topic {
        Some(topic) => properties::set(properties, key::DLQ_ORIGIN_TOPIC, &topic),
        None => properties::remove(properties, key::DLQ_ORIGIN_TOPIC),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_is_the_topic_of_the_producer() {
        let from = |topic| (key::RETRY_TOPIC, topic);
        for (stored_in, pairs, other_groups_topic) in [
            ("t", vec![], None),
            ("t", vec![from("stale"), (key::REAL_TOPIC, "stale"), (key::DLQ_ORIGIN_TOPIC, "%DLQ%stale")], None),
            ("%RETRY%g", vec![from("t")], None),
            ("%RETRY%g_t", vec![], None),
            ("%RETRY%g+t", vec![from("stale"), (key::ORIGIN_GROUP, "g")], None),
            ("%DLQ%g", vec![from("%RETRY%g_t")], None),
            (topic_name::SCHEDULE, vec![from("t"), (key::REAL_TOPIC, "%RETRY%g")], None),
            ("%RETRY%g_x", vec![from("t")], Some("%RETRY%g_x")),
            ("%RETRY%g_%DLQ%h", vec![from("t"), (key::ORIGIN_GROUP, "g")], Some("%DLQ%h")),
        ] {
            let mut text = properties::from_pairs(pairs);
            set_origin(&mut text, stored_in, "g");
            let names = [key::RETRY_TOPIC, key::DLQ_ORIGIN_TOPIC].map(|name| properties::get(&text, name));
            assert_eq!(names, [Some("t"), other_groups_topic], "{stored_in}");
        }
    }
}
