//! Delivery progress of each delay level (Java: `ScheduleMessageService`, `delayOffset.json`).
//!
//! ```text
//! SCHEDULE_TOPIC_XXXX, queue level-1:  | delivered and flushed | delivered | being delivered | not due yet |
//!                                                              ^ durable_offset              ^ next
//! ```
//!
//! The queue id of a level is its number minus 1. A message is delivered by appending a copy to its real topic. The
//! offset saved in `delayOffset.json` never passes a message whose copy is not flushed or that is still being
//! delivered. After a crash, a message may therefore be delivered twice but is never lost (Java, in contrast, may save
//! the offset before the copy is flushed). An *acting slave* (a slave acting as master) forwards its messages to other
//! masters instead. These *escapes* may complete in any order. In DLedger and Controller mode, a copy counts as flushed
//! only once the group has committed it.
//!
//! The master records a message's due time by the wall clock, which may be adjusted later. A message is therefore
//! delivered as soon as it is due by either the wall clock or the steady (monotonic) clock. Its due time on the steady
//! clock is the time when it arrived in this broker's queue plus its remaining delay. The remaining delay is capped at
//! the level's delay. The cap matters if the due time came from another broker's clock, or if this broker's clock has
//! since been set back.
//!
//! A message that retention has deleted on an acting slave may still exist on its master, so the slave never saves an
//! offset past a missing message. The same applies to a DLedger leader with a corrupt commit log: it saves no offset
//! past a message that it cannot read, so that the next leader delivers that message.

use std::collections::{BTreeMap, VecDeque};

use mqcontainer_protocol::body::data_version::DataVersion;
use mqcontainer_protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::json;
use serde::{Deserialize, Serialize};

use crate::basics::change_counter::ChangeCounter;

/// How long a level waits after a delivery failed before it tries again.
const RETRY_MILLIS: i64 = 1_000;
/// The wall clock counts as adjusted when its difference from the steady clock changes by this much.
const CLOCK_STEP_MILLIS: i64 = 100;
/// The maximum number of clock adjustments that a level remembers for messages that are still waiting.
const CLOCK_SAMPLES_MAX: usize = 64;
/// The highest level whose queue is checked for messages, including levels that are no longer configured.
const LEVELS_MAX: usize = 256;

/// A due time on both the wall clock and the steady clock.
type DueTime = Now;

/// The relation between the wall clock and the steady clock when a series of consecutive messages arrived.
#[derive(Clone, Copy, Debug)]
struct ClockSample {
    /// The offset of the first message that the sample applies to.
    first_offset: QueueOffset,
    /// How far the wall clock that timestamped the messages was ahead of the local steady clock.
    wall_ahead_millis: i64,
    /// When the first of the messages arrived.
    sampled_at: Moment,
}

/// One delay level's progress.
#[derive(Debug, Default)]
struct Level {
    /// The level's delay, or `None` if the level is no longer configured. Its remaining messages are still delivered on
    /// time.
    delay_millis: Option<i64>,
    /// The offset of the first message whose delivery has not started.
    next: QueueOffset,
    /// The queue's max offset, cached because it is needed after every batch of events.
    max_offset: QueueOffset,
    /// The offset to save in the file. All earlier messages are delivered, and their copies survive a crash.
    durable_offset: QueueOffset,
    /// The first message that is missing locally and that another replica may have.
    first_missing: Option<QueueOffset>,
    /// The deliveries from `durable_offset` on, in queue order. Each entry has the message's queue offset and the
    /// commit log offset at which its copy ends, or `None` while the delivery is running. An entry stays until its copy
    /// is flushed.
    pending_deliveries: VecDeque<(QueueOffset, Option<PhysicalOffset>)>,
    /// When the level must read its queue again: normally the due time of the message at `next`.
    due: DueTime,
    /// Clock samples in offset order; never empty. Messages older than the first sample fall back to that sample.
    clock_samples: VecDeque<ClockSample>,
    /// Whether a read of the level's queue is in progress.
    is_reading: bool,
    deliveries_in_flight: usize,
    /// The first message whose delivery failed. The level resumes there once all running deliveries have finished.
    first_failed: Option<QueueOffset>,
    /// Whether the role has changed during the running read or deliveries, whose results are then ignored.
    is_work_outdated: bool,
}

impl Level {
    fn new(now: Now, delay_millis: Option<i64>) -> Level {
        let wall_ahead_millis = now.wall.0.saturating_sub(now.steady.0);
        let clock_samples =
            VecDeque::from([ClockSample { first_offset: QueueOffset(0), wall_ahead_millis, sampled_at: now.steady }]);
        Level { delay_millis, clock_samples, ..Level::default() }
    }

    fn is_idle(&self) -> bool {
        !self.is_reading && self.deliveries_in_flight == 0
    }

    /// Returns whether the level is idle and has undelivered messages.
    fn has_waiting_messages(&self) -> bool {
        self.is_idle() && self.next < self.max_offset
    }

