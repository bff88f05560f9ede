//! A leader commits only what a majority of its voters hold, as safe as their flush mode promises.

/// A leader has committed everything below `end`; `held` says of each voter how far it holds the leader's log.
pub fn check(end: i64, held: &[i64]) -> Result<(), String> {
    let holding = held.iter().filter(|held| **held >= end).count();
    if 2 * holding <= held.len() {
        return Err(format!("{end} is committed, and only {holding} voters hold it: {held:?}"));
    }
    Ok(())
}

#[test]
fn a_commit_without_a_majority_is_noticed() {
    assert_eq!(check(100, &[100, 100, 0]), Ok(()));
    assert_eq!(check(100, &[100]), Ok(()));
    assert!(check(100, &[100, 99, 0]).is_err());
    assert!(check(100, &[100, 0]).is_err());
}
