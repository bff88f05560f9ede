//! A member whose broker is to stop goes on for a moment, so that its group has everything: a leader until what it has written is committed, the last
//! consumer offsets too, and whoever answers has it; another one until its leader has gone, which may be stopping in the same moment and needs it for
//! that. A master goes on until its slaves have its log: one of them may be the next master.

use crate::broker::engine::context::Turn;
use crate::broker::engine::core::Core;
use crate::broker::ha::Leadership;
use crate::broker::ha::dledger::Leaving;
use crate::protocol::ids::{Now, PhysicalOffset};

/// It waits no longer: the others may be gone, or the leader stays.
const LEAVE_MILLIS: i64 = 500;

/// So long a master waits for slaves that keep up.
const SLAVES_MILLIS: i64 = 2_000;

impl Core {
    /// The broker is to stop: nothing new comes to it.
    pub fn leave_group(&mut self, now: Now) {
        self.elapse(now);
        self.leadership.replicas.leaves_at = Some(self.turn.time.steady.plus(SLAVES_MILLIS));
        if let Some(member) = &self.leadership.log.member {
            let until = self.turn.time.steady.plus(LEAVE_MILLIS);
            self.leadership.leaving = Some(Leaving { leader: member.raft().leader(), until });
            // The last offsets at once.
            self.leadership.offsets_at = self.turn.time.steady;
        }
    }

    /// Whether a broker that is to stop may do so.
    #[must_use]
    pub fn may_stop(&self) -> bool {
        let Some(member) = &self.leadership.log.member else { return self.leadership.slaves_have_all(&self.turn) };
        let Some(leaving) = self.leadership.leaving else { return true };
        let now = self.turn.time.steady;
        let (leader, end) = (member.raft().leader(), self.turn.view.log_range().1);
        let is_replicated = || {
            let is_committed = !self.consumption.offsets.is_unlogged() && member.raft().committed() >= end;
            is_committed && !member.raft().is_anybody_behind(now, end)
        };
        now >= leaving.until || leader.is_none() || leader != leaving.leader || member.leads() && is_replicated()
    }
}

impl Leadership {
    fn slaves_have_all(&self, turn: &Turn) -> bool {
        let (end, gap_max) = (turn.view.log_range().1, turn.config.replication.max_gap_not_in_sync);
        let is_coming = |held: PhysicalOffset| held < end && end - held < gap_max;
        let is_late = self.replicas.leaves_at.is_none_or(|at| turn.time.steady >= at);
        is_late || !self.log.progress.replicas().into_iter().any(is_coming)
    }
}
