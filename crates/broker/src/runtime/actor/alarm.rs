//! Decides for when the actor sets its timer.

use mqcontainer_protocol::ids::Moment;

/// The longest time without a turn. Turns notice jumps of the wall clock, and show that the actor is not stalled.
const IDLE_MILLIS_MAX: i64 = 1_000;
/// Such turns run on a tick of this period, so that one wake-up of the process serves many brokers.
const IDLE_TICK_MILLIS: i64 = 250;
/// A timer is postponed only if it was set this long ago. A busy broker's deadline can move in every turn, and an
/// occasional early turn then costs less than following it.
const POSTPONE_AFTER_MILLIS: i64 = 20;

/// The setting of the actor's timer.
#[derive(Default)]
pub(super) struct Alarm {
    /// `None` if the timer is not running.
    fires_at: Option<Moment>,
    set_at: Moment,
}

impl Alarm {
    /// Returns the time for which to set the timer after a turn, or `None` to leave it as it is.
    pub(super) fn update(&mut self, turn_at: Moment, deadline: Moment) -> Option<Moment> {
        let due = deadline.min(turn_at.plus(IDLE_MILLIS_MAX - IDLE_TICK_MILLIS).next_tick(IDLE_TICK_MILLIS));
        let may_postpone = turn_at.since(self.set_at) >= POSTPONE_AFTER_MILLIS;
        if self.fires_at.is_some_and(|at| at == due || at < due && at > turn_at && !may_postpone) {
            return None;
        }
        *self = Alarm { fires_at: Some(due), set_at: turn_at };
        self.fires_at
    }

    pub(super) fn on_fired(&mut self) {
        self.fires_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: Moment = Moment(i64::MAX);

    #[test]
    fn idle_brokers_wake_together_within_a_second() {
        for turn_at in [0, 1, 249] {
            assert_eq!(Alarm::default().update(Moment(turn_at), NEVER), Some(Moment(1_000)));
        }
    }

    #[test]
    fn regular_inputs_keep_the_timer_from_firing() {
        let mut alarm = Alarm::default();
        for turn_at in [0, 500, 1_000].map(Moment) {
            assert_eq!(alarm.update(turn_at, turn_at.plus(600)), Some(turn_at.plus(600)));
        }
    }

    #[test]
    fn a_busy_broker_postpones_only_a_timer_whose_work_is_done() {
        let mut alarm = Alarm::default();
        assert_eq!(alarm.update(Moment(0), Moment(100)), Some(Moment(100)));
        assert_eq!(alarm.update(Moment(1), Moment(101)), None);
        assert_eq!(alarm.update(Moment(2), Moment(5)), Some(Moment(5)));
        assert_eq!(alarm.update(Moment(5), Moment(100)), Some(Moment(100)));
    }

    #[test]
    fn a_deadline_that_remains_after_the_timer_has_fired_sets_it_again() {
        let mut alarm = Alarm::default();
        assert_eq!(alarm.update(Moment(7), Moment(0)), Some(Moment(0)));
        assert_eq!(alarm.update(Moment(7), Moment(0)), None);
        alarm.on_fired();
        assert_eq!(alarm.update(Moment(7), Moment(0)), Some(Moment(0)));
    }
}
