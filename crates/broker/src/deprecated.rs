//! Former names that a release offered. They keep compiling, and nothing in this crate uses them. This crate is not part
//! of the supported library, so do not add names here.

use std::sync::Arc;

use mqcontainer_env::Env;
use mqcontainer_raft::{MemberId, Message};

use super::{CatchUpStatus, Handle, ReplicaStatus, Snapshot};
use crate::tables::metrics::stages::StageMetrics;

pub use super::{
    basics::{change_counter as changes, context as turn, error, scan},
    engine::{core, ha::replication::slave as copying, machine},
    features::ha::{
        self, self as leadership, acting_master::escape, controller_mode as controlled, dledger as raft,
        member_group as group, replication::links as replicas,
    },
    features::{pull::consumer_state as consumption, responses as answers, scheduled as schedule, send::unique_ids},
    messages::{action, event},
    runtime::handle,
    tables::metrics::{self, snapshot, stages, stats},
    tables::{metadata, metadata as catalogue},
};

impl Handle {
    /// Former name of [`Self::metrics`].
    #[deprecated(note = "renamed to `metrics`")]
    pub async fn figures(&self, env: &Env) -> Option<Arc<Snapshot>> {
        self.metrics(env).await
    }

    /// Former name of [`Self::deliver_raft_message`].
    #[deprecated(note = "renamed to `deliver_raft_message`")]
    pub fn deliver(&self, from: MemberId, message: Message) {
        self.deliver_raft_message(from, message);
    }

    /// Former name of [`Self::report_member_exit`].
    #[deprecated(note = "renamed to `report_member_exit`")]
    pub fn gone(&self, member: MemberId) {
        self.report_member_exit(member);
    }

    /// Former name of [`Self::controller_mode_status`].
    #[deprecated(note = "renamed to `controller_mode_status`")]
    #[must_use]
    pub fn replica(&self) -> Option<ReplicaStatus> {
        self.controller_mode_status()
    }

    /// Former name of [`Self::replication_status`].
    #[deprecated(note = "renamed to `replication_status`")]
    #[must_use]
    pub fn copying(&self) -> Option<CatchUpStatus> {
        self.replication_status()
    }

    /// Former name of [`Self::stage_metrics`].
    #[deprecated(note = "renamed to `stage_metrics`")]
    #[must_use]
    pub fn stages(&self) -> &StageMetrics {
        self.stage_metrics()
    }

    /// Former name of [`Self::queued_requests`].
    #[deprecated(note = "renamed to `queued_requests`")]
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.queued_requests()
    }

    /// Former name of [`Self::rejected_requests`].
    #[deprecated(note = "renamed to `rejected_requests`")]
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.rejected_requests()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(deprecated, reason = "the former names stay reachable")]
    fn former_method_names_keep_their_signatures() {
        let _: fn(&Handle, MemberId, Message) = Handle::deliver;
        let _: fn(&Handle, MemberId) = Handle::gone;
        let _: fn(&Handle) -> Option<ReplicaStatus> = Handle::replica;
        let _: fn(&Handle) -> Option<CatchUpStatus> = Handle::copying;
        let _: fn(&Handle) -> &StageMetrics = Handle::stages;
        let _: fn(&Handle) -> usize = Handle::waiting;
        let _: fn(&Handle) -> u64 = Handle::refused;
    }
}
