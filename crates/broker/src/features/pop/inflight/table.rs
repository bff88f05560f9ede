//! The table of a broker's POP checkpoints, indexed by message, expiry time, revive topic position and attempt id.
//!
//! A *lease* is the record of one in-flight message, and a *checkpoint* groups the leases that expire together. A lease
//! is *pinned* if the committed offset must not pass it, because its message is ordered or its checkpoint is not in the
//! commit log. A *commit round* commits consumer offsets once their checkpoints are durable (`offset_commit.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::ids::{Moment, QueueId, QueueOffset};
use mqcontainer_protocol::pop::BATCH_MAX;

use super::{Checkpoint, CheckpointId, CheckpointKey, GroupQueue, Lease, Phase, RevivePosition};
use crate::tables::offsets::{InFlight, QueueOffsets, TopicGroup};

/// A consumer group's position and in-flight messages in one queue.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    /// The offset of the first message that the group has neither received nor skipped.
    pub(crate) next: QueueOffset,
    /// The committed offset that POP last saw. A different value in the offset table means that something else, such as
    /// a reset, changed it.
    pub(crate) committed: Option<QueueOffset>,
    /// The number of the commit round after which all copies of this queue's messages, such as those in a retry topic,
    /// are durable. It is set when a message is copied. The committed offset must not pass a message whose copy is not
    /// durable, so until that round has finished, this queue's offset is committed only as part of a round.
    pub(super) copies_durable_after_round: u64,
    leases: BTreeMap<QueueOffset, CheckpointId>,
    /// The offsets of the messages whose leases are pinned.
    pinned: BTreeSet<QueueOffset>,
    /// The in-flight messages that the next pop redelivers.
    visible: BTreeSet<QueueOffset>,
    /// The number of ordered messages that are still invisible, and so block the queue.
    blocking_lease_count: usize,
}

impl Cursor {
    /// Returns the number of in-flight messages.
    #[must_use]
    pub(crate) fn in_flight_count(&self) -> usize {
        self.leases.len()
    }

    /// Returns the offsets of the in-flight messages.
    pub(crate) fn leased_offsets(&self) -> impl Iterator<Item = QueueOffset> {
        self.leases.keys().copied()
    }

    /// Returns the offsets of the in-flight messages that the next pop redelivers.
    pub(crate) fn visible_offsets(&self) -> impl Iterator<Item = QueueOffset> {
        self.visible.iter().copied()
    }

    /// Returns the offsets of the in-flight messages that hold back the committed offset.
    pub(crate) fn pinned_offsets(&self) -> impl Iterator<Item = QueueOffset> {
        self.pinned.iter().copied()
    }

    /// Returns whether an ordered pop has to wait, because ordered messages of this queue are still invisible.
    #[must_use]
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocking_lease_count > 0
    }

    /// Returns whether some lease is not pinned. The committed offset may pass such a message, so after a restart only
    /// its checkpoint in the commit log can cause it to be redelivered.
    pub(super) fn has_unpinned_leases(&self) -> bool {
        self.pinned.len() < self.leases.len()
    }

    /// Returns the offset that may be committed once everything now in the commit log is durable.
    #[must_use]
    pub(crate) fn committable_offset(&self) -> QueueOffset {
        let from = self.committed.unwrap_or(QueueOffset(i64::MIN));
        self.pinned.range(from..).next().map_or(self.next, |offset| self.next.min(*offset))
    }

    fn add(&mut self, offset: QueueOffset, id: CheckpointId, checkpoint: &Checkpoint) {
        let previous = self.leases.insert(offset, id);
        debug_assert!(previous.is_none(), "a message must not have two leases");
        if checkpoint.pins_offset {
            self.pinned.insert(offset);
        }
        if checkpoint.phase == Phase::Visible {
            self.visible.insert(offset);
        } else if checkpoint.key.is_ordered {
            self.blocking_lease_count += 1;
        }
    }

    fn remove(&mut self, offset: QueueOffset, checkpoint: &Checkpoint) {
        self.leases.remove(&offset);
        self.pinned.remove(&offset);
        if !self.visible.remove(&offset) && checkpoint.key.is_ordered {
            self.blocking_lease_count -= 1;
        }
    }
}

/// The cursors and checkpoints of all POP groups at a broker.
#[derive(Debug, Default)]
pub(crate) struct LeaseTable {
    cursors: BTreeMap<GroupQueue, Cursor>,
    checkpoints: BTreeMap<CheckpointId, Box<Checkpoint>>,
    /// The checkpoints whose messages are still invisible, ordered by expiry time.
    invisible: BTreeSet<(Moment, CheckpointId)>,
    /// The checkpoints whose messages wait to be copied to their retry topics.
    expired: BTreeSet<CheckpointId>,
    by_revive_position: BTreeSet<(RevivePosition, CheckpointId)>,
    by_attempt_id: BTreeSet<(Arc<str>, CheckpointId)>,
    /// The last checkpoint id assigned. Ids begin at 1, so the default id sorts before all of them.
    last_id: u64,
}

