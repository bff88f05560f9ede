//! Request scheduling: when the next request is due, and from when its latency is measured.
//!
//! A connection has a fixed number of slots, each for one request in flight. In a closed loop, a slot sends its next
//! request as soon as it has the previous response. In an open loop, the rate is fixed: request `n` is due `n / rate`
//! seconds after the start, whichever slot sends it. Slots take request numbers in order. When all slots are waiting
//! for responses, further requests become due without being sent, and that delay counts as latency. Measuring only from
//! the time of sending would hide the time that requests spent waiting for a slot while the server was stalled.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The runtime's timers have millisecond resolution and fire up to 3 ms late. A task that wakes later than this
/// tolerance was starved of CPU.
const TIMER_TOLERANCE: Duration = Duration::from_millis(5);

/// The schedule of the requests to one broker, shared by that broker's slots.
///
/// Requests are numbered across all brokers and assigned to them round-robin. In an open loop, a slow broker is
/// therefore not assigned fewer requests, and does not delay those of other brokers.
#[derive(Debug)]
pub(super) struct Schedule {
    /// Total requests per second over all brokers; `None` for a closed loop.
    rate: Option<f64>,
    broker_index: u64,
    broker_count: u64,
    /// The number of requests that this broker's slots have taken.
    next_per_broker_index: AtomicU64,
}

/// Requests that were due but not sent, because all slots were waiting for responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Overdue {
    pub(super) requests: u64,
    /// How long the oldest of them has been due.
    pub(super) oldest_age: Duration,
}

impl Schedule {
    /// Creates the schedule for the broker with index `broker` out of `brokers`.
    pub(super) fn new(requests_per_second: Option<f64>, broker: usize, brokers: usize) -> Schedule {
        Schedule {
            rate: requests_per_second,
            broker_index: broker as u64,
            broker_count: brokers as u64,
            next_per_broker_index: AtomicU64::new(0),
        }
    }

    /// Takes the next request from the schedule, and returns its number and its due time since the start. In a closed
    /// loop the time is `None`, and the request is sent immediately.
    fn take(&self) -> (u64, Option<Duration>) {
        let request_number = self.request_number(self.next_per_broker_index.fetch_add(1, Ordering::Relaxed));
        (request_number, self.rate.map(|rate| due_time(request_number, rate)))
    }

    /// Returns the requests that are due at `now` but that no slot has taken. Always `None` in a closed loop.
    pub(super) fn overdue(&self, now: Duration) -> Option<Overdue> {
        let first = self.request_number(self.next_per_broker_index.load(Ordering::Relaxed));
        let oldest_age = now.checked_sub(due_time(first, self.rate?)).filter(|age| !age.is_zero())?;
        let broker_rate = self.rate? / self.broker_count as f64;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a positive count")]
        let requests = (oldest_age.as_secs_f64() * broker_rate).ceil() as u64;
        Some(Overdue { requests, oldest_age })
    }

    fn request_number(&self, per_broker_index: u64) -> u64 {
        self.broker_index + per_broker_index * self.broker_count
    }
}

fn due_time(request_number: u64, rate: f64) -> Duration {
    Duration::from_secs_f64(request_number as f64 / rate)
}

/// The timing of a send relative to its due time. All times are measured from the start of the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SendTiming {
    /// The time from which the request's latency is measured.
    latency_start: Duration,
    /// Whether the load generator itself was so late that it did not produce the requested load.
    is_late: bool,
}

impl SendTiming {
    /// Computes the timing of a request that was due at `due` and is sent at `now`.
    ///
    /// If `slot_was_idle` is true, the slot slept until `due`. The server cannot have caused any delay then, so latency
    /// is measured from `now`. Otherwise the slot was waiting for a response, and latency is measured from `due`.
    fn new(due: Duration, slot_was_idle: bool, now: Duration) -> SendTiming {
        SendTiming {
            latency_start: if slot_was_idle { now.max(due) } else { due },
            is_late: slot_was_idle && now.saturating_sub(due) > TIMER_TOLERANCE,
        }
    }
}

/// A request that is to be sent now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DueRequest {
    pub(super) number: u64,
    /// The time from which the request's latency is measured.
    pub(super) latency_start: Duration,
}

/// The slots of one connection. A slot is free, then holds a request until that is due, and is then in use until the
/// caller releases it. All times are measured from the start of the load.
#[derive(Debug)]
pub(super) struct Slots {
    /// The limit that follows from `--messages`: requests with this number or a higher one are not sent.
    requests_max: Option<u64>,
    /// The number of slots that are not retired. A slot retires when it takes a request number of at least
    /// `requests_max`.
    active_count: u32,
    free_count: u32,
    /// The request number and due time of each request that is not due yet, earliest first.
    scheduled: VecDeque<(u64, Duration)>,
    due_requests: VecDeque<DueRequest>,
}

impl Slots {
    pub(super) fn new(count: u32, requests_max: Option<u64>) -> Slots {
        Slots {
            requests_max,
            active_count: count,
            free_count: count,
            scheduled: VecDeque::new(),
            due_requests: VecDeque::new(),
        }
    }

    /// Gives each free slot a request from `schedule`, and marks the requests whose time has come as due. Returns how
    /// many of them are late because the load generator was short of CPU.
    pub(super) fn advance(&mut self, schedule: &Schedule, now: Duration) -> u64 {
        let mut late_count = 0;
        while let Some((number, due)) = self.scheduled.pop_front_if(|(_, due)| *due <= now) {
            let slot_was_idle = true;
            let timing = SendTiming::new(due, slot_was_idle, now);
            late_count += u64::from(timing.is_late);
            self.due_requests.push_back(DueRequest { number, latency_start: timing.latency_start });
        }
        for _ in 0..std::mem::take(&mut self.free_count) {
            match schedule.take() {
                (number, _) if self.requests_max.is_some_and(|max| number >= max) => self.active_count -= 1,
                (number, Some(due)) if due > now => self.scheduled.push_back((number, due)),
                (number, due) => {
                    let slot_was_idle = false;
                    let latency_start = SendTiming::new(due.unwrap_or(now), slot_was_idle, now).latency_start;
                    self.due_requests.push_back(DueRequest { number, latency_start });
                }
            }
        }
        late_count
    }

