//! Output of the replication benchmark: the Markdown report, the chart and the raw results.

use std::fmt::Write as _;
use std::path::Path;

use crate::harness::chart::{Chart, LESS_IS_BETTER, MORE_IS_BETTER, default_legend};
use crate::harness::deployment::Kind;
use crate::harness::output::publish;
use crate::results::{Report, THROUGHPUT};

const INTRODUCTION: &str = "# Replication cost and lag

Output of `cargo bench --bench replication`. bench/replication.json contains every run.

Each round measures a master and its slave (inSyncReplicas = 2, ASYNC_FLUSH, otherwise Java's defaults), in one
container and in two, for mqcontainer and Java 5.5.0 (jars from Maven Central, default JVM options). `mqcontainer bench`
sends 1 KiB messages over 16 connections from the same machine. Results are medians of the rounds. CPU and memory are
totals of master and slave, from /proc.

- *saturated*, *16 producers*: a SYNC_MASTER, which responds once the slave has the message, with 1,024 sends in flight
  and with one per connection.
- *on both*: latency from when a send was due to the SYNC_MASTER's response, in an open loop at a fixed rate. The slave
  has the message before that response, so this bounds its lag at each percentile without instrumenting a server.
- *on the master*: the same sends to an ASYNC_MASTER, which does not wait for its slave.
";

/// The metrics shown in the chart, each with a note on whether more or less is better. "on both" is the latency of a
/// SYNC_MASTER at the fixed rate, and "on the master" is that of an ASYNC_MASTER.
const PANELS: [(&str, &str); 9] = [
    (THROUGHPUT, MORE_IS_BETTER),
    ("saturated: server CPU", LESS_IS_BETTER),
    ("16 producers: throughput", MORE_IS_BETTER),
    ("16 producers: server CPU", LESS_IS_BETTER),
    ("16 producers: p99", LESS_IS_BETTER),
    ("on both: p99", LESS_IS_BETTER),
    ("on the master: p99", LESS_IS_BETTER),
    ("fixed rate, ASYNC_MASTER: server CPU", LESS_IS_BETTER),
    ("after load: memory", LESS_IS_BETTER),
];

/// Renders the report as Markdown.
pub fn render(report: &Report) -> String {
    let mut document = format!(
        "{INTRODUCTION}\n{}; {} rounds of {} s, {} messages/s at the fixed rate.\n\n",
        report.machine.line(),
        report.rounds,
        report.seconds,
        report.rate
    );
    let ratio_columns = Some((Kind::OneContainer, Kind::Processes));
    document += &report.table.markdown(|kind| kind.name().to_owned(), ratio_columns);
    for (native, java) in PAIRS {
        let Some(ratio) = report.table.ratio(THROUGHPUT, native, java) else { continue };
        let (native, java) = (native.name(), java.name());
        let _ =
            writeln!(document, "\nThroughput of a saturated SYNC_MASTER, {native} against {java}: {ratio:.2} times.");
    }
    document
}

/// Each mqcontainer deployment and the Java deployment that it is compared with. In the first pair, master and slave
/// share one process. In the second pair, each has its own.
const PAIRS: [(Kind, Kind); 2] = [(Kind::OneContainer, Kind::JavaContainer), (Kind::Processes, Kind::JavaContainers)];

/// Writes the chart and the raw results.
pub fn write(report: &Report, out_dir: &Path) {
    publish(out_dir, "bench/replication.json", &(serde_json::to_string_pretty(report).unwrap() + "\n"));
    publish(out_dir, "bench/replication.svg", &chart(report).svg());
}

fn chart(report: &Report) -> Chart {
    Chart {
        title: format!("A master and its slave, 1 KiB sends, fixed rate {}/s", report.rate),
        legend: default_legend(report.table.deployments.iter().map(|kind| kind.name())),
        panels: report.table.panels(&PANELS),
        source: report.machine.line(),
    }
}
