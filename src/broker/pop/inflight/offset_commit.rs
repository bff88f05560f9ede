//! When the cursors of popping groups become their committed offsets.
//!
//! The table of offsets goes to disk and to other brokers by itself, maybe ahead of the log. An offset behind a message whose checkpoint a
//! crash then takes would lose that message. So offsets are committed in rounds:
//!
//! ```text
//! note the cursors that have moved -> their records are appended -> the log is safe up to its end -> commit what was noted
//! ```

use std::collections::{BTreeMap, BTreeSet};

use super::{Cursor, GroupQueue, Leases, RevivePlace};
use crate::broker::offsets::ConsumerOffsets;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueOffset};

/// What is committed together.
#[derive(Debug)]
pub struct Round {
    /// The offset of each group that has moved.
    pub positions: BTreeMap<GroupQueue, QueueOffset>,
    /// From where on the revive topic is needed then.
    pub floors: Vec<RevivePlace>,
    /// The end of the log with its records; known once they are appended.
    end: Option<PhysicalOffset>,
    copied_from: Option<PhysicalOffset>,
}

/// The rounds of a broker, one at a time.
#[derive(Debug, Default)]
pub struct Commits {
    moved: BTreeSet<GroupQueue>,
    /// The oldest message that was copied since the last round began.
    copied_from: Option<PhysicalOffset>,
    round: Option<Round>,
    begun: u64,
    done: u64,
}

impl Commits {
    /// A cursor has moved, or a lease has ended. What needs no record of the log is committed at once.
    pub fn moved(&mut self, now: Millis, queue: &GroupQueue, cursor: &mut Cursor, offsets: &mut ConsumerOffsets) {
        let is_safe = !cursor.relies_on_log() && self.done >= cursor.safe_in_round;
        let is_committed = is_safe && commit(now, queue, cursor.position(), cursor, offsets);
        if !is_committed && !self.moved.contains(queue) {
            self.moved.insert(queue.clone());
        }
    }

    /// The message at `physical` was copied, and is needed until its copy is safe.
    pub fn copied(&mut self, cursor: &mut Cursor, physical: PhysicalOffset) {
        cursor.safe_in_round = self.begun + 1;
        self.copied_from = Some(self.copied_from.map_or(physical, |from| from.min(physical)));
    }

    /// Somebody else has moved the group: what was noted is void.
    pub fn forget(&mut self, queue: &GroupQueue) {
        if let Some(round) = &mut self.round {
            round.positions.remove(queue);
        }
    }

    /// The oldest message whose copy is not safe yet.
    #[must_use]
    pub fn needed_from(&self) -> Option<PhysicalOffset> {
        self.copied_from.into_iter().chain(self.round.as_ref().and_then(|round| round.copied_from)).min()
    }

    /// Offsets that wait for this round or the next.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.moved.len() + self.round.as_ref().map_or(0, |round| round.positions.len())
    }

    /// Whether a round waits for the log.
    #[must_use]
    pub fn is_under_way(&self) -> bool {
        self.round.is_some()
    }

    /// Whether there is something for another round.
    #[must_use]
    pub fn has_news(&self) -> bool {
        !self.moved.is_empty() || self.copied_from.is_some()
    }

    /// Notes where groups stand; the records that say so are appended before the next [`Commits::finish`]. It takes over a round under way.
    pub fn begin(&mut self, leases: &Leases, floors: Vec<RevivePlace>) {
        let copied_from = self.needed_from();
        let mut positions = self.round.take().map(|round| round.positions).unwrap_or_default();
        let moved = std::mem::take(&mut self.moved).into_iter();
        positions.extend(moved.filter_map(|queue| leases.cursor(&queue).map(|cursor| (queue, cursor.position()))));
        self.round = Some(Round { positions, floors, end: None, copied_from });
        self.copied_from = None;
        self.begun += 1;
    }

    /// The round, when it may be committed: the log ends at `written`, and nothing before `safe` can be lost.
    pub fn finish(&mut self, written: PhysicalOffset, safe: PhysicalOffset) -> Option<Round> {
        let round = self.round.take_if(|round| *round.end.get_or_insert(written) <= safe)?;
        self.done = self.begun;
        Some(round)
    }
}

/// Raises the committed offset of a group; `false` when somebody else has moved it.
pub fn commit(
    now: Millis,
    queue: &GroupQueue,
    to: QueueOffset,
    cursor: &mut Cursor,
    offsets: &mut ConsumerOffsets,
) -> bool {
    if offsets.committed(&queue.pair, queue.id) != cursor.committed {
        return false;
    }
    if cursor.committed < Some(to) && offsets.commit(now, &queue.pair.topic, &queue.pair.group, queue.id, to) {
        cursor.committed = Some(to);
    }
    true
}
