//! A message of a lite topic stands in two queues: one of its topic, and that of the lite topic (Java: `LmqDispatch`).
//!
//! Two properties of its record name the second queue and its number there, so recovery and followers make the same queue of the log. They
//! count only under the parent topic: a copy that waits for its time or its commit is numbered when it arrives there.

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

/// With so many lite topics no further one is made, whatever a client has written into its properties.
const TOPICS_MAX: usize = 2_000_000;
/// A greater number is damaged, and would have no place in a file.
const QUEUE_OFFSET_MAX: i64 = 1 << 48;

/// The second queue that properties name.
pub(crate) fn queue_name<'p>(topic: &str, properties: &'p [u8]) -> Option<&'p str> {
    // All that an ordinary message pays.
    memchr::memchr(b'$', properties)?;
    let queue = properties::get_stored(properties, key::INNER_MULTI_DISPATCH)?;
    (lite::split(queue)?.0 == topic).then_some(queue)
}

/// The same with the number.
fn queue_and_offset<'p>(topic: &str, properties: &'p [u8]) -> Option<(&'p str, QueueOffset)> {
    let queue = queue_name(topic, properties)?;
    let offset = properties::get_stored(properties, key::INNER_MULTI_QUEUE_OFFSET)?.parse().ok()?;
    (0..QUEUE_OFFSET_MAX).contains(&offset).then_some((queue, QueueOffset(offset)))
}

/// The append with the numbers that its messages get if it is the next one written; none when it has no such message.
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

/// The second queue of a message that is [`with_queue_offsets`].
pub(crate) fn queue_for(shared: &Shared, message: &NewMessage) -> Option<Arc<Queue>> {
    queue_and_offset(&message.topic, &message.properties).map(|(name, _)| queue(shared, name))
}

/// The name of the second queue of a record, and its number there.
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
    /// The queues of the lite topics of one parent or of all, by name.
    #[must_use]
    pub fn lite_queues(&self, parent: Option<&str>) -> Vec<Arc<str>> {
        self.shared.queues.lite_queue_names(parent)
    }

    /// Whether there are fewer such queues than `limit`, or this one is among them.
    #[must_use]
    pub fn has_capacity_for_lite(&self, queue: &str, limit: usize) -> bool {
        topic_count(&self.shared) < limit || self.shared.queues.get(queue, LITE_QUEUE).is_some()
    }

    /// Tells such a queue from an earlier or later one of the same name, as long as the store is open.
    #[must_use]
    pub fn lite_serial(&self, queue: &str) -> Option<u64> {
        self.shared.queues.get(queue, LITE_QUEUE).map(|queue| queue.serial)
    }
}