    /// Converts a message's stored wall-clock due time to a due time on both the wall clock and the steady clock.
    fn due_on_both_clocks(&self, offset: QueueOffset, due: Millis) -> DueTime {
        let to_steady = |sample: &ClockSample| Moment(due.0.saturating_sub(sample.wall_ahead_millis));
        let from_sample = self.clock_samples.iter().rfind(|sample| sample.first_offset <= offset).map(to_steady);
        // A message older than the first sample has been waiting at least since that sample was taken.
        let fallback =
            self.clock_samples.front().map(|first| to_steady(first).min(first.sampled_at.plus(self.max_wait_millis())));
        DueTime { wall: due, steady: from_sample.or(fallback).unwrap_or_default() }
    }

    /// Returns the longest time that a message of this level waits.
    fn max_wait_millis(&self) -> i64 {
        self.delay_millis.unwrap_or(i64::MAX)
    }

    /// Records a clock sample for an arriving message if the wall clock was adjusted since the previous message or
    /// since this one was stored.
    fn sample_clocks(&mut self, now: Now, offset: QueueOffset, due: Millis) {
        // If the store time is in the future, the clock that timestamped the message was ahead of the local wall clock,
        // so the store time is the better estimate of that clock.
        let stored_at = Millis(due.0.saturating_sub(self.max_wait_millis()));
        let wall_ahead_millis = now.wall.max(stored_at).0.saturating_sub(now.steady.0);
        // Drop samples beyond this offset, which exist only if the queue was truncated.
        while self.clock_samples.len() > 1 && self.clock_samples.back().is_some_and(|last| last.first_offset > offset) {
            self.clock_samples.pop_back();
        }
        let applies_to_message = |last: &ClockSample| {
            last.first_offset <= offset && (wall_ahead_millis - last.wall_ahead_millis).abs() < CLOCK_STEP_MILLIS
        };
        if self.clock_samples.back().is_some_and(applies_to_message) {
            return;
        }
        self.clock_samples.push_back(ClockSample { first_offset: offset, wall_ahead_millis, sampled_at: now.steady });
        while self.clock_samples.len() > CLOCK_SAMPLES_MAX
            || self.clock_samples.get(1).is_some_and(|next| next.first_offset <= self.durable_offset)
        {
            self.clock_samples.pop_front();
        }
    }

    /// Advances `durable_offset` to `offset`, but not past a missing message.
    fn advance_durable(&mut self, offset: QueueOffset) {
        self.durable_offset = self.first_missing.map_or(offset, |first_missing| first_missing.min(offset));
    }

    /// Counts one delivery as finished. Once none is in flight, rewinds `next` to the first failed delivery, if any.
    fn finish_delivery(&mut self, now: Now) {
        assert!(self.deliveries_in_flight > 0, "a delivery finished while none was in flight");
        self.deliveries_in_flight -= 1;
        if self.deliveries_in_flight > 0 {
            return;
        }
        let is_outdated = std::mem::take(&mut self.is_work_outdated);
        if let Some(first) = self.first_failed.take().filter(|_| !is_outdated) {
            self.next = first;
            self.due = now.plus(RETRY_MILLIS);
            self.pending_deliveries.retain(|(offset, _)| *offset < first);
        }
    }

    /// Removes the oldest pending delivery if its copy is flushed and no earlier message must be retried. Returns
    /// whether it did.
    fn remove_flushed_delivery(&mut self, flushed: PhysicalOffset) -> bool {
        let Some((offset, Some(end))) = self.pending_deliveries.front().copied() else { return false };
        let is_durable = end <= flushed && self.first_failed.is_none_or(|failed| offset < failed);
        if is_durable {
            self.pending_deliveries.pop_front();
            // The messages up to the next delivery were skipped, and would otherwise keep their file from retention.
            let skipped_end = self.pending_deliveries.front().map_or(self.next, |(next, _)| *next);
            self.advance_durable(skipped_end.max(offset + 1));
        }
        is_durable
    }
}

/// The levels of a broker; level numbers start at 1.
#[derive(Debug, Default)]
pub(crate) struct Delays {
    levels: Vec<Level>,
    /// The number of levels in the configuration.
    configured_count: usize,
    version: DataVersion,
    changes: ChangeCounter,
    /// The commit log offset below which retention was about to delete files, as of the last
    /// `Delays::wake_for_retention`.
    expiring_before: Option<PhysicalOffset>,
    /// The offsets that were found beyond the max offsets of their queues. The file may still have them.
    lowered_from: BTreeMap<QueueId, QueueOffset>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DelayFile {
    #[serde(default)]
    data_version: DataVersion,
    /// Only in a response of a leader that has a standby: the end of a log that has all these deliveries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    log_end: Option<PhysicalOffset>,
    offset_table: BTreeMap<String, i64>,
}

/// Returns the end of the log that [`Delays::to_json_at`] has put into `content`.
pub(crate) fn log_end_of_offsets(content: &[u8]) -> Option<PhysicalOffset> {
    json::from_java::<DelayFile>(content).ok()?.log_end
}

/// When a waiting message is to be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Deliver it now.
    Now,
    /// Not before this time.
    At(DueTime),
}

