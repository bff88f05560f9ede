//! Markdown report: the verdict and further conclusions, followed by every metric with its range.
//!
//! The report compares deployments (ways of distributing brokers over processes). A round measures each deployment once
//! in every scenario. The scenario `BrokerCount` tests whether a deployment can run ("host") a given number of brokers.
//! It can if each broker sustains `CAPACITY_RATE` messages per second with a p99 latency of at most
//! `CAPACITY_P99_MS_MAX`.

use std::fmt::Write as _;

use super::brokers::DeploymentKind;
use super::replication::Replication;
use super::results::{BenchMetric, CAPACITY_P99_MS_MAX, CAPACITY_RATE, Comparison, ROUNDS_MIN, Report, Scenario};
use super::verdict::{Answer, Question, Winner, curve, curve_questions, verdict};
use crate::bench::stats::{Spread, format_number};

/// Ends the report's file, beside which the chart and the samples are saved.
pub(super) const LINKS: &str = "\n## Chart\n\n![Co-located and separate brokers](colocated.svg)\n\nEvery sample is in the \
                                [raw results](colocated.json).\n";

const NOT_MEASURED: &str = "The run did not measure this.";

/// Renders the report as Markdown that is also readable in a terminal.
pub(super) fn render(report: &Report) -> String {
    let Report { command, brokers, rounds, duration_s, message_bytes, date, revision, machine, .. } = report;
    let mut text = format!(
        "# Co-located against separate brokers\n\nShould brokers share a process? Written by `{command}`; rounds: \
         {rounds}, seconds per load: {duration_s}, messages of {message_bytes} bytes.\n{}, {} cores, Linux {}, \
         revision {revision}, {date}.\n\n",
        machine.cpu, machine.cores, machine.kernel
    );
    text.extend(report.replication.map(describe_replication));
    text += if report.is_durable {
        "The brokers are durable: a send waits for an fsync (`SYNC_FLUSH`). All stores share one disk.\n\n"
    } else {
        "A send does not wait for an fsync. To measure brokers with `SYNC_FLUSH`, add `--durable`.\n\n"
    };
    if report.is_debug_build {
        text += "**Measured with a debug build, so the results say nothing about performance.**\n\n";
    }
    if !report.failures.is_empty() {
        text += "**The run is incomplete, for the reasons under \"What went wrong\".**\n\n";
    }
    if !report.disturbances.is_empty() {
        text += "**The results may be distorted. Repeat the run on an idle machine.**\n\n";
        let _ = write!(text, "- {}\n\n", report.disturbances.join("\n- "));
    }
    text += "## Verdict\n\n";
    text += &curve_summary(report);
    let _ = write!(text, "With {brokers} brokers:\n\n");
    text.extend(verdict(report).iter().map(verdict_line));
    text += "\n## Details\n\n";
    let answers = [
        ("At what load is one process better?", load_summary(report)),
        ("How many brokers can it host?", capacity_summary(report)),
        ("What does a busy neighbor cost?", neighbour_summary(report)),
        ("How long are brokers unavailable when a process dies?", crash_summary(report)),
    ];
    for (question, answer) in answers {
        let _ = writeln!(text, "- **{question}** {answer}");
    }
    text.push('\n');
    append_table(&mut text, report);
    if !report.failures.is_empty() {
        text += "\n## What went wrong\n\n";
        report.failures.iter().for_each(|failure| text += &format!("- {failure}\n"));
    }
    let _ = write!(
        text,
        "\n## How to read it\n\n- Each value is the median of its rounds, with the minimum and maximum in brackets. \
         Two values are level if their ranges overlap. A comparison needs at least {ROUNDS_MIN} rounds.\n- \
         The first loads are totals for {brokers} brokers. CPU is the servers' user and system time. It excludes the \
         NameServer and the load generator, which run on the same machine. At a fixed rate, latency is measured from \
         the time a send was due.\n- Memory is the total of all processes, with the program's pages counted once.\n- \
         Brokers count as hosted if each sustains {CAPACITY_RATE} messages per second with a p99 of at most \
         {CAPACITY_P99_MS_MAX} ms in most rounds.\n- A process is killed with `kill -9` and restarted immediately. Its \
         brokers are available again when all of them accept messages.\n"
    );
    text += if report.has_real_time_priority {
        "- The quiet broker's load generator had real-time priority, so its own wait for a core is not counted.\n"
    } else {
        "- The quiet broker's load generator had no real-time priority, so its own wait for a core counts as latency. \
         To exclude that wait, install `chrt` and run as root.\n"
    };
    if report.deployment_kinds().contains(&DeploymentKind::JavaContainer) {
        text += "- The Java brokers were warmed up with at least a million messages, until their CPU per message was \
             stable.\n";
    }
    text
}

