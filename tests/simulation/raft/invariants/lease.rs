//! Lease safety: while one member accepts a write, no other member could accept one. The lease holders are the running
//! members that would accept a write at that moment.

/// Checks that `writer`, which is accepting a write, is the only member that may accept writes at this moment.
pub fn check(writer: usize, lease_holders: &[usize]) -> Result<(), String> {
    match lease_holders {
        [only] if *only == writer => Ok(()),
        others => Err(format!("n{writer} accepts a write, but the lease holders are {others:?}")),
    }
}

#[test]
fn two_lease_holders_are_detected() {
    assert_eq!(check(1, &[1]), Ok(()));
    assert!(check(1, &[0, 1]).is_err() && check(1, &[0]).is_err() && check(1, &[]).is_err());
}
