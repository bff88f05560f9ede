//! Light message queues (LMQs), including those of lite topics. A message that lists LMQs gets an entry in each of
//! them, besides the one in its topic's queue (Java: `LmqDispatch`).
//!
//! Two record properties hold the LMQs' names and the offsets in them (`protocol/lmq.rs`), so recovery and followers
//! build the same queues from the log. A delayed or half message gets its offsets when it is delivered to its real
//! topic.
//!
//! The settings `enableLmq` and `enableMultiDispatch` only decide whether new messages get LMQ offsets. Messages of
//! lite topics get them regardless. A record that has offsets is always dispatched, so the queues match the log
//! whatever the settings were.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use smallvec::SmallVec;

use super::queue::Queue;
use crate::protocol::ids::{QueueId, QueueOffset};
use crate::protocol::properties::{self, key};
use crate::protocol::{lite, lmq, topic_name};
use crate::store::message::{Append, NewMessage};
use crate::store::read::view::View;
use crate::store::shared::Shared;

/// The id of an LMQ's only queue.
pub const LMQ_QUEUE_ID: QueueId = QueueId(0);

/// Hard limit on the number of LMQs, regardless of the properties that clients send.
const LMQS_MAX: usize = 2_000_000;

/// Returns the list of LMQs in the properties of a message in `topic`. Returns `None` if there is no list, or if the
/// listed LMQs accept no messages from `topic`. A lite topic accepts only messages of its parent topic. Other LMQs
/// accept messages of all topics except retry, dead letter, LMQ and system topics.
fn dispatch_list<'p>(topic: &str, properties: &'p [u8]) -> Option<&'p str> {
    let list = lmq::dispatch_list(properties)?;
    let is_dispatched = match lite::split(list) {
        Some((parent, _)) => parent == topic,
        None => lmq::topic_feeds_non_lite_lmqs(topic),
    };
    is_dispatched.then_some(list)
}

/// Returns whether the settings allow this store to give a new message offsets in the LMQs of `list`.
fn assigns_offsets(shared: &Shared, list: &str) -> bool {
    shared.options.store.multi_dispatch || lite::split(list).is_some()
}

/// Returns whether a new message in `topic` would create an LMQ.
pub(crate) fn needs_new_lmq(shared: &Shared, topic: &str, properties: &[u8]) -> bool {
    let list = dispatch_list(topic, properties).filter(|list| assigns_offsets(shared, list));
    list.is_some_and(|list| lmq::split_list(list).any(|name| shared.queues.get(name, LMQ_QUEUE_ID).is_none()))
}

/// Returns the name of each LMQ that a message lists, with the queue offset that the message was assigned in that LMQ.
/// A name that is listed twice is returned once.
pub(crate) fn names_and_offsets<'p>(topic: &str, properties: &'p [u8]) -> SmallVec<[(&'p str, QueueOffset); 4]> {
    let Some(list) = dispatch_list(topic, properties) else { return SmallVec::new() };
    let mut found: SmallVec<[_; 4]> =
        lmq::stored_offsets(list, properties).filter(|(name, _)| lmq::accepts_messages_of(name, topic)).collect();
    found.sort_unstable();
    found.dedup_by_key(|(name, _)| *name);
    found
}

/// Returns a copy of `append` in which each message that lists LMQs has a property with its offsets in them, or `None`
/// if there is no such message. The offsets are not reserved, so no other append may be written before this one.
pub(crate) fn with_queue_offsets(shared: &Shared, append: &Append) -> Option<Append> {
    // Return before the copy if no message lists an LMQ.
    append.messages.iter().find_map(|message| dispatch_list(&message.topic, &message.properties))?;
    let (mut updated, mut assigned_counts) = (append.clone(), BTreeMap::<&str, i64>::new());
    for (original, message) in append.messages.iter().zip(&mut updated.messages) {
        if let Some(list) = dispatch_list(&original.topic, &original.properties) {
            message.properties = properties_with_offsets(shared, original, list, &mut assigned_counts).into();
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
    shared: &Shared,
    message: &NewMessage,
    list: &'a str,
    assigned_counts: &mut BTreeMap<&'a str, i64>,
) -> String {
    let mut text = String::from_utf8_lossy(&message.properties).into_owned();
    properties::remove(&mut text, key::INNER_MULTI_QUEUE_OFFSET);
    if !assigns_offsets(shared, list) {
        // Offsets that the producer supplied must not stay in the record, because the dispatcher would use them to add
        // the message to the LMQs.
        return text;
    }
    let offset_in = |name: &str| {
        let next = shared.queues.get(name, LMQ_QUEUE_ID).map(|queue| queue.next_offset());
        let next = next.or_else(|| (lmq_count(shared) < LMQS_MAX).then_some(QueueOffset(0)))?;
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

/// Returns an LMQ, creating it if needed.
pub(crate) fn get_or_create(shared: &Shared, name: &str) -> Arc<Queue> {
    shared.queues.get_or_create(name, LMQ_QUEUE_ID, || name.into())
}

fn lmq_count(shared: &Shared) -> usize {
    shared.queues.lmq_count.load(Ordering::Relaxed)
}

impl View {
    /// Returns the sorted names of the lite queues (the LMQs that store lite topics) of `parent`, or of all topics.
    #[must_use]
    pub fn lite_queues(&self, parent: Option<&str>) -> Vec<Arc<str>> {
        self.shared.queues.lite_queue_names(parent)
    }

    /// Returns the number of LMQs, including those that store lite topics.
    #[must_use]
    pub fn lmq_count(&self) -> usize {
        lmq_count(&self.shared)
    }

    /// Returns whether an LMQ exists.
    #[must_use]
    pub fn has_lmq(&self, name: &str) -> bool {
        self.shared.queues.get(name, LMQ_QUEUE_ID).is_some()
    }

    /// Returns the list of LMQs to which this store would add a new message of `topic` with these properties.
    #[must_use]
    pub fn effective_dispatch_list<'p>(&self, topic: &str, properties: &'p [u8]) -> Option<&'p str> {
        dispatch_list(topic, properties).filter(|list| assigns_offsets(&self.shared, list))
    }

    /// Returns a number that distinguishes a lite queue from earlier or later ones of the same name while the store is
    /// open.
    #[must_use]
    pub fn lite_queue_incarnation(&self, queue: &str) -> Option<u64> {
        self.shared.queues.get(queue, LMQ_QUEUE_ID).map(|queue| queue.serial)
    }
}
