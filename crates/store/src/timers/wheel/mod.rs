//! The timer wheel's state, which is derived from the commit log. The wheel indexes new timers, removes finished ones
//! and saves the result. To index a timer is to read it from the timer topic and add it to the timer log and a slot.
//!
//! - A unit is one timer's entry in the timer log. A slot groups the timers that are due in the same interval. Its
//!   units form a chain, in which each points to the previous one.
//! - A tick is the first or second half of a slot's interval. A tick's timers are delivered in send order.
//! - A recall is a record that cancels a timer.
//! - Two operations append a pending timer to the commit log again: mqcontainer *copies it forward* so that retention
//!   can delete the original's file, and a Java broker *rolls* it.
//! - Progress is the set of timers that are done. A progress record stores it in the commit log. External progress
//!   covers deliveries without such a record, made by a Java broker or by a slave as acting master. Such a slave
//!   escapes due timers, which means that it sends them to other masters.
//! - A record is confirmed once it is flushed or committed as the configuration requires, and can become readable.
//! - The checkpoint (`config/timercheck`) saves the wheel's positions and external progress. A slave and a Java master
//!   exchange checkpoints, and compare their data versions to find the newer one.
//! - The checkpoint's inexact ranges are the time ranges in which the progress is inaccurate, for example because it
//!   counts skipped timers as delivered.
//! - A step is one job on the I/O pool that does a bounded amount of the wheel's work.

pub(super) mod dequeue;
pub(super) mod partial_batch;
mod save;
mod skipped;

use std::ops::RangeInclusive;
use std::sync::Arc;

use mqcontainer_config::{StoreOptions, Timers};
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::record::{BodyCrc, RecordView};
use mqcontainer_protocol::topic_name::{TIMER_PROGRESS, WHEEL_TIMER};

use super::checkpoint::{EscapedProgress, ExternalProgress, TimerCheckpointFile};
use super::delivery_gaps;
use super::metrics::WheelMetrics;
use super::progress::{Tick, TimerProgress};
use super::slots::{self, Slot, Slots};
use super::snapshot::SnapshotHeader;
use super::timer_log::TimerLog;
use super::unit::{TimerLogOffset, TimerUnit};
use crate::consume_queue::queue::QueueRange;
use crate::consume_queue::table::QueueTable;
use crate::error::{Error, ReadError};
use crate::files::open_files::OpenFiles;
use crate::read::LogReader;
use crate::read::queue_scan::{QueueScan, ScanEntry, ScanLimit};
use crate::read_mode::ReadMode;
use dequeue::TickScan;
use partial_batch::BATCH_START_FLAG;

/// Limit for one read of the timer topic. One step makes at most `SCANS_PER_STEP` such reads.
const SCAN_LIMIT: ScanLimit = ScanLimit { messages: 2_048, bytes: 512 << 10 };
const SCANS_PER_STEP: usize = 8;
/// Maximum number of units that one step processes in each phase: loading units at startup, removing finished ones, and
/// scanning chains for due timers.
pub(super) const UNITS_PER_STEP_MAX: usize = 32 << 10;
/// Number of most recent progress records to read. The last one is sufficient, and the others are a fallback if it is
/// corrupt.
const PROGRESS_RECORDS_TO_READ: i64 = 4;
/// Amount by which an acting master advances the checkpoint's data version, so that a returning Java master adopts the
/// checkpoint. That master increments its own version once per second, and may have done so since the last sync.
const ACTING_MASTER_VERSION_LEAD: i64 = 60;
/// Maximum number of skipped timers whose repair the wheel watches for.
const SKIPPED_TIMERS_MAX: usize = 1_024;

