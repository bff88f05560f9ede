//! Saves the wheel's files, periodically and at shutdown, and publishes its metrics.

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{Millis, Moment, Now, QueueOffset, millis};
use mqcontainer_protocol::timer;

use super::{TimerRetentionPin, Wheel, timer_queue_range};
use crate::commit_log::segments::CommitLog;
use crate::error::Error;
use crate::read::LogReader;
use crate::timers::metrics::PublishedTimerState;
use crate::timers::progress::Tick;
use crate::timers::slots;
use crate::timers::snapshot::SnapshotHeader;

/// Interval at which metrics are refreshed while timers are waiting but nothing changes.
const IDLE_METRICS_INTERVAL_MILLIS: i64 = 10_000;
/// A snapshot of the slots speeds up the next start. Its cost grows with the number of slots, so it is written only
/// after this many units per slot have been added or removed.
const SNAPSHOT_CHANGES_PER_SLOT: usize = 2;
/// Limits how many snapshots are triggered while one timer log file's worth of units is added or removed. Without this
/// limit, a wheel with few slots would write snapshots too often.
const SNAPSHOTS_PER_FILE_MAX: usize = 64;
/// Maximum number of units that a shutdown searches for timers rolled by Java. Each may need a disk read.
const ROLLED_SEARCH_UNITS_MAX: i64 = 20_000;

impl Wheel {
    /// Returns when the wheel must next be saved or publish its metrics, or `None` while it is idle and unchanged.
    /// `Moment(0)` means at once.
    pub(super) fn next_save(&self) -> Option<Moment> {
        let Some(saved_at) = self.saved_at.filter(|_| self.timer_log.has_buffer_capacity()) else {
            return Some(Moment(0));
        };
        let is_idle = self.slots.is_empty() && self.metrics.enqueue_rate + self.metrics.dequeue_rate == 0;
        match self.is_dirty {
            true => Some(saved_at.plus(millis(self.options.flush_interval))),
            false => (!is_idle).then(|| saved_at.plus(IDLE_METRICS_INTERVAL_MILLIS)),
        }
    }

    /// Saves the wheel and publishes its metrics, if that is due.
    pub(in crate::timers) fn save_and_publish_if_due(
        &mut self,
        reader: LogReader<'_>,
        published: &PublishedTimerState,
        disk: &dyn Disk,
        now: Now,
    ) -> Result<(), Error> {
        if !self.is_loaded() || self.next_save().is_none_or(|at| now.steady < at) {
            return Ok(());
        }
        self.saved_at = Some(now.steady);
        if self.is_dirty {
            self.save(reader.log, disk, now.wall)?;
        }
        self.metrics.enqueue_lag = (timer_queue_range(reader).max - self.first_unindexed_offset).max(0);
        self.metrics.enqueue_lag_millis = self.index_target.map_or(0, |_| now.wall.since(self.newest_indexed.1).max(0));
        self.metrics.dequeue_lag_millis = self.dequeue_lag_millis(now.wall);
        self.metrics.checkpoint = self.checkpoint.encode_response(timer_queue_range(reader).min);
        self.metrics.publish(published, now, &self.slots, self.options.slot_max);
        Ok(())
    }

    fn save(&mut self, log: &CommitLog, disk: &dyn Disk, now: Millis) -> Result<(), Error> {
        let flushed = log.flushed();
        let required_end = self.checkpoint.commit_log_end;
        if flushed < required_end {
            log.sync(flushed, required_end)?;
        }
        self.retention_pin = match self.oldest_pending_record_offset() {
            Some(from) => TimerRetentionPin { from, max_offset_when_idle: None },
            None => TimerRetentionPin {
                from: self.newest_indexed.0,
                max_offset_when_idle: Some(self.first_unindexed_offset),
            },
        };
        let has_completed_file = self.timer_log.save(disk)?;
        self.refresh_snapshot(disk);
        let precision = self.options.precision_millis;
        let java_fields = &mut self.checkpoint.java;
        let current_slot = timer::slot_of(now.plus(1), precision);
        java_fields.last_read = self.slots.keys().next().map_or(current_slot, |first| current_slot.min(*first));
        java_fields.log_flushed = self.timer_log.end().0;
        java_fields.queue_offset = self.first_unindexed_offset.0;
        java_fields.master_queue_offset = self.first_unindexed_offset.0;
        self.checkpoint.oldest_pending = self.oldest_pending;
        self.checkpoint.save(&self.store, disk)?;
        self.is_dirty = false;
        if has_completed_file {
            slots::save(&self.slots, disk, &self.store.root, precision)?;
        }
        if self.finished_chains.is_empty() { self.timer_log.delete_before(self.oldest_pending) } else { Ok(()) }
    }

