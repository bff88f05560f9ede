//! The changes that an election causes in every feature, in both DLedger and Controller mode: becoming the master,
//! stepping down, and the commit of records. The handlers of the two modes decide when these happen.

use mqcontainer_config::Role;
use mqcontainer_protocol::ids::{BrokerId, Millis, PhysicalOffset};
use mqcontainer_protocol::raft::Term;

use super::core::Core;
use crate::basics::context::initial_role;
use crate::features::ha::term_state::Stage;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::scheduled::ScheduledMessages;
use crate::handlers::ha::acting_master::resume_delays;
use crate::handlers::ha::dledger::metadata::{discard_pending_changes, recreate_topics_from_queues};
use crate::handlers::pull::release_pulls;
use crate::handlers::responses::DurabilityAdvanced;
use crate::messages::action::Action;
use crate::tables::clients::Clients;
use crate::tables::offsets::TopicGroup;
use crate::tables::offsets::broadcast_resets::BroadcastResets;

impl Core {
    /// Makes this broker the master, with the metadata that the group has agreed on.
    pub(crate) fn become_master(&mut self, now: Millis, term: Term, actions: &mut Vec<Action>) {
        self.drop_term_state(actions);
        // Consumers send heartbeats to slaves too, but only the master hears of `group forget-topic`.
        let offsets = &self.consumer_state.offsets;
        self.clients.consumers.forget_unstarted_subscriptions(|group, topic| {
            offsets.contains(&TopicGroup { topic: topic.into(), group: group.clone() })
        });
        self.context.set_role(Role::SyncMaster, BrokerId::MASTER);
        tracing::info!(broker = %self.context.label, member = self.ha.member_name().as_deref(), %term, "now the leader of its group");
        if self.ha.dledger_member().is_some() {
            recreate_topics_from_queues(&mut self.metadata, &self.context, now);
            self.consumer_state.offsets.set_change_logging(true);
        }
        self.ha.term_state.promoted_at = Some(self.context.time.steady);
        self.advance_condition(actions);
        self.begin_loading_term_state();
        resume_delays(&mut self.schedule, &self.ha, &self.context);
        self.check_offsets_before_sends();
        actions.push(Action::PublishRegistration);
    }

    /// Gives up the leader role. Waiting requests fail, and uncommitted state is discarded so that it is not served.
    /// `has_led` is false if the member was elected but was still being promoted. `is_handover` marks a planned
    /// step-down, which is logged without a warning.
    pub(crate) fn step_down_as_leader(
        &mut self,
        now: Millis,
        (term, has_led): (Term, bool),
        is_handover: bool,
        actions: &mut Vec<Action>,
    ) {
        actions.push(Action::BecomeFollower);
        discard_pending_changes(&mut self.metadata, now);
        let error = self.ha.not_leader_error(&self.context);
        self.responder().fail_durability_waiters(&error, actions);
        if !has_led {
            return;
        }
        match self.ha.links.shutdown_deadline {
            Some(_) => {
                tracing::info!(broker = %self.context.label, member = self.ha.member_name().as_deref(), %term, "stepped down as leader because the broker is shutting down")
            }
            None if is_handover => {
                tracing::info!(broker = %self.context.label, member = self.ha.member_name().as_deref(), %term, "stepped down as leader to hand over to another replica")
            }
            None => {
                let reason = self.ha.dledger_member().map(|member| member.raft().step_down_reason(term));
                tracing::warn!(broker = %self.context.label, member = self.ha.member_name().as_deref(), %term, reason, "stepped down as leader")
            }
        }
        self.responder().release_watches(actions);
        release_pulls(&mut self.consumer_state, &self.context, actions);
        self.drop_term_state(actions);
        let (role, id) = initial_role(&self.context.config);
        self.context.set_role(role, self.ha.controller_replica().and_then(|replica| replica.id()).unwrap_or(id));
        actions.push(Action::PublishRegistration);
    }

    /// Drops the state that is valid for only one term, at a promotion and at a step-down. What the next master needs of
    /// it belongs in `term_snapshot.rs`.
    ///
    /// The patterns have no `..`, so that a new field does not compile until its lifetime has been chosen here.
    fn drop_term_state(&mut self, actions: &mut Vec<Action>) {
        self.note_takeover();
        let Core {
            context,
            clients,
            consumer_state,
            pop,
            schedule,
            lite,
            ha,
            // A step-down has already dropped the uncommitted changes and the responses that wait for the log.
            metadata: _,
            responses: _,
            // These check the role themselves when their work is due.
            transactions: _,
            retention_sweeps: _,
            deferred_queries: _,
            // These are local to the replica, and outlive the term.
            send: _,
            stats: _,
            turn_budget: _,
            metrics_topic_revision: _,
            config_version: _,
            store_failure: _,
            last_housekeeping: _,
        } = self;
        ha.term_state.stage = Stage::Inactive;
        let ConsumerState {
            offsets,
            recent_changes,
            added_queues,
            broadcast_resets,
            overshot_queues,
            // A step-down has released them, and a slave's pulls may keep waiting after its promotion.
            pending_pulls: _,
            // It follows the role itself, because a configured master and a restart need the same.
            group_filters: _,
            // These are local to the replica, and outlive the term.
            promoted: _,
            first_pulls: _,
            filters: _,
            throttles: _,
        } = consumer_state;
        offsets.drop_term_state();
        recent_changes.cancel_running_resets();
        added_queues.clear();
        overshot_queues.clear();
        *broadcast_resets = BroadcastResets::default();
        pop.stop_service(context, actions);
        // Lite topics drop the rest themselves when the broker starts or stops serving, as it also does as acting master.
        lite.snapshot_to_restore = None;
        // Clients stay connected to a slave.
        let Clients {
            locks,
            lock_votes,
            idle_groups,
            starts,
            start_surveys: _,
            producers: _,
            consumers: _,
            notifier: _,
            deferred_requests: _,
        } = clients;
        locks.clear();
        lock_votes.cancel_all();
        idle_groups.restart();
        starts.pending.clear();
        // The delivery of timers checks the role itself.
        let ScheduledMessages { delays, timers: _, topic: _, group: _ } = schedule;
        delays.rewind_to_durable();
    }

    /// Handles the commit of everything before `end`.
    pub(crate) fn on_committed(&mut self, end: PhysicalOffset, actions: &mut Vec<Action>) {
        actions.push(Action::Commit { end });
        self.responder().on_durability_advanced(DurabilityAdvanced::Committed(end), actions);
        // Report the committed offset as flushed: in DLedger and Controller mode, the delivery of a delayed message is
        // durable once it is committed.
        self.schedule.delays.on_flushed(end);
    }
}
