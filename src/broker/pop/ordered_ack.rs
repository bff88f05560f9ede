//! Acks of ordered pops, which take effect in the order of their queue (Java: `QueueLevelConsumerManager`).
//!
//! The *head* is the first ordered message in flight. An ack of a later message is deferred: the message stays in
//! flight, but no longer blocks the queue. When the head is acknowledged, the deferred acks behind it take effect. When
//! the head is delivered again instead, they are void, and their messages come again after it.

use smallvec::smallvec;

use super::Context;
use super::revive_log_reader::OWN_QUEUE;
use super::revive_log_writer::Ending;
use super::service::Tenure;
use crate::broker::pop::inflight::{Checkpoint, GroupQueue, Lease, Stamp};
use crate::protocol::ids::QueueOffset;

impl Tenure {
    fn head(&self, queue: &GroupQueue) -> Option<(&Checkpoint, Lease)> {
        let (_, checkpoint, lease) = self.leases.find(queue, self.leases.cursor(queue)?.pinned().next()?)?;
        checkpoint.stamp.is_ordered.then_some((checkpoint, lease))
    }

    /// Whether the handles of an ordered message have no effect any more: it was acknowledged, or the head of its queue
    /// was delivered again without it.
    pub fn is_closed_in_order(&self, checkpoint: &Checkpoint, lease: Lease) -> bool {
        let is_superseded = || self.head(&checkpoint.stamp.queue).is_some_and(|(_, head)| head.since > lease.since);
        checkpoint.stamp.is_ordered && (checkpoint.is_ack_deferred || is_superseded())
    }

    /// Defers the ack of an ordered message that is behind the head. Returns `false` for any other message.
    pub fn defer_ack(&mut self, queue: &GroupQueue, offset: QueueOffset, cx: &Context<'_>) -> bool {
        if self.head(queue).is_none_or(|(_, head)| head.offset >= offset) {
            return false;
        }
        let Some((_, known, lease)) = self.leases.find(queue, offset).filter(|(_, known, _)| known.stamp.is_ordered)
        else {
            return false;
        };
        // A later checkpoint replaces the earlier one wherever the log is read, and when a slave hands it over.
        let pop_time = cx.turn.time.wall.max(known.stamp.pop_time.plus(1));
        let stamp =
            Stamp { start: offset, pop_time, invisible_time: 0, revive_queue: OWN_QUEUE, ..known.stamp.clone() };
        let checkpoint = Checkpoint {
            attempt: known.attempt.clone(),
            ..Checkpoint::new(stamp, smallvec![lease], cx.turn.time.steady)
        };
        if let Some(before) = self.leases.release(queue, offset) {
            self.journal.ended(before, offset, Ending::default());
        }
        self.lease(checkpoint.with_deferred_ack());
        if self.leases.cursor(queue).is_some_and(|cursor| !cursor.is_blocked()) {
            self.polls.wake_reader_of(&queue.pair);
        }
        true
    }

    /// Ends the lease of a message. If that is the head, the acks of the same delivery that waited for it take effect.
    pub fn release_in_order(&mut self, queue: &GroupQueue, offset: QueueOffset) {
        let delivery = self.head(queue).filter(|(_, head)| head.offset == offset).map(|(_, head)| head.since);
        self.release(queue, offset);
        let Some(since) = delivery else { return };
        while let Some((_, next)) =
            self.head(queue).filter(|(known, next)| known.is_ack_deferred && next.since >= since)
        {
            self.note_ack(queue, next.offset);
            self.release(queue, next.offset);
        }
    }
}
