//! Statistics for one time interval on a set of connections. Intervals can be merged. A recorder is one `IntervalStats`
//! behind a lock, into which workers record their results.
//!
//! When a run ends, the age of each request in flight (the time that it has waited so far) is recorded as its latency,
//! unless it is below the median latency. The same is done for the requests that such a request kept from being sent
//! ([`IntervalStats::finalize`]). Otherwise a server that stalls at the end would appear fast.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use parking_lot::Mutex;

use super::schedule::Overdue;

/// Latencies up to this limit are recorded with three significant digits. Longer ones are clamped to it.
const LATENCY_MAX_MICROS: u64 = 3_600_000_000;
/// Maximum number of distinct error reasons. A limit is needed because response codes come from the network.
const ERROR_REASONS_MAX: usize = 64;
/// Maximum number of recorders, except that each broker gets at least one. Each recorder takes up to 190 KB of memory.
const RECORDERS_MAX: usize = 64;
/// Maximum number of brokers with separate statistics. Any further brokers are counted together with the last of them.
pub(super) const BROKERS_MAX: usize = 128;
/// At the end of a run, each request that a stall kept from being sent is recorded with its age as its latency. There
/// may be millions, so their ages are approximated by at most this many distinct values.
const AGE_SAMPLES_MAX: u64 = 10_000;

/// Counts and latencies.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct IntervalStats {
    /// Messages sent and acknowledged (only sent, in one-way mode), or received.
    pub(super) messages: u64,
    /// Total body bytes of those messages.
    pub(super) bytes: u64,
    /// Successful requests.
    pub(super) requests: u64,
    /// Failed requests, by reason.
    pub(super) errors: BTreeMap<String, u64>,
    /// Number of requests that the load generator sent late because it was itself short of CPU.
    pub(super) sent_late: u64,
    /// Latencies in microseconds.
    latency: Histogram<u64>,
    /// Ages of the requests that were in flight when the run ended.
    in_flight_ages: Vec<Duration>,
}

/// The number of requests that were in flight when the run ended, however briefly they had been waiting, and the age of
/// the oldest.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub(super) struct InFlightAtEnd {
    pub(super) requests: u64,
    pub(super) oldest_us: u64,
    /// Whether the oldest of them had waited longer than any completed request, which suggests that the server had
    /// stalled.
    #[serde(rename = "is_unusual")]
    pub(super) suggests_stall: bool,
}

/// Summary of a latency distribution.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub(super) struct Percentiles {
    pub(super) p50_us: u64,
    pub(super) p90_us: u64,
    pub(super) p99_us: u64,
    pub(super) p99_9_us: u64,
    pub(super) max_us: u64,
    pub(super) mean_us: f64,
}

impl IntervalStats {
    #[expect(clippy::expect_used, reason = "the precision is a constant that the library accepts")]
    pub(super) fn new() -> IntervalStats {
        // The histogram grows with the longest latency. At their full size, the histograms of 128 brokers take 25 ms
        // to merge each second, which delays the load on a small machine.
        let latency = Histogram::new(3).expect("valid precision");
        IntervalStats {
            messages: 0,
            bytes: 0,
            requests: 0,
            errors: BTreeMap::new(),
            sent_late: 0,
            latency,
            in_flight_ages: Vec::new(),
        }
    }

    pub(super) fn record_success(&mut self, messages: u64, bytes: u64) {
        self.requests += 1;
        self.messages += messages;
        self.bytes += bytes;
    }

