//! What the parts of a broker still need of its log, as retention is told (`store/retention/pins.rs`).

use super::action::AfterAppend;
use super::consumption::Consumption;
use super::context::Turn;
use crate::broker::ha::Leadership;
use crate::broker::scheduled::Schedule;
use crate::broker::transactions::GROUP;
use crate::protocol::ids::{PhysicalOffset, QueueId};
use crate::protocol::topic_name::{TRANSACTION_HALF, WHEEL_TIMER};
use crate::store::{Backlog, Priority};

/// Where the open transactions and the waiting messages of delay levels begin. These offsets are known in every role,
/// and move on once the copies that [`crate::store::View::expiring_before`] asks for are safe.
pub(super) fn retention_backlog(consumption: &Consumption, schedule: &Schedule, turn: &Turn) -> Backlog {
    Backlog {
        half_message: Some(consumption.offsets.get(TRANSACTION_HALF, GROUP, QueueId(0)).unwrap_or_default()),
        // They are copied forward as timers.
        delay_levels: schedule.delays.undelivered().filter(|_| turn.config.timers.enabled).collect(),
    }
}

impl Leadership {
    /// How far saved offsets may rely on the log: it is on disk, committed by its group, and at every slave that is linked, which gets
    /// offsets sooner than bytes. A slave that is away holds nothing up, or it would pin the log.
    pub(crate) fn safe_end_offset(&self, turn: &Turn) -> PhysicalOffset {
        let local = turn.view.flushed().min(turn.view.dispatched());
        let slowest = self.log.progress.replica_offsets().pop().filter(|_| self.dledger_member().is_none());
        slowest.map_or(local, |replicated| replicated.min(local))
    }
}

impl AfterAppend {
    /// How full the disk may be for the append.
    pub(crate) fn priority(&self) -> Priority {
        match self {
            // `Core::on_timers_due` has checked the space for the whole batch.
            AfterAppend::Timer { .. } => Priority::Essential,
            AfterAppend::Tombstone { .. } | AfterAppend::LiteJournal => Priority::Essential,
            AfterAppend::Pop(written) if written.is_essential() => Priority::Essential,
            AfterAppend::Transaction(written) if written.is_copy_forward() => Priority::Essential,
            AfterAppend::Delayed { topic, .. } if **topic == *WHEEL_TIMER => Priority::Essential,
            AfterAppend::Transaction(_) | AfterAppend::Delayed { .. } | AfterAppend::Recall { .. } => Priority::Pending,
            // A leader has to stay able to commit while it finishes pending work.
            AfterAppend::TermMarker { .. } | AfterAppend::Offsets { .. } => Priority::Pending,
            _ => Priority::Send,
        }
    }
}
