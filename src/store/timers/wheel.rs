//! Keeping the wheel in step with the log: new timers in, finished ones out, and all of it saved.

use std::ops::RangeInclusive;

use super::checkpoint::{Checkpoint, Escaped, Heard};
use super::delivery_gaps;
use super::dequeue::OpenTick;
use super::metrics::Figures;
use super::partial_batch::OPENS_BATCH;
use super::progress::{Progress, Tick};
use super::slots::{self, Slot, Slots};
use super::snapshot::Snapshot;
use super::timer_log::TimerLog;
use super::unit::{Place, Unit};
use crate::config::Timers;
use crate::env::Disk;
use crate::protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId, QueueOffset, millis};
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::timer;
use crate::protocol::topic_name::{TIMER_PROGRESS, WHEEL_TIMER};
use crate::store::error::{Error, ReadError};
use crate::store::job::sync_log;
use crate::store::{Patience, Range, Run, RunEntry, RunLimit, View};

/// What one read of the timer topic takes, and the reads of one step.
const RUN: RunLimit = RunLimit { messages: 2_048, bytes: 512 << 10 };
const STEP_RUNS: usize = 8;
/// Units that one step goes through for one purpose.
pub(super) const STEP_UNITS: usize = 32 << 10;
/// The last record of progress says all; those before it stand in when it is damaged.
const PROGRESS_RECORDS: i64 = 4;
/// So often the figures of a wheel are renewed in which timers only wait.
const IDLE_MILLIS: i64 = 10_000;
/// Changes that a Java master may have counted after this slave last heard of it: one a second.
const LEAD_OF_ACTING: i64 = 60;
/// A snapshot is written when so many units for each slot have come or gone: it costs less than they did.
const SNAPSHOT_CHANGES: usize = 2;
/// And so often for each file of the timer log at most.
const FILE_SNAPSHOTS_MAX: usize = 64;
/// Timers that a stop looks through for those that Java has rolled; each may be a read of the disk.
const ROLLED_UNITS_MAX: i64 = 20_000;

pub(super) struct Wheel {
    pub(super) view: View,
    pub(super) options: Timers,
    pub(super) log: TimerLog,
    pub(super) slots: Slots,
    /// The first unit that is not in `slots` yet, after a start.
    loaded: Place,
    /// The first timer without a unit, and the record and store time of the one before it.
    pub(super) indexed: QueueOffset,
    newest: (PhysicalOffset, Millis),
    /// Where the timer topic ended at a time, until that is indexed.
    goal: Option<(QueueOffset, Millis)>,
    /// All that was confirmed at this time is indexed.
    pub(super) horizon: Option<Millis>,
    /// What the log says is done, and the first record of progress that was not read.
    logged: Progress,
    pub(super) next_progress: QueueOffset,
    /// Where the last one stands, if messages and another one are to follow it.
    pub(super) open_batch: Option<PhysicalOffset>,
    /// That, what was heard, and what has expired.
    pub(super) done: Progress,
    pub(super) escaped: Escaped,
    /// It has met a timer that is damaged.
    pub(super) lacks_some: bool,
    /// The oldest unit that may not be done with.
    pub(super) oldest: Place,
    oldest_unit: Option<Unit>,
    /// Chains of slots that are over, whose units are still counted.
    finished: Vec<RangeInclusive<Place>>,
    /// Ticks that take more than one step.
    pub(super) open: Vec<OpenTick>,
    checkpoint: Checkpoint,
    figures: Figures,
    /// Units that have come or gone since the last snapshot.
    changes: usize,
    is_dirty: bool,
    saved_at: Option<Moment>,
    /// What it needs of the log after a crash.
    pub(super) need: Need,
}

/// What a wheel needs of the commit log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Need {
    /// Nothing below this.
    pub(super) from: PhysicalOffset,
    /// Nothing at all while the timer topic ends here.
    pub(super) idle_at: Option<QueueOffset>,
}

