//! Selection of the next timers to deliver.
//!
//! A slot groups the timers that are due in the same interval, and a tick is one half of that interval. Each timer has
//! a unit (an entry) in the timer log, and the units of a slot form a linked chain. A recall is a record that cancels a
//! timer. Progress is the set of timers that are done, and a progress record stores it in the commit log.
//!
//! A timer is requeued, or copied forward, when its record is appended to the timer topic again. A timer that a Java
//! broker has requeued is called rolled. The wheel (Java: `TimerWheel`) holds the slots, and its span is how far into
//! the future they reach.
//!
//! Timers are delivered in tick order, and within a tick in send order. The exception is a burst (a very large slot):
//! later ticks are delivered ahead of it, and it fills only the remaining capacity of each batch. A timer is done only
//! once a progress record covers it, so a [`DueBatch`] that is not appended is simply built again.
//!
//! Once a tick has begun, its timers are delivered up to the first one that is not due yet. No timer may overtake that
//! one, because the progress holds a single queue offset per tick, and replicas of every release rely on that order
//! when they resume a partly delivered tick.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueOffset};
use mqcontainer_protocol::properties::key;
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::{timer, topic_name};

use super::{UNITS_PER_STEP_MAX, Wheel};
use crate::disk_space::DiskStatus;
use crate::error::{Error, ReadError};
use crate::read::LogReader;
use crate::read_mode::ReadMode;
use crate::timers::progress::{Tick, TimerProgress};
use crate::timers::slots::{self, Slot};
use crate::timers::unit::{TimerLogOffset, TimerUnit};

/// Maximum number of timers in a batch that the broker appends. The whole batch goes into one write, together with
/// producers' sends.
const APPEND_BATCH_TIMERS_MAX: usize = 512;
/// A batch is full once its records reach this total size. The last record may exceed it.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// Maximum number of timers that a slave escapes (sends to other masters) at a time.
const ESCAPE_BATCH_TIMERS_MAX: usize = 32;
/// A slot with more units than this is a burst.
const BURST_THRESHOLD_UNITS: i32 = 4_096;
/// Maximum number of unfinished burst ticks that later ticks may overtake. Each one leaves a gap in the progress, which
/// makes the progress record longer.
const BURSTS_MAX: usize = 16;

/// The way in which the broker delivers due timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryMode {
    /// The broker appends the messages to its own log, followed by a progress record.
    Append,
    /// The broker is a slave. It sends the messages to other masters and then reports the progress to the store.
    Escape,
}

/// A batch of timers to deliver.
#[derive(Debug)]
pub struct DueBatch {
    /// The delivery mode for which the batch was built.
    pub delivery_mode: DeliveryMode,
    /// The timers in delivery order; empty if the batch only records progress.
    pub timers: Vec<DueTimer>,
    /// The progress before this batch.
    pub progress_before: TimerProgress,
    /// The progress once this batch is delivered.
    pub progress_after: TimerProgress,
    /// Whether timers were skipped, now or earlier, because they are corrupt in this replica.
    pub has_lost_timers: bool,
    /// The max offset of the topic that holds the progress records, at the time the batch was built. If that offset has
    /// changed since, the batch is stale.
    pub(in crate::timers) progress_topic_end: QueueOffset,
}

/// One timer of a [`DueBatch`].
#[derive(Debug)]
pub struct DueTimer {
    /// The record as stored in the timer topic.
    pub record: Bytes,
    /// Whether to append the record to the timer topic again instead of delivering it, because it is due later than the
    /// time span that the wheel covers, or its log file is about to be deleted.
    pub should_requeue: bool,
}

/// A [`DueBatch`] under construction.
struct BatchBuilder {
    batch: DueBatch,
    /// The batch takes the timers that are due by this time. It is never later than `Wheel::indexed_until`.
    due_by: Millis,
    /// Whether any unit was consumed, even if it was only skipped, or earlier progress still has to be recorded.
    has_progressed: bool,
    /// Number of units that may still be added to this batch, including those that are skipped.
    timers_left: usize,
    bytes_left: usize,
    /// Number of timer log units that may still be read for this batch.
    units_left: usize,
}

impl BatchBuilder {
    fn is_full(&self) -> bool {
        self.timers_left == 0 || self.bytes_left == 0
    }

    /// Counts one unit against the batch's limits. `timer` is `None` if the unit is skipped.
    fn add(&mut self, timer: Option<DueTimer>) {
        self.has_progressed = true;
        self.timers_left -= 1;
        self.bytes_left = self.bytes_left.saturating_sub(timer.as_ref().map_or(0, |timer| timer.record.len()));
        self.batch.timers.extend(timer);
    }
}