pub(super) struct Wheel {
    /// Says where the files of the wheel are.
    store: StoreOptions,
    pub(super) options: Timers,
    pub(super) timer_log: TimerLog,
    pub(super) slots: Slots,
    /// Position of the first unit not yet loaded into `slots`. It lags behind the timer log's end only after a start.
    loaded_until: TimerLogOffset,
    /// Queue offset in the timer topic of the first timer that is not indexed yet.
    pub(super) first_unindexed_offset: QueueOffset,
    /// Commit log position and store time of the newest timer that has a unit.
    newest_indexed: (PhysicalOffset, Millis),
    /// The timer topic's end offset at the start of the current indexing pass, and the time of that start. Once
    /// indexing reaches the offset, the time is stored in `indexed_until` and the target is cleared.
    index_target: Option<(QueueOffset, Millis)>,
    /// The time up to which indexing is complete: all timers that were confirmed at this time are indexed.
    pub(super) indexed_until: Option<Millis>,
    /// The progress recorded in the commit log.
    logged_progress: TimerProgress,
    /// Queue offset of the first unread progress record.
    pub(super) next_progress_offset: QueueOffset,
    /// Position of the last progress record, if it starts a batch that has no closing progress record yet. A batch is a
    /// run of delivered messages between two progress records (`partial_batch.rs`).
    pub(super) incomplete_batch_start: Option<PhysicalOffset>,
    /// All timers that are done: logged progress, external progress and timers deleted by retention.
    pub(super) done: TimerProgress,
    /// The timers that a slave processed as acting master. The slave skipped POP's internal timers, which only the
    /// master can deliver, so the master rescans this set and delivers those.
    pub(super) escaped: EscapedProgress,
    /// Whether the wheel has encountered a corrupt timer.
    pub(super) has_lost_timers: bool,
    /// Whether the current step has stopped at a record that awaits repair.
    pub(super) awaits_repair: bool,
    /// The queue offsets of the first `SKIPPED_TIMERS_MAX` damaged timers that indexing has skipped.
    skipped_timers: Vec<QueueOffset>,
    /// The log's count of repairs when those timers were last read.
    repairs: u64,
    /// Position of the oldest unit that may still be pending.
    pub(super) oldest_pending: TimerLogOffset,
    /// The unit at `oldest_pending`.
    oldest_pending_unit: Option<TimerUnit>,
    /// Chains of finished slots whose units are still counted as waiting in the metrics.
    finished_chains: Vec<RangeInclusive<TimerLogOffset>>,
    /// Unfinished scans of ticks whose delivery takes more than one step.
    pub(super) unfinished_scans: Vec<TickScan>,
    checkpoint: TimerCheckpointFile,
    metrics: WheelMetrics,
    /// Number of units added or removed since the last snapshot.
    changes_since_snapshot: usize,
    /// Whether the state has changed since it was last saved.
    is_dirty: bool,
    /// When the wheel was last saved or published its metrics. `None` makes the next save due at once.
    saved_at: Option<Moment>,
    /// The part of the commit log that the wheel would need after a crash.
    pub(super) retention_pin: TimerRetentionPin,
}

/// The part of the commit log that retention must keep for the timer wheel.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TimerRetentionPin {
    /// The wheel needs no record below this position.
    pub(super) from: PhysicalOffset,
    /// If no timer is pending, the timer topic's end offset. Nothing is pinned until the topic grows beyond it.
    pub(super) max_offset_when_idle: Option<QueueOffset>,
}

