//! Decides whether a broker is saturated, so that its tasks belong on the second runtime (`saturated_runtime.rs`).
//!
//! A broker with a backlog works in long task polls, such as a turn of 128 sends, and those are what delays its
//! neighbors. A broker with short polls stays, however busy it is: the runtime polls its sockets often enough between
//! them, and a move adds a thread wake-up to each poll, which would cost a synchronous send a third more CPU.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The shortest period over which polls are summed.
const WINDOW_NANOS: u64 = 50_000_000;
/// The duration from which a poll counts as work on a backlog. At a low rate, caches are cold and threads must be woken,
/// so even the polls for single requests can average more than 60 µs.
const LONG_POLL_NANOS: u64 = 150_000;

/// The load from which a broker counts as saturated. It must reach both values.
struct Threshold {
    /// The share of one thread's time that long polls take.
    percent_of_a_thread: u64,
    mean_poll_nanos: u64,
}

const ENTER: Threshold = Threshold { percent_of_a_thread: 10, mean_poll_nanos: 60_000 };
/// A saturated broker stays so down to this lower load, so that its tasks do not move back and forth.
const STAY: Threshold = Threshold { percent_of_a_thread: 3, mean_poll_nanos: 35_000 };

/// The recent polls of one broker's tasks. Concurrent updates may misjudge one window, which is harmless.
#[derive(Debug, Default)]
pub(super) struct Saturation {
    /// The monotonic time in nanoseconds at which the current window began.
    window_start: AtomicU64,
    polls: AtomicU64,
    run_nanos: AtomicU64,
    /// The part of `run_nanos` that was spent in long polls.
    long_poll_nanos: AtomicU64,
    is_saturated: AtomicBool,
}

impl Saturation {
    /// Records a poll that began at the monotonic time `started_at` and ran for `nanos`.
    pub(super) fn record_poll(&self, started_at: u64, nanos: u64) {
        let elapsed = started_at.saturating_sub(self.window_start.load(Relaxed));
        if elapsed >= WINDOW_NANOS {
            self.window_start.store(started_at, Relaxed);
            let polls = self.polls.swap(0, Relaxed);
            let run_nanos = self.run_nanos.swap(0, Relaxed);
            let long_poll_nanos = self.long_poll_nanos.swap(0, Relaxed);
            let threshold = if self.is_saturated() { STAY } else { ENTER };
            let is_busy = long_poll_nanos >= elapsed / 100 * threshold.percent_of_a_thread;
            self.is_saturated.store(is_busy && run_nanos >= polls * threshold.mean_poll_nanos, Relaxed);
        }
        self.polls.fetch_add(1, Relaxed);
        self.run_nanos.fetch_add(nanos, Relaxed);
        if nanos >= LONG_POLL_NANOS {
            self.long_poll_nanos.fetch_add(nanos, Relaxed);
        }
    }

    pub(super) fn is_saturated(&self) -> bool {
        self.is_saturated.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Broker {
        saturation: Saturation,
        now: u64,
    }

    impl Broker {
        /// Polls for `poll_micros` once in every `period_micros` for three windows, and returns the verdict.
        fn run(&mut self, poll_micros: u64, period_micros: u64) -> bool {
            self.run_in_turn(&[poll_micros], period_micros)
        }

        /// Like `run`, with polls that take each of `durations` in turn.
        fn run_in_turn(&mut self, durations: &[u64], period_micros: u64) -> bool {
            let end = self.now + 3 * WINDOW_NANOS;
            for poll_micros in durations.iter().cycle() {
                if self.now >= end {
                    break;
                }
                self.saturation.record_poll(self.now, poll_micros * 1_000);
                self.now += period_micros * 1_000;
            }
            self.saturation.is_saturated()
        }
    }

    #[test]
    fn only_frequent_long_polls_saturate_a_broker() {
        assert!(!Broker::default().run(20, 20), "short polls");
        assert!(!Broker::default().run(400, 20_000), "occasional long polls");
        assert!(Broker::default().run(400, 1_000));
    }

    #[test]
    fn a_broker_between_the_thresholds_keeps_its_state() {
        let mut broker = Broker::default();
        assert!(!broker.run(300, 5_000));
        assert!(broker.run(300, 500));
        assert!(broker.run(300, 5_000));
        assert!(!broker.run(300, 20_000));

        // One poll in ten is long, and the mean is 48 µs.
        let mixed = [300, 20, 20, 20, 20, 20, 20, 20, 20, 20];
        assert!(!broker.run_in_turn(&mixed, 100));
        assert!(broker.run(300, 500));
        assert!(broker.run_in_turn(&mixed, 100));
        assert!(!broker.run(20, 20));
    }

    #[test]
    fn the_slow_polls_of_a_light_load_neither_saturate_a_broker_nor_keep_it_saturated() {
        let mut broker = Broker::default();
        assert!(!broker.run(70, 500));
        assert!(broker.run(400, 400));
        assert!(!broker.run(70, 1_000));
    }

    #[test]
    fn short_polls_that_the_kernel_sometimes_interrupts_do_not_saturate_a_broker() {
        let saturation = Saturation::default();
        let mut now = 0;
        for poll in 0..20_000 {
            let nanos = if poll % 50 == 0 { 500_000 } else { 15_000 };
            saturation.record_poll(now, nanos);
            now += nanos;
            assert!(!saturation.is_saturated());
        }
    }

    #[test]
    fn the_first_poll_after_a_pause_ends_saturation() {
        let mut broker = Broker::default();
        assert!(broker.run(400, 400));
        broker.saturation.record_poll(broker.now + 100 * WINDOW_NANOS, 400_000);
        assert!(!broker.saturation.is_saturated());
    }
}
