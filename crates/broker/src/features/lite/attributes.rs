//! Topic and group attributes that configure lite topics, and the assignment of a message to its lite topic's queue.
//!
//! Lite topics live under a *parent* topic, which has `message.type=LITE`. A group is *bound* to one parent by
//! `lite.bind.topic`. Each lite topic is stored as one LMQ (light message queue), whose name combines the names of the
//! parent and the lite topic.

use std::sync::Arc;

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::body::topic::TopicConfig;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::{lite, topic_name};

use crate::basics::error::Error;
use crate::tables::metadata::Metadata;

pub(crate) fn is_parent_topic(topic: &TopicConfig) -> bool {
    topic.attributes.get("message.type").is_some_and(|kind| kind == "LITE")
}

/// Returns how many minutes the topic's lite topics are kept after their last message. Zero or less means forever.
pub(super) fn expiration_minutes(topic: &TopicConfig) -> i64 {
    topic.attributes.get("lite.topic.expiration").and_then(|minutes| minutes.parse().ok()).unwrap_or(-1)
}

/// Returns the parent topic whose lite topics the group consumes, if any.
pub(crate) fn bound_topic(group: &SubscriptionGroupConfig) -> Option<&str> {
    group.attributes.get("lite.bind.topic").map(String::as_str)
}

/// Looks up a topic, and fails unless it is a parent of lite topics.
pub(crate) fn parent_topic<'c>(metadata: &'c Metadata, topic: &str) -> Result<(&'c Arc<str>, &'c TopicConfig), Error> {
    let (name, config) = metadata.topic(topic)?;
    let reason = || format!("topic {topic} has no lite topics: it needs the attribute message.type=LITE");
    if is_parent_topic(config) { Ok((name, config)) } else { Err(Error::InvalidParameter { reason: reason() }) }
}

/// A group that consumes the lite topics of a topic.
pub(crate) struct LiteGroup<'c> {
    pub(crate) name: &'c Arc<str>,
    pub(crate) config: &'c SubscriptionGroupConfig,
}

impl<'c> LiteGroup<'c> {
    pub(crate) fn find_bound_to(metadata: &'c Metadata, group: &str, topic: &str) -> Result<LiteGroup<'c>, Error> {
        let (name, config) = metadata.group(group)?;
        if bound_topic(config) != Some(topic) {
            let reason = format!(
                "group {group} does not consume these lite topics: it needs the attribute lite.bind.topic={topic}"
            );
            return Err(Error::InvalidParameter { reason });
        }
        Ok(LiteGroup { name, config })
    }

    pub(super) fn has_attribute_value(&self, attribute: &str, value: &str) -> bool {
        self.config.attributes.get(attribute).is_some_and(|actual| actual.eq_ignore_ascii_case(value))
    }

    /// Returns whether the group allows only one subscriber per lite topic at a time.
    pub(super) fn is_exclusive(&self) -> bool {
        self.has_attribute_value("lite.sub.model", "Exclusive")
    }

    /// Returns whether unsubscribing resets the group's offset, so that the next subscriber starts at the first
    /// message.
    pub(super) fn resets_offset_on_unsubscribe(&self) -> bool {
        self.has_attribute_value("lite.sub.reset.offset.unsubscribe", "true")
    }

    /// Returns whether the group's clients receive all lite topics without subscribing to them by name.
    pub(crate) fn is_wildcard(&self) -> bool {
        self.config.attributes.contains_key("lite.sub.wildcard")
    }
}

/// Validates a lite topic name from a client and returns the name of its queue.
pub(super) fn lmq_name(parent: &str, name: &str) -> Result<Arc<str>, Error> {
    let queue = lite::queue_name(parent, name);
    let reason = "a lite topic has none of $ , @ / \\ in its name, and at most 248 bytes together with its topic";
    lite::split(&queue).ok_or_else(|| Error::InvalidParameter { reason: reason.to_owned() })?;
    Ok(queue.into())
}

/// If a message for `topic` belongs to a lite topic, records that lite topic's queue in the message's `properties`. The
/// store then dispatches the message to the queue.
///
/// # Errors
/// The name is invalid, or a new message names a lite topic although its topic has none. A retry, a dead letter or a
/// forwarded message keeps the property of its original.
pub(crate) fn set_lite_queue_property(
    topic: &TopicConfig,
    producer_group: &str,
    was_stored_before: bool,
    properties: &mut String,
) -> Result<(), Error> {
    if !is_parent_topic(topic) {
        let name = &topic.topic_name;
        let is_copy = was_stored_before || topic_name::is_retry(name) || topic_name::is_dlq(name);
        if is_copy || properties::get(properties, key::LITE_TOPIC).is_none() {
            return Ok(());
        }
        let reason = format!(
            "the message names a lite topic, but topic {name} has none; send it to a topic with the attribute \
             message.type=LITE, or remove the lite topic"
        );
        return Err(Error::MessageIllegal { reason });
    }
    // An application may send a resent dead letter on as a new message, which is for all groups.
    if producer_group != lite::TOOLS_PRODUCER_GROUP {
        properties::remove(properties, key::RESENT_TO_GROUP);
    }
    let Some(name) = properties::get(properties, key::LITE_TOPIC) else { return Ok(()) };
    let queue = lmq_name(&topic.topic_name, name)?;
    properties::set(properties, key::INNER_MULTI_DISPATCH, &queue);
    Ok(())
}
