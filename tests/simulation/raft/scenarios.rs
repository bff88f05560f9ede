//! Hand-written schedules that drive the Raft core step by step. Each shows why a rule exists and what would go wrong
//! without it.
//!
//! Log positions are given as the epoch (term) of the last record and the end offset in bytes. A term marker is the
//! first record that a leader appends in its term.

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_raft::{
    Action, Event, HardState, LogEnd, MemberChange, MemberId, Membership, Message, Options, Raft, Role, Term,
};

/// One member of a group of five. Its saves complete at once, and its log is only an end position that the test sets.
struct TestNode {
    raft: Raft,
    now: Moment,
    log: LogEnd,
    /// The persisted term, vote and membership.
    disk: HardState,
    committed: i64,
}

impl TestNode {
    fn new(epoch: i32, end: i64) -> TestNode {
        let disk = HardState { membership: Membership::initial((0..5).map(MemberId)), ..HardState::default() };
        let raft = Raft::new(Options::default(), MemberId(0), disk.clone(), PhysicalOffset(0), Moment(0), 1);
        TestNode { raft, now: Moment(0), log: log(epoch, end), disk, committed: 0 }
    }

    /// Passes an event (or a tick, for `None`) to the core, completes its saves and returns the messages that it sent.
    fn event(&mut self, event: Option<Event>) -> Vec<(MemberId, Message)> {
        let (mut sent, mut actions) = (Vec::new(), Vec::new());
        match event {
            Some(event) => self.raft.handle(self.now, event, self.log, &mut actions),
            None => self.raft.tick(self.now, self.log, &mut actions),
        }
        for action in actions {
            match action {
                Action::Save { hard_state } => {
                    self.disk = hard_state.clone();
                    sent.extend(self.event(Some(Event::Saved { hard_state })));
                }
                Action::Send { to, message } => sent.push((to, message)),
                Action::Commit { end } => self.committed = end.0,
                Action::Lead { .. }
                | Action::Follow { .. }
                | Action::Probe { .. }
                | Action::MembershipChanged { .. } => {}
            }
        }
        sent
    }

    fn receive(&mut self, from: u32, message: Message) -> Vec<(MemberId, Message)> {
        self.event(Some(Event::Message { from: MemberId(from), message }))
    }

    /// Makes the node leader of the next term, with pre-votes from all members and votes from two. Appends its term
    /// marker of ten bytes.
    fn win_election(&mut self) {
        self.now = self.now.max(self.raft.next_deadline());
        self.event(None);
        let requested_term = self.raft.term().next();
        let membership = self.disk.membership.clone();
        for voter in 1..5 {
            let (term, membership) = (self.raft.term(), membership.clone());
            self.receive(voter, Message::PreVoteAnswer { term, asked: requested_term, granted: true, membership });
        }
        for voter in [1, 2] {
            self.receive(voter, Message::VoteAnswer { term: requested_term, granted: true });
        }
        assert_eq!((self.raft.role(), self.raft.term()), (Role::Leader, requested_term));
        let start = self.log.end;
        self.log = log(requested_term.0, start.0 + 10);
        self.event(Some(Event::MarkerAppended { term: requested_term, start, end: self.log.end }));
        self.event(Some(Event::Durable { end: self.log.end }));
    }

    /// Makes the node follow `leader` in `term` and truncates its log.
    fn follow(&mut self, leader: u32, term: i32, truncated_to: LogEnd) {
        let membership = self.disk.membership.clone();
        let (term, sent, committed) = (Term(term), Moment(0), PhysicalOffset(0));
        self.receive(leader, Message::Heartbeat { term, sent, committed, membership });
        assert_eq!(self.raft.leader(), Some(MemberId(leader)));
        self.log = truncated_to;
    }

    /// Reports to the node that `member` has replicated its log up to `end`, on a link of `term`.
    fn acknowledge(&mut self, member: u32, term: i32, end: i64) {
        self.event(Some(Event::Matched { member: MemberId(member), term: Term(term), end: PhysicalOffset(end) }));
    }
}