impl Wheel {
    /// Opens the wheel from its files. Rebuilds them if they are corrupt, were last written by a Java broker or use
    /// different options.
    pub(super) fn open(
        store: &StoreOptions,
        files: &Arc<OpenFiles>,
        queues: &QueueTable,
        disk: &dyn Disk,
        options: Timers,
        is_corrupt: bool,
    ) -> Result<Wheel, Error> {
        let format = [options.log_file_bytes, options.precision_millis];
        let mut checkpoint = TimerCheckpointFile::load(store, queues, disk)?;
        if is_corrupt || checkpoint.timer_log_format != format {
            checkpoint = checkpoint.without_timer_log(queues);
            checkpoint.save(store, disk)?;
            slots::delete(disk, &store.root)?;
            checkpoint.timer_log_format = format;
        }
        let mut wheel = Wheel {
            timer_log: TimerLog::open(
                files,
                &store.root,
                disk,
                options.log_file_bytes,
                checkpoint.oldest_pending..TimerLogOffset(checkpoint.java.log_flushed),
            )?,
            slots: Slots::new(),
            loaded_until: checkpoint.oldest_pending,
            first_unindexed_offset: QueueOffset(checkpoint.java.queue_offset),
            newest_indexed: Default::default(),
            index_target: None,
            indexed_until: None,
            logged_progress: TimerProgress::default(),
            next_progress_offset: QueueOffset(0),
            incomplete_batch_start: None,
            done: checkpoint.external_progress.clone(),
            escaped: EscapedProgress::local(checkpoint.inexact_ranges.processed_as_acting_master.clone()),
            has_lost_timers: false,
            awaits_repair: false,
            skipped_timers: Vec::new(),
            repairs: 0,
            oldest_pending: checkpoint.oldest_pending,
            oldest_pending_unit: None,
            finished_chains: Vec::new(),
            unfinished_scans: Vec::new(),
            metrics: WheelMetrics::default(),
            changes_since_snapshot: 0,
            is_dirty: true,
            saved_at: None,
            retention_pin: TimerRetentionPin::default(),
            checkpoint,
            options,
            store: store.clone(),
        };
        wheel.restore_from_snapshot(disk);
        Ok(wheel)
    }

    /// Restores the state from the snapshot, unless the snapshot refers to units that were deleted from the timer log.
    fn restore_from_snapshot(&mut self, disk: &dyn Disk) {
        if let Some((snapshot, slots)) = SnapshotHeader::load(self.checkpoint.snapshot_checksum, &self.store, disk)
            && snapshot.units.start >= self.timer_log.start()
        {
            self.oldest_pending = snapshot.units.start;
            self.loaded_until = snapshot.units.end;
            self.slots = slots;
            self.newest_indexed = snapshot.newest_message;
            self.metrics.restore(&snapshot.waiting_counts);
        }
    }

    /// Processes a bounded number of new commit log records. Returns whether more work is ready immediately.
    pub(super) fn advance(&mut self, reader: LogReader<'_>, now: Millis) -> Result<bool, Error> {
        self.awaits_repair = false;
        self.read_progress(reader)?;
        self.load_units()?;
        if !self.is_loaded() {
            return Ok(true);
        }
        self.index_new_timers(reader, now)?;
        Ok(self.remove_finished(reader, now)?
            || !self.awaits_confirmation(reader) && (self.index_target.is_some() || self.indexed_until != Some(now)))
    }

    /// Returns whether only written but unconfirmed records remain to be indexed.
    pub(super) fn awaits_confirmation(&self, reader: LogReader<'_>) -> bool {
        self.index_target.is_some() && self.first_unindexed_offset >= timer_queue_range(reader).max
    }

    /// Whether confirmed timers wait to be indexed.
    fn has_indexing_backlog(&self, reader: LogReader<'_>) -> bool {
        self.index_target.is_some() && !self.awaits_confirmation(reader)
    }

    /// Returns the queue offset below which all timers are done regardless of due time, because they were copied
    /// forward or retention has deleted them.
    fn done_below_in_all_ticks(&self) -> QueueOffset {
        self.done.done_below(Tick::new(Millis(i64::MAX), /* is_second_half */ false))
    }

    /// Returns whether a unit is a recall for which no later copy exists or is planned. A recall is appended again when
    /// it is copied forward, or when it is due beyond the time span that the wheel covers.
    fn is_last_copy_of_recall(&self, unit: &TimerUnit) -> bool {
        unit.is_recall && !unit.is_beyond_span && unit.queue_offset >= self.done_below_in_all_ticks()
    }

    /// Returns whether a unit is a recall that counts as done but must be kept. The timer that it cancels may have been
    /// copied forward to a position after the recall. That copy is still pending, and would be delivered if the recall
    /// were removed.
    pub(super) fn must_keep_recall(&self, reader: LogReader<'_>, unit: &TimerUnit) -> bool {
        let slot_has_pending =
            || self.slots.get(&unit.tick.slot_time()).is_some_and(|slot| slot.has_pending(unit.tick, &self.done));
        self.is_last_copy_of_recall(unit)
            && self.done.is_done(unit.tick, unit.queue_offset)
            && (self.has_indexing_backlog(reader) || slot_has_pending())
    }