    /// Writes a snapshot if a restart would have to replay many changes since the previous snapshot, or if timer log
    /// files that the previous snapshot needs are about to be deleted.
    fn refresh_snapshot(&mut self, disk: &dyn Disk) {
        let threshold = (SNAPSHOT_CHANGES_PER_SLOT * self.slots.len())
            .max(self.timer_log.units_per_file() / SNAPSHOTS_PER_FILE_MAX);
        if !self.finished_chains.is_empty()
            || self.changes_since_snapshot <= threshold && !self.timer_log.has_file_before(self.oldest_pending)
        {
            return;
        }
        self.changes_since_snapshot = 0;
        let snapshot = SnapshotHeader {
            units: self.oldest_pending..self.loaded_until,
            newest_message: self.newest_indexed,
            waiting_counts: self.metrics.waiting_by_topic_hash(),
        };
        match snapshot.save(&self.slots, &self.store, disk) {
            Ok(checksum) => self.checkpoint.snapshot_checksum = checksum,
            Err(error) => tracing::warn!(%error, "cannot write config/timerslots; the next start will take longer"),
        }
    }

    /// Marks the units with queue offsets in `offsets` as done in the timer log. These timers were copied forward, but
    /// their originals still exist, so a Java broker would otherwise deliver both.
    fn mark_originals_as_done(&mut self, offsets: std::ops::Range<QueueOffset>) -> Result<(), Error> {
        let mut position = self.timer_log.start();
        while !offsets.is_empty() && position < self.timer_log.end() {
            let unit = self.timer_log.read_forward(position)?;
            if unit.queue_offset >= offsets.end {
                break;
            }
            if unit.queue_offset >= offsets.start {
                self.timer_log.mark_done(position)?;
            }
            position = self.timer_log.next_position(position);
        }
        Ok(())
    }

    /// Saves the files in a state that a Java broker can take over. Java tracks only whole slots, so in a partly
    /// delivered slot, the units of the delivered timers are marked as done in the timer log.
    pub(in crate::timers) fn close(
        &mut self,
        reader: LogReader<'_>,
        disk: &dyn Disk,
        now: Millis,
    ) -> Result<(), Error> {
        if !self.is_loaded() {
            return Ok(());
        }
        self.save(reader.log, disk, now)?;
        let done_below_in_all_ticks = self.done_below_in_all_ticks();
        self.mark_originals_as_done(timer_queue_range(reader).min..done_below_in_all_ticks)?;
        for (time, slot) in self.slots.iter() {
            let is_partly_delivered = [false, true]
                .into_iter()
                .any(|is_second_half| self.done.done_below(Tick::new(*time, is_second_half)) > done_below_in_all_ticks);
            let mut next = Some(slot.last).filter(|last| is_partly_delivered && *last >= self.timer_log.start());
            while let Some(position) = next {
                let unit = self.timer_log.read_backward(position)?;
                if self.done.is_done(unit.tick, unit.queue_offset) {
                    self.timer_log.mark_done(position)?;
                }
                next = unit.previous;
            }
        }
        slots::save(&self.slots, disk, &self.store.root, self.options.precision_millis)?;
        let rolled_slots = self.slots.iter().filter(|(time, _)| self.checkpoint.inexact_ranges.rolled.contains(time));
        let rolled_slots: Vec<_> = rolled_slots.map(|(time, slot)| (*time, *slot)).collect();
        let mut unit_count = 0;
        for (time, slot) in rolled_slots {
            unit_count += i64::from(slot.unit_count);
            if unit_count > ROLLED_SEARCH_UNITS_MAX {
                tracing::warn!(from = %time, "too many timers to check at shutdown; if a Java broker takes over this store, timers that it \
                     had rolled may be delivered twice");
                break;
            }
            self.mark_superseded_as_done(reader, time, slot)?;
        }
        Ok(())
    }
}
