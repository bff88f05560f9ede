//! Output of the DLedger benchmark: docs/benchmarks/dledger.md, its chart and the raw results.

use std::fmt::Write as _;
use std::path::Path;

use crate::harness::chart::{Chart, LESS_IS_BETTER, MORE_IS_BETTER};
use crate::harness::deployment::Layout;
use crate::harness::output::publish;
use crate::results::{P99, Report, THROUGHPUT};
use crate::{
    DLEDGER_ONE_PROCESS, DLEDGER_SEPARATE_PROCESSES, JAVA_DLEDGER, MASTER_SLAVE_ONE_PROCESS,
    MASTER_SLAVE_SEPARATE_PROCESSES,
};

const INTRODUCTION: &str = "# DLedger performance

Written by `cargo bench --bench dledger`. The [raw results](bench/dledger.json) contain every run.

Each round measures a DLedger group of three members, a SYNC_MASTER with two slaves (inSyncReplicas = 2), and Java
5.5.0's DLedger group of three in its BrokerContainer. `mqcontainer bench` sends 1 KiB messages over 16 connections from
the same machine. Every deployment writes three replicas and acknowledges a send once two brokers have it. All use
ASYNC_FLUSH and otherwise Java's defaults. Java runs the jars from Maven Central with default JVM options and is warmed
up with a million messages. Results are medians of the rounds. CPU and memory are totals of the three brokers, from
/proc.

- *saturated*: 1,024 sends in flight; *16 producers*: one in flight on each connection.
- *fixed rate*: an open loop at a rate that Java sustains. Latency runs from when a send was due to its response.
- *ready*: time from the start of the first process until all three are registered, including the leader or master.
";

/// Metrics shown in the chart.
const PANELS: [(&str, &str); 9] = [
    (THROUGHPUT, MORE_IS_BETTER),
    ("saturated: server CPU", LESS_IS_BETTER),
    ("saturated: p99", LESS_IS_BETTER),
    ("16 producers: throughput", MORE_IS_BETTER),
    ("16 producers: server CPU", LESS_IS_BETTER),
    ("16 producers: p99", LESS_IS_BETTER),
    (P99, LESS_IS_BETTER),
    ("idle: memory (RSS)", LESS_IS_BETTER),
    ("ready", LESS_IS_BETTER),
];

/// Target for one metric of a DLedger group, as a multiple of the same metric of another deployment.
struct Goal {
    metric: &'static str,
    group: Layout,
    other: Layout,
    bound: Bound,
}

enum Bound {
    AtLeast(f64),
    Below(f64),
}

const GOALS: [Goal; 6] = [
    Goal { metric: THROUGHPUT, group: DLEDGER_ONE_PROCESS, other: JAVA_DLEDGER, bound: Bound::AtLeast(5.0) },
    Goal { metric: THROUGHPUT, group: DLEDGER_SEPARATE_PROCESSES, other: JAVA_DLEDGER, bound: Bound::AtLeast(5.0) },
    Goal {
        metric: THROUGHPUT,
        group: DLEDGER_ONE_PROCESS,
        other: MASTER_SLAVE_ONE_PROCESS,
        bound: Bound::AtLeast(0.7),
    },
    Goal {
        metric: THROUGHPUT,
        group: DLEDGER_SEPARATE_PROCESSES,
        other: MASTER_SLAVE_SEPARATE_PROCESSES,
        bound: Bound::AtLeast(0.7),
    },
    Goal { metric: P99, group: DLEDGER_ONE_PROCESS, other: JAVA_DLEDGER, bound: Bound::Below(0.25) },
    Goal { metric: P99, group: DLEDGER_SEPARATE_PROCESSES, other: JAVA_DLEDGER, bound: Bound::Below(0.25) },
];

impl Goal {
    /// Returns this goal's row in the goals table, or `None` if it was not measured.
    fn row(&self, report: &Report) -> Option<String> {
        let ratio = report.table.ratio(self.metric, self.group, self.other)?;
        let (goal, is_reached) = match self.bound {
            Bound::AtLeast(min) => (format!("at least {min}"), ratio >= min),
            Bound::Below(limit) => (format!("below {limit}"), ratio < limit),
        };
        let status = if is_reached { "reached" } else { "missed" };
        let (group, other) = (self.group.name(), self.other.name());
        Some(format!("| {} | {group} | {other} | {ratio:.2} | {goal} | {status} |", self.metric))
    }
}

/// Renders the report as Markdown.
pub fn render(report: &Report) -> String {
    let machine = report.machine.line();
    let Report { rounds, seconds, rate, .. } = report;
    let mut document =
        format!("{INTRODUCTION}\n{machine}; rounds: {rounds} of {seconds} s, {rate} messages/s at the fixed rate.\n\n");
    document += &report.table.markdown(Layout::name, None);
    document +=
        "\n## Goals\n\n| metric | deployment | as a multiple of | measured | goal | |\n|---|---|---|---|---|---|\n";
    for row in GOALS.iter().filter_map(|goal| goal.row(report)) {
        let _ = writeln!(document, "{row}");
    }
    document + "\n![DLedger](bench/dledger.svg)\n"
}

/// Writes the Markdown report, the chart and the raw results.
pub fn write(report: &Report, out: &Path) {
    publish(out, "dledger.md", &render(report));
    publish(out, "bench/dledger.json", &(serde_json::to_string_pretty(report).unwrap() + "\n"));
    publish(out, "bench/dledger.svg", &chart(report).svg());
}

fn chart(report: &Report) -> Chart {
    Chart {
        title: format!("Three copies, two acknowledge: 1 KiB sends, fixed rate {}/s", report.rate),
        legend: report.table.deployments.iter().map(|layout| layout.legend_entry()).collect(),
        panels: report.table.panels(&PANELS),
        source: report.machine.line(),
    }
}
