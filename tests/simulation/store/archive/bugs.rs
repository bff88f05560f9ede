//! Bugs that the simulator injects into a store's surroundings, to prove that the checks notice what each would cause.
//! The scripts of `rules.rs` catch those that few seeds expose.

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

/// Asserts that a script passes without the bug, and fails with it.
pub fn assert_noticed(bug: Bug, script: impl Fn(Option<Bug>)) {
    script(None);
    assert!(runner::violation_of(|| script(Some(bug))).is_some(), "{bug:?} is not noticed");
}

#[test]
fn a_deletion_without_a_grace_period_is_noticed() {
    let violation = |seed| runner::violation_of(|| seeds::run(seed, Some(Bug::DeleteAtOnce), &Coverage::default()));
    assert!((0..200).filter_map(violation).any(|violation| violation.contains("is deleted, although")));
}