/// Scan state of a tick. Its chain links from newest to oldest, so it must be scanned completely before the oldest
/// timer can be delivered.
pub(in crate::timers) struct TickScan {
    tick: Tick,
    /// The next unit to scan; `None` once the scan is complete.
    next: Option<TimerLogOffset>,
    /// Number of pending timers found.
    timers_seen: usize,
    /// The timer log position and queue offset of every `APPEND_BATCH_TIMERS_MAX`-th pending timer, newest first. With
    /// these bookmarks, each batch needs to read only its own part of the chain.
    bookmarks: Vec<(TimerLogOffset, QueueOffset)>,
    /// The due time of the timer at which delivery last stopped because that timer was not due yet.
    waits_until: Option<Millis>,
    /// Keys of the recalls in the slot.
    recalled_keys: HashSet<String>,
    /// Queue offset of the newest record of each message that Java has rolled, by the message's key and born time.
    newest_rolled_offsets: HashMap<(String, Millis), QueueOffset>,
}

impl TickScan {
    fn new(tick: Tick, slot: Slot) -> TickScan {
        TickScan {
            tick,
            next: Some(slot.last),
            timers_seen: 0,
            bookmarks: Vec::new(),
            waits_until: None,
            recalled_keys: HashSet::new(),
            newest_rolled_offsets: HashMap::new(),
        }
    }

    /// Remembers which timers `record` cancels. A recall cancels the timer that it names, and a rolled timer cancels
    /// the earlier records of the same message.
    fn track_cancellations(&mut self, record: &[u8]) {
        let Ok(record) = RecordView::parse(record, BodyCrc::Trust) else { return };
        let properties = timer::Properties::parse(record.properties);
        let topic = properties.topic.unwrap_or_default();
        // In a recall record, `recalls` is the key of the timer to cancel, with or without a `topic+` prefix.
        if let Some(key) = properties.recalls {
            let key = key.strip_prefix(topic).and_then(|rest| rest.strip_prefix('+')).unwrap_or(key);
            self.recalled_keys.insert(format!("{topic}+{key}"));
        } else if let Some(key) = properties.unique_key {
            self.newest_rolled_offsets
                .entry((format!("{topic}+{key}"), record.born_timestamp))
                .or_insert(record.queue_offset);
        }
    }

    /// Returns whether a timer was recalled or replaced by a rolled record.
    fn is_cancelled(&self, record: &[u8]) -> bool {
        if self.recalled_keys.is_empty() && self.newest_rolled_offsets.is_empty() {
            return false;
        }
        let Ok(record) = RecordView::parse(record, BodyCrc::Trust) else { return false };
        let properties = timer::Properties::parse(record.properties);
        let Some(key) = properties.topic.zip(properties.unique_key).map(|(topic, key)| format!("{topic}+{key}")) else {
            return false;
        };
        self.recalled_keys.contains(&key)
            || self
                .newest_rolled_offsets
                .get(&(key, record.born_timestamp))
                .is_some_and(|newest| *newest != record.queue_offset)
    }
}

