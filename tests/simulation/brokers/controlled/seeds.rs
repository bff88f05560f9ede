//! Random runs of Controllers and their broker groups.

use super::{Bug, Scenario, World};
use crate::brokers::cluster::{Coverage, assert_seeds_catch};
use crate::runner::{run_panicking_seeds, selected_bugs};
use crate::support::rng::SeededRng;

/// Number of seeds that run by default.
const SEEDS: u64 = 30;

/// Number of seeds within which each bug in `BUGS` must cause the violation listed with it.
const BUG_SEEDS: u64 = 200;
/// The bugs that many seeds expose, each with a part of its violation. `stories.rs` catches the others.
const BUGS: [(Bug, &str); 6] = [
    (Bug::NoLease, "two masters accept writes"),
    (Bug::ShrinkWithoutController, "two masters accept writes"),
    (Bug::TreatDisconnectAsExit, "two masters accept writes"),
    // Several violations start with this word, such as "two masters of epoch" and "two replicas have the id".
    (Bug::ControllerSkipsSave, "two "),
    (Bug::ReportBeforeFlush, "has lost the message"),
    (Bug::SkipTruncation, "lacks the message"),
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

fn run(seed: u64, bug: Option<Bug>) -> Coverage {
    let mut rng = SeededRng::new(seed);
    let mut scenario = Scenario::new(&mut rng).tuned_for_bug(bug);
    if bug.is_none() && seed.is_multiple_of(2) {
        scenario = scenario.with_restores(&mut rng);
    }
    let mut world = World::with_scenario(rng, scenario, bug);
    world.choose_store_features(seed);
    world.run_with_faults();
    world.coverage
}

#[test]
fn controlled_injected_bugs_are_caught() {
    for (bug, expected) in selected_bugs(&BUGS, |(bug, _)| format!("{bug:?}")) {
        assert_seeds_catch(bug, expected, BUG_SEEDS, |seed| drop(run(seed, Some(bug))));
    }
}

/// Without restores, the Controllers need none of the fields that 0.1.0 brokers lack.
#[test]
fn seeds_of_brokers_that_report_no_history() {
    run_panicking_seeds(SEEDS, |seed| drop(run(seed, Some(Bug::HideHistory))));
}

#[test]
fn controlled_seeds() {
    let mut coverage = Coverage::default();
    let count = run_panicking_seeds(SEEDS, |seed| coverage.add(&run(seed, None)));
    println!("{coverage:#?}");
    if count >= FULL_COVERAGE_SEEDS {
        coverage.assert_covers(&REQUIRED_COVERAGE);
    }
}
