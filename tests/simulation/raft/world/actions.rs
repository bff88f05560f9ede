//! Execution of the Raft core's actions, with the invariant checks for each.
//!
//! The core is the pure Raft state machine. Its hard state is the term, vote and membership that it persists. An
//! incarnation is one run of a member's process. Delays are in simulated microseconds.

use mqcontainer_protocol::ha::Epoch;
use mqcontainer_raft::{Action, Event, HardState, MemberId, Message, Term};

use super::{SimEvent, World, describe_action};
use crate::raft::bugs::Bug;
use crate::raft::invariants::{leader_completeness, monotone, persistence, quorum};
use crate::raft::log::Log;
use crate::raft::member::{AssignedRole, id, index};

/// The size of a term marker, which is the first record that a leader appends in its term.
const MARKER_BYTES: i64 = 10;

impl World {
    pub(super) fn execute(&mut self, member: usize, action: Action) -> Result<(), String> {
        if let Some(description) = describe_action(&action) {
            self.trace(|| format!("n{member} {description}"));
        }
        match action {
            Action::Lead { term } => self.lead(member, term.0),
            Action::Follow { term, leader } => self.follow(member, term.0, leader.map(index)),
            Action::MembershipChanged { .. } => self.drop_non_member_links(member),
            Action::Save { hard_state } => self.save(member, hard_state),
            Action::Send { to, message } => self.send(member, to, message),
            Action::Commit { end } => self.commit(member, end.0),
            Action::Probe { .. } => Err(format!("n{member} probes a member although no leader asked for that")),
        }
    }

    fn lead(&mut self, member: usize, term: i32) -> Result<(), String> {
        let machine = &mut self.machines[member];
        let Some(process) = &mut machine.process else { return Ok(()) };
        process.role = AssignedRole::Lead { term };
        process.link = None;
        process.sessions.clear();
        let incarnation = process.incarnation;
        let membership = process.raft.membership().clone();
        self.leaders.record_leader(term, member, incarnation)?;
        leader_completeness::check(member, term, &self.machines[member].log, &self.committed_log)?;
        self.memberships.check_elected(member, &membership)?;
        if membership.voters.len() == 1 {
            self.coverage.hit("elected alone");
        }
        if self.successor == Some((member, term - 1)) {
            self.coverage.hit("successors elected");
        }
        let is_leader = |machine: &&crate::raft::member::Machine| {
            machine.process.as_ref().is_some_and(|process| matches!(process.role, AssignedRole::Lead { .. }))
        };
        if self.machines.iter().filter(is_leader).count() > 1 {
            self.coverage.hit("two leaders at one time");
        }
        let delay = self.disk_rng.between(0, 3_000);
        self.schedule(delay, SimEvent::AppendMarker { member, incarnation, term });
        Ok(())
    }

    /// Appends the marker that is the first record of a leader's term.
    pub(super) fn append_term_marker(&mut self, member: usize, term: i32) -> Result<(), String> {
        if !self.has_role(member, AssignedRole::Lead { term }) {
            return Ok(());
        }
        let machine = &mut self.machines[member];
        let start = machine.log.end();
        if machine.log.epochs.newest().is_some_and(|newest| newest.start.0 == start) {
            self.coverage.hit("epochs without a record replaced");
        }
        machine.log.epochs.begin(Epoch { number: term, start: World::position(start) });
        self.append(member, term, MARKER_BYTES)?;
        let (start, end) = match self.bug {
            // Claim that the term began before the log, so that records of older terms count as its own.
            Some(Bug::CommitOldTerm) => (-1, 0),
            _ => (start, self.machines[member].log.end()),
        };
        let (start, end) = (World::position(start), World::position(end));
        self.handle_event(member, Event::MarkerAppended { term: Term(term), start, end })?;
        self.report_durable(member)
    }

    pub(super) fn has_role(&self, member: usize, role: AssignedRole) -> bool {
        self.running_process(member).is_some_and(|process| process.role == role && !process.disk_failed)
    }

