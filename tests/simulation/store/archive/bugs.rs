//! Bugs that the simulator injects into a store's surroundings, to prove that the checks notice what each would cause.
//! `SIM_SEEDS=n cargo test --test simulation archive::bugs -- --nocapture` searches further.

use super::coverage::Coverage;
use super::seeds;
use super::world::World;
use crate::runner;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Hidden objects get no grace period.
    DeleteAtOnce,
    /// A wrong wall clock advances the grace period.
    WaitByWallClock,
    /// A copy goes on under the id of its original.
    CopyKeepsId,
    /// The store does not remember that it has an archive.
    ForgetArchive,
    /// A restart makes a new replica forget that it lacks the history.
    ForgetAwaitedHistory,
}

impl World {
    pub fn has_bug(&self, bug: Bug) -> bool {
        self.scenario.bug == Some(bug)
    }
}

/// Searches from `first_seed` on for a seed that passes without the bug, and with it fails for one of the `reasons`.
fn assert_caught(bug: Bug, first_seed: u64, reasons: &[&str]) {
    let run = |seed, bug| {
        runner::catch_panic(|| {
            seeds::run(seed, bug, &Coverage::default());
            Ok(())
        })
    };
    let is_caught = |seed: &u64| run(*seed, Some(bug)).is_err_and(|error| reasons.iter().any(|it| error.contains(it)));
    let seed = (first_seed..first_seed + runner::env_number("SIM_SEEDS").unwrap_or(200)).find(is_caught);
    let seed = seed.unwrap_or_else(|| panic!("no seed notices {bug:?}"));
    println!("seed {seed} notices {bug:?}");
    assert_eq!(run(seed, None), Ok(()));
}

#[test]
fn a_deletion_without_a_grace_period_is_noticed() {
    assert_caught(Bug::DeleteAtOnce, 0, &["is deleted, although"]);
}

#[test]
fn a_grace_period_that_a_wrong_clock_shortens_is_noticed() {
    assert_caught(Bug::WaitByWallClock, 101, &["is deleted, although"]);
}

#[test]
fn a_copy_with_the_id_of_its_original_is_noticed() {
    assert_caught(Bug::CopyKeepsId, 20, &["the copy deletes", "skips", "the min offset"]);
}

#[test]
fn a_missing_directory_that_counts_as_empty_is_noticed() {
    assert_caught(Bug::ForgetArchive, 1, &["skips", "the min offset"]);
}

#[test]
fn a_new_replica_that_forgets_the_missing_history_is_noticed() {
    assert_caught(Bug::ForgetAwaitedHistory, 27, &["skips", "the min offset"]);
}
