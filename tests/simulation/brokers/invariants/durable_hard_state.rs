//! Invariant: the term and vote that a member sends in a vote request, a granted vote, a heartbeat or a heartbeat
//! response are already on its disk, and the persisted Raft hard state (term, vote and membership) never regresses.

use mqcontainer_protocol::raft::{MemberId, Message};
use mqcontainer_raft::HardState;

/// Checks a message that `me` sends to `to`. `disk` is the hard state that `me` would recover after a power failure.
pub fn check(me: MemberId, to: MemberId, message: &Message, disk: &HardState) -> Result<(), String> {
    // A later term on disk is also sufficient, because the member can then never vote in the message's term again.
    let voted_for = |candidate: MemberId| disk.term > message.term() || disk.voted_for == Some(candidate);
    let is_persisted = match message {
        Message::Vote { term, .. } => disk.term >= *term && voted_for(me),
        Message::VoteAnswer { term, granted: true } => disk.term >= *term && voted_for(to),
        Message::Heartbeat { term, .. } | Message::HeartbeatAnswer { term, .. } => disk.term >= *term,
        _ => true,
    };
    if is_persisted { Ok(()) } else { Err(format!("{me} sends {message:?} to {to}, but its disk has {disk:?}")) }
}

/// Checks that a newly persisted hard state does not lower the term or the membership id, or change the vote within a
/// term.
pub fn check_monotone(before: &HardState, after: &HardState) -> Result<(), String> {
    let same_term = before.term == after.term;
    let has_changed_vote = same_term && before.voted_for.is_some() && before.voted_for != after.voted_for;
    if before.term > after.term || has_changed_vote || before.membership.id > after.membership.id {
        return Err(format!("the hard state regressed from {before:?} to {after:?}"));
    }
    Ok(())
}

#[test]
fn an_unpersisted_vote_or_term_is_detected() {
    use mqcontainer_raft::Term;
    let hard_state = |term: i32, voted_for: Option<u32>| HardState {
        term: Term(term),
        voted_for: voted_for.map(MemberId),
        ..HardState::default()
    };
    let vote = Message::VoteAnswer { term: Term(2), granted: true };
    let [me, to] = [0, 1].map(MemberId);
    assert_eq!(check(me, to, &vote, &hard_state(2, Some(1))), Ok(()));
    assert_eq!(check(me, to, &vote, &hard_state(3, None)), Ok(()));
    assert!(check(me, to, &vote, &hard_state(2, None)).is_err());
    assert!(check(me, to, &vote, &hard_state(1, Some(1))).is_err());
    assert_eq!(check_monotone(&hard_state(1, None), &hard_state(1, Some(1))), Ok(()));
    assert_eq!(check_monotone(&hard_state(1, Some(0)), &hard_state(2, None)), Ok(()));
    assert!(check_monotone(&hard_state(1, Some(0)), &hard_state(1, None)).is_err());
    assert!(check_monotone(&hard_state(2, None), &hard_state(1, None)).is_err());
}
