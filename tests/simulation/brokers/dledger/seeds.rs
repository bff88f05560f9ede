//! Tests that run the DLedger simulation: ranges of seeds and injected bugs.

use super::bugs::Bug;
use super::coverage::Coverage;
use super::scenario::{COPY_AND_ADDRESS_FAULTS, Fault};
use super::{SeededRng, World, new_world, run, run_world};
use crate::runner::{catch_panic, env_number, run_seeds, selected_bugs};

/// Number of seeds that run by default.
const SEEDS: u64 = 40;

/// A run of at least this many seeds must hit every coverage counter.
const FULL_COVERAGE_SEEDS: u64 = 500;

/// Number of seeds within which each injected bug must be detected.
const BUG_SEEDS: u64 = 40;

/// A bug that only a few scenarios expose. Its search keeps one of them and varies only the schedule of faults and
/// delays, so it still succeeds after a change of the broker has shifted the random numbers.
struct RareBug {
    bug: Bug,
    scenario_seed: u64,
    /// The schedule with which the search starts, because it is known to expose the bug.
    first_schedule_seed: u64,
}

impl RareBug {
    /// Runs the scenario with the faults and delays of `schedule_seed`. `injected` is the bug, or `None` for a control
    /// run.
    fn run(&self, schedule_seed: u64, injected: Option<Bug>) -> Result<Coverage, String> {
        let mut world = World { fault_rng: SeededRng::new(schedule_seed), ..new_world(self.scenario_seed, injected) };
        self.bug.favor(&mut world.scenario);
        catch_panic(|| run_world(&mut world))
    }
}

const RARE_BUGS: [RareBug; 8] = [
    RareBug { bug: Bug::IgnoreDiskFailure, scenario_seed: 12, first_schedule_seed: 2 },
    RareBug { bug: Bug::RespondBeforeCommit, scenario_seed: 21, first_schedule_seed: 11 },
    RareBug { bug: Bug::SkipQueueEndsQuery, scenario_seed: 126, first_schedule_seed: 632 },
    RareBug { bug: Bug::RestartQueueAtZero, scenario_seed: 147, first_schedule_seed: 250 },
    RareBug { bug: Bug::VoteDespiteLogLoss, scenario_seed: 49, first_schedule_seed: 8 },
    RareBug { bug: Bug::ReadyAtOnce, scenario_seed: 49, first_schedule_seed: 0 },
    RareBug { bug: Bug::TrustWallClock, scenario_seed: 91, first_schedule_seed: 86 },
    RareBug { bug: Bug::AcceptSendBeforeTurn, scenario_seed: 104, first_schedule_seed: 28 },
];

#[test]
fn dledger_injected_bugs_are_caught() {
    let seeds = env_number("SIM_SEEDS").unwrap_or(BUG_SEEDS);
    for bug in selected_bugs(&Bug::ALL, |bug| format!("{bug:?}")) {
        let rare_bug = RARE_BUGS.iter().find(|rare_bug| rare_bug.bug == bug);
        let from = env_number("SIM_FROM").unwrap_or(rare_bug.map_or(0, |rare_bug| rare_bug.first_schedule_seed));
        let run_with_bug = |seed| match rare_bug {
            Some(rare_bug) => rare_bug.run(seed, Some(bug)),
            None => catch_panic(|| run(seed, Some(bug), &[])),
        };
        let caught = (from..from + seeds).find_map(|seed| run_with_bug(seed).err().map(|violation| (seed, violation)));
        let Some((seed, violation)) = caught else { panic!("{bug:?} is not caught within {seeds} seeds") };
        println!("{bug:?}: seed {seed}: {violation}");
        // No other test runs these schedules, so the violation could otherwise be a real fault.
        if let Some(Err(violation)) = rare_bug.map(|rare_bug| rare_bug.run(seed, None)) {
            panic!("seed {seed} of {bug:?} also fails without the bug: {violation}");
        }
    }
}

#[test]
fn dledger_seeds() {
    let mut total_coverage = Coverage::default();
    let count = run_seeds(SEEDS, |seed| {
        let added_faults: &[Fault] = if seed % 3 == 0 { &[] } else { &COPY_AND_ADDRESS_FAULTS };
        run(seed, None, added_faults).map(|coverage| total_coverage.add(&coverage))
    });
    println!("{}", total_coverage.report());
    if count >= FULL_COVERAGE_SEEDS {
        total_coverage.assert_complete();
    }
}
