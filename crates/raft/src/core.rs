//! State of one Raft member, event dispatch, and the emission of actions after each event.
//!
//! The hard state is the member's persistent state: its term, vote and membership. A promise is a response that others
//! rely on, such as a vote or an acknowledged heartbeat. The marker is the first record of a leader's term. The lease
//! is the period in which no other leader can be elected (`lease.rs`). An epoch is the range of the log written in one
//! term, and has that term's number.

use std::collections::BTreeSet;

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::election::VoteTally;
use super::election::{Candidacy, PreVoteResponse};
use super::leader::{LeaderState, Progress};
use super::log_loss::LogLossRecovery;
use super::marks::KnownMarks;
use super::placement::Placement;
use super::reachability::Reachability;
use super::rng::SplitMix64;
use super::{Action, Event, HardState, LogEnd, MemberId, Membership, Message, Options, Role, SuspectedLogLoss, Term};

/// Maximum number of messages waiting for the hard state to be saved. Only one message of each kind waits per
/// recipient, and a group has fewer members than this.
const AWAITING_SAVE_MAX: usize = 64;

/// The length of the bootstrap period after a member's start, as a multiple of the maximum election timeout. During
/// this period, a member with an empty log needs the pre-votes of all voters, not just a majority (see
/// `bootstrap_until`).
const BOOTSTRAP_ELECTION_TIMEOUTS: i64 = 5;

/// Highest term that is accepted from a peer. The limit keeps `Term::next` from overflowing.
const TERM_MAX: Term = Term(i32::MAX - 1);

/// Role-specific state.
#[derive(Debug)]
pub(super) enum State {
    Follower,
    PreCandidate(VoteTally),
    Candidate(VoteTally),
    Leader(LeaderState),
}

/// The role that was last reported to the caller, so that each change is reported once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReportedRole {
    Nothing,
    Follower(Term, Option<MemberId>),
    Leader(Term),
}

/// One member of a Raft group. The caller passes in each event with the current time and the end of its log, and
/// carries out the resulting actions in order.
#[derive(Debug)]
pub struct Raft {
    pub(super) options: Options,
    /// Whether heartbeats are due at multiples of their interval.
    has_common_tick: bool,
    pub(super) me: MemberId,
    /// The current hard state, which the member obeys even before it is saved.
    pub(super) hard_state: HardState,
    /// The hard state on disk. The member makes a promise only once the state on which it depends is saved. The saved
    /// membership is the one in effect.
    pub(super) saved_hard_state: HardState,
    /// The hard state that is being written, if a save is in progress.
    saving: Option<HardState>,
    /// When a failed save of the hard state is retried. No save starts before then.
    save_retry_at: Option<Moment>,
    pub(super) state: State,
    /// The leader of the term, as far as known.
    pub(super) leader: Option<MemberId>,
    /// When the last heartbeat of a leader arrived. After a restart this is the start time, because the member may have
    /// acknowledged a heartbeat just before it stopped, and must then refuse to vote for an election timeout.
    pub(super) last_leader_contact: Option<Moment>,
    /// When the election timer expires.
    pub(super) election_at: Moment,
    /// Extra time that a candidate waits for votes. It grows if votes are slow, and is reset once there is a leader.
    pub(super) extra_vote_wait_millis: i64,
    /// The end of the bootstrap period. Until then, a member with an empty log needs the pre-votes of all voters. This
    /// protects a master-slave group that was just converted to Raft: one voter holds the former master's log, and
    /// would have to truncate it if the members with empty logs elected a leader among themselves.
    pub(super) bootstrap_until: Moment,
    /// Whether this member may stand in the first election of its group. It votes and follows in any case.
    pub(super) may_found: bool,
    pub(super) committed: PhysicalOffset,
    /// Offset up to which the local log is known to match that of this term's leader.
    pub(super) verified_end: PhysicalOffset,
    /// The commit offset that this term's leader has reported.
    pub(super) leader_committed: PhysicalOffset,
    /// Progress in recovering from a suspected loss of acknowledged log data (`log_loss.rs`).
    pub(super) recovery: LogLossRecovery,
    pub(super) known_marks: KnownMarks,
    pub(super) reachability: Reachability,
    pub(super) placement: Placement,
    pub(super) has_yielded_first_election: bool,
    pub(super) has_disk_failed: bool,
    /// Whether the owner of the log allows a leadership transfer to complete.
    pub(super) is_ready_for_take_over: bool,
    /// Whether the disk has space for more log data. The member reports this to the leader, which uses it to choose the
    /// target of a leadership transfer.
    pub(super) has_disk_space: bool,
    pub(super) rng: SplitMix64,
    reported_role: ReportedRole,
    reported_committed: PhysicalOffset,
    /// Messages that are sent once the hard state on which they depend is on disk.
    pub(super) awaiting_save: Vec<(MemberId, Message)>,
    /// Messages that are ready to send. `emit_actions` turns them into actions.
    outbox: Vec<(MemberId, Message)>,
    has_unreported_membership: bool,
}

