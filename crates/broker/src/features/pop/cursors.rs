//! Cursor management: a group's initial offset, and the effects of offset resets, deletions and recovery on its
//! cursors.
//!
//! A *cursor* holds a group's next offset to pop in one queue, and its *leases*, one per in-flight message. A lease is
//! *pinned* if the committed offset must not pass it, as for an ordered message. To *release* a lease is to end it. A
//! *commit round* turns cursors into committed consumer offsets once their checkpoints are durable
//! (`inflight/offset_commit.rs`). The *write buffer* collects the changes that must be written to the revive topic.
//! `cx` holds the parts of the broker that POP borrows for a call.

use std::sync::Arc;

use mqcontainer_protocol::ids::QueueOffset;
use mqcontainer_protocol::topic_name;
use mqcontainer_store::QueueRange;

use super::inflight::{Checkpoint, CheckpointKey, Cursor, GroupQueue, Lease, order_info};
use super::revive_log_reader::DEFAULT_REVIVE_QUEUE;
use super::service::PopService;
use super::{AdminChange, Context};
use crate::tables::metadata::groups::is_expiring;
use crate::tables::offsets::TopicGroup;
use crate::tables::offsets::start::{QueueHistory, Start};

impl PopService {
    /// Returns whether a pop that asks for the end must wait until the engine has found where its group starts.
    pub(super) fn awaits_start(&self, queue: &GroupQueue, cx: &Context<'_>) -> bool {
        let TopicGroup { topic, group } = &queue.topic_group;
        // Only the other brokers may know that the group has started. A short poll cannot wait for them.
        let may_have_started = || {
            self.polls.iter_for(&queue.topic_group).any(|poll| poll.deadline > cx.broker.time.steady)
                || cx.clients.may_have_started(cx.broker, group, topic)
        };
        let would_skip = || {
            let start = Start::LastMessage { accepts_offer: cx.broker.config.pop.begins_with_recent };
            let view = &cx.broker.view;
            QueueHistory::of(view, topic, queue.id).start(start) > view.queue_range(topic, queue.id).min
                && may_have_started()
        };
        !topic_name::is_retry(topic)
            && self.leases.cursor(queue).is_none()
            && cx.offsets.committed(&queue.topic_group, queue.id).is_none_or(|offset| offset.0 < 0)
            && (is_expiring(&cx.broker.config, group) || would_skip())
    }

    /// Ensures that a group has a cursor that is within the queue's `range` and consistent with its committed offset.
    /// `from_oldest` makes a new group start at the queue's min offset.
    pub(crate) fn ensure_cursor(
        &mut self,
        queue: &GroupQueue,
        range: QueueRange,
        from_oldest: bool,
        cx: &mut Context<'_>,
    ) {
        let (GroupQueue { topic_group, id }, now) = (queue, cx.broker.time.wall);
        // After an offset reset, commits to the queue are blocked until a consumer has picked up the new offset. This
        // pop picks it up, so unblock them.
        cx.offsets.take_reset(&topic_group.topic, &topic_group.group, *id);
        let committed = cx.offsets.committed(topic_group, *id);
        match self.leases.cursor(queue) {
            Some(cursor) if cursor.committed != committed => self.reset_to_committed(queue, cx),
            Some(cursor) if cursor.next <= range.max => return,
            _ => {}
        }
        if self.leases.cursor(queue).is_none() {
            let accepts_offer = cx.broker.config.pop.begins_with_recent;
            let requested = if from_oldest { Start::First } else { Start::LastMessage { accepts_offer } };
            let cursor = self.leases.cursor_mut(queue);
            cursor.committed = committed;
            cursor.next = committed
                .filter(|offset| offset.0 >= 0)
                .unwrap_or_else(|| QueueHistory::of(&cx.broker.view, &topic_group.topic, *id).start(requested));
            self.on_cursor_moved(queue, cx);
        }
        // A cursor past the max offset means that a crash lost the end of the queue. A slave keeps the cursor, because
        // its master still has those messages.
        let max_offset = cx.broker.view.queue_range(&topic_group.topic, *id).max;
        if self.can_write && self.leases.cursor_mut(queue).next > max_offset {
            cx.offsets.commit(now, &topic_group.topic, &topic_group.group, *id, max_offset);
            self.reset_to_committed(queue, cx);
        }
    }

    /// Commits the group's offset, now or in a later round, after its cursor has advanced or one of its leases has
    /// ended.
    pub(crate) fn on_cursor_moved(&mut self, queue: &GroupQueue, cx: &mut Context<'_>) {
        self.offset_commits.on_cursor_moved(cx.broker.time.wall, queue, self.leases.cursor_mut(queue), cx.offsets);
    }

    /// Moves the cursor to the committed offset. The leases of ordered messages are released. Other in-flight messages
    /// keep their leases and are redelivered if those expire, as in Java.
    pub(crate) fn reset_to_committed(&mut self, queue: &GroupQueue, cx: &Context<'_>) {
        self.reset_to_committed_keeping_leases_before(queue, QueueOffset(0), cx);
    }

