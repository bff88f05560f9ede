//! Chart of CPU, p99 latency and memory over increasing loads and broker counts, with one line per deployment (a way of
//! distributing brokers over processes).

use super::brokers::DeploymentKind;
use super::results::{BenchMetric, ColocatedReport, Scenario};
use crate::bench::chart::{BLUE, Chart, GREY, LegendEntry, LinePanel, ORANGE};

/// Renders the chart. The first panels vary the number of brokers, and the last vary the load.
pub(super) fn svg(report: &ColocatedReport) -> String {
    let kinds = report.deployment_kinds();
    let counts = report.broker_counts();
    let loads = report.scenarios(|scenario| matches!(scenario, Scenario::Rate(_) | Scenario::Saturated));
    let neighbours =
        report.scenarios(|scenario| matches!(scenario, Scenario::IdleNeighbour | Scenario::NoisyNeighbour));
    let panel = |scenarios: &[Scenario], metric, title: &str, unit| {
        let line = |kind| scenarios.iter().map(|scenario| report.spread(kind, *scenario, metric)).collect();
        LinePanel {
            title: title.to_owned(),
            unit,
            is_count: metric == BenchMetric::BrokersDown,
            x_labels: scenarios.iter().copied().map(x_label).collect(),
            lines: kinds.iter().copied().map(line).collect(),
        }
    };
    let cpu_usage = if report.is_replicated() {
        panel(&counts, BenchMetric::IdleCorePercent, "idle CPU by number of brokers", "% of a core")
    } else {
        panel(&counts, BenchMetric::Cores, "CPU by number of brokers", "cores")
    };
    let crash = [Scenario::ProcessKill];
    let mut panels = if report.file.is_some() {
        // A file has only one number of brokers, which gives no curve.
        vec![
            panel(&loads, BenchMetric::MemoryMib, "memory by messages/s", "MiB"),
            panel(&crash, BenchMetric::BrokersDown, "a crash", "brokers that stop"),
            panel(&crash, BenchMetric::DowntimeSeconds, "downtime", "s after a crash"),
        ]
    } else {
        vec![
            panel(&counts, BenchMetric::CpuUsPerMessage, "CPU per message by number of brokers", "µs"),
            panel(&counts, BenchMetric::P99Ms, "p99 by number of brokers", "ms"),
            panel(&counts, BenchMetric::MemoryMib, "memory by number of brokers", "MiB"),
            cpu_usage,
            panel(&counts, BenchMetric::BrokersDown, "a crash by number of brokers", "brokers that stop"),
            panel(&counts, BenchMetric::DowntimeSeconds, "downtime by number of brokers", "s after a crash"),
        ]
    };
    panels.push(panel(&loads, BenchMetric::CpuUsPerMessage, "CPU per message by messages/s", "µs"));
    panels.push(panel(&loads, BenchMetric::P99Ms, "p99 by messages/s", "ms"));
    if !neighbours.is_empty() {
        panels.push(panel(&neighbours, BenchMetric::P99Ms, "p99 beside a saturated broker", "ms"));
    }
    let legend_entry = |kind: &DeploymentKind| LegendEntry {
        name: kind.name().to_owned(),
        colour: match kind {
            DeploymentKind::OneProcess => BLUE,
            DeploymentKind::ProcessPerBroker => ORANGE,
            DeploymentKind::JavaContainer => GREY,
        },
    };
    let machine = &report.machine;
    let debug = if report.is_debug_build { "debug build, " } else { "" };
    let flush = if report.is_durable { "SYNC_FLUSH, " } else { "" };
    let warning = if report.disturbances.is_empty() { "" } else { " (other programs may have distorted the results)" };
    let chart = Chart {
        title: format!("One process or a process each? Less is better{warning}"),
        legend: kinds.iter().map(legend_entry).collect(),
        panels,
        source: format!(
            "Medians and ranges of the rounds; {debug}{flush}{}, {} cores, revision {}, {}",
            machine.cpu, machine.cores, report.revision, report.date
        ),
    };
    chart.svg()
}

fn x_label(scenario: Scenario) -> String {
    match scenario {
        Scenario::Rate(number) | Scenario::BrokerCount(number) => number.to_string(),
        Scenario::Saturated => "full".to_owned(),
        Scenario::IdleNeighbour => "alone".to_owned(),
        Scenario::NoisyNeighbour => "beside".to_owned(),
        Scenario::ProcessKill => "kill -9".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::{report, samples};
    use super::*;

    #[test]
    fn each_deployment_has_its_curve() {
        let rates = [(Scenario::Rate(500), [1.0, 2.0, 3.0]), (Scenario::Saturated, [4.0, 5.0, 6.0])];
        let samples_of = |kind| {
            rates.iter().flat_map(move |(scenario, values)| samples(kind, *scenario, BenchMetric::P99Ms, values))
        };
        let svg = svg(&report(
            samples_of(DeploymentKind::OneProcess).chain(samples_of(DeploymentKind::ProcessPerBroker)).collect(),
        ));
        assert_eq!(svg.matches("<circle ").count(), 4, "two deployments must have two points each: {svg}");
        assert_eq!(svg.matches(">500</text>").count(), 2, "the label appears in both load panels");
        assert!(svg.contains("one process") && svg.ends_with("</svg>\n"));
    }

    #[test]
    fn brokers_are_counted_in_whole_numbers() {
        let crash = samples(DeploymentKind::OneProcess, Scenario::BrokerCount(8), BenchMetric::BrokersDown, &[8.0]);
        let svg = svg(&report(crash));
        let panel = svg.split("brokers that stop").nth(1).unwrap().split("<polyline").next().unwrap();
        let ticks = panel.lines().filter(|line| line.contains(r#"text-anchor="end""#));
        let ticks: Vec<&str> = ticks.filter_map(|line| line.split(['>', '<']).nth(2)).collect();
        assert_eq!(ticks, ["0", "3", "6", "9", "12"]);
    }

    #[test]
    fn the_chart_repeats_the_warning_of_the_text() {
        let mut report = report(Vec::new());
        assert!(!svg(&report).contains("distorted"));
        report.disturbances.push("other programs".into());
        assert!(svg(&report).contains("distorted"));
    }
}
