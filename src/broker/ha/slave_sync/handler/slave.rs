//! A master's table becomes the slave's.

use crate::broker::engine::action::Action;
use crate::broker::engine::core::Core;
use crate::broker::ha::Leadership;
use crate::broker::metadata::Catalogue;
use crate::broker::metadata::table::Table as _;
use crate::protocol::ids::Millis;

use crate::broker::ha::slave_sync::Fetched;
use crate::broker::metadata::persistence::ConfigFile;

impl Core {
    /// Takes a table of the master over. Nothing happens when this broker has become a master meanwhile.
    pub(in crate::broker) fn adopt_table(&mut self, now: Millis, fetched: Fetched, actions: &mut Vec<Action>) {
        if !self.turn.is_slave() {
            return;
        }
        match fetched {
            Fetched::Topics(table)
                if !self
                    .ha
                    .may_adopt_table(table.data_version.state_version, self.metadata.topics.committed_position()) => {}
            Fetched::Groups(table)
                if !self
                    .ha
                    .may_adopt_table(table.data_version.state_version, self.metadata.groups.committed_position()) => {}
            // Its queues go where the log says so.
            Fetched::Topics(table) if self.ha.log.member.is_some() => {
                self.metadata.topics.adopt_from_master(table);
                self.metadata.uncommitted.copied(ConfigFile::Topics);
            }
            // A master may have been elected before it heard of a topic; it has the messages, and so they stay here too.
            Fetched::Topics(table)
                if master_may_have_missed_topics(&self.metadata, &self.ha, table.data_version.state_version) =>
            {
                for topic in self.metadata.topics.adopt_from_master(table) {
                    tracing::info!(broker = %self.turn.identity, %topic, "the master has no such topic; its messages stay");
                    self.clear_topic_state(&topic, actions);
                }
            }
            Fetched::Topics(table) => {
                for topic in self.metadata.topics.adopt_from_master(table) {
                    tracing::info!(broker = %self.turn.identity, %topic, "topic deleted, as on the master");
                    self.purge_topic(now, topic, actions);
                }
            }
            Fetched::Groups(table) => {
                self.metadata.uncommitted.copied(ConfigFile::Groups);
                for group in self.metadata.groups.adopt_from_master(table) {
                    tracing::info!(broker = %self.turn.identity, %group, "group deleted, as on the master");
                    self.clients.consumers.remove_offline_group(&group);
                    self.stats.remove_group(&group);
                }
            }
            Fetched::RequestModes(table) => self.consumption.request_modes.adopt(table),
            // What consumers and delay levels have done here is further than what the master knows; it takes that over when it joins.
            Fetched::ConsumerOffsets(_) | Fetched::DelayOffsets(_) if self.ha.group.is_acting() => {}
            Fetched::ConsumerOffsets(offsets) => {
                // After a crash, the higher offsets of the old file would make this broker skip messages as a master.
                if self.consumption.offsets.lacks_rewinds_of(&offsets) {
                    self.responses.files.save_offsets_now(self.turn.time.steady, &self.turn.config);
                }
                self.consumption.offsets.sync_from_master(*offsets);
            }
            Fetched::DelayOffsets(_) if !self.schedule.delays.is_idle() => {}
            Fetched::DelayOffsets(content) => {
                if let Err(error) = self.schedule.delays.adopt_offsets(&content) {
                    tracing::warn!(broker = %self.turn.identity, %error, "delay offsets of the master cannot be read");
                }
            }
        }
    }
}

/// Whether a topic that the master of this epoch lacks may be unknown to it rather than deleted. One of ours has deleted what it has listed before.
fn master_may_have_missed_topics(catalogue: &Catalogue, leadership: &Leadership, epoch: i64) -> bool {
    let is_new = epoch != catalogue.topics.version().state_version;
    leadership.replica().is_some_and(|replica| is_new || replica.replication_state().master_is_java)
}
