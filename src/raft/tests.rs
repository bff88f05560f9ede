//! One member at a time, word for word.

use super::*;
use crate::protocol::ids::{Moment, PhysicalOffset};

const LOG: LogEnd = LogEnd { epoch: Term(2), end: PhysicalOffset(100) };

/// Member 0 of three, in term 2, at a time when it is bound to nobody.
fn member() -> Raft {
    let membership = Membership::first([MemberId(0), MemberId(1), MemberId(2)]);
    let hard = HardState { term: Term(2), membership, ..HardState::default() };
    Raft::new(Options::default(), MemberId(0), hard, PhysicalOffset(0), Moment(-10_000), 1)
}

fn turn(raft: &mut Raft, now: i64, event: Event) -> Vec<Action> {
    let mut actions = Vec::new();
    raft.handle(Moment(now), event, LOG, &mut actions);
    actions
}

/// What it answers another member, all that must be saved saved.
fn answers(raft: &mut Raft, now: i64, from: u32, message: Message) -> Vec<Message> {
    let mut waiting = vec![Event::Message { from: MemberId(from), message }];
    let mut answers = Vec::new();
    while let Some(event) = waiting.pop() {
        for action in turn(raft, now, event) {
            match action {
                Action::Save { hard } => waiting.push(Event::Saved { hard }),
                Action::Send { to, message } if to == MemberId(from) => answers.push(message),
                _ => {}
            }
        }
    }
    answers
}

fn vote(term: i32, epoch: i32, end: i64, takes_over: bool) -> Message {
    let log = LogEnd { epoch: Term(epoch), end: PhysicalOffset(end) };
    Message::Vote { term: Term(term), log, membership: member().membership().clone(), takes_over }
}

fn heartbeat(term: i32, committed: i64) -> Message {
    let membership = member().membership().clone();
    Message::Heartbeat { term: Term(term), sent: Moment(7), committed: PhysicalOffset(committed), membership }
}

fn vote_answer(term: i32, granted: bool) -> Vec<Message> {
    vec![Message::VoteAnswer { term: Term(term), granted }]
}

#[test]
fn a_vote_goes_to_a_log_that_is_as_good() {
    let check = |message: Message, expected: Vec<Message>| {
        assert_eq!(answers(&mut member(), 0, 1, message.clone()), expected, "{message:?}");
    };
    check(vote(3, 2, 100, false), vote_answer(3, true));
    check(vote(3, 3, 10, false), vote_answer(3, true));
    check(vote(3, 2, 99, false), vote_answer(3, false));
    check(vote(3, 1, 900, false), vote_answer(3, false));
    check(vote(2, 2, 100, false), vote_answer(2, true));
    check(vote(1, 2, 100, false), vote_answer(2, false));
    check(vote(i32::MAX, 2, 100, false), vec![]);
}

#[test]
fn a_vote_is_given_once_in_a_term() {
    let mut raft = member();
    assert_eq!(answers(&mut raft, 0, 1, vote(3, 2, 100, false)), vote_answer(3, true));
    assert_eq!(answers(&mut raft, 0, 2, vote(3, 2, 900, false)), vote_answer(3, false));
    assert_eq!(answers(&mut raft, 0, 1, vote(3, 2, 100, false)), vote_answer(3, true));
    assert_eq!(answers(&mut raft, 0, 2, vote(4, 2, 900, false)), vote_answer(4, true));
}

#[test]
fn a_voter_that_hears_its_leader_votes_for_nobody_else() {
    let mut raft = member();
    answers(&mut raft, 0, 1, heartbeat(2, 0));
    assert_eq!(answers(&mut raft, 999, 2, vote(3, 2, 100, false)), vec![]);
    assert_eq!((raft.term(), raft.leader()), (Term(2), Some(MemberId(1))));
    assert_eq!(answers(&mut raft, 999, 2, vote(3, 2, 100, true)), vote_answer(3, true));
    let mut raft = member();
    answers(&mut raft, 0, 1, heartbeat(2, 0));
    assert_eq!(answers(&mut raft, 1_000, 2, vote(3, 2, 100, false)), vote_answer(3, true));
    let mut raft = member();
    answers(&mut raft, 0, 1, heartbeat(2, 0));
    turn(&mut raft, 10, Event::Gone { member: MemberId(1) });
    assert_eq!(answers(&mut raft, 10, 2, vote(3, 2, 100, false)), vote_answer(3, true));
}

