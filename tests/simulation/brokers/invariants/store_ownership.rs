//! The folder of another broker is not opened, and nothing in it changes.

/// Who was to open it did, or not; and what is in the folder afterwards is what was there, or not.
pub fn check(member: usize, is_opened: bool, is_unchanged: bool) -> Result<(), String> {
    match (is_opened, is_unchanged) {
        (true, _) => Err(format!("member {member} has opened the folder of another broker")),
        (false, false) => Err(format!("member {member} has changed the folder of another broker")),
        (false, true) => Ok(()),
    }
}

#[test]
fn opening_or_changing_a_foreign_store_is_detected() {
    assert_eq!(check(1, false, true), Ok(()));
    assert!(check(1, true, true).is_err());
    assert!(check(1, false, false).is_err());
}