impl Delays {
    /// Creates levels with the given delays, each at the start of its queue.
    #[must_use]
    pub(crate) fn new(now: Now, delays_millis: &[i64]) -> Delays {
        let levels = delays_millis.iter().map(|delay| Level::new(now, Some(*delay))).collect();
        Delays { levels, configured_count: delays_millis.len(), ..Delays::default() }
    }

    /// Checks that `content` is a valid `delayOffset.json`.
    ///
    /// # Errors
    /// Fails if the content is not JSON in Java's format.
    pub(crate) fn validate_file(content: &[u8]) -> Result<(), json::JsonError> {
        json::from_java::<DelayFile>(content).map(drop)
    }

    /// Loads the offsets from the file and clamps them to each queue's (min, max) offsets, as given by `range`.
    ///
    /// # Errors
    /// Fails if the content is not JSON in Java's format.
    pub(crate) fn load(
        &mut self,
        now: Now,
        content: Option<&[u8]>,
        range: impl Fn(QueueId) -> (QueueOffset, QueueOffset),
    ) -> Result<(), json::JsonError> {
        let file: DelayFile = content.map(json::from_java).transpose()?.unwrap_or_default();
        self.version = file.data_version;
        // Add the levels that are no longer configured but whose queues have held messages.
        if let Some(last) = (self.configured_count + 1..=LEVELS_MAX).rfind(|level| range(queue_of(*level)).1.0 > 0) {
            self.ensure_levels(now, last);
        }
        for (index, level) in self.levels.iter_mut().enumerate() {
            let saved_offset = file.offset_table.get(&(index + 1).to_string()).copied().unwrap_or(0);
            let (min, max) = range(queue_of(index + 1));
            if saved_offset > max.0 {
                self.lowered_from.insert(queue_of(index + 1), QueueOffset(saved_offset));
            }
            level.next = QueueOffset(saved_offset).clamp(min, max.max(min));
            // Messages that expired locally do not count as delivered, because another broker may have them.
            level.durable_offset = QueueOffset(saved_offset).min(level.next);
            level.max_offset = max;
            // The arrival times of the existing messages are unknown, so the clock sample taken at startup gets the
            // offset of the first new message.
            level.clock_samples.iter_mut().for_each(|sample| sample.first_offset = max);
        }
        Ok(())
    }

    /// Replaces the offsets with the master's. They may lie beyond the ends of this slave's queues, so `resume` clamps
    /// them before this broker starts to deliver.
    ///
    /// # Errors
    /// Fails without changing anything if the content is not JSON in Java's format.
    pub(crate) fn adopt_offsets(&mut self, content: &[u8]) -> Result<(), json::JsonError> {
        let file: DelayFile = json::from_java(content)?;
        for (index, level) in self.levels.iter_mut().enumerate() {
            let Some(saved_offset) = file.offset_table.get(&(index + 1).to_string()) else { continue };
            self.changes.record_change_if(level.durable_offset != QueueOffset(*saved_offset));
            (level.next, level.durable_offset, level.first_missing) =
                (QueueOffset(*saved_offset), QueueOffset(*saved_offset), None);
        }
        self.changes.record_change_if(self.version != file.data_version);
        self.version = file.data_version;
        Ok(())
    }

    /// Merges the progress of a slave that acted for this master. Each level continues at the higher of the two
    /// offsets.
    ///
    /// # Errors
    /// Fails without changing anything if the content is not JSON in Java's format.
    pub(crate) fn merge_offsets(&mut self, content: &[u8]) -> Result<(), json::JsonError> {
        let file: DelayFile = json::from_java(content)?;
        for (index, level) in self.levels.iter_mut().enumerate() {
            let saved_offset = file.offset_table.get(&(index + 1).to_string()).copied().unwrap_or(0);
            if level.next.0 < saved_offset {
                (level.next, level.durable_offset) = (QueueOffset(saved_offset), QueueOffset(saved_offset));
                self.changes.record_change();
            }
        }
        Ok(())
    }

    /// Starts delivering from offsets received from another broker, clamped to each local queue's (min, max) offsets as
    /// given by `range`. `others_may_have_more_messages` means that another broker may have messages that are missing
    /// here: the master of an acting slave, or the DLedger member that will take over from a leader with a corrupt log.
    pub(crate) fn resume(
        &mut self,
        now: Now,
        others_may_have_more_messages: bool,
        range: impl Fn(QueueId) -> (QueueOffset, QueueOffset),
    ) {
        for (index, level) in self.levels.iter_mut().enumerate() {
            let (min, max) = range(queue_of(index + 1));
            if level.durable_offset > max {
                self.lowered_from.insert(queue_of(index + 1), level.durable_offset);
            }
            level.next = level.next.clamp(min, max.max(min));
            level.durable_offset = level.durable_offset.min(level.next);
            let has_expired_messages = level.pending_deliveries.is_empty() && level.durable_offset < level.next;
            let first_expired = has_expired_messages.then_some(level.durable_offset);
            level.first_missing = first_expired.or(level.first_missing).filter(|_| others_may_have_more_messages);
            level.max_offset = max;
            level.due = now;
        }
    }