#[test]
fn a_pre_vote_changes_nothing() {
    let ask = |raft: &mut Raft, now, term| {
        let membership = member().membership().clone();
        let saved = raft.saved().clone();
        let message = Message::PreVote { term: Term(term), log: LOG, membership: membership.clone() };
        let found = answers(raft, now, 1, message);
        assert_eq!(raft.saved(), &saved);
        let answer = |granted| Message::PreVoteAnswer { term: Term(2), asked: Term(term), granted, membership };
        found == [answer(true)]
    };
    let mut raft = member();
    assert!(ask(&mut raft, 0, 3) && ask(&mut raft, 0, 9) && !ask(&mut raft, 0, 2));
    answers(&mut raft, 0, 1, heartbeat(2, 0));
    assert!(!ask(&mut raft, 999, 3) && ask(&mut raft, 1_000, 3));
}

#[test]
fn a_follower_commits_what_is_its_leaders() {
    let mut raft = member();
    answers(&mut raft, 0, 1, heartbeat(2, 80));
    assert_eq!(raft.committed(), PhysicalOffset(0), "nobody has compared the logs yet");
    let matched = |term, end| Event::Matched { member: MemberId(0), term: Term(term), end: PhysicalOffset(end) };
    assert_eq!(turn(&mut raft, 0, matched(1, 100)), []);
    assert_eq!(turn(&mut raft, 0, matched(2, 60)), [Action::Commit { end: PhysicalOffset(60) }]);
    assert_eq!(turn(&mut raft, 0, matched(2, 90)), [Action::Commit { end: PhysicalOffset(80) }]);
    answers(&mut raft, 0, 1, heartbeat(2, 70));
    assert_eq!(raft.committed(), PhysicalOffset(80));
}

#[test]
fn a_learner_and_a_broken_member_do_not_vote() {
    let mut raft = member();
    turn(&mut raft, 0, Event::Broken { reason: "no".to_owned() });
    assert_eq!(answers(&mut raft, 0, 1, vote(3, 2, 100, false)), vec![]);
    assert_eq!(raft.next_deadline(), Moment(i64::MAX));
    let mut membership = Membership::first([MemberId(1), MemberId(2)]);
    membership.learners.insert(MemberId(0));
    let hard = HardState { term: Term(2), membership: membership.clone(), ..HardState::default() };
    let mut raft = Raft::new(Options::default(), MemberId(0), hard, PhysicalOffset(0), Moment(-10_000), 1);
    let message = Message::Vote { term: Term(3), log: LOG, membership, takes_over: false };
    assert_eq!(answers(&mut raft, 0, 1, message), vote_answer(3, false));
    assert_eq!(raft.next_deadline(), Moment(i64::MAX));
}

#[test]
fn a_sole_voter_leads_at_once() {
    let hard = HardState { membership: Membership::first([MemberId(0)]), ..HardState::default() };
    let mut raft = Raft::new(Options::default(), MemberId(0), hard.clone(), PhysicalOffset(0), Moment(50), 1);
    let mut actions = Vec::new();
    raft.upkeep(raft.next_deadline(), LOG, &mut actions);
    // Its log has epochs up to 2, of a time without a group.
    let elected = HardState { term: Term(3), voted_for: Some(MemberId(0)), ..hard };
    let follow = Action::Follow { term: Term(3), leader: None };
    assert_eq!(actions, [follow, Action::Save { hard: elected.clone() }]);
    let mut rewritten = elected.clone();
    rewritten.membership.id.term = Term(3);
    let lead = [Action::Lead { term: Term(3) }, Action::Save { hard: rewritten }];
    assert_eq!(turn(&mut raft, 50, Event::Saved { hard: elected }), lead);
    assert!(!raft.may_accept_writes(Moment(50)));
    turn(&mut raft, 50, Event::Opened { term: Term(3), start: PhysicalOffset(90), end: PhysicalOffset(100) });
    assert!(raft.may_accept_writes(Moment(50)) && raft.may_accept_writes(Moment(50_000)));
    let durable = turn(&mut raft, 50, Event::Durable { end: PhysicalOffset(100) });
    assert_eq!(durable, [Action::Commit { end: PhysicalOffset(100) }]);
}