    /// Takes the next request to send. Its slot stays in use until [`Slots::release`].
    pub(super) fn take_due(&mut self) -> Option<DueRequest> {
        self.due_requests.pop_front()
    }

    /// Frees the slot of a request that has ended.
    pub(super) fn release(&mut self) {
        self.free_count += 1;
    }

    /// Returns the time until the next scheduled request is due.
    pub(super) fn time_until_due(&self, now: Duration) -> Option<Duration> {
        self.scheduled.front().map(|(_, due)| due.saturating_sub(now))
    }

    /// Returns whether the request limit is reached and all requests have ended.
    pub(super) fn is_complete(&self) -> bool {
        self.active_count == 0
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
        assert_eq!(due_time(10_000_000, 250.0), Duration::from_secs(40_000));
        assert_eq!(Schedule::new(None, 0, 1).take(), (0, None));
    }

    #[test]
    fn a_slow_broker_does_not_shift_the_schedule_of_others() {
        let schedules = [0, 1].map(|broker| Schedule::new(Some(1000.0), broker, 2));
        let taken: Vec<_> = (0..3).map(|_| schedules[1].take()).collect();
        assert_eq!(taken, [(1, Some(ms(1))), (3, Some(ms(3))), (5, Some(ms(5)))]);
        assert_eq!(schedules[0].take(), (0, Some(ms(0))));
        assert_eq!(schedules[0].overdue(ms(1)), None);
        // Requests 2, 4, 6, 8 and 10 are overdue.
        assert_eq!(schedules[0].overdue(ms(12)), Some(Overdue { requests: 5, oldest_age: ms(10) }));
        assert_eq!(schedules[1].overdue(ms(6)), None);
        assert_eq!(Schedule::new(None, 0, 1).overdue(ms(99)), None, "nothing is due in a closed loop");
    }

    #[test]
    fn latency_counts_from_the_due_time_unless_the_slot_was_idle() {
        let check = |slot_was_idle, now, latency_start, is_late| {
            assert_eq!(SendTiming::new(ms(100), slot_was_idle, now), SendTiming { latency_start, is_late });
        };
        // The request is due at 100 ms. The arguments are whether the slot slept until then, the time of sending, and
        // the expected `latency_start` and `is_late`.
        check(false, ms(100), ms(100), false);
        check(false, ms(900), ms(100), false);
        check(true, ms(103), ms(103), false);
        check(true, ms(106), ms(106), true);
    }

    /// Advances `slots` to `now`, and returns the number and latency start of each due request.
    fn due_at(slots: &mut Slots, schedule: &Schedule, now: Duration) -> Vec<(u64, Duration)> {
        slots.advance(schedule, now);
        std::iter::from_fn(|| slots.take_due()).map(|request| (request.number, request.latency_start)).collect()
    }

    #[test]
    fn only_a_request_that_waited_for_a_slot_is_measured_from_its_due_time() {
        let (schedule, mut slots) = (Schedule::new(Some(100.0), 0, 1), Slots::new(2, None));
        assert_eq!(due_at(&mut slots, &schedule, ms(0)), [(0, ms(0))]);
        assert_eq!(slots.time_until_due(ms(4)), Some(ms(6)));
        assert_eq!(slots.advance(&schedule, ms(17)), 1, "the generator woke 7 ms late");
        assert_eq!(due_at(&mut slots, &schedule, ms(17)), [(1, ms(17))]);
        assert_eq!(due_at(&mut slots, &schedule, ms(400)), [], "both slots are in use");
        slots.release();
        assert_eq!(due_at(&mut slots, &schedule, ms(500)), [(2, ms(20))]);
    }

    #[test]
    fn slots_are_complete_when_the_last_request_has_ended() {
        let (schedule, mut slots) = (Schedule::new(None, 0, 1), Slots::new(2, Some(3)));
        assert_eq!(due_at(&mut slots, &schedule, ms(1)), [(0, ms(1)), (1, ms(1))]);
        slots.release();
        slots.release();
        assert_eq!(due_at(&mut slots, &schedule, ms(2)), [(2, ms(2))]);
        assert!(!slots.is_complete());
        slots.release();
        assert_eq!(due_at(&mut slots, &schedule, ms(3)), []);
        assert!(slots.is_complete());
    }

    /// One slot sends 100 requests per second to a server that responds in 1 ms but stalls once for a second.
    /// Measured from sending, only one request of 200 would be slow. Measured from the due time, every request that was
    /// due during the stall is slow.
    #[test]
    fn a_server_stall_adds_latency_to_all_requests_due_during_it() {
        let schedule = Schedule::new(Some(100.0), 0, 1);
        let (mut slot_free_at, mut slow_count) = (ms(0), 0);
        for _ in 0..200 {
            let (request_number, due) = schedule.take();
            let due = due.unwrap();
            let (slot_was_idle, sent) = (slot_free_at < due, slot_free_at.max(due));
            slot_free_at = sent + if request_number == 50 { ms(1_000) } else { ms(1) };
            if slot_free_at - SendTiming::new(due, slot_was_idle, sent).latency_start > ms(100) {
                slow_count += 1;
            }
        }
        assert_eq!(slow_count, 100);
    }
}
