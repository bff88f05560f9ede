//! Retention pins: the commit log data that is still needed and that retention must keep (`store/retention/pins.rs`).
//!
//! Open transactions and delayed messages in a file that is about to expire are copied forward, that is, appended to
//! the log again. This module also decides which appends are still accepted when the disk is nearly full.
//!
//! Each append carries an `AfterAppend`, the operation that continues once it is done, which determines its priority.

use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use mqcontainer_protocol::topic_name::{self, TRANSACTION_HALF, WHEEL_TIMER};
use mqcontainer_store::{OldestPendingMessages, Priority};

use crate::basics::context::BrokerContext;
use crate::features::ha::HaState;
use crate::features::pull::consumer_state::ConsumerState;
use crate::features::scheduled::ScheduledMessages;
use crate::features::transactions::CHECKPOINT_GROUP;
use crate::messages::action::AfterAppend;

/// Returns the queue offsets of the oldest open transaction and of each delay level's oldest undelivered message.
/// Retention keeps these messages on both masters and slaves. The offsets advance past messages in expiring files
/// ([`mqcontainer_store::View::pending_deletion_end`]) once those messages have been copied forward and the copies are
/// durable.
pub(super) fn oldest_pending_messages(
    consumer_state: &ConsumerState,
    schedule: &ScheduledMessages,
) -> OldestPendingMessages {
    OldestPendingMessages {
        // The system group `CHECKPOINT_GROUP` stores, as its consumer offset, the oldest half message that may be open.
        oldest_half_offset: Some(
            consumer_state.offsets.get(TRANSACTION_HALF, CHECKPOINT_GROUP, QueueId(0)).unwrap_or_default(),
        ),
        oldest_delayed_offsets: schedule.delays.durable_offsets().collect(),
    }
}

impl HaState {
    /// Returns the offset up to which the commit log is flushed, dispatched (and so confirmed) and, outside a DLedger
    /// group, replicated to every connected slave. A disconnected slave is ignored, or it would block retention.
    ///
    /// This offset limits which progress may be saved. For example, when a delayed message is copied forward, its delay
    /// level's offset advances past the original. That progress may be saved only once the copy lies below the returned
    /// offset. Slaves matter because they sync saved progress separately from the log, and could otherwise skip the
    /// original without having the copy.
    pub(crate) fn durable_end_offset(&self, context: &BrokerContext) -> PhysicalOffset {
        let local_end = context.view.flushed().min(context.view.dispatched());
        // The offsets are sorted highest first, so the last one is the slowest slave's.
        let slowest_slave_end = self.log.progress.replica_offsets().pop().filter(|_| self.dledger_member().is_none());
        slowest_slave_end.map_or(local_end, |replicated| replicated.min(local_end))
    }
}

impl AfterAppend {
    /// Returns the priority, which determines how full the disk may be for the append to be accepted. New sends
    /// (`Send`) are rejected first, and then the records that complete work already accepted, such as a transaction's
    /// commit (`PendingWork`), and consumers' retries. The disk usage limits never reject `Essential` records.
    pub(crate) fn priority(&self) -> Priority {
        match self {
            // Due timer messages are exempt from the limits, because `on_timers_due` has already checked the space for
            // the whole batch.
            AfterAppend::Timer { .. } => Priority::Essential,
            // A tombstone marks the deletion of a topic. The lite journal records the lifecycle of lite topics.
            AfterAppend::Tombstones { .. } | AfterAppend::LiteJournal | AfterAppend::TermState => Priority::Essential,
            AfterAppend::Pop(append) if append.is_allowed_on_full_disk() => Priority::Essential,
            AfterAppend::Transaction(append) if append.is_copy_forward() || append.has_only_op_records() => {
                Priority::Essential
            }
            // This is a delayed message that is copied forward as a timer message.
            AfterAppend::Delayed { topic, .. } if **topic == *WHEEL_TIMER => Priority::Essential,
            AfterAppend::Transaction(_) | AfterAppend::Delayed { .. } | AfterAppend::Recall { .. } => {
                Priority::PendingWork
            }
            // Without these, a group has no leader, forgets its consumers' progress, and can neither admit a new consumer
            // group nor delete a topic.
            AfterAppend::TermMarker { .. } | AfterAppend::Offsets { .. } | AfterAppend::MetadataChange { .. } => {
                Priority::Essential
            }
            // A floor may be the only way to free a disk that the archive has filled.
            AfterAppend::Floor(_) => Priority::Essential,
            AfterAppend::SendBack { .. } | AfterAppend::Diversion(_) => Priority::Retry,
            // An ordered consumer sends its dead letters like a producer.
            AfterAppend::Send(send) if topic_name::is_dlq(&send.topic) => Priority::Retry,
            // A popped message whose retry is rejected is delivered again from its own queue.
            AfterAppend::Send(_) | AfterAppend::ReplyMessage { .. } | AfterAppend::Pop(_) => Priority::Send,
        }
    }
}
