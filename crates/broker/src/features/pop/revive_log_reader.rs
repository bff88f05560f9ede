//! Reader of the revive topic. When the POP service starts, it replays all records that are still needed (the *initial
//! replay*). Afterwards it reads the checkpoints and acks that timers deliver to the topic, because Java writes them as
//! timer messages (`timer_records.rs`). The records rebuild the table of *leases*, one per in-flight message.
//!
//! A *cursor* holds a group's next offset to pop in one queue.
//!
//! When an unacknowledged message is copied to the retry topic, a *revive marker* is appended just before the copy. The
//! marker counts as the original's ack, but only if the copy was stored too.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_protocol::ids::{Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{Arrival, ReadError, ReadMode, ScanLimit, View};

use super::inflight::records::ReviveRecord;
use super::inflight::{Checkpoint, LeaseTable, RevivePosition};
use super::service::{PopService, RETRY_MILLIS};
use super::timer_records::TimerOrigin;
use super::{Context, PopEffect, PopScanResult, ScanOutput};
use crate::basics::context::BrokerContext;
use crate::basics::scan::Scan;
use crate::tables::offsets::{ConsumerOffsets, TopicGroup};

/// The revive queue to which mqcontainer writes all new checkpoints. A single queue gives them a total order. Java uses
/// `reviveQueueNum` queues.
pub(super) const DEFAULT_REVIVE_QUEUE: QueueId = QueueId(0);

/// At startup, the revive queues with an id below this number are checked for records.
pub(super) const REVIVE_QUEUES_MAX: i32 = 256;

const BATCH_LIMIT: ScanLimit = ScanLimit { messages: 2_048, bytes: 1 << 20 };

#[derive(Clone, Copy, Debug, Default)]
struct QueueProgress {
    /// The lease table reflects all records before this offset.
    next: QueueOffset,
    /// The max offset of the queue.
    end: QueueOffset,
}

/// The read progress in the revive topic.
#[derive(Debug)]
pub(crate) struct ReviveLogReader {
    /// The revive topic and its consumer group. The group's offset in each queue is that of the last record that is no
    /// longer needed.
    topic_group: TopicGroup,
    queues: BTreeMap<QueueId, QueueProgress>,
    /// The end of the commit log when the service started. Reading begins once the log is dispatched up to this offset,
    /// and the field is then set to `None`.
    awaited_dispatch_offset: Option<PhysicalOffset>,
    /// For each topic, the commit log offset of the newest message that the initial replay shows to have been popped.
    /// Only the oldest message of each checkpoint counts, because a checkpoint record stores only that message's commit
    /// log offset.
    newest_popped_offsets: BTreeMap<Arc<str>, PhysicalOffset>,
    is_reading: bool,
    /// The earliest time of the next read. It delays the retry after a read that made no progress.
    next_read_at: Moment,
    /// Whether records were read, were written or became obsolete since the offsets of the revive topic were last
    /// committed.
    pub needs_commit: bool,
}

impl ReviveLogReader {
    pub(crate) fn new(context: &BrokerContext) -> ReviveLogReader {
        let topic = topic_name::revive_topic(&context.identity.cluster).into();
        ReviveLogReader {
            topic_group: TopicGroup { topic, group: topic_name::REVIVE_GROUP.into() },
            queues: BTreeMap::new(),
            // The commit log of a slave may end in the middle of a record, so a slave waits only for what is already
            // dispatched.
            awaited_dispatch_offset: Some(if context.is_slave() {
                context.view.dispatched()
            } else {
                context.view.log_range().1
            }),
            newest_popped_offsets: BTreeMap::new(),
            is_reading: false,
            next_read_at: Moment(0),
            needs_commit: false,
        }
    }

    pub(crate) fn topic(&self) -> &Arc<str> {
        &self.topic_group.topic
    }

    /// Returns the next offset to read in a revive queue. A record that is appended now gets this or a higher offset.
    pub(crate) fn next_offset(&self, queue: QueueId) -> QueueOffset {
        self.queues.get(&queue).map(|progress| progress.next).unwrap_or_default()
    }

    /// Returns whether the initial replay found a checkpoint of `topic` whose messages are all stored after `position`.
    pub(crate) fn has_replayed_pop_after(&self, topic: &str, position: PhysicalOffset) -> bool {
        self.newest_popped_offsets.get(topic).is_some_and(|newest| *newest > position)
    }

    /// Updates the end of a revive queue if the newly dispatched message belongs to the revive topic.
    pub(crate) fn on_arrival(&mut self, arrival: &Arrival) {
        if arrival.topic == self.topic_group.topic {
            self.queues.entry(arrival.queue).or_default().end = arrival.queue_offset + 1;
        }
    }

