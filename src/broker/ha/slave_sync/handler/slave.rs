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
    pub(in crate::broker) fn adopt(&mut self, now: Millis, fetched: Fetched, actions: &mut Vec<Action>) {
        if !self.turn.is_slave() {
            return;
        }
        match fetched {
            Fetched::Topics(table)
                if !self.leadership.may_adopt(table.data_version.state_version, self.catalogue.topics.position()) => {}
            Fetched::Groups(table)
                if !self.leadership.may_adopt(table.data_version.state_version, self.catalogue.groups.position()) => {}
            // Its queues go where the log says so.
            Fetched::Topics(table) if self.leadership.log.member.is_some() => {
                self.catalogue.topics.adopt(table);
                self.catalogue.tables.copied(ConfigFile::Topics);
            }
            // A master may have been elected before it heard of a topic; it has the messages, and so they stay here too.
            Fetched::Topics(table)
                if may_never_have_known(&self.catalogue, &self.leadership, table.data_version.state_version) =>
            {
                for topic in self.catalogue.topics.adopt(table) {
                    tracing::info!(broker = %self.turn.identity, %topic, "the master has no such topic; its messages stay");
                    self.forget_settings(&topic, actions);
                }
            }
            Fetched::Topics(table) => {
                for topic in self.catalogue.topics.adopt(table) {
                    tracing::info!(broker = %self.turn.identity, %topic, "topic deleted, as on the master");
                    self.forget_topic(now, topic, actions);
                }
            }
            Fetched::Groups(table) => {
                self.catalogue.tables.copied(ConfigFile::Groups);
                for group in self.catalogue.groups.adopt(table) {
                    tracing::info!(broker = %self.turn.identity, %group, "group deleted, as on the master");
                    self.clients.consumers.forget(&group);
                    self.stats.remove_group(&group);
                }
            }
            Fetched::RequestModes(table) => self.consumption.modes.adopt(table),
            // What consumers and delay levels have done here is further than what the master knows; it takes that over when it joins.
            Fetched::ConsumerOffsets(_) | Fetched::DelayOffsets(_) if self.leadership.part.is_acting() => {}
            Fetched::ConsumerOffsets(offsets) => {
                // After a crash, the higher offsets of the old file would make this broker skip messages as a master.
                if self.consumption.offsets.lacks_rewinds_of(&offsets) {
                    self.answers.files.save_offsets_now(self.turn.time.steady, &self.turn.config);
                }
                self.consumption.offsets.adopt(*offsets);
            }
            Fetched::DelayOffsets(_) if !self.schedule.delays.is_idle() => {}
            Fetched::DelayOffsets(content) => {
                if let Err(error) = self.schedule.delays.adopt(&content) {
                    tracing::warn!(broker = %self.turn.identity, %error, "delay offsets of the master cannot be read");
                }
            }
        }
    }
}

/// Whether a topic that the master of this epoch lacks may be unknown to it rather than deleted. One of ours has deleted what it has listed before.
fn may_never_have_known(catalogue: &Catalogue, leadership: &Leadership, epoch: i64) -> bool {
    let is_new = epoch != catalogue.topics.version().state_version;
    leadership.replica().is_some_and(|replica| is_new || replica.for_links().master_is_java)
}