fn log(epoch: i32, end: i64) -> LogEnd {
    LogEnd { epoch: Term(epoch), end: PhysicalOffset(end) }
}

/// Raft's figure 8: data of an older term is not committed just because a majority has it. It is committed together
/// with the first record of the leader's own term.
#[test]
fn old_term_bytes_commit_only_with_the_current_term_marker() {
    let mut node = TestNode::new(2, 100);
    node.win_election();
    assert_eq!((node.raft.term(), node.log.end.0), (Term(3), 110));
    for member in [1, 2, 3, 4] {
        node.acknowledge(member, 3, 100);
    }
    assert_eq!(node.committed, 0, "all five have 100 bytes, but none of them are from term 3");
    node.acknowledge(1, 3, 109);
    node.acknowledge(2, 3, 109);
    assert_eq!(node.committed, 0, "the followers have only part of the marker");
    node.acknowledge(1, 3, 110);
    assert_eq!(node.committed, 0, "two of five hold the marker");
    node.acknowledge(2, 3, 110);
    assert_eq!(node.committed, 110);
}

/// A member leads two terms with no write in between. The second term gets its own marker, so no epoch is empty, and
/// committing it also commits the marker of the first term.
#[test]
fn each_term_gets_a_marker_even_without_a_write() {
    let mut node = TestNode::new(0, 0);
    node.win_election();
    let first = node.raft.term();
    node.now = node.now.plus(5_000);
    node.event(None);
    assert_eq!(
        (node.raft.role(), node.raft.term()),
        (Role::Follower, first),
        "the leader must step down when no member responds"
    );
    node.win_election();
    assert_eq!((node.raft.term(), node.log), (first.next(), log(first.0 + 1, 20)));
    node.acknowledge(1, first.0, 20);
    node.acknowledge(2, first.0, 20);
    assert_eq!(node.committed, 0);
    node.acknowledge(1, first.0 + 1, 20);
    node.acknowledge(2, first.0 + 1, 20);
    assert_eq!(node.committed, 20);
}

/// The bug of issue 1823 in the openraft crate: a follower acknowledges 200 bytes to the leader of term 3, and the
/// leader of term 4 truncates them. The acknowledgement arrives only when the first leader leads again, in term 5.
#[test]
fn ack_from_before_a_truncation_is_ignored() {
    // Each case has the term of the late acknowledgement and the expected commit offset after it. Term 3 is the correct
    // label. The second case shows the bug: labeled with the current term, the acknowledgement commits a marker that
    // member 1 does not have.
    for (late_term, committed) in [(3, 0), (5, 110)] {
        let mut node = TestNode::new(2, 100);
        node.win_election();
        node.log = log(3, 200);
        node.acknowledge(1, 3, 200);
        node.follow(4, 4, log(2, 100));
        node.win_election();
        assert_eq!((node.raft.term(), node.log.end.0), (Term(5), 110));
        node.acknowledge(2, 5, 110);
        assert_eq!(node.committed, 0);
        node.acknowledge(1, late_term, 200);
        assert_eq!(
            node.committed, committed,
            "acknowledgement of term {late_term}: it must be ignored under its link's term, while a wrong term \
             would lose data"
        );
    }
}

/// A member that crashes before its vote is persisted may vote again in that term. One that crashes afterwards may not.
#[test]
fn only_a_persisted_vote_survives_a_crash() {
    let request_vote = |candidate: u32, node: &mut TestNode| {
        let membership = node.disk.membership.clone();
        let vote = Message::Vote { term: Term(3), log: log(2, 100), membership, takes_over: false };
        node.receive(candidate, vote)
    };
    let vote_response = |granted| Message::VoteAnswer { term: Term(3), granted };
    for (is_persisted, grants_second) in [(true, false), (false, true)] {
        let mut node = TestNode::new(2, 100);
        node.now = Moment(1_000);
        let before = HardState { term: Term(2), ..node.disk.clone() };
        assert_eq!(request_vote(1, &mut node), [(MemberId(1), vote_response(true))]);
        let disk = if is_persisted { node.disk.clone() } else { before };
        // After a restart, the node grants no vote for one election timeout, because it does not know which leases it
        // has promised to honor.
        node.raft = Raft::new(Options::default(), MemberId(0), disk.clone(), PhysicalOffset(0), node.now, 2);
        node.disk = disk;
        assert_eq!(request_vote(2, &mut node), []);
        node.now = node.now.plus(1_000);
        assert_eq!(request_vote(2, &mut node), [(MemberId(2), vote_response(grants_second))]);
    }
}

