//! Reading the revive topic: all that is still needed when a tenure begins, later what timers bring.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::PopEffect;
use super::service::{RETRY_MILLIS, Tenure};
use super::timer_records::Fired;
use super::{Context, Found, Scanned};
use crate::broker::engine::context::Turn;
use crate::broker::engine::event::Event;
use crate::broker::engine::scan::Scan;
use crate::broker::offsets::{ConsumerOffsets, TopicGroup};
use crate::broker::pop::inflight::records::Record;
use crate::broker::pop::inflight::{Checkpoint, Leases, RevivePlace};
use crate::protocol::ids::{Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use crate::protocol::properties::key;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::topic_name;
use crate::store::{Arrival, Patience, ReadError, RunLimit, View};

/// New checkpoints all go to one queue, so they have one order. Java uses `reviveQueueNum` of them.
pub(super) const OWN_QUEUE: QueueId = QueueId(0);

/// So many queues are looked for.
pub(super) const QUEUES_MAX: i32 = 256;

const PAGE: RunLimit = RunLimit { messages: 2_048, bytes: 1 << 20 };

#[derive(Clone, Copy, Debug, Default)]
struct Reader {
    /// The table has all records before this.
    next: QueueOffset,
    end: QueueOffset,
}

/// How far the revive topic is read.
#[derive(Debug)]
pub(super) struct ReviveLog {
    /// The topic, and the group whose offsets name the last record of each queue that is not needed.
    pair: TopicGroup,
    queues: BTreeMap<QueueId, Reader>,
    /// Nothing is read until the log that the tenure began with is dispatched up to this end.
    awaited: Option<PhysicalOffset>,
    is_reading: bool,
    not_before: Moment,
    /// Less of it may be needed than its offsets say.
    pub has_moved: bool,
}

impl ReviveLog {
    pub fn new(turn: &Turn) -> ReviveLog {
        let topic = topic_name::revive_topic(&turn.identity.cluster).into();
        ReviveLog {
            pair: TopicGroup { topic, group: topic_name::REVIVE_GROUP.into() },
            queues: BTreeMap::new(),
            // The log of a slave may end within a record.
            awaited: Some(if turn.is_slave() { turn.view.dispatched() } else { turn.view.log_range().1 }),
            is_reading: false,
            not_before: Moment(0),
            has_moved: false,
        }
    }

    pub fn topic(&self) -> &Arc<str> {
        &self.pair.topic
    }

    /// A record that is appended now stands here or later.
    pub fn read_to(&self, queue: QueueId) -> QueueOffset {
        self.queues.get(&queue).map(|reader| reader.next).unwrap_or_default()
    }

    pub fn arrived(&mut self, arrival: &Arrival) {
        if arrival.topic == self.pair.topic {
            self.queues.entry(arrival.queue).or_default().end = arrival.queue_offset + 1;
        }
    }

    /// What the tenure has written itself need not be read.
    pub fn appended(&mut self, queue: QueueId, offset: QueueOffset) {
        let reader = self.queues.entry(queue).or_default();
        if reader.next == offset {
            reader.next = offset + 1;
        }
        self.has_moved = true;
    }

    /// The ends of its queues.
    pub fn ends(&self) -> Vec<RevivePlace> {
        self.queues.iter().map(|(queue, reader)| (*queue, reader.end)).collect()
    }

    /// Where there is most to read.
    fn unread(&self) -> Option<RevivePlace> {
        let behind = self.queues.iter().filter(|(_, reader)| reader.next < reader.end);
        behind.max_by_key(|(_, reader)| reader.end - reader.next).map(|(queue, reader)| (*queue, reader.next))
    }

    /// Whether it has records that the table does not know yet.
    pub fn is_behind(&self) -> bool {
        self.unread().is_some()
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        (!self.is_reading && self.awaited.is_none() && self.unread().is_some()).then_some(self.not_before)
    }

    /// From where on each queue is needed.
    pub fn floors(&mut self, leases: &Leases) -> Vec<RevivePlace> {
        self.has_moved = false;
        let floor = |queue, reader: &Reader| leases.first_anchored(queue).map_or(reader.next, |(offset, _)| offset);
        self.queues.iter().map(|(queue, reader)| (*queue, floor(*queue, reader))).collect()
    }

    pub fn commit(&self, floors: &[RevivePlace], cx: &mut Context<'_>) {
        for (queue, floor) in floors.iter().copied() {
            if floor > self.committed_floor(queue, cx.offsets) {
                self.commit_floor(queue, floor, cx);
            }
        }
    }

    /// Whether the offsets leave any record of ours to be read.
    pub fn has_unfinished(&self, view: &View, offsets: &ConsumerOffsets) -> bool {
        self.committed_floor(OWN_QUEUE, offsets) < view.queue_range(&self.pair.topic, OWN_QUEUE).max
    }

    fn committed_floor(&self, queue: QueueId, offsets: &ConsumerOffsets) -> QueueOffset {
        QueueOffset(offsets.committed(&self.pair, queue).map_or(0, |last| last.0.saturating_add(1).max(0)))
    }

    fn commit_floor(&self, queue: QueueId, floor: QueueOffset, cx: &mut Context<'_>) {
        cx.offsets.commit(cx.turn.time.wall, &self.pair.topic, &self.pair.group, queue, floor + -1);
    }

    fn open(&mut self, cx: &mut Context<'_>) {
        for queue in (0..QUEUES_MAX).map(QueueId) {
            let (floor, end) =
                (self.committed_floor(queue, cx.offsets), cx.turn.view.queue_range(&self.pair.topic, queue).max);
            // The offsets are those of a longer log; what is written from here on must not count as done with.
            if floor > end && !cx.turn.is_slave() {
                self.commit_floor(queue, end, cx);
            }
            if end.0 > 0 {
                self.queues.insert(queue, Reader { next: floor.min(end), end });
            }
        }
    }
}

impl Tenure {
    /// Has the next records read. When there are none for the first time, the tenure is loaded.
    pub fn read_log(&mut self, cx: &mut Context<'_>) {
        if self.log.awaited.take_if(|end| cx.turn.view.dispatched() >= *end).is_some() {
            self.log.open(cx);
        }
        if self.log.awaited.is_some() || self.log.is_reading || cx.turn.time.steady < self.log.not_before {
            return;
        }
        if let Some(from) = self.log.unread() {
            self.log.is_reading = true;
            let (topic, broker_name) = (Arc::clone(self.log.topic()), cx.turn.identity.name.clone());
            let scan = ReadPage { tenure: self.number, topic, from, broker_name, now: cx.turn.time };
            cx.effects.push(PopEffect::Scan(Arc::new(scan)));
        } else if !self.is_loaded {
            self.is_loaded = true;
            self.reconcile_cursors(cx);
        }
    }

    pub fn replay(&mut self, page: Page, cx: &mut Context<'_>) {
        let Page { queue, next, records, trouble } = page;
        if let Some(reason) = trouble {
            tracing::warn!(broker = %cx.turn.identity, %queue, reason, "records of the revive topic not read");
        }
        let reader = self.log.queues.entry(queue).or_default();
        if next <= reader.next {
            self.log.not_before = cx.turn.time.steady.plus(RETRY_MILLIS);
        }
        reader.next = reader.next.max(next);
        (self.log.is_reading, self.log.has_moved) = (false, true);
        records.into_iter().for_each(|(record, fired)| self.apply(record, fired, cx));
    }

    fn apply(&mut self, record: Record, fired: Option<Fired>, cx: &mut Context<'_>) {
        match record {
            // The tenure has written them itself.
            Record::Reset(_) | Record::Checkpoint { next: Some(_), .. } if self.is_loaded && self.writes => {}
            Record::Reset(_) if self.is_loaded => {}
            Record::Revival(ack) => self.apply(*ack, fired, cx),
            Record::Reset(queue) => self.leases.cursor_mut(&queue).next = QueueOffset(0),
            Record::Checkpoint { mut checkpoint, next } => {
                if let Some(fired) = fired {
                    self.drop_finished(&mut checkpoint, fired);
                }
                if fired.is_none() || !checkpoint.leases.is_empty() {
                    self.restore(*checkpoint, next, cx);
                }
            }
            Record::Ack { queue, pop_time, offsets } => {
                for offset in offsets {
                    if self.leases.find(&queue, offset).is_some_and(|(_, known, _)| known.stamp.pop_time == pop_time) {
                        self.leases.release(&queue, offset);
                    } else if let Some(fired) = fired {
                        self.keep_early_ack((queue.clone(), pop_time, offset), fired, cx.turn);
                    }
                }
            }
        }
    }

    /// Of two checkpoints with one message the later pop counts. Of one checkpoint the later record does, unless it is only the twin.
    fn restore(&mut self, mut checkpoint: Checkpoint, next: Option<QueueOffset>, cx: &Context<'_>) {
        let stamp = &checkpoint.stamp;
        if self.is_loaded {
            self.adopt_cursor(&stamp.queue, cx);
        }
        let cursor = self.leases.cursor_mut(&stamp.queue);
        cursor.next = cursor.next.max(next.unwrap_or_default());
        checkpoint.leases.retain(|lease| {
            let known = self.leases.find(&stamp.queue, lease.offset).map(|(_, known, _)| known.stamp.pop_time);
            known < Some(stamp.pop_time) || known == Some(stamp.pop_time) && next.is_some()
        });
        for lease in &checkpoint.leases {
            self.leases.release(&stamp.queue, lease.offset);
        }
        if !checkpoint.leases.is_empty() {
            self.leases.insert(checkpoint);
        }
    }
}

/// Records of one queue.
#[derive(Debug)]
pub(super) struct Page {
    queue: QueueId,
    next: QueueOffset,
    records: Vec<(Record, Option<Fired>)>,
    /// Why some or all are missing.
    trouble: Option<String>,
}

#[derive(Debug)]
struct ReadPage {
    tenure: u64,
    topic: Arc<str>,
    from: RevivePlace,
    broker_name: String,
    now: Now,
}

impl ReadPage {
    fn event(&self, next: QueueOffset, records: Vec<(Record, Option<Fired>)>, trouble: Option<String>) -> Event {
        let found = Found::Records(Page { queue: self.from.0, next, records, trouble });
        Event::Pop(Scanned { tenure: self.tenure, found })
    }
}

impl Scan for ReadPage {
    fn read(&self, view: &View, patience: Patience) -> Result<Event, ReadError> {
        let run = view.read_run(&self.topic, self.from.0, self.from.1, PAGE, patience)?;
        let (mut records, mut trouble) = (Vec::with_capacity(run.entries.len()), None);
        for entry in &run.entries {
            let stored = entry.record.as_ref().and_then(|record| RecordView::parse(record, BodyCrc::Trust).ok());
            match stored.map(|stored| (Record::read(&stored, &self.broker_name, self.now), stored)) {
                Some((Ok(record), stored)) => records.push((record, stored)),
                Some((Err(error), _)) => trouble = Some(format!("record {}: {error}", entry.offset)),
                None => trouble = Some(format!("record {} is damaged or has expired", entry.offset)),
            }
        }
        let (mut records, mut valid) = (records.into_iter().peekable(), Vec::new());
        while let Some((record, stored)) = records.next() {
            let holds = match &record {
                Record::Revival(ack) => {
                    records.peek().is_none_or(|(next, _)| next != &**ack) && has_its_copy(view, &stored, patience)?
                }
                _ => true,
            };
            valid.extend(holds.then(|| (record, fired(&stored))));
        }
        Ok(self.event(run.next, valid, trouble))
    }

    fn failed(&self, reason: String) -> Event {
        self.event(self.from.1, Vec::new(), Some(reason))
    }
}

/// `None` for a record that was appended to the revive topic directly.
fn fired(record: &RecordView<'_>) -> Option<Fired> {
    record.property(key::TIMER_OUT_MS).map(|_| Fired {
        place: (record.queue_id, record.queue_offset),
        stored: record.store_timestamp,
        is_of_java: record.property(key::UNIQ_KEY).is_some(),
    })
}

/// Whether the log has the copy that was appended together with this announcement.
fn has_its_copy(view: &View, revival: &RecordView<'_>, patience: Patience) -> Result<bool, ReadError> {
    let next = view.record_at(revival.physical_offset + revival.bytes.len() as i64, patience)?;
    let copy = next.as_ref().and_then(|next| RecordView::parse(next, BodyCrc::Trust).ok());
    Ok(copy.is_some_and(|copy| {
        copy.store_timestamp == revival.store_timestamp
            && topic_name::is_retry(copy.topic)
            && copy.property(key::ORIGIN_GROUP).is_some()
    }))
}