fn describe_replication(replication: Replication) -> String {
    let mode = match replication {
        Replication::Dledger => "DLedger mode, and a send waits for two of them",
        Replication::Controller => {
            "Controller mode, and a send waits for all that are in sync. The Controller's CPU and memory are not counted"
        }
    };
    format!(
        "Each broker is a group of three replicas in {mode}. This machine stands in for three hosts. **One process** \
         means one for each host, and **a process each** means one for each replica. A crash hits a process with a \
         master, and ends when all groups of that process accept messages again.\n\n"
    )
}

/// Says from which broker count on one process is better, and shows by how much.
fn curve_summary(report: &Report) -> String {
    let counts: Vec<String> = report.broker_counts().into_iter().map(scenario_label).collect();
    if counts.is_empty() {
        return String::new();
    }
    let mut sentences = format!("By number of brokers, with {CAPACITY_RATE} messages/s for each:\n\n");
    let mut table = format!(
        "| One process relative to a process each | {} |\n|---|{}\n",
        counts.join(" | "),
        "---|".repeat(counts.len())
    );
    for question in curve_questions(report) {
        let answers = curve(report, question);
        let _ = writeln!(sentences, "- **{}: {}.**", question.subject(), describe_curve(&answers));
        let ratios = answers.iter().map(|answer| match answer.one_process.zip(answer.process_each) {
            Some((one, each)) if answer.winner != Winner::Unknown => one.format_relative_to(each),
            _ => "-".to_owned(),
        });
        let _ = writeln!(table, "| {} | {} |", question.subject(), ratios.collect::<Vec<_>>().join(" | "));
    }
    format!("{sentences}\n{table}\n")
}

/// Names the winner at each broker count, and joins neighboring counts that have the same one.
fn describe_curve(answers: &[Answer]) -> String {
    let describe = |run: &[Answer]| {
        let first = run.first()?;
        let last = run.last()?;
        let counts = match first.scenario {
            Scenario::BrokerCount(lowest) if run.len() > 1 => format!("{lowest} to {}", scenario_label(last.scenario)),
            scenario => scenario_label(scenario),
        };
        Some(format!("{} with {counts}", describe_winner(first.winner)))
    };
    answers.chunk_by(|lower, higher| lower.winner == higher.winner).filter_map(describe).collect::<Vec<_>>().join("; ")
}

fn describe_winner(winner: Winner) -> String {
    match winner {
        Winner::OneProcess => "one process is better".to_owned(),
        Winner::ProcessEach => "a process each is better".to_owned(),
        Winner::Level => "level".to_owned(),
        Winner::Unknown => format!("no verdict from fewer than {ROUNDS_MIN} rounds"),
    }
}

fn verdict_line(answer: &Answer) -> String {
    let load = scenario_label(answer.scenario);
    let measure = match answer.question {
        Question::Memory => format!("MiB at {load}"),
        Question::Cpu => format!("Microseconds per message at {load}"),
        Question::IdleCpu => "Percent of a core".to_owned(),
        Question::NeighbourP50 | Question::NeighbourP99 => "Milliseconds beside a saturated broker".to_owned(),
        Question::P99 => format!("Milliseconds at {load}"),
        Question::Downtime => "Seconds".to_owned(),
    };
    let results = answer.one_process.zip(answer.process_each).map_or_else(String::new, |(one, each)| {
        format!(" {measure}: {} in one process, {} in a process each.", format_cell(one), format_cell(each))
    });
    format!("- **{}: {}.**{results}\n", answer.question.subject(), describe_winner(answer.winner))
}