    /// Skips a record that the service has appended itself, since it need not be read back.
    pub(crate) fn on_appended(&mut self, queue: QueueId, offset: QueueOffset) {
        let progress = self.queues.entry(queue).or_default();
        if progress.next == offset {
            progress.next = offset + 1;
        }
        self.needs_commit = true;
    }

    /// Returns the max offset of each revive queue.
    pub(crate) fn max_offsets(&self) -> Vec<RevivePosition> {
        self.queues.iter().map(|(queue, progress)| (*queue, progress.end)).collect()
    }

    /// Returns the read position in the queue with the most unread records.
    fn next_read_position(&self) -> Option<RevivePosition> {
        let unread_queues = self.queues.iter().filter(|(_, progress)| progress.next < progress.end);
        unread_queues
            .max_by_key(|(_, progress)| progress.end - progress.next)
            .map(|(queue, progress)| (*queue, progress.next))
    }

    /// Returns whether the revive topic has records that the lease table does not reflect yet.
    pub(crate) fn is_behind(&self) -> bool {
        self.next_read_position().is_some()
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        (!self.is_reading && self.awaited_dispatch_offset.is_none() && self.next_read_position().is_some())
            .then_some(self.next_read_at)
    }

    /// Returns the lowest offset that is still needed in each revive queue, and clears `needs_commit`, because the
    /// caller commits these offsets.
    pub(crate) fn begin_commit(&mut self, leases: &LeaseTable) -> Vec<RevivePosition> {
        self.needs_commit = false;
        let replay_start = |queue, progress: &QueueProgress| {
            leases.oldest_in_revive_queue(queue).map_or(progress.next, |(offset, _)| offset)
        };
        self.queues.iter().map(|(queue, progress)| (*queue, replay_start(*queue, progress))).collect()
    }

    /// Commits the offsets that `begin_commit` returned, in the queues where they have advanced.
    pub(crate) fn commit(&self, replay_starts: &[RevivePosition], cx: &mut Context<'_>) {
        for (queue, replay_start) in replay_starts.iter().copied() {
            if replay_start > self.committed_replay_start(queue, cx.offsets) {
                self.commit_replay_start(queue, replay_start, cx);
            }
        }
    }

    /// Returns whether the revive queue that mqcontainer writes to has records after its committed offset.
    pub(crate) fn has_unfinished_records(&self, view: &View, offsets: &ConsumerOffsets) -> bool {
        self.committed_replay_start(DEFAULT_REVIVE_QUEUE, offsets)
            < view.queue_range(&self.topic_group.topic, DEFAULT_REVIVE_QUEUE).max
    }

    /// Returns the position at which a replay starts in each revive queue that has records after its committed offset.
    pub(crate) fn unfinished_queues(&self, view: &View, offsets: &ConsumerOffsets) -> Vec<RevivePosition> {
        let unfinished_start = |queue| {
            let range = view.queue_range(&self.topic_group.topic, queue);
            let start = self.committed_replay_start(queue, offsets).max(range.min);
            (start < range.max).then_some((queue, start))
        };
        (0..REVIVE_QUEUES_MAX).map(QueueId).filter_map(unfinished_start).collect()
    }

    /// Returns the offset at which a replay of the revive queue starts: the one after the committed offset.
    fn committed_replay_start(&self, queue: QueueId, offsets: &ConsumerOffsets) -> QueueOffset {
        QueueOffset(offsets.committed(&self.topic_group, queue).map_or(0, |last| last.0.saturating_add(1).max(0)))
    }

    fn commit_replay_start(&self, queue: QueueId, replay_start: QueueOffset, cx: &mut Context<'_>) {
        cx.offsets.commit(
            cx.broker.time.wall,
            &self.topic_group.topic,
            &self.topic_group.group,
            queue,
            replay_start + -1,
        );
    }

    /// Initializes the read progress of each revive queue from its committed offset.
    fn init_read_progress(&mut self, cx: &mut Context<'_>) {
        for queue in (0..REVIVE_QUEUES_MAX).map(QueueId) {
            let (replay_start, end) = (
                self.committed_replay_start(queue, cx.offsets),
                cx.broker.view.queue_range(&self.topic_group.topic, queue).max,
            );
            // If the end of the commit log was lost, the committed offset may be beyond the end of the queue. Lower it,
            // or new records would count as already processed.
            if replay_start > end && !cx.broker.is_slave() {
                self.commit_replay_start(queue, end, cx);
            }
            if end.0 > 0 {
                self.queues.insert(queue, QueueProgress { next: replay_start.min(end), end });
            }
        }
    }
}

