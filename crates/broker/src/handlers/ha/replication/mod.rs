//! Tracks the replication links and the progress of slaves, and decides what an append must wait for.
//!
//! This file serves all HA modes, so "leader" means a master or a DLedger leader, and "follower" means any broker that
//! replicates from it. A "session" is the leader's side of one follower's link.

pub(crate) mod admin;
mod restored_master;
pub(crate) mod resync;
pub mod slave;

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_config::FlushDiskType;
use mqcontainer_config::advice::Advice;
use mqcontainer_protocol::ha::Dialect;
use mqcontainer_protocol::ids::{BrokerId, Millis, PhysicalOffset};
use mqcontainer_replication::ack::{self, ReplicaCounts};
use mqcontainer_replication::progress::FollowerIdentity;
use mqcontainer_replication::sender::LogState;
use mqcontainer_store::{Store, StoreLimit};

use super::dledger::dledger_member_id;
use super::dledger::standby::is_standby;
use crate::basics::context::{BrokerContext, follower_id};
use crate::basics::durability::Durability;
use crate::basics::error::Error;
use crate::features::ha::HaState;
use crate::features::ha::dledger::Member;
use crate::features::ha::replication::QueueEndsEffect;
use crate::features::ha::replication::divergence::is_behind_retention;
use crate::messages::action::{Action, AfterCall};

impl HaState {
    /// Starts a new epoch at the log's `end`, now that the store has been promoted and accepts messages.
    pub(crate) fn on_started_leading(&mut self, context: &BrokerContext, end: PhysicalOffset) {
        if context.config.uses_elections() {
            // The replicas with the other log report the conflict from now on.
            self.links.divergence_reason = None;
        }
        if self.controller_replica().is_some() {
            return self.open_epoch(context, end);
        }
        if self.log.raft_member.is_some() {
            return self.log.on_promoted(end);
        }
        self.group.has_own_epoch = true;
        if let Some(pre_online) = &self.group.pre_online
            && !self.group.awaits_only_offsets
        {
            self.group.slaves.keep_only_compared(pre_online.compared_slaves());
        }
        self.group.slaves.complete_restore(end);
        self.log.epoch_log.begin_next_epoch(end);
        self.judge_early_reports(context, end);
    }

    /// Returns why this broker rejects sends, or `None` if it accepts them.
    pub(crate) fn send_refusal(&self, context: &BrokerContext, store_failure: Option<&str>) -> Option<&str> {
        let leads = self.log.raft_member.as_ref().map_or(!context.is_slave(), Member::has_leader_lease);
        if !leads {
            Some("it is not the master, or has lost the majority of its DLedger group")
        } else if self.group.is_pre_online() {
            Some("it is still catching up with its slaves")
        } else if let Some(reason) = self.slaves_ahead.refusal() {
            Some(reason)
        } else if self.is_fenced(context) {
            Some("it has no lease from the Controller, or is handing over its role")
        } else if store_failure.is_some() {
            Some("its store has failed")
        } else if self.condition.unsaved_lowering.is_some() {
            Some("it has yet to save corrected consumer offsets")
        } else if let Some(limit) = context.view.reached_limit() {
            Some(match limit {
                StoreLimit::MaxSize => "its store has reached limits.max_store_size",
                StoreLimit::Share => "unread messages have filled its share of the disk",
            })
        } else if !context.view.has_disk_space() {
            Some("its disk is full")
        } else if self.required_durability(context).is_err() || self.lacks_replicas_for_sends(context) {
            Some("too few replicas are in sync")
        } else {
            None
        }
    }

    /// Returns whether too few replicas could confirm a send. A leader's lease does not rule that out, because a member
    /// whose log has diverged still responds to heartbeats.
    fn lacks_replicas_for_sends(&self, context: &BrokerContext) -> bool {
        let (_, log_end) = context.view.log_range();
        let gap_max = context.config.replication.max_gap_not_in_sync;
        let available = 1 + self.progress_without_standbys(context).in_sync_count_without_learners(log_end, gap_max);
        let needed = self.replica_fields(context).replicas_needed.and_then(|needed| usize::try_from(needed).ok());
        needed.is_some_and(|needed| available < needed)
    }