    /// Returns whether an offset that `load` or `resume` has lowered since the last call lay beyond `end_of` its queue.
    pub(crate) fn take_was_beyond(&mut self, end_of: impl Fn(QueueId) -> QueueOffset) -> bool {
        std::mem::take(&mut self.lowered_from).into_iter().any(|(queue, offset)| offset > end_of(queue))
    }

    /// Moves each level back to its durable offset when this broker becomes master or steps down. Later messages
    /// must be delivered again, because their copies may be lost in the failover or may never have been written here.
    /// Reads and deliveries in progress still complete, but do not count as progress.
    pub(crate) fn rewind_to_durable(&mut self) {
        for level in &mut self.levels {
            level.pending_deliveries.clear();
            (level.next, level.is_work_outdated) = (level.durable_offset, !level.is_idle());
        }
    }

    /// Returns whether the durable offsets lack a delivery that has started.
    pub(crate) fn has_unflushed_deliveries(&self) -> bool {
        self.levels.iter().any(|level| !level.pending_deliveries.is_empty())
    }

    /// Returns, for each level that has delivered anything, the first message whose copy is not in the commit log.
    pub(crate) fn delivered_offsets(&self) -> BTreeMap<usize, i64> {
        let delivered = |level: &Level| {
            let appended = level.pending_deliveries.iter().take_while(|(_, copy_end)| copy_end.is_some());
            let end = appended.last().map_or(level.durable_offset, |(offset, _)| *offset + 1);
            level.first_missing.map_or(end, |missing| missing.min(end)).0
        };
        (1..).zip(self.levels.iter().map(delivered)).filter(|(_, offset)| *offset > 0).collect()
    }

    /// Continues after the previous master's `delivered_offsets`. The copies must be committed.
    pub(crate) fn skip_delivered(&mut self, offsets: &BTreeMap<usize, i64>) {
        for (number, offset) in offsets {
            if let Some(level) = self.level_mut(*number).filter(|level| level.next.0 < *offset) {
                (level.next, level.durable_offset, level.first_missing) =
                    (QueueOffset(*offset), QueueOffset(*offset), None);
                self.changes.record_change();
            }
        }
    }