    /// Moves the cursor like `reset_to_committed`, but also keeps the ordered messages before `keep_before` in flight.
    fn reset_to_committed_keeping_leases_before(
        &mut self,
        queue: &GroupQueue,
        keep_before: QueueOffset,
        cx: &Context<'_>,
    ) {
        let Some(offset) = cx.offsets.committed(&queue.topic_group, queue.id) else { return self.drop_cursor(queue) };
        let cursor = self.leases.cursor_mut(queue);
        (cursor.next, cursor.committed) = (offset.max(QueueOffset(0)), Some(offset));
        let mut pinned: Vec<_> = cursor.pinned_offsets().filter(|offset| *offset >= keep_before).collect();
        pinned.retain(|pinned| *pinned >= offset || !self.may_be_passed(queue, *pinned));
        self.reset_queue_state(queue, pinned);
    }

    /// Returns whether a pinned message stays in flight although the committed offset is past it.
    fn may_be_passed(&self, queue: &GroupQueue, offset: QueueOffset) -> bool {
        self.leases.find(queue, offset).is_some_and(|(_, checkpoint, _)| checkpoint.may_be_passed)
    }

    fn drop_cursor(&mut self, queue: &GroupQueue) {
        let leased = self.leases.cursor_mut(queue).leased_offsets().collect();
        self.reset_queue_state(queue, leased);
        self.leases.remove_cursor(queue);
    }

    /// Releases the given leases, discards the queue's pending offset commit and any read in progress, and schedules an
    /// offset reset record for the revive topic.
    fn reset_queue_state(&mut self, queue: &GroupQueue, offsets_to_release: Vec<QueueOffset>) {
        offsets_to_release.into_iter().for_each(|offset| self.end_lease(queue, offset));
        self.offset_commits.discard_pending_offset(queue);
        self.write_buffer.enqueue_offset_reset(queue);
        self.polls.invalidate_read(&queue.topic_group);
    }

    pub(crate) fn apply_admin_change(&mut self, change: &AdminChange, cx: &Context<'_>) {
        match change {
            AdminChange::Reset { queue, keep_before } if self.leases.cursor(queue).is_some() => {
                self.end_leases_from(queue, *keep_before, cx);
                self.reset_to_committed_keeping_leases_before(queue, *keep_before, cx);
            }
            AdminChange::Reset { .. } => {}
            // A new DLedger leader may see a topic deletion that an earlier leader has already applied. If a message
            // stored after the deletion was popped, the cursors belong to the recreated topic and are kept.
            AdminChange::TopicDeleted { topic, record_offset: Some(deletion) }
                if self.revive_log.has_replayed_pop_after(topic, *deletion) => {}
            AdminChange::TopicDeleted { topic, .. } => {
                self.drop_cursors_where(&|topic_group| topic_group.topic == *topic, cx)
            }
            AdminChange::GroupDeleted { group, keeps_offsets: false } => {
                self.drop_cursors_where(&|topic_group| topic_group.group == *group, cx)
            }
            AdminChange::GroupDeleted { group, keeps_offsets: true } => self.invalidate_handles(group, cx),
            AdminChange::OffsetsDeleted(pair) => self.drop_cursors_where(&|topic_group| topic_group == pair, cx),
            AdminChange::OffsetsReplaced => {
                let offsets = &*cx.offsets;
                let changed_queues = self
                    .queues_where(&|queue, cursor| offsets.committed(&queue.topic_group, queue.id) != cursor.committed);
                changed_queues.iter().for_each(|queue| self.reset_to_committed(queue, cx));
            }
        }
    }

    fn drop_cursors_where(&mut self, is_deleted: &dyn Fn(&TopicGroup) -> bool, cx: &Context<'_>) {
        for queue in self.queues_where(&|queue, _| is_deleted(&queue.topic_group)) {
            self.end_leases_from(&queue, QueueOffset(0), cx);
            self.drop_cursor(&queue);
        }
    }

    /// Releases the leases at offset `from` and above, so that those messages are not retried. A receipt handle
    /// identifies a delivery by its pop time, so this also raises `earliest_pop_time` to keep old handles from matching
    /// a new delivery.
    fn end_leases_from(&mut self, queue: &GroupQueue, from: QueueOffset, cx: &Context<'_>) {
        let mut latest_pop_time = cx.broker.time.wall;
        for offset in
            self.leases.cursor_mut(queue).leased_offsets().filter(|offset| *offset >= from).collect::<Vec<_>>()
        {
            latest_pop_time = self
                .leases
                .find(queue, offset)
                .map_or(latest_pop_time, |(_, checkpoint, _)| latest_pop_time.max(checkpoint.key.pop_time));
            self.end_lease(queue, offset);
        }
        self.earliest_pop_time = self.earliest_pop_time.max(latest_pop_time.plus(1));
    }