impl Wheel {
    /// Returns the next batch of timers that are due at `now` or that retention needs copied forward. The remaining
    /// capacity of the batch goes to the smallest due burst. Bursts whose unit counts have the same order of magnitude
    /// count as equally small, and the oldest of them is chosen.
    pub(in crate::timers) fn next_due_batch(
        &mut self,
        reader: LogReader<'_>,
        disk_status: &DiskStatus,
        now: Millis,
        delivery_mode: DeliveryMode,
    ) -> Result<Option<DueBatch>, Error> {
        let Some(indexed_until) = self.indexed_until else { return Ok(None) };
        let is_appending = delivery_mode == DeliveryMode::Append;
        let available_bytes = if is_appending {
            usize::try_from(disk_status.bytes_available_for_pending_work(reader.log.written())).unwrap_or(usize::MAX)
        } else {
            usize::MAX
        };
        let mut builder = BatchBuilder {
            batch: DueBatch {
                delivery_mode,
                timers: Vec::new(),
                progress_before: self.done.clone(),
                progress_after: self.done.clone(),
                has_lost_timers: false,
                progress_topic_end: self.next_progress_offset,
            },
            due_by: indexed_until.min(now),
            has_progressed: is_appending && self.has_unlogged_progress(),
            timers_left: if is_appending { APPEND_BATCH_TIMERS_MAX } else { ESCAPE_BATCH_TIMERS_MAX },
            // Use only half of the available disk space, since other appends may come before the batch.
            // If no space is available, only a batch of requeued timers is accepted, and it may have the full size.
            bytes_left: if available_bytes == 0 {
                BATCH_BYTES_MAX
            } else {
                (available_bytes / 2).clamp(1, BATCH_BYTES_MAX)
            },
            units_left: UNITS_PER_STEP_MAX,
        };
        // If the disk has no space for deliveries, the broker accepts only a batch of requeued timers, which lets
        // retention delete their old commit log file. The wheel therefore tries to build such a batch first.
        if let Some(pending_deletion_end) = disk_status.pending_deletion_end().filter(|_| available_bytes == 0) {
            self.add_expiring(reader, pending_deletion_end, &mut builder)?;
            if builder.has_progressed {
                return Ok(Some(DueBatch { has_lost_timers: self.has_lost_timers, ..builder.batch }));
            }
        }
        let bursts = self.add_due_ticks(reader, &mut builder)?;
        if let Some(pending_deletion_end) = disk_status.pending_deletion_end().filter(|_| is_appending) {
            self.add_expiring(reader, pending_deletion_end, &mut builder)?;
        }
        if let Some((tick, slot)) = bursts.into_iter().min_by_key(|(_, slot)| slot.unit_count.ilog10()) {
            self.add_tick(reader, tick, slot, &mut builder)?;
        }
        Ok(builder.has_progressed.then_some(DueBatch { has_lost_timers: self.has_lost_timers, ..builder.batch }))
    }

    /// Drops the unfinished scans whose timers have all been delivered, here or by another broker.
    pub(in crate::timers) fn drop_finished_scans(&mut self) {
        self.unfinished_scans.retain(|scan| match scan.bookmarks.first() {
            Some((_, newest)) => !self.done.is_done(scan.tick, *newest),
            None => scan.next.is_some() && self.slots.contains_key(&scan.tick.slot_time()),
        });
    }

    /// Drops the scans that have missed a newly indexed unit which may cancel one of their timers. A recall can reach a
    /// slot that has already begun if the clock was set back.
    pub(super) fn drop_scans_outdated_by(&mut self, unit: &TimerUnit) {
        if unit.is_recall || unit.is_rolled {
            self.unfinished_scans.retain(|scan| scan.tick.slot_time() != unit.tick.slot_time());
        }
    }

    /// Returns the time from which a tick may have a timer to deliver. A burst waits for the end of its tick. Until
    /// then it can still grow, and its long chain would have to be scanned again for each batch.
    pub(super) fn ready_time(&self, tick: Tick, slot: Slot) -> Millis {
        if slot.unit_count > BURST_THRESHOLD_UNITS {
            return tick.end_time(self.options.precision_millis);
        }
        let scan = self.unfinished_scans.iter().find(|scan| scan.tick == tick);
        scan.and_then(|scan| scan.waits_until).unwrap_or_else(|| tick.earliest_due_time(self.options.precision_millis))
    }

    /// Adds the due timers of each tick until the batch is full. Returns the bursts that were skipped.
    fn add_due_ticks(&mut self, reader: LogReader<'_>, builder: &mut BatchBuilder) -> Result<Vec<(Tick, Slot)>, Error> {
        let mut bursts = Vec::new();
        let mut finished_ticks = Tick::ALL.start..Tick::ALL.start;
        while bursts.len() < BURSTS_MAX
            && let Some((tick, slot)) = slots::next_pending(&self.slots, finished_ticks.end, &self.done)
            && self.ready_time(tick, slot) <= builder.due_by
        {
            if slot.unit_count > BURST_THRESHOLD_UNITS {
                builder.batch.progress_after.mark_done_below(finished_ticks.start..tick, self.first_unindexed_offset);
                finished_ticks = tick.next()..tick.next();
                bursts.push((tick, slot));
                continue;
            }
            self.add_tick(reader, tick, slot, builder)?;
            if slot.has_pending(tick, &builder.batch.progress_after) {
                finished_ticks.end = tick;
                break;
            }
            finished_ticks.end = tick.next();
            builder.batch.progress_after.mark_done_below(finished_ticks.clone(), self.first_unindexed_offset);
            // The batch takes no further ticks once it holds a record to requeue. That record may be a recall, which
            // must be back in the wheel before the slot of the timer that it cancels is scanned. Otherwise that timer
            // would be delivered.
            if builder.batch.timers.iter().any(|timer| timer.should_requeue) {
                break;
            }
        }
        builder.batch.progress_after.mark_done_below(finished_ticks, self.first_unindexed_offset);
        Ok(bursts)
    }

