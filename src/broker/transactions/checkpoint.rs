//! Where the next one who leads begins to read: consumer offsets of Java's group, saved and copied like all others.

use super::records::QUEUE;
use super::{TransactionRole, Transactions};
use crate::broker::engine::context::Turn;
use crate::protocol::ids::{Moment, PhysicalOffset, QueueOffset};
use crate::protocol::topic_name;

/// The group whose offsets they are.
pub const GROUP: &str = "CID_RMQ_SYS_TRANS";

/// From one checkpoint to the next, while something changes.
const CHECKPOINT_INTERVAL_MILLIS: i64 = 1_000;

/// The offsets of [`GROUP`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointOffsets {
    /// No half message before is open.
    pub half_offset: QueueOffset,
    /// No operation before is about a later one. Only Java reads from here.
    pub op_offset: QueueOffset,
}

#[derive(Default)]
pub(super) struct Checkpoints {
    /// The ends of the two queues, as far as they were seen.
    max_offsets: CheckpointOffsets,
    is_changed: bool,
    /// One that holds when the log is safe up to there.
    pending: Option<(CheckpointOffsets, PhysicalOffset)>,
    next_due: Moment,
}

impl Checkpoints {
    /// The log is read `from` there. Offsets that came with a longer log must go back at once, or new half messages would lie before them.
    pub(super) fn begin(&mut self, from: CheckpointOffsets, saved: CheckpointOffsets) {
        self.max_offsets =
            CheckpointOffsets { half_offset: self.max_offsets.half_offset.max(from.half_offset), ..from };
        self.pending = (from != saved).then_some((from, PhysicalOffset(0)));
    }

    pub(super) fn observe_half(&mut self, half: QueueOffset) {
        self.max_offsets.half_offset = self.max_offsets.half_offset.max(half + 1);
        self.mark_changed();
    }

    pub(super) fn mark_changed(&mut self) {
        self.is_changed = true;
    }

    pub(super) fn max_op_offset(&self) -> QueueOffset {
        self.max_offsets.op_offset
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        (self.is_changed || self.pending.is_some()).then_some(self.next_due)
    }
}

impl Transactions {
    /// Whether [`Transactions::checkpoint`] has something to do.
    #[must_use]
    pub fn wants_checkpoint(&self, now: Moment) -> bool {
        self.replay.is_none() && self.checkpoints.next_deadline().is_some_and(|due| due <= now)
    }

    /// New offsets, if there are any that hold. Below `safe` no crash and no change of the leader takes anything from the log.
    pub fn checkpoint(&mut self, turn: &Turn, durable_end: PhysicalOffset) -> Option<CheckpointOffsets> {
        let checkpoints = &mut self.checkpoints;
        // What a slave has handed over, its master may ask for at any moment.
        let is_leader = self.role == TransactionRole::Leader;
        checkpoints.next_due = turn.time.steady.plus(if is_leader { CHECKPOINT_INTERVAL_MILLIS } else { 0 });
        if checkpoints.pending.is_none() {
            checkpoints.is_changed = false;
            checkpoints.max_offsets.op_offset = turn.view.queue_range(topic_name::TRANSACTION_OP_HALF, QUEUE).max;
            let oldest = self.table.iter_after(None).next();
            let offsets = oldest.map_or(checkpoints.max_offsets, |half| CheckpointOffsets {
                half_offset: half.offset,
                op_offset: half.op_offset,
            });
            checkpoints.pending = Some((offsets, turn.view.log_range().1));
        }
        checkpoints.pending.take_if(|(_, end)| !is_leader || *end <= durable_end).map(|(offsets, _)| offsets)
    }
}
