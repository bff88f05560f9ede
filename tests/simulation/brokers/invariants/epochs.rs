//! Each life of a leader writes under a number of its own, also when the lives before were lost with their disk.

/// The numbers of the lives of one leader.
pub fn check(lives: &[i32]) -> Result<(), String> {
    let Some((newest, before)) = lives.split_last() else { return Ok(()) };
    if before.contains(newest) {
        return Err(format!("an epoch has the number of another one: {lives:?}"));
    }
    Ok(())
}

#[test]
fn a_number_used_twice_is_noticed() {
    assert_eq!(check(&[1, 2, 5]), Ok(()));
    assert!(check(&[1, 2, 1]).is_err());
}
