//! When the cursors of popping groups become their committed offsets.
//!
//! The table of offsets goes to disk and to other brokers by itself, maybe ahead of the log. An offset behind a message whose checkpoint a
//! crash then takes would lose that message. So offsets are committed in rounds:
//!
//! ```text
//! note the cursors that have moved -> their records are appended -> the log is safe up to its end -> commit what was noted
//! ```

use std::collections::{BTreeMap, BTreeSet};

use super::{Cursor, GroupQueue, LeaseTable, RevivePosition};
use crate::broker::offsets::ConsumerOffsets;
use crate::protocol::ids::{Millis, PhysicalOffset, QueueOffset};

/// What is committed together.
#[derive(Debug)]
pub struct CommitRound {
    /// The offset of each group that has moved.
    pub offsets: BTreeMap<GroupQueue, QueueOffset>,
    /// From where on the revive topic is needed then.
    pub replay_starts: Vec<RevivePosition>,
    /// The end of the log with its records; known once they are appended.
    end: Option<PhysicalOffset>,
    oldest_copied: Option<PhysicalOffset>,
}

/// The rounds of a broker, one at a time.
#[derive(Debug, Default)]
pub struct OffsetCommits {
    moved: BTreeSet<GroupQueue>,
    /// The oldest message that was copied since the last round began.
    oldest_copied: Option<PhysicalOffset>,
    round: Option<CommitRound>,
    rounds_started: u64,
    rounds_finished: u64,
}

impl OffsetCommits {
    /// A cursor has moved, or a lease has ended. What needs no record of the log is committed at once.
    pub fn moved(&mut self, now: Millis, queue: &GroupQueue, cursor: &mut Cursor, offsets: &mut ConsumerOffsets) {
        let is_safe = !cursor.relies_on_log() && self.rounds_finished >= cursor.durable_in_round;
        let is_committed = is_safe && commit(now, queue, cursor.committable_offset(), cursor, offsets);
        if !is_committed && !self.moved.contains(queue) {
            self.moved.insert(queue.clone());
        }
    }

    /// The message at `physical` was copied, and is needed until its copy is safe.
    pub fn on_message_copied(&mut self, cursor: &mut Cursor, physical: PhysicalOffset) {
        cursor.durable_in_round = self.rounds_started + 1;
        self.oldest_copied = Some(self.oldest_copied.map_or(physical, |from| from.min(physical)));
    }

    /// Somebody else has moved the group: what was noted is void.
    pub fn forget(&mut self, queue: &GroupQueue) {
        if let Some(round) = &mut self.round {
            round.offsets.remove(queue);
        }
    }

    /// The oldest message whose copy is not safe yet.
    #[must_use]
    pub fn retention_pin(&self) -> Option<PhysicalOffset> {
        self.oldest_copied.into_iter().chain(self.round.as_ref().and_then(|round| round.oldest_copied)).min()
    }

    /// Offsets that wait for this round or the next.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.moved.len() + self.round.as_ref().map_or(0, |round| round.offsets.len())
    }

    /// Whether a round waits for the log.
    #[must_use]
    pub fn is_round_in_progress(&self) -> bool {
        self.round.is_some()
    }

    /// Whether there is something for another round.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        !self.moved.is_empty() || self.oldest_copied.is_some()
    }

    /// Notes where groups stand; the records that say so are appended before the next [`OffsetCommits::finish`]. It takes over a round under way.
    pub fn begin(&mut self, leases: &LeaseTable, replay_starts: Vec<RevivePosition>) {
        let oldest_copied = self.retention_pin();
        let mut positions = self.round.take().map(|round| round.offsets).unwrap_or_default();
        let moved = std::mem::take(&mut self.moved).into_iter();
        positions
            .extend(moved.filter_map(|queue| leases.cursor(&queue).map(|cursor| (queue, cursor.committable_offset()))));
        self.round = Some(CommitRound { offsets: positions, replay_starts, end: None, oldest_copied });
        self.oldest_copied = None;
        self.rounds_started += 1;
    }

    /// The round, when it may be committed: the log ends at `written`, and nothing before `safe` can be lost.
    pub fn finish(&mut self, log_end: PhysicalOffset, durable_end: PhysicalOffset) -> Option<CommitRound> {
        let round = self.round.take_if(|round| *round.end.get_or_insert(log_end) <= durable_end)?;
        self.rounds_finished = self.rounds_started;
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
    if offsets.committed(&queue.topic_group, queue.id) != cursor.committed {
        return false;
    }
    if cursor.committed < Some(to)
        && offsets.commit(now, &queue.topic_group.topic, &queue.topic_group.group, queue.id, to)
    {
        cursor.committed = Some(to);
    }
    true
}
