//! A member of a Raft group whose replicas hold byte-identical logs. It connects [`mqcontainer_raft`] to the owner of
//! the log (a broker or a Controller) by turning Raft's actions into effects, which the owner carries out.
//!
//! A newly elected member becomes leader in three steps: the owner prepares the log for writes, the new epoch is saved,
//! and the marker is appended. The marker is the first entry of the term (Raft's no-op entry). An epoch is the range of
//! the log that one leader wrote.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqcontainer_config::{Dledger, Peer};
use mqcontainer_protocol::ha::Epoch;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset};
use mqcontainer_protocol::raft::{Gossip, LogEnd, MemberId, Membership, Message, Term};
use mqcontainer_raft::{Event, HardState, MemberChange, Placement, Raft, Role, SuspectedLogLoss};

use super::agreement::Agreement;
use super::desired_membership;
use super::log::LogExtent;
use super::preferences::Preferences;

/// Interval at which a leader checks whether it should change the members or transfer leadership.
const RECONCILE_MILLIS: i64 = 1_000;

/// Maximum lag of a member to which leadership may be transferred, for example for `preferredLeaderId`. A busy
/// replication link carries this much in a few tenths of a second.
const TRANSFER_LAG_BYTES_MAX: i64 = 16 << 20;

/// How long an operator's choice of a leader waits until the voters can connect to that member.
const TRANSFER_REQUEST_MILLIS: i64 = 5_000;

/// An operator's choice of the next leader.
#[derive(Clone, Copy, Debug)]
struct TransferRequest {
    to: MemberId,
    term: Term,
    expires_at: Moment,
}

/// A command or notification for the owner of the log. Effects must be handled in order.
#[derive(Debug)]
pub enum Effect {
    /// Write the hard state to disk, then report [`Event::Saved`] or [`Event::SaveFailed`].
    Save {
        /// The complete state to write.
        hard_state: HardState,
    },
    /// Send a message to another member; it may be lost.
    Send {
        /// The recipient.
        to: MemberId,
        /// The message.
        message: Message,
    },
    /// Try to connect to a member as a follower would, and report success as [`Event::Reached`].
    Probe {
        /// The member.
        member: MemberId,
    },
    /// The log is committed below `end`.
    Commit {
        /// The new commit offset.
        end: PhysicalOffset,
    },
    /// Command: step down. Stop appending entries as leader, and notify the requests that are waiting for a commit.
    StepDown {
        /// The term in which this member was elected.
        term: Term,
        /// True if the member was serving as leader, false if it was still being promoted.
        has_led: bool,
    },
    /// This member was elected. The owner first finishes indexing the existing log (a broker must know each queue's
    /// next offset). It then allows local appends and calls [`super::ReplicatedLog::on_promoted`].
    Elected {
        /// The term.
        term: Term,
    },
    /// Command: start following. Replicate from `leader`, or wait until a leader is known.
    Follow {
        /// The term.
        term: Term,
        /// The leader of the term, if known.
        leader: Option<MemberId>,
    },
    /// Command: append the marker as the first entry of the term, then call
    /// [`super::ReplicatedLog::on_marker_appended`].
    AppendMarker {
        /// The term.
        term: Term,
        /// Human-readable content of the marker.
        text: String,
    },
    /// Notification: this member is now the leader, so the owner may start serving as one.
    BecameLeader {
        /// The term.
        term: Term,
    },
    /// Notification: the members of the group have changed.
    MembershipChanged {
        /// The new membership.
        membership: Membership,
    },
    /// Command: stop this replica, because it has failed and cannot continue.
    Fail {
        /// The cause of the failure.
        reason: String,
    },
}

