//! Request latencies of one broker, from arrival to response (Java: `rocketmq_rpc_latency`).

use std::collections::BTreeMap;
use std::time::Duration;

use mqcontainer_observe::histogram::{AtomicHistogram, Histogram};
use mqcontainer_protocol::codes::{self, response};
use mqcontainer_protocol::requests::{Permission, Port, Requirement};
use mqcontainer_remoting::RequestOutcome;
use parking_lot::RwLock;

/// Upper bounds of the buckets in microseconds: Java's bounds, plus more in the range of typical send latencies. A
/// final bucket counts longer requests.
pub const LATENCY_BOUNDS_MICROS: [u64; 15] = [
    250, 500, 1_000, 3_000, 5_000, 7_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000, 2_000_000,
    3_000_000,
];

/// Maps response codes to the reason label of a rejected send; any other code maps to [`OTHER_REJECTION_REASON`]. A
/// send that was stored but not flushed or replicated in time does not count as rejected.
const REJECTION_REASONS: [(&str, &[i32]); 5] = [
    ("busy", &[response::SYSTEM_BUSY]),
    ("not_available", &[response::SERVICE_NOT_AVAILABLE]),
    ("not_permitted", &[response::NO_PERMISSION]),
    ("illegal", &[response::MESSAGE_ILLEGAL, response::INVALID_PARAMETER]),
    ("no_topic", &[response::TOPIC_NOT_EXIST]),
];
const OTHER_REJECTION_REASON: &str = "failed";
/// The response codes of a send whose message was stored.
const STORED_CODES: [i32; 4] =
    [response::SUCCESS, response::FLUSH_DISK_TIMEOUT, response::SLAVE_NOT_AVAILABLE, response::FLUSH_SLAVE_TIMEOUT];

/// Placeholder for any request or response code that Java does not define.
const UNKNOWN_CODE: i32 = -1;

/// The key of a latency histogram. All codes that Java does not define share one value, so a peer cannot create an
/// unbounded number of histograms by sending arbitrary codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RpcLabels {
    /// The request code, or -1 if Java does not define it.
    pub request: i32,
    /// The response code, or -1 if Java does not define it.
    pub response: i32,
    /// The outcome of the request.
    pub result: RpcResult,
    /// Whether the request was suspended to wait for a message.
    pub long_polling: bool,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RpcResult {
    /// The request got a response, with any code.
    Success,
    /// The request was one-way and needed no response.
    Oneway,
    /// The handler dropped the request without responding.
    Failed,
}

impl RpcResult {
    /// Returns Java's value for the `result` label (`RemotingMetricsConstant`).
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            RpcResult::Success => "success",
            RpcResult::Oneway => "oneway",
            RpcResult::Failed => "process_request_failed",
        }
    }
}

impl RpcLabels {
    pub(super) fn new(request: i32, outcome: RequestOutcome) -> RpcLabels {
        RpcLabels {
            request: codes::request_name(request).map_or(UNKNOWN_CODE, |_| request),
            response: codes::response_name(outcome.response).map_or(UNKNOWN_CODE, |_| outcome.response),
            result: match outcome {
                // `given_up` means that the handler dropped the request without responding.
                RequestOutcome { given_up: true, .. } => RpcResult::Failed,
                RequestOutcome { oneway: true, .. } => RpcResult::Oneway,
                _ => RpcResult::Success,
            },
            long_polling: outcome.suspended,
        }
    }

    /// Returns whether the request is an admin query, or has a code that Java does not define.
    pub fn is_admin_query(&self) -> bool {
        let permission = Port::Broker.policy(self.request).map(|policy| policy.permission);
        self.request == UNKNOWN_CODE
            || matches!(permission, Some(Permission::Get | Permission::List | Permission::ClusterGet))
    }

    /// Returns the name of the request code, for the `request_code` label.
    #[must_use]
    pub fn request_name(&self) -> &'static str {
        codes::request_name(self.request).unwrap_or("UNKNOWN")
    }

    /// Returns the name of the response code, for the `response_code` label.
    #[must_use]
    pub fn response_name(&self) -> &'static str {
        codes::response_name(self.response).unwrap_or("UNKNOWN")
    }
}

const BUCKETS: usize = LATENCY_BOUNDS_MICROS.len() + 1;

/// The histograms of one broker. Recording takes a read lock and two atomic additions; a new kind of request takes the
/// write lock once.
#[derive(Debug, Default)]
pub struct Latencies {
    histograms: RwLock<BTreeMap<RpcLabels, AtomicHistogram<BUCKETS>>>,
}

impl Latencies {
    pub(super) fn record(&self, labels: RpcLabels, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        if let Some(histogram) = self.histograms.read().get(&labels) {
            return histogram.record(&LATENCY_BOUNDS_MICROS, micros);
        }
        self.histograms.write().entry(labels).or_default().record(&LATENCY_BOUNDS_MICROS, micros);
    }

