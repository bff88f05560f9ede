//! The decisions of the benchmark suite: which results it publishes, how it counts CPU time, and when it calls a build
//! slower than another.

#[path = "../../benches/suite/comparison.rs"]
mod comparison;
#[path = "../../benches/suite/harness/cpu_time.rs"]
mod cpu_time;
#[path = "../../benches/suite/steal.rs"]
mod steal;

use std::time::Duration;

use comparison::{BLOCKS_FOR_INTERVAL, Comparison, Regression, Verdict, geometric_mean};
use cpu_time::CpuTime;
use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};
use steal::{ATTEMPTS_MAX, Decision, STEAL_PERCENT_MAX, STEAL_PERCENT_MAX_WITH_FSYNCS, decide};

#[test]
fn a_run_with_at_most_five_percent_of_steal_is_published() {
    assert_eq!(decide(0.0, STEAL_PERCENT_MAX, 1), Decision::Publish);
    assert_eq!(decide(5.0, STEAL_PERCENT_MAX, 1), Decision::Publish);
    assert_eq!(decide(5.0, STEAL_PERCENT_MAX, ATTEMPTS_MAX), Decision::Publish);
}

#[test]
fn a_run_with_more_steal_is_repeated_and_then_given_up() {
    let decisions: Vec<Decision> = (1..=ATTEMPTS_MAX).map(|attempt| decide(5.1, STEAL_PERCENT_MAX, attempt)).collect();
    assert_eq!(decisions, [Decision::Repeat, Decision::Repeat, Decision::GiveUp]);
}

#[test]
fn a_load_with_fsyncs_may_have_ten_percent_of_steal() {
    assert_eq!(decide(10.0, STEAL_PERCENT_MAX_WITH_FSYNCS, 1), Decision::Publish);
    assert_eq!(decide(10.1, STEAL_PERCENT_MAX_WITH_FSYNCS, 1), Decision::Repeat);
}

/// The number of simulated comparisons in each test.
const TRIALS: usize = 200;

/// A machine whose speed drifts, on which rounds vary by 12% and the processes of one build by 3%.
struct NoisyMachine(TestRng);

impl NoisyMachine {
    fn new() -> NoisyMachine {
        NoisyMachine(TestRng::from_seed(RngAlgorithm::ChaCha, &[7; 32]))
    }

    /// Returns a factor near 1. The sum of twelve uniform numbers is close to normal, with a variance of 1.
    fn noise(&mut self, deviation: f64) -> f64 {
        let normal = (0..12).map(|_| self.0.random::<f64>()).sum::<f64>() - 6.0;
        (normal * deviation).exp()
    }

    /// Returns the sample of a new process, whose true CPU per message is `cost`.
    fn block(&mut self, cost: f64) -> f64 {
        let luck = self.noise(0.03);
        geometric_mean(&[(); 4].map(|()| cost * luck * self.noise(0.12)))
    }

    /// Compares two builds as the suite does, until the comparison is settled or has `blocks_max` blocks.
    fn compare(&mut self, true_ratio: f64, blocks_max: usize) -> Comparison {
        let mut current = Vec::new();
        let mut previous = Vec::new();
        loop {
            let drift = self.noise(0.3);
            current.push(self.block(drift * true_ratio));
            previous.push(self.block(drift));
            let comparison = Comparison::new(&current, &previous);
            if comparison.is_settled() || comparison.blocks == blocks_max {
                return comparison;
            }
        }
    }
}

/// Returns the percentage of simulated comparisons that meet `condition`.
fn percent_of_trials(true_ratio: f64, blocks_max: usize, condition: impl Fn(&Comparison) -> bool) -> usize {
    let mut machine = NoisyMachine::new();
    (0..TRIALS).filter(|_| condition(&machine.compare(true_ratio, blocks_max))).count() * 100 / TRIALS
}

#[test]
fn equal_builds_are_level() {
    assert!(percent_of_trials(1.0, 100, |result| result.verdict() == Verdict::Level) >= 90);
    assert!(percent_of_trials(1.0, 100, |result| result.regression() == Regression::RuledOut) >= 94);
}

#[test]
fn a_difference_of_five_percent_is_found() {
    assert!(percent_of_trials(1.05, 100, |result| result.verdict() == Verdict::Slower) >= 94);
    assert!(percent_of_trials(1.0 / 1.05, 100, |result| result.verdict() == Verdict::Faster) >= 94);
}

#[test]
fn a_regression_is_not_ruled_out_however_few_the_rounds() {
    for blocks_max in [BLOCKS_FOR_INTERVAL, 10, 100] {
        assert!(percent_of_trials(1.05, blocks_max, |result| result.regression() == Regression::RuledOut) <= 6);
    }
    assert!(percent_of_trials(1.12, 100, |result| result.regression() == Regression::Found) >= 99);
}

#[test]
fn too_few_rounds_are_unresolved() {
    assert!(percent_of_trials(1.0, 5, |result| result.verdict() == Verdict::Unresolved) >= 90);
    // Even rounds that agree perfectly prove nothing if they are too few.
    for blocks in 0..BLOCKS_FOR_INTERVAL {
        let comparison = Comparison::new(&vec![1.0; blocks], &vec![1.0; blocks]);
        assert_eq!(comparison.verdict(), Verdict::Unresolved);
        assert_eq!(comparison.regression(), Regression::Possible);
        assert!(!comparison.is_settled());
    }
}

#[test]
fn a_large_difference_is_settled_early() {
    assert_eq!(percent_of_trials(0.5, 100, |result| result.blocks == 8 && result.verdict() == Verdict::Faster), 100);
}

#[test]
fn the_interval_is_that_of_students_t_test() {
    // The logarithms have the mean 0.2 and the standard error 0.1 / sqrt(3). The quantile for four values is 3.182.
    let comparison = Comparison::new(&[0.1, 0.1, 0.3, 0.3].map(f64::exp), &[1.0; 4]);
    let interval = comparison.interval.unwrap();
    let margin = 3.182 * 0.1 / 3.0_f64.sqrt();
    assert!((comparison.ratio.ln() - 0.2).abs() < 1e-9);
    assert!((interval.low.ln() - (0.2 - margin)).abs() < 1e-3);
    assert!((interval.high.ln() - (0.2 + margin)).abs() < 1e-3);
}

fn cpu_time(total_millis: u64, thread_micros: &[(u32, u64)]) -> CpuTime {
    let threads = thread_micros.iter().map(|&(id, micros)| (id, Duration::from_micros(micros))).collect();
    CpuTime { total: Duration::from_millis(total_millis), threads }
}

#[test]
fn cpu_time_is_finer_than_a_tick_and_includes_new_threads() {
    let before = cpu_time(100, &[(1, 104_000), (2, 5_000)]);
    // Thread 2 has ended without running again.
    let after = cpu_time(120, &[(1, 116_500), (3, 250)]);
    assert_eq!(after.since(&before), Duration::from_micros(12_750));
}

#[test]
fn cpu_time_includes_threads_that_worked_and_ended() {
    let before = cpu_time(100, &[(1, 100_000)]);
    let after = cpu_time(300, &[(1, 110_000)]);
    assert_eq!(after.since(&before), Duration::from_millis(200));
}
