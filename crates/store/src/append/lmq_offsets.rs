//! Adds to a new message the property with its offsets in the light message queues (LMQs) that it lists.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_config::StoreOptions;
use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::properties::{self, key};
use mqcontainer_protocol::{lite, lmq, topic_name};

use super::message::{Append, NewMessage};
use crate::consume_queue::lmq::{LMQ_QUEUE_ID, assigns_offsets, dispatch_list, lmq_count};
use crate::consume_queue::table::QueueTable;

/// Hard limit on the number of LMQs, regardless of the properties that clients send.
const LMQS_MAX: usize = 2_000_000;

/// Returns a copy of `append` in which each message that lists LMQs has a property with its offsets in them, or `None`
/// if there is no such message. The offsets are not reserved, so no other append may be written before this one.
pub(super) fn with_queue_offsets(store: &StoreOptions, queues: &QueueTable, append: &Append) -> Option<Append> {
    // Return before the copy if no message lists an LMQ.
    append.messages.iter().find_map(|message| dispatch_list(&message.topic, &message.properties))?;
    let (mut updated, mut assigned_counts) = (append.clone(), BTreeMap::<&str, i64>::new());
    for (original, message) in append.messages.iter().zip(&mut updated.messages) {
        if let Some(list) = dispatch_list(&original.topic, &original.properties) {
            message.properties = properties_with_offsets(store, queues, original, list, &mut assigned_counts).into();
        } else if topic_name::is_lmq(&original.topic) && original.queue == LMQ_QUEUE_ID {
            // This message is sent directly to an LMQ and takes an offset there. Count it, because a later message of
            // this append may list the same LMQ.
            *assigned_counts.entry(&original.topic).or_default() += 1;
        }
    }
    Some(updated)
}

/// Returns a message's properties with its offsets in the LMQs of `list`. `assigned_counts` holds the number of offsets
/// that earlier messages of the same append take in each LMQ.
///
/// A message that cannot be added to all of its LMQs gets no offsets, and reaches only its topic. The broker normally
/// rejects such a message when it is sent, but the settings may change while a delayed message waits for delivery.
fn properties_with_offsets<'a>(
    store: &StoreOptions,
    queues: &QueueTable,
    message: &NewMessage,
    list: &'a str,
    assigned_counts: &mut BTreeMap<&'a str, i64>,
) -> String {
    let mut text = String::from_utf8_lossy(&message.properties).into_owned();
    properties::remove(&mut text, key::INNER_MULTI_QUEUE_OFFSET);
    if !assigns_offsets(store, list) {
        // Offsets that the producer supplied must not stay in the record, because the dispatcher would use them to add
        // the message to the LMQs.
        return text;
    }
    let offset_in = |name: &str| {
        let next = queues.get(name, LMQ_QUEUE_ID).map(|queue| queue.next_offset());
        let next = next.or_else(|| (lmq_count(queues) < LMQS_MAX).then_some(QueueOffset(0)))?;
        let assigned = assigned_counts.get(name).copied().unwrap_or(0);
        lmq::accepts_messages_of(name, &message.topic).then(|| (next + assigned).to_string())
    };
    let Some(offsets) = lmq::split_list(list).map(offset_in).collect::<Option<Vec<_>>>() else { return text };
    let length_without_offsets = text.len();
    properties::append(&mut text, key::INNER_MULTI_QUEUE_OFFSET, &offsets.join(","));
    // If the offsets make the properties too long, omit them, so that the message still reaches its topic. A
    // message for a lite topic would then never be consumed, because its consumers do not read the parent topic. Such a
    // message therefore keeps its offsets, and its append fails instead.
    if text.len() > properties::LENGTH_MAX && lite::split(list).is_none() {
        text.truncate(length_without_offsets);
        return text;
    }
    for name in lmq::split_list(list).collect::<BTreeSet<_>>() {
        *assigned_counts.entry(name).or_default() += 1;
    }
    text
}
