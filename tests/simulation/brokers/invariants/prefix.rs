//! Invariant: a follower's log is a byte-for-byte prefix of its leader's log.

/// Compares the bytes that both logs have from offset `at`.
pub fn check(at: i64, leader: &[u8], follower: &[u8]) -> Result<(), String> {
    let length = leader.len().min(follower.len());
    if leader[..length] == follower[..length] {
        return Ok(());
    }
    match leader.iter().zip(follower).position(|(one, other)| one != other) {
        Some(index) => Err(format!("the logs differ at {}", at + index as i64)),
        None => Ok(()),
    }
}

#[test]
fn a_flipped_bit_is_detected() {
    assert_eq!(check(7, b"abc", b"abc"), Ok(()));
    assert!(check(7, b"abc", b"abd").is_err());
}
