//! Raft membership changes, made one at a time. Unlike in standard Raft, a change is not a record in the log. The
//! membership is saved in the hard state, with the term and vote, and the leader sends it with its heartbeats.
//!
//! `hard_state.membership` is the newest membership, which may not be saved yet. `saved_hard_state.membership` is the
//! membership on disk, and only that one is in effect.

use mqcontainer_protocol::ids::Moment;

use super::core::State;
use super::{ChangeRefused, MemberChange, MemberId, Membership, Raft};

impl Raft {
    /// Returns whether `member` is this leader, or has responded to it within the longest election timeout.
    pub fn is_running(&self, now: Moment, member: MemberId) -> bool {
        let State::Leader(leader_state) = &self.state else { return false };
        let responded_at = leader_state.progress.get(&member).and_then(|progress| progress.acked_heartbeat_sent_at);
        member == self.me || responded_at.is_some_and(|at| now.since(at) < self.options.election_max_millis)
    }

    /// Returns whether this member has led for so long that all running members have responded.
    pub fn knows_running_members(&self, now: Moment) -> bool {
        matches!(&self.state, State::Leader(it) if now.since(it.elected_at) >= self.options.election_max_millis)
    }

    /// Returns the membership that would result from `change`, if the change may start now.
    ///
    /// Two conditions make a change safe:
    ///
    /// - A majority of the current voters has saved the current membership in this term. Otherwise a member with an
    ///   older membership could win an election.
    /// - A record of this term is committed, and a majority of the current voters holds all committed records.
    ///   Otherwise a majority of the new voters could lack records that earlier voters committed.
    ///
    /// # Errors
    /// Returns [`ChangeRefused`] if the change is invalid or cannot start now.
    pub fn check_change(&self, change: MemberChange) -> Result<Membership, ChangeRefused> {
        let State::Leader(leader_state) = &self.state else { return Err(ChangeRefused::NotLeader) };
        if leader_state.transfer.is_some() {
            return Err(ChangeRefused::Transferring);
        }
        // `marker_end` is the end of the term marker, the first record that the leader appends in its term.
        let has_committed_in_term =
            leader_state.term_start.is_some_and(|term_start| self.committed >= term_start.marker_end);
        let majority_has_committed_data = self.majority_matched_offset(leader_state) >= self.committed;
        let is_membership_saved_locally = self.hard_state.membership == self.saved_hard_state.membership;
        if !(has_committed_in_term
            && majority_has_committed_data
            && is_membership_saved_locally
            && self.is_membership_saved_by_majority(leader_state))
        {
            return Err(ChangeRefused::PreviousChangePending);
        }
        self.saved_hard_state.membership.with_change(change)
    }

    /// Handles [`super::Event::ChangeMembership`]. The new membership takes effect as soon as the leader has it on
    /// disk.
    pub(super) fn change_membership(&mut self, change: MemberChange) {
        if let Ok(next) = self.check_change(change) {
            self.hard_state.membership = next;
        }
    }

    /// Puts a new membership into effect after it has been saved.
    pub(super) fn on_membership_saved(&mut self, now: Moment) {
        let membership = &self.saved_hard_state.membership;
        let State::Leader(leader_state) = &mut self.state else {
            // Abandon any election: its pre-votes were granted for the old membership, and this member may no longer be
            // a voter.
            return self.become_follower(now, self.leader);
        };
        let removed: Vec<MemberId> =
            leader_state.progress.keys().copied().filter(|member| !membership.contains(*member)).collect();
        for member in removed {
            // Forget the member's progress, because it may rejoin with a new disk that lacks the replicated data.
            leader_state.progress.remove(&member);
            leader_state.leaving.insert(member);
        }
        leader_state.leaving.retain(|member| !membership.contains(*member));
        // Heartbeats carry the membership. Send one now, because no further change is possible until a majority has
        // saved this membership.
        leader_state.next_heartbeat_at = now;
        leader_state.membership_effective_at = now;
        self.tick_leader(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MembershipId, Term};

    fn membership(version: u64, voters: &[u32], learners: &[u32]) -> Membership {
        let set = |list: &[u32]| list.iter().copied().map(MemberId).collect();
        Membership { id: MembershipId { term: Term(3), version }, voters: set(voters), learners: set(learners) }
    }

    /// Applies `change` to voters 0 and 1 with learner 2. `expected` holds the resulting voters and learners.
    fn check(change: MemberChange, expected: Result<(&[u32], &[u32]), ChangeRefused>) {
        let changed = membership(7, &[0, 1], &[2]).with_change(change);
        assert_eq!(changed, expected.map(|(voters, learners)| membership(8, voters, learners)), "{change:?}");
    }

    #[test]
    fn applies_single_member_changes_and_rejects_invalid_ones() {
        check(MemberChange::AddVoter(MemberId(2)), Ok((&[0, 1, 2], &[])));
        check(MemberChange::AddVoter(MemberId(3)), Ok((&[0, 1, 3], &[2])));
        check(MemberChange::AddVoter(MemberId(1)), Err(ChangeRefused::AlreadyApplied));
        check(MemberChange::RemoveVoter(MemberId(0)), Ok((&[1], &[2])));
        check(MemberChange::RemoveVoter(MemberId(2)), Err(ChangeRefused::AlreadyApplied));
        check(MemberChange::AddLearner(MemberId(3)), Ok((&[0, 1], &[2, 3])));
        check(MemberChange::AddLearner(MemberId(1)), Err(ChangeRefused::AlreadyVoter(MemberId(1))));
        check(MemberChange::RemoveLearner(MemberId(2)), Ok((&[0, 1], &[])));
        let alone = membership(7, &[0], &[]);
        assert_eq!(alone.with_change(MemberChange::RemoveVoter(MemberId(0))), Err(ChangeRefused::LastVoter));
    }
}
