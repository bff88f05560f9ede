//! The slave side of metadata sync: adopts the tables fetched from the master.

use crate::broker::engine::action::Action;
use crate::broker::engine::core::Core;
use crate::broker::ha::HaState;
use crate::broker::metadata::Metadata;
use crate::broker::metadata::snapshot::Differences;
use crate::broker::metadata::table::Table as _;
use crate::env::Computation;
use crate::protocol::body::group::SubscriptionGroupTable;
use crate::protocol::body::topic::TopicConfigTable;
use crate::protocol::ids::Millis;

use crate::broker::ha::slave_sync::FetchedTable;
use crate::broker::metadata::persistence::MetadataFile;

impl Core {
    /// Adopts a table fetched from the master. Does nothing if this broker has become a master in the meantime. For a
    /// topic or group table, `differences` holds its differences from the local table, if they were computed in
    /// advance.
    pub(in crate::broker) fn adopt_table(
        &mut self,
        now: Millis,
        fetched: FetchedTable,
        differences: Option<Differences>,
        actions: &mut Vec<Action>,
    ) {
        if !self.context.is_slave() {
            return;
        }
        match fetched {
            FetchedTable::Topics(table) => {
                self.adopt_topics(now, &table, differences, actions);
                run_or_offload_drop(Computation::new(table.topic_config_table.len(), move || drop(table)), actions);
            }
            FetchedTable::Groups(table) => {
                self.adopt_groups(&table, differences);
                run_or_offload_drop(
                    Computation::new(table.subscription_group_table.len(), move || drop(table)),
                    actions,
                );
            }
            FetchedTable::RequestModes(table) => {
                run_or_offload_drop(self.consumer_state.request_modes.adopt(table), actions)
            }
            // The consumer and delay offsets of a slave that acts as master are ahead of the master's. The master
            // fetches them when it returns, before it goes online.
            FetchedTable::ConsumerOffsets(_) | FetchedTable::DelayOffsets(_) if self.ha.group.is_acting_master() => {}
            FetchedTable::ConsumerOffsets(offsets) => {
                // If the master has reset an offset (a "rewind") since the last sync, save the offsets at once.
                // Otherwise a crash would restore the higher offsets from the old file, and consumers would skip
                // messages if this broker then became the master.
                if self.consumer_state.offsets.is_missing_rewinds_from(&offsets) {
                    self.responses.metadata_writes.make_offsets_due(self.context.time.steady, &self.context.config);
                }
                run_or_offload_drop(self.consumer_state.offsets.sync_from_master(*offsets), actions);
            }
            // This broker is still delivering delayed messages itself, so it keeps its own delay offsets.
            FetchedTable::DelayOffsets(_) if !self.schedule.delays.is_idle() => {}
            FetchedTable::DelayOffsets(content) => {
                if let Err(error) = self.schedule.delays.adopt_offsets(&content) {
                    tracing::warn!(broker = %self.context.identity, %error, "cannot parse the master's delay offsets; keeping the local ones");
                }
            }
        }
    }

    fn adopt_topics(
        &mut self,
        now: Millis,
        table: &TopicConfigTable,
        differences: Option<Differences>,
        actions: &mut Vec<Action>,
    ) {
        // A table's state version is a commit log offset in DLedger mode, and the master epoch in Controller mode.
        let state_version = table.data_version.state_version;
        // In DLedger mode, a table is discarded if it is older than the local one, or if this member is not a follower.
        if !self.ha.may_adopt_table(state_version, self.metadata.topics.committed_position()) {
            return;
        }
        let keeps_messages = master_may_have_missed_topics(&self.metadata, &self.ha, state_version);
        let removed = self.metadata.topics.adopt_from_master(table, differences);
        // In DLedger mode, a deleted topic's queues are removed when its tombstone is dispatched, not here.
        if self.ha.dledger_member().is_some() {
            return self.metadata.uncommitted.record_copied_from_leader(MetadataFile::Topics);
        }
        for topic in removed {
            // In Controller mode, the master may lack a topic because it was elected before it learned of that topic.
            // The master's commit log then still has the topic's messages, so this slave keeps them as well and removes
            // only the topic's metadata.
            if keeps_messages {
                tracing::info!(broker = %self.context.identity, %topic, "removed a topic that the master does not have; its messages are kept");
                self.clear_topic_state(&topic, None, actions);
            } else {
                tracing::info!(broker = %self.context.identity, %topic, "topic deleted, as on the master");
                self.purge_topic(now, topic, actions);
            }
        }
    }

    fn adopt_groups(&mut self, table: &SubscriptionGroupTable, differences: Option<Differences>) {
        if !self.ha.may_adopt_table(table.data_version.state_version, self.metadata.groups.committed_position()) {
            return;
        }
        self.metadata.uncommitted.record_copied_from_leader(MetadataFile::Groups);
        for group in self.metadata.groups.adopt_from_master(table, differences) {
            tracing::info!(broker = %self.context.identity, %group, "group deleted, as on the master");
            self.clients.consumers.remove_offline_group(&group);
            self.stats.remove_group(&group);
        }
    }
}

/// Runs a computation that frees a table's memory: at once if the table is small, and otherwise on the compute pool, so
/// that freeing many entries does not stall the broker's actor.
fn run_or_offload_drop(drop_table: Computation<()>, actions: &mut Vec<Action>) {
    match drop_table.is_short() {
        true => drop_table.run(),
        false => actions.push(Action::DropOnComputePool(drop_table)),
    }
}

/// Returns whether, in Controller mode, the master of `epoch` may lack a topic because it never learned of the topic,
/// rather than because the topic was deleted. A deletion is certain only if the master is an mqcontainer broker and the
/// local table was copied from that master in this same epoch, which proves that the master once had the topic.
fn master_may_have_missed_topics(metadata: &Metadata, ha: &HaState, epoch: i64) -> bool {
    let is_new_epoch = epoch != metadata.topics.version().state_version;
    ha.controller_replica().is_some_and(|replica| is_new_epoch || replica.replication_state().master_is_java)
}
