//! Unit tests that check the exact responses and actions of a single Raft member.
//!
//! Times are in milliseconds. `vote_request(term, last epoch, log end, is_transfer)` builds a vote request,
//! `heartbeat(term, commit offset)` builds a heartbeat, and `vote_response(term, granted)` is the expected response.
//! `deliver_message(raft, time, sender, message)` returns the member's responses. `LOG` is the end of the tested
//! member's log, and its epoch is the term in which the last byte was written.
//!
//! In the messages, `asked` is the term for which a pre-vote was requested, `takes_over` marks a leadership transfer,
//! and `has_room` says that the sender has disk space. `Event::Matched` reports how far a member's log matches the
//! leader's, and `Event::MarkerAppended` that a new leader has appended the first record of its term.

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::*;

const LOG: LogEnd = LogEnd { epoch: Term(2), end: PhysicalOffset(100) };

/// Returns member 0 of three in term 2. A member refuses to vote just after a restart, so the returned member started
/// long before time 0.
fn new_member() -> Raft {
    let membership = Membership::initial([MemberId(0), MemberId(1), MemberId(2)]);
    let hard_state = HardState { term: Term(2), membership, ..HardState::default() };
    Raft::new(Options::default(), MemberId(0), hard_state, PhysicalOffset(0), Moment(-10_000), 1)
}

fn handle_event(raft: &mut Raft, now: i64, event: Event) -> Vec<Action> {
    let mut actions = Vec::new();
    raft.handle(Moment(now), event, LOG, &mut actions);
    actions
}

/// Delivers a message from member `from` at time `now`, completes every resulting save, and returns the responses to
/// the sender.
fn deliver_message(raft: &mut Raft, now: i64, from: u32, message: Message) -> Vec<Message> {
    let mut pending = vec![Event::Message { from: MemberId(from), message }];
    let mut responses = Vec::new();
    while let Some(event) = pending.pop() {
        for action in handle_event(raft, now, event) {
            match action {
                Action::Save { hard_state } => pending.push(Event::Saved { hard_state }),
                Action::Send { to, message } if to == MemberId(from) => responses.push(message),
                _ => {}
            }
        }
    }
    responses
}

fn vote_request(term: i32, epoch: i32, end: i64, is_transfer: bool) -> Message {
    let log = LogEnd { epoch: Term(epoch), end: PhysicalOffset(end) };
    Message::Vote { term: Term(term), log, membership: new_member().membership().clone(), takes_over: is_transfer }
}

fn heartbeat(term: i32, committed: i64) -> Message {
    let membership = new_member().membership().clone();
    Message::Heartbeat { term: Term(term), sent: Moment(7), committed: PhysicalOffset(committed), membership }
}

fn vote_response(term: i32, granted: bool) -> Vec<Message> {
    vec![Message::VoteAnswer { term: Term(term), granted }]
}

#[test]
fn a_vote_requires_an_up_to_date_log() {
    let check = |message: Message, expected: Vec<Message>| {
        assert_eq!(deliver_message(&mut new_member(), 0, 1, message.clone()), expected, "{message:?}");
    };
    check(vote_request(3, 2, 100, false), vote_response(3, true));
    check(vote_request(3, 3, 10, false), vote_response(3, true));
    check(vote_request(3, 2, 99, false), vote_response(3, false));
    check(vote_request(3, 1, 900, false), vote_response(3, false));
    check(vote_request(2, 2, 100, false), vote_response(2, true));
    check(vote_request(1, 2, 100, false), vote_response(2, false));
    // A request whose term exceeds `TERM_MAX` gets no response.
    check(vote_request(i32::MAX, 2, 100, false), vec![]);
}

#[test]
fn a_vote_is_given_once_in_a_term() {
    let mut raft = new_member();
    assert_eq!(deliver_message(&mut raft, 0, 1, vote_request(3, 2, 100, false)), vote_response(3, true));
    assert_eq!(deliver_message(&mut raft, 0, 2, vote_request(3, 2, 900, false)), vote_response(3, false));
    assert_eq!(deliver_message(&mut raft, 0, 1, vote_request(3, 2, 100, false)), vote_response(3, true));
    assert_eq!(deliver_message(&mut raft, 0, 2, vote_request(4, 2, 900, false)), vote_response(4, true));
}

