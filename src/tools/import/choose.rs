//! Whose log is imported: the one that would win an election among those that are there. Pure.
//!
//! Of equal logs the one of the last leader: a follower's topics and offsets are up to 10 s older than its leader's.

use crate::protocol::dledger_entry::Mark;

/// One member as an election sees it, and what it knows to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) last: Option<Mark>,
    /// Members among those given that voted for it last; a leader has a majority of all.
    pub(super) votes: usize,
    /// The term in which it voted for itself last; so does also who loses.
    pub(super) led: Option<i64>,
    /// -1 when it knows of none.
    pub(super) committed: i64,
}

/// The number of the member to import; of equal ones the first.
pub(super) fn newest(members: &[Candidate]) -> usize {
    let rank = |number: usize| (members[number].last, members[number].votes, members[number].led);
    (1..members.len()).fold(0, |best, number| if rank(number) > rank(best) { number } else { best })
}

/// A member that knows entries behind `last` to be committed. Then the log that ends there has lost its end, or the members are of different
/// groups.
pub(super) fn beyond(committed: &[i64], last: i64) -> Option<usize> {
    committed.iter().position(|committed| *committed > last)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(term: i64, index: i64) -> Candidate {
        Candidate { last: Some(Mark { term, index }), votes: 0, led: None, committed: -1 }
    }

    fn voted(candidate: Candidate, votes: usize, led: i64) -> Candidate {
        Candidate { votes, led: Some(led), ..candidate }
    }

    #[test]
    fn the_later_term_wins_then_the_higher_index_then_the_leader_then_who_was_named_first() {
        let check = |members: &[Candidate], chosen: usize| assert_eq!(newest(members), chosen, "{members:?}");
        let empty = Candidate { last: None, ..ended(0, 0) };
        check(&[ended(1, 10)], 0);
        check(&[voted(ended(1, 10), 2, 3), ended(1, 12), ended(1, 11)], 1);
        check(&[voted(ended(1, 90), 2, 1), ended(2, 12)], 1);
        check(&[ended(2, 12), voted(ended(2, 12), 1, 2), voted(ended(2, 12), 1, 1)], 1);
        check(&[voted(ended(2, 12), 1, 2), voted(ended(2, 12), 2, 2), ended(2, 12)], 1);
        check(&[ended(2, 12), ended(2, 12)], 0);
        check(&[voted(empty, 2, 1), ended(0, 0)], 1);
        check(&[empty, empty], 0);
    }

    #[test]
    fn a_log_without_what_is_committed_is_noticed() {
        assert_eq!(beyond(&[10, 9], 10), None);
        assert_eq!(beyond(&[10, 11], 10), Some(1));
        assert_eq!(beyond(&[0], -1), Some(0));
        assert_eq!(beyond(&[-1], -1), None);
    }
}
