//! Floors, with which a topic loses its oldest messages while the commit log still has them.
//!
//! A topic's floor is a commit log offset. The topic's messages below it, including those of its lite topics, are hidden
//! from every read. Unlike queue offsets, commit log offsets do not restart when a topic is deleted and created again,
//! so a floor can never hide a message that was stored after it.
//!
//! 1. The master finds the floor that an age or a size requires (`retention/floor_search.rs`), and appends it to the
//!    log as a message of `TOPIC_FLOORS`. Replicas therefore agree regardless of their clocks and of later changes to
//!    the settings.
//! 2. Dispatch enters the floor into [`Floors`]. From then on, reads treat the entries below it as blanks.
//! 3. A job translates the floor into the min offset of each queue ([`Floors::apply`]).
//!
//! The records are the only source of truth. Retention deletes one only after the messages that it hides, or after the
//! archive has saved its floor. The table is loaded from them at startup and after a truncation (`load.rs`).

pub(super) mod load;
pub(super) mod sizes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::lite;
use mqcontainer_protocol::record::RecordView;
use mqcontainer_protocol::topic_name::TOPIC_FLOORS;
use parking_lot::{Mutex, MutexGuard};

use super::consume_queue::queue::{ConsumeQueueEntry, Queue, QueueFloor};
use super::consume_queue::search::{EntryReader, Search};
use super::consume_queue::table::QueueTable;
use super::error::Error;
use super::record::corruption;
use load::RecordId;

/// The number of floors at which a master sets none for further topics. The floor of a deleted topic counts until its
/// messages have left the log.
const FLOORS_MAX: usize = 400_000;

/// The body of a record that raises a floor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicFloor<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The commit log offset below which the topic's messages are hidden.
    pub position: PhysicalOffset,
}

impl<'a> TopicFloor<'a> {
    fn parse(text: &'a str) -> Option<TopicFloor<'a>> {
        let (position, topic) = text.split_once(' ')?;
        Some(TopicFloor { topic, position: PhysicalOffset(position.parse().ok()?) })
    }

    /// Returns the floor that a record sets, if any.
    ///
    /// Java and 0.1.0 let a producer send to `TOPIC_FLOORS`. Such a message has the producer's address as its born host,
    /// and must not remove the messages of others after an upgrade.
    fn of_record(record: &RecordView<'a>) -> Option<TopicFloor<'a>> {
        let is_from_broker = record.born_host == record.store_host && !corruption::is_lost_message_placeholder(record);
        let floor = TopicFloor::parse(str::from_utf8(record.body).ok()?)?;
        (is_from_broker && floor.position <= record.physical_offset).then_some(floor)
    }
}

impl fmt::Display for TopicFloor<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.position, self.topic)
    }
}

/// The floors of a store's topics.
#[derive(Default)]
pub(super) struct Floors {
    /// Whether the store has had a floor since it was opened. Other stores never take the lock.
    is_used: AtomicBool,
    table: Mutex<Table>,
    pub(super) sizes: sizes::QueueSizes,
}

#[derive(Default)]
struct Table {
    by_topic: BTreeMap<Arc<str>, PhysicalOffset>,
    /// The topics whose queues do not have the min offsets of their floor yet.
    unapplied: BTreeSet<Arc<str>>,
    /// The table reflects all records up to this one.
    newest_record: Option<RecordId>,
    records_since_snapshot: usize,
}

impl Table {
    fn raise(&mut self, floor: TopicFloor<'_>) {
        let topic: Arc<str> = floor.topic.into();
        let position = self.by_topic.entry(Arc::clone(&topic)).or_default();
        *position = floor.position.max(*position);
        self.unapplied.insert(topic);
    }

    fn add(&mut self, record: &RecordView<'_>) {
        let Some(floor) = TopicFloor::of_record(record) else { return };
        self.raise(floor);
        self.newest_record = self.newest_record.max(Some(RecordId::of(record)));
        self.records_since_snapshot += 1;
    }
}

impl Floors {
    /// Raises a floor if the record is one of `TOPIC_FLOORS`. Records must arrive in log order, but may be repeated.
    pub(super) fn on_record(&self, record: &RecordView<'_>) {
        if record.topic == TOPIC_FLOORS {
            self.table.lock().add(record);
            self.is_used.store(true, Ordering::Release);
        }
    }

    /// Returns the floor of a topic or of a lite topic's queue, which is 0 if there is none.
    pub(super) fn of(&self, topic: &str) -> PhysicalOffset {
        let table = self.lock_if_used();
        table.and_then(|table| table.by_topic.get(lite::parent_or_self(topic)).copied()).unwrap_or_default()
    }

    /// Returns whether [`Floors::apply`] has work.
    pub(super) fn has_unapplied(&self) -> bool {
        self.lock_if_used().is_some_and(|table| !table.unapplied.is_empty())
    }

    /// Returns whether the store has had a floor since it was opened.
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    /// Returns whether the table reflects a record at or after `position`, so that a truncation there outdates it.
    pub(super) fn has_record_from(&self, position: PhysicalOffset) -> bool {
        self.table.lock().newest_record.is_some_and(|record| record.position >= position.0)
    }

    /// Returns whether the table has space for this topic's floor.
    pub(super) fn has_space_for(&self, topic: &str) -> bool {
        let table = self.table.lock();
        table.by_topic.len() < FLOORS_MAX || table.by_topic.contains_key(topic)
    }

    pub(super) fn all(&self) -> Vec<(Arc<str>, PhysicalOffset)> {
        self.table.lock().by_topic.iter().map(|(topic, position)| (Arc::clone(topic), *position)).collect()
    }

    /// Drops the floors that are no longer needed.
    pub(super) fn forget(&self, is_needless: impl Fn(&str, PhysicalOffset) -> bool) {
        self.table.lock().by_topic.retain(|topic, position| !is_needless(topic, *position));
        self.sizes.forget_unreadable();
    }

    /// Raises the min offsets of the queues whose floor has risen. Blocks on I/O.
    pub(super) fn apply(&self, queues: &QueueTable) {
        let topics = std::mem::take(&mut self.table.lock().unapplied);
        if topics.is_empty() {
            return;
        }
        for queue in queues.of_topics_and_their_lite_topics(&topics) {
            if let Err(error) = self.apply_to_queue(queues, &queue) {
                tracing::warn!(topic = %queue.topic, queue = %queue.id, %error,
                "cannot raise a queue's min offset; its expired messages are not delivered, but count as lag until \
                 further ones expire or the broker restarts");
            }
        }
    }

    pub(super) fn apply_to_queue(&self, queues: &QueueTable, queue: &Queue) -> Result<(), Error> {
        let floor = self.of(&queue.topic);
        let truncations = queue.truncations();
        if queue.floor().valid_up_to >= floor {
            return Ok(());
        }
        let range = queue.readable_range();
        let is_hidden = |entry: ConsumeQueueEntry| entry.physical_offset < floor;
        let (offset, first_kept) =
            EntryReader::new(queues, queue).first_message(Search::Exponential, range.min.0..range.max.0, is_hidden)?;
        let valid_up_to = first_kept.map(|entry| entry.physical_offset).unwrap_or_default();
        queue.set_floor(QueueFloor { offset, valid_up_to }, truncations);
        Ok(())
    }

    fn lock_if_used(&self) -> Option<MutexGuard<'_, Table>> {
        self.is_used().then(|| self.table.lock())
    }
}