    /// Whether nothing is being read or delivered.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        self.levels.iter().all(Level::is_idle)
    }

    /// Records that another master has stored the message at `offset`, so no local flush is needed.
    pub(crate) fn on_escaped(&mut self, now: Now, level: usize, offset: QueueOffset) {
        // Treat the copy as ending at commit log offset 0, which always counts as flushed.
        self.on_delivered(now, level, offset, PhysicalOffset(0));
        self.on_flushed(PhysicalOffset(0));
    }

    /// Records that the message at `offset`, and possibly later ones, are missing locally and may exist on another
    /// replica.
    pub(crate) fn mark_missing(&mut self, level: usize, offset: QueueOffset) {
        let Some(level) = self.level_mut(level) else { return };
        level.first_missing = Some(level.first_missing.map_or(offset, |first_missing| first_missing.min(offset)));
    }

    /// Serializes the durable offsets as `delayOffset.json`.
    #[must_use]
    pub(crate) fn to_json(&self) -> Vec<u8> {
        self.to_json_at(None)
    }

    /// Like [`Delays::to_json`], with the end of a log that has all these deliveries.
    #[must_use]
    pub(crate) fn to_json_at(&self, log_end: Option<PhysicalOffset>) -> Vec<u8> {
        let table = self.levels.iter().enumerate().filter(|(_, level)| level.durable_offset.0 > 0);
        json::to_java(&DelayFile {
            data_version: self.version,
            log_end,
            offset_table: table.map(|(index, level)| ((index + 1).to_string(), level.durable_offset.0)).collect(),
        })
    }

    /// Whether something changed since the last [`Delays::begin_persist`].
    #[must_use]
    pub(crate) fn is_dirty(&self) -> bool {
        self.changes.is_dirty()
    }

    /// Returns the number of changes since startup.
    #[must_use]
    pub(crate) fn change_count(&self) -> u64 {
        self.changes.count()
    }

    /// Marks the start of a save, advances the data version and returns the content to write.
    pub(crate) fn begin_persist(&mut self, now: Millis) -> Vec<u8> {
        self.changes.begin_save();
        self.version.next(now, 0);
        self.to_json()
    }

    /// Returns the number of configured levels.
    #[must_use]
    pub(crate) fn level_count(&self) -> usize {
        self.configured_count
    }

    /// Returns each level with the offset of its next message to deliver (`scheduleMessageOffset_N`).
    pub(crate) fn progress(&self) -> impl Iterator<Item = (usize, QueueOffset)> {
        self.levels.iter().enumerate().map(|(index, level)| (index + 1, level.next))
    }

    /// Returns each level's queue with the offset of the first message that is not durably delivered.
    pub(crate) fn durable_offsets(&self) -> impl Iterator<Item = (QueueId, QueueOffset)> {
        self.levels.iter().enumerate().map(|(index, level)| (queue_of(index + 1), level.durable_offset))
    }

    /// Makes all waiting levels read again when retention selects another file for deletion, since that file may hold
    /// their messages. `expiring_before` is the commit log offset below which retention wants to delete files.
    pub(crate) fn wake_for_retention(&mut self, now: Now, expiring_before: Option<PhysicalOffset>) {
        if std::mem::replace(&mut self.expiring_before, expiring_before) != expiring_before && expiring_before.is_some()
        {
            self.levels.iter_mut().filter(|level| level.has_waiting_messages()).for_each(|level| level.due = now);
        }
    }

    /// Returns the levels that must read their queue now, as (level, first offset), and marks them as reading.
    pub(crate) fn start_due_reads(&mut self, now: Now) -> Vec<(usize, QueueOffset)> {
        let mut reads = Vec::new();
        for (index, level) in self.levels.iter_mut().enumerate() {
            if level.has_waiting_messages() && is_due(level.due, now) {
                level.is_reading = true;
                reads.push((index + 1, level.next));
            }
        }
        reads
    }

    /// Records a new message in a level's queue. If no other message is waiting, its due time becomes the level's.
    pub(crate) fn on_arrival(&mut self, now: Now, queue: QueueId, offset: QueueOffset, due: Millis) {
        self.ensure_levels(now, level_of(queue));
        let Some(level) = self.level_mut(level_of(queue)) else { return };
        level.sample_clocks(now, offset, due);
        level.max_offset = level.max_offset.max(offset + 1);
        if level.is_idle() && offset == level.next {
            level.due = level.due_on_both_clocks(offset, due);
        }
    }

    /// Returns the earliest due time among the idle levels that have messages.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.levels.iter().filter(|level| level.has_waiting_messages()).map(|level| level.due.steady).min()
    }

    /// Decides whether the message at `offset` is due. `due` is the time in the tags code of its consume queue entry.
    ///
    /// A due time further away than the level's delay means that the clock was set back before this broker started, or
    /// that the level used to be longer. Java delivers such a message immediately, so a Java broker that starts with
    /// its clock far behind delivers every message early. Here the message waits for its level's delay.
    #[must_use]
    pub(crate) fn due(&self, now: Now, level: usize, offset: QueueOffset, due: Millis) -> Due {
        let Some(level) = level.checked_sub(1).and_then(|index| self.levels.get(index)) else { return Due::Now };
        let due = level.due_on_both_clocks(offset, due);
        if is_due(due, now) { Due::Now } else { Due::At(due) }
    }

    /// Ends a level's read if it began before the latest rewind, and returns whether it did.
    pub(crate) fn end_outdated_read(&mut self, level: usize) -> bool {
        let Some(level) = self.level_mut(level).filter(|level| level.is_work_outdated) else { return false };
        (level.is_reading, level.is_work_outdated) = (false, false);
        true
    }

    /// Completes a read. Each message below `next` is either listed in `offsets_in_delivery` or was skipped. `due` is
    /// the due time of the message at `next`, or `None` if the level may be read again at once.
    pub(crate) fn on_read_done(
        &mut self,
        level: usize,
        next: QueueOffset,
        offsets_in_delivery: &[QueueOffset],
        due: Option<DueTime>,
    ) {
        let Some(level) = self.level_mut(level) else { return };
        assert!(level.is_reading, "a read finished while the level was not reading");
        level.is_reading = false;
        level.next = next;
        level.due = due.unwrap_or_default();
        // Skipped entries have no flush to wait for. They must not wait for the later deliveries either, which a full disk
        // refuses until the file with the skipped entries is deleted.
        let skipped_end = offsets_in_delivery.first().copied().unwrap_or(next);
        let has_skipped = level.deliveries_in_flight == 0
            && level.pending_deliveries.is_empty()
            && level.durable_offset < skipped_end;
        if has_skipped {
            level.advance_durable(skipped_end);
        }
        level.deliveries_in_flight += offsets_in_delivery.len();
        level.pending_deliveries.extend(offsets_in_delivery.iter().map(|offset| (*offset, None)));
        self.changes.record_change_if(has_skipped);
    }

    /// Records that the copy of the message at `offset` was appended and ends at commit log offset `end`.
    pub(crate) fn on_delivered(&mut self, now: Now, level: usize, offset: QueueOffset, end: PhysicalOffset) {
        let Some(level) = self.level_mut(level) else { return };
        if let Some((_, copy_end)) =
            level.pending_deliveries.iter_mut().find(|(pending_offset, _)| *pending_offset == offset)
        {
            *copy_end = Some(end);
        }
        level.finish_delivery(now);
    }

    /// Records that the message at `offset` could not be delivered. The level retries it after a second.
    pub(crate) fn on_delivery_failed(&mut self, now: Now, level: usize, offset: QueueOffset) {
        let Some(level) = self.level_mut(level) else { return };
        level.first_failed = Some(level.first_failed.map_or(offset, |failed| failed.min(offset)));
        level.finish_delivery(now);
    }

    /// Advances the durable offsets past all copies below the commit log offset `flushed`.
    pub(crate) fn on_flushed(&mut self, flushed: PhysicalOffset) {
        for level in &mut self.levels {
            while level.remove_flushed_delivery(flushed) {
                self.changes.record_change();
            }
        }
    }

    /// Adds unconfigured levels until there are at least `count` levels, up to `LEVELS_MAX`.
    fn ensure_levels(&mut self, now: Now, count: usize) {
        while self.levels.len() < count.min(LEVELS_MAX) {
            self.levels.push(Level::new(now, None));
        }
    }

    fn level_mut(&mut self, level: usize) -> Option<&mut Level> {
        self.levels.get_mut(level.checked_sub(1)?)
    }
}