    /// Returns the number of rejected sends by reason.
    #[must_use]
    pub fn refused_sends(&self) -> BTreeMap<&'static str, u64> {
        let mut refused: BTreeMap<_, _> = REJECTION_REASONS.into_iter().map(|(reason, _)| (reason, 0)).collect();
        refused.insert(OTHER_REJECTION_REASON, 0);
        for (labels, histogram) in self.all() {
            // Every request that needs a writable commit log counts as a send. This includes END_TRANSACTION,
            // RECALL_MESSAGE and RESUME_CHECK_HALF_MESSAGE.
            let is_send = Port::Broker.policy(labels.request).is_some_and(|policy| policy.needs == Requirement::Write);
            if is_send && !STORED_CODES.contains(&labels.response) {
                let reason = REJECTION_REASONS.into_iter().find(|(_, codes)| codes.contains(&labels.response));
                *refused.entry(reason.map_or(OTHER_REJECTION_REASON, |(reason, _)| reason)).or_default() +=
                    histogram.count();
            }
        }
        refused
    }

    /// Returns every histogram, in microseconds, with its key.
    #[must_use]
    pub fn all(&self) -> Vec<(RpcLabels, Histogram<BUCKETS>)> {
        let histograms = self.histograms.read();
        histograms.iter().map(|(labels, histogram)| (*labels, histogram.load())).collect()
    }
}

#[cfg(test)]
mod tests {
    //! The tests use RocketMQ's numeric codes. Requests 10, 310 and 320 are sends, 11 is a pull and 15 is an offset
    //! update. Responses are 0 (success), 1 (system error), 2 (busy), 3 (not supported), 10 (flush timeout), 13
    //! (illegal message), 14 (not available), 16 (no permission), 17 (no topic) and 19 (nothing found).

    use super::*;

    const SUCCEEDED: RequestOutcome = RequestOutcome { response: 0, oneway: false, given_up: false, suspended: false };

    /// Records one request and checks that exactly one histogram exists, with one sample in `bucket`. `expected` is its
    /// key: request name, response name, result label, and whether the request was a suspended long poll.
    fn check(code: i32, outcome: RequestOutcome, latency: Duration, expected: (&str, &str, &str, bool), bucket: usize) {
        let latencies = Latencies::default();
        latencies.record(RpcLabels::new(code, outcome), latency);
        let actual: Vec<_> = latencies
            .all()
            .into_iter()
            .map(|(labels, histogram)| {
                (
                    (labels.request_name(), labels.response_name(), labels.result.label(), labels.long_polling),
                    histogram.buckets,
                    histogram.sum,
                )
            })
            .collect();
        let mut counts = [0; LATENCY_BOUNDS_MICROS.len() + 1];
        counts[bucket] = 1;
        assert_eq!(actual, [(expected, counts, latency.as_micros() as u64)]);
    }

    #[test]
    fn latencies_are_keyed_by_request_code_response_code_and_result() {
        check(10, SUCCEEDED, Duration::from_micros(1_000), ("SEND_MESSAGE", "SUCCESS", "success", false), 2);
        check(10, SUCCEEDED, Duration::from_micros(1_001), ("SEND_MESSAGE", "SUCCESS", "success", false), 3);
        let oneway = RequestOutcome { oneway: true, ..SUCCEEDED };
        check(15, oneway, Duration::from_millis(50), ("UPDATE_CONSUMER_OFFSET", "SUCCESS", "oneway", false), 8);
        let dropped = RequestOutcome { response: 1, given_up: true, ..SUCCEEDED };
        let failed = ("SEND_MESSAGE", "SYSTEM_ERROR", "process_request_failed", false);
        check(10, dropped, Duration::from_secs(3), failed, 14);
        let long_poll = RequestOutcome { response: 19, suspended: true, ..SUCCEEDED };
        check(11, long_poll, Duration::from_secs(15), ("PULL_MESSAGE", "PULL_NOT_FOUND", "success", true), 15);
        check(
            -7,
            RequestOutcome { response: 3, ..SUCCEEDED },
            Duration::ZERO,
            ("UNKNOWN", "REQUEST_CODE_NOT_SUPPORTED", "success", false),
            0,
        );
    }

    #[test]
    fn refused_sends_are_counted_by_reason_and_every_reason_starts_at_0() {
        let latencies = Latencies::default();
        let by_reason = |counts: [u64; 6]| {
            let reasons = ["busy", "failed", "illegal", "no_topic", "not_available", "not_permitted"];
            reasons.into_iter().zip(counts).collect::<BTreeMap<_, _>>()
        };
        assert_eq!(latencies.refused_sends(), by_reason([0; 6]));
        for (code, response) in
            [(10, 2), (310, 2), (320, 13), (310, 1), (310, 14), (310, 16), (310, 17), (310, 0), (310, 10), (11, 2)]
        {
            latencies.record(RpcLabels::new(code, RequestOutcome { response, ..SUCCEEDED }), Duration::ZERO);
        }
        assert_eq!(latencies.refused_sends(), by_reason([2, 1, 1, 1, 1, 1]));
    }
}