impl LeaseTable {
    /// Returns the group's cursor, if it has popped that queue.
    #[must_use]
    pub(crate) fn cursor(&self, queue: &GroupQueue) -> Option<&Cursor> {
        self.cursors.get(queue)
    }

    /// Returns the group's cursor, creating it if it is missing.
    pub(crate) fn cursor_mut(&mut self, queue: &GroupQueue) -> &mut Cursor {
        self.cursors.entry(queue.clone()).or_default()
    }

    /// Returns all cursors.
    #[must_use]
    pub(crate) fn cursors(&self) -> &BTreeMap<GroupQueue, Cursor> {
        &self.cursors
    }

    /// Summarizes the in-flight messages of each queue that a group pops. A queue is omitted if its offset in
    /// `committed` has since been changed by something other than POP.
    #[must_use]
    pub(crate) fn in_flight(
        &self,
        topic_group: &TopicGroup,
        committed: Option<&QueueOffsets>,
    ) -> BTreeMap<QueueId, InFlight> {
        let cursors = self.cursors_of(topic_group);
        let current_cursors =
            cursors.filter(|(queue, cursor)| committed.and_then(|all| all.get(&queue.id)) == cursor.committed.as_ref());
        let in_flight = |cursor: &Cursor| InFlight {
            oldest_offset: cursor.leased_offsets().next().unwrap_or(cursor.next),
            message_count: cursor.in_flight_count() as i64,
            next_offset: cursor.next,
        };
        current_cursors.map(|(queue, cursor)| (queue.id, in_flight(cursor))).collect()
    }

    /// Returns the number of messages of a topic that a group has in flight and cannot pop again yet.
    #[must_use]
    pub(crate) fn invisible_count(&self, topic_group: &TopicGroup) -> usize {
        self.cursors_of(topic_group).map(|(_, cursor)| cursor.leases.len() - cursor.visible.len()).sum()
    }