    /// Returns whether all units of the timer log have been loaded into `slots`.
    pub(super) fn is_loaded(&self) -> bool {
        self.loaded_until >= self.timer_log.end()
    }

    fn scan_topic(&mut self, reader: LogReader<'_>, topic: &str, from: QueueOffset) -> Result<QueueScan, Error> {
        match reader.scan_queue(topic, QueueId(0), from, SCAN_LIMIT, ReadMode::Blocking) {
            Ok(scan) => {
                self.require_log_flush_before_save(
                    scan.entries.last().map(|last| last.physical_offset + 1).unwrap_or_default(),
                );
                Ok(scan)
            }
            Err(ReadError::Failed(error)) if !error.is_awaiting_repair() => Err(error),
            Err(error) => {
                self.awaits_repair |= error.is_awaiting_repair();
                Ok(QueueScan { entries: Vec::new(), next: from })
            }
        }
    }

    /// Notes that the wheel reflects the commit log below `end`, which `save` must therefore fsync first.
    pub(super) fn require_log_flush_before_save(&mut self, end: PhysicalOffset) {
        self.checkpoint.commit_log_end = self.checkpoint.commit_log_end.max(end);
    }

    /// Merges the newest progress records from the commit log into `logged_progress` and `done`.
    fn read_progress(&mut self, reader: LogReader<'_>) -> Result<(), Error> {
        let end = reader.queue_range(TIMER_PROGRESS, QueueId(0)).max;
        let scan =
            self.scan_topic(reader, TIMER_PROGRESS, self.next_progress_offset.max(end + -PROGRESS_RECORDS_TO_READ))?;
        for record in scan.entries.iter().filter_map(parse_record) {
            self.logged_progress.merge(&TimerProgress::decode(record.body).unwrap_or_default());
            self.incomplete_batch_start = (record.flag == BATCH_START_FLAG).then_some(record.physical_offset);
            self.is_dirty = true;
        }
        self.next_progress_offset = scan.next;
        self.done.merge(&self.logged_progress);
        self.done.mark_done_below(Tick::ALL, timer_queue_range(reader).min);
        Ok(())
    }

    /// Adds external progress to the timers that are done. `version` is the data version of the other broker's
    /// checkpoint that the progress comes from, or `None` if this broker delivered the timers itself as acting master.
    pub(super) fn apply_external_progress(
        &mut self,
        reader: LogReader<'_>,
        ExternalProgress { mut progress, escaped, version, java_delivered_until }: ExternalProgress,
    ) {
        self.checkpoint.inexact_ranges.close_gaps(java_delivered_until);
        self.escaped.merge(&escaped, timer_queue_range(reader).max);
        let local_version = &mut self.checkpoint.java.version;
        *local_version = version.map_or(*local_version, |version| version.max(*local_version));
        progress.cap_offsets_at(timer_queue_range(reader).max);
        if self.done.includes(&progress) {
            return;
        }
        // A returning Java master adopts a slave's checkpoint only if its own version is not higher. Advance the
        // version past any increments that the master made before it went down.
        let local_version = &mut self.checkpoint.java.version;
        local_version.counter =
            local_version.counter.saturating_add(if version.is_some() { 0 } else { ACTING_MASTER_VERSION_LEAD });
        self.done.merge(&progress);
        self.checkpoint.external_progress.merge(&progress);
        self.is_dirty = true;
        // If this slave delivered the timers itself, only the checkpoint records that. Clear `saved_at` to save it now.
        self.saved_at = self.saved_at.filter(|_| version.is_some());
    }

    /// Records that this slave skipped a timer that only its master can deliver.
    pub(super) fn mark_left_to_master(&mut self, unit: &TimerUnit) {
        delivery_gaps::extend_range(&mut self.checkpoint.inexact_ranges.left_to_master, unit.tick.slot_time());
    }

