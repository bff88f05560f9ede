//! Membership safety, after the election safety and quorum overlap properties of MongoRaftReconfig (MongoDB's protocol
//! for Raft membership changes). A membership is a set of voters and learners, and its id is a term and a version:
//!
//! - Each membership id identifies exactly one membership.
//! - Consecutive memberships of a term differ by at most one voter, so that their majorities overlap.
//! - No leader is elected with a membership older than one that a majority has persisted.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_raft::{MemberId, Membership, MembershipId};

#[derive(Debug, Default)]
pub struct Memberships {
    by_id: BTreeMap<MembershipId, Membership>,
    /// The newest membership that its leader has replaced with the next one, which implies that a majority had
    /// persisted it in that term.
    newest_superseded: MembershipId,
}

/// Returns whether at most one voter is added or removed, so that majorities of the two sets overlap (Raft thesis 4.1).
fn differs_by_at_most_one_voter(one: &BTreeSet<MemberId>, other: &BTreeSet<MemberId>) -> bool {
    one.symmetric_difference(other).count() <= 1
}

impl Memberships {
    /// Records and checks a membership that a member has persisted.
    pub fn record_saved(&mut self, membership: &Membership) -> Result<(), String> {
        let id = membership.id;
        if let Some(known) = self.by_id.get(&id) {
            return match known == membership {
                true => Ok(()),
                false => Err(format!("{id:?} identifies both {known:?} and {membership:?}")),
            };
        }
        let previous = MembershipId { version: id.version.saturating_sub(1), ..id };
        if let Some(known) = self.by_id.get(&previous) {
            if !differs_by_at_most_one_voter(&known.voters, &membership.voters) {
                return Err(format!("{membership:?} differs from {known:?} by more than one voter"));
            }
            self.newest_superseded = self.newest_superseded.max(previous);
        }
        self.by_id.insert(id, membership.clone());
        Ok(())
    }

    /// Checks the membership with which `member` was elected.
    pub fn check_elected(&self, member: usize, membership: &Membership) -> Result<(), String> {
        if membership.id < self.newest_superseded {
            return Err(format!(
                "n{member} is elected with {membership:?}, but a majority had {:?}",
                self.newest_superseded
            ));
        }
        match membership.voters.iter().any(|voter| crate::raft::member::index(*voter) == member) {
            true => Ok(()),
            false => Err(format!("n{member} is elected but is not a voter in {membership:?}")),
        }
    }
}

#[test]
fn multi_voter_changes_and_stale_membership_elections_are_detected() {
    use mqcontainer_raft::Term;
    let membership_at = |version, voters: &[u32]| {
        let mut membership = Membership::initial(voters.iter().copied().map(MemberId));
        membership.id = MembershipId { term: Term(1), version };
        membership
    };
    let mut memberships = Memberships::default();
    assert_eq!(
        (
            memberships.record_saved(&membership_at(1, &[0, 1, 2])),
            memberships.record_saved(&membership_at(2, &[0, 1, 2, 3]))
        ),
        (Ok(()), Ok(()))
    );
    assert!(memberships.record_saved(&membership_at(2, &[0, 1])).is_err());
    assert!(memberships.record_saved(&membership_at(3, &[0, 1, 2, 3, 4, 5])).is_err());
    assert!(memberships.record_saved(&membership_at(3, &[0, 1, 2, 4])).is_err());
    assert_eq!(memberships.check_elected(2, &membership_at(1, &[0, 1, 2])), Ok(()));
    assert_eq!(memberships.record_saved(&membership_at(3, &[0, 1, 3])), Ok(()));
    assert!(memberships.check_elected(0, &membership_at(1, &[0, 1, 2])).is_err());
    assert!(memberships.check_elected(4, &membership_at(2, &[0, 1, 2, 3])).is_err());
    assert_eq!(memberships.check_elected(3, &membership_at(2, &[0, 1, 2, 3])), Ok(()));
}