    /// Adds the pending timers of one tick to the batch, from the oldest to the first that is not due, and updates the
    /// batch's progress. Adds nothing until the tick's chain is completely scanned, which may take several calls.
    fn add_tick(
        &mut self,
        reader: LogReader<'_>,
        tick: Tick,
        slot: Slot,
        builder: &mut BatchBuilder,
    ) -> Result<(), Error> {
        let existing_index = self.unfinished_scans.iter().position(|scan| scan.tick == tick);
        let mut scan =
            existing_index.map_or_else(|| TickScan::new(tick, slot), |index| self.unfinished_scans.swap_remove(index));
        self.scan_chain(reader, &mut scan, builder)?;
        scan.waits_until = None;
        while scan.next.is_none() && scan.waits_until.is_none() && !builder.is_full() {
            let mut done_below = builder.batch.progress_after.done_below(tick);
            let Some((bookmark, _)) = scan.bookmarks.iter().rfind(|(_, offset)| *offset >= done_below) else { break };
            let mut units = self.read_chain_segment(tick, *bookmark, done_below)?;
            while !builder.is_full()
                && let Some(unit) = units.pop()
            {
                // A recall is never delivered. Like a timer, it is requeued if it is due beyond the wheel's span.
                let record = if unit.is_recall && !unit.is_beyond_span {
                    None
                } else {
                    self.deliverable_record(reader, &unit, builder.batch.delivery_mode)?
                };
                let record = record.filter(|record| unit.is_beyond_span || !scan.is_cancelled(record));
                scan.waits_until = record.as_ref().and_then(|record| self.due_time_after(builder.due_by, tick, record));
                if scan.waits_until.is_some() {
                    break;
                }
                builder.add(record.map(|record| DueTimer { record, should_requeue: unit.is_beyond_span }));
                done_below = unit.queue_offset + 1;
            }
            builder.batch.progress_after.mark_done_below(tick..tick.next(), done_below);
        }
        self.unfinished_scans.push(scan);
        Ok(())
    }

    /// Returns when a timer of `tick` is due, if that is later than `now`.
    fn due_time_after(&self, now: Millis, tick: Tick, record: &[u8]) -> Option<Millis> {
        if tick.end_time(self.options.precision_millis) <= now {
            return None;
        }
        let record = RecordView::parse(record, BodyCrc::Trust).ok();
        let requested =
            record.and_then(|record| timer::Properties::parse(record.properties).delivery_time(record.store_timestamp));
        Some(tick.due_time(requested, self.options.precision_millis)).filter(|due| *due > now)
    }

    /// Continues the scan of a tick's chain until it is complete or the batch may read no more units.
    fn scan_chain(
        &mut self,
        reader: LogReader<'_>,
        scan: &mut TickScan,
        builder: &mut BatchBuilder,
    ) -> Result<(), Error> {
        scan.next = scan.next.filter(|next| *next >= self.timer_log.start());
        while builder.units_left > 0
            && let Some(position) = scan.next
        {
            let unit = self.timer_log.read_backward(position)?;
            if (unit.is_recall || unit.is_rolled)
                && !unit.is_beyond_span
                && let Some(record) = self.read_record(reader, &unit)?
            {
                scan.track_cancellations(&record);
            }
            if unit.tick == scan.tick && !self.done.is_done(unit.tick, unit.queue_offset) {
                if scan.timers_seen.is_multiple_of(APPEND_BATCH_TIMERS_MAX) {
                    scan.bookmarks.push((position, unit.queue_offset));
                }
                scan.timers_seen += 1;
            }
            scan.next = unit.previous;
            builder.units_left -= 1;
        }
        Ok(())
    }

    /// Returns the tick's units from `bookmark` back to queue offset `done_below`, newest first.
    fn read_chain_segment(
        &mut self,
        tick: Tick,
        bookmark: TimerLogOffset,
        done_below: QueueOffset,
    ) -> Result<Vec<TimerUnit>, Error> {
        let mut units = Vec::new();
        let mut next = Some(bookmark);
        while let Some(position) = next {
            let unit = self.timer_log.read_backward(position)?;
            if unit.queue_offset < done_below {
                break;
            }
            units.extend(Some(unit).filter(|unit| unit.tick == tick));
            next = unit.previous;
        }
        Ok(units)
    }

