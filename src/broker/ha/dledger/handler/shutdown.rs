//! A member whose broker is to stop goes on for a moment, so that its group has everything: a leader until what it has written is committed, the last
//! consumer offsets too, and whoever answers has it; another one until its leader has gone, which may be stopping in the same moment and needs it for
//! that. A master goes on until its slaves have its log: one of them may be the next master.

use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::ha::Leadership;
use crate::broker::ha::dledger::PendingShutdown;
use crate::protocol::ids::{Now, PhysicalOffset};

/// It waits no longer: the others may be gone, or the leader stays.
const MEMBER_SHUTDOWN_TIMEOUT_MILLIS: i64 = 500;

/// So long a master waits for slaves that keep up.
const SLAVE_CATCH_UP_TIMEOUT_MILLIS: i64 = 2_000;

impl Core {
    /// The broker is to stop: nothing new comes to it.
    pub fn begin_ha_shutdown(&mut self, now: Now) {
        self.set_time(now);
        self.ha.links.shutdown_deadline = Some(self.turn.time.steady.plus(SLAVE_CATCH_UP_TIMEOUT_MILLIS));
        if let Some(member) = &self.ha.log.member {
            let until = self.turn.time.steady.plus(MEMBER_SHUTDOWN_TIMEOUT_MILLIS);
            self.ha.leaving = Some(PendingShutdown { leader: member.raft().leader(), deadline: until });
            // The last offsets at once.
            self.ha.next_offsets_record_at = self.turn.time.steady;
        }
    }

    /// Whether a broker that is to stop may do so.
    #[must_use]
    pub fn may_stop(&self) -> bool {
        let Some(member) = &self.ha.log.member else { return self.ha.is_done_waiting_for_slaves(&self.turn) };
        let Some(leaving) = self.ha.leaving else { return true };
        let now = self.turn.time.steady;
        let (leader, end) = (member.raft().leader(), self.turn.view.log_range().1);
        let is_replicated = || {
            let is_committed = !self.consumption.offsets.has_unlogged() && member.raft().committed() >= end;
            is_committed && !member.raft().has_lagging_follower(now, end)
        };
        now >= leaving.deadline || leader.is_none() || leader != leaving.leader || member.is_leader() && is_replicated()
    }
}

impl Leadership {
    fn is_done_waiting_for_slaves(&self, turn: &Turn) -> bool {
        let (end, gap_max) = (turn.view.log_range().1, turn.config.replication.max_gap_not_in_sync);
        let is_catching_up = |acked: PhysicalOffset| acked < end && end - acked < gap_max;
        let is_timed_out = self.links.shutdown_deadline.is_none_or(|at| turn.time.steady >= at);
        is_timed_out || !self.log.progress.replica_offsets().into_iter().any(is_catching_up)
    }
}
