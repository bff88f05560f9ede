//! Results of the DLedger benchmark: the samples of each round and their medians.

use serde::Serialize;

use crate::Arguments;
use crate::harness::deployment::{Idle, Layout};
use crate::harness::generator::Load;
use crate::harness::machine::{Machine, command};
use crate::harness::table::{FAILED, MetricSpec, Table};

/// Measurements of one deployment in one round.
#[derive(Clone, Debug, Serialize)]
pub struct Sample {
    #[serde(flatten)]
    pub layout: Layout,
    pub round: usize,
    /// One-minute load average before the run.
    pub load_average: f64,
    /// Seconds until all brokers were registered and, for a DLedger group, a leader was among them.
    pub ready_s: f64,
    /// Resource use without clients.
    pub idle: Idle,
    /// Memory use after all loads have run.
    pub memory_after_mib: f64,
    /// Results of the load at a fixed rate. The rate itself is `Report::rate`.
    pub rate: Load,
    /// Results of 16 producers that send synchronously, so each has one send in flight.
    pub sync: Load,
    /// Results of sending as fast as the brokers accept.
    pub saturated: Load,
}

/// Complete results of one benchmark run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    #[serde(flatten)]
    pub machine: Machine,
    pub command: String,
    pub rounds: usize,
    /// The measured duration of each load.
    pub seconds: f64,
    /// Messages per second of the fixed-rate load.
    pub rate: f64,
    #[serde(flatten)]
    pub table: Table<Layout>,
    pub samples: Vec<Sample>,
}

pub const THROUGHPUT: &str = "saturated: throughput";
pub const P99: &str = "fixed rate: p99";

/// Each metric's name, its unit, and how to read it from a sample.
const METRICS: [MetricSpec<Sample, f64>; 20] = [
    (THROUGHPUT, "messages/s", |sample| sample.saturated.messages_per_s),
    ("saturated: server CPU", "us/message", |sample| sample.saturated.cpu_us_per_message),
    ("saturated: p50", "us", |sample| sample.saturated.p50_us),
    ("saturated: p99", "us", |sample| sample.saturated.p99_us),
    ("16 producers: throughput", "messages/s", |sample| sample.sync.messages_per_s),
    ("16 producers: server CPU", "us/message", |sample| sample.sync.cpu_us_per_message),
    ("16 producers: p50", "us", |sample| sample.sync.p50_us),
    ("16 producers: p99", "us", |sample| sample.sync.p99_us),
    ("fixed rate: server CPU", "us/message", |sample| sample.rate.cpu_us_per_message),
    ("fixed rate: p50", "us", |sample| sample.rate.p50_us),
    (P99, "us", |sample| sample.rate.p99_us),
    ("fixed rate: p99.9", "us", |sample| sample.rate.p99_9_us),
    ("idle: memory", "MiB", |sample| sample.idle.memory_mib),
    ("idle: CPU of a core", "%", |sample| sample.idle.cpu_percent),
    #[expect(clippy::cast_precision_loss, reason = "thread counts are small")]
    ("idle: threads", "", |sample| sample.idle.threads as f64),
    ("after load: memory", "MiB", |sample| sample.memory_after_mib),
    ("ready", "s", |sample| sample.ready_s),
    (FAILED, "", |sample| sample.rate.failed + sample.sync.failed + sample.saturated.failed),
    ("saturated: generator", "cores", |sample| sample.saturated.generator_cores),
    ("load average before", "", |sample| sample.load_average),
];

impl Report {
    pub fn new(arguments: &Arguments, layouts: &[Layout], samples: Vec<Sample>) -> Report {
        Report {
            machine: Machine::now(),
            command: command("dledger"),
            rounds: arguments.settings.rounds,
            seconds: arguments.settings.seconds,
            rate: arguments.rate,
            table: Table::new(layouts, &samples, |sample| sample.layout, &METRICS),
            samples,
        }
    }
}
