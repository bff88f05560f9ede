//! Commit rule (Raft 5.4.2): a leader commits only data that a majority of its voters has stored durably, and only up
//! to a record of its own term.

use mqcontainer_raft::{MemberId, Membership};

use crate::raft::log::{Log, Record};

/// Checks a commit up to the record `last` by the leader of `term`. `log_of` returns a member's log and the offset up
/// to which that log is durable. Equal `chain_hash` values mean equal logs up to that record.
pub fn check<'a>(
    (term, membership): (i32, &Membership),
    last: &Record,
    log_of: impl Fn(MemberId) -> (&'a Log, i64),
) -> Result<(), String> {
    if last.term != term {
        return Err(format!(
            "the leader of term {term} commits up to {}, which ends a record of term {}",
            last.end, last.term
        ));
    }
    let holds = |member: &MemberId| {
        let (log, durable) = log_of(*member);
        durable >= last.end && log.record_ending_at(last.end).is_some_and(|record| record.chain_hash == last.chain_hash)
    };
    let holders: std::collections::BTreeSet<MemberId> = membership.voters.iter().copied().filter(holds).collect();
    match membership.is_quorum(&holders) {
        true => Ok(()),
        false => Err(format!(
            "the log up to {} is committed in term {term}, but only {holders:?} of {membership:?} have it",
            last.end
        )),
    }
}

#[test]
fn commit_without_quorum_or_of_an_old_term_is_detected() {
    let mut log = Log::default();
    // The arguments are the record's term, a tag that stands for its content, and its length.
    let last = log.append(2, 7, 10);
    let empty = Log::default();
    let members = Membership::initial([MemberId(0), MemberId(1), MemberId(2)]);
    let held_by = |count: u32, durable| {
        let (log, empty) = (&log, &empty);
        check((2, &members), &last, move |member| if member.0 < count { (log, durable) } else { (empty, 0) })
    };
    assert_eq!(held_by(2, 10), Ok(()));
    assert!(held_by(1, 10).is_err() && held_by(2, 9).is_err());
    assert!(check((3, &members), &last, |_| (&log, 10)).is_err());
}