/// The status of a member, as reported to the broker container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// The member's role.
    pub role: Role,
    /// The member's current term.
    pub term: Term,
    /// The leader of that term, if known. It may be this member.
    pub leader: Option<MemberId>,
    /// The commit offset. The container receives a new status only when another field changes, so the container's copy
    /// of this value may be outdated.
    pub committed: PhysicalOffset,
    /// Number of elections won since the member started.
    pub elections: u64,
    /// Whether the group can elect no leader until all voters are back, because some of the available voters may lack
    /// committed messages.
    pub needs_all_voters: bool,
    /// Whether the group refuses this member because another running process has its id.
    pub is_duplicate: bool,
}

/// What an operator must do if only a unanimous election can succeed. An empty replacement is safe, because the most
/// up-to-date log wins such an election.
pub const ALL_VOTERS_REMEDY: &str = "start the others too; if one will never return, start a replacement with \
                                     its id, its address and an empty directory";

/// What an operator must do to remove voters from a group that cannot elect a leader.
pub const LOST_MAJORITY_REMEDY: &str = "only a running majority can remove voters, so start them or, if they are lost \
                                        for good, start a new group as described in docs/operations/disasters.md";

/// What an operator must do about two processes with one member id.
pub const DUPLICATE_REMEDY: &str = "stop one of the two processes; to add a member, start it with a new id and an empty \
                                    directory";

/// A member's progress in taking on the role that Raft last assigned to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Following a leader, or waiting for one.
    Following { term: Term, leader: Option<MemberId> },
    /// Elected, but the owner is still preparing the log: a broker must first find each queue's next offset.
    Promoting { term: Term },
    /// The new epoch starts at `start` and is not on disk yet.
    SavingEpoch { term: Term, start: PhysicalOffset },
    /// The term's marker is being appended.
    AppendingMarker { term: Term, start: PhysicalOffset },
    /// Serving as leader.
    Leading { term: Term },
}

impl Stage {
    fn term(self) -> Term {
        match self {
            Stage::Following { term, .. }
            | Stage::Promoting { term }
            | Stage::SavingEpoch { term, .. }
            | Stage::AppendingMarker { term, .. }
            | Stage::Leading { term } => term,
        }
    }
}

/// A broker's or Controller's participation in its Raft group.
#[derive(Debug)]
pub struct Member {
    raft: Raft,
    me: MemberId,
    group: Arc<str>,
    now: Moment,
    stage: Stage,
    /// The durable offset that was last reported to Raft.
    reported_durable: PhysicalOffset,
    elections_won: u64,
    /// Whether the member is neither impaired nor in maintenance, as last reported to Raft.
    is_fit_to_lead: bool,
    /// Whether only maintenance keeps this member from being fit to lead.
    is_last_resort: bool,
    /// The other voters that report the same.
    last_resorts: BTreeSet<MemberId>,
    is_store_impaired: bool,
    /// When the leader next checks whether it should change the members or transfer leadership, because of its
    /// configuration or a full disk.
    reconcile_at: Moment,
    /// Whether the member is shutting down in order to discard its log at the next start, because the group has deleted
    /// the data that it needs to catch up.
    is_discarding_log: bool,
    /// Whether no leader can be elected until all voters are back (see [`RaftStatus`]). While it is set,
    /// `warn_if_all_voters_needed` does not repeat its warning.
    needs_all_voters: bool,
    /// Whether another member has refused this one as a duplicate since it last had a leader.
    is_duplicate: bool,
    /// Whether a leadership transfer is waiting until the voters can connect to a successor.
    is_probing: bool,
    preferences: Preferences,
    agreement: Agreement,
    transfer_request: Option<TransferRequest>,
    /// The last time at which this member was the leader.
    last_led_at: Option<Moment>,
}

impl Member {
    /// Creates a member that starts as a follower without a leader.
    #[must_use]
    pub fn new(raft: Raft, me: MemberId, group: &str, now: Moment) -> Member {
        let stage = Stage::Following { term: raft.term(), leader: None };
        Member {
            raft,
            me,
            group: group.into(),
            now,
            stage,
            reported_durable: PhysicalOffset(0),
            elections_won: 0,
            is_fit_to_lead: true,
            is_last_resort: false,
            last_resorts: BTreeSet::new(),
            is_store_impaired: false,
            reconcile_at: now,
            is_discarding_log: false,
            needs_all_voters: false,
            is_duplicate: false,
            is_probing: false,
            preferences: Preferences::default(),
            agreement: Agreement::default(),
            transfer_request: None,
            last_led_at: None,
        }
    }

