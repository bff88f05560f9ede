//! What links and the container are told of this broker's log.

use tokio::sync::watch;

use super::ActorHost;
use crate::broker::engine::core::Core;
use crate::broker::engine::machine::Machine;
use crate::broker::ha::upstream::Upstream;

/// Frames and reports taken out of the mailbox at a time.
pub(super) const INCOMING_MAX: usize = 64;

impl ActorHost {
    /// Another place to follow: the slave's tasks see it at once. The container adds the local link when it is a broker of this process.
    pub(super) fn follow_leader(&self, upstream: Upstream) {
        self.resources.upstream.send_if_modified(|current| {
            let is_unchanged = current.address == upstream.address && current.ha_address == upstream.ha_address;
            if !is_unchanged {
                *current = upstream;
            }
            !is_unchanged
        });
    }

    /// Tells the container how far this copy is; nobody waits for that.
    pub(super) fn publish_replication_status(&mut self, core: &mut Core) {
        let replication_status = core.ha.catch_up_status(&core.turn);
        if replication_status != self.replication_status {
            self.replication_status = replication_status;
            self.resources.replication_status.send_replace(replication_status);
        }
    }

    /// Tells links how far the log is, when that has changed, and the container whether there is one to its leader.
    pub(super) fn publish_log_state(&mut self, machine: &Machine) {
        let publish_flag =
            |to: &watch::Sender<bool>, value| to.send_if_modified(|current| std::mem::replace(current, value) != value);
        publish_flag(&self.resources.is_following, machine.core.ha.is_following());
        let Core { ha: leadership, schedule, .. } = &machine.core;
        let is_acting_master =
            leadership.group.is_acting() || *self.resources.is_acting_master.borrow() && !schedule.delays.is_idle();
        publish_flag(&self.resources.is_acting_master, is_acting_master);
        let state = machine.log_state();
        if state != self.published {
            self.published = state.clone();
            self.resources.log.send_replace(state);
        }
    }
}
