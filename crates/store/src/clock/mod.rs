//! How far the wall clock can be believed when it decides on expiry. This module does no I/O.
//!
//! The wall clock *steps* when it disagrees with the monotonic clock, or at startup with the time that the store has saved.
//! A forward step is a *jump*, and does not count towards the age of earlier data:
//!
//! - A jump at startup may be real downtime. It counts at once if it is at most a day, and otherwise after a day of running.
//! - A jump during a run does not count in that run. The next start treats it like one at startup.
//!
//! A step in the opposite direction *corrects* an earlier one, which shows that the data in between has a wrong date.
//!
//! `saved` keeps the clock across restarts.
//!
//! Dates alone cannot tell a message that is dated ahead from a later one that is dated behind. The first therefore
//! expires with the second only if its date is in the future, or if the store has seen the clock return.

pub(super) mod saved;

use std::ops::RangeInclusive;

use mqcontainer_protocol::ids::{Millis, Moment, Now, PhysicalOffset};
use serde::{Deserialize, Serialize};

/// A difference between two clocks that is not yet a step.
pub(super) const SKEW_MILLIS_MAX: i64 = 60_000;
/// The longest downtime that is believed at once, and the running time after which a longer one is.
const DAY_MILLIS: i64 = 86_400_000;
/// The number of steps, and of corrections, that are remembered. Older steps are merged, and older corrections dropped.
const HISTORY_MAX: usize = 64;

/// What a store knows about its wall clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Clock {
    /// This and the next two fields are the last observation.
    wall: Millis,
    #[serde(skip)]
    steady: Moment,
    log_end: PhysicalOffset,
    /// The steps that are neither believed nor corrected, oldest first. All have the same direction.
    steps: Vec<Step>,
    corrections: Vec<Correction>,
    /// How far this clock was ahead of the last record from a master. It applies only to messages, because a replica's
    /// files are dated by its own clock.
    lead_over_master: Option<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Step {
    /// The wall time just after the step.
    after: Millis,
    /// Negative for a step back.
    millis: i64,
    /// The log before this offset was written before the step.
    position: PhysicalOffset,
    /// How long the store has been open since the step.
    running_millis: i64,
    #[serde(skip)]
    is_during_run: bool,
}

/// A part of the log that was written while the clock was wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Correction {
    start: PhysicalOffset,
    end: PhysicalOffset,
    /// How far the clock was ahead. Negative if it was behind.
    error_millis: i64,
    /// The wall time just after the correction.
    at: Millis,
}

impl Step {
    fn is_large_jump(&self) -> bool {
        self.millis > DAY_MILLIS
    }

    fn is_believed(&self) -> bool {
        match self.millis {
            millis if millis.abs() <= SKEW_MILLIS_MAX => true,
            1.. if self.is_during_run => false,
            1..=DAY_MILLIS => true,
            _ => self.running_millis >= DAY_MILLIS,
        }
    }

    /// Moves the date of the data at `position` past this jump.
    fn shift(&self, position: PhysicalOffset, time: Millis) -> Millis {
        if time >= self.after {
            time
        } else if position < self.position {
            time.plus(self.millis).min(self.after)
        } else {
            time.plus(self.millis)
        }
    }
}

/// The kind of data that expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiring {
    /// Commit log files, whose age ignores this clock's lead over the master's.
    Files,
    /// Messages that expire through their topic's retention.
    Messages,
    /// As in Java, a jump ages a lite topic, unless it exceeds a day.
    LiteTopics,
}

/// A jump of more than a day that does not count towards ages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Doubt {
    /// The running time after which it counts, or `None` if that also needs a restart.
    pub remaining_millis: Option<i64>,
}

impl Clock {
    /// Returns a clock that was last known to show `wall`.
    pub(super) fn at(wall: Millis) -> Clock {
        Clock { wall, ..Clock::default() }
    }

    /// The wall time of the last observation.
    fn wall(&self) -> Millis {
        self.wall
    }

