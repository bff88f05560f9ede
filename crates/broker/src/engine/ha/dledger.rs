//! Connects a [`mqcontainer_quorum::Member`], the broker's Raft state in its DLedger group, to the rest of the broker.
//! Broker events become Raft events, and the member's effects (the operations that it requests) become broker actions.
//!
//! An elected member is first promoted: its store switches from replicating to accepting appends. It then appends a
//! marker, the first record of its term. The leader's lease is the period in which no other member can be leader.
//!
//! `Core` is the state of the whole broker. The role changes themselves are in `broker/engine/roles.rs`.

use std::collections::BTreeSet;

use mqcontainer_config::Dledger;
use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset};
use mqcontainer_protocol::raft::{MemberId, Term};
use mqcontainer_quorum::Effect;
use mqcontainer_raft::Event;
use mqcontainer_replication::progress::{FollowerIdentity, SessionId};
use mqcontainer_store::Appended;

use crate::basics::error::Error;
use crate::engine::core::Core;
use crate::handlers::ha::dledger::offsets::{append_changed_offsets, offsets_deadline};
use crate::handlers::ha::dledger::{append_marker_action, dledger_member_id, log_extent};
use crate::messages::action::Action;

impl Core {
    /// Returns when `tick_dledger_member` must next be called.
    #[must_use]
    pub(crate) fn dledger_deadline(&self) -> Option<Moment> {
        let member = self.ha.log.raft_member.as_ref()?;
        let shutdown_deadline = self.ha.pending_shutdown.map_or(Moment(i64::MAX), |shutdown| shutdown.deadline);
        Some(member.next_deadline().min(offsets_deadline(&self.consumer_state, &self.ha)).min(shutdown_deadline))
    }

    /// Passes an event to the Raft member and applies the resulting effects.
    pub(crate) fn handle_raft_event(&mut self, now: Millis, event: Event, actions: &mut Vec<Action>) {
        let (log_extent, mut effects) = (log_extent(&self.context), Vec::new());
        self.ha.log.handle_event(log_extent, event, &mut effects);
        self.apply_quorum_effects(now, effects, actions);
    }

    /// Runs the member's timers, continues a promotion in progress, and appends changed consumer offsets. A leader also
    /// adds or removes members to match the configuration, and transfers leadership if another member is the preferred
    /// leader or this one is impaired.
    pub(crate) fn tick_dledger_member(&mut self, now: Millis, actions: &mut Vec<Action>) {
        let is_ready_for_take_over = self.is_ready_for_take_over();
        let Some(member) = &mut self.ha.log.raft_member else { return };
        member.set_ready_for_take_over(is_ready_for_take_over);
        let mut effects = Vec::new();
        self.ha.log.tick(log_extent(&self.context), &mut effects);
        self.apply_quorum_effects(now, std::mem::take(&mut effects), actions);
        self.ha.measure_standby_lags(&self.context);
        self.adopt_held_tables(now, actions);
        append_changed_offsets(&mut self.consumer_state, &mut self.ha, &self.context, now, actions);
        if let Some(config) = &self.context.config.dledger {
            let dropped = &self.context.config.peer_history.dropped;
            self.ha.log.reconcile(log_extent(&self.context), config, dropped, &mut effects);
        }
        self.apply_quorum_effects(now, effects, actions);
    }

    fn apply_quorum_effects(&mut self, now: Millis, effects: Vec<Effect>, actions: &mut Vec<Action>) {
        for effect in effects {
            match effect {
                Effect::Save { hard_state } => actions.push(Action::SaveRaftState { hard_state }),
                Effect::Send { to, message } => actions.push(Action::SendRaftMessage { to, message }),
                Effect::Probe { member } => actions.push(Action::ProbeMember { member }),
                Effect::Commit { end } => self.on_committed(end, actions),
                Effect::StepDown { term, has_led } => {
                    // Raft has already forgotten its transfer, but only a leaving leader takes a snapshot.
                    let is_handover = self.ha.term_state.is_frozen();
                    self.step_down_as_leader(now, (term, has_led), is_handover, actions);
                }
                Effect::Elected { term } => {
                    tracing::info!(broker = %self.context.label, member = self.ha.member_name().as_deref(), %term, "elected as leader");
                    actions.push(Action::FollowMember { term, leader: None, request_address: None });
                }
                Effect::Follow { term, leader } => {
                    let leader_name = leader.map(|leader| leader.to_string());
                    tracing::info!(broker = %self.context.label, member = self.ha.member_name().as_deref(), %term, leader = leader_name.as_deref(), "now a follower");
                    self.ha.links.leader_address = None;
                    actions.push(Action::FollowMember { term, leader, request_address: None });
                }
                Effect::AppendMarker { term, text } => actions.push(append_marker_action(&self.context, term, text)),
                Effect::BecameLeader { term } => self.become_master(now, term, actions),
                Effect::MembershipChanged { membership } => {
                    let names = |members: &BTreeSet<MemberId>| {
                        Vec::from_iter(members.iter().map(MemberId::to_string)).join(",")
                    };
                    let (voters, learners) = (names(&membership.voters), names(&membership.learners));
                    tracing::info!(broker = %self.context.label, voters, learners, "adopted a new version of the group's membership");
                }
                Effect::Fail { reason } => actions.push(Action::Fail { reason }),
            }
        }
    }