    /// Returns whether this broker fulfills its role. A master or leader must accept messages, a DLedger follower must
    /// know its leader, and a slave must be able to serve reads.
    pub(crate) fn fulfills_role(&self, context: &BrokerContext, store_failure: Option<&str>) -> bool {
        let follows = match &self.log.raft_member {
            Some(member) => !member.is_leader() && member.raft().leader().is_some_and(|leader| leader != member.me()),
            None => {
                self.controller_replica().map_or(context.is_slave(), |replica| replica.is_following_in(replica.term()))
            }
        };
        follows && store_failure.is_none() || self.send_refusal(context, store_failure).is_none()
    }

    /// Records that this follower's link to its leader is established.
    pub(crate) fn on_leader_connected(
        &mut self,
        context: &BrokerContext,
        now: Millis,
        leader: String,
        dialect: Dialect,
    ) {
        // `Dialect::Ours` is mqcontainer's replication protocol. Unlike Java's, it carries epochs.
        let has_epochs = dialect == Dialect::Ours;
        self.repair.has_java_leader = !has_epochs;
        if !self.links.is_behind_retention {
            tracing::info!(broker = %context.label, leader, has_epochs, "replicating from the leader");
        }
        self.links.leader_address = Some(leader);
        // At this point, a Java master has not sent anything that shows whether the logs match.
        self.links.logs_match = has_epochs && !self.links.is_behind_retention;
        if self.links.logs_match {
            self.links.divergence_reason = None;
        }
        self.record_contact(now);
    }

    pub(crate) fn on_leader_disconnected(
        &mut self,
        context: &BrokerContext,
        leader: &str,
        reason: &str,
        leader_changed: bool,
    ) {
        // Reconnection is retried many times, so log above debug level only when an established link is lost.
        match self.links.leader_address.take() {
            Some(_) if leader_changed || self.links.shutdown_deadline.is_some() => {
                tracing::info!(broker = %context.label, leader, reason, "stopped replicating from the leader");
            }
            Some(_) if !self.links.is_behind_retention => {
                tracing::warn!(broker = %context.label, leader, reason, "lost the replication link to the leader")
            }
            _ => {
                tracing::debug!(broker = %context.label, leader, reason, "cannot replicate from the leader yet")
            }
        }
    }

    /// Handles the start of the master's log, as polled by a slave that makes no progress. A statically configured
    /// master closes the link of a slave that is behind retention without telling it why.
    pub(crate) fn on_master_log_start(&mut self, context: &BrokerContext, start: PhysicalOffset) {
        let is_static_slave = context.is_slave() && !context.config.uses_elections();
        if is_static_slave
            && self.links.divergence_reason.is_none()
            && is_behind_retention(context.view.log_range().1, start)
        {
            self.on_log_gap(context, start);
        }
    }

    /// Marks this slave as diverged, because the master has deleted the part of the log that the slave needs next.
    pub(crate) fn on_log_gap(&mut self, context: &BrokerContext, leader_start: PhysicalOffset) {
        self.links.is_behind_retention = true;
        let reason = format!(
            "diverged: the master's commit log starts at {leader_start}, after the end of this slave's, so replication \
             has stopped. To copy the master's log, run {}, or touch {} on this slave's host and restart it",
            Advice::resync(&context.identity.name, context.config.client_endpoint()),
            context.config.store.resync_marker().display()
        );
        self.mark_diverged(context, reason);
    }

    fn record_contact(&mut self, now: Millis) {
        self.links.last_contact = now;
        self.links.contact_count += 1;
    }

    /// Records that the leader has sent data or a heartbeat that continues from the end of the local log, which shows
    /// that the logs match.
    pub(crate) fn on_logs_match(&mut self, now: Millis) {
        self.links.logs_match = true;
        self.links.is_behind_retention = false;
        self.links.divergence_reason = None;
        self.record_contact(now);
    }

    /// Returns the number of followers that are in sync.
    pub(crate) fn replicas_in_sync(&self, context: &BrokerContext) -> usize {
        let (_, log_end) = context.view.log_range();
        self.progress_without_standbys(context).in_sync_count(log_end, context.config.replication.max_gap_not_in_sync)
    }

