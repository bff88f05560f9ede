//! Timer progress: the set of timers that are done, meaning delivered, recalled or copied forward (appended again so
//! that retention can delete their file). This module does no I/O.
//!
//! A slot of the timer wheel groups the timers that are due in the same interval, and a tick is one half of a slot. For
//! each tick, the progress holds the queue offset in the timer topic below which that tick's timers are done:
//!
//! ```text
//! queue offset  |#########   #######                 # = done; the gap in this row is a burst's undelivered timers
//!               |###################                 ticks up to now have been delivered
//!               |############################        low offsets are done in every tick (copied forward)
//!               '---------^burst----^now------> tick
//! ```
//!
//! A burst is a tick with very many timers. Later ticks do not wait for it, so they may be done before it is.
//!
//! Storing only the time up to which timers were delivered would not be enough, because a timer may reach the wheel
//! after its slot was delivered, or after the clock was set back. A progress value has the same meaning on every
//! replica, and two values can be merged without knowing which is newer.

use std::ops::Range;

use mqcontainer_protocol::ids::{Millis, QueueOffset};
use mqcontainer_protocol::timer;

/// Delivery times are rounded up to a multiple of this. Each batch costs a job and two progress records, so timers that
/// are due almost together share one.
const DELIVERY_INTERVAL_MILLIS: i64 = 10;

/// The first or the second half of a slot's time span. The timers of a tick are delivered in send order, so a timer may
/// wait for another one, but at most until the tick ends. The value is twice the slot's start time in milliseconds,
/// plus 1 for the second half.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tick(i64);

impl Tick {
    pub(super) const ALL: Range<Tick> = Tick(0)..Tick(i64::MAX);

    /// Returns one half of the slot that starts at the time `slot`. The time is clamped to prevent an overflow.
    pub(super) fn new(slot: Millis, is_second_half: bool) -> Tick {
        Tick(slot.0.clamp(0, i64::MAX / 4) * 2 + i64::from(is_second_half))
    }

    pub(super) fn slot_time(self) -> Millis {
        Millis(self.0 / 2)
    }

    pub(super) fn is_second_half(self) -> bool {
        self.0 % 2 == 1
    }

    pub(super) fn next(self) -> Tick {
        Tick(self.0 + 1)
    }

    /// Returns the time at which all timers of the tick are due. `precision_millis` is the length of a slot.
    pub(super) fn end_time(self, precision_millis: i64) -> Millis {
        self.slot_time().plus(if self.is_second_half() { precision_millis } else { precision_millis / 2 })
    }

    /// Returns the first millisecond of the tick.
    fn start_time(self, precision_millis: i64) -> Millis {
        self.slot_time().plus(if self.is_second_half() { precision_millis / 2 + 1 } else { 1 })
    }

    /// Returns when a timer of this tick is due, given the time that its record requests. A time outside the tick is
    /// not reliable: a copy of a timer has a new store time, for example, from which its delay would count again. Such
    /// a timer is due when the tick ends.
    pub(super) fn due_time(self, requested: Option<Millis>, precision_millis: i64) -> Millis {
        let end = self.end_time(precision_millis);
        let round_up = |time| timer::slot_of(time, DELIVERY_INTERVAL_MILLIS).plus(DELIVERY_INTERVAL_MILLIS);
        requested.filter(|time| *time >= self.start_time(precision_millis)).map_or(end, |time| round_up(time).min(end))
    }

    /// Returns the earliest time at which a timer of this tick can be due.
    pub(super) fn earliest_due_time(self, precision_millis: i64) -> Millis {
        self.due_time(Some(self.start_time(precision_millis)), precision_millis)
    }
}

/// For each tick, the queue offset in the timer topic below which its timers are done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimerProgress {
    /// A step function sorted by tick: each offset applies from its tick on, and 0 applies before the first. Adjacent
    /// offsets differ.
    steps: Vec<(Tick, QueueOffset)>,
}

impl TimerProgress {
    /// Returns the queue offset below which the timers of `tick` are done.
    pub(super) fn done_below(&self, tick: Tick) -> QueueOffset {
        let steps_up_to_tick = &self.steps[..self.steps.partition_point(|(start_tick, _)| *start_tick <= tick)];
        steps_up_to_tick.last().map_or(QueueOffset(0), |(_, done_below)| *done_below)
    }

    /// Returns whether the timer with this tick and queue offset is done.
    pub(super) fn is_done(&self, tick: Tick, offset: QueueOffset) -> bool {
        offset < self.done_below(tick)
    }