#[test]
fn a_voter_with_a_live_leader_ignores_vote_requests() {
    let mut raft = new_member();
    deliver_message(&mut raft, 0, 1, heartbeat(2, 0));
    assert_eq!(deliver_message(&mut raft, 999, 2, vote_request(3, 2, 100, false)), vec![]);
    assert_eq!((raft.term(), raft.leader()), (Term(2), Some(MemberId(1))));
    // A vote request for a leadership transfer is not ignored.
    assert_eq!(deliver_message(&mut raft, 999, 2, vote_request(3, 2, 100, true)), vote_response(3, true));
    // The leader no longer counts as live 1,000 ms after its last heartbeat.
    let mut raft = new_member();
    deliver_message(&mut raft, 0, 1, heartbeat(2, 0));
    assert_eq!(deliver_message(&mut raft, 1_000, 2, vote_request(3, 2, 100, false)), vote_response(3, true));
    // The leader also stops counting as live as soon as its process is known to have ended.
    let mut raft = new_member();
    deliver_message(&mut raft, 0, 1, heartbeat(2, 0));
    handle_event(&mut raft, 10, Event::ProcessEnded { member: MemberId(1) });
    assert_eq!(deliver_message(&mut raft, 10, 2, vote_request(3, 2, 100, false)), vote_response(3, true));
}

#[test]
fn a_pre_vote_leaves_the_saved_state_unchanged() {
    let is_pre_vote_granted = |raft: &mut Raft, now, term| {
        let membership = new_member().membership().clone();
        let saved = raft.saved_hard_state().clone();
        let message = Message::PreVote { term: Term(term), log: LOG, membership: membership.clone() };
        let actual = deliver_message(raft, now, 1, message);
        assert_eq!(raft.saved_hard_state(), &saved);
        let response = |granted| Message::PreVoteAnswer { term: Term(2), asked: Term(term), granted, membership };
        actual == [response(true)]
    };
    let mut raft = new_member();
    assert!(
        is_pre_vote_granted(&mut raft, 0, 3)
            && is_pre_vote_granted(&mut raft, 0, 9)
            && !is_pre_vote_granted(&mut raft, 0, 2)
    );
    deliver_message(&mut raft, 0, 1, heartbeat(2, 0));
    assert!(!is_pre_vote_granted(&mut raft, 999, 3) && is_pre_vote_granted(&mut raft, 1_000, 3));
}

#[test]
fn a_follower_commits_only_what_matches_the_leader() {
    let mut raft = new_member();
    deliver_message(&mut raft, 0, 1, heartbeat(2, 80));
    assert_eq!(raft.committed(), PhysicalOffset(0), "the logs have not been compared yet");
    let matched = |term, end| Event::Matched { member: MemberId(0), term: Term(term), end: PhysicalOffset(end) };
    assert_eq!(handle_event(&mut raft, 0, matched(1, 100)), []);
    assert_eq!(handle_event(&mut raft, 0, matched(2, 60)), [Action::Commit { end: PhysicalOffset(60) }]);
    assert_eq!(handle_event(&mut raft, 0, matched(2, 90)), [Action::Commit { end: PhysicalOffset(80) }]);
    deliver_message(&mut raft, 0, 1, heartbeat(2, 70));
    assert_eq!(raft.committed(), PhysicalOffset(80));
}

