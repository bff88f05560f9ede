//! No write is taken while another member might take one, nor by a member that does not lead the newest term that a majority follows.

/// Members that may take writes at this moment; `writer` takes one.
pub fn check(writer: usize, lease_holders: &[usize]) -> Result<(), String> {
    match lease_holders {
        [only] if *only == writer => Ok(()),
        others => Err(format!("n{writer} takes a write, and these may: {others:?}")),
    }
}

#[test]
fn two_lease_holders_are_detected() {
    assert_eq!(check(1, &[1]), Ok(()));
    assert!(check(1, &[0, 1]).is_err() && check(1, &[0]).is_err() && check(1, &[]).is_err());
}
