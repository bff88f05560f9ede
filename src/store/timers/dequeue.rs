//! What is to be delivered next.
//!
//! Timers come in the order of their ticks, and within one in the order in which they were sent. Only a burst is passed by later ticks, and gets what
//! room they leave. Nothing counts as done before the log says so: a [`Due`] that is not appended is simply made again.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

use super::progress::{Progress, Tick};
use super::slots::{self, Slot};
use super::unit::{Place, Unit};
use super::wheel::{STEP_UNITS, Wheel};
use crate::protocol::ids::{Millis, PhysicalOffset, QueueOffset};
use crate::protocol::properties::key;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::protocol::{timer, topic_name};
use crate::store::Patience;
use crate::store::error::{Error, ReadError};
use crate::store::recovery::corruption;

/// Timers and bytes that the owner appends in one turn, beside the sends.
const APPENDS_MAX: usize = 512;
const BYTES_MAX: usize = 512 << 10;
/// Timers that are on their way to other masters at a time.
const ESCAPES_MAX: usize = 32;
/// A slot with more units is a burst.
const BURST_UNITS: i32 = 4_096;
/// So many ticks of bursts may be passed; each makes the record of progress longer.
const BURSTS_MAX: usize = 16;

/// How the owner delivers timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It appends them, and their progress behind them.
    Append,
    /// It is a slave: other masters store them, and then the store hears of it.
    Escape,
}

/// Timers to deliver.
#[derive(Debug)]
pub struct Due {
    /// How.
    pub delivery: Delivery,
    /// In their order; none when there is only progress.
    pub timers: Vec<DueTimer>,
    /// What is done without them.
    pub before: Progress,
    /// What is done once they are.
    pub progress: Progress,
    /// Timers were passed over, now or earlier, which are damaged in this copy of the log.
    pub lacks_some: bool,
    /// The end of the topic of progress when they were chosen.
    pub(super) basis: QueueOffset,
}

/// One of them.
#[derive(Debug)]
pub struct DueTimer {
    /// As it stands in the timer topic.
    pub record: Bytes,
    /// It is only to be appended to that topic again: its time is far away, or its file is to go.
    pub waits_on: bool,
}

/// A [`Due`] in the making.
struct Draft {
    due: Due,
    /// Whether any unit was taken, if only to pass it over.
    has_moved: bool,
    timers_left: usize,
    bytes_left: usize,
    units_left: usize,
}

impl Draft {
    fn is_full(&self) -> bool {
        self.timers_left == 0 || self.bytes_left == 0
    }

    fn add(&mut self, timer: Option<DueTimer>) {
        (self.has_moved, self.timers_left) = (true, self.timers_left - 1);
        self.bytes_left = self.bytes_left.saturating_sub(timer.as_ref().map_or(0, |timer| timer.record.len()));
        self.due.timers.extend(timer);
    }
}

/// A tick whose chain is gone through, newest unit first, before its oldest timer can be delivered.
pub(super) struct OpenTick {
    tick: Tick,
    /// Where that goes on.
    next: Option<Place>,
    /// Timers that were met, and the place of one in [`APPENDS_MAX`] of them.
    met: usize,
    marks: Vec<(Place, QueueOffset)>,
    /// Keys of the recalls in the slot.
    recalled: HashSet<String>,
    /// Of each message that Java has rolled, the newest record.
    rolled: HashMap<(String, Millis), QueueOffset>,
}

impl OpenTick {
    fn new(tick: Tick, slot: Slot) -> OpenTick {
        OpenTick {
            tick,
            next: Some(slot.last),
            met: 0,
            marks: Vec::new(),
            recalled: HashSet::new(),
            rolled: HashMap::new(),
        }
    }

    /// Remembers what a record says of others.
    fn note(&mut self, record: &[u8]) {
        let Ok(record) = RecordView::parse(record, BodyCrc::Trust) else { return };
        let given = timer::Properties::of(record.properties);
        let topic = given.topic.unwrap_or_default();
        if let Some(key) = given.recalls {
            let key = key.strip_prefix(topic).and_then(|rest| rest.strip_prefix('+')).unwrap_or(key);
            self.recalled.insert(format!("{topic}+{key}"));
        } else if let Some(key) = given.unique_key {
            self.rolled.entry((format!("{topic}+{key}"), record.born_timestamp)).or_insert(record.queue_offset);
        }
    }

    /// Whether a timer is recalled, or another record stands for it.
    fn cancels(&self, record: &[u8]) -> bool {
        if self.recalled.is_empty() && self.rolled.is_empty() {
            return false;
        }
        let Ok(record) = RecordView::parse(record, BodyCrc::Trust) else { return false };
        let given = timer::Properties::of(record.properties);
        let Some(key) = given.topic.zip(given.unique_key).map(|(topic, key)| format!("{topic}+{key}")) else {
            return false;
        };
        self.recalled.contains(&key)
            || self.rolled.get(&(key, record.born_timestamp)).is_some_and(|newest| *newest != record.queue_offset)
    }
}

