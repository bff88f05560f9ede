//! Latency of admin requests that create or update a topic or group (Java: `AdminBrokerProcessor.updateAndCreateTopic`
//! and similar methods). Does no I/O.
//!
//! The time runs from request to response and includes saving the topic or group table to disk. As in Java, automatic
//! creation by a producer or consumer is not counted.

use std::collections::BTreeMap;

use mqcontainer_observe::histogram::Histogram;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::Moment;

use crate::basics::request::RequestId;

/// Upper bounds of the histogram buckets in milliseconds. One more bucket takes larger values (Java:
/// `BrokerMetricsManager`).
pub const CREATION_MILLIS_BOUNDS: [u64; 5] = [10, 100, 1_000, 3_000, 5_000];

/// The kind of object that a request creates or updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CreationKind {
    /// One topic (request code 17) or a list of topics (18).
    Topic {
        /// Whether the request names a system topic, which is rejected. Always false for a list, as in Java.
        is_system: bool,
    },
    /// One group (request code 200) or a list of groups (225).
    Group,
}

/// Latency histogram of one kind of request, in milliseconds.
pub type CreationHistogram = Histogram<{ CREATION_MILLIS_BOUNDS.len() + 1 }>;

/// Latency histograms of all kinds of creation requests, and the requests in flight.
#[derive(Debug, Default)]
pub(crate) struct CreationLatency {
    /// Kind and start time of each request that has no response yet. Bounded by the number of requests in flight.
    in_flight: BTreeMap<RequestId, (CreationKind, Moment)>,
    /// Keyed by the kind of request and by whether it succeeded.
    histograms: BTreeMap<(CreationKind, bool), CreationHistogram>,
}

impl CreationLatency {
    /// Starts timing a request.
    pub(crate) fn on_request(&mut self, now: Moment, request_id: RequestId, kind: CreationKind) {
        self.in_flight.insert(request_id, (kind, now));
    }

    /// Records the latency of each timed request that has a response in `responses`.
    pub(crate) fn on_responses<'a>(
        &mut self,
        now: Moment,
        responses: impl Iterator<Item = (&'a RequestId, &'a Command)>,
    ) {
        if self.in_flight.is_empty() {
            return;
        }
        for (request_id, response) in responses {
            if let Some((kind, started_at)) = self.in_flight.remove(request_id) {
                let histogram = self.histograms.entry((kind, response.code == response::SUCCESS)).or_default();
                histogram.record(&CREATION_MILLIS_BOUNDS, now.since(started_at).max(0).unsigned_abs());
            }
        }
    }

    /// Returns each histogram with its kind of request and whether those requests succeeded.
    pub(crate) fn histograms(&self) -> impl Iterator<Item = (CreationKind, bool, CreationHistogram)> {
        self.histograms.iter().map(|((kind, succeeded), histogram)| (*kind, *succeeded, *histogram))
    }
}