/// Nothing binds a member that was in no term yet. What it does not know is whether another one brings the log of a master.
#[test]
fn a_new_group_asks_all_its_voters_at_once_and_a_majority_later() {
    let check = |at: i64, log: LogEnd, granting: &[u32], expected: Role| {
        let hard = HardState { membership: member().membership().clone(), ..HardState::default() };
        let mut raft = Raft::new(Options::default(), MemberId(0), hard, PhysicalOffset(0), Moment(0), 1);
        assert!(raft.next_deadline() <= Moment(200));
        raft.upkeep(Moment(at), log, &mut Vec::new());
        for from in granting {
            let (term, membership) = (raft.term(), member().membership().clone());
            let message = Message::PreVoteAnswer { term, asked: term.next(), granted: true, membership };
            let event = Event::Message { from: MemberId(*from), message };
            raft.handle(Moment(at), event, log, &mut Vec::new());
        }
        assert_eq!(raft.role(), expected, "at {at}, {log:?}, {granting:?}");
    };
    check(200, LogEnd::default(), &[1], Role::PreCandidate);
    check(200, LogEnd::default(), &[1, 2], Role::Candidate);
    check(9_999, LogEnd::default(), &[1], Role::PreCandidate);
    check(10_000, LogEnd::default(), &[1], Role::Candidate);
    check(200, LOG, &[1], Role::Candidate);
}

#[test]
fn a_leader_knows_who_is_still_behind() {
    let mut raft = member();
    let now = raft.next_deadline();
    raft.upkeep(now, LOG, &mut Vec::new());
    let membership = member().membership().clone();
    answers(&mut raft, now.0, 1, Message::PreVoteAnswer { term: Term(2), asked: Term(3), granted: true, membership });
    answers(&mut raft, now.0, 1, Message::VoteAnswer { term: Term(3), granted: true });
    assert_eq!(raft.role(), Role::Leader);
    assert!(!raft.is_anybody_behind(now, LOG.end), "nobody has answered");
    let membership = raft.membership().id;
    let message = Message::HeartbeatAnswer { term: Term(3), sent: now, membership, has_room: true };
    answers(&mut raft, now.0, 2, message);
    assert!(raft.is_anybody_behind(now, LOG.end) && !raft.is_anybody_behind(now.plus(60_000), LOG.end));
    turn(&mut raft, now.0, Event::Matched { member: MemberId(2), term: Term(3), end: LOG.end });
    assert!(!raft.is_anybody_behind(now, LOG.end));
}

#[test]
fn a_second_voter_is_given_time_to_answer() {
    let hard = HardState { membership: Membership::first([MemberId(0)]), ..HardState::default() };
    let mut raft = Raft::new(Options::default(), MemberId(0), hard, PhysicalOffset(0), Moment(0), 1);
    let mut waiting = Vec::new();
    raft.upkeep(Moment(0), LOG, &mut waiting);
    let save_all = |raft: &mut Raft, now, mut waiting: Vec<Action>| {
        while let Some(action) = waiting.pop() {
            if let Action::Save { hard } = action {
                waiting.extend(turn(raft, now, Event::Saved { hard }));
            }
        }
    };
    save_all(&mut raft, 0, waiting);
    turn(&mut raft, 0, Event::Opened { term: Term(3), start: PhysicalOffset(90), end: PhysicalOffset(100) });
    turn(&mut raft, 0, Event::Durable { end: PhysicalOffset(100) });
    let waiting = turn(&mut raft, 60_000, Event::Change { change: MemberChange::AddVoter(MemberId(1)) });
    save_all(&mut raft, 60_000, waiting);
    assert_eq!((raft.role(), raft.membership().voters.len()), (Role::Leader, 2));
    assert!(!raft.may_accept_writes(Moment(60_000)), "the second has promised nothing yet");
    raft.upkeep(Moment(60_999), LOG, &mut Vec::new());
    assert_eq!(raft.role(), Role::Leader);
    raft.upkeep(Moment(61_000), LOG, &mut Vec::new());
    assert_eq!(raft.role(), Role::Follower);
}

