//! Where the next one who leads begins to read: consumer offsets of Java's group, saved and copied like all others.

use super::records::QUEUE;
use super::{Duty, Transactions};
use crate::broker::engine::context::Turn;
use crate::protocol::ids::{Moment, PhysicalOffset, QueueOffset};
use crate::protocol::topic_name;

/// The group whose offsets they are.
pub const GROUP: &str = "CID_RMQ_SYS_TRANS";

/// From one checkpoint to the next, while something changes.
const PAUSE_MILLIS: i64 = 1_000;

/// The offsets of [`GROUP`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Positions {
    /// No half message before is open.
    pub halves: QueueOffset,
    /// No operation before is about a later one. Only Java reads from here.
    pub operations: QueueOffset,
}

#[derive(Default)]
pub(super) struct Checkpoints {
    /// The ends of the two queues, as far as they were seen.
    ends: Positions,
    is_changed: bool,
    /// One that holds when the log is safe up to there.
    pending: Option<(Positions, PhysicalOffset)>,
    next: Moment,
}

impl Checkpoints {
    /// The log is read `from` there. Offsets that came with a longer log must go back at once, or new half messages would lie before them.
    pub(super) fn begin(&mut self, from: Positions, saved: Positions) {
        self.ends = Positions { halves: self.ends.halves.max(from.halves), ..from };
        self.pending = (from != saved).then_some((from, PhysicalOffset(0)));
    }

    pub(super) fn saw(&mut self, half: QueueOffset) {
        self.ends.halves = self.ends.halves.max(half + 1);
        self.changed();
    }

    pub(super) fn changed(&mut self) {
        self.is_changed = true;
    }

    pub(super) fn operations(&self) -> QueueOffset {
        self.ends.operations
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        (self.is_changed || self.pending.is_some()).then_some(self.next)
    }
}

impl Transactions {
    /// Whether [`Transactions::checkpoint`] has something to do.
    #[must_use]
    pub fn wants_checkpoint(&self, now: Moment) -> bool {
        self.replay.is_none() && self.checkpoints.next_deadline().is_some_and(|due| due <= now)
    }

    /// New offsets, if there are any that hold. Below `safe` no crash and no change of the leader takes anything from the log.
    pub fn checkpoint(&mut self, turn: &Turn, safe: PhysicalOffset) -> Option<Positions> {
        let checkpoints = &mut self.checkpoints;
        // What a slave has handed over, its master may ask for at any moment.
        let leads = self.duty == Duty::Leads;
        checkpoints.next = turn.time.steady.plus(if leads { PAUSE_MILLIS } else { 0 });
        if checkpoints.pending.is_none() {
            checkpoints.is_changed = false;
            checkpoints.ends.operations = turn.view.queue_range(topic_name::TRANSACTION_OP_HALF, QUEUE).max;
            let oldest = self.table.after(None).next();
            let positions =
                oldest.map_or(checkpoints.ends, |half| Positions { halves: half.offset, operations: half.operations });
            checkpoints.pending = Some((positions, turn.view.log_range().1));
        }
        checkpoints.pending.take_if(|(_, end)| !leads || *end <= safe).map(|(positions, _)| positions)
    }
}
