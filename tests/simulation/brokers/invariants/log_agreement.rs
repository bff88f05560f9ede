//! All members commit the same bytes, for ever; and what was acknowledged is among them.

/// What the group has committed, as the first member that knew had it.
#[derive(Debug, Default)]
pub struct CommittedLog {
    pub bytes: Vec<u8>,
}

impl CommittedLog {
    /// A member has committed these bytes at `at`, and everything below.
    pub fn commit(&mut self, member: usize, at: usize, bytes: &[u8]) -> Result<(), String> {
        let known = self.bytes.get(at..).ok_or(format!("n{member} commits {at} before what is below"))?;
        let (overlap, new) = bytes.split_at(known.len().min(bytes.len()));
        // As a rule they are: one look at all of them costs less than one at each.
        if known[..overlap.len()] != *overlap {
            let index = known.iter().zip(overlap).take_while(|(known, byte)| known == byte).count();
            return Err(format!("n{member} has committed other bytes at {}", at + index));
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