    /// Records a latency sample.
    pub(super) fn record_latency(&mut self, elapsed: Duration) {
        self.record_micros(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX), 1);
    }

    fn record_micros(&mut self, micros: u64, count: u64) {
        let recorded = self.latency.record_n(micros.min(LATENCY_MAX_MICROS), count);
        debug_assert!(recorded.is_ok(), "the histogram grows as needed");
    }

    pub(super) fn record_error(&mut self, reason: &str) {
        self.add_errors(reason, 1);
    }

    /// Limits the count of one-way messages, which get no response, to the number that the broker stored. The requests
    /// that carried the remaining messages are counted as errors with the given `reason`.
    pub(super) fn limit_to_stored(&mut self, stored: u64, reason: &str) {
        let lost = self.messages.saturating_sub(stored);
        if lost > 0 {
            let stored_share_of =
                |total: u64| u64::try_from(u128::from(total) * u128::from(stored) / u128::from(self.messages));
            let (requests, bytes) =
                (stored_share_of(self.requests).unwrap_or(0), stored_share_of(self.bytes).unwrap_or(0));
            self.add_errors(reason, self.requests - requests);
            (self.messages, self.requests, self.bytes) = (stored, requests, bytes);
        }
    }

    /// Records the age of a request that is still in flight when the run ends.
    pub(super) fn record_in_flight(&mut self, age: Duration) {
        self.in_flight_ages.push(age);
    }

    /// Adds unfinished requests to the latencies at the end of a run.
    ///
    /// A request younger than the median latency is no sign of a stall and is ignored. For an older one, its age is
    /// recorded as a latency, and so are the ages of the requests that it delayed. In an open loop (a fixed rate), the
    /// delayed requests are those that were due but not sent (`overdue`). In a closed loop (each request follows the
    /// previous response), their number is estimated as the stalled request's age divided by the median latency.
    pub(super) fn finalize(&mut self, is_open_loop: bool, overdue: Option<Overdue>) -> InFlightAtEnd {
        let micros = |age: Duration| u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
        let (median_us, longest_us) = (self.latency.value_at_quantile(0.5), self.latency.max());
        let ages: Vec<u64> = std::mem::take(&mut self.in_flight_ages).into_iter().map(micros).collect();
        for age in ages.iter().copied().filter(|age| *age >= median_us) {
            let affected_requests = if is_open_loop || median_us == 0 { 1 } else { age / median_us };
            self.record_evenly_spaced_ages(age, affected_requests);
        }
        if let Some(overdue) = overdue {
            self.record_evenly_spaced_ages(micros(overdue.oldest_age), overdue.requests);
        }
        let oldest_us = ages.iter().copied().max().unwrap_or(0);
        InFlightAtEnd { requests: ages.len() as u64, oldest_us, suggests_stall: oldest_us > longest_us }
    }

    /// Records `count` ages, evenly spaced from `oldest` microseconds down towards zero.
    fn record_evenly_spaced_ages(&mut self, oldest: u64, count: u64) {
        let steps = count.min(AGE_SAMPLES_MAX);
        for step in 0..steps {
            let age = oldest - oldest / steps * step;
            self.record_micros(age, count / steps + u64::from(step < count % steps));
        }
    }

    fn add_errors(&mut self, reason: &str, count: u64) {
        let has_own_entry = self.errors.len() < ERROR_REASONS_MAX || self.errors.contains_key(reason);
        *self.errors.entry(if has_own_entry { reason } else { "other" }.to_owned()).or_default() += count;
    }

    /// Returns the total number of failed requests.
    pub(super) fn failed_requests(&self) -> u64 {
        self.errors.values().sum()
    }

    /// Adds the counts and latencies of `other`.
    pub(super) fn merge(&mut self, other: &IntervalStats) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.requests += other.requests;
        self.sent_late += other.sent_late;
        for (reason, count) in &other.errors {
            self.add_errors(reason, *count);
        }
        self.in_flight_ages.extend_from_slice(&other.in_flight_ages);
        let added = self.latency.add(&other.latency);
        debug_assert!(added.is_ok(), "the histogram grows as needed");
    }

    /// Resets the statistics and keeps the histogram's memory.
    fn clear(&mut self) {
        self.messages = 0;
        self.bytes = 0;
        self.requests = 0;
        self.sent_late = 0;
        self.errors.clear();
        self.in_flight_ages.clear();
        // Use `reset`, because `Histogram::clear` would keep the maximum value.
        self.latency.reset();
    }

    /// Returns the summary of the latencies, or `None` if no latency was recorded.
    pub(super) fn percentiles(&self) -> Option<Percentiles> {
        let latency_at = |quantile| self.latency.value_at_quantile(quantile);
        (!self.latency.is_empty()).then(|| Percentiles {
            p50_us: latency_at(0.5),
            p90_us: latency_at(0.9),
            p99_us: latency_at(0.99),
            p99_9_us: latency_at(0.999),
            max_us: self.latency.max(),
            mean_us: self.latency.mean(),
        })
    }
}

