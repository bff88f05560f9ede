//! Reader for the results of `cargo bench --bench scale` that a goal depends on.

use std::fs;
use std::path::Path;

use serde::Deserialize;

/// The required fields of docs/benchmarks/bench/scale.json.
#[derive(Debug, Deserialize)]
struct Report {
    quick: bool,
    topics: u32,
    queues: u32,
    figures: Vec<MetricMedian>,
}

/// Median of one metric. Its name ends with the topic count, as in "topics: CPU of async sends, 10000".
#[derive(Debug, Deserialize)]
struct MetricMedian {
    name: String,
    median: f64,
}

/// Returns the CPU time per send with 10,000 topics of 4 queues as a multiple of that with one topic, for the worst
/// send mode. Returns `None` if that was not measured.
pub fn multiple_of_one_topic(out: &Path) -> Option<f64> {
    let text = fs::read(out.join("bench/scale.json")).ok()?;
    let report: Report = serde_json::from_slice(&text).ok()?;
    if report.quick || report.topics < 10_000 || report.queues < 4 {
        return None;
    }
    let multiple = |one: &MetricMedian| {
        let load = one.name.strip_suffix(", 1").filter(|name| name.starts_with("topics: CPU of "))?;
        let many = format!("{load}, {}", report.topics);
        Some(report.figures.iter().find(|metric| metric.name == many)?.median / one.median)
    };
    report.figures.iter().filter_map(multiple).reduce(f64::max)
}
