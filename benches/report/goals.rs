//! Performance goals, each with its bound and measured value.

use std::path::Path;

use crate::harness::deployment::Kind;
use crate::results::Results;
use crate::rows::HeavyLoad;
use crate::scale;

pub struct Goal {
    pub text: String,
    /// Unit of the bound and the measured value; empty if there is none.
    pub unit: &'static str,
    pub bound: Bound,
    /// `None` if a required scenario was not measured.
    pub measured: Option<f64>,
    /// The baseline server's value, for goals relative to Java. If it misses the bound too, no server can reach the
    /// goal on this machine.
    pub baseline: Option<f64>,
}

/// Upper or lower limit that a measurement must satisfy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

impl Bound {
    fn holds(self, value: f64) -> bool {
        match self {
            AtMost(bound) => value <= bound,
            AtLeast(bound) => value >= bound,
        }
    }
}

use Bound::{AtLeast, AtMost};
use Kind::{Floor, JavaContainer, OneContainer, Processes};

impl Goal {
    fn new(text: &str, unit: &'static str, bound: Bound, measured: Option<f64>) -> Goal {
        Goal { text: text.to_owned(), unit, bound, measured, baseline: None }
    }

    /// Creates a goal that limits a metric to a fraction of Java's value.
    fn relative_to_java(results: &Results, text: &str, bound: f64, (row, metric): (&str, &str)) -> Goal {
        let share = |kind| results.ratio(row, metric, kind, JavaContainer);
        let text = format!("{text}: share of Java's");
        Goal { baseline: share(Floor), ..Goal::new(&text, "", AtMost(bound), share(OneContainer)) }
    }

    pub fn is_reached(&self) -> Option<bool> {
        self.measured.map(|measured| self.bound.holds(measured))
    }

    /// Returns whether the baseline server misses this goal.
    pub fn is_missed_by_baseline(&self) -> bool {
        self.baseline.is_some_and(|baseline| !self.bound.holds(baseline))
    }

    /// Returns the measured value divided by the bound.
    pub fn ratio(&self) -> Option<f64> {
        let (AtMost(bound) | AtLeast(bound)) = self.bound;
        self.measured.map(|measured| measured / bound)
    }
}

