//! Consume queues of lite topics. A lite message is in two queues: one of its parent topic, and the lite topic's own
//! (Java: `LmqDispatch`).
//!
//! Two record properties hold the lite queue's name and the offset in it, so recovery and followers build the same
//! queue from the log. The properties apply only under the parent topic: a delayed or half message gets its lite offset
//! when it is delivered there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::queue::Queue;
use crate::protocol::ids::{QueueId, QueueOffset};
use crate::protocol::lite;
use crate::protocol::properties::{self, key};
use crate::protocol::record::RecordView;
use crate::store::message::{Append, NewMessage};
use crate::store::read::view::View;
use crate::store::shared::Shared;

/// The only queue of a lite topic.
pub const LITE_QUEUE: QueueId = QueueId(0);

/// Hard limit on the number of lite topics, regardless of the properties that clients send.
const TOPICS_MAX: usize = 2_000_000;
/// A queue offset of this value or more indicates corruption. It is too large for a queue file.
const QUEUE_OFFSET_MAX: i64 = 1 << 48;

/// Returns the lite queue named in the properties, if it belongs to `topic`.
pub(crate) fn queue_name<'p>(topic: &str, properties: &'p [u8]) -> Option<&'p str> {
    // Fast path: most ordinary messages contain no `$` and stop here.
    memchr::memchr(b'$', properties)?;
    let queue = properties::get_stored(properties, key::INNER_MULTI_DISPATCH)?;
    (lite::split(queue)?.0 == topic).then_some(queue)
}

/// Returns the lite queue named in the properties and the message's offset in it.
fn queue_and_offset<'p>(topic: &str, properties: &'p [u8]) -> Option<(&'p str, QueueOffset)> {
    let queue = queue_name(topic, properties)?;
    let offset = properties::get_stored(properties, key::INNER_MULTI_QUEUE_OFFSET)?.parse().ok()?;
    (0..QUEUE_OFFSET_MAX).contains(&offset).then_some((queue, QueueOffset(offset)))
}

/// Returns a copy of `append` in which each lite message has a property with its offset in the lite queue, or `None` if
/// there is no lite message. The offsets are not reserved, so `append` must be the next thing written. A message that
/// would exceed the limit on lite topics gets no offset.
pub(crate) fn with_queue_offsets(shared: &Shared, append: &Append) -> Option<Append> {
    append.messages.iter().find_map(|message| queue_name(&message.topic, &message.properties))?;
    let (mut updated, mut assigned_counts) = (append.clone(), BTreeMap::<&str, i64>::new());
    for (original, message) in append.messages.iter().zip(&mut updated.messages) {
        let Some(name) = queue_name(&original.topic, &original.properties) else { continue };
        let mut text = String::from_utf8_lossy(&original.properties).into_owned();
        properties::remove(&mut text, key::INNER_MULTI_QUEUE_OFFSET);
        let next = shared.queues.get(name, LITE_QUEUE).map(|queue| queue.next_offset());
        if let Some(next) = next.or_else(|| (topic_count(shared) < TOPICS_MAX).then_some(QueueOffset(0))) {
            let assigned = assigned_counts.entry(name).or_default();
            properties::append(&mut text, key::INNER_MULTI_QUEUE_OFFSET, &(next + *assigned).to_string());
            *assigned += 1;
        }
        message.properties = text.into();
    }
    Some(updated)
}

/// Returns the lite queue of a message that has been through [`with_queue_offsets`], creating the queue if needed.
pub(crate) fn queue_for_message(shared: &Shared, message: &NewMessage) -> Option<Arc<Queue>> {
    queue_and_offset(&message.topic, &message.properties).map(|(name, _)| queue(shared, name))
}

/// Returns the name of a record's lite queue and the record's offset in it.
pub(crate) fn record_queue_and_offset<'r>(record: &RecordView<'r>) -> Option<(&'r str, QueueOffset)> {
    queue_and_offset(record.topic, record.properties)
}

pub(crate) fn queue(shared: &Shared, name: &str) -> Arc<Queue> {
    shared.queues.get_or_create(name, LITE_QUEUE, || name.into())
}

fn topic_count(shared: &Shared) -> usize {
    shared.queues.lite_count.load(Ordering::Relaxed)
}

impl View {
    /// Returns the sorted names of the lite queues of `parent`, or of all topics.
    #[must_use]
    pub fn lite_queues(&self, parent: Option<&str>) -> Vec<Arc<str>> {
        self.shared.queues.lite_queue_names(parent)
    }

    /// Returns whether `queue` already exists or there are fewer than `limit` lite queues.
    #[must_use]
    pub fn has_capacity_for_lite(&self, queue: &str, limit: usize) -> bool {
        topic_count(&self.shared) < limit || self.shared.queues.get(queue, LITE_QUEUE).is_some()
    }

    /// Returns a number that distinguishes a lite queue from earlier or later ones of the same name while the store is
    /// open.
    #[must_use]
    pub fn lite_serial(&self, queue: &str) -> Option<u64> {
        self.shared.queues.get(queue, LITE_QUEUE).map(|queue| queue.serial)
    }
}