/// Member 0 of three, which had a leader and may have lost bytes since; it began at 0.
fn doubtful(doubt: Doubt) -> Raft {
    let mut hard = HardState {
        term: Term(2),
        doubt: Some(doubt),
        membership: member().membership().clone(),
        ..HardState::default()
    };
    hard.membership.id.term = Term(1);
    Raft::new(Options::default(), MemberId(0), hard, PhysicalOffset(0), Moment(0), 1)
}

/// The vote is on disk and binds it, but counts only when all have voted so.
#[test]
fn who_may_lack_bytes_votes_for_the_case_that_everybody_does() {
    let check = |doubt: Doubt, at: i64, is_sure: bool| {
        let mut raft = doubtful(doubt);
        let membership = raft.membership().clone();
        let ask =
            |term: i32| Message::Vote { term: Term(term), log: LOG, membership: membership.clone(), takes_over: false };
        let before = Message::PreVote { term: Term(3), log: LOG, membership: membership.clone() };
        let asked = if is_sure { Term(3) } else { Term(0) };
        let answer = Message::PreVoteAnswer { term: Term(2), asked, granted: true, membership: membership.clone() };
        assert_eq!(answers(&mut raft, at, 1, before), [answer], "{doubt:?} at {at}");
        let answer = match is_sure {
            true => Message::VoteAnswer { term: Term(3), granted: true },
            false => {
                Message::PreVoteAnswer { term: Term(3), asked: Term(3), granted: true, membership: membership.clone() }
            }
        };
        assert_eq!(answers(&mut raft, at, 1, ask(3)), [answer], "{doubt:?} at {at}");
        assert_eq!(raft.saved().voted_for, Some(MemberId(1)));
        assert_eq!(answers(&mut raft, at, 2, ask(3)), vote_answer(3, false));
    };
    check(Doubt::Tail, 1_000, false);
    check(Doubt::Tail, 39_999, false);
    // A majority has lost its power, and the rest does not come.
    check(Doubt::Tail, 40_000, true);
    check(Doubt::Anything, 1_000_000, false);
}

#[test]
fn votes_for_the_case_of_all_elect_with_all_only() {
    let check = |own: Option<Doubt>, sure: &[u32], with_all: &[u32], expected: Role| {
        let mut hard = HardState { term: Term(2), doubt: own, ..member().saved().clone() };
        hard.membership.id.term = Term(1);
        let mut raft = Raft::new(Options::default(), MemberId(0), hard, PhysicalOffset(0), Moment(0), 1);
        let mut waiting = Vec::new();
        let now = raft.next_deadline();
        raft.upkeep(now, LOG, &mut waiting);
        let membership = raft.membership().clone();
        let hears = |raft: &mut Raft, from: u32, message: Message| {
            let mut actions = turn(raft, now.0, Event::Message { from: MemberId(from), message });
            while let Some(action) = actions.pop() {
                if let Action::Save { hard } = action {
                    actions.extend(turn(raft, now.0, Event::Saved { hard }));
                }
            }
        };
        for term in [2, 3] {
            // Nobody votes before it stands.
            if raft.term() != Term(term) {
                continue;
            }
            for from in [1, 2] {
                let (is_sure, is_with_all) = (sure.contains(&from), with_all.contains(&from));
                let (term, membership) = (Term(term), membership.clone());
                let message = match (term, is_sure, is_with_all) {
                    (Term(2), true, _) => Message::PreVoteAnswer { term, asked: Term(3), granted: true, membership },
                    (Term(2), _, true) => Message::PreVoteAnswer { term, asked: Term(0), granted: true, membership },
                    (_, true, _) => Message::VoteAnswer { term, granted: true },
                    (_, _, true) => Message::PreVoteAnswer { term, asked: term, granted: true, membership },
                    _ => continue,
                };
                hears(&mut raft, from, message);
            }
        }
        assert_eq!(raft.role(), expected, "{own:?} {sure:?} {with_all:?}");
        assert_eq!(raft.needs_everybody(), expected != Role::Leader);
        assert_eq!(raft.saved().doubt.is_none(), expected == Role::Leader || own.is_none());
    };
    check(None, &[1], &[], Role::Leader);
    check(None, &[], &[1], Role::PreCandidate);
    check(None, &[], &[1, 2], Role::Leader);
    check(Some(Doubt::Tail), &[1], &[], Role::PreCandidate);
    check(Some(Doubt::Tail), &[1, 2], &[], Role::Leader);
    check(Some(Doubt::Anything), &[1], &[2], Role::Leader);
    check(Some(Doubt::Anything), &[], &[1], Role::PreCandidate);
}