/// The recorders of a run. Each broker has several, so that workers of different connections do not contend for one
/// lock.
#[derive(Debug)]
pub(super) struct Recorders {
    broker_count: usize,
    /// The recorders. Those of one broker are adjacent.
    intervals: Vec<Mutex<IntervalStats>>,
}

impl Recorders {
    pub(super) fn new(brokers: usize, connections: usize) -> Recorders {
        let brokers = brokers.clamp(1, BROKERS_MAX);
        let per_broker = connections.clamp(1, (RECORDERS_MAX / brokers).max(1));
        Recorders {
            broker_count: brokers,
            intervals: (0..brokers * per_broker).map(|_| Mutex::new(IntervalStats::new())).collect(),
        }
    }

    /// Applies `update` to the statistics of the given broker and connection.
    pub(super) fn record(&self, (broker, connection): (usize, usize), update: impl FnOnce(&mut IntervalStats)) {
        let per_broker = self.intervals.len() / self.broker_count;
        let index = broker.min(self.broker_count - 1) * per_broker + connection % per_broker;
        update(&mut self.intervals[index].lock());
    }

    /// Returns the statistics of each broker since the previous call, and resets them.
    pub(super) fn take(&self) -> Vec<IntervalStats> {
        let sum = |recorders: &[Mutex<IntervalStats>]| {
            let mut sum = IntervalStats::new();
            for recorder in recorders {
                let mut interval = recorder.lock();
                sum.merge(&interval);
                interval.clear();
            }
            sum
        };
        self.intervals.chunks(self.intervals.len() / self.broker_count).map(sum).collect()
    }
}

