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

/// Asserts that a script passes without the bug, and fails with it for a reason that contains `expected`.
pub fn assert_noticed(bug: Bug, expected: &str, script: impl Fn(Option<Bug>)) {
    script(None);
    let violation = runner::violation_of(|| script(Some(bug))).unwrap_or_else(|| panic!("{bug:?} is not noticed"));
    assert!(violation.contains(expected), "{bug:?} causes another violation: {violation}");
}

#[test]
fn a_deletion_without_a_grace_period_is_noticed() {
    let violation = |seed, bug| runner::violation_of(|| seeds::run(seed, bug, &Coverage::default()));
    let notices =
        |seed: &u64| violation(*seed, Some(Bug::DeleteAtOnce)).is_some_and(|it| it.contains("is deleted, although"));
    let seed = (0..200).find(notices).expect("no seed notices the bug");
    assert_eq!(violation(seed, None), None);
}
