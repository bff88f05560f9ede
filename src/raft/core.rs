//! One member: its state, the way of an event through it, and what every event ends with.

use std::collections::BTreeSet;

use super::election::VoteTally;
use super::leader::{LeaderState, Progress};
use super::log_loss::LogLossRecovery;
use super::rng::SplitMix64;
use super::{Action, Event, HardState, LogEnd, MemberId, Membership, Message, Options, Role, SuspectedLogLoss, Term};
use crate::protocol::ids::{Moment, PhysicalOffset};

/// Promises that wait for the disk; a group has fewer members.
const DEFERRED_MAX: usize = 64;

/// So many of the longest election times a member without a log waits for all voters before a majority is enough.
const BOOTSTRAP_ELECTION_TIMEOUTS: i64 = 5;

/// Terms above are nobody's: they are left for ever, and `Term::next` has room.
const TERM_MAX: Term = Term(i32::MAX - 1);

/// What a role has of its own.
#[derive(Debug)]
pub(super) enum State {
    Follower,
    PreCandidate(VoteTally),
    Candidate(VoteTally),
    Leader(LeaderState),
}

/// What the caller was last told, so that it is told once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReportedRole {
    Nothing,
    Follower(Term, Option<MemberId>),
    Leader(Term),
}

/// One member of one group. The caller hands in every event with the time and the end of its log, and carries out the actions in order.
#[derive(Debug)]
pub struct Raft {
    pub(super) options: Options,
    pub(super) me: MemberId,
    /// As it shall be on disk: what it obeys.
    pub(super) hard_state: HardState,
    /// As it is on disk: what it may promise, and whose membership counts.
    pub(super) saved: HardState,
    saving: Option<HardState>,
    save_retry_at: Option<Moment>,
    pub(super) state: State,
    /// The leader of the term, as far as known.
    pub(super) leader: Option<MemberId>,
    /// When a leader was last heard; a life that is not the first begins as if it had just heard one, since it does not know what it promised.
    pub(super) last_leader_contact: Option<Moment>,
    /// When it stands.
    pub(super) election_at: Moment,
    /// How much longer than usual it waits for votes, until there is a leader again.
    pub(super) vote_extension_millis: i64,
    /// Until then it stands with a log or with the consent of all voters: one of them may bring the log of a master into a new group.
    pub(super) bootstrap_until: Moment,
    pub(super) committed: PhysicalOffset,
    /// Up to where the own log is that of this term's leader.
    pub(super) verified_end: PhysicalOffset,
    /// What this term's leader has said is committed.
    pub(super) leader_committed: PhysicalOffset,
    pub(super) recovery: LogLossRecovery,
    pub(super) broken: bool,
    /// The disk has room for messages.
    pub(super) has_disk_space: bool,
    pub(super) rng: SplitMix64,
    reported_role: ReportedRole,
    reported_committed: PhysicalOffset,
    /// Promises that go out as soon as what they rest on is on disk.
    deferred: Vec<(MemberId, Message)>,
    outbox: Vec<(MemberId, Message)>,
    members_changed: bool,
}