/// Returns all goals in report order.
pub fn all(results: &Results, out: &Path) -> Vec<Goal> {
    let topics = Goal::new(
        "10,000 topics x 4 queues: server CPU of a send, multiple of one topic's ([scale.json](bench/scale.json))",
        "",
        AtMost(1.1),
        scale::multiple_of_one_topic(out),
    );
    [
        against_java(results),
        against_baseline(results),
        latencies(results),
        idle(results),
        colocation(results),
        isolation(results),
        vec![topics],
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn against_java(results: &Results) -> Vec<Goal> {
    [
        ("server CPU of a synchronous 1 KiB send, 16 producers", 1.0 / 8.0, "send/async-flush/sync/1KiB/x16"),
        ("server CPU of an asynchronous 1 KiB send", 1.0 / 10.0, "send/async-flush/async/1KiB/x16"),
        ("server CPU of a consumed 1 KiB message", 1.0 / 4.0, "catch-up/1KiB"),
    ]
    .map(|(text, bound, row)| Goal::relative_to_java(results, text, bound, (row, "cpu_us")))
    .into()
}

fn against_baseline(results: &Results) -> Vec<Goal> {
    let throughput = |row: &str| results.ratio(row, "per_s", OneContainer, Floor);
    let saturated = |flush: &str| throughput(&format!("send/{flush}/async/1KiB/x16"));
    vec![
        Goal::new(
            "saturated throughput, ASYNC_FLUSH: share of the floor's",
            "",
            AtLeast(0.6),
            saturated("async-flush"),
        ),
        Goal::new("saturated throughput, SYNC_FLUSH: share of the floor's", "", AtLeast(0.8), saturated("sync-flush")),
    ]
}

/// Returns the latency goals. They are meaningful only at rates that Java sustains, so other rates get a note.
fn latencies(results: &Results) -> Vec<Goal> {
    const RATES: [(&str, f64); 4] =
        [("async-flush", 2_000.0), ("async-flush", 10_000.0), ("sync-flush", 500.0), ("sync-flush", 2_000.0)];
    let goals = |(flush, rate): (&str, f64)| {
        let row = format!("rate/{flush}/{rate}");
        let sustained = results.median(&row, JavaContainer, "per_s").is_none_or(|per_s| per_s >= 0.98 * rate);
        let goal = |name: &str, metric: &str, bound| {
            let note = if sustained { "" } else { " (which Java did not sustain)" };
            let text = format!("{name} at {rate} messages/s, {flush}{note}");
            Goal::relative_to_java(results, &text, bound, (&row, metric))
        };
        [goal("p99", "p99_us", 1.0 / 4.0), goal("p99.9", "p99_9_us", 1.0 / 8.0)]
    };
    RATES.into_iter().flat_map(goals).collect()
}

fn idle(results: &Results) -> Vec<Goal> {
    let eight = |metric| results.median("brokers/8", OneContainer, metric);
    vec![
        Goal::new("8 idle brokers: memory", "MiB", AtMost(64.0), eight("idle_memory_mib")),
        Goal::new("8 idle brokers: threads", "", AtMost(32.0), eight("idle_threads")),
        Goal::new("8 idle brokers: CPU of a core", "%", AtMost(2.0), eight("idle_cpu_percent")),
        Goal::new("8 brokers: ready", "s", AtMost(1.0), eight("ready_s")),
        Goal::new("8 brokers: stopped", "s", AtMost(2.0), eight("stop_s")),
    ]
}

/// Returns the goals that compare one container with one process per broker. The worse result of 4 and 8 brokers
/// counts.
fn colocation(results: &Results) -> Vec<Goal> {
    let ratios = |metric: &str| -> Vec<f64> {
        let rows = ["brokers/4", "brokers/8"].into_iter();
        rows.filter_map(|row| results.ratio(row, metric, OneContainer, Processes)).collect()
    };
    let at_most = |label: &str, metric: &str| {
        let text = format!("co-located, {label}: share of a process each");
        Goal::new(&text, "", AtMost(1.0), ratios(metric).into_iter().reduce(f64::max))
    };
    let at_least = |label: &str, metric: &str| {
        let text = format!("co-located, {label}: share of a process each");
        Goal::new(&text, "", AtLeast(1.0), ratios(metric).into_iter().reduce(f64::min))
    };
    let loads = [("sync", "synchronous"), ("async", "saturated"), ("synced", "SYNC_FLUSH")];
    let load_goals = loads.into_iter().flat_map(|(prefix, load)| {
        [
            at_most(&format!("{load}: server CPU"), &format!("{prefix}_cpu_us")),
            at_least(&format!("{load}: messages/s"), &format!("{prefix}_per_s")),
            at_most(&format!("{load}: p99"), &format!("{prefix}_p99_us")),
        ]
    });
    load_goals
        .chain([at_most("500 messages/s for each: p99", "rated_p99_us")])
        .chain([
            at_most("SYNC_FLUSH: syncs of a message", "syncs_per_1000"),
            at_most("memory after load", "loaded_memory_mib"),
        ])
        .collect()
}

fn isolation(results: &Results) -> Vec<Goal> {
    let goal = |heavy_load: HeavyLoad| {
        let text =
            format!("neighbour's p99 while a broker is saturated by {}: multiple of its p99 alone", heavy_load.name());
        Goal::new(&text, "", AtMost(3.0), neighbour_p99_ratio(results, heavy_load, OneContainer))
    };
    HeavyLoad::ALL.map(goal).into()
}

/// Returns the light load's p99 next to a saturated broker, divided by its p99 alone.
pub fn neighbour_p99_ratio(results: &Results, heavy_load: HeavyLoad, kind: Kind) -> Option<f64> {
    let median_of = |metric| results.median(heavy_load.row(), kind, metric);
    Some(median_of("beside_p99_us")? / median_of("alone_p99_us")?)
}
