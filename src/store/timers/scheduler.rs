//! When the wheel takes a step. It travels with its job, so nothing of it is locked; the store's owner keeps what it said last.

use super::checkpoint::Heard;
use super::dequeue::{Delivery, Due};
use super::wheel::{Need, Wheel};
use crate::config::Timers;
use crate::env::Disk;
use crate::protocol::ids::{Millis, Moment, Now, PhysicalOffset, QueueId};
use crate::protocol::topic_name::{TIMER_PROGRESS, WHEEL_TIMER};
use crate::store::error::Error;
use crate::store::shared::Shared;
use crate::store::{Arrival, Event, Store, View};

/// New records gather for so long before they are indexed.
const GATHER_MILLIS: i64 = 50;
/// The pause after a step that found the disk full.
const RETRY_MILLIS: i64 = 1_000;

/// What the store knows of its wheel between two steps.
#[derive(Default)]
pub(in crate::store) struct Owner {
    /// Whether the log has timers.
    is_active: bool,
    pub(in crate::store) is_running: bool,
    wheel: Option<Box<Wheel>>,
    outlook: Outlook,
    /// Something has come since the last step began.
    has_news: bool,
    is_damaged: bool,
    heard: Option<Heard>,
    /// The step that runs has something to hear.
    is_hearing: bool,
    delivery: Option<Delivery>,
    /// Both clocks at the last look.
    now: Now,
    began: Moment,
    not_before: Moment,
}

/// What a wheel has before it.
#[derive(Clone, Copy, Default)]
struct Outlook {
    upkeep: Option<Moment>,
    due: Option<Millis>,
    has_unlogged: bool,
    oldest: Option<PhysicalOffset>,
    need: Need,
}

impl Owner {
    pub(in crate::store) fn new(shared: &Shared) -> Owner {
        let range = shared.queues.get(WHEEL_TIMER, QueueId(0)).map(|queue| queue.range()).unwrap_or_default();
        let is_active = shared.options.timers.is_some() && range.min < range.max;
        shared.timers.set_delivered_until(Millis(if is_active { 0 } else { i64::MAX }));
        Owner { is_active, has_news: is_active, ..Owner::default() }
    }
}

/// The job of the wheel.
pub(in crate::store) struct Step {
    view: View,
    options: Timers,
    now: Now,
    wheel: Option<Box<Wheel>>,
    is_damaged: bool,
    heard: Option<Heard>,
    delivery: Option<Delivery>,
}

/// Its result.
pub(in crate::store) struct Stepped {
    step: Step,
    result: Result<(Outlook, Option<Due>), Error>,
}

impl Step {
    pub(in crate::store) fn run(mut self, disk: &dyn Disk) -> Stepped {
        Stepped { result: self.try_run(disk), step: self }
    }

    fn try_run(&mut self, disk: &dyn Disk) -> Result<(Outlook, Option<Due>), Error> {
        let wheel = match &mut self.wheel {
            Some(wheel) => wheel,
            none => none.insert(Box::new(Wheel::open(self.view.clone(), disk, self.options.clone(), self.is_damaged)?)),
        };
        if let Some(heard) = self.heard.take() {
            wheel.hear(heard);
        }
        let has_more = wheel.advance(self.now.wall)?;
        if self.delivery == Some(Delivery::Append) && wheel.takes_back(disk)? {
            self.heard = self.wheel.take().map(|wheel| Heard { escaped: wheel.escaped, ..Heard::default() });
            return self.try_run(disk);
        }
        self.view.shared.timers.set_delivered_until(wheel.delivered_until());
        if self.delivery.is_some() {
            wheel.finish_torn()?;
        }
        wheel.close_ticks();
        let due = match self.delivery {
            Some(delivery) => wheel.due(self.now.wall, delivery)?,
            None => None,
        };
        wheel.keep(disk, self.now)?;
        let not_before = if wheel.awaits_confirmation() { self.now.wall.plus(GATHER_MILLIS) } else { Millis(i64::MIN) };
        let outlook = Outlook {
            upkeep: if has_more { Some(self.now.steady) } else { wheel.next_upkeep(self.now) },
            due: wheel.next_due().map(|due| due.max(not_before)),
            has_unlogged: wheel.has_unlogged(),
            oldest: wheel.oldest_record(),
            need: wheel.need,
        };
        Ok((outlook, due))
    }

    /// The last step. What it cannot do the next start does.
    pub(in crate::store) fn close(mut self, disk: &dyn Disk) {
        let stepped = self.try_run(disk);
        let closed = stepped.and_then(|_| self.wheel.map_or(Ok(()), |mut wheel| wheel.close(disk, self.now.wall)));
        if let Err(error) = closed {
            tracing::warn!(%error, "the timer wheel is not saved; the next start makes up for that from the log");
        }
    }
}