impl Wheel {
    /// Goes on with the files, or begins them anew when they are `damaged`, Java's, or of other options.
    pub(super) fn open(view: View, disk: &dyn Disk, options: Timers, damaged: bool) -> Result<Wheel, Error> {
        let (shared, form) = (&*view.shared, [options.log_file_bytes, options.precision_millis]);
        let mut checkpoint = Checkpoint::load(shared, disk)?;
        if damaged || checkpoint.form != form {
            checkpoint = checkpoint.without_log(shared);
            checkpoint.save(shared, disk)?;
            slots::delete(disk, &shared.options.store.root)?;
            checkpoint.form = form;
        }
        let mut wheel = Wheel {
            log: TimerLog::open(
                shared,
                disk,
                options.log_file_bytes,
                checkpoint.oldest..Place(checkpoint.java.log_flushed),
            )?,
            slots: Slots::new(),
            loaded: checkpoint.oldest,
            indexed: QueueOffset(checkpoint.java.queue_offset),
            newest: Default::default(),
            goal: None,
            horizon: None,
            logged: Progress::default(),
            next_progress: QueueOffset(0),
            open_batch: None,
            done: checkpoint.heard.clone(),
            escaped: Escaped::own(checkpoint.remarks.escaped.clone()),
            lacks_some: false,
            oldest: checkpoint.oldest,
            oldest_unit: None,
            finished: Vec::new(),
            open: Vec::new(),
            figures: Figures::default(),
            changes: 0,
            is_dirty: true,
            saved_at: None,
            need: Need::default(),
            checkpoint,
            options,
            view,
        };
        wheel.restore(disk);
        Ok(wheel)
    }

    /// Goes back to the snapshot, if all units since then are still there.
    fn restore(&mut self, disk: &dyn Disk) {
        if let Some((snapshot, slots)) = Snapshot::load(self.checkpoint.snapshot, &self.view.shared, disk)
            && snapshot.units.start >= self.log.start()
        {
            (self.oldest, self.loaded) = (snapshot.units.start, snapshot.units.end);
            (self.slots, self.newest) = (slots, snapshot.newest);
            self.figures.restore(&snapshot.waiting);
        }
    }

    /// One step towards the end of the log. Whether there is more to do at once.
    pub(super) fn advance(&mut self, now: Millis) -> Result<bool, Error> {
        self.read_progress()?;
        self.load()?;
        if !self.is_loaded() {
            return Ok(true);
        }
        self.index(now)?;
        Ok(self.sweep(now)? || !self.awaits_confirmation() && (self.goal.is_some() || self.horizon != Some(now)))
    }

    /// Whether all is indexed but records that are written and not confirmed yet.
    pub(super) fn awaits_confirmation(&self) -> bool {
        self.goal.is_some() && self.indexed >= self.queue().max
    }

    /// Whether confirmed timers wait to be indexed.
    fn is_catching_up(&self) -> bool {
        self.goal.is_some() && !self.awaits_confirmation()
    }

    /// The timers below this place are done with whatever their time: they were copied forward, or have expired.
    fn done_everywhere(&self) -> QueueOffset {
        self.done.below(Tick::new(Millis(i64::MAX), false))
    }

    /// Whether a unit is a recall that has no newer copy.
    fn is_last_copy_of_recall(&self, unit: &Unit) -> bool {
        unit.is_recall && !unit.is_far && unit.offset >= self.done_everywhere()
    }

    /// Whether a unit is a recall that delivery has passed and that is still needed: a timer that was copied forward stands behind its recall.
    pub(super) fn is_lingering_recall(&self, unit: &Unit) -> bool {
        let slot_waits = || self.slots.get(&unit.tick.slot()).is_some_and(|slot| slot.waits(unit.tick, &self.done));
        self.is_last_copy_of_recall(unit)
            && self.done.covers(unit.tick, unit.offset)
            && (self.is_catching_up() || slot_waits())
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.loaded >= self.log.end()
    }

    fn queue(&self) -> Range {
        self.view.queue_range(WHEEL_TIMER, QueueId(0))
    }