    /// Handles the result of appending the first record of a term.
    pub(crate) fn on_term_marker_appended(
        &mut self,
        now: Millis,
        term: Term,
        result: Result<Appended, Error>,
        actions: &mut Vec<Action>,
    ) {
        let result = result.map(|appended| appended.end).map_err(|error| error.to_string());
        let (log_extent, mut effects) = (log_extent(&self.context), Vec::new());
        self.ha.log.on_marker_appended(log_extent, term, result, &mut effects);
        self.apply_quorum_effects(now, effects, actions);
    }

    /// Notifies Raft that a follower has opened a new replication link. The follower may have lost data since its last
    /// link, so only what it reports on this link counts.
    pub(crate) fn report_link_opened_to_raft(
        &mut self,
        now: Millis,
        replica: FollowerIdentity,
        term: Option<Term>,
        actions: &mut Vec<Action>,
    ) {
        if let (Some(member), Some(term)) = (dledger_member_id(replica), term) {
            self.handle_raft_event(now, Event::FollowerLinkOpened { member, term }, actions);
        }
    }

    /// Records that this follower has connected to the leader of `term` and compared logs with it. `end` is where the
    /// leader's log ended at that time.
    pub(crate) fn on_log_compared(&mut self, now: Millis, term: Term, end: PhysicalOffset, actions: &mut Vec<Action>) {
        if let Some(replica) = &mut self.ha.controller_replica {
            replica.on_log_compared(term, end);
        }
        self.handle_raft_event(now, Event::LeaderLinkEstablished { term, end }, actions);
    }

    /// Tells Raft which offset a follower has acknowledged. `session` identifies the follower's replication link.
    pub(crate) fn on_follower_ack(&mut self, now: Millis, session: SessionId, actions: &mut Vec<Action>) {
        // Only the follower's newest link counts. Reports that still arrive on an older link may be outdated.
        let newest = self.ha.log.progress.newest_session_of_replica(session).filter(|(newest, _)| *newest == session);
        let Some((_, link)) = newest else { return };
        let (Some(member), Some(term)) = (dledger_member_id(link.replica), link.term) else { return };
        let event = Event::Matched { member, term, end: link.acknowledged };
        self.handle_raft_event(now, event, actions);
    }

    /// Notifies Raft that the whole local log matches that of the leader of `link_term`.
    pub(crate) fn report_log_match_to_raft(&mut self, now: Millis, link_term: Option<Term>, actions: &mut Vec<Action>) {
        let end = self.context.view.log_range().1;
        let (Some(member), Some(term)) = (&self.ha.log.raft_member, link_term) else { return };
        let event = Event::Matched { member: member.me(), term, end };
        self.handle_raft_event(now, event, actions);
    }

    /// Applies a change of `dLegerPeers`. The leader makes one membership change or returns the reason why it cannot.
    /// On other members this does nothing, because they take only the peers' addresses from that setting.
    pub(crate) fn change_voters(
        &mut self,
        now: Millis,
        config: Option<&Dledger>,
        actions: &mut Vec<Action>,
    ) -> Result<(), Error> {
        let (Some(member), Some(config)) = (&mut self.ha.log.raft_member, config) else { return Ok(()) };
        let forbidden_error = |reason: String| Error::ConfigForbidden { reason: format!("dLegerPeers: {reason}") };
        let Some(change) = member.request_members(config).map_err(forbidden_error)? else { return Ok(()) };
        tracing::info!(broker = %self.context.label, ?change, "changing the members of the group at an operator's request");
        self.handle_raft_event(now, Event::ChangeMembership { change }, actions);
        Ok(())
    }
}
