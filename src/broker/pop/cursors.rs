//! Where a group begins, and what follows when somebody else moves it.

use std::sync::Arc;

use super::revive_log_reader::OWN_QUEUE;
use super::service::Tenure;
use super::{Context, Notice};
use crate::broker::engine::context::Turn;
use crate::broker::offsets::TopicGroup;
use crate::broker::pop::inflight::{Checkpoint, Cursor, GroupQueue, Lease, Stamp, order_info};
use crate::protocol::ids::QueueOffset;
use crate::protocol::topic_name;
use crate::store::{Patience, Range, ReadError, View};

impl Tenure {
    /// Sees to it that a group has a cursor within the queue's `range`, in step with its committed offset. A new group
    /// gets none yet if its first offset has to be read from disk; see [`offset_by_age`].
    pub fn place_cursor(&mut self, queue: &GroupQueue, range: Range, from_oldest: bool, cx: &mut Context<'_>) {
        let (GroupQueue { pair, id }, now) = (queue, cx.turn.time.wall);
        cx.offsets.take_reset(&pair.topic, &pair.group, *id);
        let committed = cx.offsets.committed(pair, *id);
        match self.leases.cursor(queue) {
            Some(cursor) if cursor.committed != committed => self.follow_offset(queue, cx),
            Some(cursor) if cursor.next <= range.max => return,
            _ => {}
        }
        if self.leases.cursor(queue).is_none() {
            let start = committed.filter(|at| at.0 >= 0).or_else(|| first_offset(queue, range, from_oldest, cx.turn));
            let Some(start) = start else { return };
            self.create_cursor(queue, start, cx);
        }
        // A crash has taken the end of the queue. At a slave the master still has it.
        if self.writes && self.leases.cursor_mut(queue).next > range.max {
            cx.offsets.commit(now, &pair.topic, &pair.group, *id, range.max);
            self.follow_offset(queue, cx);
        }
    }

    /// A new group begins at the offset that a read has found, unless the group or the queue has changed meanwhile.
    pub fn start_at(&mut self, queue: &GroupQueue, start: QueueOffset, cx: &mut Context<'_>) {
        let is_new = self.leases.cursor(queue).is_none()
            && cx.offsets.committed(&queue.pair, queue.id).is_none_or(|at| at.0 < 0);
        // A broker that cannot create groups now serves them without an entry in its table.
        let may_be_unlisted = cx.turn.is_slave() || cx.catalogue.tables.is_full();
        let exists = (may_be_unlisted || cx.catalogue.groups.get(&queue.pair.group).is_some())
            && start < cx.turn.view.queue_range(&queue.pair.topic, queue.id).max;
        if is_new && exists {
            self.create_cursor(queue, start, cx);
        }
    }

    fn create_cursor(&mut self, queue: &GroupQueue, start: QueueOffset, cx: &mut Context<'_>) {
        let cursor = self.leases.cursor_mut(queue);
        (cursor.next, cursor.committed) = (start, cx.offsets.committed(&queue.pair, queue.id));
        self.moved(queue, cx);
    }

    /// A cursor has moved on, or one of its leases has ended.
    pub fn moved(&mut self, queue: &GroupQueue, cx: &mut Context<'_>) {
        self.commits.moved(cx.turn.time.wall, queue, self.leases.cursor_mut(queue), cx.offsets);
    }

    /// The group goes on where the table of offsets says. Ordered messages in flight are forgotten; others still come again, as in Java.
    pub fn follow_offset(&mut self, queue: &GroupQueue, cx: &Context<'_>) {
        self.follow_offset_keeping(queue, QueueOffset(0), cx);
    }

    /// The same, but ordered messages before `keeps_before` stay in flight too.
    fn follow_offset_keeping(&mut self, queue: &GroupQueue, keeps_before: QueueOffset, cx: &Context<'_>) {
        let Some(offset) = cx.offsets.committed(&queue.pair, queue.id) else { return self.forget(queue) };
        let cursor = self.leases.cursor_mut(queue);
        (cursor.next, cursor.committed) = (offset.max(QueueOffset(0)), Some(offset));
        let pinned = cursor.pinned().filter(|offset| *offset >= keeps_before).collect();
        self.start_over(queue, pinned);
    }