    /// Sets whether the owner's store is a reason to leave the leadership to another member, even to one in maintenance.
    pub fn set_store_impaired(&mut self, is_impaired: bool) {
        self.is_store_impaired = is_impaired;
    }

    /// Sets whether a leadership transfer may complete. An owner withholds that until it has appended its last entries.
    pub fn set_ready_for_take_over(&mut self, is_ready: bool) {
        self.raft.set_ready_for_take_over(is_ready);
    }

    /// Logs a warning if no leader can be elected until all voters are back.
    fn warn_if_all_voters_needed(&mut self) {
        if self.raft.leader().is_some() {
            self.needs_all_voters = false;
        } else if !self.needs_all_voters && self.raft.needs_all_voters() {
            self.needs_all_voters = true;
            tracing::warn!(
                group = %self.group, member = %self.me,
                "no leader yet: a majority is running, but one of its members may lack committed data; \
                 {ALL_VOTERS_REMEDY}"
            );
        }
    }

    /// Sets the current time for the calls that follow.
    pub(super) fn set_time(&mut self, now: Moment) {
        self.now = now;
        if self.is_leader() {
            self.last_led_at = Some(now);
        }
    }

    /// Returns when this member was last the leader, or `None` if it has not led since its start.
    pub fn last_led_at(&self) -> Option<Moment> {
        self.last_led_at
    }

    /// See [`Raft::set_may_found`].
    pub fn set_may_found(&mut self, may_found: bool) {
        self.raft.set_may_found(may_found);
    }

    /// Tells Raft whether this member is in maintenance, and which member should lead next.
    pub fn set_placement(&mut self, placement: Placement) {
        self.raft.set_placement(placement);
    }

    pub(super) fn handle_event(&mut self, log_end: LogEnd, event: Event, effects: &mut Vec<Effect>) {
        if let Event::DiskFailed { reason } = &event {
            tracing::info!(group = %self.group, member = %self.me, reason, "the member no longer participates in its group");
        }
        if let Event::Refused { by } = &event
            && self.raft.leader().is_none()
            && !std::mem::replace(&mut self.is_duplicate, true)
        {
            tracing::error!(group = %self.group, member = %self.me, %by, "the group refuses this member, because another running process has its id; {DUPLICATE_REMEDY}");
        }
        if let Event::Gossip { from, gossip } = &event {
            self.agreement.on_gossip(*from, gossip, self.raft.membership());
            self.preferences.record(*from, gossip.preferred.iter().copied());
            self.preferences.retain(|member| self.raft.membership().voters.contains(&member));
            self.last_resorts.retain(|member| member != from && self.raft.membership().voters.contains(member));
            self.last_resorts.extend(gossip.is_last_resort.then_some(*from));
        }
        let may_reveal_restore = matches!(event, Event::Gossip { .. }) && !self.raft.suspects_loss_of_any_data();
        let mut actions = Vec::new();
        self.raft.handle(self.now, event, log_end, &mut actions);
        if may_reveal_restore && self.raft.suspects_loss_of_any_data() {
            tracing::warn!(
                group = %self.group, member = %self.me,
                "this member's files are older than the group remembers, as after a restore; until it has caught up, \
                 its vote counts only in a unanimous election"
            );
        }
        self.is_duplicate &= self.raft.leader().is_none();
        self.warn_if_all_voters_needed();
        self.apply_actions(actions, effects);
    }

