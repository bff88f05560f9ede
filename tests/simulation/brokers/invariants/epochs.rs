//! Each life of a leader writes under a number of its own, also when the lives before were lost with their disk.

/// The numbers of the lives of one leader.
pub fn check(epochs: &[i32]) -> Result<(), String> {
    let Some((newest, before)) = epochs.split_last() else { return Ok(()) };
    if before.contains(newest) {
        return Err(format!("an epoch has the number of another one: {epochs:?}"));
    }
    Ok(())
}

#[test]
fn a_reused_epoch_is_detected() {
    assert_eq!(check(&[1, 2, 5]), Ok(()));
    assert!(check(&[1, 2, 1]).is_err());
}