    /// The cursors of a group in the queues of one topic.
    pub(crate) fn cursors_of<'a>(
        &'a self,
        topic_group: &'a TopicGroup,
    ) -> impl Iterator<Item = (&'a GroupQueue, &'a Cursor)> {
        let lower_bound = GroupQueue { topic_group: topic_group.clone(), id: QueueId(-1) };
        self.cursors.range(lower_bound..).take_while(move |(queue, _)| queue.topic_group == *topic_group)
    }

    /// Removes a cursor, which must have no leases.
    pub(crate) fn remove_cursor(&mut self, queue: &GroupQueue) {
        let cursor = self.cursors.remove(queue);
        debug_assert!(cursor.is_none_or(|cursor| cursor.leases.is_empty()), "a removed cursor must have no leases");
    }

    /// All checkpoints, the oldest first.
    #[must_use]
    pub(crate) fn checkpoints(&self) -> &BTreeMap<CheckpointId, Box<Checkpoint>> {
        &self.checkpoints
    }

    /// Returns a checkpoint, or `None` if all of its leases have ended.
    #[must_use]
    pub(crate) fn get(&self, id: CheckpointId) -> Option<&Checkpoint> {
        self.checkpoints.get(&id).map(|checkpoint| &**checkpoint)
    }

    /// The lease of a message, with its checkpoint.
    #[must_use]
    pub(crate) fn find(&self, queue: &GroupQueue, offset: QueueOffset) -> Option<(CheckpointId, &Checkpoint, Lease)> {
        let id = *self.cursors.get(queue)?.leases.get(&offset)?;
        let checkpoint = self.get(id)?;
        Some((id, checkpoint, *checkpoint.lease(offset)?))
    }

    /// Keeps the pending redeliveries of a queue's ordered messages from counting as attempts. This is called once the
    /// first of them has been counted, because the others only waited for it. The exemption is not persisted.
    pub(crate) fn exempt_ordered_redeliveries(&mut self, queue: &GroupQueue) {
        let Some(cursor) = self.cursors.get(queue) else { return };
        // The ordered messages in flight are pinned, and are at most one batch.
        for id in cursor.pinned.iter().take(BATCH_MAX).filter_map(|offset| cursor.leases.get(offset)) {
            if let Some(checkpoint) = self.checkpoints.get_mut(id) {
                checkpoint.skips_attempt_count |= checkpoint.key.is_ordered && checkpoint.phase == Phase::Visible;
            }
        }
    }

    /// Returns the checkpoints created by pops with this `attemptId`.
    pub(crate) fn find_by_attempt_id<'a>(
        &'a self,
        attempt_id: &'a Arc<str>,
    ) -> impl Iterator<Item = (CheckpointId, &'a Checkpoint)> {
        let candidates = self.by_attempt_id.range((Arc::clone(attempt_id), CheckpointId::default())..);
        candidates.take_while(move |(other, _)| other == attempt_id).filter_map(|(_, id)| Some((*id, self.get(*id)?)))
    }

    /// Returns the invisible checkpoint that expires first, with its expiry time.
    #[must_use]
    pub(crate) fn next_to_expire(&self) -> Option<(Moment, CheckpointId)> {
        self.invisible.first().copied()
    }

    /// Returns the checkpoints whose messages wait to be copied to their retry topics.
    pub(crate) fn expired(&self) -> impl Iterator<Item = CheckpointId> {
        self.expired.iter().copied()
    }

    /// Returns the lowest offset of a revive queue that recovery must still replay, and the checkpoint that needs it.
    #[must_use]
    pub(crate) fn oldest_in_revive_queue(&self, queue: QueueId) -> Option<(QueueOffset, CheckpointId)> {
        let lower_bound = ((queue, QueueOffset(i64::MIN)), CheckpointId::default());
        let ((found, offset), id) = self.by_revive_position.range(lower_bound..).next()?;
        (*found == queue).then_some((*offset, *id))
    }

    /// Adds a checkpoint. None of its messages may already have a lease in the table.
    pub(crate) fn insert(&mut self, checkpoint: Checkpoint) -> CheckpointId {
        debug_assert!(!checkpoint.leases.is_empty(), "a checkpoint must have a lease");
        self.last_id += 1;
        let id = CheckpointId(self.last_id);
        self.insert_checkpoint(id, Box::new(checkpoint));
        id
    }

    /// Modifies a checkpoint and updates the indexes. `change` must not add or remove messages.
    pub(crate) fn update(&mut self, id: CheckpointId, change: impl FnOnce(&mut Checkpoint)) {
        if let Some(mut checkpoint) = self.remove_checkpoint(id) {
            change(&mut checkpoint);
            self.insert_checkpoint(id, checkpoint);
        }
    }

    /// Ends the lease of a message and returns the key of the checkpoint that held it.
    pub(crate) fn release(&mut self, queue: &GroupQueue, offset: QueueOffset) -> Option<CheckpointKey> {
        let cursor = self.cursors.get_mut(queue)?;
        let id = *cursor.leases.get(&offset)?;
        let checkpoint = self.checkpoints.get_mut(&id)?;
        if checkpoint.leases.len() == 1 {
            return self.remove_checkpoint(id).map(|checkpoint| checkpoint.key);
        }
        cursor.remove(offset, checkpoint);
        let lease = checkpoint.leases.remove(checkpoint.leases.iter().position(|lease| lease.offset == offset)?);
        if let Some(position) = lease.revive_position
            && checkpoint.leases.iter().all(|other| other.revive_position != lease.revive_position)
        {
            self.by_revive_position.remove(&(position, id));
        }
        Some(checkpoint.key.clone())
    }

    fn insert_checkpoint(&mut self, id: CheckpointId, checkpoint: Box<Checkpoint>) {
        let cursor = self.cursor_mut(&checkpoint.key.queue);
        checkpoint.leases.iter().for_each(|lease| cursor.add(lease.offset, id, &checkpoint));
        match checkpoint.phase {
            Phase::Invisible(until) => self.invisible.insert((until, id)),
            Phase::Expired => self.expired.insert(id),
            Phase::Visible => false,
        };
        self.by_revive_position.extend(checkpoint.revive_positions().map(|position| (position, id)));
        self.by_attempt_id.extend(checkpoint.attempt_id.clone().map(|attempt_id| (attempt_id, id)));
        self.checkpoints.insert(id, checkpoint);
    }

    fn remove_checkpoint(&mut self, id: CheckpointId) -> Option<Box<Checkpoint>> {
        let checkpoint = self.checkpoints.remove(&id)?;
        let cursor = self.cursors.get_mut(&checkpoint.key.queue)?;
        checkpoint.leases.iter().for_each(|lease| cursor.remove(lease.offset, &checkpoint));
        match checkpoint.phase {
            Phase::Invisible(until) => self.invisible.remove(&(until, id)),
            Phase::Expired => self.expired.remove(&id),
            Phase::Visible => false,
        };
        for position in checkpoint.revive_positions() {
            self.by_revive_position.remove(&(position, id));
        }
        if let Some(attempt_id) = checkpoint.attempt_id.clone() {
            self.by_attempt_id.remove(&(attempt_id, id));
        }
        Some(checkpoint)
    }
}
