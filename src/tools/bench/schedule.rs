//! When the next request is due, and from when its latency counts.
//!
//! Open loop: request `n` is due at `n / rate` seconds after the start, whoever sends it. Lanes take numbers in turn; when all of
//! them wait for answers, requests become due unsent, and their waiting counts as latency. Measuring only from the moment of
//! sending would leave out just the requests that a stalled server kept from being sent.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The runtime's timers go by milliseconds and wake up to 3 ms late. A lane that woke later than this had no processor.
const TIMER_TOLERANCE: Duration = Duration::from_millis(5);

/// When the requests to one broker are due. Shared by its lanes.
///
/// Requests to all brokers are numbered together and go to one broker after the other, so that a slow one neither gets fewer of them nor
/// delays those of others.
#[derive(Debug)]
pub(super) struct Schedule {
    /// Requests a second to all brokers; `None` for the closed loop.
    rate: Option<f64>,
    /// Of this broker, and how many there are.
    broker_slot: (u64, u64),
    next: AtomicU64,
}

/// Requests that were due and not sent, as all lanes waited for answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Overdue {
    pub(super) requests: u64,
    /// How long the first of them was due.
    pub(super) oldest: Duration,
}

impl Schedule {
    /// Of one broker of several.
    pub(super) fn new(requests_per_second: Option<f64>, broker: usize, brokers: usize) -> Schedule {
        Schedule { rate: requests_per_second, broker_slot: (broker as u64, brokers as u64), next: AtomicU64::new(0) }
    }

    /// The number of the next request, and when it is due, counted from the start; `None`: as soon as there is a lane for it.
    pub(super) fn take(&self) -> (u64, Option<Duration>) {
        let request_number = self.request_number(self.next.fetch_add(1, Ordering::Relaxed));
        (request_number, self.rate.map(|rate| due(request_number, rate)))
    }

    /// What nobody has taken although it is due by now. Only of an open loop.
    pub(super) fn overdue(&self, now: Duration) -> Option<Overdue> {
        let first = self.request_number(self.next.load(Ordering::Relaxed));
        let oldest = now.checked_sub(due(first, self.rate?)).filter(|age| !age.is_zero())?;
        #[expect(clippy::cast_precision_loss, reason = "a handful of brokers")]
        let own_rate = self.rate? / self.broker_slot.1 as f64;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a positive count")]
        let requests = (oldest.as_secs_f64() * own_rate).ceil() as u64;
        Some(Overdue { requests, oldest })
    }

    fn request_number(&self, local_index: u64) -> u64 {
        self.broker_slot.0 + local_index * self.broker_slot.1
    }
}

#[expect(clippy::cast_precision_loss, reason = "exact up to 2^53 requests")]
fn due(request_number: u64, rate: f64) -> Duration {
    Duration::from_secs_f64(request_number as f64 / rate)
}

/// When a request went out, against when it was due. All times count from the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SendTiming {
    /// Its latency counts from here.
    pub(super) latency_start: Duration,
    /// The load generator itself was so late that the load was not what was asked for.
    pub(super) is_late: bool,
}

impl SendTiming {
    /// Of a request that was due at `due` and is sent at `now`.
    ///
    /// `slept`: the lane was free before and slept until `due`. No server can make it late then, so the request counts from `now`.
    /// Otherwise the lane waited for an answer, and the request counts from `due`.
    pub(super) fn new(due: Duration, slept: bool, now: Duration) -> SendTiming {
        SendTiming {
            latency_start: if slept { now.max(due) } else { due },
            is_late: slept && now.saturating_sub(due) > TIMER_TOLERANCE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn requests_are_due_at_fixed_times() {
        let schedule = Schedule::new(Some(250.0), 0, 1);
        let taken: Vec<_> = (0..4).map(|_| schedule.take()).collect();
        assert_eq!(taken, [(0, Some(ms(0))), (1, Some(ms(4))), (2, Some(ms(8))), (3, Some(ms(12)))]);
        assert_eq!(due(10_000_000, 250.0), Duration::from_secs(40_000));
        assert_eq!(Schedule::new(None, 0, 1).take(), (0, None));
    }

    #[test]
    fn a_slow_broker_does_not_shift_the_schedule_of_others() {
        let schedules = [0, 1].map(|broker| Schedule::new(Some(1000.0), broker, 2));
        let taken: Vec<_> = (0..3).map(|_| schedules[1].take()).collect();
        assert_eq!(taken, [(1, Some(ms(1))), (3, Some(ms(3))), (5, Some(ms(5)))]);
        assert_eq!(schedules[0].take(), (0, Some(ms(0))));
        assert_eq!(schedules[0].overdue(ms(1)), None);
        assert_eq!(schedules[0].overdue(ms(12)), Some(Overdue { requests: 5, oldest: ms(10) }), "2, 4, 6, 8, 10");
        assert_eq!(schedules[1].overdue(ms(6)), None);
        assert_eq!(Schedule::new(None, 0, 1).overdue(ms(99)), None, "nothing is due in a closed loop");
    }

    #[test]
    fn latency_counts_from_the_due_time_unless_the_generator_was_late() {
        let check = |slept, now, latency_start, is_late| {
            assert_eq!(SendTiming::new(ms(100), slept, now), SendTiming { latency_start, is_late });
        };
        check(false, ms(100), ms(100), false);
        check(false, ms(900), ms(100), false);
        check(true, ms(103), ms(103), false);
        check(true, ms(106), ms(106), true);
    }

    /// A server that answers in 1 ms but stalls once for a second: one lane, 100 requests a second. Measured from sending only one request of
    /// 200 would be slow; measured from the due time every request that fell into the stall is.
    #[test]
    fn a_stall_shows_in_all_requests_that_were_due_in_it() {
        let schedule = Schedule::new(Some(100.0), 0, 1);
        let (mut free_at, mut slow) = (ms(0), 0);
        for _ in 0..200 {
            let (request_number, due) = schedule.take();
            let due = due.unwrap();
            let (slept, sent) = (free_at < due, free_at.max(due));
            free_at = sent + if request_number == 50 { ms(1_000) } else { ms(1) };
            if free_at - SendTiming::new(due, slept, sent).latency_start > ms(100) {
                slow += 1;
            }
        }
        assert_eq!(slow, 100);
    }
}