#[test]
fn a_learner_and_a_member_with_a_failed_disk_do_not_vote() {
    let mut raft = new_member();
    handle_event(&mut raft, 0, Event::DiskFailed { reason: "no".to_owned() });
    assert_eq!(deliver_message(&mut raft, 0, 1, vote_request(3, 2, 100, false)), vec![]);
    assert_eq!(raft.next_deadline(), Moment(i64::MAX));
    let mut membership = Membership::initial([MemberId(1), MemberId(2)]);
    membership.learners.insert(MemberId(0));
    let hard_state = HardState { term: Term(2), membership: membership.clone(), ..HardState::default() };
    let mut raft = Raft::new(Options::default(), MemberId(0), hard_state, PhysicalOffset(0), Moment(-10_000), 1);
    let message = Message::Vote { term: Term(3), log: LOG, membership, takes_over: false };
    assert_eq!(deliver_message(&mut raft, 0, 1, message), vote_response(3, false));
    assert_eq!(raft.next_deadline(), Moment(i64::MAX));
}

#[test]
fn a_sole_voter_leads_at_once() {
    let hard_state = HardState { membership: Membership::initial([MemberId(0)]), ..HardState::default() };
    let mut raft = Raft::new(Options::default(), MemberId(0), hard_state.clone(), PhysicalOffset(0), Moment(50), 1);
    let mut actions = Vec::new();
    raft.tick(raft.next_deadline(), LOG, &mut actions);
    // The log was written before the Raft group existed and ends in epoch 2. A new term must be higher, so the first
    // term is 3.
    let elected = HardState { term: Term(3), voted_for: Some(MemberId(0)), ..hard_state };
    let follow = Action::Follow { term: Term(3), leader: None };
    assert_eq!(actions, [follow, Action::Save { hard_state: elected.clone() }]);
    // A new leader saves the membership again, stamped with its own term.
    let mut with_new_membership_term = elected.clone();
    with_new_membership_term.membership.id.term = Term(3);
    let lead = [Action::Lead { term: Term(3) }, Action::Save { hard_state: with_new_membership_term }];
    assert_eq!(handle_event(&mut raft, 50, Event::Saved { hard_state: elected }), lead);
    assert!(!raft.may_accept_writes(Moment(50)));
    let marker = Event::MarkerAppended { term: Term(3), start: PhysicalOffset(90), end: PhysicalOffset(100) };
    handle_event(&mut raft, 50, marker);
    assert!(raft.may_accept_writes(Moment(50)) && raft.may_accept_writes(Moment(50_000)));
    let durable = handle_event(&mut raft, 50, Event::Durable { end: PhysicalOffset(100) });
    assert_eq!(durable, [Action::Commit { end: PhysicalOffset(100) }]);
}

/// A member of a new group may hold the log of a former master, and that log would be discarded if a member with an
/// empty log were elected. A member with an empty log therefore needs the pre-votes of all voters until the bootstrap
/// timeout (10 s) has passed.
#[test]
fn a_new_group_needs_all_voters_until_the_bootstrap_timeout() {
    let check = |at: i64, log: LogEnd, granting_members: &[u32], expected: Role| {
        let hard_state = HardState { membership: new_member().membership().clone(), ..HardState::default() };
        let mut raft = Raft::new(Options::default(), MemberId(0), hard_state, PhysicalOffset(0), Moment(0), 1);
        assert!(raft.next_deadline() <= Moment(200));
        raft.tick(Moment(at), log, &mut Vec::new());
        for from in granting_members {
            let (term, membership) = (raft.term(), new_member().membership().clone());
            let message = Message::PreVoteAnswer { term, asked: term.next(), granted: true, membership };
            let event = Event::Message { from: MemberId(*from), message };
            raft.handle(Moment(at), event, log, &mut Vec::new());
        }
        assert_eq!(raft.role(), expected, "at {at}, {log:?}, {granting_members:?}");
    };
    // The arguments are the time, the member's log, the members that grant the pre-vote, and the expected role.
    check(200, LogEnd::default(), &[1], Role::PreCandidate);
    check(200, LogEnd::default(), &[1, 2], Role::Candidate);
    check(9_999, LogEnd::default(), &[1], Role::PreCandidate);
    check(10_000, LogEnd::default(), &[1], Role::Candidate);
    check(200, LOG, &[1], Role::Candidate);
}