    /// Makes the first observation of a run. Returns the step if it exceeds a day.
    pub(super) fn start(&mut self, now: Now, log_end: PhysicalOffset) -> Option<i64> {
        self.truncate(log_end);
        self.log_end = log_end;
        self.steady = now.steady;
        self.steps.retain(|step| !step.is_believed());
        let is_during_run = false;
        self.move_to(now.wall, log_end, is_during_run)
    }

    /// Compares the two clocks. Returns the step if it exceeds a day.
    fn observe(&mut self, now: Now, log_end: PhysicalOffset) -> Option<i64> {
        let elapsed = now.steady.since(self.steady);
        self.steady = now.steady;
        self.wall = self.wall.plus(elapsed);
        for step in self.steps.iter_mut().chain(&mut self.lead_over_master) {
            step.running_millis += elapsed;
        }
        self.steps.retain(|step| !step.is_believed());
        self.lead_over_master.take_if(|lead| lead.running_millis >= DAY_MILLIS);
        let is_during_run = true;
        self.move_to(now.wall, log_end, is_during_run)
    }

    /// Notes the date of a record that has just arrived from another broker.
    fn observe_master(&mut self, stored_at: Millis) {
        self.lead_over_master = Some(Step {
            after: self.wall,
            millis: self.wall.since(stored_at),
            position: self.log_end,
            running_millis: 0,
            is_during_run: false,
        });
    }

    /// Forgets what is known about the log from `end` on.
    fn truncate(&mut self, end: PhysicalOffset) {
        let of_steps = self.steps.iter_mut().chain(&mut self.lead_over_master).map(|step| &mut step.position);
        let of_corrections = self.corrections.iter_mut().flat_map(|it| [&mut it.start, &mut it.end]);
        for position in of_steps.chain(of_corrections).chain([&mut self.log_end]) {
            *position = end.min(*position);
        }
    }

    fn move_to(&mut self, wall: Millis, log_end: PhysicalOffset, is_during_run: bool) -> Option<i64> {
        let millis = wall.since(self.wall);
        if millis.abs() > SKEW_MILLIS_MAX {
            self.forget_undone_corrections(millis);
            self.add(Step { after: wall, millis, position: self.log_end, running_millis: 0, is_during_run }, log_end);
        }
        self.wall = wall;
        self.log_end = log_end;
        if millis.abs() <= DAY_MILLIS {
            return None;
        }
        if let Some(lead) = &mut self.lead_over_master {
            lead.after = lead.after.plus(millis);
            lead.millis += millis;
        }
        Some(millis)
    }

    /// If the clock jumps forward again soon after a step back, that step may have been the error instead of its correction.
    fn forget_undone_corrections(&mut self, step_millis: i64) {
        // A clock that is behind would make an old correction seem recent.
        let wall = self.steps.iter().fold(self.wall, |wall, step| wall.plus(-step.millis.min(0)));
        self.corrections.retain(|correction| {
            let is_recent = wall.since(correction.at).abs() < DAY_MILLIS;
            let is_undone = correction.error_millis > 0 && step_millis > (correction.error_millis - DAY_MILLIS).max(0);
            !(is_recent && is_undone)
        });
    }

    /// Offsets a step against the opposite ones, newest first, and remembers what remains.
    fn add(&mut self, mut step: Step, log_end: PhysicalOffset) {
        let millis = step.millis;
        let mut corrected_from = None;
        while step.millis.signum() == millis.signum()
            && let Some(earlier) = self.steps.pop_if(|earlier| earlier.millis.signum() != millis.signum())
        {
            corrected_from = Some(earlier.position);
            let remaining_millis = step.millis;
            step.millis += earlier.millis;
            // What remains of a step at startup is the real downtime.
            step.is_during_run &= earlier.is_during_run;
            if step.millis.signum() != millis.signum() {
                step.after = earlier.after.plus(remaining_millis);
                step.position = earlier.position;
            }
        }
        // A clock that goes further back than it had jumped forward is not corrected, but wrong in another way.
        if let Some(start) = corrected_from.filter(|_| millis > 0 || step.millis >= -SKEW_MILLIS_MAX) {
            let at = self.wall.plus(millis);
            self.corrections.push(Correction { start, end: log_end, error_millis: -millis, at });
            self.corrections.drain(..self.corrections.len().saturating_sub(HISTORY_MAX));
        }
        if !step.is_believed() {
            self.steps.push(step);
        }
        if self.steps.len() > HISTORY_MAX {
            let oldest = self.steps.remove(0);
            self.steps[0].millis += oldest.millis;
            self.steps[0].is_during_run |= oldest.is_during_run;
        }
    }