impl Raft {
    /// A new life of `me`, with what was on disk. `committed` is what it is sure of, at most the end of its log; 0 is safe. `seed` should differ from
    /// member to member and from life to life.
    #[must_use]
    pub fn new(
        options: Options,
        me: MemberId,
        hard_state: HardState,
        committed: PhysicalOffset,
        now: Moment,
        seed: u64,
    ) -> Raft {
        let mut rng = SplitMix64(seed);
        let is_sole_voter = hard_state.membership.voters.iter().eq([&me]);
        // Whoever was in no term yet has promised nobody anything: a new group need not wait.
        let is_new = hard_state.term == Term(0);
        let wait = match is_new {
            true => rng.between(0, options.heartbeat_millis),
            false => rng.between(options.election_min_millis, options.election_max_millis),
        };
        let bootstrap_until = now.plus(BOOTSTRAP_ELECTION_TIMEOUTS * options.election_max_millis);
        let has_lost_state = hard_state.suspected_log_loss == Some(SuspectedLogLoss::Unknown)
            && hard_state.membership.id.term == Term(0);
        let ignore_leaders_until = has_lost_state.then_some(bootstrap_until);
        Raft {
            options,
            me,
            saved: hard_state.clone(),
            hard_state,
            saving: None,
            save_retry_at: None,
            state: State::Follower,
            leader: None,
            last_leader_contact: (!is_new).then_some(now),
            // There is nobody it could have promised anything.
            election_at: if is_sole_voter { now } else { now.plus(wait) },
            vote_extension_millis: 0,
            bootstrap_until,
            recovery: LogLossRecovery::new(now, options.election_max_millis, ignore_leaders_until),
            committed,
            verified_end: PhysicalOffset(0),
            leader_committed: PhysicalOffset(0),
            broken: false,
            has_disk_space: true,
            rng,
            reported_role: ReportedRole::Nothing,
            reported_committed: committed,
            deferred: Vec::new(),
            outbox: Vec::new(),
            members_changed: false,
        }
    }

    /// Something has happened. `log` is the written end of the own log now, with the epoch of its last byte.
    pub fn handle(&mut self, now: Moment, event: Event, log: LogEnd, actions: &mut Vec<Action>) {
        self.adopt_log_term(now, log);
        match event {
            Event::Message { from, message } => self.on_message(now, from, message, log),
            Event::ProcessEnded { member } => self.on_process_ended(now, member),
            Event::Saved { hard_state } => self.on_saved(now, hard_state),
            Event::SaveFailed { reason: _ } => self.on_save_failed(now),
            Event::TermOpened { term, start, end } => self.on_term_opened(term, start, end),
            Event::Matched { member, term, end } => self.on_matched(member, term, end),
            Event::Durable { end } => match &mut self.state {
                State::Leader(leader_state) => leader_state.durable = end,
                _ => self.on_follower_durable(end),
            },
            Event::LinkOpened { member, term } => self.on_link_opened(member, term),
            Event::LogGap { term, leader_start: first } => self.on_log_gap(term, first),
            Event::Following { term, end } => self.on_following(term, end),
            Event::DiskFailed { reason: _ } => self.on_disk_failure(now),
            Event::DiskSpace { has_disk_space } => self.has_disk_space = has_disk_space,
            Event::Transfer { to } => self.begin_transfer(now, to),
            Event::Change { change } => self.change_membership(change),
        }
        self.emit_actions(now, log, actions);
    }

    /// What time has brought. Due at [`Raft::next_deadline`], harmless before.
    pub fn tick(&mut self, now: Moment, log: LogEnd, actions: &mut Vec<Action>) {
        self.adopt_log_term(now, log);
        if self.save_retry_at.is_some_and(|at| at <= now) {
            self.save_retry_at = None;
        }
        if !self.broken {
            match &self.state {
                State::Leader(_) => self.tick_leader(now),
                _ => self.tick_election(now, log),
            }
        }
        self.emit_actions(now, log, actions);
    }

