//! What a topic is for: the type of its messages, and whether the brokers maintain it themselves.

use mqcontainer_protocol::topic_name;

use super::Broker;

/// The attribute that holds the type of a topic's messages.
pub const MESSAGE_TYPE: &str = "message.type";

/// Returns whether the broker created this topic for its own use, or for a group's retries or dead letters.
pub(super) fn is_internal(topic: &str, broker: &Broker) -> bool {
    topic_name::is_system(topic)
        || topic_name::is_retry(topic)
        || topic_name::is_dlq(topic)
        || [&broker.name, &broker.cluster, &topic_name::reply_topic(&broker.cluster)].iter().any(|name| *name == topic)
}