impl PopService {
    /// Starts reading the next revive records. The first time that none are left, the initial replay is complete and
    /// `is_replay_complete` is set.
    pub(crate) fn read_revive_log(&mut self, cx: &mut Context<'_>) {
        let ReviveLogReader { awaited_dispatch_offset, topic_group, .. } = &mut self.revive_log;
        let view = &cx.broker.view;
        // A checkpoint that a repair adds after the initial replay would be ignored.
        let has_all_records = |end: &mut PhysicalOffset| {
            view.dispatched() >= *end && !view.may_repair_extend(&topic_group.topic, DEFAULT_REVIVE_QUEUE)
        };
        if awaited_dispatch_offset.take_if(has_all_records).is_some() {
            self.revive_log.init_read_progress(cx);
        }
        if self.revive_log.awaited_dispatch_offset.is_some()
            || self.revive_log.is_reading
            || cx.broker.time.steady < self.revive_log.next_read_at
        {
            return;
        }
        if let Some(from) = self.revive_log.next_read_position() {
            self.revive_log.is_reading = true;
            let (topic, broker_name) = (Arc::clone(self.revive_log.topic()), cx.broker.identity.name.clone());
            let scan = ReviveBatchScan { run_id: self.id, topic, from, broker_name, now: cx.broker.time };
            cx.effects.push(PopEffect::ReadReviveLog(Arc::new(scan)));
        } else if !self.is_replay_complete {
            self.is_replay_complete = true;
            self.reconcile_cursors(cx);
        }
    }

    /// Applies a batch that was read from the revive topic to the lease table, and advances the read progress.
    pub(crate) fn replay(&mut self, batch: ReviveBatch, cx: &mut Context<'_>) {
        let ReviveBatch { queue, next, records, read_error } = batch;
        if let Some(reason) = read_error {
            tracing::warn!(broker = %cx.broker.label, %queue, reason, "cannot read some records of the revive topic");
        }
        let progress = self.revive_log.queues.entry(queue).or_default();
        if next <= progress.next {
            self.revive_log.next_read_at = cx.broker.time.steady.plus(RETRY_MILLIS);
        }
        progress.next = progress.next.max(next);
        (self.revive_log.is_reading, self.revive_log.needs_commit) = (false, true);
        records.into_iter().for_each(|(record, timer_origin)| self.apply(record, timer_origin, cx));
    }

    fn apply(&mut self, record: ReviveRecord, timer_origin: Option<TimerOrigin>, cx: &mut Context<'_>) {
        match record {
            // Java never writes resets, or checkpoints with `next` (the offset at which the group resumes). After the
            // initial replay, such a record was therefore written by this service, which has already applied it.
            ReviveRecord::Reset(_) | ReviveRecord::Checkpoint { next: Some(_), .. }
                if self.is_replay_complete && self.can_write => {}
            // On a slave that acts as master (`can_write` is false), only resets are skipped after the initial replay.
            ReviveRecord::Reset(_) if self.is_replay_complete => {}
            ReviveRecord::ReviveMarker(ack) => self.apply(*ack, timer_origin, cx),
            // After an offset reset, the group must not resume at the `next` of an earlier checkpoint, so clear it.
            ReviveRecord::Reset(queue) => self.leases.cursor_mut(&queue).next = QueueOffset(0),
            ReviveRecord::Checkpoint { mut checkpoint, next } => {
                if let Some(timer_origin) = timer_origin {
                    self.remove_finished_leases(&mut checkpoint, timer_origin);
                }
                if timer_origin.is_none() || !checkpoint.leases.is_empty() {
                    self.restore(*checkpoint, next, cx);
                }
            }
            ReviveRecord::Ack { queue, pop_time, offsets } => {
                for offset in offsets {
                    if self
                        .leases
                        .find(&queue, offset)
                        .is_some_and(|(_, existing, _)| existing.key.pop_time == pop_time)
                    {
                        self.leases.release(&queue, offset);
                    } else if let Some(timer_origin) = timer_origin {
                        // A timer may deliver an ack before its checkpoint.
                        self.keep_early_ack((queue.clone(), pop_time, offset), timer_origin, cx.broker);
                    }
                }
            }
        }
    }

    /// Adds a replayed checkpoint to the lease table. If the table already has a lease on one of its messages, the
    /// lease with the later pop time wins.
    ///
    /// With equal pop times, the replayed checkpoint wins only if it has `next`. Without `next`, it is just the
    /// duplicate that mqcontainer writes as a timer message, in case a Java broker later takes over the store.
    fn restore(&mut self, mut checkpoint: Checkpoint, next: Option<QueueOffset>, cx: &Context<'_>) {
        let key = &checkpoint.key;
        if self.is_replay_complete {
            self.init_cursor_from_committed(&key.queue, cx);
        } else {
            let newest =
                self.revive_log.newest_popped_offsets.entry(Arc::clone(&key.queue.topic_group.topic)).or_default();
            *newest = checkpoint.min_physical_offset().max(*newest);
        }
        let cursor = self.leases.cursor_mut(&key.queue);
        cursor.next = cursor.next.max(next.unwrap_or_default());
        checkpoint.leases.retain(|lease| {
            let existing_pop_time =
                self.leases.find(&key.queue, lease.offset).map(|(_, existing, _)| existing.key.pop_time);
            existing_pop_time < Some(key.pop_time) || existing_pop_time == Some(key.pop_time) && next.is_some()
        });
        for lease in &checkpoint.leases {
            self.leases.release(&key.queue, lease.offset);
        }
        if !checkpoint.leases.is_empty() {
            self.leases.insert(checkpoint);
        }
    }
}