    /// Returns the expected followers and their acknowledged offsets. A disconnected follower stays listed with its
    /// last offset. The offset is `None` for a follower that has neither an open link nor an entry in
    /// `links.disconnected`. On a slave, the result is empty.
    fn followers(&self, context: &BrokerContext) -> BTreeMap<FollowerIdentity, Option<PhysicalOffset>> {
        if context.is_slave() {
            return BTreeMap::new();
        }
        let known: Vec<BrokerId> = match &self.log.raft_member {
            Some(member) => {
                let others = member.raft().membership().members().filter(|other| *other != member.me());
                others.map(follower_id).collect()
            }
            None => self.group.slaves.ids().collect(),
        };
        let mut followers: BTreeMap<_, _> = known.into_iter().map(|id| (FollowerIdentity::Broker(id), None)).collect();
        for (replica, end) in &self.links.disconnected {
            // A DLedger group knows its members, so one that was removed is no longer expected.
            if self.log.raft_member.is_none() || followers.contains_key(replica) {
                followers.insert(*replica, Some(*end));
            }
        }
        // While a follower reconnects, its old and new links may both be open. The highest offset that it acknowledged
        // counts.
        for (_, session) in self.log.progress.sessions() {
            let end = followers.entry(session.replica).or_default();
            *end = Some(session.acknowledged).max(*end);
        }
        followers.retain(|replica, _| !is_standby(context, *replica));
        followers
    }

    /// Returns how many bytes each follower is behind, keyed by its broker id, DLedger member number or host.
    pub(crate) fn replica_lags(&self, context: &BrokerContext) -> BTreeMap<String, i64> {
        let (log_start, end) = context.view.log_range();
        let name = |replica: FollowerIdentity| match (&self.log.raft_member, dledger_member_id(replica)) {
            // DLedger members are identified by their member numbers, as in the configuration.
            (Some(_), Some(member)) => member.0.to_string(),
            _ => replica.name(),
        };
        let lag = |(replica, acknowledged): (_, Option<PhysicalOffset>)| {
            (name(replica), (end - acknowledged.unwrap_or(log_start)).max(0))
        };
        self.followers(context).into_iter().map(lag).collect()
    }

    /// Returns the expected number of followers: the configured number, or the number of known followers if that is
    /// higher.
    pub(crate) fn replicas_expected(&self, context: &BrokerContext) -> usize {
        // `totalReplicas` includes the master, and does not apply to a DLedger group.
        let configured = context.config.replication.total as usize;
        let configured = if self.log.raft_member.is_some() { 0 } else { configured.saturating_sub(1) };
        // Only the Controller knows the replicas that died before this master was elected, and those that an operator
        // has removed.
        let known = match self.controller_replica().and_then(|replica| replica.replica_count()) {
            Some(count) if !context.is_slave() => count.saturating_sub(1),
            _ => self.followers(context).len(),
        };
        known.max(configured)
    }

    /// Returns whether this broker is currently replicating from another one.
    #[must_use]
    pub fn is_following(&self) -> bool {
        self.links.leader_address.is_some()
    }

    /// Returns whether this broker replicates from another one whose log is known to match its own.
    pub(crate) fn follows_matching_log(&self) -> bool {
        self.is_following() && self.links.logs_match && self.links.divergence_reason.is_none()
    }

    /// Returns whether data of this epoch may be appended. The leader must have announced the epoch first, so that the
    /// epoch is saved on disk before its data.
    #[must_use]
    pub(crate) fn knows_epoch(&self, number: i32) -> bool {
        self.log.epoch_log.accepts_epoch(number)
    }

