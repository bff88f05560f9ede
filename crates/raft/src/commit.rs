//! Calculation of the commit offset: the log position below which everything is committed (Raft's `commitIndex`).

use mqcontainer_protocol::ids::PhysicalOffset;

use super::{LogEnd, MemberId, Membership, Raft};

/// Returns the offset that a majority of the voters has reached. `durable` is the leader's own durable offset, and
/// `matched` returns the offset that a follower has reported. Learners and non-members do not count.
pub(super) fn majority_matched(
    membership: &Membership,
    me: MemberId,
    durable: PhysicalOffset,
    matched: impl Fn(MemberId) -> Option<PhysicalOffset>,
) -> PhysicalOffset {
    let offset_of = |member| if member == me { durable } else { matched(member).unwrap_or_default() };
    membership.quorum_value(offset_of).unwrap_or_default()
}

/// Returns the commit offset, given that a majority holds everything below `replicated`. `marker_end` is the end of the
/// marker, the first record of the leader's term.
///
/// Bytes of older terms are committed only once a majority also holds the marker (Raft 5.4.2, figure 8). Until then, a
/// later leader may truncate them even if a majority holds them. It is not enough for a majority to reach the offset at
/// which the term starts, because everything below that offset belongs to older terms (KAFKA-12619).
pub(super) fn advance_commit(
    committed: PhysicalOffset,
    replicated: PhysicalOffset,
    marker_end: Option<PhysicalOffset>,
    log: LogEnd,
) -> PhysicalOffset {
    match marker_end {
        Some(marker_end) if replicated >= marker_end => committed.max(replicated.min(log.end)),
        _ => committed,
    }
}

impl Raft {
    /// Raises the commit offset to `end`.
    pub(super) fn commit(&mut self, end: PhysicalOffset) {
        self.committed = self.committed.max(end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Term;

    /// Asserts the majority offset for the given offsets of the leader, the two other voters and a learner.
    fn check_majority(own: i64, others: [i64; 2], learner: i64, expected: i64) {
        let mut membership = Membership::initial([MemberId(0), MemberId(1), MemberId(2)]);
        membership.learners.insert(MemberId(3));
        let matched = [others[0], others[1], learner].map(PhysicalOffset);
        let matched = |member: MemberId| matched.get(usize::try_from(member.0 - 1).unwrap()).copied();
        let actual = majority_matched(&membership, MemberId(0), PhysicalOffset(own), matched);
        assert_eq!(actual, PhysicalOffset(expected));
    }

    #[test]
    fn majority_offset_counts_only_voters() {
        check_majority(100, [0, 0], 100, 0);
        check_majority(100, [60, 0], 100, 60);
        check_majority(50, [60, 70], 100, 60);
        check_majority(0, [60, 70], 100, 60);
    }

    fn check_advance(committed: i64, replicated: i64, marker_end: Option<i64>, end: i64, expected: i64) {
        let log = LogEnd { epoch: Term(3), end: PhysicalOffset(end) };
        let actual =
            advance_commit(PhysicalOffset(committed), PhysicalOffset(replicated), marker_end.map(PhysicalOffset), log);
        assert_eq!(actual, PhysicalOffset(expected));
    }

    #[test]
    fn commit_needs_the_term_marker_and_never_decreases() {
        // The arguments are the old commit offset, the majority offset, the end of the marker, the end of the log, and
        // the expected commit offset.
        check_advance(10, 100, None, 100, 10);
        check_advance(10, 100, Some(120), 130, 10);
        check_advance(10, 119, Some(120), 130, 10);
        check_advance(10, 120, Some(120), 130, 120);
        check_advance(10, 140, Some(120), 130, 130);
        check_advance(125, 120, Some(120), 130, 125);
    }
}