    /// Takes over the timers that this broker, now the leader, skipped as a slave because only a master can deliver
    /// them. Returns `true` if the wheel must be reopened, because their units were already removed.
    pub(super) fn reclaim_timers_left_to_master(
        &mut self,
        reader: LogReader<'_>,
        disk: &dyn Disk,
    ) -> Result<bool, Error> {
        if self.checkpoint.inexact_ranges.left_to_master.is_empty()
            || self.logged_progress.includes(&self.checkpoint.external_progress)
        {
            self.checkpoint.inexact_ranges.left_to_master = Millis(0)..Millis(0);
            return Ok(false);
        }
        let mut checkpoint = self.checkpoint.clone().without_timer_log(reader.queues);
        let left_to_master = std::mem::take(&mut checkpoint.inexact_ranges.left_to_master);
        checkpoint.inexact_ranges.processed_as_acting_master.merge(&checkpoint.external_progress);
        checkpoint.external_progress.clear_from(Tick::new(left_to_master.start, /* is_second_half */ false));
        checkpoint.save(&self.store, disk)?;
        Ok(true)
    }

    /// Returns whether the wheel knows of progress that the last progress record lacks, or that record starts a batch
    /// that was never closed.
    pub(super) fn has_unlogged_progress(&self) -> bool {
        self.incomplete_batch_start.is_some() || !self.logged_progress.includes(&self.checkpoint.external_progress)
    }

    /// After a start, loads up to `UNITS_PER_STEP_MAX` units from the timer log into the slots.
    fn load_units(&mut self) -> Result<(), Error> {
        for _ in 0..UNITS_PER_STEP_MAX {
            if self.is_loaded() {
                break;
            }
            let unit = self.timer_log.read_forward(self.loaded_until)?;
            // This unit started a new chain, so the earlier units of its slot were already done.
            if unit.previous.is_none()
                && let Some(slot) = self.slots.remove(&unit.tick.slot_time())
            {
                self.finish_slot(slot);
            }
            self.add_to_slot(&unit, /* is_new */ false);
        }
        Ok(())
    }

    fn index_new_timers(&mut self, reader: LogReader<'_>, now: Millis) -> Result<(), Error> {
        // The index target includes unconfirmed records, and deliveries wait until it is reached. A recall that the
        // leader accepted in time thus takes effect, however long its flush or replication takes.
        let confirmed_end = timer_queue_range(reader).max;
        let next_offset = reader.queues.get(WHEEL_TIMER, QueueId(0)).map(|queue| queue.next_offset());
        let assigned_end = next_offset.unwrap_or_default().max(confirmed_end);
        let (target_offset, sampled_at) =
            self.index_target.map_or((assigned_end, now), |(offset, time)| (offset.min(assigned_end), time));
        for _ in 0..SCANS_PER_STEP {
            if self.first_unindexed_offset >= target_offset.min(confirmed_end) || !self.timer_log.has_buffer_capacity()
            {
                break;
            }
            let scan = self.scan_topic(reader, WHEEL_TIMER, self.first_unindexed_offset)?;
            if scan.next == self.first_unindexed_offset {
                break;
            }
            let skipped = scan.entries.iter().filter(|entry| entry.record.is_none()).map(|entry| entry.offset);
            self.skipped_timers.extend(skipped.take(SKIPPED_TIMERS_MAX - self.skipped_timers.len()));
            for entry in &scan.entries {
                match parse_record(entry)
                    .and_then(|record| TimerUnit::from_record(&record, self.options.precision_millis))
                {
                    Some(unit) => {
                        self.extend_inexact_ranges(&unit);
                        self.drop_scans_outdated_by(&unit);
                        let previous = self.add_to_slot(&unit, /* is_new */ true);
                        self.timer_log.push(&TimerUnit { previous, ..unit });
                        self.first_unindexed_offset = entry.offset + 1;
                    }
                    // Retention has deleted the record.
                    None if entry.physical_offset < reader.log.range().0 => {}
                    None => {
                        tracing::error!(position = %entry.physical_offset, "skipping a timer message that is corrupt or has no delivery time");
                        self.has_lost_timers |= entry.record.is_none();
                    }
                }
            }
            self.first_unindexed_offset = scan.next;
            self.is_dirty = true;
        }
        self.index_target = (self.first_unindexed_offset < target_offset).then_some((target_offset, sampled_at));
        if self.index_target.is_none() {
            self.indexed_until = Some(sampled_at);
        }
        Ok(())
    }