#[test]
fn who_has_all_that_its_leader_had_lacks_nothing() {
    let mut raft = doubtful(Doubt::Tail);
    let matched = |end| Event::Matched { member: MemberId(0), term: Term(2), end: PhysicalOffset(end) };
    let safe = |end| Event::Durable { end: PhysicalOffset(end) };
    answers(&mut raft, 0, 1, heartbeat(2, 0));
    let mut told = |event: Event| {
        let saves = turn(&mut raft, 0, event).into_iter().find_map(|action| match action {
            Action::Save { hard } => Some(hard),
            _ => None,
        });
        saves.is_some_and(|hard| hard.doubt.is_none())
    };
    assert!(!told(safe(100)) && !told(matched(100)), "nobody has said how much there is");
    assert!(!told(Event::Following { term: Term(1), end: PhysicalOffset(50) }));
    assert!(!told(Event::Following { term: Term(2), end: PhysicalOffset(90) }) || !told(safe(80)));
    let mut raft = doubtful(Doubt::Tail);
    answers(&mut raft, 0, 1, heartbeat(2, 0));
    turn(&mut raft, 0, Event::Following { term: Term(2), end: PhysicalOffset(90) });
    for event in [matched(100), safe(80), matched(89), safe(100)] {
        assert_eq!(turn(&mut raft, 0, event), [], "not before all of it is here and safe");
    }
    assert!(matches!(&turn(&mut raft, 0, matched(90))[..], [Action::Save { hard }] if hard.doubt.is_none()));
}

/// Its disk is new: a leader that lives by its former word must end before it is followed.
#[test]
fn who_has_forgotten_its_promises_answers_no_heartbeat_at_first() {
    let hard =
        HardState { doubt: Some(Doubt::Anything), membership: member().membership().clone(), ..HardState::default() };
    let new = || Raft::new(Options::default(), MemberId(0), hard.clone(), PhysicalOffset(0), Moment(0), 1);
    let mut raft = new();
    assert_eq!(answers(&mut raft, 9_999, 1, heartbeat(2, 0)), vec![]);
    assert_eq!(answers(&mut raft, 10_000, 1, heartbeat(2, 0)).len(), 1);
    // It has a part in that term: nothing of it is forgotten.
    let mut raft = new();
    answers(&mut raft, 10, 1, vote(3, 2, 100, false));
    assert_eq!(answers(&mut raft, 20, 1, heartbeat(3, 0)).len(), 1);
}

#[test]
fn a_slow_vote_counts_unless_the_candidate_has_stood_still() {
    for (step, expected) in [(100, Role::Leader), (1_000, Role::PreCandidate)] {
        let mut raft = member();
        raft.upkeep(Moment(0), LOG, &mut Vec::new());
        let membership = raft.membership().clone();
        let message = Message::PreVoteAnswer { term: Term(2), asked: Term(3), granted: true, membership };
        let Some(Action::Save { hard }) = turn(&mut raft, 0, Event::Message { from: MemberId(1), message }).pop()
        else {
            panic!("it stands");
        };
        turn(&mut raft, 1_000, Event::Saved { hard });
        (1_000..=2_000).step_by(step).for_each(|now| raft.upkeep(Moment(now), LOG, &mut Vec::new()));
        answers(&mut raft, 2_000, 1, Message::VoteAnswer { term: Term(3), granted: true });
        assert_eq!(raft.role(), expected);
    }
}
