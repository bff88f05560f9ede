//! Which inputs a leader may leave queued, to save the wake-ups for responses that change nothing.
//!
//! To Raft, a queued input is one that the network has delayed, so safety does not depend on these rules. The caller
//! must handle the queued inputs before it next ticks or checks the lease. The lease counts from the sending of a
//! heartbeat, so it is then the same as if each response had been handled at once.

use mqcontainer_protocol::ids::PhysicalOffset;

use super::Raft;
use super::core::State;

/// A follower that lacks more than this is catching up. Its link would stall if its reports filled their queue.
const DEFERRED_LAG_BYTES_MAX: i64 = 64 << 10;

impl Raft {
    /// Returns whether this member is a leader for which messages can wait until its next heartbeat: no transfer or
    /// membership change is in progress, and all members count as responsive until then.
    pub fn is_settled(&self) -> bool {
        let State::Leader(leader_state) = &self.state else { return false };
        let until = leader_state.next_heartbeat_at;
        let membership = &self.hard_state.membership;
        self.may_accept_writes(until)
            && leader_state.leaving.is_empty()
            && membership.members().filter(|member| *member != self.me).all(|member| {
                let progress = leader_state.progress.get(&member);
                progress.is_some_and(|it| it.membership == membership.id && self.is_responsive(until, *it))
            })
    }

    /// Returns whether a settled leader, whose log ends at `end`, needs its followers' offsets without delay.
    pub fn awaits_offsets(&self, end: PhysicalOffset) -> bool {
        self.committed < end || self.progress().any(|(_, progress)| end - progress.matched > DEFERRED_LAG_BYTES_MAX)
    }
}