/// Describes the loads at which one process is better, by CPU and by p99 latency.
fn load_summary(report: &Report) -> String {
    let scenarios = report.scenarios(|scenario| matches!(scenario, Scenario::Rate(_) | Scenario::Saturated));
    let describe_metric = |metric| {
        let comparisons =
            scenarios.iter().filter_map(|scenario| Some((*scenario, report.compare_deployments(*scenario, metric)?)));
        describe_break_even(&comparisons.collect::<Vec<_>>())
    };
    format!("By CPU {}. By p99 {}.", describe_metric(BenchMetric::CpuUsPerMessage), describe_metric(BenchMetric::P99Ms))
}

/// Describes the lowest load at and above which one process is better than a process for each broker. `comparisons` is
/// ordered from low to high load, and `Less` means that one process had the lower, and thus better, value.
fn describe_break_even(comparisons: &[(Scenario, Comparison)]) -> String {
    if comparisons.is_empty() || comparisons.iter().any(|(_, comparison)| *comparison == Comparison::Unknown) {
        return format!("no conclusion is possible from fewer than {ROUNDS_MIN} rounds");
    }
    let loads_with = |wanted: Comparison| {
        let scenarios = comparisons
            .iter()
            .filter(|(_, comparison)| *comparison == wanted)
            .map(|(scenario, _)| scenario_label(*scenario));
        scenarios.collect::<Vec<_>>().join(", ")
    };
    let break_even_index =
        comparisons.iter().rposition(|(_, comparison)| *comparison != Comparison::Less).map_or(0, |last| last + 1);
    let loads_where_worse = loads_with(Comparison::More);
    let mut text = match comparisons.get(break_even_index) {
        Some(_) if break_even_index == 0 => "at every load that was tried".to_owned(),
        Some((scenario, _)) => format!("from {} on", scenario_label(*scenario)),
        None if loads_with(Comparison::Less).is_empty() && loads_where_worse.is_empty() => {
            "there is no difference at any load".to_owned()
        }
        None if loads_with(Comparison::Less).is_empty() => "at none of the loads".to_owned(),
        None => format!("only at {}", loads_with(Comparison::Less)),
    };
    if !loads_where_worse.is_empty() {
        let _ = write!(text, "; a process each is better at {loads_where_worse}");
    }
    text
}

fn scenario_label(scenario: Scenario) -> String {
    match scenario {
        Scenario::Rate(rate) => format!("{rate} messages/s"),
        Scenario::Saturated => "full load".to_owned(),
        Scenario::IdleNeighbour => "a broker alone".to_owned(),
        Scenario::NoisyNeighbour => "beside a saturated one".to_owned(),
        Scenario::ProcessKill => "a process dies".to_owned(),
        Scenario::BrokerCount(brokers) => format!("{brokers} brokers"),
    }
}

fn capacity_summary(report: &Report) -> String {
    let mqcontainer_kinds = [DeploymentKind::OneProcess, DeploymentKind::ProcessPerBroker]
        .into_iter()
        .filter(|kind| report.deployment_kinds().contains(kind));
    let broker_count_scenarios = report.broker_counts();
    let smallest_count_label =
        broker_count_scenarios.first().map_or_else(String::new, |scenario| scenario_label(*scenario));
    let describe = |kind: DeploymentKind| {
        let (brokers, has_larger_count_failed) = report.max_hosted_brokers(kind);
        let Some(brokers) = brokers else {
            if !has_larger_count_failed {
                return format!("{}: not measured", kind.name());
            }
            return format!("{}: fewer than the {smallest_count_label} that were tried", kind.name());
        };
        let count_suffix = if has_larger_count_failed { "" } else { " or more" };
        let metric = |metric| report.spread(kind, Scenario::BrokerCount(brokers), metric);
        let (memory, cores) = (metric(BenchMetric::MemoryMib), metric(BenchMetric::Cores));
        let usage = memory.zip(cores).map_or_else(String::new, |(memory, cores)| {
            format!(" ({} MiB, {} cores)", format_number(memory.median), format_number(cores.median))
        });
        format!("{}: {brokers}{count_suffix}{usage}", kind.name())
    };
    if broker_count_scenarios.is_empty() {
        return NOT_MEASURED.to_owned();
    }
    format!(
        "With {CAPACITY_RATE} messages per second each, {}.",
        mqcontainer_kinds.map(describe).collect::<Vec<_>>().join("; ")
    )
}

