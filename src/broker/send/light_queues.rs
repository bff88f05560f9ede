//! Validation of the light message queues (LMQs) that a producer lists in `INNER_MULTI_DISPATCH`. The store adds the
//! message to them (`store/consume_queue/lmq.rs`).
//!
//! A delayed or transactional message is added to its LMQs only on delivery. It is still validated when it is sent,
//! because a later error could not be returned to the producer.

use crate::broker::engine::context::BrokerContext;
use crate::broker::error::Error;
use crate::protocol::lmq;
use crate::protocol::properties::{self, key};

/// Space that is reserved in the properties for what the broker adds to a delayed, timer or transactional message.
const BROKER_PROPERTIES_BYTES: usize = 1_024;

/// Checks that a message for `topic` can be added to all LMQs that its properties list.
///
/// # Errors
/// A name is invalid, the limit on LMQs is reached, or the properties would become too long when the store adds the
/// message's offset in each LMQ to them.
pub(super) fn check_dispatch_list(context: &BrokerContext, topic: &str, properties: &str) -> Result<(), Error> {
    // `topic_feeds_non_lite_lmqs` is false for topics whose messages are never added to LMQs, such as retry topics.
    if !context.config.store.multi_dispatch || !lmq::topic_feeds_non_lite_lmqs(topic) {
        return Ok(());
    }
    let Some(list) = properties::get(properties, key::INNER_MULTI_DISPATCH) else { return Ok(()) };
    // Accept a list that names no LMQ, because Java stores the message and ignores the list. A list that mixes LMQs and
    // other names is rejected below.
    if !list.contains(crate::protocol::topic_name::LMQ_PREFIX) {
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
    check_capacity(context, lmq::split_list(list))?;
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

/// Checks that the LMQs in `names` exist or may all be created.
///
/// # Errors
/// The limit on LMQs is reached, or the process has too little memory for a new one.
pub(super) fn check_capacity<'n>(
    context: &BrokerContext,
    names: impl Iterator<Item = &'n str> + Clone,
) -> Result<(), Error> {
    context.check_memory_for_new_entry(|| names.clone().any(|name| !context.view.has_lmq(name)))?;
    let limit = context.config.lite.topics_max;
    if context.view.has_capacity_for_lmqs(names, limit) { Ok(()) } else { Err(Error::LightQueuesFull { limit }) }
}