    /// Marks the timers of `ticks` with queue offsets less than `done_below` as done.
    pub(super) fn mark_done_below(&mut self, ticks: Range<Tick>, done_below: QueueOffset) {
        if !ticks.is_empty() {
            self.merge(&TimerProgress { steps: vec![(ticks.start, done_below), (ticks.end, QueueOffset(0))] });
        }
    }

    /// Adds all timers that are done in `other`.
    pub(super) fn merge(&mut self, other: &TimerProgress) {
        let mut ticks: Vec<Tick> = self.steps.iter().chain(&other.steps).map(|(start_tick, _)| *start_tick).collect();
        ticks.sort_unstable();
        self.steps = ticks.into_iter().map(|tick| (tick, self.done_below(tick).max(other.done_below(tick)))).collect();
        self.coalesce();
    }

    /// Returns whether every timer that is done in `other` is also done here.
    pub(super) fn includes(&self, other: &TimerProgress) -> bool {
        self.steps.iter().chain(&other.steps).all(|(tick, _)| self.done_below(*tick) >= other.done_below(*tick))
    }

    /// Caps all offsets at `end`, the end of the timer topic, because new timers will get the offsets from `end` on and
    /// must not count as done.
    pub(super) fn cap_offsets_at(&mut self, end: QueueOffset) {
        self.steps.iter_mut().for_each(|(_, done_below)| *done_below = end.min(*done_below));
        self.coalesce();
    }

    /// Marks all timers from `tick` on as not done.
    pub(super) fn clear_from(&mut self, tick: Tick) {
        self.steps.retain(|(start_tick, _)| *start_tick < tick);
        self.steps.push((tick, QueueOffset(0)));
        self.coalesce();
    }

    /// Removes the steps that have the same offset as their predecessor.
    fn coalesce(&mut self) {
        let mut previous_offset = QueueOffset(0);
        self.steps.retain(|(_, done_below)| std::mem::replace(&mut previous_offset, *done_below) != *done_below);
    }

    /// Encodes the body of a progress record: the tick and queue offset of each step, 64 bits each.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.steps
            .iter()
            .flat_map(|(start_tick, done_below)| [start_tick.0, done_below.0])
            .flat_map(i64::to_be_bytes)
            .collect()
    }

    /// Decodes the body of a progress record. Returns `None` if it is malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<TimerProgress> {
        let step = |[start_tick, done_below]: &[[u8; 8]; 2]| {
            (Tick(i64::from_be_bytes(*start_tick)), QueueOffset(i64::from_be_bytes(*done_below)))
        };
        let steps: Vec<_> = bytes.as_chunks().0.as_chunks().0.iter().map(step).collect();
        let is_valid = bytes.len() == steps.len() * 16 && steps.is_sorted_by(|one, next| one.0 < next.0);
        is_valid.then_some(TimerProgress { steps })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_requested_time_is_rounded_up_within_its_tick_and_otherwise_ignored() {
        let is_second_half = true;
        let due =
            |requested: Option<i64>| Tick::new(Millis(7_000), is_second_half).due_time(requested.map(Millis), 1_000).0;
        assert_eq!([7_501, 7_510, 7_511, 8_000].map(Some).map(due), [7_510, 7_510, 7_520, 8_000]);
        assert_eq!([None, Some(i64::MIN), Some(7_500), Some(8_001), Some(i64::MAX)].map(due), [8_000; 5]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn matches_a_naive_per_tick_table(marks in vec((0..12_i64, 0..12_i64, 0..6_i64), 0..8), end in 0..7_i64) {
            let mut progress = TimerProgress::default();
            for &(start_tick, end_tick, done_below) in &marks {
                let before = progress.clone();
                progress.mark_done_below(Tick(start_tick)..Tick(end_tick), QueueOffset(done_below));
                prop_assert!(progress.includes(&before));
                prop_assert_eq!(before.includes(&progress), before == progress);
            }
            progress.cap_offsets_at(QueueOffset(end));
            for tick in 0..13 {
                let covering = marks.iter().filter(|(start_tick, end_tick, _)| (*start_tick..*end_tick).contains(&tick));
                let expected = covering.map(|mark| mark.2.min(end)).max().unwrap_or(0);
                prop_assert_eq!(progress.done_below(Tick(tick)).0, expected);
            }
            prop_assert_eq!(TimerProgress::decode(&progress.encode()), Some(progress));
        }

        #[test]
        fn arbitrary_bytes_are_rejected_or_round_trip(bytes in vec(any::<u8>(), 0..50)) {
            prop_assert!(TimerProgress::decode(&bytes).is_none_or(|progress| progress.encode() == bytes));
        }
    }
}