    /// Appends a record to a leader's log and starts to fsync and replicate it.
    pub(super) fn append(&mut self, member: usize, term: i32, length: i64) -> Result<(), String> {
        self.tag += 1;
        let record = self.machines[member].log.append(term, self.tag, length);
        self.log_matching.observe(member, &record)?;
        self.start_fsync(member);
        self.replicate_to_followers(member);
        Ok(())
    }

    /// Tells the core how much of its own log counts as durable under the current flush mode.
    pub(super) fn report_durable(&mut self, member: usize) -> Result<(), String> {
        let log = &self.machines[member].log;
        let end = if self.sync_flush { log.durable } else { log.end() };
        self.handle_event(member, Event::Durable { end: World::position(end) })
    }

    fn follow(&mut self, member: usize, term: i32, leader: Option<usize>) -> Result<(), String> {
        let keeps_link = self.bug == Some(Bug::KeepLink);
        let skips_save_wait = self.bug == Some(Bug::FollowBeforeSave);
        let Some(process) = &mut self.machines[member].process else { return Ok(()) };
        let leader = match skips_save_wait {
            true => process.raft.leader().map(index).filter(|leader| *leader != member),
            false => leader,
        };
        process.role = AssignedRole::Follow { term, leader };
        process.sessions.clear();
        if !keeps_link || leader.is_some() {
            process.link = None;
        }
        if leader.is_some() {
            let delay = self.network.delay().min(4_000);
            self.schedule_link_check(member, delay);
        }
        Ok(())
    }

    fn save(&mut self, member: usize, hard_state: HardState) -> Result<(), String> {
        let is_slow = self.healed_at.is_none() && self.disk_rng.permille(self.slow_save_permille);
        let delay = if is_slow { self.disk_rng.between(0, 300_000) } else { self.disk_rng.between(0, 3_000) };
        let fails = self.healed_at.is_none() && self.disk_rng.permille(self.save_failure_permille);
        let is_persisted = !fails || self.disk_rng.permille(500);
        let Some(process) = &mut self.machines[member].process else { return Ok(()) };
        assert!(process.pending_save.is_none(), "only one save may be in progress");
        process.pending_save = Some(hard_state.clone());
        let incarnation = process.incarnation;
        let skips_save_wait = self.bug == Some(Bug::VoteBeforeSave);
        let completion = SimEvent::Saved {
            member,
            incarnation,
            hard_state: hard_state.clone(),
            is_persisted,
            is_reported: !fails && !skips_save_wait,
        };
        self.schedule(delay, completion);
        if skips_save_wait {
            return self.handle_event(member, Event::Saved { hard_state });
        }
        Ok(())
    }

    /// Completes a save. `is_persisted` says whether it reached the disk, and `is_reported` whether the core is told of
    /// success.
    pub(super) fn on_save_finished(
        &mut self,
        member: usize,
        incarnation: u64,
        hard_state: HardState,
        (is_persisted, is_reported): (bool, bool),
    ) -> Result<(), String> {
        let machine = &mut self.machines[member];
        let Some(running) = machine.process.as_mut().filter(|running| running.incarnation == incarnation) else {
            return Ok(());
        };
        running.pending_save = None;
        if is_persisted {
            self.persist(member, hard_state.clone())?;
        }
        if is_reported {
            return self.handle_event(member, Event::Saved { hard_state });
        }
        if self.bug == Some(Bug::VoteBeforeSave) {
            return Ok(());
        }
        self.coverage.hit("saves failed");
        self.handle_event(member, Event::SaveFailed { reason: "injected fault".to_owned() })
    }

    /// Checks a hard state and stores it on the member's disk.
    pub(super) fn persist(&mut self, member: usize, hard_state: HardState) -> Result<(), String> {
        monotone::check_disk(member, &self.machines[member].hard_state, &hard_state)?;
        self.memberships.record_saved(&hard_state.membership)?;
        if self.machines[member].hard_state.suspected_log_loss.is_some() && hard_state.suspected_log_loss.is_none() {
            // A member that may have lost data has caught up again.
            self.coverage.hit("members in doubt made whole");
        }
        self.machines[member].hard_state = hard_state;
        Ok(())
    }

