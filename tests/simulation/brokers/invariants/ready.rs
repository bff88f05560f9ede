//! Who says that it is ready has what was acknowledged: only then may the next disk be replaced.

/// A follower is ready; where the acknowledged messages begin that it lacks.
pub fn check(member: usize, missing_offsets: &[i64]) -> Result<(), String> {
    match missing_offsets.first() {
        Some(offset) => Err(format!("member {member} says that it is ready and lacks the message at {offset}")),
        None => Ok(()),
    }
}

#[test]
fn a_follower_that_is_ready_too_early_is_detected() {
    assert_eq!(check(1, &[]), Ok(()));
    assert!(check(1, &[100]).is_err());
}
