//! The verdict of `bench colocated`: whether one process or a process each is better in memory, in CPU and in the
//! latency of a quiet broker beside a saturated one. The curve compares them at each broker count.

use serde::Serialize;

use super::brokers::DeploymentKind;
use super::results::{BenchMetric, ColocatedReport, Comparison, Scenario};
use crate::bench::stats::Spread;

/// What the verdict compares. Less is better for each. The serialized names appear in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    Memory,
    Cpu,
    IdleCpu,
    NeighbourP50,
    NeighbourP99,
    P99,
    /// The time from the death of a process until its brokers accept sends again.
    Downtime,
}

impl Question {
    pub(super) fn metric(self) -> BenchMetric {
        match self {
            Question::Memory => BenchMetric::MemoryMib,
            Question::Cpu => BenchMetric::CpuUsPerMessage,
            Question::IdleCpu => BenchMetric::IdleCorePercent,
            Question::NeighbourP50 => BenchMetric::P50Ms,
            Question::NeighbourP99 | Question::P99 => BenchMetric::P99Ms,
            Question::Downtime => BenchMetric::DowntimeSeconds,
        }
    }
}

/// Returns what the curve compares at each broker count.
pub(super) fn curve_questions(report: &ColocatedReport) -> impl Iterator<Item = Question> {
    let idle = report.is_replicated().then_some(Question::IdleCpu);
    [Question::Cpu, Question::P99, Question::Memory, Question::Downtime].into_iter().chain(idle)
}

/// The better deployment. The serialized names appear in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Winner {
    OneProcess,
    ProcessEach,
    /// The ranges of the rounds overlap.
    #[serde(rename = "level")]
    NotClear,
    /// A deployment completed too few rounds for a comparison.
    Unknown,
}

impl Winner {
    pub(super) fn is_clear(self) -> bool {
        matches!(self, Winner::OneProcess | Winner::ProcessEach)
    }
}

/// The answer to one question, with the results that it rests on.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Answer {
    pub(super) question: Question,
    pub(super) winner: Winner,
    #[serde(rename = "step")]
    pub(super) scenario: Scenario,
    pub(super) one_process: Option<Spread>,
    pub(super) process_each: Option<Spread>,
}

impl Answer {
    pub(super) fn new(report: &ColocatedReport, question: Question, scenario: Scenario) -> Answer {
        let metric = question.metric();
        let winner = match report.compare_deployments(scenario, metric) {
            Some(Comparison::Less) => Winner::OneProcess,
            Some(Comparison::More) => Winner::ProcessEach,
            Some(Comparison::NotClear) => Winner::NotClear,
            Some(Comparison::Unknown) | None => Winner::Unknown,
        };
        let one_process = report.spread(DeploymentKind::OneProcess, scenario, metric);
        let process_each = report.spread(DeploymentKind::ProcessPerBroker, scenario, metric);
        Answer { question, winner, scenario, one_process, process_each }
    }

    /// Returns the medians of one process and of a process each, if both were measured.
    pub(super) fn medians(&self) -> Option<(f64, f64)> {
        Some((self.one_process?.median, self.process_each?.median))
    }
}

/// Answers the questions about the brokers of `--brokers` or `-c`. Memory and CPU are compared at the highest fixed rate,
/// where both deployments do the same work, and where the CPU time is most precise.
pub(super) fn verdict(report: &ColocatedReport) -> [Answer; 4] {
    let rates = report.scenarios(|scenario| matches!(scenario, Scenario::Rate(_)));
    let load = rates.last().copied().unwrap_or(Scenario::Saturated);
    [
        Answer::new(report, Question::Memory, load),
        Answer::new(report, Question::Cpu, load),
        Answer::new(report, Question::NeighbourP50, Scenario::NoisyNeighbour),
        Answer::new(report, Question::NeighbourP99, Scenario::NoisyNeighbour),
    ]
}

/// Answers `question` at each broker count, from low to high.
pub(super) fn curve(report: &ColocatedReport, question: Question) -> Vec<Answer> {
    report.broker_counts().into_iter().map(|scenario| Answer::new(report, question, scenario)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::{both, report};
    use super::*;

    fn cpu_winner(one_process: &[f64], process_each: &[f64]) -> Winner {
        let samples = both(Scenario::Rate(500), BenchMetric::CpuUsPerMessage, one_process, process_each);
        verdict(&report(samples)).iter().find(|answer| answer.question == Question::Cpu).unwrap().winner
    }

    #[test]
    fn a_deployment_wins_only_if_the_ranges_do_not_overlap() {
        assert_eq!(cpu_winner(&[1.0, 2.0, 3.0], &[4.0, 5.0, 6.0]), Winner::OneProcess);
        assert_eq!(cpu_winner(&[7.0, 8.0, 9.0], &[4.0, 5.0, 6.0]), Winner::ProcessEach);
        assert_eq!(cpu_winner(&[1.0, 1.0, 4.5], &[4.0, 50.0, 60.0]), Winner::NotClear, "although the medians differ");
        assert_eq!(cpu_winner(&[1.0, 2.0, 4.0], &[4.0, 5.0, 6.0]), Winner::NotClear, "the ranges touch");
    }

    #[test]
    fn too_few_rounds_give_no_winner() {
        assert_eq!(cpu_winner(&[1.0, 2.0, 3.0], &[4.0, 5.0]), Winner::Unknown);
        assert_eq!(cpu_winner(&[1.0, 2.0, 3.0], &[]), Winner::Unknown);
        assert_eq!(cpu_winner(&[], &[]), Winner::Unknown);
    }

    #[test]
    fn each_question_is_answered_from_its_own_scenario_and_metric() {
        let low = [1.0, 2.0, 3.0];
        let high = [4.0, 5.0, 6.0];
        let samples = [
            both(Scenario::Rate(8000), BenchMetric::MemoryMib, &low, &high),
            both(Scenario::Rate(8000), BenchMetric::CpuUsPerMessage, &low, &low),
            both(Scenario::Rate(500), BenchMetric::CpuUsPerMessage, &low, &high),
            both(Scenario::IdleNeighbour, BenchMetric::P50Ms, &low, &high),
            both(Scenario::NoisyNeighbour, BenchMetric::P50Ms, &high, &low),
            both(Scenario::NoisyNeighbour, BenchMetric::P99Ms, &low, &high),
        ];
        let winners = verdict(&report(samples.concat())).map(|answer| (answer.question, answer.winner));
        let expected = [
            (Question::Memory, Winner::OneProcess),
            (Question::Cpu, Winner::NotClear),
            (Question::NeighbourP50, Winner::ProcessEach),
            (Question::NeighbourP99, Winner::OneProcess),
        ];
        assert_eq!(winners, expected);
    }
}