    /// Returns whether a step of more than a day still waits for its day of running time.
    fn is_counting(&self) -> bool {
        let is_counting = |step: &Step| step.millis.abs() > DAY_MILLIS && step.running_millis < DAY_MILLIS;
        self.steps.iter().chain(self.lead()).any(is_counting)
    }

    /// Returns the state of the jumps of more than a day that do not yet count towards ages, if there are any.
    pub fn doubt(&self) -> Option<Doubt> {
        let jumps = || self.steps.iter().chain(self.lead()).filter(|step| step.is_large_jump());
        let remaining_millis = jumps().map(|jump| DAY_MILLIS - jump.running_millis).max()?;
        Some(Doubt { remaining_millis: jumps().all(|jump| !jump.is_during_run).then_some(remaining_millis) })
    }

    fn lead(&self) -> Option<&Step> {
        self.lead_over_master.as_ref().filter(|lead| lead.is_large_jump())
    }

    /// Returns the cutoff for data that expires at an age of `age_millis`.
    pub fn cutoff(&self, data: Expiring, age_millis: i64) -> Cutoff {
        let jump_millis_min = if data == Expiring::LiteTopics { DAY_MILLIS } else { 0 };
        Cutoff {
            stored_before: self.wall.plus(-age_millis),
            future_from: self.wall.plus(SKEW_MILLIS_MAX),
            jumps: self.steps.iter().copied().filter(|step| step.millis > jump_millis_min).collect(),
            lead_over_master: self.lead().copied().filter(|_| data != Expiring::Files),
            corrections: self.corrections.clone(),
        }
    }

    /// Returns the cutoff for a time that an operator has named, which no jump moves.
    pub(super) fn cutoff_at(&self, stored_before: Millis) -> Cutoff {
        // To a clock that is behind the operator's, correct dates seem to lie in the future.
        let may_be_behind = stored_before > self.wall || self.steps.iter().any(|step| step.millis < 0);
        Cutoff {
            stored_before,
            future_from: if may_be_behind { Millis(i64::MAX) } else { self.wall.plus(SKEW_MILLIS_MAX) },
            jumps: Vec::new(),
            lead_over_master: None,
            corrections: self.corrections.clone(),
        }
    }
}

/// What the date of a message or a file says about its expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Age {
    Expired,
    Current,
    /// The date is too late to be true. The data has expired if later data in the log has.
    DatedAhead,
}

/// Decides which data has expired at one moment.
#[derive(Clone, Debug)]
pub struct Cutoff {
    stored_before: Millis,
    future_from: Millis,
    jumps: Vec<Step>,
    lead_over_master: Option<Step>,
    corrections: Vec<Correction>,
}

impl Cutoff {
    /// Returns the cutoff that would apply without the clock's `Doubt`, if that affects this one.
    pub fn without_doubt(&self) -> Option<Cutoff> {
        let jumps: Vec<_> = self.jumps.iter().copied().filter(|jump| !jump.is_large_jump()).collect();
        let has_doubt = jumps.len() < self.jumps.len() || self.lead_over_master.is_some();
        has_doubt.then(|| Cutoff { jumps, lead_over_master: None, ..self.clone() })
    }

    /// Judges the data at `positions`, whose latest date is `dated`.
    pub(super) fn age(&self, positions: RangeInclusive<PhysicalOffset>, dated: Millis) -> Age {
        let first = *positions.start();
        let time = self.latest_time(positions, dated);
        let is_after = |it: &Correction| it.error_millis > 0 && first < it.end && dated.since(it.at) > SKEW_MILLIS_MAX;
        if time < self.stored_before {
            Age::Expired
        } else if time > self.future_from || self.corrections.iter().any(is_after) {
            Age::DatedAhead
        } else {
            Age::Current
        }
    }

