//! Decides when the threads of saturated brokers may have the kernel's idle priority (`idle_priority.rs`).
//!
//! Such a thread runs only while no other thread wants its core. Beside programs that use every core, it would stand
//! still for more than a second at a time, which costs a broker its leadership and blocks whoever needs a lock that the
//! thread holds. The threads therefore return to the normal priority at the first sign of that.

use std::time::Duration;

/// The threads are starved if they wait for a core more than this many times as long as they run.
const WAIT_PER_RUN_MAX: u32 = 2;
/// The waiting beyond that ratio that is tolerated, because other threads also take a core for short bursts.
const EXCESS_WAIT_MAX: Duration = Duration::from_millis(50);
/// How long the threads keep the normal priority after they have starved. Each new attempt can stall the brokers once
/// more, so the pause doubles while the attempts fail.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// After this long at the idle priority without starvation, the next pause is the shortest again.
const TIME_TO_FORGET: Duration = Duration::from_secs(60);

/// The scheduling priority of a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    Normal,
    Idle,
}

/// The kernel's account of one thread.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ThreadTimes {
    pub run: Duration,
    /// The time spent waiting for a core. The kernel adds a wait only when it has ended.
    pub wait: Duration,
    pub is_runnable: bool,
}

/// What the threads did between two samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Interval {
    run: Duration,
    wait: Duration,
    /// Whether a thread wanted a core all the time and never got one.
    has_stalled_thread: bool,
}

impl Interval {
    pub(super) fn add_thread(&mut self, before: ThreadTimes, after: ThreadTimes) {
        self.run += after.run.saturating_sub(before.run);
        self.wait += after.wait.saturating_sub(before.wait);
        self.has_stalled_thread |= before.is_runnable && after.is_runnable && after.run == before.run;
    }
}

/// The priority of the threads, and the history that determines it.
#[derive(Debug)]
pub(super) struct StarvationGuard {
    priority: Priority,
    excess_wait: Duration,
    /// The time that the threads have had the idle priority since they last starved.
    idle_time: Duration,
    pause_left: Duration,
    next_pause: Duration,
}

impl StarvationGuard {
    pub(super) fn new() -> StarvationGuard {
        StarvationGuard {
            priority: Priority::Normal,
            excess_wait: Duration::ZERO,
            idle_time: Duration::ZERO,
            pause_left: Duration::ZERO,
            next_pause: PAUSE_MIN,
        }
    }

    /// Returns the priority for the next period. `last` describes the period of length `elapsed` that has just ended,
    /// and is `None` if no broker is saturated.
    pub(super) fn decide(&mut self, elapsed: Duration, last: Option<Interval>) -> Priority {
        self.pause_left = self.pause_left.saturating_sub(elapsed);
        match last {
            Some(last) if self.priority == Priority::Idle => self.judge(elapsed, last),
            _ => self.excess_wait = Duration::ZERO,
        }
        self.priority = if last.is_some() && self.pause_left.is_zero() { Priority::Idle } else { Priority::Normal };
        self.priority
    }

    fn judge(&mut self, elapsed: Duration, last: Interval) {
        self.excess_wait = (self.excess_wait + last.wait).saturating_sub(last.run * WAIT_PER_RUN_MAX);
        self.idle_time += elapsed;
        if last.has_stalled_thread || self.excess_wait > EXCESS_WAIT_MAX {
            self.pause_left = self.next_pause;
            self.next_pause = (self.next_pause * 2).min(PAUSE_MAX);
            self.idle_time = Duration::ZERO;
        } else if self.idle_time >= TIME_TO_FORGET {
            self.next_pause = PAUSE_MIN;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(25);

    fn interval(run_millis: u64, wait_millis: u64) -> Interval {
        let run = Duration::from_millis(run_millis);
        Interval { run, wait: Duration::from_millis(wait_millis), has_stalled_thread: false }
    }

    /// Returns how long the guard keeps `priority` while every period looks like `last`, up to an hour.
    fn time_at(guard: &mut StarvationGuard, priority: Priority, last: Interval) -> Duration {
        assert_eq!(guard.priority, priority);
        let periods = (1..144_000).find(|_| guard.decide(PERIOD, Some(last)) != priority);
        PERIOD * periods.unwrap_or(144_000)
    }

    fn lowered() -> StarvationGuard {
        let mut guard = StarvationGuard::new();
        assert_eq!(guard.decide(PERIOD, Some(interval(25, 0))), Priority::Idle);
        guard
    }

    #[test]
    fn threads_that_get_a_third_of_what_they_want_keep_the_idle_priority() {
        assert_eq!(time_at(&mut lowered(), Priority::Idle, interval(9, 16)), Duration::from_secs(3_600));
    }

    #[test]
    fn threads_that_mostly_wait_lose_it() {
        assert_eq!(time_at(&mut lowered(), Priority::Idle, interval(2, 23)), 3 * PERIOD);
    }

    #[test]
    fn one_thread_that_stands_still_is_enough() {
        let busy = |run| ThreadTimes { run, wait: Duration::ZERO, is_runnable: true };
        let mut last = Interval::default();
        last.add_thread(busy(PERIOD), busy(2 * PERIOD));
        // This thread was woken just before the second sample.
        last.add_thread(ThreadTimes::default(), busy(Duration::ZERO));
        let mut guard = lowered();
        assert_eq!(guard.decide(PERIOD, Some(last)), Priority::Idle);
        last.add_thread(busy(PERIOD), busy(PERIOD));
        assert_eq!(guard.decide(PERIOD, Some(last)), Priority::Normal);
    }

    #[test]
    fn pauses_double_up_to_a_limit_and_start_again_after_a_calm_minute() {
        let mut guard = lowered();
        let starve = |guard: &mut StarvationGuard| {
            time_at(guard, Priority::Idle, interval(0, 60));
            time_at(guard, Priority::Normal, interval(0, 60)).as_secs()
        };
        let pauses: Vec<u64> = (0..11).map(|_| starve(&mut guard)).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        guard.decide(TIME_TO_FORGET, Some(interval(25, 0)));
        assert_eq!(starve(&mut guard), 1);
    }

    #[test]
    fn without_a_saturated_broker_the_priority_is_normal() {
        assert_eq!(lowered().decide(PERIOD, None), Priority::Normal);
    }
}