impl Raft {
    /// Creates member `me` from the hard state on disk. `committed` is an offset known to be committed, at most the end
    /// of the log; 0 is always safe. `seed` should differ between members and between restarts.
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
        // A member that is still at term 0 has made no promises, so a new group need not wait for an election timeout.
        let is_new = hard_state.term == Term(0);
        let wait = match is_new {
            true => rng.between(0, options.heartbeat_millis),
            false => rng.between(options.election_min_millis, options.election_max_millis),
        };
        let bootstrap_until = now.plus(BOOTSTRAP_ELECTION_TIMEOUTS * options.election_max_millis);
        // A member whose data directory is new or was emptied may have forgotten its votes. It therefore ignores
        // heartbeats during the bootstrap period (`should_ignore_leader` lists the exceptions). Otherwise its
        // acknowledgements could help a deposed leader to keep a majority, although the member has already voted for a
        // newer leader.
        let has_lost_state = hard_state.suspected_log_loss == Some(SuspectedLogLoss::AnyData)
            && hard_state.membership.id.term == Term(0);
        let ignore_leaders_until = has_lost_state.then_some(bootstrap_until);
        Raft {
            options,
            has_common_tick: false,
            me,
            known_marks: KnownMarks::new(hard_state.marks.clone(), now),
            reachability: Reachability::default(),
            placement: Placement::default(),
            has_yielded_first_election: false,
            saved_hard_state: hard_state.clone(),
            hard_state,
            saving: None,
            save_retry_at: None,
            state: State::Follower,
            leader: None,
            last_leader_contact: (!is_new).then_some(now),
            // A sole voter starts its election at once, because it cannot have made a promise to another leader.
            election_at: if is_sole_voter { now } else { now.plus(wait) },
            extra_vote_wait_millis: 0,
            bootstrap_until,
            may_found: true,
            recovery: LogLossRecovery::new(now, options.election_max_millis, ignore_leaders_until),
            committed,
            verified_end: PhysicalOffset(0),
            leader_committed: PhysicalOffset(0),
            has_disk_failed: false,
            is_ready_for_take_over: true,
            has_disk_space: true,
            rng,
            reported_role: ReportedRole::Nothing,
            reported_committed: committed,
            awaiting_save: Vec::new(),
            outbox: Vec::new(),
            has_unreported_membership: false,
        }
    }

    /// Makes this member send its heartbeats at the same moments as the leaders of other groups that share its clock,
    /// so that one wake-up and one write can serve all of them.
    #[must_use]
    pub fn with_common_tick(self) -> Raft {
        Raft { has_common_tick: true, ..self }
    }

    /// Returns when periodic work is due again: after its interval, or on the last common tick within that.
    pub fn next_period(&self, now: Moment, interval_millis: i64) -> Moment {
        let tick_millis = self.options.heartbeat_millis;
        if self.has_common_tick && tick_millis <= interval_millis {
            now.plus(interval_millis - tick_millis).next_tick(tick_millis)
        } else {
            now.plus(interval_millis)
        }
    }

    /// Handles an event. `log` is the current written end of the local log, with the epoch of its last byte.
    pub fn handle(&mut self, now: Moment, event: Event, log: LogEnd, actions: &mut Vec<Action>) {
        self.adopt_log_term(now, log);
        match event {
            Event::Message { from, message } => self.on_message(now, from, message, log),
            Event::Gossip { from, gossip } => {
                self.on_marks(now, &gossip.marks, log);
                self.on_probe_gossip(now, from, gossip);
            }
            Event::Refused { by: _ } => self.on_refused(now),
            Event::ProbeSuccessors { members } => self.probe_successors(now, &members),
            Event::Reached { member } => self.reachability.on_reached(now, member),
            Event::ProcessEnded { member } => self.on_process_ended(now, member),
            Event::Saved { hard_state } => self.on_saved(now, hard_state),
            Event::SaveFailed { reason: _ } => self.on_save_failed(now),
            Event::MarkerAppended { term, start, end } => self.on_marker_appended(term, start, end),
            Event::Matched { member, term, end } => self.on_matched(member, term, end),
            Event::Durable { end } => match &mut self.state {
                State::Leader(leader_state) => leader_state.durable = end,
                _ => self.on_follower_durable(end),
            },
            Event::FollowerLinkOpened { member, term } => self.on_follower_link_opened(member, term),
            Event::LogGap { term, leader_start } => self.on_log_gap(term, leader_start),
            Event::LeaderLinkEstablished { term, end } => self.on_leader_link_established(term, end),
            Event::DiskFailed { reason: _ } => self.on_disk_failure(now),
            Event::DiskSpace { has_disk_space } => self.has_disk_space = has_disk_space,
            Event::TransferLeadership { to } => self.begin_transfer_if_allowed(now, to),
            Event::ChangeMembership { change } => self.change_membership(change),
        }
        self.emit_actions(now, log, actions);
    }

    /// Runs the timers that are due. Call it at [`Raft::next_deadline`]; earlier calls are harmless.
    pub fn tick(&mut self, now: Moment, log: LogEnd, actions: &mut Vec<Action>) {
        self.adopt_log_term(now, log);
        if self.save_retry_at.is_some_and(|at| at <= now) {
            self.save_retry_at = None;
        }
        if !self.has_disk_failed {
            match &self.state {
                State::Leader(_) => self.tick_leader(now),
                _ => self.tick_election(now, log),
            }
        }
        self.emit_actions(now, log, actions);
    }

    /// Returns the time at which [`Raft::tick`] must next be called.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        let never = Moment(i64::MAX);
        let save_retry = self.save_retry_at.unwrap_or(never);
        let role_deadline = match &self.state {
            _ if self.has_disk_failed => never,
            State::Leader(leader_state) => self.next_leader_deadline(leader_state),
            _ if !self.is_voter() => never,
            State::Follower => self.election_at,
            State::PreCandidate(tally) | State::Candidate(tally) => self.election_at.min(tally.resend_at),
        };
        role_deadline.min(save_retry)
    }

    /// Returns the member's role.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.state {
            State::Follower => Role::Follower,
            State::PreCandidate(_) => Role::PreCandidate,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }

    /// Returns the newest term that the member has seen. It may not be on disk yet.
    #[must_use]
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    /// Returns the leader of the current term, if known. It may be this member.
    #[must_use]
    pub fn leader(&self) -> Option<MemberId> {
        match self.state {
            State::Leader(_) => Some(self.me),
            _ => self.leader,
        }
    }

    /// Returns the offset up to which the log is committed (Raft's `commitIndex`).
    #[must_use]
    pub fn committed(&self) -> PhysicalOffset {
        self.committed
    }

    /// Returns the commit offset that this term's leader has reported. It may exceed the end of a follower's log.
    #[must_use]
    pub fn leader_committed(&self) -> PhysicalOffset {
        self.leader_committed
    }

    /// Returns the membership that is on disk.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.saved_hard_state.membership
    }

    /// Returns the hard state that is on disk.
    #[must_use]
    pub fn saved_hard_state(&self) -> &HardState {
        &self.saved_hard_state
    }

    /// Returns whether this member votes and may become leader.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.saved_hard_state.membership.voters.contains(&self.me)
    }

    /// Returns whether a write may be accepted now: the member is the leader, holds the lease, has appended its term's
    /// marker and is not transferring leadership.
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

    /// Returns the target of a leadership transfer in progress. No write may be accepted during a transfer.
    #[must_use]
    pub fn transfer_target(&self) -> Option<MemberId> {
        match &self.state {
            State::Leader(leader_state) => leader_state.transfer.map(|transfer| transfer.to),
            _ => None,
        }
    }

    /// Returns the replication progress of the other members, for status reports and for choosing the target of a
    /// leadership transfer. Empty unless this member is the leader.
    pub fn progress(&self) -> impl Iterator<Item = (MemberId, Progress)> {
        let progress_by_member = match &self.state {
            State::Leader(leader_state) => Some(&leader_state.progress),
            _ => None,
        };
        progress_by_member.into_iter().flatten().map(|(member, progress)| (*member, *progress))
    }

    fn on_message(&mut self, now: Moment, from: MemberId, message: Message, log: LogEnd) {
        if self.has_disk_failed || from == self.me || message.term() > TERM_MAX {
            return;
        }
        match message {
            Message::PreVote { term, log: candidate_log, membership } => {
                self.on_pre_vote(now, Candidacy { from, term, log: candidate_log, membership }, log)
            }
            Message::PreVoteAnswer { term, asked: requested_term, granted, membership } => {
                self.on_pre_vote_response(
                    now,
                    PreVoteResponse { from, term, requested_term, granted, membership },
                    log,
                );
            }
            Message::Vote { term, log: candidate_log, membership, takes_over: is_leadership_transfer } => {
                self.on_vote_request(
                    now,
                    Candidacy { from, term, log: candidate_log, membership },
                    is_leadership_transfer,
                    log,
                );
            }
            Message::VoteAnswer { term, granted } => self.on_vote_response(now, from, term, granted),
            Message::Heartbeat { term, sent: sent_at, committed, membership } => {
                self.on_heartbeat(now, from, term, sent_at, committed, membership);
            }
            Message::HeartbeatAnswer { term, sent: sent_at, membership, has_room: has_disk_space } => {
                self.on_heartbeat_response(now, from, term, sent_at, membership, has_disk_space)
            }
            Message::TakeOver { term } => self.on_take_over(now, from, term, log),
        }
    }

    /// Raises the term to the log's last epoch. A log written in master-slave mode, before the group existed, has
    /// epochs whose numbers must not be reused as terms.
    fn adopt_log_term(&mut self, now: Moment, log: LogEnd) {
        if log.epoch > self.hard_state.term && !self.has_disk_failed {
            self.adopt_term(now, log.epoch);
        }
    }

    /// Moves to a higher term and becomes a follower in it.
    pub(super) fn adopt_term(&mut self, now: Moment, term: Term) {
        assert!(term > self.hard_state.term, "terms must increase: {term} after {}", self.hard_state.term);
        self.hard_state.term = term;
        self.hard_state.voted_for = None;
        self.awaiting_save.clear();
        self.become_follower(now, None);
        self.verified_end = PhysicalOffset(0);
        self.leader_committed = PhysicalOffset(0);
    }

    /// Becomes a follower in the current term. Restarts the election timer if the member was not a follower already.
    pub(super) fn become_follower(&mut self, now: Moment, leader: Option<MemberId>) {
        if !matches!(self.state, State::Follower) {
            self.state = State::Follower;
            self.reset_election_timer(now);
        }
        self.leader = leader;
    }

    pub(super) fn reset_election_timer(&mut self, now: Moment) {
        let wait = self.draw_election_delay(self.options.election_min_millis, self.options.election_max_millis);
        self.election_at = now.plus(wait);
    }

    /// Adopts a membership from another member if it is newer. A leader never adopts one, because its own membership is
    /// the newest of its term.
    pub(super) fn adopt_membership(&mut self, now: Moment, membership: Membership) {
        let is_newer = membership.id > self.hard_state.membership.id && !matches!(self.state, State::Leader(_));
        if !is_newer || self.should_ignore_leader(now, self.hard_state.term, &membership) {
            return;
        }
        self.hard_state.membership = membership;
        // Abandon any election in progress, because it was held among the old voters.
        self.become_follower(now, self.leader);
    }

    /// Sends a message that does not depend on the hard state being saved.
    pub(super) fn send(&mut self, to: MemberId, message: Message) {
        self.outbox.push((to, message));
    }

    /// Sends a message that makes a promise, as soon as the current hard state is on disk. The message replaces a
    /// waiting one of the same kind to the same member.
    pub(super) fn send_after_save(&mut self, to: MemberId, message: Message) {
        if self.are_promises_saved() {
            return self.send(to, message);
        }
        let kind = std::mem::discriminant(&message);
        self.awaiting_save.retain(|(other, queued)| *other != to || std::mem::discriminant(queued) != kind);
        if self.awaiting_save.len() < AWAITING_SAVE_MAX {
            self.awaiting_save.push((to, message));
        }
    }

    /// Returns whether the hard state is on disk, as far as a message may depend on it.
    pub(super) fn are_promises_saved(&self) -> bool {
        self.hard_state.has_same_promises(&self.saved_hard_state)
    }

    fn on_saved(&mut self, now: Moment, hard_state: HardState) {
        if self.saving.as_ref() != Some(&hard_state) {
            return;
        }
        self.saving = None;
        let before = std::mem::replace(&mut self.saved_hard_state, hard_state);
        if self.are_promises_saved() {
            self.outbox.append(&mut self.awaiting_save);
        }
        if self.saved_hard_state.membership != before.membership {
            self.has_unreported_membership = true;
            self.on_membership_saved(now);
        }
        self.count_own_vote(now);
    }

    fn on_save_failed(&mut self, now: Moment) {
        if self.saving.take().is_some() {
            self.save_retry_at = Some(now.plus(self.options.election_min_millis));
        }
    }

    /// Finishes the handling of an event by emitting actions, in the order in which the caller must carry them out.
    fn emit_actions(&mut self, now: Moment, log: LogEnd, actions: &mut Vec<Action>) {
        if matches!(self.state, State::Leader(_)) {
            self.advance_leader(now, log);
        } else {
            self.commit(self.leader_committed.min(self.verified_end));
        }
        self.clear_log_loss_if_caught_up(log);
        self.report_role(actions);
        if std::mem::take(&mut self.has_unreported_membership) {
            actions.push(Action::MembershipChanged { membership: self.saved_hard_state.membership.clone() });
        }
        if self.hard_state != self.saved_hard_state
            && self.saving.is_none()
            && self.save_retry_at.is_none()
            && !self.has_disk_failed
        {
            self.saving = Some(self.hard_state.clone());
            actions.push(Action::Save { hard_state: self.hard_state.clone() });
        }
        actions.extend(self.outbox.drain(..).map(|(to, message)| Action::Send { to, message }));
        self.reachability.emit_probes(actions);
        if self.committed > self.reported_committed {
            self.reported_committed = self.committed;
            actions.push(Action::Commit { end: self.committed });
        }
    }

    fn report_role(&mut self, actions: &mut Vec<Action>) {
        let term = self.hard_state.term;
        let role = match self.state {
            State::Leader(_) => ReportedRole::Leader(term),
            // Report the leader only once its term is on disk. The caller starts to replicate from a reported leader.
            // If a crash then made this member forget the term, it could follow an older leader and truncate bytes that
            // it had acknowledged to the newer one.
            _ if self.saved_hard_state.term == term && !self.has_disk_failed => {
                ReportedRole::Follower(term, self.leader)
            }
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
        self.has_disk_failed = true;
        self.awaiting_save.clear();
        self.become_follower(now, None);
    }

    /// Returns whether `members` includes a majority of the voters in the saved membership.
    pub(super) fn is_quorum(&self, members: &BTreeSet<MemberId>) -> bool {
        self.saved_hard_state.membership.is_quorum(members)
    }
}
