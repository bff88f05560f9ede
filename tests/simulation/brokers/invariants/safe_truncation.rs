//! A follower never gives up an acknowledged message: when its log is cut back, or begins anew, each that it held is still in the log or
//! in what was set aside. That its leader was allowed to lose it changes nothing.

/// A follower has given up the end of its log; where the acknowledged messages begin that are nowhere on its disk now.
pub fn check(member: usize, lost_offsets: &[i64]) -> Result<(), String> {
    match lost_offsets.first() {
        Some(offset) => Err(format!("member {member} has thrown the acknowledged message at {offset} away")),
        None => Ok(()),
    }
}

#[test]
fn a_discarded_message_is_detected() {
    assert_eq!(check(1, &[]), Ok(()));
    assert!(check(1, &[100]).is_err());
}
