//! Commit rounds, which turn the cursors of POP groups into committed consumer offsets. A *cursor* holds a group's next
//! offset to pop in one queue, and its *leases*, one per in-flight message. A *checkpoint* is the record in the revive
//! topic from which leases are restored after a restart.
//!
//! The consumer offset table is saved and replicated independently of the commit log, so it can be ahead of the log. If
//! a committed offset moved past an in-flight message and a crash then lost that message's checkpoint, the message
//! would never be redelivered. Offsets are therefore committed in rounds:
//!
//! 1. Note the offsets of the cursors that moved.
//! 2. Append their checkpoints and acks to the commit log.
//! 3. Wait until the commit log is durable up to that point.
//! 4. Commit the noted offsets.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueOffset};

use super::{Cursor, GroupQueue, LeaseTable, RevivePosition};
use crate::tables::offsets::ConsumerOffsets;

/// The offsets that are committed together in one round.
#[derive(Debug)]
pub(crate) struct CommitRound {
    /// The offset to commit for each cursor that has moved.
    pub offsets: BTreeMap<GroupQueue, QueueOffset>,
    /// For each queue of the revive topic, the position at which recovery may start replaying once this round is
    /// committed.
    pub replay_starts: Vec<RevivePosition>,
    /// The end of the commit log including the round's records. It is known once they are appended.
    end: Option<PhysicalOffset>,
    /// The value of `OffsetCommits::retain_log_from` when the round began.
    retain_log_from: Option<PhysicalOffset>,
}

/// The commit rounds of a broker. At most one round is in progress.
#[derive(Debug, Default)]
pub(crate) struct OffsetCommits {
    /// The queues whose cursors have moved since the last round began.
    moved_queues: BTreeSet<GroupQueue>,
    /// The commit log offset of the oldest message that must be kept until the next round has finished, for example
    /// because its copy in a retry topic is not durable yet.
    retain_log_from: Option<PhysicalOffset>,
    round: Option<CommitRound>,
    rounds_started: u64,
    rounds_finished: u64,
}

impl OffsetCommits {
    /// Notes that a cursor has moved or a lease has ended. The offset waits for the next round if recovery would depend
    /// on a checkpoint or a message copy that may not be durable yet, or if something other than POP has changed the
    /// group's offset. Otherwise it is committed at once.
    pub(crate) fn on_cursor_moved(
        &mut self,
        now: Millis,
        queue: &GroupQueue,
        cursor: &mut Cursor,
        offsets: &mut ConsumerOffsets,
    ) {
        // A lease is pinned if the committed offset must not advance past its message. The offset may pass an unpinned
        // lease, whose message can then be redelivered after a crash only if its checkpoint is durable.
        let can_commit_now = !cursor.has_unpinned_leases() && self.rounds_finished >= cursor.copies_durable_after_round;
        let is_committed = can_commit_now && commit(now, queue, cursor.committable_offset(), cursor, offsets);
        if !is_committed && !self.moved_queues.contains(queue) {
            self.moved_queues.insert(queue.clone());
        }
    }

    /// Keeps the message at `message_offset` available until the next round has finished: the cursor's offset is not
    /// committed before then, and retention keeps the commit log from that message on. For example, a message that was
    /// copied to a retry topic is needed until the copy is durable.
    pub(crate) fn retain_until_next_commit_round(&mut self, cursor: &mut Cursor, message_offset: PhysicalOffset) {
        cursor.copies_durable_after_round = self.rounds_started + 1;
        self.retain_log_from = Some(self.retain_log_from.map_or(message_offset, |from| from.min(message_offset)));
    }

    /// Drops the offset noted for a queue, because something other than POP, such as a reset, changed the group's
    /// offset.
    pub(crate) fn discard_pending_offset(&mut self, queue: &GroupQueue) {
        if let Some(round) = &mut self.round {
            round.offsets.remove(queue);
        }
    }

    /// Returns the commit log offset of the oldest message whose copy is not durable yet. Retention must keep the log
    /// from there on.
    #[must_use]
    pub(crate) fn retention_pin(&self) -> Option<PhysicalOffset> {
        self.retain_log_from.into_iter().chain(self.round.as_ref().and_then(|round| round.retain_log_from)).min()
    }

    /// Returns the number of offsets that wait for this round or the next.
    #[must_use]
    pub(crate) fn pending_count(&self) -> usize {
        self.moved_queues.len() + self.round.as_ref().map_or(0, |round| round.offsets.len())
    }

    /// Returns whether a round is waiting for the commit log to become durable.
    #[must_use]
    pub(crate) fn is_round_in_progress(&self) -> bool {
        self.round.is_some()
    }

    /// Returns whether there are changes for another round to commit.
    #[must_use]
    pub(crate) fn has_changes(&self) -> bool {
        !self.moved_queues.is_empty() || self.retain_log_from.is_some()
    }

    /// Starts a round with the current offsets of the cursors that moved, plus the offsets of any round in progress,
    /// which it replaces. The caller must append the checkpoints and acks of these cursors before the next
    /// [`OffsetCommits::finish_if_durable`].
    pub(crate) fn begin_round(&mut self, leases: &LeaseTable, replay_starts: Vec<RevivePosition>) {
        let retain_log_from = self.retention_pin();
        let mut offsets = self.round.take().map(|round| round.offsets).unwrap_or_default();
        let moved_queues = std::mem::take(&mut self.moved_queues).into_iter();
        offsets.extend(
            moved_queues.filter_map(|queue| leases.cursor(&queue).map(|cursor| (queue, cursor.committable_offset()))),
        );
        self.round = Some(CommitRound { offsets, replay_starts, end: None, retain_log_from });
        self.retain_log_from = None;
        self.rounds_started += 1;
    }

    /// Ends and returns the round if it may be committed. The commit log ends at `log_end`, and nothing before
    /// `durable_end` can be lost.
    pub(crate) fn finish_if_durable(
        &mut self,
        log_end: PhysicalOffset,
        durable_end: PhysicalOffset,
    ) -> Option<CommitRound> {
        let round = self.round.take_if(|round| *round.end.get_or_insert(log_end) <= durable_end)?;
        self.rounds_finished = self.rounds_started;
        Some(round)
    }
}

/// Raises a group's committed offset to `to`. Returns `false` if something other than POP has changed that offset.
pub(crate) fn commit(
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