    /// Returns the latest time, on today's clock, at which data with this date can have been stored.
    pub(super) fn latest_time(&self, positions: RangeInclusive<PhysicalOffset>, dated: Millis) -> Millis {
        let (first, last) = positions.into_inner();
        let behind = self.corrections.iter().filter(|it| it.error_millis < 0 && it.start <= last && first < it.end);
        let corrected = behind.fold(dated, |time, it| time.plus(-it.error_millis).min(it.at).max(time));
        let shifted = self.jumps.iter().fold(corrected, |time, jump| jump.shift(last, time));
        self.lead_over_master.map_or(shifted, |lead| lead.shift(last, corrected).max(shifted))
    }
}

/// A message that a search by age has found.
#[derive(Clone, Copy)]
pub(super) struct AgedMessage {
    pub(super) position: PhysicalOffset,
    pub(super) age: Age,
}

impl AgedMessage {
    pub(super) fn new(position: PhysicalOffset, dated: Millis, cutoff: &Cutoff) -> AgedMessage {
        AgedMessage { position, age: cutoff.age(position..=position, dated) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const YEAR: i64 = 8_760;

    /// A store's clock over several runs. All amounts are in hours.
    struct Machine {
        clock: Clock,
        now: Now,
        log_end: PhysicalOffset,
    }

    #[derive(Clone, Copy)]
    struct Record {
        position: PhysicalOffset,
        dated: Millis,
    }

    impl Machine {
        fn new() -> Machine {
            let now = Now { wall: Millis(50 * YEAR * HOUR), steady: Moment(0) };
            Machine { clock: Clock::at(now.wall), now, log_end: PhysicalOffset(0) }
        }

        fn run(&mut self, hours: i64) {
            self.now = self.now.plus(hours * HOUR);
            self.clock.observe(self.now, self.log_end);
        }

        fn step(&mut self, hours: i64) {
            self.now.wall = self.now.wall.plus(hours * HOUR);
            self.run(0);
        }

        fn restart(&mut self, hours_later: i64) {
            self.clock = serde_json::from_slice(&serde_json::to_vec(&self.clock).unwrap()).unwrap();
            self.now = Now { wall: self.now.wall.plus(hours_later * HOUR), steady: Moment(7) };
            self.clock.start(self.now, self.log_end);
        }

        fn store(&mut self) -> Record {
            let record = Record { position: self.log_end, dated: self.now.wall };
            self.log_end = self.log_end + 1;
            self.run(0);
            record
        }

        fn replicate(&mut self, master_behind_hours: i64) -> Record {
            let record = Record { dated: self.now.wall.plus(-master_behind_hours * HOUR), ..self.store() };
            self.clock.observe_master(record.dated);
            record
        }

        fn age_as(&self, data: Expiring, Record { position, dated }: Record) -> i64 {
            self.now.wall.since(self.clock.cutoff(data, 0).latest_time(position..=position, dated)) / HOUR
        }

        fn age(&self, record: Record) -> i64 {
            self.age_as(Expiring::Messages, record)
        }

        fn is_dated_ahead(&self, Record { position, dated }: Record) -> bool {
            self.clock.cutoff(Expiring::Messages, YEAR * HOUR).age(position..=position, dated) == Age::DatedAhead
        }
    }

    #[test]
    fn a_gap_of_more_than_a_day_counts_after_a_day_of_running_summed_over_restarts() {
        let mut machine = Machine::new();
        let record = machine.store();
        machine.restart(24);
        assert_eq!((machine.age(record), machine.clock.doubt()), (24, None));
        machine.restart(YEAR);
        machine.run(10);
        let newer = machine.store();
        machine.restart(20);
        machine.run(13);
        assert_eq!([machine.age(record), machine.age(newer)], [24 + 10 + 20 + 13, 20 + 13]);
        assert_eq!(machine.clock.doubt(), Some(Doubt { remaining_millis: Some(HOUR) }));
        machine.run(1);
        assert_eq!((machine.age(record), machine.clock.doubt()), (YEAR + 68, None));
    }

    #[test]
    fn a_correction_ends_the_doubt_and_marks_what_was_dated_ahead() {
        for correct in [Machine::step, Machine::restart] {
            let mut machine = Machine::new();
            let before = machine.store();
            machine.restart(100 + 2);
            let ahead = machine.store();
            machine.run(3);
            correct(&mut machine, -100);
            assert_eq!((machine.age(before), machine.clock.doubt()), (5, None));
            machine.run(200);
            let after = machine.store();
            machine.restart(200);
            assert_eq!([before, ahead, after].map(|record| machine.is_dated_ahead(record)), [false, true, false]);
        }
    }

    #[test]
    fn a_step_back_that_is_undone_was_no_correction() {
        let mut machine = Machine::new();
        machine.restart(200);
        let record = machine.store();
        machine.step(-100);
        machine.step(100);
        assert!(!machine.is_dated_ahead(record));
    }

    #[test]
    fn a_jump_during_a_run_counts_only_after_a_day_and_a_restart() {
        let mut machine = Machine::new();
        let record = machine.store();
        machine.step(500);
        machine.run(20);
        machine.restart(0);
        assert_eq!(machine.age(record), 20);
        machine.step(300);
        machine.run(30);
        assert_eq!((machine.age(record), machine.clock.doubt()), (550, Some(Doubt { remaining_millis: None })));
        machine.restart(0);
        assert_eq!(machine.age(record), 850);
    }

    #[test]
    fn a_step_back_cancels_jumps_newest_first() {
        let mut machine = Machine::new();
        let first = machine.store();
        machine.step(500);
        machine.run(10);
        let second = machine.store();
        machine.step(300);
        machine.run(1);
        for hours in [0, -150, -100] {
            machine.step(hours);
            assert_eq!([machine.age(first), machine.age(second)], [11, 1]);
        }
        machine.step(-500);
        assert_eq!(machine.age(first), 11);
        machine.step(-50);
        assert_eq!((machine.age(first), machine.clock.doubt()), (11, None));
    }

    #[test]
    fn a_clock_that_was_behind_neither_ages_nor_holds_back_anything() {
        for correct in [Machine::step, Machine::restart] {
            let mut machine = Machine::new();
            let before = machine.store();
            machine.restart(5 - 40 * YEAR);
            let behind = machine.store();
            machine.run(2);
            correct(&mut machine, 40 * YEAR);
            machine.run(30);
            machine.restart(0);
            assert_eq!([machine.age(before), machine.age(behind)], [37, 32]);
            assert_eq!(machine.clock.doubt(), None);
        }
    }

    #[test]
    fn a_replica_doubts_its_clock_until_a_day_after_its_master_last_disagreed() {
        let mut machine = Machine::new();
        machine.replicate(YEAR);
        machine.run(100);
        let record = machine.replicate(YEAR);
        machine.restart(0);
        machine.run(23);
        assert_eq!([machine.age(record), machine.age_as(Expiring::Files, record)], [23, YEAR + 23]);
        machine.run(1);
        assert_eq!(machine.age(record), YEAR + 24);
        // A replica that catches up sees old records first.
        machine.replicate(100);
        machine.replicate(0);
        assert_eq!(machine.clock.doubt(), None);
    }

    #[test]
    fn a_record_that_replaces_a_truncated_one_is_not_taken_for_older() {
        let mut machine = Machine::new();
        let truncated = machine.store();
        machine.restart(YEAR);
        machine.clock.truncate(truncated.position);
        machine.run(5);
        assert_eq!(machine.age(Record { dated: truncated.dated.plus(5 * HOUR), ..truncated }), 0);
    }

    #[test]
    fn the_history_is_bounded_without_losing_a_jump() {
        let mut machine = Machine::new();
        let record = machine.store();
        for _ in 0..2 * HISTORY_MAX {
            [5, -2].into_iter().for_each(|hours| machine.step(hours));
            machine.run(30);
        }
        assert_eq!(
            [machine.clock.steps.len(), machine.clock.corrections.len()].map(|len| len <= HISTORY_MAX),
            [true; 2]
        );
        assert_eq!(machine.age(record), 2 * 64 * 30);
    }
}