impl Store {
    /// Whether, and how, the owner would deliver timers now. They come as [`Event::TimersDue`]; it asks for the next ones when the progress of
    /// those is dispatched, or heard.
    pub fn deliver_timers(&mut self, delivery: Option<Delivery>) {
        self.timers.delivery = delivery.filter(|_| !self.stopping);
    }

    /// Timers were delivered elsewhere.
    pub fn hear_of_timers(&mut self, heard: &Heard) {
        if self.timers.is_active {
            self.timers.heard.get_or_insert_default().merge(heard);
        }
    }

    /// Whether the wheel's checkpoint still lacks some of those.
    #[must_use]
    pub fn has_to_hear_of_timers(&self) -> bool {
        self.timers.heard.is_some() || self.timers.is_hearing
    }

    pub(in crate::store) fn look_for_timers(&mut self, arrivals: &[Arrival]) {
        let is_timer = |arrival: &Arrival| matches!(&*arrival.topic, WHEEL_TIMER | TIMER_PROGRESS);
        if arrivals.iter().any(is_timer) && self.shared.options.timers.is_some() {
            (self.timers.is_active, self.timers.has_news) = (true, true);
        }
    }

    /// The oldest record that the wheel needs.
    pub(in crate::store) fn timers_need(&self) -> Option<PhysicalOffset> {
        let Need { from, idle_at } = self.timers.outlook.need;
        (self.timers.is_active && idle_at != Some(self.view().queue_range(WHEEL_TIMER, QueueId(0)).max)).then_some(from)
    }

    pub(in crate::store) fn wheel_deadline(&self) -> Option<Moment> {
        let Owner { is_active: true, is_running: false, outlook, now, delivery, .. } = self.timers else { return None };
        let is_expiring = outlook.oldest.zip(self.shared.expiring()).is_some_and(|(oldest, before)| oldest < before);
        let has_to_append = delivery == Some(Delivery::Append) && (is_expiring || outlook.has_unlogged);
        let deadlines = [
            outlook.upkeep,
            self.timers.has_news.then(|| self.timers.began.plus(GATHER_MILLIS)),
            delivery.and(outlook.due).map(|due| now.steady.plus(due.since(now.wall).max(0))),
            (has_to_append || self.timers.heard.is_some()).then_some(now.steady),
        ];
        deadlines.into_iter().flatten().min().map(|at| at.max(self.timers.not_before))
    }

    /// The step to take now.
    pub(in crate::store) fn wheel_work(&mut self, now: Now) -> Option<Box<Step>> {
        self.timers.now = now;
        self.wheel_deadline().filter(|at| *at <= now.steady)?;
        (self.timers.is_running, self.timers.has_news, self.timers.began) = (true, false, now.steady);
        self.wheel_step(now, self.timers.delivery)
    }

    pub(in crate::store) fn wheel_step(&mut self, now: Now, delivery: Option<Delivery>) -> Option<Box<Step>> {
        let options = self.shared.options.timers.clone().filter(|_| self.timers.is_active)?;
        let (wheel, heard, is_damaged) = (self.timers.wheel.take(), self.timers.heard.take(), self.timers.is_damaged);
        self.timers.is_hearing = heard.is_some();
        Some(Box::new(Step { view: self.view(), options, now, wheel, is_damaged, heard, delivery }))
    }

    pub(in crate::store) fn wheel_stepped(&mut self, Stepped { step, result }: Stepped, events: &mut Vec<Event>) {
        if let Some(heard) = &step.heard {
            self.hear_of_timers(heard);
        }
        let timers = &mut self.timers;
        timers.is_damaged &= step.wheel.is_none();
        (timers.is_running, timers.is_hearing, timers.wheel) = (false, false, step.wheel);
        match result {
            Ok((outlook, due)) => {
                timers.outlook = outlook;
                // Somebody else may have delivered while the job ran.
                let basis = step.view.queue_range(TIMER_PROGRESS, QueueId(0)).max;
                let holds =
                    |due: &Due| due.basis == basis && timers.heard.is_none() && timers.delivery == Some(due.delivery);
                events.extend(due.filter(holds).map(Event::TimersDue));
            }
            Err(error @ Error::TimerLogDamaged { .. }) => {
                tracing::warn!(%error, "the timer wheel is made anew from the log");
                (timers.wheel, timers.is_damaged, timers.has_news) = (None, true, true);
            }
            Err(error) if error.is_disk_full() => {
                tracing::warn!(%error, "timers wait for space");
                (timers.has_news, timers.not_before) = (true, timers.now.steady.plus(RETRY_MILLIS));
            }
            Err(error) => self.fail(error, events),
        }
    }
}