    /// Records in the checkpoint the time ranges in which this replica may lack timers or has rolled timers. A Java
    /// broker that takes over could otherwise lose the missing timers and deliver the rolled ones twice.
    fn extend_inexact_ranges(&mut self, unit: &TimerUnit) {
        let inexact_ranges = &mut self.checkpoint.inexact_ranges;
        // A gap in the queue offsets means that timers are missing, because the replica's log starts after them or they
        // are corrupt. They were stored before this timer, so they are due by its store time plus the maximum
        // delay.
        if unit.queue_offset > self.first_unindexed_offset {
            delivery_gaps::extend_range(
                &mut inexact_ranges.not_replicated,
                unit.store_time.plus(self.options.delay_max_millis),
            );
        }
        if unit.is_rolled {
            delivery_gaps::extend_range(&mut inexact_ranges.rolled, unit.tick.slot_time());
        }
    }

    /// Adds the unit at `loaded_until` to its slot and returns the slot's previous unit. A unit that is already done
    /// does not create a slot, unless it is a recall: a copy of the timer that it cancels may come later in the log.
    /// `is_new` is false for a unit reloaded from the timer log at startup.
    fn add_to_slot(&mut self, unit: &TimerUnit, is_new: bool) -> Option<TimerLogOffset> {
        let position = self.loaded_until;
        let time = unit.tick.slot_time();
        self.loaded_until = self.timer_log.next_position(position);
        self.newest_indexed = (unit.physical_offset, unit.store_time);
        self.changes_since_snapshot += 1;
        if self.done.is_done(unit.tick, unit.queue_offset)
            && !self.slots.contains_key(&time)
            && !self.is_last_copy_of_recall(unit)
        {
            return None;
        }
        self.metrics.on_enqueued(unit, is_new);
        let slot = self.slots.entry(time).or_insert(Slot::new(position));
        let previous = Some(slot.last).filter(|last| *last < position);
        slot.add(position, unit);
        previous
    }

    /// Removes finished units and slots, oldest first. Returns whether more work remains.
    fn remove_finished(&mut self, reader: LogReader<'_>, now: Millis) -> Result<bool, Error> {
        let mut units_left = UNITS_PER_STEP_MAX;
        self.oldest_pending_unit = None;
        while self.oldest_pending < self.timer_log.end() {
            let unit = self.timer_log.read_forward(self.oldest_pending)?;
            if units_left == 0
                || !self.done.is_done(unit.tick, unit.queue_offset)
                || self.must_keep_recall(reader, &unit)
            {
                self.oldest_pending_unit = Some(unit);
                break;
            }
            if let Some(slot) =
                self.slots.get_mut(&unit.tick.slot_time()).filter(|slot| slot.first <= self.oldest_pending)
            {
                slot.unit_count -= 1;
                self.metrics.on_dequeued(&unit);
            }
            self.oldest_pending = self.timer_log.next_position(self.oldest_pending);
            self.is_dirty = true;
            units_left -= 1;
        }
        while !self.has_indexing_backlog(reader)
            && self.oldest_slot_end_if_finished().is_some_and(|end| end <= now)
            && let Some((_, slot)) = self.slots.pop_first()
        {
            self.finish_slot(slot);
        }
        while units_left > 0
            && let Some(chain) = self.finished_chains.pop()
        {
            let unit = self.timer_log.read_backward(*chain.end())?;
            self.metrics.on_dequeued(&unit);
            self.finished_chains
                .extend(unit.previous.filter(|previous| chain.contains(previous)).map(|last| *chain.start()..=last));
            self.is_dirty = true;
            units_left -= 1;
        }
        self.changes_since_snapshot += UNITS_PER_STEP_MAX - units_left;
        Ok(units_left == 0)
    }