    /// Runs Raft's timers, continues a promotion, and reports the durable offset and the fitness to lead to Raft.
    /// `epochs_saved` is whether the list of epochs is on disk, including the epoch that `on_promoted` returned.
    pub(super) fn tick(&mut self, log_end: LogEnd, extent: LogExtent, epochs_saved: bool, effects: &mut Vec<Effect>) {
        let mut actions = Vec::new();
        self.raft.update_marks(self.now, extent.fsynced);
        self.raft.tick(self.now, log_end, &mut actions);
        self.warn_if_all_voters_needed();
        let starts_discarding_log = self.raft.suspected_log_loss() == Some(SuspectedLogLoss::DiscardPending)
            && !std::mem::replace(&mut self.is_discarding_log, true);
        self.apply_actions(actions, effects);
        if starts_discarding_log {
            let reason = "the group has deleted the data that this log needs next: the broker restarts and replicates the \
                 leader's remaining log";
            return effects.push(Effect::Fail { reason: reason.to_owned() });
        }
        if let Stage::SavingEpoch { term, start } = self.stage
            && epochs_saved
        {
            self.stage = Stage::AppendingMarker { term, start };
            let text = format!("term {term} of {}: {} leads", self.group, self.me);
            effects.push(Effect::AppendMarker { term, text });
        }
        self.report_durable(log_end, extent.durable, effects);
        self.report_fitness_to_lead(log_end, effects);
    }

    fn apply_actions(&mut self, actions: Vec<mqcontainer_raft::Action>, effects: &mut Vec<Effect>) {
        for action in actions {
            let effect = match action {
                mqcontainer_raft::Action::Save { hard_state } => Effect::Save { hard_state },
                mqcontainer_raft::Action::Send { to, message } => Effect::Send { to, message },
                mqcontainer_raft::Action::Probe { member } => Effect::Probe { member },
                mqcontainer_raft::Action::Commit { end } => Effect::Commit { end },
                mqcontainer_raft::Action::MembershipChanged { membership } => Effect::MembershipChanged { membership },
                mqcontainer_raft::Action::Lead { term } => {
                    self.step_down(effects);
                    self.stage = Stage::Promoting { term };
                    self.elections_won += 1;
                    Effect::Elected { term }
                }
                mqcontainer_raft::Action::Follow { term, leader } => {
                    self.step_down(effects);
                    self.stage = Stage::Following { term, leader };
                    Effect::Follow { term, leader }
                }
            };
            effects.push(effect);
        }
    }

    /// Emits `StepDown` if the member is the leader or is being promoted, so that the log accepts replicated bytes
    /// again.
    fn step_down(&self, effects: &mut Vec<Effect>) {
        if !matches!(self.stage, Stage::Following { .. }) {
            effects.push(Effect::StepDown { term: self.stage.term(), has_led: self.is_leader() });
        }
    }

    /// Continues the promotion once the owner has prepared the log. Returns the new epoch, which starts at `end` and
    /// must be saved next, or `None` if the member is not being promoted.
    pub(super) fn on_promoted(&mut self, end: PhysicalOffset) -> Option<Epoch> {
        let Stage::Promoting { term } = self.stage else { return None };
        self.stage = Stage::SavingEpoch { term, start: end };
        Some(Epoch { number: term.0, start: end })
    }

    /// Completes the promotion, or fails the replica if the marker could not be stored. On success, `result` is the end
    /// offset of the marker. A result for another term than the current one is ignored.
    pub(super) fn on_marker_appended(
        &mut self,
        log_end: LogEnd,
        extent: LogExtent,
        (marker_term, result): (Term, Result<PhysicalOffset, String>),
        effects: &mut Vec<Effect>,
    ) {
        let Stage::AppendingMarker { term, start } = self.stage else { return };
        if term != marker_term {
            return;
        }
        match result {
            Ok(marker_end) => {
                (self.stage, self.reconcile_at) = (Stage::Leading { term }, self.now.plus(RECONCILE_MILLIS));
                effects.push(Effect::BecameLeader { term });
                self.handle_event(log_end, Event::MarkerAppended { term, start, end: marker_end }, effects);
                self.reported_durable = extent.durable;
                self.handle_event(log_end, Event::Durable { end: extent.durable }, effects);
            }
            Err(error) => {
                let reason = format!("the first record of term {term} was not stored: {error}");
                self.handle_event(log_end, Event::DiskFailed { reason: reason.clone() }, effects);
                effects.push(Effect::Fail { reason });
            }
        }
    }