    /// Invalidates the receipt handles of a deleted group. The group's offsets and in-flight messages are kept for a
    /// new group of the same name. Each of its checkpoints is replaced with one that has already expired, so that the
    /// messages are redelivered. The replacement also has a later pop time, so that no existing handle matches it.
    fn invalidate_handles(&mut self, group: &Arc<str>, cx: &Context<'_>) {
        let group_checkpoints =
            self.leases.checkpoints().values().filter(|checkpoint| checkpoint.key.queue.topic_group.group == *group);
        for checkpoint in group_checkpoints.map(|checkpoint| (**checkpoint).clone()).collect::<Vec<Checkpoint>>() {
            let pop_time = cx.broker.time.wall.max(checkpoint.key.pop_time).plus(1);
            self.earliest_pop_time = self.earliest_pop_time.max(pop_time.plus(1));
            self.polls.invalidate_read(&checkpoint.key.queue.topic_group);
            let key =
                CheckpointKey { pop_time, invisible_time: 0, revive_queue: DEFAULT_REVIVE_QUEUE, ..checkpoint.key };
            let leases = checkpoint.leases.iter().map(|lease| Lease { delivered_at: pop_time, ..*lease }).collect();
            let expired = Checkpoint::new(key, leases, cx.broker.time.steady);
            self.add_checkpoint(Checkpoint { skips_attempt_count: checkpoint.skips_attempt_count, ..expired });
        }
    }

    /// Merges the cursors replayed from the revive topic with the committed offsets. Either source may be ahead of the
    /// other.
    pub(crate) fn reconcile_cursors(&mut self, cx: &mut Context<'_>) {
        for queue in self.queues_where(&|_, _| true) {
            let committed = cx.offsets.committed(&queue.topic_group, queue.id);
            let max_offset = cx.broker.view.queue_range(&queue.topic_group.topic, queue.id).max;
            let cursor = self.leases.cursor_mut(&queue);
            if cursor.next > max_offset {
                // A cursor beyond the queue's max offset is left over from a deleted topic.
                self.drop_cursor(&queue);
            } else if cursor.next.0 == 0 && cursor.in_flight_count() == 0 {
                self.leases.remove_cursor(&queue);
            } else {
                (cursor.next, cursor.committed) = (cursor.next.max(committed.unwrap_or_default()), committed);
                let mut finished_offsets: Vec<_> =
                    cursor.pinned_offsets().take_while(|offset| Some(*offset) < committed).collect();
                finished_offsets.retain(|offset| !self.may_be_passed(&queue, *offset));
                finished_offsets.into_iter().for_each(|offset| self.end_lease(&queue, offset));
                // Messages of this queue may have been copied to a retry topic, and the copies may not be durable yet.
                // The offset is therefore not committed before the next commit round.
                self.offset_commits
                    .retain_until_next_commit_round(self.leases.cursor_mut(&queue), cx.broker.view.log_range().0);
                self.on_cursor_moved(&queue, cx);
            }
        }
    }

    /// Imports Java's `consumerOrderInfo.json`. A queue's entry applies only if the revive topic has nothing newer and
    /// the group's committed offset is still at the entry's first message.
    pub(crate) fn import_order_info(&mut self, content: &[u8], cx: &Context<'_>) {
        let queues = order_info::read(content, cx.broker.time).unwrap_or_else(|error| {
            tracing::warn!(broker = %cx.broker.label, %error, "cannot parse consumerOrderInfo.json; ordered messages that were in flight may be redelivered early");
            Vec::new()
        });
        for checkpoints in queues {
            let (Some(first), Some(last)) = (checkpoints.first(), checkpoints.last()) else { continue };
            let (queue, first, last) = (&first.key.queue, first.key.start, last.key.start);
            if cx.offsets.committed(&queue.topic_group, queue.id) == Some(first)
                && last < cx.broker.view.queue_range(&queue.topic_group.topic, queue.id).max
                && self.leases.cursor(queue).is_none_or(|cursor| cursor.next == first)
            {
                self.init_cursor_from_committed(queue, cx);
                self.leases.cursor_mut(queue).next = last + 1;
                checkpoints.into_iter().for_each(|checkpoint| self.add_checkpoint(checkpoint));
            }
        }
    }

    /// Creates a cursor at the committed offset if the queue has none. Call it before adding a checkpoint that a Java
    /// broker wrote, because the group may never have popped the queue from this broker.
    pub(crate) fn init_cursor_from_committed(&mut self, queue: &GroupQueue, cx: &Context<'_>) {
        if self.leases.cursor(queue).is_none() {
            let cursor = self.leases.cursor_mut(queue);
            cursor.committed = cx.offsets.committed(&queue.topic_group, queue.id);
            cursor.next = cursor.committed.unwrap_or_default().max(QueueOffset(0));
        }
    }

    fn queues_where(&self, predicate: &dyn Fn(&GroupQueue, &Cursor) -> bool) -> Vec<GroupQueue> {
        let cursors = self.leases.cursors().iter();
        cursors.filter(|(queue, cursor)| predicate(queue, cursor)).map(|(queue, _)| queue.clone()).collect()
    }
}
