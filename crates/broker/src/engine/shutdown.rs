//! The steps in which the actor stops a broker's features, and the conditions that it waits for between them.

use mqcontainer_env::Computation;
use mqcontainer_protocol::ids::{Millis, Now};
use mqcontainer_replication::progress::FollowerIdentity;

use super::core::Core;
use crate::handlers::ha::dledger::shutdown;
use crate::handlers::metadata::save;
use crate::handlers::pull::release_pulls;
use crate::messages::action::Action;
use crate::tables::metadata::persistence::MetadataFile;

impl Core {
    /// Returns whether changes of topics or groups, or a master's offset resets, have yet to reach the disk.
    #[must_use]
    pub fn is_persisting_tables(&self) -> bool {
        save::is_persisting_tables(self.table_status(), &self.responses.metadata_writes, &self.context)
    }

    /// Begins to pass this broker's work on before a shutdown. In Controller mode, a master hands over its role. A
    /// configured master makes its slaves fetch its latest offsets, because one of them may be the next master. The
    /// broker keeps serving requests meanwhile.
    pub(crate) fn begin_handover(&mut self, now: Now) {
        self.begin_controller_mode_shutdown(now);
        self.ha.links.has_announced_stop = !self.context.config.uses_elections() && !self.context.is_slave();
    }

    /// Returns whether the work that [`Core::begin_handover`] has begun is done.
    #[must_use]
    pub(crate) fn is_handover_complete(&self) -> bool {
        if let Some(replica) = self.ha.controller_replica() {
            return replica.is_ready_to_stop();
        }
        let revisions = self.revisions();
        let lacks_tables = |replica| match replica {
            FollowerIdentity::Broker(id) => {
                self.responses.slave_sync.is_behind(self.context.time.steady, id, revisions)
            }
            FollowerIdentity::Learner(_) | FollowerIdentity::Host(_) => false,
        };
        !self.ha.links.has_announced_stop
            || !self.schedule.delays.has_unflushed_deliveries()
                && !self.ha.log.progress.sessions().any(|(_, link)| lacks_tables(link.replica))
    }

    /// The delay offsets that slaves fetch cover only flushed deliveries, so an acting master would repeat the others.
    pub(super) fn flush_delayed_before_stop(&self, actions: &mut Vec<Action>) {
        if self.ha.links.has_announced_stop && self.schedule.delays.has_unflushed_deliveries() {
            actions.push(Action::FlushLog);
        }
    }

    /// Starts the shutdown timeouts. The broker receives no new requests from now on.
    pub(crate) fn begin_ha_shutdown(&mut self, now: Now) {
        self.set_time(now);
        shutdown::begin_shutdown(&mut self.ha, &self.context);
    }

    /// Returns whether a broker that is shutting down may stop now.
    #[must_use]
    pub(crate) fn may_stop(&self) -> bool {
        shutdown::may_stop(&self.consumer_state.offsets, &self.ha, &self.context)
    }

    pub(super) fn on_stopping(&mut self, now: Millis, actions: &mut Vec<Action>) {
        // Raft has no event for a shutdown. A disk failure has the desired effect: a leader gives up its role.
        self.handle_raft_event(
            now,
            mqcontainer_raft::Event::DiskFailed { reason: "the broker stops".to_owned() },
            actions,
        );
        self.stop_controller_replica(actions);
        self.pop.begin_shutdown(&self.context, actions);
        self.responder().release_watches(actions);
        release_pulls(&mut self.consumer_state, &self.context, actions);
        self.release_long_polls(actions);
    }

    pub(super) fn release_long_polls(&mut self, actions: &mut Vec<Action>) {
        self.pop.cancel_polls(&self.context, actions);
        // `None` stands for all connections.
        self.lite_handler().on_connection_closed(None, actions);
        release_pulls(&mut self.consumer_state, &self.context, actions);
    }

    /// Returns the final content of the metadata files, to be written after all earlier writes have finished.
    pub(crate) fn files_for_shutdown(&mut self) -> Vec<(MetadataFile, Computation<Vec<u8>>)> {
        let mut files = self.metadata_files().files_for_shutdown();
        let order_info = self.pop.export_order_info(self.context.time.wall);
        files.extend(order_info.map(|content| (MetadataFile::OrderInfo, Computation::ready(content))));
        files
    }
}