/// Returns whether either clock has reached the due time.
fn is_due(due: DueTime, now: Now) -> bool {
    due.wall <= now.wall || due.steady <= now.steady
}

/// The queue of a level.
#[must_use]
pub(crate) fn queue_of(level: usize) -> QueueId {
    QueueId(i32::try_from(level).unwrap_or(i32::MAX) - 1)
}

/// The level of a queue; 0 for a queue that belongs to none.
#[must_use]
pub(crate) fn level_of(queue: QueueId) -> usize {
    usize::try_from(i64::from(queue.0) + 1).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_OFFSET: QueueOffset = QueueOffset(3);

    /// Returns the time `millis` on both clocks.
    fn at(millis: i64) -> Now {
        Now::default().plus(millis)
    }

    /// Returns two levels of 1 s and 5 s with three messages each. `file_content` is the content of `delayOffset.json`.
    fn delays(file_content: &str) -> Delays {
        let mut delays = Delays::new(at(0), &[1_000, 5_000]);
        let range = |queue: QueueId| (QueueOffset(0), if queue.0 < 2 { MAX_OFFSET } else { QueueOffset(0) });
        delays.load(at(0), Some(file_content.as_bytes()), range).unwrap();
        delays
    }

    /// Returns the durable offset of each level.
    fn durable(delays: &Delays) -> Vec<i64> {
        delays.levels.iter().map(|level| level.durable_offset.0).collect()
    }

    #[test]
    fn loads_java_file_and_clamps_offsets_to_the_queue() {
        let delays = delays(r#"{"dataVersion":{"counter":2,"stateVersion":0,"timestamp":3},"offsetTable":{1:2,2:99}}"#);
        assert_eq!(durable(&delays), [2, 3]);
    }

    #[test]
    fn expired_messages_are_not_marked_delivered() {
        let mut delays = Delays::new(at(0), &[1_000]);
        let range = |queue: QueueId| if queue.0 == 0 { (QueueOffset(3), QueueOffset(9)) } else { Default::default() };
        delays.load(at(0), Some(br#"{"offsetTable":{1:1}}"#), range).unwrap();
        assert_eq!((durable(&delays), delays.progress().next()), (vec![1], Some((1, QueueOffset(3)))));
    }

    #[test]
    fn saved_offset_advances_only_after_flush() {
        let mut delays = delays(r#"{"offsetTable":{}}"#);
        assert_eq!(delays.start_due_reads(at(0)), [(1, QueueOffset(0)), (2, QueueOffset(0))]);
        assert_eq!(delays.start_due_reads(at(0)), []);
        delays.on_read_done(1, QueueOffset(2), &[0, 1].map(QueueOffset), Some(at(900)));
        delays.on_delivered(at(50), 1, QueueOffset(0), PhysicalOffset(100));
        delays.on_delivered(at(50), 1, QueueOffset(1), PhysicalOffset(200));
        assert_eq!((durable(&delays), delays.is_dirty()), (vec![0, 0], false));
        delays.on_flushed(PhysicalOffset(150));
        assert_eq!((durable(&delays), delays.is_dirty()), (vec![1, 0], true));
        delays.on_flushed(PhysicalOffset(200));
        assert_eq!(durable(&delays), [2, 0]);
        assert_eq!(delays.next_deadline(), Some(Moment(900)));
    }

    #[test]
    fn failed_delivery_is_retried() {
        let mut delays = delays(r#"{"offsetTable":{}}"#);
        delays.start_due_reads(at(0));
        delays.on_read_done(1, QueueOffset(3), &[0, 1, 2].map(QueueOffset), None);
        delays.on_delivered(at(50), 1, QueueOffset(0), PhysicalOffset(100));
        delays.on_delivery_failed(at(50), 1, QueueOffset(1));
        delays.on_delivery_failed(at(50), 1, QueueOffset(2));
        delays.on_read_done(2, QueueOffset(0), &[], Some(at(9_000)));
        assert_eq!(delays.next_deadline(), Some(Moment(1_050)));
        assert_eq!(delays.start_due_reads(at(1_050)), [(1, QueueOffset(1))]);
    }

    #[test]
    fn skipped_messages_are_saved_although_the_next_delivery_fails() {
        let mut delays = delays(r#"{"offsetTable":{}}"#);
        delays.start_due_reads(at(0));
        delays.on_read_done(1, QueueOffset(3), &[QueueOffset(2)], None);
        delays.on_delivery_failed(at(50), 1, QueueOffset(2));
        assert_eq!((durable(&delays), delays.is_dirty()), (vec![2, 0], true));
    }

    #[test]
    fn skipped_messages_after_the_last_delivery_are_saved_with_it() {
        let mut delays = delays(r#"{"offsetTable":{}}"#);
        delays.start_due_reads(at(0));
        delays.on_read_done(1, QueueOffset(3), &[QueueOffset(0)], None);
        delays.on_delivered(at(50), 1, QueueOffset(0), PhysicalOffset(100));
        delays.on_flushed(PhysicalOffset(100));
        assert_eq!(durable(&delays), [3, 0]);
    }

    #[test]
    fn work_that_spans_a_change_of_role_does_not_save_an_unconfirmed_delivery() {
        for is_reading in [true, false] {
            let mut delays = delays(r#"{"offsetTable":{2:3}}"#);
            delays.start_due_reads(at(0));
            delays.on_read_done(1, QueueOffset(1), &[QueueOffset(0)], None);
            delays.on_delivered(at(50), 1, QueueOffset(0), PhysicalOffset(100));
            assert_eq!(delays.start_due_reads(at(50)), [(1, QueueOffset(1))]);
            if is_reading {
                delays.rewind_to_durable();
                assert!(delays.end_outdated_read(1));
            } else {
                assert!(!delays.end_outdated_read(1));
                delays.on_read_done(1, QueueOffset(2), &[QueueOffset(1)], None);
                delays.rewind_to_durable();
                delays.on_delivery_failed(at(60), 1, QueueOffset(1));
            }
            delays.on_flushed(PhysicalOffset(200));
            assert_eq!((durable(&delays), delays.start_due_reads(at(60))), (vec![0, 3], vec![(1, QueueOffset(0))]));
            assert!(!delays.end_outdated_read(1));
        }
    }

    #[test]
    fn escapes_may_complete_in_any_order() {
        // `completions` lists the escapes in order of completion, as (offset, whether it was stored). `expected` is the
        // durable offset after each.
        let check = |completions: &[(i64, bool)], expected: &[i64]| {
            let mut delays = delays(r#"{"offsetTable":{}}"#);
            delays.start_due_reads(at(0));
            delays.on_read_done(1, QueueOffset(3), &[0, 1, 2].map(QueueOffset), None);
            let complete = |(offset, is_stored): &(i64, bool)| {
                let offset = QueueOffset(*offset);
                if *is_stored {
                    delays.on_escaped(at(5), 1, offset)
                } else {
                    delays.on_delivery_failed(at(5), 1, offset)
                }
                delays.levels[0].durable_offset.0
            };
            assert_eq!(completions.iter().map(complete).collect::<Vec<_>>(), expected, "{completions:?}");
        };
        check(&[(0, true), (1, true), (2, true)], &[1, 2, 3]);
        check(&[(2, true), (0, true), (1, true)], &[0, 1, 3]);
        check(&[(1, true), (2, true), (0, true)], &[0, 0, 3]);
        check(&[(2, true), (1, false), (0, true)], &[0, 0, 1]);
        check(&[(0, false), (1, true), (2, true)], &[0, 0, 0]);
    }

    #[test]
    fn message_from_before_startup_waits_at_most_its_level_delay() {
        let delays = delays(r#"{"offsetTable":{}}"#);
        let due = |now: i64, due: i64| delays.due(at(now), 1, QueueOffset(0), Millis(due));
        assert_eq!([99, 100, 101].map(|time| due(100, time)), [Due::Now, Due::Now, Due::At(at(101))]);
        // The wall clock was an hour ahead when the message was stored.
        let capped = DueTime { wall: Millis(3_600_000), steady: Moment(1_000) };
        assert_eq!([100, 999, 1_000].map(|now| due(now, 3_600_000)), [Due::At(capped), Due::At(capped), Due::Now]);
    }

    #[test]
    fn message_stored_with_a_skewed_clock_waits_its_level_delay() {
        // The first message is stored at 20 000 000 by a clock that lags the local one by `behind` ms, and arrives 50
        // ms later. The second follows after 100 ms. `expected` holds their delivery times on the steady clock.
        let check = |behind: i64, expected: [i64; 2]| {
            let mut delays = delays(r#"{"offsetTable":{"1":3,"2":3}}"#);
            let local_time = |steady: i64| Now { wall: Millis(20_000_000 + steady + behind), steady: Moment(steady) };
            let dues = [20_005_000, 20_005_100].map(Millis);
            delays.on_arrival(local_time(50), QueueId(1), QueueOffset(3), dues[0]);
            delays.on_arrival(local_time(150), QueueId(1), QueueOffset(4), dues[1]);
            assert_eq!(delays.next_deadline(), Some(Moment(expected[0])), "{behind}");
            let delivery_time = |index: i64| {
                let due = dues[usize::try_from(index).unwrap()];
                (150..).find(|at| delays.due(local_time(*at), 2, QueueOffset(3) + index, due) == Due::Now).unwrap()
            };
            assert_eq!([delivery_time(0), delivery_time(1)], expected, "{behind}");
        };
        check(0, [5_000, 5_100]);
        // This covers both a clock that was set back between append and arrival, and a master whose clock is ahead.
        check(-3_600_000, [5_050, 5_150]);
    }

    #[test]
    fn acting_slave_does_not_skip_messages_its_master_may_have() {
        let check = |others_may_have_more_messages: bool, expected: i64| {
            let mut delays = Delays::new(at(0), &[1_000]);
            let range =
                |queue: QueueId| if queue.0 == 0 { (QueueOffset(3), QueueOffset(9)) } else { Default::default() };
            delays.load(at(0), Some(br#"{"offsetTable":{1:1}}"#), range).unwrap();
            delays.resume(at(0), others_may_have_more_messages, range);
            assert_eq!(delays.start_due_reads(at(0)), [(1, QueueOffset(3))]);
            delays.on_read_done(1, QueueOffset(4), &[QueueOffset(3)], None);
            delays.on_escaped(at(0), 1, QueueOffset(3));
            assert_eq!((durable(&delays), delays.progress().next()), (vec![expected], Some((1, QueueOffset(4)))));
        };
        check(true, 1);
        check(false, 4);
    }

    #[test]
    fn only_the_first_waiting_message_sets_the_levels_due_time() {
        let mut delays = delays(r#"{"offsetTable":{"1":3}}"#);
        delays.on_arrival(at(0), QueueId(0), QueueOffset(3), Millis(1_000));
        delays.on_arrival(at(0), QueueId(0), QueueOffset(4), Millis(1_500));
        assert_eq!(delays.start_due_reads(at(0)), [(2, QueueOffset(0))]);
        assert_eq!(delays.next_deadline(), Some(Moment(1_000)));
    }

    #[test]
    fn clock_step_does_not_delay_delivery() {
        // Both messages of level 2 must wait 5 s. One arrives before the clock jumps by `step`, the other a second
        // later. `expected` holds their delivery times on the steady clock.
        let check = |step: i64, expected: [i64; 2]| {
            let mut delays = delays(r#"{"offsetTable":{"1":3,"2":3}}"#);
            let time_at = |steady: i64| Now { wall: Millis(20_000_000 + steady + step), steady: Moment(steady) };
            delays.on_arrival(
                Now { wall: Millis(20_000_000), ..at(0) },
                QueueId(1),
                QueueOffset(3),
                Millis(20_005_000),
            );
            delays.on_arrival(time_at(1_000), QueueId(1), QueueOffset(4), time_at(6_000).wall);
            let (mut delivered_at, mut next) = ([0; 2], 0);
            for steady in (1_000..20_000).step_by(100) {
                if delays.start_due_reads(time_at(steady)).is_empty() {
                    continue;
                }
                let dues = [Millis(20_005_000), time_at(6_000).wall];
                let mut wait = None;
                while next < 2 && wait.is_none() {
                    match delays.due(time_at(steady), 2, QueueOffset(3) + next, dues[usize::try_from(next).unwrap()]) {
                        Due::Now => {
                            delivered_at[usize::try_from(next).unwrap()] = steady;
                            next += 1;
                        }
                        Due::At(due) => wait = Some(due),
                    }
                }
                delays.on_read_done(2, QueueOffset(3) + next, &[], wait);
            }
            assert_eq!(delivered_at, expected, "the wall clock jumped by {step} ms");
        };
        check(0, [5_000, 6_000]);
        check(-2_000, [5_000, 6_000]);
        check(-10_000_000, [5_000, 6_000]);
        check(10_000_000, [1_000, 6_000]);
    }

    #[test]
    fn messages_of_a_removed_level_are_delivered_on_time() {
        let mut delays = Delays::new(at(0), &[1_000]);
        let range = |queue: QueueId| (QueueOffset(0), QueueOffset(i64::from(queue.0 == 4)));
        delays.load(at(0), Some(br#"{"offsetTable":{"1":0}}"#), range).unwrap();
        assert_eq!((delays.level_count(), delays.start_due_reads(at(0))), (1, vec![(5, QueueOffset(0))]));
        assert_eq!(delays.due(at(0), 5, QueueOffset(0), Millis(9_000)), Due::At(at(9_000)));
        delays.on_read_done(5, QueueOffset(0), &[], Some(at(9_000)));
        // A slave receives messages of an unknown level if its master has more levels.
        delays.on_arrival(at(10), QueueId(7), QueueOffset(0), Millis(500));
        assert_eq!(
            (delays.start_due_reads(at(499)), delays.start_due_reads(at(500))),
            (vec![], vec![(8, QueueOffset(0))])
        );
    }
}