#[test]
fn a_leader_detects_lagging_followers() {
    let mut raft = new_member();
    let now = raft.next_deadline();
    raft.tick(now, LOG, &mut Vec::new());
    let membership = new_member().membership().clone();
    deliver_message(
        &mut raft,
        now.0,
        1,
        Message::PreVoteAnswer { term: Term(2), asked: Term(3), granted: true, membership },
    );
    deliver_message(&mut raft, now.0, 1, Message::VoteAnswer { term: Term(3), granted: true });
    assert_eq!(raft.role(), Role::Leader);
    assert!(!raft.has_lagging_follower(now, LOG.end), "no follower has responded yet");
    let membership = raft.membership().id;
    let message = Message::HeartbeatAnswer { term: Term(3), sent: now, membership, has_room: true };
    deliver_message(&mut raft, now.0, 2, message);
    assert!(raft.has_lagging_follower(now, LOG.end) && !raft.has_lagging_follower(now.plus(60_000), LOG.end));
    handle_event(&mut raft, now.0, Event::Matched { member: MemberId(2), term: Term(3), end: LOG.end });
    assert!(!raft.has_lagging_follower(now, LOG.end));
}

#[test]
fn an_added_voter_gets_an_election_timeout_to_respond() {
    let hard_state = HardState { membership: Membership::initial([MemberId(0)]), ..HardState::default() };
    let mut raft = Raft::new(Options::default(), MemberId(0), hard_state, PhysicalOffset(0), Moment(0), 1);
    let mut pending = Vec::new();
    raft.tick(Moment(0), LOG, &mut pending);
    let save_all = |raft: &mut Raft, now, mut pending: Vec<Action>| {
        while let Some(action) = pending.pop() {
            if let Action::Save { hard_state } = action {
                pending.extend(handle_event(raft, now, Event::Saved { hard_state }));
            }
        }
    };
    save_all(&mut raft, 0, pending);
    let marker = Event::MarkerAppended { term: Term(3), start: PhysicalOffset(90), end: PhysicalOffset(100) };
    handle_event(&mut raft, 0, marker);
    handle_event(&mut raft, 0, Event::Durable { end: PhysicalOffset(100) });
    let pending =
        handle_event(&mut raft, 60_000, Event::ChangeMembership { change: MemberChange::AddVoter(MemberId(1)) });
    save_all(&mut raft, 60_000, pending);
    assert_eq!((raft.role(), raft.membership().voters.len()), (Role::Leader, 2));
    assert!(!raft.may_accept_writes(Moment(60_000)), "the new voter has not acknowledged a heartbeat yet");
    raft.tick(Moment(60_999), LOG, &mut Vec::new());
    assert_eq!(raft.role(), Role::Leader);
    raft.tick(Moment(61_000), LOG, &mut Vec::new());
    assert_eq!(raft.role(), Role::Follower);
}

/// Returns member 0 of three, started at time 0. It has followed a leader before, and may since have lost the end of
/// its log (`Tail`) or any of its data, including its vote (`AnyData`).
fn member_with_log_loss(log_loss: SuspectedLogLoss) -> Raft {
    let mut hard_state = HardState {
        term: Term(2),
        suspected_log_loss: Some(log_loss),
        membership: new_member().membership().clone(),
        ..HardState::default()
    };
    hard_state.membership.id.term = Term(1);
    Raft::new(Options::default(), MemberId(0), hard_state, PhysicalOffset(0), Moment(0), 1)
}

