//! Tests that run the simulation of Controllers and broker groups: ranges of seeds and injected bugs.

use super::{Bug, Coverage, run};
use crate::runner::{catch_panic, is_replay, run_panicking_seeds, selected_bugs};

/// Number of seeds that run by default.
const SEEDS: u64 = 30;

/// Number of seeds within which each bug in `BUGS` must cause the violation listed with it.
const BUG_SEEDS: u64 = 200;
/// Each injected bug, with a part of the violation message that it must cause.
const BUGS: [(Bug, &str); 7] = [
    (Bug::HideLogLoss, "lacks the message"),
    (Bug::NoLease, "two masters accept writes"),
    (Bug::ShrinkWithoutController, "two masters accept writes"),
    (Bug::TreatDisconnectAsExit, "two masters accept writes"),
    // Several violations start with this word, such as "two masters of epoch" and "two replicas have the id".
    (Bug::ControllerSkipsSave, "two "),
    (Bug::ReportBeforeFlush, "has lost the message"),
    (Bug::SkipTruncation, "not recovered"),
];

/// A run of at least this many seeds must cover every situation in `REQUIRED_COVERAGE`.
const FULL_COVERAGE_SEEDS: u64 = 500;
/// Names of situations that the simulation counts.
const REQUIRED_COVERAGE: [&str; 15] = [
    "brokers reachable in one direction only",
    "copies of a replica started",
    "ids taken over by a copy",
    "replicas restored from a backup",
    "replicas restored from a recent snapshot",
    "crashes during log truncation",
    "process exits confirmed by a probe",
    "exits caused by disk errors",
    "logs truncated",
    "masters elected with suspected log loss",
    "masters fenced",
    "masters designated by an operator",
    "messages acknowledged without a Controller",
    "restarts with acknowledged data lost",
    "graceful shutdowns",
];

fn run_seed(seed: u64, bug: Option<Bug>) -> Result<Coverage, String> {
    catch_panic(|| Ok(run(seed, bug, is_replay()))).map_err(|violation| format!("seed {seed}: {violation}"))
}

#[test]
fn controlled_injected_bugs_are_caught() {
    for (bug, expected) in selected_bugs(&BUGS, |(bug, _)| format!("{bug:?}")) {
        let caught = (0..BUG_SEEDS)
            .filter_map(|seed| run_seed(seed, Some(bug)).err())
            .find(|violation| violation.contains(expected));
        println!("{bug:?}: {}", caught.unwrap_or_else(|| panic!("{bug:?} is not caught within {BUG_SEEDS} seeds")));
    }
}

/// Without restores, the Controllers need none of the fields that 0.1.0 brokers lack.
#[test]
fn brokers_that_report_no_history_keep_their_guarantees() {
    (0..3).for_each(|seed| drop(run_seed(seed, Some(Bug::HideHistory)).unwrap()));
}

#[test]
fn controlled_seeds() {
    let mut total_coverage = Coverage::new();
    let count = run_panicking_seeds(SEEDS, |seed| {
        for (name, times) in run(seed, None, is_replay()) {
            *total_coverage.entry(name).or_default() += times;
        }
    });
    println!("{total_coverage:#?}");
    assert!(
        count < FULL_COVERAGE_SEEDS || REQUIRED_COVERAGE.iter().all(|what| total_coverage.contains_key(what)),
        "the seeds did not cover all of {REQUIRED_COVERAGE:?}"
    );
}
