//! Ranges of seeds, and planted bugs.

use super::{Bug, Coverage, run};

/// Seeds of an ordinary run.
const SEEDS: u64 = 30;

/// Each bug with the violation that it must lead to, within so many seeds.
const BUG_SEEDS: u64 = 200;
const BUGS: [(Bug, &str); 7] = [
    (Bug::HideLogLoss, "lacks the message"),
    (Bug::NoLease, "two masters take messages"),
    (Bug::ShrinkWithoutController, "two masters take messages"),
    (Bug::TreatDisconnectAsExit, "two masters take messages"),
    (Bug::ControllerSkipsSave, "two "),
    (Bug::ReportBeforeFlush, "has lost the message"),
    (Bug::SkipTruncation, "not whole"),
];

/// What so many seeds must have met.
const FULL_COVERAGE_SEEDS: u64 = 500;
const REQUIRED_COVERAGE: [&str; 10] = [
    "crashes within a cut",
    "ends known for certain",
    "lives ended by their disk",
    "logs cut back",
    "masters elected in doubt",
    "masters fenced",
    "masters named by an operator",
    "messages acknowledged without a Controller",
    "starts without acknowledged bytes",
    "stops in order",
];

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn run_seed(seed: u64, bug: Option<Bug>) -> Result<Coverage, String> {
    std::panic::catch_unwind(|| run(seed, bug, env_number("SIM_SEED").is_some())).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        format!("seed {seed}: {}", text.unwrap_or("a panic"))
    })
}

#[test]
fn controlled_injected_bugs_are_caught() {
    for (bug, expected) in BUGS {
        let caught = (0..BUG_SEEDS)
            .filter_map(|seed| run_seed(seed, Some(bug)).err())
            .find(|violation| violation.contains(expected));
        println!("{bug:?}: {}", caught.unwrap_or_else(|| panic!("{bug:?} is not caught within {BUG_SEEDS} seeds")));
    }
}

/// The master loses its power before it has synced what its slave has.
#[test]
fn a_slave_exposes_no_message_that_its_master_may_still_lose() {
    run_seed(581, None).unwrap();
}

#[test]
fn slaves_find_a_master_whose_former_address_was_registered_last() {
    run_seed(3171, None).unwrap();
}

/// The first master is cut off from the Controller all the time.
#[test]
fn a_restarted_replica_grants_no_lease_to_a_master_that_it_replaced() {
    run_seed(2057, None).unwrap();
}

#[test]
fn controlled_seeds() {
    let range = (env_number("SIM_FROM").unwrap_or(0), env_number("SIM_SEEDS").unwrap_or(SEEDS));
    let (from, count) = env_number("SIM_SEED").map_or(range, |seed| (seed, 1));
    let (mut all, mut failed) = (Coverage::new(), Vec::new());
    for seed in from..from + count {
        match run_seed(seed, None) {
            Ok(coverage) => coverage.into_iter().for_each(|(name, times)| *all.entry(name).or_default() += times),
            Err(violation) => failed.push(violation),
        }
    }
    println!("{count} seeds, {} failed: {all:#?}", failed.len());
    assert!(failed.is_empty(), "{failed:#?}; SIM_SEED=n tells the story of one");
    assert!(
        count < FULL_COVERAGE_SEEDS || REQUIRED_COVERAGE.iter().all(|what| all.contains_key(what)),
        "not all of {REQUIRED_COVERAGE:?} was met"
    );
}
