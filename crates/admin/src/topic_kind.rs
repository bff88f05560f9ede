//! What a topic is for: the type of its messages, and whether the brokers maintain it themselves.

use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::topic_name;

use super::Broker;

/// The attribute that holds the type of a topic's messages.
pub const MESSAGE_TYPE: &str = "message.type";

/// What a topic's settings say about the order of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TopicOrder {
    /// Nothing. The order matters only if an ordered group consumes the topic.
    ByGroup,
    /// It accepts message groups, or has the flag `order`.
    Fifo,
    /// It has lite topics.
    Lite,
}

impl TopicOrder {
    pub(crate) fn of(config: &TopicConfig) -> TopicOrder {
        match config.attributes.get(MESSAGE_TYPE).map(String::as_str) {
            Some("LITE") => TopicOrder::Lite,
            Some("FIFO" | "MIXED") => TopicOrder::Fifo,
            _ if config.order => TopicOrder::Fifo,
            _ => TopicOrder::ByGroup,
        }
    }

    pub(crate) fn is_declared(self) -> bool {
        self != TopicOrder::ByGroup
    }
}

/// Returns whether the broker created this topic for its own use, or for a group's retries or dead letters.
pub(super) fn is_internal(topic: &str, broker: &Broker) -> bool {
    is_built_in(topic, broker) || topic_name::is_retry(topic) || topic_name::is_dlq(topic)
}

/// Why a topic cannot be created if [`is_built_in`] holds for any broker.
pub(super) const RESERVED_NAME: &str =
    "the name is reserved for a built-in topic, as those of brokers and clusters are; choose another";

/// Returns whether the broker has a topic of this name for its own use.
pub(super) fn is_built_in(topic: &str, broker: &Broker) -> bool {
    topic_name::is_system(topic) || is_namesake(topic, broker) || topic_name::reply_topic(&broker.cluster) == topic
}

/// Returns whether this is the built-in topic that is named after the broker or its cluster. Its messages come from clients.
pub(super) fn is_namesake(topic: &str, broker: &Broker) -> bool {
    !topic_name::is_system(topic) && (broker.name == topic || broker.cluster == topic)
}