impl Wheel {
    /// The next timers that are due at `now`, or that retention waits for.
    pub(super) fn due(&mut self, now: Millis, delivery: Delivery) -> Result<Option<Due>, Error> {
        let Some(horizon) = self.horizon else { return Ok(None) };
        let appends = delivery == Delivery::Append;
        let room =
            if appends { usize::try_from(self.view.room_for_pending()).unwrap_or(usize::MAX) } else { usize::MAX };
        let mut draft = Draft {
            due: Due {
                delivery,
                timers: Vec::new(),
                before: self.done.clone(),
                progress: self.done.clone(),
                lacks_some: false,
                basis: self.next_progress,
            },
            has_moved: appends && self.has_unlogged(),
            timers_left: if appends { APPENDS_MAX } else { ESCAPES_MAX },
            // Half, since other appends may come before the batch.
            bytes_left: if room == 0 { BYTES_MAX } else { (room / 2).clamp(1, BYTES_MAX) },
            units_left: STEP_UNITS,
        };
        // Without room for deliveries the owner only takes a batch of copies.
        if let Some(before) = self.view.expiring().filter(|_| room == 0) {
            self.take_expiring(before, &mut draft)?;
            if draft.has_moved {
                return Ok(Some(Due { lacks_some: self.lacks_some, ..draft.due }));
            }
        }
        let bursts = self.take_ticks(horizon.min(now), &mut draft)?;
        if let Some(before) = self.view.expiring().filter(|_| appends) {
            self.take_expiring(before, &mut draft)?;
        }
        if let Some((tick, slot)) = bursts.into_iter().min_by_key(|(_, slot)| slot.units.ilog10()) {
            self.take_tick(tick, slot, &mut draft)?;
        }
        Ok(draft.has_moved.then_some(Due { lacks_some: self.lacks_some, ..draft.due }))
    }

    /// Forgets the ticks that were delivered as far as they were gone through, here or by another broker.
    pub(super) fn close_ticks(&mut self) {
        self.open.retain(|open| match open.marks.first() {
            Some((_, newest)) => !self.done.covers(open.tick, *newest),
            None => open.next.is_some() && self.slots.contains_key(&open.tick.slot()),
        });
    }

    /// Takes ticks as long as there is room. Returns the bursts that were passed.
    fn take_ticks(&mut self, now: Millis, draft: &mut Draft) -> Result<Vec<(Tick, Slot)>, Error> {
        let (mut bursts, mut finished) = (Vec::new(), Tick::ALL.start..Tick::ALL.start);
        while bursts.len() < BURSTS_MAX
            && let Some((tick, slot)) = slots::next_waiting(&self.slots, finished.end, &self.done)
            && tick.due(self.options.precision_millis) <= now
        {
            if slot.units > BURST_UNITS {
                draft.due.progress.raise(finished.start..tick, self.indexed);
                finished = tick.next()..tick.next();
                bursts.push((tick, slot));
                continue;
            }
            self.take_tick(tick, slot, draft)?;
            if slot.waits(tick, &draft.due.progress) {
                finished.end = tick;
                break;
            }
            finished.end = tick.next();
            draft.due.progress.raise(finished.clone(), self.indexed);
            // A recall that goes on waiting must be back in the wheel before the slot of its timer is opened.
            if draft.due.timers.iter().any(|timer| timer.waits_on) {
                break;
            }
        }
        draft.due.progress.raise(finished, self.indexed);
        Ok(bursts)
    }

    fn take_tick(&mut self, tick: Tick, slot: Slot, draft: &mut Draft) -> Result<(), Error> {
        let known = self.open.iter().position(|open| open.tick == tick);
        let mut open = known.map_or_else(|| OpenTick::new(tick, slot), |index| self.open.swap_remove(index));
        self.go_through(&mut open, draft)?;
        while open.next.is_none() && !draft.is_full() {
            let mut below = draft.due.progress.below(tick);
            let Some((mark, _)) = open.marks.iter().rfind(|(_, offset)| *offset >= below) else { break };
            let mut units = self.stretch(tick, *mark, below)?;
            while !draft.is_full()
                && let Some(unit) = units.pop()
            {
                let record =
                    if unit.is_recall && !unit.is_far { None } else { self.own_record(&unit, draft.due.delivery)? };
                let record = record.filter(|record| unit.is_far || !open.cancels(record));
                draft.add(record.map(|record| DueTimer { record, waits_on: unit.is_far }));
                below = unit.offset + 1;
            }
            draft.due.progress.raise(tick..tick.next(), below);
        }
        self.open.push(open);
        Ok(())
    }

