//! Invariant: all members commit the same bytes, and committed bytes never change. `dledger/clients.rs` checks that the
//! committed log includes every acknowledged message.

/// The group's committed log. Each byte is taken from the first member that committed it.
#[derive(Debug, Default)]
pub struct CommittedLog {
    pub bytes: Vec<u8>,
}

impl CommittedLog {
    /// Records that `member` has committed `bytes` at offset `at`, and everything before them. Fails if they conflict
    /// with the known log.
    pub fn commit(&mut self, member: usize, at: usize, bytes: &[u8]) -> Result<(), String> {
        let known = self
            .bytes
            .get(at..)
            .ok_or(format!("n{member} commits offset {at} before the preceding bytes are committed"))?;
        let (overlap, new) = bytes.split_at(known.len().min(bytes.len()));
        // The bytes almost always match, and one slice comparison is cheaper than comparing byte by byte.
        if known[..overlap.len()] != *overlap {
            let index = known.iter().zip(overlap).take_while(|(known, byte)| known == byte).count();
            return Err(format!("n{member} has committed different bytes at {}", at + index));
        }
        self.bytes.extend_from_slice(new);
        Ok(())
    }
}

#[test]
fn conflicting_committed_bytes_are_detected() {
    let mut log = CommittedLog::default();
    assert_eq!(log.commit(0, 0, b"abc"), Ok(()));
    assert_eq!(log.commit(1, 1, b"bcd"), Ok(()));
    assert_eq!(log.bytes, b"abcd");
    assert!(log.commit(2, 2, b"cX").is_err());
    assert!(log.commit(2, 9, b"z").is_err());
}
