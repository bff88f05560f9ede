//! What a broker tells other members of its timers: 60, 61 (Java: `AdminBrokerProcessor.getTimerCheckPoint`).

pub(crate) mod dequeue;
pub mod recall;

use crate::broker::engine::context::Turn;
use crate::broker::engine::request::{ok, ok_json};
use crate::broker::metadata::Catalogue;
use crate::protocol::body::data_version::DataVersion;
use crate::protocol::body::timer::{TimerCheckpoint, TimerCount, TimerMetrics};
use crate::protocol::command::Command;

/// Lower than any version of a broker that has timer messages: its state version is 0, or more with a controller.
const UNVERSIONED: DataVersion = DataVersion { counter: 0, state_version: -1, timestamp: 0 };

/// GET_TIMER_CHECK_POINT.
///
/// A Java master that is back asks every member and does not take part before each has answered with success, also one without a wheel.
/// It must not take the checkpoint of such a one over, because its own log may hold timers that nobody has delivered since.
pub(crate) fn checkpoint(turn: &Turn) -> Command {
    let without_wheel =
        || TimerCheckpoint { last_read: turn.time.wall, version: UNVERSIONED, ..TimerCheckpoint::default() }.encode();
    Command {
        body: turn.view.timer_metrics().map_or_else(without_wheel, |wheel| wheel.checkpoint.clone()).into(),
        ..ok()
    }
}

/// GET_TIMER_METRICS: what a Java slave copies.
pub(crate) fn metrics(catalogue: &Catalogue, turn: &Turn) -> Command {
    let mut metrics = TimerMetrics { data_version: UNVERSIONED, ..TimerMetrics::default() };
    if let Some(wheel) = turn.view.timer_metrics() {
        metrics.data_version = DataVersion::new(wheel.sampled_at.wall);
        for (topic, timers) in wheel.for_topics(catalogue.topics.names()) {
            metrics
                .timing_count
                .insert(topic.to_string(), TimerCount { count: timers.waiting, time_stamp: wheel.sampled_at.wall.0 });
        }
    }
    ok_json(&metrics)
}