/// Merges the statistics of all brokers.
pub(super) fn sum(brokers: &[IntervalStats]) -> IntervalStats {
    let mut sum = IntervalStats::new();
    brokers.iter().for_each(|broker| sum.merge(broker));
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The two values of `is_open_loop`.
    const OPEN_LOOP: bool = true;
    const CLOSED_LOOP: bool = false;

    /// Returns statistics with one successful request for each latency in microseconds, and the given errors.
    fn interval(latencies: impl IntoIterator<Item = u64>, errors: &[&str]) -> IntervalStats {
        let mut interval = IntervalStats::new();
        for micros in latencies {
            interval.record_success(1, 10);
            interval.record_latency(Duration::from_micros(micros));
        }
        errors.iter().for_each(|reason| interval.record_error(reason));
        interval
    }

    #[test]
    fn merging_is_the_same_as_recording_together() {
        let mut merged = interval(1..=500, &["busy"]);
        merged.merge(&interval(501..=1000, &["busy", "closed"]));
        assert_eq!(merged, interval(1..=1000, &["busy", "busy", "closed"]));
        assert_eq!((merged.messages, merged.bytes, merged.failed_requests()), (1000, 10_000, 3));
        let expected =
            Percentiles { p50_us: 500, p90_us: 900, p99_us: 990, p99_9_us: 999, max_us: 1000, mean_us: 500.5 };
        assert_eq!(merged.percentiles(), Some(expected));
    }

    #[test]
    fn an_interval_without_latencies_has_no_percentiles() {
        assert_eq!(interval([], &["busy"]).percentiles(), None);
    }

    #[test]
    fn latencies_are_clamped_to_one_hour() {
        let longest = interval([u64::MAX], &[]).percentiles().unwrap().max_us;
        assert!((3_600_000_000..3_610_000_000).contains(&longest), "{longest}");
    }

    #[test]
    fn kinds_of_errors_are_bounded() {
        let reasons: Vec<String> = (0..100).map(|code| format!("code {code}")).collect();
        let reasons: Vec<&str> = reasons.iter().map(String::as_str).collect();
        let errors = interval([], &reasons);
        assert_eq!(
            (errors.errors.len(), errors.failed_requests(), errors.errors["other"]),
            (ERROR_REASONS_MAX + 1, 100, 36)
        );
    }

    #[test]
    fn take_resets_all_recorders_and_keeps_brokers_separate() {
        let recorders = Recorders::new(2, 2);
        recorders.record((0, 0), |interval| interval.record_success(1, 10));
        recorders.record((0, 3), |interval| interval.record_latency(Duration::from_secs(1)));
        recorders.record((1, 1), |interval| interval.record_success(2, 20));
        recorders.record((1, 1), |interval| interval.sent_late += 1);
        let taken = recorders.take();
        assert_eq!(taken.iter().map(|broker| broker.messages).collect::<Vec<_>>(), [1, 2]);
        let taken = sum(&taken);
        assert_eq!((taken.messages, taken.bytes, taken.requests, taken.sent_late), (3, 30, 2, 1));
        assert_eq!(recorders.take(), [IntervalStats::new(), IntervalStats::new()]);
        recorders.record((1, 0), |interval| interval.record_latency(Duration::from_millis(1)));
        assert_eq!(sum(&recorders.take()).percentiles().map(|latency| latency.max_us), Some(1_000));
    }

    #[test]
    fn brokers_beyond_the_limit_count_together() {
        let recorders = Recorders::new(1000, 64);
        recorders.record((999, 7), |interval| interval.record_success(1, 10));
        recorders.record((BROKERS_MAX, 7), |interval| interval.record_success(1, 10));
        let taken = recorders.take();
        assert_eq!((taken.len(), taken[BROKERS_MAX - 1].messages), (BROKERS_MAX, 2));
    }

    /// A server that responds in 1 ms stalls for the last 2.7 of 6 seconds.
    #[test]
    fn a_stall_at_the_end_of_the_run_counts_as_latency() {
        let assert_p99 = |is_open_loop, in_flight_count: usize, overdue, expected_p99_us: std::ops::Range<u64>| {
            let mut run = interval(std::iter::repeat_n(1_000, 3_300), &[]);
            (0..in_flight_count).for_each(|_| run.record_in_flight(Duration::from_millis(2_700)));
            let in_flight_at_end = run.finalize(is_open_loop, overdue);
            assert_eq!(
                in_flight_at_end,
                InFlightAtEnd { requests: in_flight_count as u64, oldest_us: 2_700_000, suggests_stall: true }
            );
            let p99 = run.percentiles().unwrap().p99_us;
            assert!(expected_p99_us.contains(&p99), "{p99}");
        };
        let due = Overdue { requests: 2_690, oldest_age: Duration::from_millis(2_690) };
        assert_p99(OPEN_LOOP, 10, Some(due), 2_600_000..2_700_000);
        assert_p99(CLOSED_LOOP, 1, None, 2_600_000..2_700_000);
    }

    #[test]
    fn one_way_messages_count_only_if_the_broker_stored_them() {
        let mut sent = IntervalStats::new();
        (0..10).for_each(|_| sent.record_success(32, 320));
        let all = sent.clone();
        sent.limit_to_stored(400, "refused");
        assert_eq!(sent, all, "extra stored messages may come from another producer");
        sent.limit_to_stored(96, "refused");
        assert_eq!((sent.messages, sent.bytes, sent.requests, sent.errors["refused"]), (96, 960, 3, 7));
        sent.limit_to_stored(0, "refused");
        assert_eq!((sent.messages, sent.requests, sent.failed_requests()), (0, 0, 10));
    }

    #[test]
    fn recent_in_flight_requests_do_not_change_the_percentiles() {
        let mut run = interval(std::iter::repeat_n(1_000, 1_000), &[]);
        let before = run.percentiles();
        (0..8).for_each(|age| run.record_in_flight(Duration::from_micros(100 * age)));
        assert_eq!(
            run.finalize(CLOSED_LOOP, None),
            InFlightAtEnd { requests: 8, oldest_us: 700, suggests_stall: false }
        );
        assert_eq!(run.percentiles(), before);
    }

    #[test]
    fn all_overdue_requests_are_counted_although_their_ages_are_sampled() {
        let mut run = IntervalStats::new();
        run.finalize(OPEN_LOOP, Some(Overdue { requests: 123_456_789, oldest_age: Duration::from_secs(4) }));
        assert_eq!(run.latency.len(), 123_456_789);
        assert!((1_990_000..2_010_000).contains(&run.percentiles().unwrap().p50_us));
    }
}