/// A member that may have lost data casts a conditional vote. It saves the vote and gives no other in that term, but
/// the candidate counts it only if all voters agree.
///
/// Conditional votes have no message type of their own, and are sent as a `PreVoteAnswer` with a special value in
/// `asked`: 0 for a conditional pre-vote, and the value of `term` for a conditional vote.
#[test]
fn a_member_with_suspected_log_loss_votes_conditionally() {
    let check = |log_loss: SuspectedLogLoss, at: i64, is_trusted: bool| {
        let mut raft = member_with_log_loss(log_loss);
        let membership = raft.membership().clone();
        let request_vote =
            |term: i32| Message::Vote { term: Term(term), log: LOG, membership: membership.clone(), takes_over: false };
        let pre_vote = Message::PreVote { term: Term(3), log: LOG, membership: membership.clone() };
        let requested_term = if is_trusted { Term(3) } else { Term(0) };
        let response = Message::PreVoteAnswer {
            term: Term(2),
            asked: requested_term,
            granted: true,
            membership: membership.clone(),
        };
        assert_eq!(deliver_message(&mut raft, at, 1, pre_vote), [response], "{log_loss:?} at {at}");
        let response = match is_trusted {
            true => Message::VoteAnswer { term: Term(3), granted: true },
            false => {
                Message::PreVoteAnswer { term: Term(3), asked: Term(3), granted: true, membership: membership.clone() }
            }
        };
        assert_eq!(deliver_message(&mut raft, at, 1, request_vote(3)), [response], "{log_loss:?} at {at}");
        assert_eq!(raft.saved_hard_state().voted_for, Some(MemberId(1)));
        assert_eq!(deliver_message(&mut raft, at, 2, request_vote(3)), vote_response(3, false));
    };
    // The arguments are the suspected loss, the time, and whether the vote is trusted rather than conditional.
    check(SuspectedLogLoss::Tail, 1_000, false);
    check(SuspectedLogLoss::Tail, 39_999, false);
    // After 40 s without a leader, the member assumes that a majority has lost power. It then votes normally, because
    // waiting for all voters would block the group forever if a voter never returns.
    check(SuspectedLogLoss::Tail, 40_000, true);
    check(SuspectedLogLoss::AnyData, 1_000_000, false);
}

#[test]
fn conditional_votes_count_only_when_unanimous() {
    let check = |own_loss: Option<SuspectedLogLoss>, trusted: &[u32], conditional: &[u32], expected: Role| {
        let mut hard_state =
            HardState { term: Term(2), suspected_log_loss: own_loss, ..new_member().saved_hard_state().clone() };
        hard_state.membership.id.term = Term(1);
        let mut raft = Raft::new(Options::default(), MemberId(0), hard_state, PhysicalOffset(0), Moment(0), 1);
        let mut pending = Vec::new();
        let now = raft.next_deadline();
        raft.tick(now, LOG, &mut pending);
        let membership = raft.membership().clone();
        let deliver = |raft: &mut Raft, from: u32, message: Message| {
            let mut actions = handle_event(raft, now.0, Event::Message { from: MemberId(from), message });
            while let Some(action) = actions.pop() {
                if let Action::Save { hard_state } = action {
                    actions.extend(handle_event(raft, now.0, Event::Saved { hard_state }));
                }
            }
        };
        // The pre-vote round takes place in term 2, and the election in term 3.
        for term in [2, 3] {
            // Votes are delivered only if the member has become a candidate.
            if raft.term() != Term(term) {
                continue;
            }
            for from in [1, 2] {
                let (is_trusted, is_conditional) = (trusted.contains(&from), conditional.contains(&from));
                let (term, membership) = (Term(term), membership.clone());
                let message = match (term, is_trusted, is_conditional) {
                    (Term(2), true, _) => Message::PreVoteAnswer { term, asked: Term(3), granted: true, membership },
                    (Term(2), _, true) => Message::PreVoteAnswer { term, asked: Term(0), granted: true, membership },
                    (_, true, _) => Message::VoteAnswer { term, granted: true },
                    (_, _, true) => Message::PreVoteAnswer { term, asked: term, granted: true, membership },
                    _ => continue,
                };
                deliver(&mut raft, from, message);
            }
        }
        assert_eq!(raft.role(), expected, "{own_loss:?} {trusted:?} {conditional:?}");
        assert_eq!(raft.needs_all_voters(), expected != Role::Leader);
        assert_eq!(
            raft.saved_hard_state().suspected_log_loss.is_none(),
            expected == Role::Leader || own_loss.is_none()
        );
    };
    // The arguments are the candidate's own suspected log loss, the members whose votes are trusted, the members whose
    // votes are conditional, and the expected role.
    check(None, &[1], &[], Role::Leader);
    check(None, &[], &[1], Role::PreCandidate);
    check(None, &[], &[1, 2], Role::Leader);
    check(Some(SuspectedLogLoss::Tail), &[1], &[], Role::PreCandidate);
    check(Some(SuspectedLogLoss::Tail), &[1, 2], &[], Role::Leader);
    check(Some(SuspectedLogLoss::AnyData), &[1], &[2], Role::Leader);
    check(Some(SuspectedLogLoss::AnyData), &[], &[1], Role::PreCandidate);
}

