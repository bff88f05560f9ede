//! The opening of the report: which deployment to choose, what sharing a process saves, and what a crash then costs.

use super::brokers::DeploymentKind;
use super::results::{BenchMetric, ColocatedReport, ROUNDS_MIN, Scenario};
use super::verdict::{Answer, Question, Winner, verdict};
use crate::bench::stats::format_number;

/// How much longer the loads of a repeated run should be. More rounds would not help, because they only widen a range.
const DURATION_FACTOR: f64 = 3.0;

/// Returns the recommendation in at most three sentences.
pub(super) fn recommendation(report: &ColocatedReport) -> String {
    let [memory, cpu, neighbour_p50, neighbour_p99] = verdict(report);
    let neighbour = [("p99", neighbour_p99), ("median", neighbour_p50)];
    let sentences = [Some(choice([&memory, &cpu], &neighbour)), savings(&memory, &cpu), crash_cost(report)];
    Vec::from_iter(sentences.into_iter().flatten()).join(" ")
}

fn choice(resources: [&Answer; 2], neighbour: &[(&str, Answer)]) -> String {
    let is_won_by = |winner| resources.iter().any(|answer| answer.winner == winner);
    let slowdown = neighbour.iter().filter(|(_, answer)| answer.winner == Winner::ProcessEach).find_map(|(name, answer)| {
        let (shared, separate) = answer.medians()?;
        let [shared, separate] = [shared, separate].map(format_number);
        Some(format!("beside a saturated broker in the same process, its {name} latency is {shared} ms instead of {separate} ms"))
    });
    match (is_won_by(Winner::OneProcess), is_won_by(Winner::ProcessEach), slowdown) {
        (false, true, _) => "**Give each broker its own process.**".to_owned(),
        (_, _, Some(slowdown)) => format!("**Give a broker its own process if its latency matters:** {slowdown}."),
        (true, false, None) => "**Let the brokers share a process, unless they must not fail together.**".to_owned(),
        (true, true, None) => "**Choose by whether memory or CPU is scarcer.**".to_owned(),
        (false, false, None) => "**This run gives no clear recommendation.**".to_owned(),
    }
}

fn savings(memory: &Answer, cpu: &Answer) -> Option<String> {
    let effect = |answer: &Answer, subject: &str, resource: &str, unit: &str| {
        let (shared, separate) = answer.medians()?;
        let percent = 100.0 * (shared / separate - 1.0).abs();
        let values = format!("({} {unit} instead of {})", format_number(shared), format_number(separate));
        Some(match answer.winner {
            Winner::OneProcess => format!("{subject} saves {percent:.0}% of the {resource} {values}"),
            Winner::ProcessEach => format!("{subject} takes {percent:.0}% more {resource} {values}"),
            Winner::NotClear | Winner::Unknown => format!("the effect on {resource} is not clear"),
        })
    };
    let memory_effect = effect(memory, "sharing", "memory", "MiB")?;
    let cpu_effect = effect(cpu, if memory.winner.is_clear() { "it" } else { "sharing" }, "CPU", "µs per message")?;
    let load = memory.scenario.label();
    Some(if memory.winner.is_clear() || cpu.winner.is_clear() {
        format!("At {load}, {memory_effect}, and {cpu_effect}.")
    } else {
        format!("At {load}, it is not clear whether sharing saves memory or CPU.")
    })
}

fn downtime(report: &ColocatedReport) -> Answer {
    Answer::new(report, Question::Downtime, Scenario::ProcessKill)
}

fn crash_cost(report: &ColocatedReport) -> Option<String> {
    let stopped = |kind| Some(report.spread(kind, Scenario::ProcessKill, BenchMetric::BrokersDown)?.median);
    let (shared, separate) = (stopped(DeploymentKind::OneProcess)?, stopped(DeploymentKind::ProcessPerBroker)?);
    let brokers = report.brokers;
    let extent = if brokers == 1 {
        "a shared process stops all replicas in it instead of one".to_owned()
    } else if report.is_replicated() {
        format!("a shared process stops replicas of {shared:.0} of {brokers} brokers instead of {separate:.0}")
    } else {
        format!("the shared process stops {shared:.0} of {brokers} brokers instead of {separate:.0}")
    };
    let downtime = downtime(report);
    let duration = match downtime.medians().filter(|_| downtime.winner.is_clear()) {
        Some((shared, separate)) => {
            format!("sends resume after {} s instead of {} s", format_number(shared), format_number(separate))
        }
        None => "the effect on the downtime is not clear".to_owned(),
    };
    Some(format!("A crash of {extent}, and {duration}."))
}