    fn send(&mut self, member: usize, to: MemberId, message: Message) -> Result<(), String> {
        persistence::check(id(member), to, &self.machines[member].hard_state, &message)?;
        match &message {
            Message::Vote { term, .. } => self.votes.record_vote(member, term.0, member)?,
            Message::VoteAnswer { term, granted: true } => self.votes.record_vote(member, term.0, index(to))?,
            // A member that may have lost data sends its real vote as a `PreVoteAnswer`, and marks it by setting
            // `asked` to its own, nonzero term. Such a vote counts only if all other voters grant theirs.
            Message::PreVoteAnswer { term, asked: requested_term, granted: true, .. }
                if requested_term == term && requested_term.0 > 0 =>
            {
                self.votes.record_vote(member, term.0, index(to))?;
                self.coverage.hit("votes that count with everybody's");
            }
            Message::VoteAnswer { granted: false, .. } => self.coverage.hit("votes refused"),
            Message::PreVoteAnswer { granted: false, .. } => self.coverage.hit("pre-votes refused"),
            // In a leadership transfer, the leader asks its successor to start an election.
            Message::TakeOver { term } => {
                self.successor = Some((index(to), term.0));
                self.coverage.hit("successors told to stand");
            }
            _ => {}
        }
        let to = index(to);
        for delay in self.network.delivery_delays(member, to) {
            self.schedule(delay, SimEvent::Deliver { from: member, to, message: message.clone() });
        }
        Ok(())
    }

    /// Delivers a Raft message, after the injected bug, if any, has altered it.
    pub(super) fn deliver(&mut self, from: usize, to: usize, mut message: Message) -> Result<(), String> {
        let Some(process) = self.running_process(to) else { return Ok(()) };
        let own_membership = process.raft.membership().clone();
        match (&mut message, self.bug) {
            (Message::HeartbeatAnswer { membership, .. }, Some(Bug::ChangeMembershipEarly)) => {
                *membership = own_membership.id
            }
            (
                Message::PreVote { membership, .. } | Message::Vote { membership, .. },
                Some(Bug::VoteForOldMembership),
            ) if membership.id < own_membership.id => *membership = own_membership.clone(),
            _ => {}
        }
        if let Message::PreVote { membership, .. } | Message::PreVoteAnswer { membership, .. } = &message
            && membership.id > own_membership.id
        {
            self.coverage.hit("members learned in a pre-vote");
        }
        self.handle_event(to, Event::Message { from: id(from), message })
    }

    fn commit(&mut self, member: usize, end: i64) -> Result<(), String> {
        let machine = &mut self.machines[member];
        let Some(process) = &mut machine.process else { return Ok(()) };
        monotone::check_committed(member, process.committed, end)?;
        let before = process.committed;
        process.committed = end;
        let (role, term, membership) = (process.role, process.raft.term().0, process.raft.membership().clone());
        if let AssignedRole::Lead { term } = role {
            let log = &self.machines[member].log;
            let last =
                log.record_ending_at(end).ok_or(format!("n{member} commits up to {end}, but no record ends there"))?;
            if log.records[log.count_up_to(before)..log.count_up_to(end)].iter().any(|record| record.term < term) {
                self.coverage.hit("committed with a marker, older terms too");
            }
            let leader = member;
            let log_of = |member: MemberId| -> (&Log, i64) {
                let machine = &self.machines[index(member)];
                let log = if index(member) == leader { &machine.log } else { machine.log_reported_to(leader) };
                (log, if self.sync_flush { log.durable } else { log.end() })
            };
            quorum::check((term, &membership), last, log_of)?;
        }
        self.committed_log.record_commit((member, term), end, &self.machines[member].log)
    }
}