    fn forget(&mut self, queue: &GroupQueue) {
        let leased = self.leases.cursor_mut(queue).leased().collect();
        self.start_over(queue, leased);
        self.leases.remove_cursor(queue);
    }

    fn start_over(&mut self, queue: &GroupQueue, void: Vec<QueueOffset>) {
        void.into_iter().for_each(|offset| self.release(queue, offset));
        self.commits.forget(queue);
        self.journal.reset(queue);
        self.polls.void_read(&queue.pair);
    }

    pub fn heed(&mut self, notice: &Notice, cx: &Context<'_>) {
        match notice {
            Notice::Reset { queue, keeps_before } if self.leases.cursor(queue).is_some() => {
                self.end_deliveries(queue, *keeps_before, cx);
                self.follow_offset_keeping(queue, *keeps_before, cx);
            }
            Notice::Reset { .. } => {}
            Notice::TopicGone(topic) => self.forget_where(&|pair| pair.topic == *topic, cx),
            Notice::GroupGone { group, keeps_offsets: false } => self.forget_where(&|pair| pair.group == *group, cx),
            Notice::GroupGone { group, keeps_offsets: true } => self.take_back_deliveries(group, cx),
            Notice::OffsetsReplaced => {
                let offsets = &*cx.offsets;
                let moved =
                    self.queues_where(&|queue, cursor| offsets.committed(&queue.pair, queue.id) != cursor.committed);
                moved.iter().for_each(|queue| self.follow_offset(queue, cx));
            }
        }
    }

    fn forget_where(&mut self, is_gone: &dyn Fn(&TopicGroup) -> bool, cx: &Context<'_>) {
        for queue in self.queues_where(&|queue, _| is_gone(&queue.pair)) {
            self.end_deliveries(&queue, QueueOffset(0), cx);
            self.forget(&queue);
        }
    }

    /// Ends the leases from an offset on: those messages are not retried, and their handles have no effect.
    fn end_deliveries(&mut self, queue: &GroupQueue, from: QueueOffset, cx: &Context<'_>) {
        let mut latest = cx.turn.time.wall;
        for offset in self.leases.cursor_mut(queue).leased().filter(|offset| *offset >= from).collect::<Vec<_>>() {
            latest = self.leases.find(queue, offset).map_or(latest, |(_, known, _)| latest.max(known.stamp.pop_time));
            self.release(queue, offset);
        }
        self.earliest_pop_time = self.earliest_pop_time.max(latest.plus(1));
    }

    /// The handles of a deleted group become void. Its messages in flight wait for a new group of that name, as its offsets do.
    fn take_back_deliveries(&mut self, group: &Arc<str>, cx: &Context<'_>) {
        let own = self.leases.checkpoints().values().filter(|known| known.stamp.queue.pair.group == *group);
        for known in own.map(|known| (**known).clone()).collect::<Vec<Checkpoint>>() {
            let pop_time = cx.turn.time.wall.max(known.stamp.pop_time).plus(1);
            self.earliest_pop_time = self.earliest_pop_time.max(pop_time.plus(1));
            self.polls.void_read(&known.stamp.queue.pair);
            let stamp = Stamp { pop_time, invisible_time: 0, revive_queue: OWN_QUEUE, ..known.stamp };
            let leases = known.leases.iter().map(|lease| Lease { since: pop_time, ..*lease }).collect();
            let expired = Checkpoint::new(stamp, leases, cx.turn.time.steady);
            self.lease(Checkpoint { is_suspended: known.is_suspended, ..expired });
        }
    }