    fn read(&mut self, topic: &str, from: QueueOffset) -> Result<Run, Error> {
        match self.view.read_run(topic, QueueId(0), from, RUN, Patience::MayBlock) {
            Ok(run) => {
                self.has_read(run.entries.last().map(|last| last.physical + 1).unwrap_or_default());
                Ok(run)
            }
            Err(ReadError::Failed(error)) => Err(error),
            Err(ReadError::WouldBlock) => Ok(Run { entries: Vec::new(), next: from }),
        }
    }

    /// It depends on the records that begin below this from now on.
    pub(super) fn has_read(&mut self, end: PhysicalOffset) {
        self.checkpoint.position = self.checkpoint.position.max(end);
    }

    fn read_progress(&mut self) -> Result<(), Error> {
        let end = self.view.queue_range(TIMER_PROGRESS, QueueId(0)).max;
        let run = self.read(TIMER_PROGRESS, self.next_progress.max(end + -PROGRESS_RECORDS))?;
        for record in run.entries.iter().filter_map(record_of) {
            self.logged.merge(&Progress::decode(record.body).unwrap_or_default());
            self.open_batch = (record.flag == OPENS_BATCH).then_some(record.physical_offset);
            self.is_dirty = true;
        }
        self.next_progress = run.next;
        self.done.merge(&self.logged);
        self.done.raise(Tick::ALL, self.queue().min);
        Ok(())
    }

    pub(super) fn hear(&mut self, Heard { mut progress, escaped, version, last_read }: Heard) {
        self.checkpoint.remarks.close_gaps(last_read);
        self.escaped.merge(&escaped, self.queue().max);
        let own = &mut self.checkpoint.java.version;
        *own = version.map_or(*own, |version| version.max(*own));
        progress.limit(self.queue().max);
        if self.done.includes(&progress) {
            return;
        }
        // A Java master that comes back takes the checkpoint of a slave unless its own has counted further, as it may have before it went.
        let own = &mut self.checkpoint.java.version;
        own.counter = own.counter.saturating_add(if version.is_some() { 0 } else { LEAD_OF_ACTING });
        self.done.merge(&progress);
        self.checkpoint.heard.merge(&progress);
        self.is_dirty = true;
        // Nothing but the checkpoint remembers what a slave has delivered.
        self.saved_at = self.saved_at.filter(|_| version.is_some());
    }

    /// This slave leaves a timer to its master.
    pub(super) fn leaves_out(&mut self, unit: &Unit) {
        delivery_gaps::include(&mut self.checkpoint.remarks.left, unit.tick.slot());
    }

    /// It leads, so what it has left to its master is its own. Whether it has to be opened anew for that: the units are gone.
    pub(super) fn takes_back(&mut self, disk: &dyn Disk) -> Result<bool, Error> {
        if self.checkpoint.remarks.left.is_empty() || self.logged.includes(&self.checkpoint.heard) {
            self.checkpoint.remarks.left = Millis(0)..Millis(0);
            return Ok(false);
        }
        let mut checkpoint = self.checkpoint.clone().without_log(&self.view.shared);
        let left = std::mem::take(&mut checkpoint.remarks.left);
        checkpoint.remarks.escaped.merge(&checkpoint.heard);
        checkpoint.heard.forget_from(Tick::new(left.start, false));
        checkpoint.save(&self.view.shared, disk)?;
        Ok(true)
    }

    /// Whether the last record of progress says less than is known here.
    pub(super) fn has_unlogged(&self) -> bool {
        self.open_batch.is_some() || !self.logged.includes(&self.checkpoint.heard)
    }

    fn load(&mut self) -> Result<(), Error> {
        for _ in 0..STEP_UNITS {
            if self.is_loaded() {
                break;
            }
            let unit = self.log.forward(self.loaded)?;
            // It began a chain, so the earlier ones of its slot were done with.
            if unit.previous.is_none()
                && let Some(slot) = self.slots.remove(&unit.tick.slot())
            {
                self.finish(slot);
            }
            self.enter(&unit, false);
        }
        Ok(())
    }

