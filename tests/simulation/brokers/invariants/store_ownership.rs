//! Invariant: a broker neither opens nor modifies the store directory of another broker.

/// Checks the outcome of starting `member` on another broker's store: whether it opened the store, and whether the
/// files are unchanged.
pub fn check(member: usize, is_opened: bool, is_unchanged: bool) -> Result<(), String> {
    match (is_opened, is_unchanged) {
        (true, _) => Err(format!("member {member} has opened the store of another broker")),
        (false, false) => Err(format!("member {member} has modified the store of another broker")),
        (false, true) => Ok(()),
    }
}

#[test]
fn opening_or_changing_a_foreign_store_is_detected() {
    assert_eq!(check(1, false, true), Ok(()));
    assert!(check(1, true, true).is_err());
    assert!(check(1, false, false).is_err());
}