    /// When [`Raft::tick`] has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        let never = Moment(i64::MAX);
        let save_retry = self.save_retry_at.unwrap_or(never);
        let own = match &self.state {
            _ if self.broken => never,
            State::Leader(leader_state) => self.leader_deadline(leader_state),
            _ if !self.is_voter() => never,
            State::Follower => self.election_at,
            State::PreCandidate(tally) | State::Candidate(tally) => self.election_at.min(tally.resend_at),
        };
        own.min(save_retry)
    }

    /// Its role.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.state {
            State::Follower => Role::Follower,
            State::PreCandidate(_) => Role::PreCandidate,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }

    /// The newest term it has heard of; perhaps not on disk yet.
    #[must_use]
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    /// The leader of that term, itself included, as far as known.
    #[must_use]
    pub fn leader(&self) -> Option<MemberId> {
        match self.state {
            State::Leader(_) => Some(self.me),
            _ => self.leader,
        }
    }

    /// Raft's `commitIndex`.
    #[must_use]
    pub fn committed(&self) -> PhysicalOffset {
        self.committed
    }

    /// What this term's leader has said is committed; a follower may lack some of it.
    #[must_use]
    pub fn leader_committed(&self) -> PhysicalOffset {
        self.leader_committed
    }

    /// The members, as it has them on disk.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.saved.membership
    }

    /// What is on disk.
    #[must_use]
    pub fn saved(&self) -> &HardState {
        &self.saved
    }

    /// Whether it votes and may lead.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.saved.membership.voters.contains(&self.me)
    }

    /// Whether a write may be taken now: it leads, is sure to be the only one, has opened its term and is not handing over.
    #[must_use]
    pub fn may_accept_writes(&self, now: Moment) -> bool {
        match &self.state {
            State::Leader(leader_state) => {
                leader_state.term_start.is_some()
                    && leader_state.transfer.is_none()
                    && self.is_voter()
                    && self.holds_lease(now, leader_state)
            }
            _ => false,
        }
    }

    /// To whom it hands over; while it does no write may be taken.
    #[must_use]
    pub fn successor(&self) -> Option<MemberId> {
        match &self.state {
            State::Leader(leader_state) => leader_state.transfer.map(|transfer| transfer.to),
            _ => None,
        }
    }

    /// What a leader knows of the others; nothing unless it leads. For reports, and for the choice of a successor.
    pub fn progress(&self) -> impl Iterator<Item = (MemberId, Progress)> {
        let known = match &self.state {
            State::Leader(leader_state) => Some(&leader_state.progress),
            _ => None,
        };
        known.into_iter().flatten().map(|(member, progress)| (*member, *progress))
    }

    fn on_message(&mut self, now: Moment, from: MemberId, message: Message, log: LogEnd) {
        if self.broken || from == self.me || message.term() > TERM_MAX {
            return;
        }
        match message {
            Message::PreVote { term, log: candidate_log, membership } => {
                self.on_pre_vote(now, from, term, (candidate_log, log), membership)
            }
            Message::PreVoteAnswer { term, asked, granted, membership } => {
                self.on_pre_vote_response(now, from, (term, asked, granted), membership, log);
            }
            Message::Vote { term, log: candidate_log, membership, takes_over } => {
                self.on_vote_request(now, from, (term, takes_over), (candidate_log, log), membership);
            }
            Message::VoteAnswer { term, granted } => self.on_vote_response(now, from, term, granted),
            Message::Heartbeat { term, sent, committed, membership } => {
                self.on_heartbeat(now, from, (term, sent, committed), membership);
            }
            Message::HeartbeatAnswer { term, sent, membership, has_room: has_disk_space } => {
                self.on_heartbeat_response(now, from, (term, sent), (membership, has_disk_space))
            }
            Message::TakeOver { term } => self.on_take_over(now, from, term, log),
        }
    }

    /// A log that was written by a master and its slaves before the group was one has epochs but no terms: those are used up.
    fn adopt_log_term(&mut self, now: Moment, log: LogEnd) {
        if log.epoch > self.hard_state.term && !self.broken {
            self.adopt_term(now, log.epoch);
        }
    }

    /// There is a higher term: whatever it was, it is a follower there.
    pub(super) fn adopt_term(&mut self, now: Moment, term: Term) {
        assert!(term > self.hard_state.term, "terms grow: {term} after {}", self.hard_state.term);
        self.hard_state.term = term;
        self.hard_state.voted_for = None;
        self.deferred.clear();
        self.become_follower(now, None);
        self.verified_end = PhysicalOffset(0);
        self.leader_committed = PhysicalOffset(0);
    }

    /// Follows in the present term. Who has not been waiting for an election begins to.
    pub(super) fn become_follower(&mut self, now: Moment, leader: Option<MemberId>) {
        if !matches!(self.state, State::Follower) {
            self.state = State::Follower;
            self.reset_election_timer(now);
        }
        self.leader = leader;
    }

    pub(super) fn reset_election_timer(&mut self, now: Moment) {
        let wait = self.rng.between(self.options.election_min_millis, self.options.election_max_millis);
        self.election_at = now.plus(wait);
    }

    /// Somebody knows a newer membership. A leader's own is the newest of its term, and of no other does it take any.
    pub(super) fn adopt_membership(&mut self, now: Moment, membership: Membership) {
        let is_newer = membership.id > self.hard_state.membership.id && !matches!(self.state, State::Leader(_));
        if !is_newer || self.should_ignore_leader(now, self.hard_state.term, &membership) {
            return;
        }
        self.hard_state.membership = membership;
        // It canvassed among others.
        self.become_follower(now, self.leader);
    }

    /// Says something that promises nothing.
    pub(super) fn send(&mut self, to: MemberId, message: Message) {
        self.outbox.push((to, message));
    }

    /// Says something that must not be forgotten: as soon as everything it knows now is on disk.
    pub(super) fn send_after_save(&mut self, to: MemberId, message: Message) {
        if self.hard_state == self.saved {
            return self.send(to, message);
        }
        let kind = std::mem::discriminant(&message);
        self.deferred.retain(|(other, queued)| *other != to || std::mem::discriminant(queued) != kind);
        if self.deferred.len() < DEFERRED_MAX {
            self.deferred.push((to, message));
        }
    }

    fn on_saved(&mut self, now: Moment, hard_state: HardState) {
        if self.saving.as_ref() != Some(&hard_state) {
            return;
        }
        self.saving = None;
        let before = std::mem::replace(&mut self.saved, hard_state);
        if self.saved == self.hard_state {
            self.outbox.append(&mut self.deferred);
        }
        if self.saved.membership != before.membership {
            self.members_changed = true;
            self.on_membership_saved(now);
        }
        self.count_own_vote(now);
    }

    fn on_save_failed(&mut self, now: Moment) {
        if self.saving.take().is_some() {
            self.save_retry_at = Some(now.plus(self.options.election_min_millis));
        }
    }

    /// What every event ends with, in the order in which the caller has to act.
    fn emit_actions(&mut self, now: Moment, log: LogEnd, actions: &mut Vec<Action>) {
        if matches!(self.state, State::Leader(_)) {
            self.advance_leader(now, log);
        } else {
            self.commit(self.leader_committed.min(self.verified_end));
        }
        self.clear_log_loss_if_caught_up(log);
        self.report_role(actions);
        if std::mem::take(&mut self.members_changed) {
            actions.push(Action::Members { membership: self.saved.membership.clone() });
        }
        if self.hard_state != self.saved && self.saving.is_none() && self.save_retry_at.is_none() && !self.broken {
            self.saving = Some(self.hard_state.clone());
            actions.push(Action::Save { hard_state: self.hard_state.clone() });
        }
        actions.extend(self.outbox.drain(..).map(|(to, message)| Action::Send { to, message }));
        if self.committed > self.reported_committed {
            self.reported_committed = self.committed;
            actions.push(Action::Commit { end: self.committed });
        }
    }

    fn report_role(&mut self, actions: &mut Vec<Action>) {
        let term = self.hard_state.term;
        let role = match self.state {
            State::Leader(_) => ReportedRole::Leader(term),
            // Bytes taken in a term that a crash forgets could be cut back by an older leader, and were acknowledged.
            _ if self.saved.term == term && !self.broken => ReportedRole::Follower(term, self.leader),
            _ => ReportedRole::Follower(term, None),
        };
        if role == self.reported_role {
            return;
        }
        self.reported_role = role;
        actions.push(match role {
            ReportedRole::Leader(term) => Action::Lead { term },
            ReportedRole::Follower(term, leader) => Action::Follow { term, leader },
            ReportedRole::Nothing => return,
        });
    }

    fn on_disk_failure(&mut self, now: Moment) {
        self.transfer_immediately();
        self.broken = true;
        self.deferred.clear();
        self.become_follower(now, None);
    }

    /// Whether a majority of the voters on disk is among them.
    pub(super) fn is_quorum(&self, members: &BTreeSet<MemberId>) -> bool {
        self.saved.membership.is_quorum(members)
    }
}
