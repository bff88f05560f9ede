//! How long administrators waited for a topic or a group: from their request to its answer, the write of the file included
//! (Java: `AdminBrokerProcessor.updateAndCreateTopic` and its like). What a producer or consumer makes by using it does not
//! count, as in Java. Pure.

use std::collections::BTreeMap;

use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::protocol::ids::Moment;

use crate::broker::engine::request::RequestId;

/// Upper bounds of the buckets in milliseconds; a last bucket is above them (Java: `BrokerMetricsManager`).
pub const CREATION_MILLIS_BOUNDS: [u64; 5] = [10, 100, 1_000, 3_000, 5_000];

/// What was to be made or changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CreationKind {
    /// One topic (17) or a list of them (18).
    Topic {
        /// Whether it is one of the system's, which is refused; never for a list, as in Java.
        is_system: bool,
    },
    /// One group (200) or a list of them (225).
    Group,
}

/// How long requests of one kind took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CreationHistogram {
    /// Requests in each bucket of [`CREATION_MILLIS_BOUNDS`] and above, not cumulated.
    pub buckets: [u64; CREATION_MILLIS_BOUNDS.len() + 1],
    /// Sum in milliseconds.
    pub sum_millis: u64,
}

impl CreationHistogram {
    fn add(&mut self, millis: u64) {
        self.buckets[CREATION_MILLIS_BOUNDS.partition_point(|bound| *bound < millis)] += 1;
        self.sum_millis += millis;
    }
}

/// The times of all of them, and who still waits.
#[derive(Debug, Default)]
pub struct CreationLatency {
    /// No more than requests in flight.
    on_request: BTreeMap<RequestId, (CreationKind, Moment)>,
    times: BTreeMap<(CreationKind, bool), CreationHistogram>,
}

impl CreationLatency {
    /// A request came.
    pub fn on_request(&mut self, now: Moment, to: RequestId, creation: CreationKind) {
        self.on_request.insert(to, (creation, now));
    }

    /// Looks for answers to those requests.
    pub fn on_responses<'a>(&mut self, now: Moment, responses: impl Iterator<Item = (&'a RequestId, &'a Command)>) {
        if self.on_request.is_empty() {
            return;
        }
        for (to, response) in responses {
            if let Some((creation, started_at)) = self.on_request.remove(to) {
                let times = self.times.entry((creation, response.code == response::SUCCESS)).or_default();
                times.add(now.since(started_at).max(0).unsigned_abs());
            }
        }
    }

    /// The times so far: what, whether it succeeded, how long.
    pub fn times(&self) -> impl Iterator<Item = (CreationKind, bool, CreationHistogram)> {
        self.times.iter().map(|((creation, succeeded), times)| (*creation, *succeeded, *times))
    }
}
