//! Tests that run the DLedger simulation: ranges of seeds, seeds that once exposed a bug, and deliberately injected
//! bugs.

use super::bugs::Bug;
use super::coverage::Coverage;
use super::run;
use super::scenario::{COPY_AND_ADDRESS_FAULTS, Fault};

/// Number of seeds that run by default.
const SEEDS: u64 = 40;

/// A run of at least this many seeds must hit every coverage counter.
const FULL_COVERAGE_SEEDS: u64 = 500;

/// Number of seeds within which each injected bug must be detected.
const BUG_SEEDS: u64 = 40;

/// Bugs that only a few seeds expose, each with the first such seed. The search for the bug starts at that seed.
const FIRST_EXPOSING_SEEDS: [(Bug, u64); 7] = [
    (Bug::IgnoreDiskFailure, 12),
    (Bug::RespondBeforeCommit, 21),
    (Bug::SkipQueueEndsQuery, 126),
    (Bug::RestartQueueAtZero, 147),
    (Bug::VoteDespiteLogLoss, 49),
    (Bug::TrustWallClock, 91),
    (Bug::AcceptSendBeforeTurn, 104),
];

/// Seeds that exposed bugs that have since been fixed:
///
/// - 196 and 1231: deleted consume queues were rebuilt only in memory, but recovery treated them as complete after the
///   next crash.
/// - 648: only the leader lacked a delayed message.
/// - 817: a corrupt topic change was applied.
/// - 1628: a bit flipped in data that the member had written before a restart.
/// - 1867 and 4950: the queue offset field was corrupted in a record that the member did not know to be committed.
/// - 2915: a member lost its queues and restarted a fully expired queue at offset 0.
/// - 3518: the directory of a consume queue file was never fsynced, neither before nor after a restart.
/// - 100050: the committed log contained a corrupt topic change.
const REGRESSION_SEEDS: [u64; 10] = [196, 648, 817, 1_231, 1_628, 1_867, 2_915, 3_518, 4_950, 100_050];

pub(super) fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs one seed. A panic also counts as a violation.
fn run_seed(seed: u64, bug: Option<Bug>, added_faults: &[Fault]) -> Result<Coverage, String> {
    let outcome = std::panic::catch_unwind(|| run(seed, bug, added_faults));
    outcome.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(text.or(panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or("a panic".to_owned()))
    })
}

#[test]
fn dledger_injected_bugs_are_caught() {
    let selected_bug = std::env::var("SIM_BUG").ok();
    let seeds = env_number("SIM_SEEDS").unwrap_or(BUG_SEEDS);
    for bug in Bug::ALL
        .into_iter()
        .filter(|bug| selected_bug.as_ref().is_none_or(|selected_bug| format!("{bug:?}") == *selected_bug))
    {
        let first_exposing =
            FIRST_EXPOSING_SEEDS.iter().find(|(listed_bug, _)| *listed_bug == bug && seeds == BUG_SEEDS);
        let from = env_number("SIM_FROM").unwrap_or(first_exposing.map_or(0, |(_, seed)| *seed));
        let caught = (from..from + seeds)
            .find_map(|seed| run_seed(seed, Some(bug), &[]).err().map(|violation| (seed, violation)));
        match caught {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}: {violation}"),
            None => panic!("{bug:?} is not caught within {seeds} seeds"),
        }
    }
}

#[test]
fn dledger_regression_seeds() {
    for seed in REGRESSION_SEEDS {
        let outcome = run_seed(seed, None, &[]);
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn dledger_seeds() {
    let from = env_number("SIM_FROM").unwrap_or(0);
    let range = match env_number("SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => from..from + env_number("SIM_SEEDS").unwrap_or(SEEDS),
    };
    let (mut total_coverage, mut failed) = (Coverage::default(), Vec::new());
    let count = range.end - range.start;
    // With `SIM_KEEP_GOING=1`, the remaining seeds still run after a violation.
    let keeps_going = env_number("SIM_KEEP_GOING").is_some();
    for seed in range {
        let added_faults: &[Fault] = if seed % 3 == 0 { &[] } else { &COPY_AND_ADDRESS_FAULTS };
        match run_seed(seed, None, added_faults) {
            Ok(coverage) => total_coverage.add(&coverage),
            Err(violation) => {
                let line = format!(
                    "seed {seed}: {violation}; repeat it with SIM_SEED={seed} cargo test --test simulation \
                     dledger_seeds"
                );
                println!("{line}");
                failed.push(line);
                if !keeps_going {
                    break;
                }
            }
        }
    }
    println!("{count} seeds, {} failed:\n{}", failed.len(), total_coverage.report());
    assert!(failed.is_empty(), "{failed:#?}");
    if count >= FULL_COVERAGE_SEEDS {
        total_coverage.assert_complete();
    }
}
