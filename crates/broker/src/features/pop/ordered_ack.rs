//! Acks of ordered pops, which take effect in queue order (Java: `QueueLevelConsumerManager`). A *lease* is the record
//! of one in-flight message, and to *release* a lease is to end it. Ordered leases are *pinned*: the group's consumer
//! offset must not pass them.
//!
//! The *head* is the first ordered message in flight. An ack of a later message is deferred: the message stays in
//! flight, but no longer blocks the queue. When the head is acknowledged, the deferred acks after it take effect. If
//! the head is redelivered instead, the deferred acks are discarded, and their messages are redelivered after the head.
//! Such a redelivery counts as an attempt only for the head.

use mqcontainer_protocol::ids::QueueOffset;
use smallvec::SmallVec;

use super::Context;
use super::inflight::{Checkpoint, CheckpointKey, GroupQueue, Lease};
use super::revive_log_reader::DEFAULT_REVIVE_QUEUE;
use super::revive_log_writer::AckOptions;
use super::service::PopService;

impl PopService {
    /// Returns the checkpoint and the lease of the queue's head, if there is one.
    fn ordered_head(&self, queue: &GroupQueue) -> Option<(&Checkpoint, Lease)> {
        let (_, checkpoint, lease) = self.leases.find(queue, self.leases.cursor(queue)?.pinned_offsets().next()?)?;
        checkpoint.key.is_ordered.then_some((checkpoint, lease))
    }

    /// Returns whether the receipt handles of an ordered message no longer have any effect. That is the case if the
    /// message was acknowledged, or if the head of its queue was redelivered after this message's last delivery.
    pub(crate) fn is_ordered_handle_stale(&self, checkpoint: &Checkpoint, lease: Lease) -> bool {
        let is_superseded =
            || self.ordered_head(&checkpoint.key.queue).is_some_and(|(_, head)| head.delivered_at > lease.delivered_at);
        checkpoint.key.is_ordered && (checkpoint.is_ack_deferred || is_superseded())
    }

    /// Defers the ack of an ordered message that comes after the head. Returns `false` for any other message.
    pub(crate) fn defer_ack(&mut self, queue: &GroupQueue, offset: QueueOffset, cx: &Context<'_>) -> bool {
        if self.ordered_head(queue).is_none_or(|(_, head)| head.offset >= offset) {
            return false;
        }
        let Some((_, existing, lease)) =
            self.leases.find(queue, offset).filter(|(_, existing, _)| existing.key.is_ordered)
        else {
            return false;
        };
        // The deferred ack is recorded as a new checkpoint for this message alone. Its later pop time makes it replace
        // the earlier checkpoint wherever both are read: in a replay of the revive topic, and on a master that receives
        // the checkpoints of an acting master.
        let pop_time = cx.broker.time.wall.max(existing.key.pop_time.plus(1));
        let key = CheckpointKey {
            start: offset,
            pop_time,
            invisible_time: 0,
            revive_queue: DEFAULT_REVIVE_QUEUE,
            ..existing.key.clone()
        };
        let checkpoint = Checkpoint {
            attempt_id: existing.attempt_id.clone(),
            may_be_passed: existing.may_be_passed,
            ..Checkpoint::new(key, SmallVec::from([lease]), cx.broker.time.steady)
        };
        if let Some(previous_key) = self.leases.release(queue, offset) {
            // Queue the ack record that ends the earlier checkpoint in the revive topic.
            self.write_buffer.enqueue_ack(previous_key, offset, AckOptions::default());
        }
        self.add_checkpoint(checkpoint.with_deferred_ack());
        if self.leases.cursor(queue).is_some_and(|cursor| !cursor.is_blocked()) {
            // No unacknowledged message blocks the queue any longer, so waiting long polls may pop again.
            self.polls.wake_for_physical_topic(&queue.topic_group);
        }
        true
    }

    /// Ends the lease of a message. If the message is the head, the deferred acks directly after it take effect too.
    /// The release stops at a message that was last delivered before the head was redelivered: that message must be
    /// consumed again, after the head, to keep the order.
    pub(crate) fn release_with_deferred_acks(&mut self, queue: &GroupQueue, offset: QueueOffset) {
        let head_delivered_at =
            self.ordered_head(queue).filter(|(_, head)| head.offset == offset).map(|(_, head)| head.delivered_at);
        self.end_lease(queue, offset);
        let Some(head_delivered_at) = head_delivered_at else { return };
        while let Some((_, next)) = self
            .ordered_head(queue)
            .filter(|(checkpoint, next)| checkpoint.is_ack_deferred && next.delivered_at >= head_delivered_at)
        {
            // If this broker is an acting master, it passes the ack on when its master returns.
            self.record_ack_for_master(queue, next.offset);
            self.end_lease(queue, next.offset);
        }
    }
}