/// The vote is not sent until the save has succeeded. A failed save is retried.
#[test]
fn vote_is_sent_only_after_it_is_persisted() {
    let mut node = TestNode::new(2, 100);
    node.now = Moment(1_000);
    let membership = node.disk.membership.clone();
    let message = Message::Vote { term: Term(3), log: log(2, 100), membership, takes_over: false };
    let mut actions = Vec::new();
    let mut turn = |node: &mut TestNode, event| {
        actions.clear();
        match event {
            Some(event) => node.raft.handle(node.now, event, node.log, &mut actions),
            None => node.raft.tick(node.now, node.log, &mut actions),
        }
        actions.clone()
    };
    let hard_state = HardState { term: Term(3), voted_for: Some(MemberId(1)), ..node.disk.clone() };
    let first = turn(&mut node, Some(Event::Message { from: MemberId(1), message }));
    assert_eq!(
        first,
        [Action::Follow { term: Term(3), leader: None }, Action::Save { hard_state: hard_state.clone() }]
    );
    assert_eq!(turn(&mut node, Some(Event::SaveFailed { reason: "full".to_owned() })), []);
    node.now = node.raft.next_deadline();
    assert_eq!(turn(&mut node, None), [Action::Save { hard_state: hard_state.clone() }]);
    let message = Message::VoteAnswer { term: Term(3), granted: true };
    assert_eq!(turn(&mut node, Some(Event::Saved { hard_state })), [Action::Send { to: MemberId(1), message }]);
}

/// If a follower accepted data in a term that it had not persisted and then crashed, it would restart in the previous
/// term, follow the old leader again and truncate data that it had acknowledged.
#[test]
fn follower_replicates_only_after_persisting_the_term() {
    let mut node = TestNode::new(2, 100);
    let membership = node.disk.membership.clone();
    let message = Message::Heartbeat { term: Term(3), sent: Moment(0), committed: PhysicalOffset(0), membership };
    let mut actions = Vec::new();
    node.raft.handle(node.now, Event::Message { from: MemberId(1), message }, node.log, &mut actions);
    let hard_state = HardState { term: Term(3), ..node.disk.clone() };
    assert_eq!(
        actions,
        [Action::Follow { term: Term(3), leader: None }, Action::Save { hard_state: hard_state.clone() }]
    );
    actions.clear();
    node.raft.handle(node.now, Event::Saved { hard_state }, node.log, &mut actions);
    assert_eq!(actions[0], Action::Follow { term: Term(3), leader: Some(MemberId(1)) });
    assert!(matches!(&actions[1..], [Action::Send { message: Message::HeartbeatAnswer { .. }, .. }]), "{actions:?}");
}

/// After voting, a member must not acknowledge data to the leader of an older term, which could then commit data that
/// the next leader lacks. The member therefore closes its link before it sends the vote.
#[test]
fn voter_stops_following_before_it_grants_a_vote() {
    let mut node = TestNode::new(2, 100);
    node.follow(1, 3, log(3, 110));
    node.now = Moment(5_000);
    let membership = node.disk.membership.clone();
    let message = Message::Vote { term: Term(4), log: log(3, 110), membership, takes_over: false };
    let mut actions = Vec::new();
    node.raft.handle(node.now, Event::Message { from: MemberId(2), message }, node.log, &mut actions);
    let hard_state = HardState { term: Term(4), voted_for: Some(MemberId(2)), ..node.disk.clone() };
    assert_eq!(
        actions,
        [Action::Follow { term: Term(4), leader: None }, Action::Save { hard_state: hard_state.clone() }]
    );
    actions.clear();
    node.raft.handle(node.now, Event::Saved { hard_state }, node.log, &mut actions);
    let message = Message::VoteAnswer { term: Term(4), granted: true };
    assert_eq!(actions, [Action::Send { to: MemberId(2), message }]);
}

