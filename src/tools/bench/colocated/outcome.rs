//! What came out: samples of single rounds, their middle and spread, and whether two of them differ.

use std::collections::BTreeMap;

use serde::Serialize;

use super::brokers::Kind;
use crate::tools::bench::figures::median;
use crate::tools::bench::machine::Machine;

/// With fewer, two deployments that are the same would often seem different.
pub(super) const ROUNDS_MIN: usize = 3;
/// Of a broker among many, messages a second.
pub(super) const HOSTED_RATE: u32 = 100;
/// Brokers are hosted as long as their clients see no worse p99 than this.
pub(super) const HOSTED_P99_MS: f64 = 20.0;
/// And get so much of their load through.
const HOSTED_SHARE: f64 = 0.98;

/// What was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Step {
    /// So many messages a second for all brokers together.
    Rate(u32),
    /// As many as they take.
    Full,
    /// A broker with a light load while the others have none.
    Alone,
    /// The same beside a saturated one.
    Beside,
    /// A process is killed and started again.
    Death,
    /// So many brokers, each with [`HOSTED_RATE`].
    Hosts(u32),
}

/// What was counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Figure {
    /// User and system time of the servers.
    CpuUsPerMessage,
    Cores,
    P99Ms,
    MessagesPerS,
    /// What the servers need together: shared pages count once.
    MemoryMib,
    Failed,
    ReadyS,
    AwayS,
    BrokersAway,
}

/// One step of one deployment in one round.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Sample {
    pub(super) kind: Kind,
    pub(super) round: u32,
    pub(super) step: Step,
    pub(super) figures: BTreeMap<Figure, f64>,
}

/// All of it.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Report {
    pub(super) date: String,
    pub(super) revision: String,
    pub(super) machine: Machine,
    pub(super) is_debug_build: bool,
    pub(super) command: String,
    pub(super) brokers: u32,
    pub(super) rounds: u32,
    pub(super) duration_s: f64,
    /// What broke off, and why.
    pub(super) failures: Vec<String>,
    pub(super) samples: Vec<Sample>,
}

/// A figure over all rounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Spread {
    pub(super) middle: f64,
    pub(super) least: f64,
    pub(super) greatest: f64,
    pub(super) rounds: usize,
}

/// One figure beside another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Less,
    More,
    NoDifference,
    /// Too few rounds.
    Unknown,
}

impl Spread {
    pub(super) fn of(values: &[f64]) -> Option<Spread> {
        Some(Spread {
            middle: median(values.to_vec())?,
            least: values.iter().copied().fold(f64::INFINITY, f64::min),
            greatest: values.iter().copied().fold(f64::NEG_INFINITY, f64::max),
            rounds: values.len(),
        })
    }

    /// They differ when all rounds of one are on the same side of all rounds of the other.
    pub(super) fn beside(&self, other: &Spread) -> Verdict {
        if self.rounds.min(other.rounds) < ROUNDS_MIN {
            Verdict::Unknown
        } else if self.greatest < other.least {
            Verdict::Less
        } else if self.least > other.greatest {
            Verdict::More
        } else {
            Verdict::NoDifference
        }
    }
}

impl Report {
    /// Those that were measured.
    pub(super) fn kinds(&self) -> Vec<Kind> {
        Kind::ALL.into_iter().filter(|kind| self.samples.iter().any(|sample| sample.kind == *kind)).collect()
    }

    /// In the order of the page, without repetitions.
    pub(super) fn steps(&self, is_wanted: impl Fn(Step) -> bool) -> Vec<Step> {
        let mut steps: Vec<Step> =
            self.samples.iter().map(|sample| sample.step).filter(|step| is_wanted(*step)).collect();
        steps.sort();
        steps.dedup();
        steps
    }

    fn values(&self, kind: Kind, step: Step, figure: Figure) -> Vec<f64> {
        let samples = self.samples.iter().filter(|sample| (sample.kind, sample.step) == (kind, step));
        samples.filter_map(|sample| sample.figures.get(&figure).copied()).collect()
    }

    pub(super) fn spread(&self, kind: Kind, step: Step, figure: Figure) -> Option<Spread> {
        Spread::of(&self.values(kind, step, figure))
    }

    /// One process beside a process each.
    pub(super) fn verdict(&self, step: Step, figure: Figure) -> Option<Verdict> {
        let one = self.spread(Kind::OneProcess, step, figure)?;
        Some(one.beside(&self.spread(Kind::ProcessEach, step, figure)?))
    }

