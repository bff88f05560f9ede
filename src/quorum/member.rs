//! A member of a group whose log is byte for byte the same: the owner of the log around [`crate::raft`].

use std::sync::Arc;

use crate::config::Dledger;
use crate::protocol::ha::Epoch;
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::protocol::raft::{LogEnd, MemberId, Membership, Message, Term};
use crate::raft::{self, Event, HardState, MemberChange, Raft, Role, SuspectedLogLoss};

use super::desired_membership;
use super::log::LogExtent;

/// So often a leader looks at what its configuration wants.
const RECONCILE_MILLIS: i64 = 1_000;

/// A member with no more bytes to fetch may become leader for its `preferredLeaderId`: a few tenths of a second of a busy link.
const TRANSFER_LAG_BYTES_MAX: i64 = 16 << 20;

/// What the owner of a log does next, in this order.
#[derive(Debug)]
pub enum Effect {
    /// Write that to disk; [`Event::Saved`] or [`Event::SaveFailed`] says what became of it.
    Save {
        /// All of it.
        hard_state: HardState,
    },
    /// Say something to another member; it may be lost.
    Send {
        /// To whom.
        to: MemberId,
        /// What.
        message: Message,
    },
    /// The group has everything below.
    Commit {
        /// The end.
        end: PhysicalOffset,
    },
    /// The log takes no entries of this copy any more, and whoever waits for one is told.
    StepsDown {
        /// The term that is over for it.
        term: Term,
        /// Whether it has led in it, or was on the way.
        has_led: bool,
    },
    /// It was elected: when the number of every entry is known, the log takes those of this copy; [`super::ReplicatedLog::on_promoted`] follows.
    Elected {
        /// The term.
        term: Term,
    },
    /// The log follows that member, or waits for one.
    Follows {
        /// The term.
        term: Term,
        /// Its leader, if known.
        leader: Option<MemberId>,
    },
    /// Append this as the first entry of the term; [`super::ReplicatedLog::on_marker_appended`] follows.
    Mark {
        /// The term.
        term: Term,
        /// For people who look into the log.
        text: String,
    },
    /// It leads.
    Leads {
        /// The term.
        term: Term,
    },
    /// The members of the group have changed.
    Members {
        /// Those of now.
        membership: Membership,
    },
    /// This copy cannot go on.
    Fail {
        /// Why.
        reason: String,
    },
}

/// What the container is told of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader of that term, as far as known; itself included.
    pub leader: Option<MemberId>,
    /// What is committed, as of the last change of anything else.
    pub committed: PhysicalOffset,
    /// Elections it has won in this life.
    pub elections: u64,
    /// Its group has no leader before all voters are back: some of those that are here may lack committed messages.
    pub needs_all_voters: bool,
}

/// How far a member is with what Raft has told it last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It follows, or waits for somebody to follow.
    Following { term: Term, leader: Option<MemberId> },
    /// It was elected; the numbers of some records are not known.
    Promoting { term: Term },
    /// Its epoch begins there, and is not on disk.
    Opening { term: Term, start: PhysicalOffset },
    /// The marker is on its way into the log.
    Marking { term: Term, start: PhysicalOffset },
    /// It leads.
    Leading { term: Term },
}

impl Stage {
    fn term(self) -> Term {
        match self {
            Stage::Following { term, .. }
            | Stage::Promoting { term }
            | Stage::Opening { term, .. }
            | Stage::Marking { term, .. }
            | Stage::Leading { term } => term,
        }
    }
}

/// A broker's part in its group.
#[derive(Debug)]
pub struct Member {
    raft: Raft,
    me: MemberId,
    group: Arc<str>,
    now: Moment,
    stage: Stage,
    /// What Raft was last told to be safe in the own log.
    durable: PhysicalOffset,
    elections: u64,
    /// What Raft was last told of the disk.
    has_disk_space: bool,
    /// Damage has taken messages from its log, which others may have.
    has_missing_messages: bool,
    /// When the leader looks next at what its configuration and its disk want: who is to lead, who is to learn.
    reconcile_at: Moment,
    /// Its log begins anew at the next start, and this life ends.
    is_discarding_log: bool,
    /// As in [`RaftStatus`]; said once for each time without a leader.
    needs_all_voters: bool,
}

impl Member {
    /// A member that begins to take part.
    #[must_use]
    pub fn new(raft: Raft, me: MemberId, group: &str, now: Moment) -> Member {
        let stage = Stage::Following { term: raft.term(), leader: None };
        let durable = PhysicalOffset(0);
        Member {
            raft,
            me,
            group: group.into(),
            now,
            stage,
            durable,
            elections: 0,
            has_disk_space: true,
            has_missing_messages: false,
            reconcile_at: now,
            is_discarding_log: false,
            needs_all_voters: false,
        }
    }