    fn go_through(&mut self, open: &mut OpenTick, draft: &mut Draft) -> Result<(), Error> {
        open.next = open.next.filter(|next| *next >= self.log.start());
        while draft.units_left > 0
            && let Some(place) = open.next
        {
            let unit = self.log.back(place)?;
            if (unit.is_recall || unit.is_rolled)
                && !unit.is_far
                && let Some(record) = self.record_of(&unit)?
            {
                open.note(&record);
            }
            if unit.tick == open.tick && !self.done.covers(unit.tick, unit.offset) {
                if open.met.is_multiple_of(APPENDS_MAX) {
                    open.marks.push((place, unit.offset));
                }
                open.met += 1;
            }
            (open.next, draft.units_left) = (unit.previous, draft.units_left - 1);
        }
        Ok(())
    }

    /// The timers of a tick from a mark back to the last that is done with, newest first.
    fn stretch(&mut self, tick: Tick, mark: Place, below: QueueOffset) -> Result<Vec<Unit>, Error> {
        let (mut units, mut next) = (Vec::new(), Some(mark));
        while let Some(place) = next {
            let unit = self.log.back(place)?;
            if unit.offset < below {
                break;
            }
            units.extend(Some(unit).filter(|unit| unit.tick == tick));
            next = unit.previous;
        }
        Ok(units)
    }

    /// Takes the oldest timers and recalls, whatever their time, whose records lie before a position.
    fn take_expiring(&mut self, before: PhysicalOffset, draft: &mut Draft) -> Result<(), Error> {
        let (mut place, mut below) = (self.oldest, QueueOffset(0));
        while place < self.log.end() && !draft.is_full() && draft.units_left > 0 {
            let unit = self.log.forward(place)?;
            if unit.physical >= before || self.is_lingering_recall(&unit) {
                break;
            }
            if !draft.due.progress.covers(unit.tick, unit.offset) {
                draft.add(self.own_record(&unit, Delivery::Append)?.map(|record| DueTimer { record, waits_on: true }));
            }
            (place, below, draft.units_left) = (self.log.after(place), unit.offset + 1, draft.units_left - 1);
        }
        draft.due.progress.raise(Tick::ALL, below);
        Ok(())
    }

    /// Keeps Java from the timers of a slot that it has rolled: in its own wheel only the newest record of each had a unit there.
    pub(super) fn mark_replaced(&mut self, time: Millis, slot: Slot) -> Result<(), Error> {
        let mut open = OpenTick::new(Tick::new(time, false), slot);
        // Twice, since an earlier record that was copied forward stands behind the one that replaces it.
        for marks in [false, true] {
            let mut next = Some(slot.last).filter(|last| *last >= self.log.start());
            while let Some(place) = next {
                let unit = self.log.back(place)?;
                let matters = if marks { !open.rolled.is_empty() } else { unit.is_rolled };
                if matters
                    && !(unit.is_recall || unit.is_far)
                    && let Some(record) = self.record_of(&unit)?
                {
                    if !marks {
                        open.note(&record);
                    } else if open.cancels(&record) {
                        self.log.mark_done(place)?;
                    }
                }
                next = unit.previous;
            }
        }
        Ok(())
    }

    /// The record of a timer, unless it is another broker's to deliver. What POP keeps in timers speaks of this broker's queues and never escapes.
    fn own_record(&mut self, unit: &Unit, delivery: Delivery) -> Result<Option<Bytes>, Error> {
        let stays = |record: &[u8]| {
            let topic =
                RecordView::parse(record, BodyCrc::Trust).ok().and_then(|record| record.property(key::REAL_TOPIC));
            topic.is_some_and(|topic| topic.starts_with(topic_name::REVIVE_LOG_PREFIX))
        };
        Ok(self.record_of(unit)?.filter(|record| match delivery {
            Delivery::Append => !self.escaped.covers(unit) || stays(record),
            Delivery::Escape if stays(record) => {
                self.leaves_out(unit);
                false
            }
            Delivery::Escape => true,
        }))
    }

    fn record_of(&mut self, unit: &Unit) -> Result<Option<Bytes>, Error> {
        let record = match self.view.shared.log.read(unit.physical, unit.size as usize, Patience::MayBlock) {
            Err(ReadError::Failed(error)) => return Err(error),
            read => read.ok().flatten().filter(|record| corruption::is_readable(record, unit.physical, true)),
        };
        if record.is_none() && !self.done.covers(unit.tick, unit.offset) {
            tracing::error!(position = %unit.physical, "the record of a timer is damaged or deleted");
            self.lacks_some = true;
        }
        Ok(record)
    }
}