#[test]
fn catching_up_with_the_leader_clears_suspected_log_loss() {
    let mut raft = member_with_log_loss(SuspectedLogLoss::Tail);
    let matched = |end| Event::Matched { member: MemberId(0), term: Term(2), end: PhysicalOffset(end) };
    let durable = |end| Event::Durable { end: PhysicalOffset(end) };
    deliver_message(&mut raft, 0, 1, heartbeat(2, 0));
    let mut clears_log_loss = |event: Event| {
        let saved_state = handle_event(&mut raft, 0, event).into_iter().find_map(|action| match action {
            Action::Save { hard_state } => Some(hard_state),
            _ => None,
        });
        saved_state.is_some_and(|hard_state| hard_state.suspected_log_loss.is_none())
    };
    assert!(
        !clears_log_loss(durable(100)) && !clears_log_loss(matched(100)),
        "the leader's end offset is not known yet"
    );
    assert!(!clears_log_loss(Event::LeaderLinkEstablished { term: Term(1), end: PhysicalOffset(50) }));
    assert!(clears_log_loss(Event::LeaderLinkEstablished { term: Term(2), end: PhysicalOffset(90) }));
    let mut raft = member_with_log_loss(SuspectedLogLoss::Tail);
    deliver_message(&mut raft, 0, 1, heartbeat(2, 0));
    handle_event(&mut raft, 0, Event::LeaderLinkEstablished { term: Term(2), end: PhysicalOffset(90) });
    for event in [matched(100), durable(80), matched(89), durable(100)] {
        assert_eq!(
            handle_event(&mut raft, 0, event),
            [],
            "log loss is suspected until the log is both replicated and durable up to the leader's end offset, 90"
        );
    }
    assert!(
        matches!(&handle_event(&mut raft, 0, matched(90))[..], [Action::Save { hard_state }] if hard_state.suspected_log_loss.is_none())
    );
}

/// A member with a new disk may have forgotten that it voted for a newer leader. If it responded to the old leader's
/// heartbeats, that leader could believe that it still has a majority. The member therefore ignores heartbeats for
/// 10 s, by which time the old leader has stepped down.
#[test]
fn a_member_that_lost_its_state_ignores_heartbeats_at_first() {
    let hard_state = HardState {
        suspected_log_loss: Some(SuspectedLogLoss::AnyData),
        membership: new_member().membership().clone(),
        ..HardState::default()
    };
    let start_member =
        || Raft::new(Options::default(), MemberId(0), hard_state.clone(), PhysicalOffset(0), Moment(0), 1);
    let mut raft = start_member();
    assert_eq!(deliver_message(&mut raft, 9_999, 1, heartbeat(2, 0)), vec![]);
    assert_eq!(deliver_message(&mut raft, 10_000, 1, heartbeat(2, 0)).len(), 1);
    // The wait does not apply to the leader of a term in which the member has voted since it got its new disk.
    let mut raft = start_member();
    deliver_message(&mut raft, 10, 1, vote_request(3, 2, 100, false));
    assert_eq!(deliver_message(&mut raft, 20, 1, heartbeat(3, 0)).len(), 1);
}

