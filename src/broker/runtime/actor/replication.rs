//! What links and the container are told of this broker's log.

use tokio::sync::watch;

use super::Shell;
use crate::broker::engine::core::Core;
use crate::broker::engine::machine::Machine;
use crate::broker::ha::upstream::Upstream;

/// Frames and reports taken out of the mailbox at a time.
pub(super) const INCOMING_MAX: usize = 64;

impl Shell {
    /// Another place to follow: the slave's tasks see it at once. The container adds the local link when it is a broker of this process.
    pub(super) fn follow_leader(&self, upstream: Upstream) {
        self.parts.upstream.send_if_modified(|known| {
            let is_known = known.address == upstream.address && known.ha_address == upstream.ha_address;
            if !is_known {
                *known = upstream;
            }
            !is_known
        });
    }

    /// Tells the container how far this copy is; nobody waits for that.
    pub(super) fn tell_copying(&mut self, core: &mut Core) {
        let copying = core.leadership.copying(&core.turn);
        if copying != self.copying {
            self.copying = copying;
            self.parts.copying.send_replace(copying);
        }
    }

    /// Tells links how far the log is, when that has changed, and the container whether there is one to its leader.
    pub(super) fn publish(&mut self, machine: &Machine) {
        let tell = |to: &watch::Sender<bool>, is| to.send_if_modified(|known| std::mem::replace(known, is) != is);
        tell(&self.parts.follows, machine.core.leadership.follows());
        let Core { leadership, schedule, .. } = &machine.core;
        let acts = leadership.part.is_acting() || *self.parts.acts.borrow() && !schedule.delays.is_idle();
        tell(&self.parts.acts, acts);
        let state = machine.log_state();
        if state != self.published {
            self.published = state.clone();
            self.parts.log.send_replace(state);
        }
    }
}
