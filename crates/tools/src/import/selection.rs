//! Selection of the log to import: the one that would win an election among the DLedger members whose stores the
//! operator has supplied. This module does no I/O.
//!
//! Among equal logs the last leader's is chosen, because a follower's copy of the topic table and consumer offsets lags
//! up to 10 s behind its leader's.

use mqcontainer_protocol::dledger_entry::EntryId;

/// The election state and committed index of one member of the DLedger group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    /// The term and index of the last entry in the member's log, or `None` if the log is empty.
    pub(super) last_entry: Option<EntryId>,
    /// Number of supplied members whose last vote was for this member. The last leader won a majority, so more votes
    /// make it more likely that this member was that leader.
    pub(super) votes: usize,
    /// The member's current term if it voted for itself in that term. This is weaker evidence of leadership than
    /// `votes`, because a candidate that lost the election also voted for itself.
    pub(super) self_vote_term: Option<i64>,
    /// The committed index, or -1 if unknown.
    pub(super) committed_index: i64,
}

/// Returns the position in `members` of the member to import. Members are ranked by their last entry, then by the
/// evidence that they were the last leader. The first member wins a tie.
pub(super) fn position_of_best_log(members: &[Candidate]) -> usize {
    let rank = |index: usize| (members[index].last_entry, members[index].votes, members[index].self_vote_term);
    (1..members.len()).fold(0, |best, index| if rank(index) > rank(best) { index } else { best })
}

/// Takes each member's committed index, and returns the position of a member that has committed more than `last_index`.
/// If there is one, the log that ends at `last_index` has lost entries, or the members belong to different groups.
pub(super) fn member_committed_beyond(committed_indexes: &[i64], last_index: i64) -> Option<usize> {
    committed_indexes.iter().position(|committed| *committed > last_index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ending_at(term: i64, index: i64) -> Candidate {
        Candidate { last_entry: Some(EntryId { term, index }), votes: 0, self_vote_term: None, committed_index: -1 }
    }

    /// Returns `candidate` after it voted for itself in `self_vote_term` and received `votes` votes.
    fn with_votes(candidate: Candidate, votes: usize, self_vote_term: i64) -> Candidate {
        Candidate { votes, self_vote_term: Some(self_vote_term), ..candidate }
    }

    #[test]
    fn members_rank_by_term_index_leadership_and_argument_order() {
        let check =
            |members: &[Candidate], chosen: usize| assert_eq!(position_of_best_log(members), chosen, "{members:?}");
        let empty = Candidate { last_entry: None, ..ending_at(0, 0) };
        check(&[ending_at(1, 10)], 0);
        check(&[with_votes(ending_at(1, 10), 2, 3), ending_at(1, 12), ending_at(1, 11)], 1);
        check(&[with_votes(ending_at(1, 90), 2, 1), ending_at(2, 12)], 1);
        check(&[ending_at(2, 12), with_votes(ending_at(2, 12), 1, 2), with_votes(ending_at(2, 12), 1, 1)], 1);
        check(&[with_votes(ending_at(2, 12), 1, 2), with_votes(ending_at(2, 12), 2, 2), ending_at(2, 12)], 1);
        check(&[ending_at(2, 12), ending_at(2, 12)], 0);
        check(&[with_votes(empty, 2, 1), ending_at(0, 0)], 1);
        check(&[empty, empty], 0);
    }

    #[test]
    fn a_log_that_lacks_committed_entries_is_detected() {
        assert_eq!(member_committed_beyond(&[10, 9], 10), None);
        assert_eq!(member_committed_beyond(&[10, 11], 10), Some(1));
        assert_eq!(member_committed_beyond(&[0], -1), Some(0));
        assert_eq!(member_committed_beyond(&[-1], -1), None);
    }
}