    /// Adds the oldest timers and recalls whose records lie below the commit log offset `pending_deletion_end` to the
    /// batch, regardless of their due time. They are requeued so that retention can delete their commit log file.
    fn add_expiring(
        &mut self,
        reader: LogReader<'_>,
        pending_deletion_end: PhysicalOffset,
        builder: &mut BatchBuilder,
    ) -> Result<(), Error> {
        let mut position = self.oldest_pending;
        let mut done_below = QueueOffset(0);
        while position < self.timer_log.end() && !builder.is_full() && builder.units_left > 0 {
            let unit = self.timer_log.read_forward(position)?;
            if unit.physical_offset >= pending_deletion_end || self.must_keep_recall(reader, &unit) {
                break;
            }
            if !builder.batch.progress_after.is_done(unit.tick, unit.queue_offset) {
                builder.add(
                    self.deliverable_record(reader, &unit, DeliveryMode::Append)?
                        .map(|record| DueTimer { record, should_requeue: true }),
                );
            }
            position = self.timer_log.next_position(position);
            done_below = unit.queue_offset + 1;
            builder.units_left -= 1;
        }
        builder.batch.progress_after.mark_done_below(Tick::ALL, done_below);
        Ok(())
    }

    /// Marks the superseded records of rolled timers in a slot as done, so that a Java broker that later opens this
    /// store does not deliver duplicates. Java expects the slot to have a unit only for the newest record of a rolled
    /// message.
    pub(super) fn mark_superseded_as_done(
        &mut self,
        reader: LogReader<'_>,
        time: Millis,
        slot: Slot,
    ) -> Result<(), Error> {
        let is_second_half = false;
        let mut scan = TickScan::new(Tick::new(time, is_second_half), slot);
        // The first pass finds the rolled records, and the second marks the records that they supersede. One pass from
        // newest to oldest is not enough, because a superseded record that was copied forward lies after the rolled one
        // in the log.
        for is_marking_pass in [false, true] {
            let mut next = Some(slot.last).filter(|last| *last >= self.timer_log.start());
            while let Some(position) = next {
                let unit = self.timer_log.read_backward(position)?;
                let is_relevant = if is_marking_pass { !scan.newest_rolled_offsets.is_empty() } else { unit.is_rolled };
                if is_relevant
                    && !(unit.is_recall || unit.is_beyond_span)
                    && let Some(record) = self.read_record(reader, &unit)?
                {
                    if !is_marking_pass {
                        scan.track_cancellations(&record);
                    } else if scan.is_cancelled(&record) {
                        self.timer_log.mark_done(position)?;
                    }
                }
                next = unit.previous;
            }
        }
        Ok(())
    }

    /// Returns the record of a timer, unless another broker is responsible for delivering it. A master skips the timers
    /// that a slave has already escaped. A slave leaves the timers that POP consumption uses internally to its own
    /// master, because they refer to that master's queues.
    fn deliverable_record(
        &mut self,
        reader: LogReader<'_>,
        unit: &TimerUnit,
        delivery_mode: DeliveryMode,
    ) -> Result<Option<Bytes>, Error> {
        let is_pop_timer = |record: &[u8]| {
            let topic =
                RecordView::parse(record, BodyCrc::Trust).ok().and_then(|record| record.property(key::REAL_TOPIC));
            topic.is_some_and(|topic| topic.starts_with(topic_name::REVIVE_LOG_PREFIX))
        };
        Ok(self.read_record(reader, unit)?.filter(|record| match delivery_mode {
            DeliveryMode::Append => !self.escaped.covers(unit) || is_pop_timer(record),
            DeliveryMode::Escape if is_pop_timer(record) => {
                self.mark_left_to_master(unit);
                false
            }
            DeliveryMode::Escape => true,
        }))
    }

    /// Reads a unit's record from the commit log. Returns `None` if the record is corrupt or deleted, and then sets
    /// `has_lost_timers` unless the timer is already done. Fails while the record awaits repair.
    fn read_record(&mut self, reader: LogReader<'_>, unit: &TimerUnit) -> Result<Option<Bytes>, Error> {
        let record = match reader.log.read(unit.physical_offset, unit.size as usize, ReadMode::Blocking) {
            Err(ReadError::Failed(error)) => return Err(error),
            Ok(Some(record)) => reader.log.check_record(&record, unit.physical_offset)?.then_some(record),
            Ok(None) | Err(ReadError::WouldBlock) => None,
        };
        if record.is_none() && !self.done.is_done(unit.tick, unit.queue_offset) {
            tracing::error!(position = %unit.physical_offset, "the record of a timer message is corrupt or deleted; skipping it");
            self.has_lost_timers = true;
        }
        Ok(record)
    }
}