    fn index(&mut self, now: Millis) -> Result<(), Error> {
        // A recall that a leader has taken in time counts, however long its disk or its group need to confirm it.
        let shown = self.queue().max;
        let taken = self.view.next_number(WHEEL_TIMER, QueueId(0)).max(shown);
        let (end, time) = self.goal.map_or((taken, now), |(end, time)| (end.min(taken), time));
        for _ in 0..STEP_RUNS {
            if self.indexed >= end.min(shown) || !self.log.has_room() {
                break;
            }
            let run = self.read(WHEEL_TIMER, self.indexed)?;
            for entry in &run.entries {
                match record_of(entry).and_then(|record| Unit::of(&record, self.options.precision_millis)) {
                    Some(unit) => {
                        self.remark(&unit);
                        let previous = self.enter(&unit, true);
                        self.log.push(&Unit { previous, ..unit });
                        self.indexed = entry.offset + 1;
                    }
                    None if entry.physical < self.view.log_range().0 => {}
                    None => {
                        tracing::error!(position = %entry.physical, "a timer is damaged or has no time, and is passed over");
                        self.lacks_some |= entry.record.is_none();
                    }
                }
            }
            (self.indexed, self.is_dirty) = (run.next, true);
        }
        self.goal = (self.indexed < end).then_some((end, time));
        if self.goal.is_none() {
            self.horizon = Some(time);
        }
        Ok(())
    }

    fn remark(&mut self, unit: &Unit) {
        let remarks = &mut self.checkpoint.remarks;
        // The copy began behind some timers, or they are damaged. They were stored before this one.
        if unit.offset > self.indexed {
            delivery_gaps::include(&mut remarks.unseen, unit.stored.plus(self.options.delay_max_millis));
        }
        if unit.is_rolled {
            delivery_gaps::include(&mut remarks.rolled, unit.tick.slot());
        }
    }

    /// Adds the unit at `loaded` to its slot, and returns the one before it there. One that is done with begins no slot, unless it is a recall whose
    /// timer may still follow.
    fn enter(&mut self, unit: &Unit, is_new: bool) -> Option<Place> {
        let (place, time) = (self.loaded, unit.tick.slot());
        (self.loaded, self.newest) = (self.log.after(place), (unit.physical, unit.stored));
        self.changes += 1;
        if self.done.covers(unit.tick, unit.offset)
            && !self.slots.contains_key(&time)
            && !self.is_last_copy_of_recall(unit)
        {
            return None;
        }
        self.figures.entered(unit, is_new);
        let slot = self.slots.entry(time).or_insert(Slot::new(place));
        let previous = Some(slot.last).filter(|last| *last < place);
        slot.add(place, unit);
        previous
    }

    /// Forgets what is done with: from the oldest unit on, and from the oldest slot on. Whether there is more.
    fn sweep(&mut self, now: Millis) -> Result<bool, Error> {
        let mut units_left = STEP_UNITS;
        self.oldest_unit = None;
        while self.oldest < self.log.end() {
            let unit = self.log.forward(self.oldest)?;
            if units_left == 0 || !self.done.covers(unit.tick, unit.offset) || self.is_lingering_recall(&unit) {
                self.oldest_unit = Some(unit);
                break;
            }
            if let Some(slot) = self.slots.get_mut(&unit.tick.slot()).filter(|slot| slot.first <= self.oldest) {
                slot.units -= 1;
                self.figures.left(&unit);
            }
            (self.oldest, self.is_dirty, units_left) = (self.log.after(self.oldest), true, units_left - 1);
        }
        while !self.is_catching_up()
            && self.first_slot_ends().is_some_and(|end| end <= now)
            && let Some((_, slot)) = self.slots.pop_first()
        {
            self.finish(slot);
        }
        while units_left > 0
            && let Some(chain) = self.finished.pop()
        {
            let unit = self.log.back(*chain.end())?;
            self.figures.left(&unit);
            self.finished
                .extend(unit.previous.filter(|previous| chain.contains(previous)).map(|last| *chain.start()..=last));
            (self.is_dirty, units_left) = (true, units_left - 1);
        }
        self.changes += STEP_UNITS - units_left;
        Ok(units_left == 0)
    }

