//! Test entry points of the master-slave simulation: seed ranges and injected bugs.

use crate::brokers::bugs::Bug;
use crate::brokers::world::{self, Coverage, StartupMode};
use crate::runner::{catch_panic, env_number, run_seeds, selected_bugs};

/// Default number of seeds.
const SEEDS: u64 = 300;

/// Number of seeds within which each injected bug must be caught.
const BUG_SEEDS: u64 = 100;

/// Bugs that only few seeds expose, each with the first such seed. The search for the bug starts there.
const FIRST_EXPOSING_SEEDS: [(Bug, u64); 3] =
    [(Bug::CountLinksAsReplicas, 140), (Bug::SkipTruncation, 591), (Bug::RestartQueueAtZero, 342)];

/// Returns the startup mode: every seed uses the pre-online phase with `SIM_JOINS=1`, and none with `SIM_JOINS=0`.
fn startup_mode() -> StartupMode {
    match env_number("SIM_JOINS") {
        None => StartupMode::FromSeed,
        Some(0) => StartupMode::Immediate,
        Some(_) => StartupMode::PreOnline,
    }
}

/// Runs one seed. A panic counts as a violation.
fn run_seed(seed: u64, startup_mode: StartupMode, bug: Option<Bug>) -> Result<Coverage, String> {
    catch_panic(|| world::run(seed, startup_mode, bug))
}

#[test]
fn seeds() {
    let mut total_coverage = Coverage::default();
    let count =
        run_seeds(SEEDS, |seed| world::run(seed, startup_mode(), None).map(|coverage| total_coverage.add(coverage)));
    println!("{total_coverage:?}");
    if count >= SEEDS {
        total_coverage.assert_complete();
    }
}

#[test]
fn injected_bugs_are_caught() {
    for bug in selected_bugs(&Bug::ALL, |bug| format!("{bug:?}")) {
        let first_seed =
            FIRST_EXPOSING_SEEDS.iter().find(|(listed_bug, _)| *listed_bug == bug).map_or(0, |(_, seed)| *seed);
        let (from, count) =
            (env_number("SIM_FROM").unwrap_or(first_seed), env_number("SIM_SEEDS").unwrap_or(BUG_SEEDS));
        let caught = (from..from + count)
            .find_map(|seed| run_seed(seed, StartupMode::FromSeed, Some(bug)).err().map(|violation| (seed, violation)));
        match caught {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}: {violation}"),
            None => panic!("{bug:?} is not caught within {count} seeds"),
        }
    }
}
