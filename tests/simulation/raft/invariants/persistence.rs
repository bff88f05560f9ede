//! Persistence: a member persists its state before it sends a message that depends on it (Raft figure 2, "before
//! responding to RPCs").

use mqcontainer_raft::{HardState, MemberId, Message};

/// Checks a message that `me` sends to `to`. `disk` is the term, vote and membership that `me` has persisted.
pub fn check(me: MemberId, to: MemberId, disk: &HardState, message: &Message) -> Result<(), String> {
    // A later term on disk is also sufficient, because the member can then never vote in `term` again.
    let voted = |term, member| disk.term > term || (disk.term == term && disk.voted_for == Some(member));
    let is_persisted = match message {
        Message::VoteAnswer { term, granted: true } => voted(*term, to),
        // With equal, nonzero terms, this message encodes a real vote from a member that may have lost data.
        Message::PreVoteAnswer { term, asked: requested_term, granted: true, .. }
            if requested_term == term && requested_term.0 > 0 =>
        {
            voted(*term, to)
        }
        Message::Vote { term, .. } => voted(*term, me),
        Message::HeartbeatAnswer { membership, term, .. } => disk.term >= *term && disk.membership.id >= *membership,
        Message::Heartbeat { term, membership, .. } => disk.term >= *term && disk.membership.id >= membership.id,
        _ => true,
    };
    match is_persisted {
        true => Ok(()),
        false => Err(format!("{me} sends {message:?} to {to}, but its disk has {disk:?}")),
    }
}

#[test]
fn unpersisted_vote_is_detected() {
    use mqcontainer_raft::Term;
    let [me, to] = [0, 1].map(MemberId);
    let disk = |term, voted_for| HardState { term: Term(term), voted_for, ..HardState::default() };
    let granted = Message::VoteAnswer { term: Term(3), granted: true };
    assert_eq!(check(me, to, &disk(3, Some(to)), &granted), Ok(()));
    assert_eq!(check(me, to, &disk(4, None), &granted), Ok(()));
    assert!(check(me, to, &disk(3, None), &granted).is_err());
    assert!(check(me, to, &disk(2, Some(to)), &granted).is_err());
}