    /// Reports a change of the durable offset to Raft, if this member is the leader or has yet to catch up.
    fn report_durable(&mut self, log_end: LogEnd, durable: PhysicalOffset, effects: &mut Vec<Effect>) {
        if (self.is_leader() || !self.raft.has_caught_up()) && self.reported_durable != durable {
            self.reported_durable = durable;
            self.handle_event(log_end, Event::Durable { end: durable }, effects);
        }
    }

    /// Reports a change in fitness to Raft, whose messages call it disk space. An unfit member is not chosen as a
    /// successor, and an unfit leader looks for one at once.
    fn report_fitness_to_lead(&mut self, log_end: LogEnd, effects: &mut Vec<Effect>) {
        let is_store_healthy = !self.is_store_impaired;
        let is_in_maintenance = self.raft.placement().is_in_maintenance;
        self.is_last_resort = is_store_healthy && is_in_maintenance;
        let is_fit_to_lead = is_store_healthy && !is_in_maintenance;
        if self.is_fit_to_lead != is_fit_to_lead {
            self.is_fit_to_lead = is_fit_to_lead;
            self.reconcile_at = self.now;
            self.handle_event(log_end, Event::DiskSpace { has_disk_space: is_fit_to_lead }, effects);
        }
    }

    /// On the leader, periodically adjusts the members to their configurations. If they need no change, transfers
    /// leadership to a requested or preferred leader, or away from this member if it is not fit to lead or is to
    /// become a learner.
    pub(super) fn reconcile(&mut self, log_end: LogEnd, config: &Dledger, dropped: &[Peer], effects: &mut Vec<Effect>) {
        self.preferences.record(self.me, config.preferred.iter().copied().map(MemberId));
        self.agreement.set_own(config);
        self.agreement.observe(self.raft.membership());
        if !self.is_leader() || self.now < self.reconcile_at {
            return;
        }
        self.reconcile_at = self.raft.next_period(self.now, RECONCILE_MILLIS);
        let change = self
            .agreement
            .next_change(&self.raft, self.me, dropped, self.now)
            .filter(|change| self.raft.check_change(*change).is_ok())
            .map(|change| Event::ChangeMembership { change });
        if let Some(event) = change.or_else(|| self.next_transfer(log_end, effects)) {
            tracing::info!(group = %self.group, member = %self.me, ?event, is_fit_to_lead = self.is_fit_to_lead, "changing the leader or the members because of the configuration, an operator or the state of this member");
            self.handle_event(log_end, event, effects);
        }
    }

    /// Returns the members that could take over from this leader now, the longest log first.
    pub fn ready_successors(&self, end: PhysicalOffset) -> Vec<MemberId> {
        desired_membership::ready_successors(&self.raft, self.now, PhysicalOffset(end.0 - TRANSFER_LAG_BYTES_MAX))
    }

    /// Returns the members that could lead now, which may include this leader.
    fn possible_leaders(&self, end: PhysicalOffset) -> Vec<MemberId> {
        let mut members = self.ready_successors(end);
        members.extend(self.is_fit_to_lead.then_some(self.me));
        members
    }

