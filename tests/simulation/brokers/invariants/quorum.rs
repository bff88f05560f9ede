//! A leader commits only what a majority of its voters hold, as safe as their flush mode promises.

/// A leader has committed everything below `end`; `held` says of each voter how far it holds the leader's log.
pub fn check(end: i64, log_ends: &[i64]) -> Result<(), String> {
    let holders = log_ends.iter().filter(|log_ends| **log_ends >= end).count();
    if 2 * holders <= log_ends.len() {
        return Err(format!("{end} is committed, and only {holders} voters hold it: {log_ends:?}"));
    }
    Ok(())
}

#[test]
fn a_commit_without_a_majority_is_detected() {
    assert_eq!(check(100, &[100, 100, 0]), Ok(()));
    assert_eq!(check(100, &[100]), Ok(()));
    assert!(check(100, &[100, 99, 0]).is_err());
    assert!(check(100, &[100, 0]).is_err());
}
