//! Transaction checkpoint: the position from which the commit log is replayed after a restart or failover to find the
//! open transactions. It is stored as the consumer offsets of Java's system group `CID_RMQ_SYS_TRANS`, which are saved
//! and replicated like all other offsets.

use mqcontainer_protocol::ids::{Moment, PhysicalOffset, QueueOffset};
use mqcontainer_protocol::topic_name;

use super::records::TRANSACTION_QUEUE_ID;
use super::{TransactionRole, Transactions};
use crate::basics::context::BrokerContext;

/// The consumer group that holds the checkpoint offsets.
pub const CHECKPOINT_GROUP: &str = "CID_RMQ_SYS_TRANS";

/// The interval between checkpoints while transactions are changing.
const CHECKPOINT_INTERVAL_MILLIS: i64 = 1_000;

/// The offsets of [`CHECKPOINT_GROUP`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckpointOffsets {
    /// A queue offset in the half topic. All half messages below it belong to finished transactions.
    pub half_offset: QueueOffset,
    /// A queue offset in the op topic, whose records mark half messages as finished. All op records below it refer to
    /// half messages below `half_offset`. Only Java brokers read from this offset.
    pub op_offset: QueueOffset,
}

/// The state from which the broker decides when to compute and store the next checkpoint.
#[derive(Default)]
pub(super) struct Checkpoints {
    /// The highest observed max offsets of the half message queue and the op queue.
    max_offsets: CheckpointOffsets,
    /// Whether any transaction has changed since the last checkpoint was computed.
    is_changed: bool,
    /// A checkpoint that may be stored once the commit log is durable up to the given offset.
    pending: Option<(CheckpointOffsets, PhysicalOffset)>,
    next_due: Moment,
}

impl Checkpoints {
    /// Starts checkpointing for a replay that begins at `from`. `saved` is the stored checkpoint. `from` and `saved`
    /// differ if, for example, the commit log lost its tail after the checkpoint was stored. `from` must then be stored
    /// immediately. Otherwise new half messages would get offsets below `saved`, and the next replay would miss them.
    pub(super) fn begin(&mut self, from: CheckpointOffsets, saved: CheckpointOffsets) {
        self.max_offsets =
            CheckpointOffsets { half_offset: self.max_offsets.half_offset.max(from.half_offset), ..from };
        self.pending = (from != saved).then_some((from, PhysicalOffset(0)));
    }

    /// Records that a half message exists at this queue offset.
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
    /// Whether `Transactions::advance_checkpoint` has something to do.
    #[must_use]
    pub(crate) fn is_checkpoint_due(&self, now: Moment) -> bool {
        self.replay.is_none() && self.checkpoints.next_deadline().is_some_and(|due| due <= now)
    }

    /// Computes a checkpoint unless one is pending, and returns the pending checkpoint if it may be stored now.
    /// `durable_end` is the commit log offset below which no crash or failover can lose records. A master returns the
    /// checkpoint only once `durable_end` has reached the end that the log had when the checkpoint was computed. An
    /// acting master returns it at once.
    pub(crate) fn advance_checkpoint(
        &mut self,
        context: &BrokerContext,
        durable_end: PhysicalOffset,
    ) -> Option<CheckpointOffsets> {
        let checkpoints = &mut self.checkpoints;
        // An acting master cannot write, so it forwards open transactions to other masters. It does not wait between
        // checkpoints, because the original master may return at any moment and ask which transactions were forwarded.
        let is_master = self.role == TransactionRole::Master;
        checkpoints.next_due = context.time.steady.plus(if is_master { CHECKPOINT_INTERVAL_MILLIS } else { 0 });
        if checkpoints.pending.is_none() {
            checkpoints.is_changed = false;
            checkpoints.max_offsets.op_offset =
                context.view.queue_range(topic_name::TRANSACTION_OP_HALF, TRANSACTION_QUEUE_ID).max;
            let oldest_open_transaction = self.table.iter_after(None).next();
            let offsets = oldest_open_transaction.map_or(checkpoints.max_offsets, |half| CheckpointOffsets {
                half_offset: half.offset,
                op_offset: half.op_search_start,
            });
            checkpoints.pending = Some((offsets, context.view.log_range().1));
        }
        checkpoints.pending.take_if(|(_, end)| !is_master || *end <= durable_end).map(|(offsets, _)| offsets)
    }
}