#[test]
fn a_late_vote_counts_unless_the_candidate_process_stalled() {
    // Ticks that are 1,000 ms apart simulate a stalled process.
    for (tick_interval_millis, expected) in [(100, Role::Leader), (1_000, Role::PreCandidate)] {
        let mut raft = new_member();
        raft.tick(Moment(0), LOG, &mut Vec::new());
        let membership = raft.membership().clone();
        let message = Message::PreVoteAnswer { term: Term(2), asked: Term(3), granted: true, membership };
        let Some(Action::Save { hard_state }) =
            handle_event(&mut raft, 0, Event::Message { from: MemberId(1), message }).pop()
        else {
            panic!("expected the member to become a candidate");
        };
        handle_event(&mut raft, 1_000, Event::Saved { hard_state });
        (1_000..=2_000).step_by(tick_interval_millis).for_each(|now| raft.tick(Moment(now), LOG, &mut Vec::new()));
        deliver_message(&mut raft, 2_000, 1, Message::VoteAnswer { term: Term(3), granted: true });
        assert_eq!(raft.role(), expected);
    }
}

/// If the others learned of a start that a power failure then erases, they would take the intact disk for a restored one.
#[test]
fn a_member_announces_its_start_only_once_that_is_on_disk() {
    let mut raft = new_member();
    deliver_message(&mut raft, 0, 1, heartbeat(2, 0));
    handle_event(&mut raft, 0, Event::LeaderLinkEstablished { term: Term(2), end: LOG.end });
    handle_event(&mut raft, 0, Event::Matched { member: MemberId(0), term: Term(2), end: LOG.end });
    handle_event(&mut raft, 0, Event::Durable { end: LOG.end });
    assert!(raft.has_caught_up());
    let announced_starts = |raft: &Raft| raft.gossip(Moment(0)).marks.get(&MemberId(0)).map_or(0, |mark| mark.starts);

    raft.update_marks(Moment(0), LOG.end);
    let mut actions = Vec::new();
    raft.tick(Moment(0), LOG, &mut actions);
    let Some(Action::Save { hard_state }) = actions.pop() else { panic!("expected the start to be saved") };
    assert_eq!(announced_starts(&raft), 0);
    handle_event(&mut raft, 0, Event::Saved { hard_state });
    assert_eq!(announced_starts(&raft), 1);
}

/// Tells the member that `member` has started once and holds the log up to `held`.
fn deliver_mark(raft: &mut Raft, member: u32, held: i64) {
    let marks = [(MemberId(member), HighWaterMark { starts: 1, held: PhysicalOffset(held) })].into();
    handle_event(raft, 0, Event::Gossip { from: MemberId(1), gossip: Gossip { marks, ..Gossip::default() } });
}

#[test]
fn a_new_start_is_saved_at_once_and_a_higher_offset_after_a_pause() {
    let mut raft = new_member();
    let pause = 2 * raft.options.election_max_millis;
    for (now, held, expected) in [(0, 10, 10), (1, 20, 10), (pause - 1, 30, 10), (pause, 40, 40)] {
        deliver_mark(&mut raft, 1, held);
        raft.update_marks(Moment(now), LOG.end);
        assert_eq!(raft.hard_state.marks[&MemberId(1)].held, PhysicalOffset(expected), "at {now}");
    }
}

#[test]
fn only_the_marks_of_members_are_passed_on() {
    let mut raft = new_member();
    [2, 7].into_iter().for_each(|member| deliver_mark(&mut raft, member, 10));
    assert_eq!(Vec::from_iter(raft.gossip(Moment(0)).marks.into_keys()), [MemberId(2)]);
}

/// Returns a member on the common tick that became the leader of term 3 at `now`, and has written its marker.
fn new_leader(now: i64) -> Raft {
    let mut raft = new_member().with_common_tick();
    raft.tick(Moment(now), LOG, &mut Vec::new());
    let membership = raft.membership().clone();
    let pre_vote = Message::PreVoteAnswer { term: Term(2), asked: Term(3), granted: true, membership };
    deliver_message(&mut raft, now, 1, pre_vote);
    deliver_message(&mut raft, now, 1, Message::VoteAnswer { term: Term(3), granted: true });
    handle_event(&mut raft, now, Event::MarkerAppended { term: Term(3), start: PhysicalOffset(90), end: LOG.end });
    handle_event(&mut raft, now, Event::Durable { end: LOG.end });
    raft
}

