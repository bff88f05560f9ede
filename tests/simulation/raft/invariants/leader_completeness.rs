//! Leader completeness (Raft 5.4): a committed record is in the log of the leader of every later term. A candidate
//! whose votes arrive late need not have the records that the leader of a later term has committed meanwhile.

use super::committed::CommittedLog;
use crate::raft::log::Log;

/// Checks the `log` of `member`, which has just become leader of `term`. It is enough to compare the last committed
/// record, because its `chain_hash` covers all records before it.
pub fn check(member: usize, term: i32, log: &Log, committed_log: &CommittedLog) -> Result<(), String> {
    let Some(last) = committed_log.last_before_term(term) else { return Ok(()) };
    match log.record_ending_at(last.end).is_some_and(|record| record.chain_hash == last.chain_hash) {
        true => Ok(()),
        false => Err(format!("n{member} leads term {term} and lacks what was committed up to {}", last.end)),
    }
}

#[test]
fn leader_missing_a_committed_record_is_detected() {
    let mut log = Log::default();
    // The arguments are the record's term, a tag that stands for its content, and its length.
    log.append(1, 7, 10);
    let mut committed_log = CommittedLog::default();
    assert_eq!(check(0, 2, &log, &committed_log), Ok(()));
    // Member 1 commits the record in term 3.
    committed_log.record_commit((1, 3), 10, &log).unwrap();
    assert_eq!(check(0, 2, &log, &committed_log), Ok(()));
    assert_eq!(check(0, 2, &Log::default(), &committed_log), Ok(()));
    assert!(check(0, 4, &Log::default(), &committed_log).is_err());
    let mut other = Log::default();
    other.append(1, 8, 10);
    assert!(check(0, 4, &other, &committed_log).is_err());
}
