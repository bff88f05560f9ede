//! docs/benchmarks/replication.md, its picture and the raw figures.

use std::fmt::Write as _;
use std::path::Path;

use crate::harness::chart::{Chart, LESS_IS_BETTER, MORE_IS_BETTER, default_legend};
use crate::harness::deployment::Kind;
use crate::harness::output::publish;
use crate::results::{Report, THROUGHPUT};

/// Throughput of a SYNC_MASTER as a multiple of Java's.
const THROUGHPUT_GOAL: f64 = 5.0;

const INTRODUCTION: &str = "\
# What a copy costs and how late it is

Written by `cargo bench --bench replication`. [Raw figures](bench/replication.json): every run.

A master and its slave (inSyncReplicas = 2, ASYNC_FLUSH, all else Java's defaults) in one container and in a container each, ours
and Java 5.5.0's (jars of Maven Central, default options of the virtual machine), one after the other in each round, under 1 KiB sends of
`mqcontainer bench` over 16 connections on the same machine. Figures are medians of the rounds. CPU and memory are those of master
and slave together, from /proc.

- *saturated*, *16 producers*: a SYNC_MASTER, which answers a send when the slave has it; 1,024 in flight, and one on each connection.
- *on both*: from when a send was due, at a fixed rate in an open loop, to the SYNC_MASTER's answer. The slave has a message
  before that answer, so its lag is no longer than this: a bound at each percentile that needs no probe inside a server.
- *on the master*: the same sends to an ASYNC_MASTER, which answers without waiting for its slave. The *difference* of the two is what the
  copy, its report and waiting for it add; as a difference of percentiles it is a measure, not a percentile itself.
";

/// Figures in the picture.
const PANELS: [(&str, &str); 9] = [
    (THROUGHPUT, MORE_IS_BETTER),
    ("saturated: server CPU", LESS_IS_BETTER),
    ("16 producers: throughput", MORE_IS_BETTER),
    ("16 producers: server CPU", LESS_IS_BETTER),
    ("16 producers: p99", LESS_IS_BETTER),
    ("on both: p99", LESS_IS_BETTER),
    ("difference: p99", LESS_IS_BETTER),
    ("fixed rate, ASYNC_MASTER: server CPU", LESS_IS_BETTER),
    ("after load: memory (RSS)", LESS_IS_BETTER),
];

/// The page.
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
        let status = if ratio >= THROUGHPUT_GOAL { "reached" } else { "missed" };
        let (native, java) = (native.name(), java.name());
        let _ = writeln!(
            document,
            "\nThroughput of a saturated SYNC_MASTER, {native} against {java}: {ratio:.2} times (goal: at least {THROUGHPUT_GOAL}), {status}."
        );
    }
    document + "\n![Replication](bench/replication.svg)\n"
}

/// What is compared with what.
const PAIRS: [(Kind, Kind); 2] = [(Kind::OneContainer, Kind::JavaContainer), (Kind::Processes, Kind::JavaContainers)];

/// Page, picture and raw figures.
pub fn write(report: &Report, out: &Path) {
    publish(out, "replication.md", &render(report));
    publish(out, "bench/replication.json", &(serde_json::to_string_pretty(report).unwrap() + "\n"));
    publish(out, "bench/replication.svg", &chart(report).svg());
}

fn chart(report: &Report) -> Chart {
    Chart {
        title: format!("A master and its slave, 1 KiB sends, fixed rate {}/s", report.rate),
        legend: default_legend(report.table.deployments.iter().map(|kind| kind.name())),
        panels: report.table.panels(&PANELS),
        source: report.machine.line(),
    }
}