/// Says how to repeat the run if a part of the verdict is not clear. The recorded command lacks its directories, so
/// this names only the option to change.
pub(super) fn how_to_get_a_clear_answer(report: &ColocatedReport) -> Option<String> {
    let answers = Vec::from_iter(verdict(report).into_iter().chain([downtime(report)]));
    let has = |winner| answers.iter().any(|answer| answer.winner == winner && answer.medians().is_some());
    let change = if report.is_quick {
        "without `--quick`".to_owned()
    } else if (report.rounds as usize) < ROUNDS_MIN {
        format!("with `--rounds {ROUNDS_MIN}`")
    } else if has(Winner::Unknown) {
        "until all rounds complete".to_owned()
    } else if has(Winner::NotClear) {
        format!("with `--duration {}s`", (report.duration_s * DURATION_FACTOR).ceil())
    } else {
        return None;
    };
    Some(format!(
        "\"Not clear\" means that the ranges of the rounds overlap, or that there are fewer than {ROUNDS_MIN} rounds. The \
         difference may still be large. For a clearer answer, repeat the command on an idle machine {change}."
    ))
}

#[cfg(test)]
mod tests {
    use super::super::results::Sample;
    use super::super::results::tests::{both, report};
    use super::*;

    const LOW: &[f64] = &[9.0, 10.0, 11.0];
    const HIGH: &[f64] = &[39.0, 40.0, 41.0];
    /// The median is that of `LOW`, but one round overlaps with `HIGH`.
    const SCATTERED: &[f64] = &[9.0, 10.0, 40.0];

    type Pair = (&'static [f64], &'static [f64]);

    fn samples(memory: Pair, cpu: Pair, neighbour: Pair) -> Vec<Sample> {
        [
            both(Scenario::Rate(500), BenchMetric::MemoryMib, memory.0, memory.1),
            both(Scenario::Rate(500), BenchMetric::CpuUsPerMessage, cpu.0, cpu.1),
            both(Scenario::NoisyNeighbour, BenchMetric::P99Ms, neighbour.0, neighbour.1),
            both(Scenario::ProcessKill, BenchMetric::BrokersDown, &[4.0; 3], &[1.0; 3]),
            both(Scenario::ProcessKill, BenchMetric::DowntimeSeconds, &[0.3; 3], &[0.2; 3]),
        ]
        .concat()
    }

    #[test]
    fn the_recommendation_names_the_saving_and_the_cost_of_a_crash() {
        assert_eq!(
            recommendation(&report(samples((LOW, HIGH), (SCATTERED, HIGH), (LOW, LOW)))),
            "**Let the brokers share a process, unless they must not fail together.** At 500 messages/s, sharing saves \
             75% of the memory (10.0 MiB instead of 40.0), and the effect on CPU is not clear. A crash of the shared \
             process stops 4 of 4 brokers instead of 1, and sends resume after 0.30 s instead of 0.20 s."
        );
    }

    #[test]
    fn the_crash_of_a_single_group_is_described_by_its_replicas() {
        let report = ColocatedReport { brokers: 1, ..report(samples((LOW, HIGH), (LOW, HIGH), (LOW, LOW))) };
        assert!(recommendation(&report).contains("stops all replicas in it instead of one, and sends resume"));
    }

    #[test]
    fn a_downtime_whose_rounds_overlap_is_not_stated() {
        let mut samples = samples((LOW, HIGH), (LOW, HIGH), (LOW, HIGH));
        samples.extend(both(Scenario::ProcessKill, BenchMetric::DowntimeSeconds, &[0.1], &[0.4]));
        let report = report(samples);
        assert!(recommendation(&report).ends_with("instead of 1, and the effect on the downtime is not clear."));
        assert!(how_to_get_a_clear_answer(&report).is_some_and(|advice| advice.contains("--duration")));
    }

    #[test]
    fn only_clear_results_decide_the_recommendation() {
        let (better, worse, unclear) = ((LOW, HIGH), (HIGH, LOW), (SCATTERED, HIGH));
        for (samples, expected) in [
            (samples(unclear, unclear, unclear), "no clear recommendation.** At 500 messages/s, it is not clear"),
            (samples(better, better, worse), "its p99 latency is 40.0 ms instead of 10.0 ms."),
            (samples(unclear, worse, better), "**Give each broker its own process.**"),
            (samples(better, worse, unclear), "memory or CPU is scarcer"),
            (samples(better, worse, unclear), "it takes 300% more CPU (40.0 µs per message instead of 10.0)."),
        ] {
            let text = recommendation(&report(samples));
            assert!(text.contains(expected), "{expected}\n{text}");
        }
    }

    #[test]
    fn an_unclear_verdict_says_what_to_change() {
        let advice = |report: &ColocatedReport| how_to_get_a_clear_answer(report).unwrap_or_default();
        assert_eq!(advice(&report(samples((LOW, HIGH), (LOW, HIGH), (HIGH, LOW)))), "");
        let unclear = report(samples((LOW, HIGH), (LOW, HIGH), (SCATTERED, HIGH)));
        assert!(advice(&unclear).ends_with("with `--duration 5s`."));
        assert!(advice(&ColocatedReport { rounds: 2, ..unclear.clone() }).ends_with("with `--rounds 3`."));
        assert!(advice(&ColocatedReport { is_quick: true, ..unclear }).ends_with("without `--quick`."));
        assert!(advice(&report(samples((&[1.0], HIGH), (LOW, HIGH), (LOW, HIGH)))).ends_with("all rounds complete."));
    }
}