    /// Its log lacks messages: another one is to lead, as if its disk were full.
    #[must_use]
    pub fn with_missing_messages(self, has_missing_messages: bool) -> Member {
        Member { has_missing_messages, ..self }
    }

    /// An entry was wanted that is damaged here: another one is to lead from now on.
    pub fn mark_message_missing(&mut self) {
        self.has_missing_messages = true;
    }

    /// Whether the next leader has entries that this copy lacks, and is to begin with them.
    #[must_use]
    pub fn peers_may_have_missing_messages(&self) -> bool {
        self.has_missing_messages && self.raft.membership().voters.iter().any(|voter| *voter != self.me)
    }

    /// Tells the operator why nobody is elected.
    fn warn_if_all_voters_needed(&mut self) {
        if self.raft.leader().is_some() {
            self.needs_all_voters = false;
        } else if !self.needs_all_voters && self.raft.needs_all_voters() {
            self.needs_all_voters = true;
            tracing::warn!(
                group = %self.group, member = %self.me,
                "no leader yet: a majority is here, but a member of it may lack committed messages; start the others too"
            );
        }
    }

    /// Everything that follows happens then.
    pub(super) fn set_time(&mut self, now: Moment) {
        self.now = now;
    }

    pub(super) fn handle_event(&mut self, end: LogEnd, event: Event, effects: &mut Vec<Effect>) {
        if let Event::DiskFailed { reason } = &event {
            tracing::info!(group = %self.group, member = %self.me, reason, "takes no part in its group any more");
        }
        let mut actions = Vec::new();
        self.raft.handle(self.now, event, end, &mut actions);
        self.warn_if_all_voters_needed();
        self.apply_actions(actions, effects);
    }

    pub(super) fn tick(&mut self, end: LogEnd, extent: LogExtent, epochs_saved: bool, effects: &mut Vec<Effect>) {
        let mut actions = Vec::new();
        self.raft.tick(self.now, end, &mut actions);
        self.warn_if_all_voters_needed();
        let is_discarding_log = self.raft.suspected_log_loss() == Some(SuspectedLogLoss::WholeLog)
            && !std::mem::replace(&mut self.is_discarding_log, true);
        self.apply_actions(actions, effects);
        if is_discarding_log {
            let reason =
                "its group has deleted what this log needs next: the broker starts again, and copies what there is";
            return effects.push(Effect::Fail { reason: reason.to_owned() });
        }
        if let Stage::Opening { term, start } = self.stage
            && epochs_saved
        {
            self.stage = Stage::Marking { term, start };
            let text = format!("term {term} of {}: {} leads", self.group, self.me);
            effects.push(Effect::Mark { term, text });
        }
        self.report_durable(end, extent.durable, effects);
        self.report_disk_space(end, extent.has_disk_space, effects);
    }

    fn apply_actions(&mut self, actions: Vec<raft::Action>, effects: &mut Vec<Effect>) {
        for action in actions {
            let effect = match action {
                raft::Action::Save { hard_state } => Effect::Save { hard_state },
                raft::Action::Send { to, message } => Effect::Send { to, message },
                raft::Action::Commit { end } => Effect::Commit { end },
                raft::Action::Members { membership } => Effect::Members { membership },
                raft::Action::Lead { term } => {
                    self.step_down(effects);
                    self.stage = Stage::Promoting { term };
                    self.elections += 1;
                    Effect::Elected { term }
                }
                raft::Action::Follow { term, leader } => {
                    self.step_down(effects);
                    self.stage = Stage::Following { term, leader };
                    Effect::Follows { term, leader }
                }
            };
            effects.push(effect);
        }
    }

    /// Also from a promotion that was not finished: the log takes a leader's bytes again.
    fn step_down(&self, effects: &mut Vec<Effect>) {
        if !matches!(self.stage, Stage::Following { .. }) {
            effects.push(Effect::StepsDown { term: self.stage.term(), has_led: self.is_leader() });
        }
    }

    /// The epoch that begins there, if it was elected.
    pub(super) fn on_promoted(&mut self, end: PhysicalOffset) -> Option<Epoch> {
        let Stage::Promoting { term } = self.stage else { return None };
        self.stage = Stage::Opening { term, start: end };
        Some(Epoch { number: term.0, start: end })
    }

    pub(super) fn on_marker_appended(
        &mut self,
        end: LogEnd,
        extent: LogExtent,
        (marker_term, result): (Term, Result<PhysicalOffset, String>),
        effects: &mut Vec<Effect>,
    ) {
        let Stage::Marking { term, start } = self.stage else { return };
        if term != marker_term {
            return;
        }
        match result {
            Ok(marker_end) => {
                (self.stage, self.reconcile_at) = (Stage::Leading { term }, self.now.plus(RECONCILE_MILLIS));
                effects.push(Effect::Leads { term });
                self.handle_event(end, Event::TermOpened { term, start, end: marker_end }, effects);
                self.durable = extent.durable;
                self.handle_event(end, Event::Durable { end: extent.durable }, effects);
            }
            Err(error) => {
                let reason = format!("the first record of term {term} was not stored: {error}");
                self.handle_event(end, Event::DiskFailed { reason: reason.clone() }, effects);
                effects.push(Effect::Fail { reason });
            }
        }
    }