    /// Makes this leader, whose log ends at `end`, hand over to `to` as soon as the voters can connect to that member.
    ///
    /// # Errors
    /// Returns a message for the operator if `to` could not take over, or would not stay the leader.
    pub fn request_transfer(&mut self, end: PhysicalOffset, to: MemberId) -> Result<(), String> {
        self.raft.check_transfer(self.now, to).map_err(|refusal| refusal.to_string())?;
        let available = self.possible_leaders(end);
        if !available.contains(&to) {
            return Err(
                "that member is in maintenance or catching up, or its store is full, damaged or incomplete".to_owned()
            );
        }
        if let Some(preferred) = self.preferences.successors_of(to, &available).first() {
            return Err(format!("it would hand over to {preferred} at once; change preferredLeaderId instead"));
        }
        let expires_at = self.now.plus(TRANSFER_REQUEST_MILLIS);
        self.transfer_request = Some(TransferRequest { to, term: self.term(), expires_at });
        self.reconcile_at = self.now;
        Ok(())
    }

    /// Returns the members to which this leader wants to hand over, the best first. If there are none, even an unfit
    /// leader keeps its role, so that it can serve consumers.
    fn wanted_successors(&self, end: PhysicalOffset) -> Vec<MemberId> {
        let mut available = self.possible_leaders(end);
        if let Some(TransferRequest { to, term, expires_at }) = self.transfer_request
            && term == self.term()
            && self.now < expires_at
            && available.contains(&to)
        {
            return vec![to];
        }
        let willing = self.agreement.successors_if_demoted(&self.raft, self.me, self.now);
        if available.iter().any(|member| willing.contains(member)) {
            available.retain(|member| willing.contains(member));
            return available;
        }
        if self.is_fit_to_lead {
            return self.preferences.successors_of(self.me, &available);
        }
        if available.is_empty() && !self.is_last_resort {
            let usable = self.raft.progress().filter(|(member, progress)| {
                self.last_resorts.contains(member)
                    && progress.matched.0 >= end.0 - TRANSFER_LAG_BYTES_MAX
                    && self.raft.check_transfer(self.now, *member).is_ok()
            });
            available.extend(usable.map(|(member, _)| member));
        }
        available.sort_by_key(|member| Some(*member) != self.raft.placement().successor);
        available
    }

    /// Returns a transfer to the best successor that the voters can connect to. If there is none yet, has them probe.
    fn next_transfer(&mut self, log_end: LogEnd, effects: &mut Vec<Effect>) -> Option<Event> {
        let successors = self.wanted_successors(log_end.end);
        let reachable = successors.iter().copied().find(|member| self.raft.is_reachable_by_voters(self.now, *member));
        let was_probing = std::mem::replace(&mut self.is_probing, reachable.is_none() && !successors.is_empty());
        if self.is_probing {
            if !was_probing {
                tracing::info!(group = %self.group, member = %self.me, ?successors, "leadership will be transferred once all running voters can connect to a successor");
            }
            self.handle_event(log_end, Event::ProbeSuccessors { members: successors.into_iter().collect() }, effects);
        }
        reachable.map(|to| Event::TransferLeadership { to })
    }

    /// Handles an operator's request to apply `config` at once, and returns the change of the voters, if this member is
    /// the leader. A new member that a majority would depend on becomes a learner first.
    ///
    /// # Errors
    /// Returns a message for the operator if the change is not possible.
    pub fn request_members(&mut self, config: &Dledger) -> Result<Option<MemberChange>, String> {
        if !self.is_leader() {
            return Ok(None);
        }
        let mut change = desired_membership::next_voter_change(self.raft.membership(), config)?;
        if let Some(requested) = change {
            let next = self.raft.check_change(requested).map_err(|error| error.to_string())?;
            let running = next.members().filter(|member| self.raft.is_running(self.now, *member)).collect();
            match requested {
                _ if next.is_quorum(&running) => {}
                MemberChange::AddVoter(_) => change = None,
                _ => return Err("the running voters would be no majority; start the others first".to_owned()),
            }
        }
        self.agreement.on_request(self.raft.term());
        Ok(change)
    }

