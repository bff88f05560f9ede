//! State machine safety (Raft 5.4.3): all members commit the same record at a given offset, and it never changes. No
//! member truncates data that it has committed.
//!
//! Records are identified by their end offset. A record's `chain_hash` covers it and all records before it, so equal
//! hashes mean equal logs up to that record.

use crate::raft::log::{Log, Record};

/// All records that any member has ever committed.
#[derive(Debug, Default)]
pub struct CommittedLog {
    pub records: Vec<Record>,
    /// The term in which each record was committed.
    terms: Vec<i32>,
}

impl CommittedLog {
    pub fn end(&self) -> i64 {
        self.records.last().map_or(0, |record| record.end)
    }

    fn record_ending_at(&self, end: i64) -> Option<&Record> {
        let count_up_to_end = self.records.partition_point(|record| record.end <= end);
        count_up_to_end.checked_sub(1).map(|index| &self.records[index]).filter(|record| record.end == end)
    }

    /// Returns the last record that was committed before `term`.
    pub fn last_before_term(&self, term: i32) -> Option<&Record> {
        self.terms.partition_point(|committed| *committed < term).checked_sub(1).map(|index| &self.records[index])
    }

    /// Records that `member` commits its log up to `end` in `term`. Fails if that conflicts with an earlier commit.
    pub fn record_commit(&mut self, (member, term): (usize, i32), end: i64, log: &Log) -> Result<(), String> {
        let violation = |reason| Err(format!("n{member} commits up to {end}, {reason}"));
        let Some(last) = log.record_ending_at(end) else { return violation("but no record of its log ends there") };
        if end <= self.end() {
            return match self.record_ending_at(end) {
                Some(known) if known.chain_hash == last.chain_hash => Ok(()),
                _ => violation("but a different record was committed there"),
            };
        }
        let (first_new, committed_count) = (log.count_up_to(self.end()), self.records.len());
        if first_new != committed_count
            || (committed_count > 0
                && log.records[committed_count - 1].chain_hash != self.records[committed_count - 1].chain_hash)
        {
            return violation("but different records were committed before that offset");
        }
        self.records.extend_from_slice(&log.records[first_new..log.count_up_to(end)]);
        self.terms.resize(self.records.len(), term);
        Ok(())
    }

    /// Checks that truncating a log to `to` removes no committed data.
    pub fn check_truncation(member: usize, to: i64, committed: i64) -> Result<(), String> {
        match to < committed {
            true => Err(format!("n{member} truncates its log to {to}, but has committed up to {committed}")),
            false => Ok(()),
        }
    }
}

#[test]
fn conflicting_commit_is_detected() {
    // Builds a log of term 1 with one five-byte record per tag. The tag stands for the record's content.
    let log = |tags: &[u64]| {
        let mut log = Log::default();
        for tag in tags {
            log.append(1, *tag, 5);
        }
        log
    };
    let mut committed_log = CommittedLog::default();
    assert_eq!(committed_log.record_commit((0, 1), 10, &log(&[1, 2, 3])), Ok(()));
    assert_eq!(committed_log.record_commit((1, 1), 5, &log(&[1, 9])), Ok(()));
    assert!(committed_log.record_commit((1, 1), 10, &log(&[1, 9])).is_err());
    assert!(committed_log.record_commit((1, 1), 15, &log(&[1, 9, 3])).is_err());
    assert!(committed_log.record_commit((1, 1), 12, &log(&[1, 2, 3])).is_err());
    assert_eq!(committed_log.record_commit((1, 1), 15, &log(&[1, 2, 4])), Ok(()));
    assert!(CommittedLog::check_truncation(0, 9, 10).is_err() && CommittedLog::check_truncation(0, 10, 10).is_ok());
}