    /// Of all rounds: one that failed is not to vanish behind those that did not.
    pub(super) fn failed(&self, kind: Kind) -> f64 {
        let samples = self.samples.iter().filter(|sample| sample.kind == kind);
        samples.filter_map(|sample| sample.figures.get(&Figure::Failed)).sum()
    }

    /// The greatest number of brokers that was hosted in every round, and whether more were tried.
    pub(super) fn hosted(&self, kind: Kind) -> (Option<u32>, bool) {
        let rounds = |step| self.samples.iter().filter(move |sample| (sample.kind, sample.step) == (kind, step));
        let tried = self.steps(|step| matches!(step, Step::Hosts(_)) && rounds(step).next().is_some());
        let works = |step: &&Step| rounds(**step).all(|sample| is_hosted(**step, &sample.figures));
        let last = tried.iter().take_while(works).last();
        (last.map(|step| if let Step::Hosts(brokers) = step { *brokers } else { 0 }), last != tried.last())
    }
}

/// Whether clients of so many brokers were served well.
pub(super) fn is_hosted(step: Step, figures: &BTreeMap<Figure, f64>) -> bool {
    let Step::Hosts(brokers) = step else { return false };
    let figure = |figure| figures.get(&figure).copied().unwrap_or(f64::NAN);
    figure(Figure::Failed) == 0.0
        && figure(Figure::P99Ms) <= HOSTED_P99_MS
        && figure(Figure::MessagesPerS) >= HOSTED_SHARE * f64::from(brokers * HOSTED_RATE)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// One figure in several rounds.
    pub(in crate::tools::bench::colocated) fn samples(
        kind: Kind,
        step: Step,
        figure: Figure,
        values: &[f64],
    ) -> Vec<Sample> {
        let sample = |(round, value): (usize, &f64)| Sample {
            kind,
            round: u32::try_from(round).unwrap(),
            step,
            figures: [(figure, *value)].into(),
        };
        values.iter().enumerate().map(sample).collect()
    }

    pub(in crate::tools::bench::colocated) fn report(samples: Vec<Sample>) -> Report {
        Report {
            date: "2026-01-01T00:00:00+00:00".into(),
            revision: "abc".into(),
            machine: Machine { cpu: "c".into(), cores: 2, kernel: "k".into() },
            is_debug_build: false,
            command: "mqcontainer bench colocated".into(),
            brokers: 4,
            rounds: 3,
            duration_s: 1.5,
            failures: Vec::new(),
            samples,
        }
    }

    #[test]
    fn what_overlaps_does_not_differ() {
        let check = |one: &[f64], other: &[f64], expected| {
            assert_eq!(Spread::of(one).unwrap().beside(&Spread::of(other).unwrap()), expected, "{one:?} {other:?}");
        };
        check(&[1.0, 2.0, 3.0], &[4.0, 5.0, 6.0], Verdict::Less);
        check(&[7.0, 8.0, 9.0], &[4.0, 5.0, 6.0], Verdict::More);
        check(&[1.0, 2.0, 4.5], &[4.0, 5.0, 6.0], Verdict::NoDifference);
        check(&[1.0, 2.0], &[4.0, 5.0, 6.0], Verdict::Unknown);
        assert_eq!(Spread::of(&[]), None);
        let spread = Spread::of(&[3.0, 1.0, 2.0]).unwrap();
        assert_eq!(spread, Spread { middle: 2.0, least: 1.0, greatest: 3.0, rounds: 3 });
    }

    #[test]
    fn one_failed_round_of_three_is_a_failure() {
        let report = report(samples(Kind::OneProcess, Step::Full, Figure::Failed, &[0.0, 7.0, 0.0]));
        assert!((report.failed(Kind::OneProcess) - 7.0).abs() < 1e-9);
    }

    #[test]
    fn brokers_are_hosted_while_every_round_serves_them() {
        let hosts = |brokers, p99: f64| Sample {
            kind: Kind::OneProcess,
            round: 0,
            step: Step::Hosts(brokers),
            figures: [
                (Figure::Failed, 0.0),
                (Figure::P99Ms, p99),
                (Figure::MessagesPerS, f64::from(brokers * HOSTED_RATE)),
            ]
            .into(),
        };
        let hosted = |samples: Vec<Sample>| report(samples).hosted(Kind::OneProcess);
        assert_eq!(hosted(vec![hosts(8, 1.0), hosts(32, 2.0)]), (Some(32), false));
        assert_eq!(hosted(vec![hosts(8, 1.0), hosts(32, 2.0), hosts(32, 21.0)]), (Some(8), true));
        assert_eq!(hosted(vec![hosts(8, 21.0)]), (None, true));
    }
}