    /// Returns the time at which the next timer is due.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        let reconcile_at = if self.is_leader() { self.reconcile_at } else { Moment(i64::MAX) };
        self.raft.next_deadline().min(reconcile_at)
    }

    /// Returns this member's id.
    #[must_use]
    pub fn me(&self) -> MemberId {
        self.me
    }

    /// Returns the group name (`dLegerGroup`).
    #[must_use]
    pub fn group(&self) -> &Arc<str> {
        &self.group
    }

    /// Returns what must accompany each message that this member sends now.
    #[must_use]
    pub fn gossip(&self) -> Gossip {
        Gossip {
            preferred: self.preferences.of(self.me).to_vec(),
            is_last_resort: self.is_last_resort,
            has_caught_up: self.raft.has_caught_up() && self.raft.suspected_log_loss().is_none(),
            configured: self.agreement.own().cloned(),
            ..self.raft.gossip(self.now)
        }
    }

    /// Returns the Raft state.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the term for which Raft last told this member to lead or follow.
    #[must_use]
    pub fn term(&self) -> Term {
        self.stage.term()
    }

    /// Returns whether the member is serving as leader, which it does once its term's marker is in the log.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.stage, Stage::Leading { .. })
    }

    /// Returns whether the member is the leader and holds the lease, the period in which no other member can be
    /// elected.
    #[must_use]
    pub fn has_leader_lease(&self) -> bool {
        self.is_leader() && self.raft.may_accept_writes(self.now)
    }

    /// Returns whether followers may replicate from this member, which they may once its epoch is on disk.
    #[must_use]
    pub fn accepts_followers(&self) -> bool {
        matches!(self.stage, Stage::AppendingMarker { .. } | Stage::Leading { .. })
    }

    /// Returns whether the member was elected and is waiting for the log to become ready for its writes.
    #[must_use]
    pub fn is_promoting(&self) -> bool {
        matches!(self.stage, Stage::Promoting { .. })
    }

    /// Returns whether the member is following a leader or waiting for one.
    #[must_use]
    pub fn is_follower(&self) -> bool {
        matches!(self.stage, Stage::Following { .. })
    }

    /// Returns whether data from a replication connection that belongs to `link_term` may be appended to the log.
    #[must_use]
    pub fn is_following_in(&self, link_term: Term) -> bool {
        matches!(self.stage, Stage::Following { term, leader: Some(_) } if term == link_term)
    }

    /// Returns the status that is reported to the container.
    #[must_use]
    pub fn raft_status(&self) -> RaftStatus {
        RaftStatus {
            role: self.raft.role(),
            term: self.raft.term(),
            leader: self.raft.leader(),
            committed: self.raft.committed(),
            elections: self.elections_won,
            needs_all_voters: self.needs_all_voters,
            is_duplicate: self.is_duplicate,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::elected_leader;

    #[test]
    fn only_a_leader_with_an_unhealthy_store_hands_over_to_a_member_in_maintenance() {
        let (now, from) = (Moment(1_000_000), MemberId(1));
        let successors = |has_disk_space: bool, is_last_resort: bool| {
            let mut leader = elected_leader(now, 3).0.raft_member.unwrap();
            let (term, membership) = (leader.term(), leader.raft.membership().id);
            let log_end = LogEnd { epoch: term, end: PhysicalOffset(1) };
            let gossip = Gossip { is_last_resort, ..Gossip::default() };
            let message = Message::HeartbeatAnswer { term, sent: now, membership, has_room: false };
            for event in [Event::Gossip { from, gossip }, Event::Message { from, message }] {
                leader.handle_event(log_end, event, &mut Vec::new());
            }
            leader.set_placement(Placement { is_in_maintenance: true, successor: None });
            leader.set_store_impaired(!has_disk_space);
            leader.report_fitness_to_lead(log_end, &mut Vec::new());
            assert_eq!(leader.gossip().is_last_resort, has_disk_space);
            leader.wanted_successors(log_end.end)
        };
        assert_eq!(successors(false, true), [from]);
        assert!(successors(false, false).is_empty(), "the follower's disk is full too");
        assert!(successors(true, true).is_empty(), "two members in maintenance must not take turns");
    }
}