    /// Returns the state of the log that replication links need. `rejected_writes` is the number of appends and
    /// truncations that a leader requested and the store rejected.
    #[must_use]
    pub fn log_state(&self, context: &BrokerContext, store: &Store, rejected_writes: u64) -> LogState {
        let end = store.written();
        let durable = match context.flush_disk_type() {
            FlushDiskType::Sync => store.flushed(),
            FlushDiskType::Async => end,
        };
        LogState {
            generation: self.generation,
            min_offset: context.view.log_range().0,
            end,
            acknowledgeable_end: durable,
            segment_bytes: context.view.segment_bytes(),
            epochs: Arc::clone(self.log.epoch_log.epochs()),
            epochs_saved: self.log.epoch_log.is_saved(),
            restored_end: self.group.slaves.restored_end(),
            rejected_writes,
            leader_contact_count: self
                .links
                .leader_address
                .as_ref()
                .filter(|_| self.links.logs_match)
                .map(|_| self.links.contact_count),
            accepts_followers: self.accepts_followers(context),
            term: self
                .log
                .raft_member
                .as_ref()
                .map(Member::term)
                .or(self.controller_replica().map(|replica| replica.term())),
            controller_mode: self.controller_replica().map(|replica| replica.replication_state()),
        }
    }

    /// Returns the durability that a message must reach before it is acknowledged. Only the broker's settings
    /// decide that: unlike in Java, the message's `WAIT` property cannot lower it.
    ///
    /// # Errors
    /// Fails if the message must be rejected because too few replicas are in sync.
    pub(crate) fn required_durability(&self, context: &BrokerContext) -> Result<Durability, Error> {
        if self.log.raft_member.is_some() {
            return Ok(Durability { commit: true, ..Durability::default() });
        }
        let options = &context.config.replication;
        let replica_counts = context.config.group.acting_master.then(|| ReplicaCounts {
            alive: self.alive_member_count(context),
            in_sync: self.log.progress.in_sync_count(context.view.log_range().1, options.max_gap_not_in_sync),
        });
        let required_acks = match self.controller_replica() {
            Some(replica) => replica.required_slave_acks(options.in_sync as usize)?,
            None => ack::required_slave_acks(context.role, options, replica_counts)?,
        };
        Ok(Durability { flush: context.waits_for_flush(), replicas: required_acks, ..Durability::default() })
    }

    /// Checks whether the handshake of a slave that is not replicating yet shows that its log has diverged from this
    /// master's. `end` is the offset from which the slave asks to replicate.
    pub(crate) fn check_handshake_for_divergence(
        &mut self,
        context: &BrokerContext,
        slave: BrokerId,
        end: PhysicalOffset,
    ) {
        if context.is_slave() || self.group.is_pre_online() || self.controller_replica().is_some() {
            return;
        }
        let (log_start, log_end) = context.view.log_range();
        if is_behind_retention(end, log_start) {
            self.divergence.on_slave_behind_retention(slave);
        } else {
            self.divergence.on_handshake(&context.identity.name, slave, log_end);
        }
        self.update_divergence(context);
    }

    /// Records that a slave has started to replicate from this master.
    pub(crate) fn on_follower_connected(&mut self, context: &BrokerContext, replica: FollowerIdentity) {
        if !context.is_slave() && !context.config.uses_elections() {
            if let FollowerIdentity::Broker(slave) = replica {
                self.group.slaves.add(slave);
                self.slaves_ahead.remove(slave);
            }
            self.divergence.on_slave_replicating(replica);
            self.update_divergence(context);
        }
    }

    /// Sets `divergence_reason` to the reason why this master is not ready: a slave is ahead or has diverged.
    /// Clears the field otherwise.
    fn update_divergence(&mut self, context: &BrokerContext) {
        let refusal = self.slaves_ahead.refusal().map(|reason| format!("diverged: {reason}"));
        self.group.slaves.set_has_slave_ahead(refusal.is_some());
        match refusal.or_else(|| self.divergence.divergence_reason()) {
            Some(reason) => self.mark_diverged(context, reason),
            None => self.links.divergence_reason = None,
        }
    }
}

impl From<QueueEndsEffect> for Action {
    fn from(effect: QueueEndsEffect) -> Action {
        match effect {
            QueueEndsEffect::Query(command) => Action::CallUpstream { command, then: AfterCall::QueueEnds },
            QueueEndsEffect::Adopt(ends) => Action::AdoptQueueEnds { ends },
            QueueEndsEffect::Clear => Action::ClearQueueEnds,
        }
    }
}