    fn finish(&mut self, slot: Slot) {
        self.finished.extend(Some(slot.first.max(self.oldest)..=slot.last).filter(|chain| !chain.is_empty()));
        self.is_dirty = true;
    }

    /// When the oldest slot is over, if nothing waits in it. Later ones stay as long as it does, because Java goes on with all of them.
    fn first_slot_ends(&self) -> Option<Millis> {
        let (time, slot) = self.slots.iter().next()?;
        let waits = [false, true].into_iter().any(|is_late| slot.waits(Tick::new(*time, is_late), &self.done));
        (!waits).then(|| time.plus(self.options.precision_millis))
    }

    /// When the next timer is to be delivered.
    pub(super) fn next_due(&self) -> Option<Millis> {
        let (tick, _) = slots::next_waiting(&self.slots, Tick::ALL.start, &self.done)?;
        Some(tick.due(self.options.precision_millis))
    }

    /// See [`View::timers_delivered_until`].
    pub(super) fn delivered_until(&self) -> Millis {
        let Some(horizon) = self.horizon else { return Millis(0) };
        let waiting = slots::next_waiting(&self.slots, Tick::ALL.start, &self.done).map(|(tick, _)| tick.slot());
        // What a slave has left to its master counts as done here, but has not come.
        let left = Some(&self.checkpoint.remarks.left).filter(|left| !left.is_empty()).map(|left| left.start);
        waiting.into_iter().chain(left).chain(self.goal.map(|_| horizon)).min().unwrap_or(Millis(i64::MAX))
    }

    /// Where the record of the oldest timer lies.
    pub(super) fn oldest_record(&self) -> Option<PhysicalOffset> {
        self.oldest_unit.map(|unit| unit.physical)
    }

    /// When there is something to sweep, to save or to show.
    pub(super) fn next_upkeep(&self, now: Now) -> Option<Moment> {
        let sweep = self.first_slot_ends().map(|end| now.steady.plus(end.since(now.wall)));
        sweep.into_iter().chain(self.next_save()).min()
    }

    fn next_save(&self) -> Option<Moment> {
        let Some(saved_at) = self.saved_at.filter(|_| self.log.has_room()) else { return Some(Moment(0)) };
        let is_empty = self.slots.is_empty() && self.figures.enqueue_rate + self.figures.dequeue_rate == 0;
        match self.is_dirty {
            true => Some(saved_at.plus(millis(self.options.flush_interval))),
            false => (!is_empty).then(|| saved_at.plus(IDLE_MILLIS)),
        }
    }

    /// Saves and shows it, if that is due.
    pub(super) fn keep(&mut self, disk: &dyn Disk, now: Now) -> Result<(), Error> {
        if !self.is_loaded() || self.next_save().is_none_or(|at| now.steady < at) {
            return Ok(());
        }
        self.saved_at = Some(now.steady);
        if self.is_dirty {
            self.save(disk, now.wall)?;
        }
        self.figures.enqueue_lag = (self.queue().max - self.indexed).max(0);
        self.figures.enqueue_lag_millis = self.goal.map_or(0, |_| now.wall.since(self.newest.1).max(0));
        self.figures.dequeue_lag_millis = self.next_due().map_or(0, |due| now.wall.since(due).max(0));
        self.figures.checkpoint = self.checkpoint.answer(self.queue().min);
        self.figures.publish(&self.view, now, &self.slots, self.options.slot_max);
        Ok(())
    }

