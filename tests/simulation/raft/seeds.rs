//! Tests that run the Raft simulation: ranges of seeds and injected bugs.

use crate::raft::bugs::Bug;
use crate::raft::coverage::Coverage;
use crate::raft::world;
use crate::runner::{catch_panic, env_number, is_replay, run_seeds};

/// The default number of seeds.
const SEEDS: u64 = 400;

/// The number of seeds searched for one that catches a planted bug.
const BUG_SEEDS: u64 = 20_000;

/// Runs one seed. A panic also counts as a violation.
fn run_seed(seed: u64, bug: Option<Bug>) -> Result<Coverage, String> {
    catch_panic(|| world::run(seed, bug, is_replay() && bug.is_none()))
}

#[test]
fn seeds() {
    let mut total_coverage = Coverage::default();
    let count = run_seeds(SEEDS, |seed| run_seed(seed, None).map(|coverage| total_coverage.merge(&coverage)));
    println!("{}", total_coverage.report());
    if count >= SEEDS {
        total_coverage.assert_complete();
    }
}

/// With `SIM_BUG=Name`, searches `SIM_SEEDS` seeds for that bug only, even if it is rare.
#[test]
fn planted_bugs_are_caught() {
    let selected_bug = std::env::var("SIM_BUG").ok();
    let is_full = env_number("SIM_FULL").is_some();
    let is_selected =
        |bug: &Bug| selected_bug.as_ref().map_or(bug.is_found_by_search(is_full), |name| format!("{bug:?}") == *name);
    for bug in Bug::ALL.into_iter().filter(is_selected) {
        let mut seeds = 0..env_number("SIM_SEEDS").unwrap_or(BUG_SEEDS);
        let caught = seeds.find_map(|seed| run_seed(seed, Some(bug)).err().map(|violation| (seed, violation)));
        let (seed, violation) = caught.unwrap_or_else(|| panic!("{bug:?} is not caught"));
        println!("{bug:?}: seed {seed}: {violation}");
    }
}
