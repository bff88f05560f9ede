//! While a member takes a write, no other one may.

/// A member has taken a write; `others` are those that would have taken one then.
pub fn check(writer: usize, others: &[usize]) -> Result<(), String> {
    match others {
        [] => Ok(()),
        _ => Err(format!("n{writer} takes a write while n{others:?} may too")),
    }
}

#[test]
fn a_second_writer_is_detected() {
    assert_eq!(check(0, &[]), Ok(()));
    assert!(check(0, &[2]).is_err());
}
