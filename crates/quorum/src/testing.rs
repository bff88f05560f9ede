//! Test helpers that take a Raft member through every step to becoming leader. They stand in for the broker or
//! Controller that owns the log, and carry out the effects (actions) that the member requests.

use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset};
use mqcontainer_protocol::raft::{MemberId, Membership, Message, Term};
use mqcontainer_raft::{Event, HardState, Options, Raft};
use mqcontainer_replication::epochs::{EpochSeed, Epochs};

use super::epoch_log::EpochLog;
use super::{Effect, LogExtent, Member, ReplicatedLog};

/// Returns the log of a group's only voter after it has become leader, and the names of the effects that it emitted.
pub fn single_voter_leader(now: Moment) -> (ReplicatedLog, Vec<String>) {
    elected_leader(now, 1)
}

/// Like `single_voter_leader`, but in a group of `voters` members. The others grant their votes and then stay silent.
pub fn elected_leader(now: Moment, voters: u32) -> (ReplicatedLog, Vec<String>) {
    let own_id = MemberId(0);
    let hard_state = HardState { membership: Membership::initial((0..voters).map(MemberId)), ..HardState::default() };
    // The member started a minute ago, so its election timer has expired. The last argument is the random seed.
    let raft = Raft::new(Options::default(), own_id, hard_state, PhysicalOffset(0), now.plus(-60_000), 1);
    let mut log = ReplicatedLog::new(EpochLog::new(Epochs::default(), EpochSeed::new(Millis(0), 1)));
    log.raft_member = Some(Member::new(raft, own_id, "g", now));
    let extent_at =
        |end: i64| LogExtent { end: PhysicalOffset(end), durable: PhysicalOffset(end), fsynced: PhysicalOffset(end) };
    let (mut effect_names, mut end, mut effects) = (Vec::new(), 0, Vec::new());
    // Ten ticks are enough for all steps of the election.
    for _ in 0..10 {
        log.tick(extent_at(end), &mut effects);
        for effect in std::mem::take(&mut effects) {
            effect_names.push(format!("{effect:?}").split(' ').next().unwrap_or_default().to_owned());
            match effect {
                // Every voter grants the pre-vote and the vote.
                Effect::Send { to: voter, message: Message::PreVote { term, membership, .. } } => {
                    // The field `term` is the voter's own term, and `asked` is the term that the candidate proposed.
                    let message = Message::PreVoteAnswer { term: Term(0), asked: term, granted: true, membership };
                    log.handle_event(extent_at(end), Event::Message { from: voter, message }, &mut effects);
                }
                Effect::Send { to: voter, message: Message::Vote { term, .. } } => {
                    let message = Message::VoteAnswer { term, granted: true };
                    log.handle_event(extent_at(end), Event::Message { from: voter, message }, &mut effects);
                }
                Effect::Save { hard_state } => {
                    log.handle_event(extent_at(end), Event::Saved { hard_state }, &mut effects)
                }
                Effect::Elected { .. } => {
                    log.on_promoted(PhysicalOffset(end));
                    assert!(log.epoch_log.begin_write(now).is_some());
                }
                // The marker is the first entry of a term (Raft's no-op entry). Here it takes one byte.
                Effect::AppendMarker { term, .. } => {
                    end = 1;
                    log.on_marker_appended(extent_at(end), term, Ok(PhysicalOffset(end)), &mut effects);
                }
                _ => {}
            }
        }
        // Complete the write of the epoch file before the next tick.
        let succeeded = true;
        log.epoch_log.on_write_finished(now, succeeded);
    }
    (log, effect_names)
}

#[test]
fn a_single_voter_goes_through_every_step_to_leader() {
    let (log, effect_names) = single_voter_leader(Moment(1_000_000));
    // The last save counts this start in the member's mark.
    assert_eq!(
        effect_names.join(" "),
        "Follow Save Elected Save MembershipChanged Save AppendMarker BecameLeader Commit"
    );
    assert!(log.raft_member.is_some_and(|member| member.has_leader_lease()));
    assert_eq!(log.epoch_log.epochs().list().len(), 1);
}