fn neighbour_summary(report: &Report) -> String {
    let describe = |kind: DeploymentKind| {
        let p99 = |scenario| report.spread(kind, scenario, BenchMetric::P99Ms);
        let (alone, with_neighbour) = p99(Scenario::IdleNeighbour).zip(p99(Scenario::NoisyNeighbour))?;
        Some(format!(
            "{}: {} ms instead of {}",
            kind.name(),
            format_number(with_neighbour.median),
            format_number(alone.median)
        ))
    };
    let costs: Vec<String> = report.deployment_kinds().into_iter().filter_map(describe).collect();
    if costs.is_empty() {
        return NOT_MEASURED.to_owned();
    }
    let comparison =
        report.compare_deployments(Scenario::NoisyNeighbour, BenchMetric::P99Ms).map_or("", |comparison| {
            match comparison {
                Comparison::NoDifference => " Whether they share a process makes no difference.",
                Comparison::Less => " One process is better.",
                Comparison::More => " A process each is better.",
                Comparison::Unknown => "",
            }
        });
    format!("The p99 of a broker with a light load beside a saturated one, {}.{comparison}", costs.join("; "))
}

fn crash_summary(report: &Report) -> String {
    let describe = |kind: DeploymentKind| {
        let metric = |metric| Some(report.spread(kind, Scenario::ProcessKill, metric)?.median);
        let (brokers, seconds) = (metric(BenchMetric::BrokersDown)?, metric(BenchMetric::DowntimeSeconds)?);
        Some(format!("{}: {brokers:.0} of {} for {} s", kind.name(), report.brokers, format_number(seconds)))
    };
    let outages: Vec<String> = report.deployment_kinds().into_iter().filter_map(describe).collect();
    if outages.is_empty() {
        return NOT_MEASURED.to_owned();
    }
    format!("Killed and started again at once, {}.", outages.join("; "))
}

/// Appends a table with one row for each metric of each scenario.
fn append_table(text: &mut String, report: &Report) {
    let kinds = report.deployment_kinds();
    let names: Vec<&str> = kinds.iter().map(|kind| kind.name()).collect();
    let _ = writeln!(text, "| | {} | one process against a process each |", names.join(" | "));
    let _ = writeln!(text, "|{}", "---|".repeat(kinds.len() + 2));
    for scenario in report.scenarios(|_| true) {
        for (metric, name, unit) in metrics_for_scenario(scenario) {
            if *metric == BenchMetric::IdleCorePercent && report.replication.is_none() {
                continue;
            }
            let cells: Vec<String> = kinds
                .iter()
                .map(|kind| report.spread(*kind, scenario, *metric).map_or("-".into(), format_cell))
                .collect();
            let comparison = match report.compare_deployments(scenario, *metric) {
                Some(Comparison::Less) => "less",
                Some(Comparison::More) => "more",
                Some(Comparison::NoDifference) => "level",
                Some(Comparison::Unknown) | None => "-",
            };
            let _ =
                writeln!(text, "| {}: {name}{unit} | {} | {comparison} |", scenario_label(scenario), cells.join(" | "));
        }
    }
    let failed: Vec<String> = kinds.iter().map(|kind| format!("{:.0}", report.failed_requests(*kind))).collect();
    let _ = writeln!(text, "| requests that failed, all rounds together | {} | |", failed.join(" | "));
}

fn format_cell(spread: Spread) -> String {
    match spread.rounds {
        1 => format_number(spread.median),
        _ => {
            format!("{} ({} to {})", format_number(spread.median), format_number(spread.min), format_number(spread.max))
        }
    }
}

