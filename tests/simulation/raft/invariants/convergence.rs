//! Liveness: after all faults have ended, one leader accepts writes, and all members have the leader's log, membership
//! and commit offset.

use mqcontainer_raft::MembershipId;

/// The state of a member that must match the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub term: i32,
    /// The hash of the member's whole log.
    pub chain_hash: u64,
    /// The offset at which the log ends. `committed` is the offset up to which it is committed.
    pub end: i64,
    pub committed: i64,
    pub membership: MembershipId,
}

/// Checks that all `members` match `leader`, which is `None` if no member accepts writes.
pub fn check(leader: Option<MemberStatus>, members: &[MemberStatus]) -> Result<(), String> {
    let Some(leader) = leader else { return Err("no member accepts writes".to_owned()) };
    if leader.committed != leader.end {
        return Err(format!("the leader's log is not committed to its end: {leader:?}"));
    }
    match members.iter().find(|member| **member != leader) {
        Some(member) => Err(format!("the leader has {leader:?}, but a member has {member:?}")),
        None => Ok(()),
    }
}

#[test]
fn unconverged_group_is_detected() {
    let status = MemberStatus { term: 1, chain_hash: 7, end: 10, committed: 10, membership: MembershipId::default() };
    assert_eq!(check(Some(status), &[status]), Ok(()));
    assert!(check(None, &[status]).is_err());
    assert!(check(Some(MemberStatus { committed: 9, ..status }), &[]).is_err());
    assert!(check(Some(status), &[MemberStatus { chain_hash: 8, ..status }]).is_err());
}
