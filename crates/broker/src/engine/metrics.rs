//! Collects the broker-wide metrics from all features. `broker/handlers/metrics.rs` builds the rest of a snapshot.

use std::sync::Arc;

use mqcontainer_protocol::ids::Now;
use mqcontainer_protocol::sys_flag::perm;

use super::core::Core;
use crate::handlers::metrics::{first_cursor, incoming_of_other_topics, outgoing_of_other_pairs, producer_connections};
use crate::handlers::responses::send_stall;
use crate::tables::metrics::snapshot::{Snapshot, SnapshotChunk, SnapshotCursor, TOPIC_GROUP_SERIES_MAX};

impl Core {
    /// Returns why a send would be rejected or time out, or `None` if it would be acknowledged.
    pub(crate) fn send_refusal(&self) -> Option<&str> {
        let refusal = self.ha.send_refusal(&self.context, self.store_failure.as_deref());
        refusal.or(send_stall(&self.responses, &self.ha, &self.context))
    }

    /// Returns the broker-wide metrics, and a cursor for fetching the per-topic and per-group metrics in chunks.
    #[must_use]
    pub(crate) fn begin_metrics_snapshot(&mut self, now: Now) -> (Snapshot, SnapshotCursor) {
        let rates = self.stats.recent_rates(now.steady);
        let cursor = first_cursor(&self.metadata, &self.stats, &mut self.metrics_topic_revision);
        let store_failure = self.store_failure.as_deref();
        let mut transactions = self.transactions.counts();
        transactions.retain(|(topic, _)| topic.as_ref().is_none_or(|topic| self.metadata.topics.get(topic).is_some()));
        let limits = self.metadata.groups.limits().take(TOPIC_GROUP_SERIES_MAX);
        let send_refusal = self.send_refusal().map(str::to_owned);
        let snapshot = Snapshot {
            identity: self.context.identity.clone(),
            role: self.context.role,
            address: self.context.store_host(),
            taken_at: now.wall,
            started_at: self.context.started.wall,
            permission: i32::from(self.context.config.requests.permission),
            failure: self.store_failure.clone(),
            accepts_messages: send_refusal.is_none()
                && perm::is_writable(i32::from(self.context.config.requests.permission)),
            fulfills_role: self.ha.fulfills_role(&self.context, store_failure),
            send_refusal,
            disk: self.context.disk_state(),
            space_holder: self.context.view.space_holder(),
            aggregated_series_count: self.stats.aggregated_series_count(),
            topics: self.metadata.topics.len(),
            groups: self.metadata.groups.len(),
            incoming: incoming_of_other_topics(&self.metadata, &self.stats),
            outgoing: outgoing_of_other_pairs(&self.consumer_state.offsets, &self.stats).into_iter().collect(),
            transactions,
            producers: producer_connections(self.clients.producers.iter().map(|(_, members)| members)),
            consumers: Vec::new(),
            lags: Vec::new(),
            group_limits: limits.map(|(group, limit)| (Arc::clone(group), limit)).collect(),
            store: self.context.view.usage(),
            findings: self.context.view.reported_findings(),
            impairment: self.ha.impairment(&self.context),
            rival_replicas: self.ha.rivals.len(),
            archive: self.context.view.archive_status(),
            timers: self.context.view.timer_metrics(),
            timers_by_topic: Vec::new(),
            puts_failed: self.stats.put_failed,
            pulls_missed: self.stats.pulls_missed.total(),
            put_latency: self.stats.put_latency().clone(),
            creation_latency: self.metadata.creation_latency.histograms().collect(),
            held_pulls: self.consumer_state.pending_pulls.len() + self.pop.held_poll_count(),
            pop_metrics: self.pop.metrics(now.wall),
            durability_waiters: self.responses.waiters.len(),
            replicas_in_sync: self.ha.replicas_in_sync(&self.context),
            replicas_expected: self.ha.replicas_expected(&self.context),
            replica_lags: self.ha.replica_lags(&self.context),
            standbys: self.ha.standby_lags(&self.context),
            is_connected_to_master: self.context.is_slave().then_some(self.ha.links.leader_address.is_some()),
            is_acting_master: self.ha.group.is_acting_master(),
            raft: self.ha.raft_status(),
            config: Arc::clone(&self.context.config),
            rates,
            rate_history: self.stats.rate_history(),
        };
        (snapshot, cursor)
    }

    /// Returns the chunk at `cursor` and the cursor of the next chunk, which is `None` after the last chunk.
    #[must_use]
    pub(crate) fn next_chunk(&mut self, cursor: SnapshotCursor) -> (SnapshotChunk, Option<SnapshotCursor>) {
        self.chunk_collector().next_chunk(cursor)
    }
}
