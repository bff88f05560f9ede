//! The standbys of a DLedger group, which are learners at another site. This module does no I/O.
//!
//! The leader measures each standby's lag with its own monotonic clock: it notes where its log has ended at what time,
//! and looks up the standby's acknowledgements in those notes.
//!
//! A standby holds back the offsets that it fetches from its leader until it has the log that they describe. A voter
//! need not, because it is elected only with every committed record. A standby is promoted with whatever it has, and
//! newer offsets would mark delayed messages, transactions and unacknowledged pops as handled, although its log lacks
//! the result.

use std::collections::{BTreeMap, VecDeque};

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use crate::tables::offsets::ConsumerOffsets;

/// The shortest interval between two notes of the log's end.
const NOTE_INTERVAL_MILLIS: i64 = 50;
/// The interval is at least the lag divided by this, so that a long absence needs few notes.
const NOTES_PER_LAG: i64 = 32;
/// The maximum number of notes for one standby. At the limit, a new note replaces the last.
const NOTES_MAX: usize = 1_024;

/// The state of a leader that has standbys, or of a standby.
#[derive(Debug, Default)]
pub(crate) struct StandbyState {
    /// On a leader, the lag of each standby by its member number.
    pub(crate) lags: BTreeMap<u32, LagClock>,
    pub(crate) consumer_offsets: HeldTable<Box<ConsumerOffsets>>,
    pub(crate) delay_offsets: HeldTable<Vec<u8>>,
}

/// Converts a standby's position in the log into a time.
#[derive(Debug)]
pub(crate) struct LagClock {
    /// The last time whose whole log the standby is known to have, or else the start of the measurement.
    complete_at: Moment,
    is_lower_bound: bool,
    /// The ends of the log that the standby has yet to acknowledge, oldest first.
    notes: VecDeque<(Moment, PhysicalOffset)>,
}

impl LagClock {
    pub(crate) fn new(now: Moment) -> LagClock {
        LagClock { complete_at: now, is_lower_bound: true, notes: VecDeque::new() }
    }

    /// `acknowledged` is `None` while the standby is not connected.
    pub(crate) fn observe(&mut self, now: Moment, log_end: PhysicalOffset, acknowledged: Option<PhysicalOffset>) {
        if acknowledged >= Some(log_end) {
            self.notes.clear();
            (self.complete_at, self.is_lower_bound) = (now, false);
            return;
        }
        while let Some(&(noted_at, _)) = self.notes.front().filter(|(_, end)| acknowledged >= Some(*end)) {
            self.notes.pop_front();
            (self.complete_at, self.is_lower_bound) = (noted_at, false);
        }
        let interval = NOTE_INTERVAL_MILLIS.max(self.lag_millis(now) / NOTES_PER_LAG);
        if self.notes.back().is_none_or(|(noted_at, _)| now.since(*noted_at) >= interval) {
            self.notes.truncate(NOTES_MAX - 1);
            self.notes.push_back((now, log_end));
        }
    }

    pub(crate) fn lag_millis(&self, now: Moment) -> i64 {
        now.since(self.complete_at).max(0)
    }

    /// Returns whether the copy may be older than the lag says, because it has not been seen complete.
    pub(crate) fn is_lower_bound(&self) -> bool {
        self.is_lower_bound
    }
}

/// Fetched versions of a table that wait for the log. It keeps the oldest, so that a standby that is always behind
/// still adopts some, and the newest, which no further fetch may follow.
#[derive(Debug)]
pub(crate) struct HeldTable<T> {
    oldest: Option<(PhysicalOffset, T)>,
    newest: Option<(PhysicalOffset, T)>,
}

impl<T> Default for HeldTable<T> {
    fn default() -> HeldTable<T> {
        HeldTable { oldest: None, newest: None }
    }
}

impl<T> HeldTable<T> {
    /// Holds a table that describes the log up to `position`.
    pub(crate) fn hold(&mut self, position: PhysicalOffset, table: T) {
        let slot = if self.oldest.is_none() { &mut self.oldest } else { &mut self.newest };
        *slot = Some((position, table));
    }

    /// Returns the newest table that a log which ends at `log_end` covers.
    pub(crate) fn release(&mut self, log_end: PhysicalOffset) -> Option<T> {
        let is_covered = |(position, _): &mut (PhysicalOffset, T)| *position <= log_end;
        let released = self.newest.take_if(is_covered).or_else(|| self.oldest.take_if(is_covered))?;
        self.oldest = self.newest.take();
        Some(released.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a log that ends at `end`, and returns the lag.
    fn lag(clock: &mut LagClock, now: i64, end: i64, acknowledged: Option<i64>) -> i64 {
        clock.observe(Moment(now), PhysicalOffset(end), acknowledged.map(PhysicalOffset));
        clock.lag_millis(Moment(now))
    }

    #[test]
    fn an_idle_standby_has_no_lag_until_its_link_is_cut() {
        let mut clock = LagClock::new(Moment(0));
        assert_eq!(lag(&mut clock, 60_000, 100, Some(100)), 0);
        assert_eq!(lag(&mut clock, 90_000, 100, None), 30_000);
        assert!(!clock.is_lower_bound());
        assert_eq!(lag(&mut clock, 91_000, 100, Some(100)), 0);
    }

    #[test]
    fn a_standby_that_is_always_behind_has_the_age_of_its_copy() {
        let mut clock = LagClock::new(Moment(0));
        for now in (0..10_000).step_by(100) {
            let lag = lag(&mut clock, now, now, Some(now - 700));
            assert_eq!((lag, clock.is_lower_bound()), (now.min(700), now < 700), "{now}");
        }
    }

    #[test]
    fn a_long_absence_needs_few_notes_and_never_understates_the_lag() {
        const WEEK: i64 = 7 * 86_400_000;
        let mut clock = LagClock::new(Moment(0));
        for now in (0..WEEK).step_by(10_000) {
            assert_eq!(lag(&mut clock, now, now, None), now);
        }
        assert!(clock.notes.len() < NOTES_MAX / 2, "{}", clock.notes.len());
        let lag = lag(&mut clock, WEEK, WEEK, Some(WEEK / 2));
        assert!((WEEK / 2..WEEK / 2 + WEEK / NOTES_PER_LAG).contains(&lag), "{lag}");
    }

    #[test]
    fn a_table_waits_for_its_log_and_the_last_one_is_never_dropped() {
        let mut held = HeldTable::default();
        [10, 20, 30].into_iter().for_each(|position| held.hold(PhysicalOffset(position), position));
        assert_eq!(
            [9, 25, 29, 30, 99].map(|end| held.release(PhysicalOffset(end))),
            [None, Some(10), None, Some(30), None]
        );
        [40, 50].into_iter().for_each(|position| held.hold(PhysicalOffset(position), position));
        assert_eq!([50, 50].map(|end| held.release(PhysicalOffset(end))), [Some(50), None]);
    }
}