/// A batch of records read from one revive queue.
#[derive(Debug)]
pub(crate) struct ReviveBatch {
    queue: QueueId,
    /// The offset at which the next read of the queue starts.
    pub next: QueueOffset,
    pub records: Vec<(ReviveRecord, Option<TimerOrigin>)>,
    /// The reason why some or all records could not be read.
    read_error: Option<String>,
}

#[derive(Debug)]
pub(crate) struct ReviveBatchScan {
    /// The `id` of the `PopService` that started the read, so that a result for an earlier run can be recognized.
    run_id: u64,
    topic: Arc<str>,
    from: RevivePosition,
    broker_name: String,
    now: Now,
}

impl ReviveBatchScan {
    fn result_event<E: From<PopScanResult>>(&self, batch: ReviveBatch) -> E {
        E::from(PopScanResult { run_id: self.run_id, output: ScanOutput::ReviveRecords(batch) })
    }
}

impl<E: From<PopScanResult>> Scan<E> for ReviveBatchScan {
    fn read(&self, view: &View, read_mode: ReadMode) -> Result<E, ReadError> {
        Ok(self.result_event(read_batch(view, &self.topic, self.from, &self.broker_name, self.now, read_mode)?))
    }

    fn failure_event(&self, reason: String) -> E {
        let (queue, next) = self.from;
        self.result_event(ReviveBatch { queue, next, records: Vec::new(), read_error: Some(reason) })
    }
}

/// Reads the next records of one queue of the revive topic `topic`.
pub(super) fn read_batch(
    view: &View,
    topic: &str,
    (queue, from): RevivePosition,
    broker_name: &str,
    now: Now,
    read_mode: ReadMode,
) -> Result<ReviveBatch, ReadError> {
    let scanned = view.scan_queue(topic, queue, from, BATCH_LIMIT, read_mode)?;
    let (mut records, mut read_error) = (Vec::with_capacity(scanned.entries.len()), None);
    for entry in &scanned.entries {
        let stored = entry.record.as_ref().and_then(|record| RecordView::parse(record, BodyCrc::Trust).ok());
        match stored.map(|stored| (ReviveRecord::read(&stored, broker_name, now), stored)) {
            Some((Ok(record), stored)) => records.push((record, stored)),
            Some((Err(error), _)) => read_error = Some(format!("record {}: {error}", entry.offset)),
            None => read_error = Some(format!("record {} is corrupt or has expired", entry.offset)),
        }
    }
    let (mut records, mut valid_records) = (records.into_iter().peekable(), Vec::new());
    while let Some((record, stored)) = records.next() {
        // A revive marker counts as an ack, so drop it as redundant if the next record is that same ack. Also drop
        // it if the message's copy for the retry topic was not stored.
        let is_valid = match &record {
            ReviveRecord::ReviveMarker(ack) => {
                records.peek().is_none_or(|(next, _)| next != &**ack) && has_retry_copy(view, &stored, read_mode)?
            }
            _ => true,
        };
        valid_records.extend(is_valid.then(|| (record, timer_origin(&stored))));
    }
    Ok(ReviveBatch { queue, next: scanned.next, records: valid_records, read_error })
}

/// Describes a record that a timer delivered. Returns `None` for one that was appended to the revive topic directly.
fn timer_origin(record: &RecordView<'_>) -> Option<TimerOrigin> {
    record.property(key::TIMER_OUT_MS).map(|_| TimerOrigin {
        position: (record.queue_id, record.queue_offset),
        stored_at: record.store_timestamp,
        is_from_java: record.property(key::UNIQ_KEY).is_some(),
    })
}

/// Returns whether the commit log contains the retry copy that was appended together with this revive marker.
fn has_retry_copy(view: &View, marker: &RecordView<'_>, read_mode: ReadMode) -> Result<bool, ReadError> {
    let next = view.record_at(marker.physical_offset + marker.bytes.len() as i64, read_mode)?;
    let copy = next.as_ref().and_then(|next| RecordView::parse(next, BodyCrc::Trust).ok());
    Ok(copy.is_some_and(|copy| {
        copy.store_timestamp == marker.store_timestamp
            && topic_name::is_retry(copy.topic)
            && copy.property(key::ORIGIN_GROUP).is_some()
    }))
}
