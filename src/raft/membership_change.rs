//! One membership after another, without records in the log.

use super::core::State;
use super::{MEMBERS_MAX, MemberChange, MemberId, Membership, Raft};
use crate::protocol::ids::Moment;

/// Why the members cannot be changed now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefused {
    /// Ask the leader.
    #[error("this member does not lead")]
    NotLeader,
    /// Or its term is too young.
    #[error("the change before is not complete, or nothing is committed yet in this term; try again in a moment")]
    PreviousChangePending,
    /// It hands over.
    #[error("the leader hands over")]
    Transferring,
    /// It is as asked for already.
    #[error("that is so already")]
    AlreadyApplied,
    /// A group without voters.
    #[error("a group needs a voter")]
    LastVoter,
    /// More than [`MEMBERS_MAX`].
    #[error("a group has at most {MEMBERS_MAX} members")]
    TooManyMembers,
    /// A voter cannot be made a learner: it is removed first.
    #[error("{0} votes: remove it before it learns")]
    AlreadyVoter(MemberId),
}

impl Membership {
    /// The membership one step on; its id is the next version.
    ///
    /// # Errors
    /// [`ChangeRefused`], for what makes no sense of this membership.
    pub fn with_change(&self, change: MemberChange) -> Result<Membership, ChangeRefused> {
        let mut next = self.clone();
        next.id.version += 1;
        let is_new = match change {
            MemberChange::AddVoter(member) => {
                next.learners.remove(&member);
                next.voters.insert(member)
            }
            MemberChange::RemoveVoter(member) => next.voters.remove(&member),
            MemberChange::AddLearner(member) if self.voters.contains(&member) => {
                return Err(ChangeRefused::AlreadyVoter(member));
            }
            MemberChange::AddLearner(member) => next.learners.insert(member),
            MemberChange::RemoveLearner(member) => next.learners.remove(&member),
        };
        match is_new {
            false => Err(ChangeRefused::AlreadyApplied),
            _ if next.voters.is_empty() => Err(ChangeRefused::LastVoter),
            _ if next.members().count() > MEMBERS_MAX => Err(ChangeRefused::TooManyMembers),
            true => Ok(next),
        }
    }
}

impl Raft {
    /// The members after this change, if it may begin now.
    ///
    /// The present members must be on disk at a majority of them in this term, so that whoever still has older ones can win no election; and
    /// a majority of them must hold all that is committed, something of this term included, so that what an older majority has committed is
    /// not lost to a newer one.
    ///
    /// # Errors
    /// [`ChangeRefused`].
    pub fn check_change(&self, change: MemberChange) -> Result<Membership, ChangeRefused> {
        let State::Leader(leader_state) = &self.state else { return Err(ChangeRefused::NotLeader) };
        if leader_state.transfer.is_some() {
            return Err(ChangeRefused::Transferring);
        }
        let has_committed = leader_state.term_start.is_some_and(|opened| self.committed >= opened.marker_end);
        let is_replicated = self.replicated_end(leader_state) >= self.committed;
        let is_saved = self.hard_state.membership == self.saved.membership;
        if !(has_committed && is_replicated && is_saved && self.is_membership_installed(leader_state)) {
            return Err(ChangeRefused::PreviousChangePending);
        }
        self.saved.membership.with_change(change)
    }

    /// [`super::Event::Change`]: the new members count as soon as the leader has them on disk.
    pub(super) fn change_membership(&mut self, change: MemberChange) {
        if let Ok(next) = self.check_change(change) {
            self.hard_state.membership = next;
        }
    }

    /// Other members are on disk.
    pub(super) fn on_membership_saved(&mut self, now: Moment) {
        let membership = &self.saved.membership;
        let State::Leader(leader_state) = &mut self.state else {
            // Whoever said yes to a pre-vote, said it to other members; and it may vote no more itself.
            return self.become_follower(now, self.leader);
        };
        let removed: Vec<MemberId> =
            leader_state.progress.keys().copied().filter(|member| !membership.contains(*member)).collect();
        for member in removed {
            // Should it come back with another disk, nothing of what it had counts.
            leader_state.progress.remove(&member);
            leader_state.leaving.insert(member);
        }
        leader_state.leaving.retain(|member| !membership.contains(*member));
        // Not at the next heartbeat: until a majority has them, nothing can be changed.
        leader_state.heartbeat_at = now;
        leader_state.voters_since = now;
        self.tick_leader(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{MembershipId, Term};

    fn membership(version: u64, voters: &[u32], learners: &[u32]) -> Membership {
        let set = |list: &[u32]| list.iter().copied().map(MemberId).collect();
        Membership { id: MembershipId { term: Term(3), version }, voters: set(voters), learners: set(learners) }
    }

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