#[test]
fn leaders_share_a_tick_whenever_they_were_elected_and_however_late_they_run() {
    for phase in [0, 7, 199] {
        let mut raft = new_leader(phase);
        assert_eq!(raft.next_deadline(), Moment(200));
        raft.tick(Moment(200 + phase), LOG, &mut Vec::new());
        assert_eq!(raft.next_deadline(), Moment(400));
        assert_eq!(raft.next_period(Moment(200 + phase), 1_000), Moment(1_200));
        assert_eq!(raft.next_period(Moment(phase), 50), Moment(phase + 50));
    }
}

fn acknowledge_heartbeat(raft: &mut Raft, now: i64, from: u32, sent: i64) {
    let membership = raft.membership().id;
    let message = Message::HeartbeatAnswer { term: Term(3), sent: Moment(sent), membership, has_room: true };
    deliver_message(raft, now, from, message);
}

/// Returns a leader that was elected at time 0. Both followers have responded, and member 1 has the whole log.
fn settled_leader() -> Raft {
    let mut raft = new_leader(0);
    for member in [1, 2] {
        assert!(!raft.is_settled());
        acknowledge_heartbeat(&mut raft, 0, member, 0);
    }
    handle_event(&mut raft, 0, Event::Matched { member: MemberId(1), term: Term(3), end: LOG.end });
    assert!(raft.is_settled());
    raft
}

#[test]
fn a_leader_that_wakes_only_for_heartbeats_keeps_its_lease_and_steps_down_on_time() {
    let mut raft = settled_leader();
    for now in (200..=2_000).step_by(200) {
        assert_eq!(raft.next_deadline(), Moment(now));
        assert!(raft.is_settled() && raft.may_accept_writes(Moment(now)));
        acknowledge_heartbeat(&mut raft, now, 1, now - 200);
        acknowledge_heartbeat(&mut raft, now, 2, now - 200);
        let mut actions = Vec::new();
        raft.tick(Moment(now), LOG, &mut actions);
        assert!(matches!(actions[..], [Action::Send { .. }, Action::Send { .. }]), "{actions:?}");
    }
    // The last acknowledged heartbeat was sent at 1,800, so the lease ends at 2,700.
    raft.tick(Moment(2_600), LOG, &mut Vec::new());
    assert!(!raft.is_settled() && raft.may_accept_writes(Moment(2_699)) && !raft.may_accept_writes(Moment(2_700)));
    raft.tick(Moment(2_800), LOG, &mut Vec::new());
    assert_eq!(raft.role(), Role::Follower);
    assert!(!raft.is_settled());
}

#[test]
fn a_transfer_or_a_membership_change_unsettles_the_leader() {
    let removal = Event::ChangeMembership { change: MemberChange::RemoveVoter(MemberId(2)) };
    for event in [Event::TransferLeadership { to: MemberId(1) }, removal] {
        let mut raft = settled_leader();
        handle_event(&mut raft, 0, event);
        assert!(!raft.is_settled());
    }
}

#[test]
fn a_leader_awaits_offsets_only_to_commit_or_for_a_follower_that_catches_up() {
    let mut raft = settled_leader();
    assert!(!raft.awaits_offsets(LOG.end), "the slower follower's report would commit nothing");
    assert!(raft.awaits_offsets(LOG.end + 1));
    let end = PhysicalOffset(1 << 20);
    for event in [Event::Durable { end }, Event::Matched { member: MemberId(1), term: Term(3), end }] {
        raft.handle(Moment(0), event, LogEnd { epoch: Term(3), end }, &mut Vec::new());
    }
    assert!(raft.committed() == end && raft.awaits_offsets(end));
}