    /// Queues the remaining units of a removed slot, so that `remove_finished` subtracts them from the metrics.
    fn finish_slot(&mut self, slot: Slot) {
        self.finished_chains
            .extend(Some(slot.first.max(self.oldest_pending)..=slot.last).filter(|chain| !chain.is_empty()));
        self.is_dirty = true;
    }

    /// Returns the end time of the oldest slot if it has no pending timers. Slots are removed only oldest first,
    /// because a Java broker that takes over the store would resume at the oldest slot and read every later one.
    fn oldest_slot_end_if_finished(&self) -> Option<Millis> {
        let (time, slot) = self.slots.iter().next()?;
        let has_pending = [false, true]
            .into_iter()
            .any(|is_second_half| slot.has_pending(Tick::new(*time, is_second_half), &self.done));
        (!has_pending).then(|| time.plus(self.options.precision_millis))
    }

    /// Returns when the wheel must next look for due timers.
    pub(super) fn next_due(&self) -> Option<Millis> {
        let (tick, slot) = slots::next_pending(&self.slots, Tick::ALL.start, &self.done)?;
        Some(self.ready_time(tick, slot))
    }

    /// Returns how long ago the oldest tick with pending timers ended.
    fn dequeue_lag_millis(&self, now: Millis) -> i64 {
        slots::next_pending(&self.slots, Tick::ALL.start, &self.done)
            .map_or(0, |(tick, _)| now.since(tick.end_time(self.options.precision_millis)).max(0))
    }

    /// Returns a time before which all due timers have been delivered. See `View::timers_delivered_until`.
    pub(super) fn delivered_until(&self) -> Millis {
        let Some(indexed_until) = self.indexed_until else { return Millis(0) };
        let first_pending_slot =
            slots::next_pending(&self.slots, Tick::ALL.start, &self.done).map(|(tick, _)| tick.slot_time());
        // Timers that a slave has left to its master count as done here, but have not been delivered.
        let left_to_master = Some(&self.checkpoint.inexact_ranges.left_to_master)
            .filter(|left_to_master| !left_to_master.is_empty())
            .map(|left_to_master| left_to_master.start);
        first_pending_slot
            .into_iter()
            .chain(left_to_master)
            .chain(self.index_target.map(|_| indexed_until))
            .min()
            .unwrap_or(Millis(i64::MAX))
    }

    /// Returns the commit log position of the oldest pending timer.
    fn oldest_pending_record_offset(&self) -> Option<PhysicalOffset> {
        self.oldest_pending_unit.map(|unit| unit.physical_offset)
    }

    /// Returns the commit log position at which copying forward would begin. Returns `None` while a recall that must be
    /// kept comes first, because nothing is copied until its tick has been delivered.
    pub(super) fn next_record_to_copy(&self, reader: LogReader<'_>) -> Option<PhysicalOffset> {
        self.oldest_pending_unit.filter(|unit| !self.must_keep_recall(reader, unit)).map(|unit| unit.physical_offset)
    }

    /// Returns when the wheel next needs to remove a finished slot, save its state or publish metrics.
    pub(super) fn next_maintenance(&self, now: Now) -> Option<Moment> {
        let slot_removal = self.oldest_slot_end_if_finished().map(|end| now.steady.plus(end.since(now.wall)));
        slot_removal.into_iter().chain(self.next_save()).min()
    }
}

fn timer_queue_range(reader: LogReader<'_>) -> QueueRange {
    reader.queue_range(WHEEL_TIMER, QueueId(0))
}

fn parse_record(entry: &ScanEntry) -> Option<RecordView<'_>> {
    RecordView::parse(entry.record.as_ref()?, BodyCrc::Trust).ok()
}
