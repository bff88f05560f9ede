//! A slave's view of its master: whether their logs have diverged, and whether the slave has caught up.
//! `broker/engine/ha/replication/slave.rs` has the rules for truncation.

use std::ops::Range;

use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::raft::Term;
use mqcontainer_quorum::ALL_VOTERS_REMEDY;
use mqcontainer_store::QuarantineKind;

use super::resync::{UNRELATED_LOG, describe_divergence};
use crate::basics::context::BrokerContext;
use crate::features::ha::HaState;
use crate::features::ha::replication::catch_up::{CatchUpStatus, UpstreamStatus};

/// The longest range of store times that a slave truncates on the assumption that its master lost power. With
/// ASYNC_FLUSH the master flushes every 10 s, and the kernel writes back pages that are 30 s old, so a power failure
/// should lose less than this.
pub(crate) const POWER_FAILURE_LOSS_MILLIS_MAX: i64 = 60_000;

/// The cause of divergence that a slave reports unless its master has announced a restore.
pub(crate) const TOO_MUCH_LOST: &str = "A power failure cannot explain that much";

/// The state of the local log that a replication decision depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LocalLog {
    /// The offset of the oldest byte. Only the decision on a truncation reads it.
    pub first: PhysicalOffset,
    /// The end offset. It includes an incomplete record if the append continues that record.
    pub end: PhysicalOffset,
    /// The offset up to which consumers may have read the log.
    pub confirmed: PhysicalOffset,
    /// The store times of the oldest and the newest message that the truncation would remove. `None` if there is no
    /// such message.
    pub truncated_time_range: Option<(Millis, Millis)>,
    /// The end of the leader's commit log at the time when the leader reported the max offsets of its queues (the
    /// "queue ends"). `None` unless that report is saved on disk.
    pub leader_end_at_queue_report: Option<PhysicalOffset>,
}

impl LocalLog {
    /// Classifies the data from `offset` to the end of the log.
    pub(crate) fn kind_of_data_at(&self, offset: PhysicalOffset) -> QuarantineKind {
        if offset < self.confirmed { QuarantineKind::Confirmed } else { QuarantineKind::Tail }
    }
}

impl HaState {
    /// Returns why replication has stopped, if the logs of master and slave have diverged.
    #[must_use]
    pub fn divergence_reason(&self) -> Option<&str> {
        self.links.divergence_reason.as_deref()
    }

    /// Describes a wait of this replica that only an operator can end, as a phrase that follows the broker's name.
    pub(crate) fn waits_for_operator(&self, context: &BrokerContext) -> Option<String> {
        if let Some(reason) = self.describe_lost_majority(context) {
            return Some(reason);
        }
        if self.dledger_member().is_some_and(|member| member.raft_status().needs_all_voters) {
            return Some(format!("has no leader: the running members may lack messages, so {ALL_VOTERS_REMEDY}"));
        }
        if let Some(reason) = self.describe_rejected_log(context) {
            return Some(reason);
        }
        if let Some(reason) = self.describe_removal().or_else(|| self.describe_unapplied_peers(context)) {
            return Some(reason);
        }
        let reason = self.divergence_reason().map(str::to_owned).or_else(|| context.view.copy_obstacle());
        reason.filter(|_| context.is_slave()).map(|reason| format!("does not replicate: {reason}"))
    }

    /// Marks the log as diverged, and logs the reason if it has changed. The broker keeps its data.
    pub(crate) fn mark_diverged(&mut self, context: &BrokerContext, reason: String) {
        if self.links.divergence_reason.as_ref() != Some(&reason) {
            tracing::warn!(broker = %context.label, "{reason}");
            self.links.divergence_reason = Some(reason);
        }
    }

    /// Marks the log as diverged, because the master was restored from a copy that lacks it from `from` on.
    pub(crate) fn on_master_restored(&mut self, context: &BrokerContext, from: PhysicalOffset) {
        let cause = "The master was restored from a copy";
        self.on_master_lacks(context, from..context.view.log_range().1, cause);
    }

    /// Marks the log as diverged, because it keeps a part that the master lacks.
    pub(crate) fn on_master_lacks(&mut self, context: &BrokerContext, missing: Range<PhysicalOffset>, cause: &str) {
        let Range { start, end } = missing;
        let finding =
            format!("the master lacks the commit log from {start} on, but this replica's continues to {end}. {cause}");
        self.mark_diverged(context, describe_divergence(context, &finding));
    }

    /// Handles a link's finding that the two logs have different histories. A starting master may find that too, when
    /// it tries to fetch from a slave. That slave reports it once the master leads.
    pub(crate) fn on_unrelated_log(&mut self, context: &BrokerContext, link_term: Option<Term>) {
        if context.is_slave() && self.is_following_in(link_term) {
            self.mark_diverged(context, describe_divergence(context, UNRELATED_LOG));
        }
    }

    /// Returns the last known state of the broker from which this one replicates.
    pub(crate) fn upstream_status(&self) -> UpstreamStatus {
        self.catch_up.upstream()
    }

    /// Records the result of polling the master.
    pub(crate) fn on_upstream_status(&mut self, status: UpstreamStatus) {
        self.catch_up.on_upstream_status(status, self.links.leader_address.is_some());
    }

    /// Returns whether this slave or follower has yet to copy the log or, in Controller mode, to join the SyncStateSet.
    pub(crate) fn is_catching_up(&self) -> bool {
        // A master may replicate to a slave that it does not allow to query its offset.
        let cannot_compare = self.catch_up.upstream() == UpstreamStatus::Unreachable && self.is_following();
        !(self.catch_up.has_caught_up() || cannot_compare)
            || self.controller_replica().is_some_and(|replica| !replica.status().is_ready())
    }

    /// Returns this replica's catch-up status, or `None` if the broker is not a slave.
    pub fn catch_up_status(&mut self, context: &BrokerContext) -> Option<CatchUpStatus> {
        let is_linked = self.links.leader_address.is_some();
        let local_end = match &self.log.raft_member {
            _ if !context.is_slave() => return None,
            None => context.durable_offset(),
            Some(member) => {
                let committed = member.raft().leader_committed();
                // Records from before the leader's election are committed only together with the first record of its
                // term. Until then, the leader's commit offset may be too low.
                let epoch = self.log.epoch_log.epochs().newest().filter(|epoch| epoch.number == member.term().0);
                let is_commit_known = epoch.is_some_and(|epoch| committed > epoch.start);
                let status = if is_commit_known { UpstreamStatus::EndsAt(committed) } else { UpstreamStatus::Unknown };
                self.catch_up.on_upstream_status(status, is_linked);
                member.raft().committed()
            }
        };
        let mut status = self.catch_up.update(local_end, is_linked, context.config.replication.max_gap_not_in_sync);
        // An operator who replaces one replica after another waits for this, and must not lose the archive.
        status.awaits_archive = status.has_caught_up && context.view.awaits_archive();
        status.has_caught_up &= !status.awaits_archive;
        Some(status)
    }
}