/// A member that has lost data opens a new link. The leader must then discard the member's earlier acknowledgements, or
/// it would commit data that the member no longer has.
#[test]
fn ack_from_before_a_log_loss_is_discarded() {
    let mut node = TestNode::new(2, 100);
    node.win_election();
    node.acknowledge(1, 3, 110);
    node.event(Some(Event::FollowerLinkOpened { member: MemberId(1), term: Term(3) }));
    node.acknowledge(1, 3, 50);
    node.acknowledge(2, 3, 110);
    assert_eq!(node.committed, 0, "two of five hold the marker");
    node.acknowledge(1, 3, 110);
    assert_eq!(node.committed, 110);
}

#[test]
fn late_ack_does_not_lower_the_matched_offset() {
    let mut node = TestNode::new(2, 100);
    node.win_election();
    node.acknowledge(1, 3, 110);
    node.acknowledge(1, 3, 50);
    node.acknowledge(2, 3, 110);
    assert_eq!(node.committed, 110);
}

#[test]
fn pre_vote_ends_when_the_candidate_learns_of_its_removal() {
    let mut node = TestNode::new(2, 100);
    node.now = node.raft.next_deadline();
    node.event(None);
    assert_eq!(node.raft.role(), Role::PreCandidate);
    let term = node.raft.term();
    let mut membership = Membership::initial((1..5).map(MemberId));
    membership.id.version += 1;
    for voter in 1..5 {
        let membership = membership.clone();
        node.receive(voter, Message::PreVoteAnswer { term, asked: term.next(), granted: true, membership });
    }
    assert_eq!(node.disk.membership, membership);
    assert_ne!(node.raft.role(), Role::PreCandidate);
    assert_eq!(node.raft.term(), term);
}

/// The voters of an outdated membership need not overlap with the majority that has committed the latest data.
#[test]
fn a_candidate_with_an_older_membership_gets_no_vote() {
    for is_outdated in [true, false] {
        let mut node = TestNode::new(2, 100);
        let older = node.disk.membership.clone();
        let mut newer = older.clone();
        newer.id.version += 1;
        let (sent, committed) = (Moment(0), PhysicalOffset(0));
        node.receive(1, Message::Heartbeat { term: Term(2), sent, committed, membership: newer.clone() });
        node.now = Moment(5_000);
        let membership = if is_outdated { older } else { newer };
        let sent = node.receive(2, Message::Vote { term: Term(3), log: log(2, 100), membership, takes_over: false });
        let vote = (MemberId(2), Message::VoteAnswer { term: Term(3), granted: true });
        assert_eq!(sent.contains(&vote), !is_outdated);
    }
}

/// Memberships that are two changes apart can have disjoint majorities.
#[test]
fn a_membership_changes_again_only_after_a_majority_has_saved_it() {
    let mut node = TestNode::new(2, 100);
    node.win_election();
    (1..5).for_each(|member| node.acknowledge(member, 3, 110));
    let report_saved = |node: &mut TestNode, member, membership| {
        node.receive(member, Message::HeartbeatAnswer { term: Term(3), sent: node.now, membership, has_room: true });
    };
    let first = node.disk.membership.id;
    (1..5).for_each(|member| report_saved(&mut node, member, first));
    node.event(Some(Event::ChangeMembership { change: MemberChange::RemoveVoter(MemberId(4)) }));
    let second = node.disk.membership.id;
    assert!(second > first);
    for (member, saved, may_change) in [(1, second, false), (2, first, false), (2, second, true)] {
        report_saved(&mut node, member, saved);
        assert_eq!(node.raft.check_change(MemberChange::RemoveVoter(MemberId(3))).is_ok(), may_change);
    }
}
