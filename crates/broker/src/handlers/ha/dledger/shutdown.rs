//! Graceful shutdown of a replicating broker, which keeps running briefly so that its group can get all its data. Each
//! of the following waits has a timeout.
//!
//! - A DLedger leader waits until everything that it wrote, including the last consumer offsets, is committed and has
//!   reached every responsive follower.
//! - A DLedger follower waits until its leader is gone or has changed. The leader may be stopping at the same time, and
//!   may need this follower's acknowledgement to commit its last writes.
//! - A master outside DLedger mode waits until its in-sync slaves have its log, because one of them may be the next
//!   master.

use mqcontainer_protocol::ids::PhysicalOffset;

use crate::basics::context::BrokerContext;
use crate::features::ha::HaState;
use crate::features::ha::dledger::PendingShutdown;
use crate::tables::offsets::ConsumerOffsets;

/// The longest that a DLedger member delays its shutdown. Without a limit, a leader could wait forever for members that
/// are down, and a follower for a leader that is not stopping.
const MEMBER_SHUTDOWN_TIMEOUT_MILLIS: i64 = 500;

/// The longest that a stopping master waits for its in-sync slaves to catch up.
const SLAVE_CATCH_UP_TIMEOUT_MILLIS: i64 = 2_000;

/// Starts the shutdown timeouts. The broker receives no new requests from now on.
pub(crate) fn begin_shutdown(ha: &mut HaState, context: &BrokerContext) {
    ha.links.shutdown_deadline = Some(context.time.steady.plus(SLAVE_CATCH_UP_TIMEOUT_MILLIS));
    if let Some(member) = &ha.log.raft_member {
        let deadline = context.time.steady.plus(MEMBER_SHUTDOWN_TIMEOUT_MILLIS);
        ha.pending_shutdown = Some(PendingShutdown { leader: member.raft().leader(), deadline });
        // Append the last consumer offsets at once.
        ha.next_offsets_record_at = context.time.steady;
    }
}

/// Returns whether a broker that is shutting down may stop now.
pub(crate) fn may_stop(offsets: &ConsumerOffsets, ha: &HaState, context: &BrokerContext) -> bool {
    let Some(member) = &ha.log.raft_member else { return ha.is_done_waiting_for_slaves(context) };
    let Some(shutdown) = ha.pending_shutdown else { return true };
    let now = context.time.steady;
    let (leader, end) = (member.raft().leader(), context.view.log_range().1);
    let is_replicated = || {
        // Unlogged consumer offsets are those that the leader has not appended to its log yet.
        let is_committed = ha.term_state.is_passed_on() && !offsets.has_unlogged() && member.raft().committed() >= end;
        is_committed && !member.raft().has_lagging_follower(now, end)
    };
    now >= shutdown.deadline || leader.is_none() || leader != shutdown.leader || member.is_leader() && is_replicated()
}

impl HaState {
    /// Returns whether every slave has the whole log or is too far behind to count as in sync, or the wait has timed
    /// out.
    fn is_done_waiting_for_slaves(&self, context: &BrokerContext) -> bool {
        let (end, gap_max) = (context.view.log_range().1, context.config.replication.max_gap_not_in_sync);
        let is_catching_up = |acked: PhysicalOffset| acked < end && end - acked < gap_max;
        let is_timed_out = self.links.shutdown_deadline.is_none_or(|at| context.time.steady >= at);
        is_timed_out
            || self.term_state.is_passed_on() && !self.log.progress.replica_offsets().into_iter().any(is_catching_up)
    }
}