    /// The log is read. Either it or the table of offsets may know of more pops than the other.
    pub fn reconcile_cursors(&mut self, cx: &mut Context<'_>) {
        for queue in self.queues_where(&|_, _| true) {
            let committed = cx.offsets.committed(&queue.pair, queue.id);
            let end = cx.turn.view.queue_range(&queue.pair.topic, queue.id).max;
            let cursor = self.leases.cursor_mut(&queue);
            if cursor.next > end {
                // Of a topic that was deleted.
                self.forget(&queue);
            } else if cursor.next.0 == 0 && cursor.in_flight() == 0 {
                self.leases.remove_cursor(&queue);
            } else {
                (cursor.next, cursor.committed) = (cursor.next.max(committed.unwrap_or_default()), committed);
                let finished: Vec<_> = cursor.pinned().take_while(|offset| Some(*offset) < committed).collect();
                finished.into_iter().for_each(|offset| self.release(&queue, offset));
                // The log may have copies in a retry topic that are not safe yet.
                self.commits.copied(self.leases.cursor_mut(&queue), cx.turn.view.log_range().0);
                self.moved(&queue, cx);
            }
        }
    }

    /// What Java's file says of a queue counts when the log knows no better and the group still stands there.
    pub fn take_over_ordered(&mut self, content: &[u8], cx: &Context<'_>) {
        let queues = order_info::read(content, cx.turn.time).unwrap_or_else(|error| {
            tracing::warn!(broker = %cx.turn.identity, %error, "consumerOrderInfo.json not read: ordered messages may come again early");
            Vec::new()
        });
        for checkpoints in queues {
            let (Some(first), Some(last)) = (checkpoints.first(), checkpoints.last()) else { continue };
            let (queue, first, last) = (&first.stamp.queue, first.stamp.start, last.stamp.start);
            if cx.offsets.committed(&queue.pair, queue.id) == Some(first)
                && last < cx.turn.view.queue_range(&queue.pair.topic, queue.id).max
                && self.leases.cursor(queue).is_none_or(|cursor| cursor.next == first)
            {
                self.adopt_cursor(queue, cx);
                self.leases.cursor_mut(queue).next = last + 1;
                checkpoints.into_iter().for_each(|checkpoint| self.lease(checkpoint));
            }
        }
    }

    /// A lease of Java's may be the first that is heard of a group in a queue.
    pub fn adopt_cursor(&mut self, queue: &GroupQueue, cx: &Context<'_>) {
        if self.leases.cursor(queue).is_none() {
            let cursor = self.leases.cursor_mut(queue);
            cursor.committed = cx.offsets.committed(&queue.pair, queue.id);
            cursor.next = cursor.committed.unwrap_or_default().max(QueueOffset(0));
        }
    }

    fn queues_where(&self, wanted: &dyn Fn(&GroupQueue, &Cursor) -> bool) -> Vec<GroupQueue> {
        let cursors = self.leases.cursors().iter();
        cursors.filter(|(queue, cursor)| wanted(queue, cursor)).map(|(queue, _)| queue.clone()).collect()
    }
}

/// Where a group begins that has never read a queue (Java: `getInitOffset`). `None` if the page cache does not tell.
fn first_offset(queue: &GroupQueue, range: Range, from_oldest: bool, turn: &Turn) -> Option<QueueOffset> {
    if from_oldest || topic_name::is_retry(&queue.pair.topic) {
        Some(range.min)
    } else if turn.config.pop.begins_with_recent && range.min.0 == 0 {
        offset_by_age(&turn.view, queue, range, Patience::CachedOnly).ok()
    } else {
        Some(last_offset(range))
    }
}

/// The first offset of a new group in a queue of which nothing has expired. The group skips to the last message only if
/// the first one is known to be old.
pub(super) fn offset_by_age(
    view: &View,
    queue: &GroupQueue,
    range: Range,
    patience: Patience,
) -> Result<QueueOffset, ReadError> {
    let is_old = view.is_recent(&queue.pair.topic, queue.id, range.min, patience)? == Some(false);
    Ok(if is_old { last_offset(range) } else { range.min })
}

fn last_offset(range: Range) -> QueueOffset {
    range.min.max(range.max + -1)
}