    fn report_durable(&mut self, end: LogEnd, durable: PhysicalOffset, effects: &mut Vec<Effect>) {
        if (self.is_leader() || self.raft.suspected_log_loss().is_some()) && self.durable != durable {
            self.durable = durable;
            self.handle_event(end, Event::Durable { end: durable }, effects);
        }
    }

    /// A leader that has just found no room looks for another one at once.
    fn report_disk_space(&mut self, end: LogEnd, has_disk_space: bool, effects: &mut Vec<Effect>) {
        let has_disk_space = has_disk_space && !self.has_missing_messages;
        if self.has_disk_space != has_disk_space {
            self.has_disk_space = has_disk_space;
            self.reconcile_at = self.now;
            self.handle_event(end, Event::DiskSpace { has_disk_space }, effects);
        }
    }

    pub(super) fn reconcile(&mut self, end: LogEnd, config: &Dledger, effects: &mut Vec<Effect>) {
        if !self.is_leader() || self.now < self.reconcile_at {
            return;
        }
        self.reconcile_at = self.now.plus(RECONCILE_MILLIS);
        let learner = desired_membership::next_learner_change(self.raft.membership(), config)
            .filter(|change| self.raft.check_change(*change).is_ok())
            .map(|change| Event::Change { change });
        let min_matched = PhysicalOffset(end.end.0 - TRANSFER_LAG_BYTES_MAX);
        let desired = learner.or_else(|| match self.has_disk_space {
            true => desired_membership::transfer_to_preferred(&self.raft, self.now, self.me, config, min_matched),
            false => desired_membership::transfer_for_disk_space(&self.raft, self.now, min_matched),
        });
        if let Some(event) = desired {
            let has_disk_space = self.has_disk_space;
            tracing::info!(group = %self.group, member = %self.me, ?event, has_disk_space, "as the configuration and the disk want");
            self.handle_event(end, event, effects);
        }
    }

    /// The next step to the voters of a configuration, if this member leads and they are others.
    ///
    /// # Errors
    /// What to tell the operator.
    pub fn next_voter_change(&self, config: &Dledger) -> Result<Option<MemberChange>, String> {
        if !self.is_leader() {
            return Ok(None);
        }
        let change = desired_membership::next_voter_change(self.raft.membership(), config)?;
        if let Some(change) = change {
            self.raft.check_change(change).map_err(|error| error.to_string())?;
        }
        Ok(change)
    }

    /// When Raft has something to do by itself.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        let reconcile_at = if self.is_leader() { self.reconcile_at } else { Moment(i64::MAX) };
        self.raft.next_deadline().min(reconcile_at)
    }

    /// Its number.
    #[must_use]
    pub fn me(&self) -> MemberId {
        self.me
    }

    /// `dLegerGroup`.
    #[must_use]
    pub fn group(&self) -> &Arc<str> {
        &self.group
    }

    /// The protocol's state.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The term it acts in.
    #[must_use]
    pub fn term(&self) -> Term {
        self.stage.term()
    }

    /// Whether messages are its to number: its marker is in the log.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.stage, Stage::Leading { .. })
    }

    /// Whether it leads and is sure that nobody else does.
    #[must_use]
    pub fn has_leader_lease(&self) -> bool {
        self.is_leader() && self.raft.may_accept_writes(self.now)
    }

    /// Whether followers may have its log: its epoch is on disk.
    #[must_use]
    pub fn accepts_followers(&self) -> bool {
        matches!(self.stage, Stage::Marking { .. } | Stage::Leading { .. })
    }

    /// Whether the log is to take messages as soon as it can.
    #[must_use]
    pub fn is_promoting(&self) -> bool {
        matches!(self.stage, Stage::Promoting { .. })
    }

    /// Whether it follows somebody, or waits for somebody to follow.
    #[must_use]
    pub fn is_follower(&self) -> bool {
        matches!(self.stage, Stage::Following { .. })
    }

    /// Whether what a link of this term brings belongs into the log.
    #[must_use]
    pub fn is_following_in(&self, link_term: Term) -> bool {
        matches!(self.stage, Stage::Following { term, leader: Some(_) } if term == link_term)
    }

    /// What the container is told.
    #[must_use]
    pub fn raft_status(&self) -> RaftStatus {
        RaftStatus {
            role: self.raft.role(),
            term: self.raft.term(),
            leader: self.raft.leader(),
            committed: self.raft.committed(),
            elections: self.elections,
            needs_all_voters: self.needs_all_voters,
        }
    }
}