    fn save(&mut self, disk: &dyn Disk, now: Millis) -> Result<(), Error> {
        let (flushed, position) = (self.view.shared.flushed(), self.checkpoint.position);
        if flushed < position {
            sync_log(&self.view.shared, flushed, position)?;
        }
        self.need = match self.oldest_record() {
            Some(from) => Need { from, idle_at: None },
            None => Need { from: self.newest.0, idle_at: Some(self.indexed) },
        };
        let has_completed_file = self.log.save(disk)?;
        self.renew_snapshot(disk);
        let (shared, precision) = (&*self.view.shared, self.options.precision_millis);
        let (java, present) = (&mut self.checkpoint.java, timer::slot_of(now.plus(1), precision));
        java.last_read = self.slots.keys().next().map_or(present, |first| present.min(*first));
        (java.log_flushed, java.queue_offset, java.master_queue_offset) =
            (self.log.end().0, self.indexed.0, self.indexed.0);
        self.checkpoint.oldest = self.oldest;
        self.checkpoint.save(shared, disk)?;
        self.is_dirty = false;
        if has_completed_file {
            slots::save(&self.slots, disk, &shared.options.store.root, precision)?;
        }
        if self.finished.is_empty() { self.log.delete_before(self.oldest) } else { Ok(()) }
    }

    /// Writes a snapshot when a start would have much to add to the last one, or files are to go that this needs.
    fn renew_snapshot(&mut self, disk: &dyn Disk) {
        let worth = (SNAPSHOT_CHANGES * self.slots.len()).max(self.log.file_units() / FILE_SNAPSHOTS_MAX);
        if !self.finished.is_empty() || self.changes <= worth && !self.log.has_file_before(self.oldest) {
            return;
        }
        self.changes = 0;
        let snapshot =
            Snapshot { units: self.oldest..self.loaded, newest: self.newest, waiting: self.figures.waiting() };
        match snapshot.save(&self.slots, &self.view.shared, disk) {
            Ok(checksum) => self.checkpoint.snapshot = checksum,
            Err(error) => tracing::warn!(%error, "config/timerslots is not written; the next start takes longer"),
        }
    }

    /// Keeps Java from timers that were copied forward and whose file is still there.
    fn mark_copied(&mut self, offsets: std::ops::Range<QueueOffset>) -> Result<(), Error> {
        let mut place = self.log.start();
        while !offsets.is_empty() && place < self.log.end() {
            let unit = self.log.forward(place)?;
            if unit.offset >= offsets.end {
                break;
            }
            if unit.offset >= offsets.start {
                self.log.mark_done(place)?;
            }
            place = self.log.after(place);
        }
        Ok(())
    }

    /// Leaves the files as Java needs them. It knows only whole slots, so in those that are begun it is kept from the timers that were delivered.
    pub(super) fn close(&mut self, disk: &dyn Disk, now: Millis) -> Result<(), Error> {
        if !self.is_loaded() {
            return Ok(());
        }
        self.save(disk, now)?;
        let everywhere = self.done_everywhere();
        self.mark_copied(self.queue().min..everywhere)?;
        for (time, slot) in self.slots.iter() {
            let is_begun =
                [false, true].into_iter().any(|is_late| self.done.below(Tick::new(*time, is_late)) > everywhere);
            let mut next = Some(slot.last).filter(|last| is_begun && *last >= self.log.start());
            while let Some(place) = next {
                let unit = self.log.back(place)?;
                if self.done.covers(unit.tick, unit.offset) {
                    self.log.mark_done(place)?;
                }
                next = unit.previous;
            }
        }
        slots::save(&self.slots, disk, &self.view.shared.options.store.root, self.options.precision_millis)?;
        let rolled = self.slots.iter().filter(|(time, _)| self.checkpoint.remarks.rolled.contains(time));
        let rolled: Vec<_> = rolled.map(|(time, slot)| (*time, *slot)).collect();
        let mut units = 0;
        for (time, slot) in rolled {
            units += i64::from(slot.units);
            if units > ROLLED_UNITS_MAX {
                tracing::warn!(from = %time, "too many timers to look through: were Java to take this store, those that it had rolled may come twice");
                break;
            }
            self.mark_replaced(time, slot)?;
        }
        Ok(())
    }
}

fn record_of(entry: &RunEntry) -> Option<RecordView<'_>> {
    RecordView::parse(entry.record.as_ref()?, BodyCrc::Trust).ok()
}