/// Returns the metrics to show for a scenario, each with its label and its unit suffix.
fn metrics_for_scenario(scenario: Scenario) -> &'static [(BenchMetric, &'static str, &'static str)] {
    const CPU: (BenchMetric, &str, &str) = (BenchMetric::CpuUsPerMessage, "CPU per message", ", us");
    const P99: (BenchMetric, &str, &str) = (BenchMetric::P99Ms, "p99", ", ms");
    const MEMORY: (BenchMetric, &str, &str) = (BenchMetric::MemoryMib, "memory", ", MiB");
    match scenario {
        Scenario::Rate(_) => &[CPU, P99],
        Scenario::Saturated => &[(BenchMetric::MessagesPerS, "messages/s", ""), CPU, P99, MEMORY],
        Scenario::IdleNeighbour | Scenario::NoisyNeighbour => &[(BenchMetric::P50Ms, "p50", ", ms"), P99],
        Scenario::ProcessKill => {
            &[(BenchMetric::BrokersDown, "brokers unavailable", ""), (BenchMetric::DowntimeSeconds, "for", ", s")]
        }
        Scenario::BrokerCount(_) => &[
            CPU,
            (BenchMetric::Cores, "CPU", ", cores"),
            (BenchMetric::IdleCorePercent, "idle CPU", ", % of a core"),
            P99,
            MEMORY,
            (BenchMetric::StartupSeconds, "ready", ", s"),
            (BenchMetric::BrokersDown, "brokers that a crash stops", ""),
            (BenchMetric::DowntimeSeconds, "downtime after a crash", ", s"),
        ],
    }
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::{both, report, samples};
    use super::*;

    #[test]
    fn an_interrupted_run_says_what_it_did_not_measure() {
        let first_load = samples(DeploymentKind::OneProcess, Scenario::Rate(500), BenchMetric::P99Ms, &[1.0]);
        assert_eq!(render(&report(first_load)).matches(NOT_MEASURED).count(), 3);
    }

    #[test]
    fn the_verdict_says_from_which_broker_count_one_process_is_better() {
        let cpu = |brokers, one_process: &[f64]| {
            both(Scenario::BrokerCount(brokers), BenchMetric::CpuUsPerMessage, one_process, &[9.0, 10.0, 11.0])
        };
        let samples = [
            cpu(2, &[9.0, 9.5, 12.0]),
            cpu(8, &[6.0, 7.0, 8.0]),
            cpu(32, &[4.0, 5.0, 6.0]),
            both(Scenario::BrokerCount(8), BenchMetric::DowntimeSeconds, &[0.25; 3], &[0.1; 3]),
            both(Scenario::BrokerCount(32), BenchMetric::DowntimeSeconds, &[1.2; 3], &[0.1; 3]),
        ];
        let text = render(&report(samples.concat()));
        for expected in [
            "- **CPU: level with 2 brokers; one process is better with 8 to 32 brokers.**\n",
            "| One process relative to a process each | 2 brokers | 8 brokers | 32 brokers |\n",
            "| CPU | 0.95× (level) | 0.70× | 0.50× |\n",
            "3 rounds with 2 brokers; a process each is better with 8 to 32 brokers.**\n",
            "| Downtime after a crash | - | 2.5× | 12× |\n",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
    }

    #[test]
    fn only_a_report_on_replicated_groups_compares_idle_cpu() {
        let mut report = report(both(Scenario::BrokerCount(8), BenchMetric::IdleCorePercent, &[2.0; 3], &[8.0; 3]));
        assert!(!render(&report).to_lowercase().contains("idle cpu"));
        report.replication = Some(Replication::Dledger);
        let text = render(&report);
        for expected in [
            "three replicas in DLedger mode",
            "- **Idle CPU: one process is better with 8 brokers.**\n",
            "| 8 brokers: idle CPU, % of a core | 2.00 (2.00 to 2.00) | 8.00 (8.00 to 8.00) | less |\n",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
    }

    #[test]
    fn the_summary_names_the_break_even_load() {
        use Comparison::{Less, More, NoDifference, Unknown};
        let check = |comparisons: [Comparison; 3], expected: &str| {
            let scenarios = [Scenario::Rate(500), Scenario::Rate(2000), Scenario::Saturated];
            assert_eq!(describe_break_even(&scenarios.into_iter().zip(comparisons).collect::<Vec<_>>()), expected);
        };
        check([Less, Less, Less], "at every load that was tried");
        check([NoDifference, Less, Less], "from 2000 messages/s on");
        check([More, NoDifference, Less], "from full load on; a process each is better at 500 messages/s");
        check([NoDifference, NoDifference, NoDifference], "there is no difference at any load");
        check([Less, NoDifference, NoDifference], "only at 500 messages/s");
        check([NoDifference, NoDifference, More], "at none of the loads; a process each is better at full load");
        check([Less, Less, Unknown], "no conclusion is possible from fewer than 3 rounds");
    }

    #[test]
    fn the_report_has_conclusions_and_every_metric_with_its_range() {
        let mut report = report(
            [
                both(Scenario::Rate(500), BenchMetric::CpuUsPerMessage, &[10.0, 11.0, 12.0], &[20.0, 21.0, 22.0]),
                both(Scenario::Rate(500), BenchMetric::P99Ms, &[1.0, 2.0, 3.0], &[2.0, 3.0, 4.0]),
                both(Scenario::Saturated, BenchMetric::FailedRequests, &[0.0, 5.0, 0.0], &[0.0; 3]),
                both(Scenario::IdleNeighbour, BenchMetric::P99Ms, &[0.5; 3], &[0.5; 3]),
                both(Scenario::NoisyNeighbour, BenchMetric::P99Ms, &[5.0; 3], &[4.0; 3]),
                both(Scenario::ProcessKill, BenchMetric::BrokersDown, &[4.0; 3], &[1.0; 3]),
                both(Scenario::ProcessKill, BenchMetric::DowntimeSeconds, &[0.3; 3], &[0.2; 3]),
            ]
            .concat(),
        );
        // In a real run, each `ProcessKill` sample holds both `BrokersDown` and `DowntimeSeconds`. Rebuild the samples
        // in that form.
        report.samples.retain(|sample| sample.scenario != Scenario::ProcessKill);
        for (kind, brokers_down, seconds) in
            [(DeploymentKind::OneProcess, 4.0, 0.3), (DeploymentKind::ProcessPerBroker, 1.0, 0.2)]
        {
            let mut samples = samples(kind, Scenario::ProcessKill, BenchMetric::BrokersDown, &[brokers_down; 3]);
            for sample in &mut samples {
                sample.metrics.insert(BenchMetric::DowntimeSeconds, seconds);
            }
            report.samples.extend(samples);
        }
        report.failures = vec!["round 2, one process: cannot start".into()];
        report.disturbances = vec!["round 1, one process: other programs".into()];
        let text = render(&report);
        let expected_lines = [
            "- **Memory: no verdict from fewer than 3 rounds.**\n",
            "- **CPU: one process is better.** Microseconds per message at 500 messages/s: 11.0 (10.0 to 12.0) in \
             one process, 21.0 (20.0 to 22.0) in a process each.",
            "- **A neighbor's p99 latency: a process each is better.**",
            "By CPU at every load that was tried. By p99 there is no difference at any load.",
            "again at once, one process: 4 of 4 for 0.30 s; a process each: 1 of 4 for 0.20 s.",
            "one process: 5.00 ms instead of 0.50; a process each: 4.00 ms instead of 0.50. A process each is better.",
            "| 500 messages/s: CPU per message, us | 11.0 (10.0 to 12.0) | 21.0 (20.0 to 22.0) | less |",
            "| 500 messages/s: p99, ms | 2.00 (1.00 to 3.00) | 3.00 (2.00 to 4.00) | level |",
            "| requests that failed, all rounds together | 5 | 0 | |",
            "idle machine.**\n\n- round 1, one process: other programs\n",
            "**The run is incomplete",
            "- round 2, one process: cannot start",
            "load generator had real-time priority",
        ];
        for line in expected_lines {
            assert!(text.contains(line), "{line}\n{text}");
        }
        report.has_real_time_priority = false;
        assert!(render(&report).contains("load generator had no real-time priority"));
    }
}
