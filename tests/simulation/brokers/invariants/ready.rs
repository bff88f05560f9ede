//! Invariant: a broker that reports itself ready has the acknowledged messages. Operators rely on this when they
//! replace a group's disks one by one: they wait for one broker to be ready before they replace the disk of the next.

/// Checks a member that reports itself ready. `missing_offsets` are the physical offsets of the acknowledged messages
/// that it lacks.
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
