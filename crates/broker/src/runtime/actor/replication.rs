//! Publishing of the broker's replication state to the container and to its links (replication connections to other
//! brokers).

use mqcontainer_protocol::body::resync::Standing;
use mqcontainer_replication::LinkEvent;
use tokio::sync::watch;

use super::ActorHost;
use crate::engine::core::Core;
use crate::engine::machine::Machine;
use crate::features::ha::upstream::MasterAddresses;

/// The maximum number of replication link events that the actor handles in one batch.
pub(super) const LINK_EVENTS_MAX: usize = 64;

/// Returns how much log data an event carries.
pub(super) fn received_bytes(event: &LinkEvent) -> usize {
    if let LinkEvent::Received { bytes, .. } = event { bytes.len() } else { 0 }
}

impl ActorHost {
    /// Tells the slave's replication tasks the addresses of the upstream (the broker from which they replicate). The
    /// container adds an in-process link if that broker runs in this process.
    pub(super) fn set_upstream(&self, upstream: MasterAddresses) {
        self.resources.replication.upstream.send_if_modified(|current| {
            let is_unchanged = current.address == upstream.address && current.ha_address == upstream.ha_address;
            if !is_unchanged {
                *current = upstream;
            }
            !is_unchanged
        });
    }

    /// Publishes this replica's catch-up status to the container if it has changed.
    pub(super) fn publish_catch_up_status(&mut self, core: &mut Core) {
        let catch_up_status = core.ha.catch_up_status(&core.context);
        if catch_up_status != self.published_catch_up_status {
            self.published_catch_up_status = catch_up_status;
            self.resources.status.catch_up.send_replace(catch_up_status);
        }
    }

    /// Publishes changes of the log state to the replication links. Also publishes whether this broker replicates,
    /// whether it has diverged, and whether it is the acting master. After the broker stops acting as master,
    /// that flag stays set until the deliveries of delayed messages that it began have finished.
    pub(super) fn publish_log_state(&mut self, machine: &Machine) {
        let publish_flag = |sender: &watch::Sender<bool>, value| {
            sender.send_if_modified(|current| std::mem::replace(current, value) != value)
        };
        publish_flag(&self.resources.status.is_following, machine.core.ha.is_following());
        let Core { ha, schedule, context, .. } = &machine.core;
        publish_flag(&self.resources.status.is_diverged, ha.standing(context) == Standing::Diverged);
        let is_acting_master = ha.group.is_acting_master()
            || *self.resources.status.is_acting_master.borrow() && !schedule.delays.is_idle();
        publish_flag(&self.resources.status.is_acting_master, is_acting_master);
        let refused_tables = &self.resources.status.refused_tables;
        if *refused_tables.borrow() != ha.refused_tables {
            refused_tables.send_replace(ha.refused_tables);
        }
        let state = machine.log_state();
        if state != self.published_log_state {
            self.published_log_state = state.clone();
            self.resources.replication.log_state.send_replace(state);
        }
    }
}
