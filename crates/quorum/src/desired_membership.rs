//! The change of the voters that an operator's request means, and the members that could succeed a leader.

use std::collections::BTreeSet;

use mqcontainer_config::Dledger;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_protocol::raft::{MemberId, Membership};
use mqcontainer_raft::{MemberChange, Progress, Raft};

/// Returns the single change that turns the current voters into those of `dLegerPeers`, or `None` if they match.
///
/// # Errors
/// Returns a message for the operator if more than one change is needed.
pub(super) fn next_voter_change(membership: &Membership, config: &Dledger) -> Result<Option<MemberChange>, String> {
    // Only the leader calls this function. The leader always counts as a voter, even if it joined as a learner and its
    // configuration still says so.
    let wanted: BTreeSet<MemberId> = config.voters().chain([config.me]).map(MemberId).collect();
    let added: Vec<MemberId> = wanted.difference(&membership.voters).copied().collect();
    let removed: Vec<MemberId> = membership.voters.difference(&wanted).copied().collect();
    match (&added[..], &removed[..]) {
        ([], []) => Ok(None),
        ([member], []) => Ok(Some(MemberChange::AddVoter(*member))),
        ([], [member]) => Ok(Some(MemberChange::RemoveVoter(*member))),
        _ => {
            let list = |members: &[MemberId]| members.iter().map(ToString::to_string).collect::<Vec<_>>().join(";");
            Err(format!(
                "one voter can be added or removed at a time; this would add [{}] and remove [{}]",
                list(&added),
                list(&removed)
            ))
        }
    }
}

/// Returns the members that pass `is_ready_successor`, the longest log first.
pub(super) fn ready_successors(raft: &Raft, now: Moment, min_matched: PhysicalOffset) -> Vec<MemberId> {
    let mut ready =
        Vec::from_iter(raft.progress().filter(|candidate| is_ready_successor(raft, now, min_matched, *candidate)));
    ready.sort_by_key(|(_, progress)| progress.matched);
    ready.into_iter().rev().map(|(member, _)| member).collect()
}

/// Returns whether a member is responsive, has replicated the log at least up to `min_matched`, and has free disk
/// space.
fn is_ready_successor(
    raft: &Raft,
    now: Moment,
    min_matched: PhysicalOffset,
    (member, progress): (MemberId, Progress),
) -> bool {
    progress.matched >= min_matched && progress.has_disk_space && raft.check_transfer(now, member).is_ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use mqcontainer_config::Peer;
    use mqcontainer_protocol::raft::{LogEnd, Message, Term};
    use mqcontainer_raft::{Action, Event, Gossip, HardState, Options, Role};

    fn config(members: &[u32], learners: &[u32]) -> Dledger {
        let peer = |member: &u32| Peer { member: *member, address: format!("127.0.0.1:{}", 10_000 + member) };
        Dledger {
            group: "g".to_owned(),
            me: 0,
            peers: members.iter().map(peer).collect(),
            preferred: Vec::new(),
            learners: learners.to_vec(),
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_secs(1),
            election_max: Duration::from_secs(2),
        }
    }

    fn three_voters() -> Membership {
        Membership::initial([0, 1, 2].map(MemberId))
    }

    #[test]
    fn voters_change_one_at_a_time() {
        let check = |members: &[u32], learners: &[u32], expected: Result<Option<MemberChange>, ()>| {
            assert_eq!(
                next_voter_change(&three_voters(), &config(members, learners)).map_err(drop),
                expected,
                "{members:?}"
            );
        };
        // The arguments are the configured peers, the learners among them, and the expected change.
        check(&[0, 1, 2], &[], Ok(None));
        check(&[0, 1, 2, 3], &[3], Ok(None));
        check(&[0, 1, 2], &[0], Ok(None));
        check(&[0, 1, 2, 3], &[], Ok(Some(MemberChange::AddVoter(MemberId(3)))));
        check(&[0, 1], &[], Ok(Some(MemberChange::RemoveVoter(MemberId(2)))));
        check(&[0, 1, 3], &[], Err(()));
        check(&[0], &[], Err(()));
    }

    /// Returns member 0 of a group of three, just after it has become leader. `followers` gives (is caught up, has disk
    /// space) for each follower.
    fn elected_leader(followers: [(bool, bool); 2]) -> Raft {
        let (now, log) = (Moment(0), LogEnd { epoch: Term(0), end: PhysicalOffset(100) });
        let hard_state = HardState { membership: three_voters(), ..HardState::default() };
        let mut raft = Raft::new(Options::default(), MemberId(0), hard_state, PhysicalOffset(0), Moment(-1_000), 1);
        let mut actions = Vec::new();
        raft.tick(now, log, &mut actions);
        while let Some(action) = actions.pop() {
            let event = match action {
                Action::Save { hard_state } => Event::Saved { hard_state },
                Action::Send { to: from, message: Message::PreVote { term, membership, .. } } => {
                    // `term` is the voter's own term, and `asked` is the term that the candidate proposes.
                    let message = Message::PreVoteAnswer { term: Term(0), asked: term, granted: true, membership };
                    Event::Message { from, message }
                }
                Action::Send { to: from, message: Message::Vote { term, .. } } => {
                    Event::Message { from, message: Message::VoteAnswer { term, granted: true } }
                }
                _ => continue,
            };
            raft.handle(now, event, log, &mut actions);
        }
        assert_eq!(raft.role(), Role::Leader);
        let (term, membership) = (raft.term(), raft.membership().id);
        for ((is_caught_up, has_disk_space), member) in followers.into_iter().zip([1, 2].map(MemberId)) {
            let message = Message::HeartbeatAnswer { term, sent: now, membership, has_room: has_disk_space };
            raft.handle(now, Event::Message { from: member, message }, log, &mut actions);
            let end = PhysicalOffset(if is_caught_up { 100 } else { 10 });
            raft.handle(now, Event::Matched { member, term, end }, log, &mut actions);
        }
        raft
    }

    #[test]
    fn a_full_disk_transfers_leadership_to_a_member_with_space() {
        let check = |followers: [(bool, bool); 2], expected: Option<u32>| {
            let expected = Vec::from_iter(expected.map(MemberId));
            let raft = elected_leader(followers);
            assert_eq!(ready_successors(&raft, Moment(10), PhysicalOffset(50)), expected, "{followers:?}");
        };
        // The arguments are (is caught up, has disk space) for members 1 and 2, and the expected successor.
        check([(true, false), (true, true)], Some(2));
        check([(true, true), (false, true)], Some(1));
        check([(true, false), (false, true)], None);
        check([(true, false), (true, false)], None);
    }

    #[test]
    fn a_successor_is_reachable_only_while_every_reporting_voter_can_connect_to_it() {
        let mut raft = elected_leader([(true, true); 2]);
        let successor = MemberId(1);
        let mut is_reachable_after = |now, event| {
            raft.handle(Moment(now), event, LogEnd::default(), &mut Vec::new());
            raft.is_reachable_by_voters(Moment(now), successor)
        };
        let report = |reached: &[MemberId]| Event::Gossip {
            from: MemberId(2),
            gossip: Gossip { reached: reached.iter().copied().collect(), ..Gossip::default() },
        };
        assert!(!is_reachable_after(10, Event::ProbeSuccessors { members: [successor].into() }));
        // Member 2 has sent no gossip.
        assert!(is_reachable_after(20, Event::Reached { member: successor }));
        assert!(!is_reachable_after(30, report(&[])));
        assert!(is_reachable_after(40, report(&[successor])));
        assert!(!is_reachable_after(2_020, report(&[successor])), "the leader's own result is too old");
    }
}
