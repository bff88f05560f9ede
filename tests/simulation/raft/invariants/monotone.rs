//! Monotonicity: the persisted term and membership never regress, and neither does the commit offset within one run of
//! a process.

use mqcontainer_raft::HardState;

/// Checks that a newly saved hard state does not lower the term or the membership id, or change the vote within a term.
pub fn check_disk(member: usize, before: &HardState, after: &HardState) -> Result<(), String> {
    let vote_changed = before.term == after.term && before.voted_for.is_some() && before.voted_for != after.voted_for;
    match after.term < before.term || after.membership.id < before.membership.id || vote_changed {
        true => Err(format!("n{member} regresses from {before:?} to {after:?}")),
        false => Ok(()),
    }
}

/// Checks that a new commit offset is higher than the previous one.
pub fn check_committed(member: usize, before: i64, after: i64) -> Result<(), String> {
    match after <= before {
        true => Err(format!("n{member} commits up to {after}, but had already committed up to {before}")),
        false => Ok(()),
    }
}

#[test]
fn regressed_hard_state_or_commit_offset_is_detected() {
    use mqcontainer_raft::{MemberId, Term};
    let hard_state = |term, voted: Option<u32>| HardState {
        term: Term(term),
        voted_for: voted.map(MemberId),
        ..HardState::default()
    };
    assert_eq!(check_disk(0, &hard_state(3, None), &hard_state(3, Some(1))), Ok(()));
    assert_eq!(check_disk(0, &hard_state(3, Some(1)), &hard_state(4, None)), Ok(()));
    assert!(check_disk(0, &hard_state(3, Some(1)), &hard_state(3, None)).is_err());
    assert!(check_disk(0, &hard_state(3, None), &hard_state(2, None)).is_err());
    assert_eq!(check_committed(0, 10, 11), Ok(()));
    assert!(check_committed(0, 10, 10).is_err());
}
