//! The data types that describe in-flight POP messages. A *lease* is the record of one message that was delivered and
//! is not acknowledged yet. A *checkpoint* groups the leases that share an invisible time.

use std::sync::Arc;

use mqcontainer_protocol::ids::{Millis, Moment, PhysicalOffset, QueueId, QueueOffset};
use smallvec::SmallVec;

use crate::tables::offsets::TopicGroup;

/// A message queue together with the consumer group that reads it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupQueue {
    /// The topic that holds the messages, and the group.
    pub(crate) topic_group: TopicGroup,
    /// The queue id.
    pub(crate) id: QueueId,
}

/// A position in the revive topic: queue id and queue offset.
pub(crate) type RevivePosition = (QueueId, QueueOffset);

/// Identifies a checkpoint in the in-memory table. It is not persisted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct CheckpointId(pub(super) u64);

/// One message in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lease {
    /// The message's queue offset.
    pub(crate) offset: QueueOffset,
    /// The time at which this delivery began. Receipt handles with this or a later pop time are valid; older ones
    /// belong to deliveries that have ended.
    pub(crate) delivered_at: Millis,
    /// The number of times that the message was redelivered from its own queue, rather than through the retry topic.
    pub(crate) redeliveries: i32,
    /// A lower bound of the commit log offset of the message, or of its copy if `retention_copy_offset` is set. A
    /// checkpoint's record in the revive topic stores only the lowest offset of its messages, so every lease that is
    /// restored from the record gets that offset.
    pub(crate) physical_offset: PhysicalOffset,
    /// The position from which recovery must replay the revive topic to restore this lease. The record of the lease's
    /// checkpoint is at or after this position. The position is `None` if the checkpoint has no record in the revive
    /// topic.
    pub(crate) revive_position: Option<RevivePosition>,
    /// The offset of the message's copy in the internal topic `POP_KEPT`. The copy is made when retention is about to
    /// delete the original's commit log file.
    pub(crate) retention_copy_offset: Option<QueueOffset>,
}

/// The fields by which receipt handles and revive records identify a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CheckpointKey {
    /// The queue offset of the checkpoint's first message when it was created.
    pub(crate) start: QueueOffset,
    /// The time at which the messages became invisible.
    pub(crate) pop_time: Millis,
    /// How long the messages stay invisible, in milliseconds.
    pub(crate) invisible_time: i64,
    /// The queue of the revive topic that holds the checkpoint's records.
    pub(crate) revive_queue: QueueId,
    /// Whether the checkpoint belongs to an ordered pop.
    pub(crate) is_ordered: bool,
    /// The consumer group and the queue of the messages.
    pub(crate) queue: GroupQueue,
}

impl CheckpointKey {
    /// Returns the time at which the messages become visible again.
    #[must_use]
    pub(crate) fn visible_at(&self) -> Millis {
        self.pop_time.plus(self.invisible_time)
    }

    /// Returns the milliseconds until the messages become visible. The result never exceeds the invisible time, even if
    /// the clock of the broker that wrote the checkpoint was ahead.
    #[must_use]
    pub(crate) fn remaining_millis(&self, now: Millis) -> i64 {
        self.visible_at().since(now).min(self.invisible_time)
    }
}

/// The state of a checkpoint's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The messages wait for their acks until the given time.
    Invisible(Moment),
    /// The invisible time has ended, and the messages wait to be copied to the retry topic.
    Expired,
    /// The messages wait for the next pop to redeliver them from their own queue.
    Visible,
}

/// A set of leases in one queue that share an invisible time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// The identity of the checkpoint.
    pub(crate) key: CheckpointKey,
    /// The leases, sorted by queue offset.
    pub(crate) leases: SmallVec<Lease, 1>,
    /// The state of the messages.
    pub(crate) phase: Phase,
    /// If set, the next redelivery does not count as a delivery attempt (Java: `suspend`).
    pub(crate) skips_attempt_count: bool,
    /// Whether the checkpoint's ordered message was acknowledged while an earlier one was still unacknowledged.
    pub(crate) is_ack_deferred: bool,
    /// The `attemptId` of the pop request, by which the broker recognizes a retry of that request.
    pub(crate) attempt_id: Option<Arc<str>>,
    /// For a checkpoint replayed from the revive topic, the time by which all its acks are due to arrive there. A Java
    /// broker writes acks as timer messages, so they reach the revive topic only when their timers fire.
    pub(crate) acks_due_by: Option<Millis>,
    /// Whether the group's committed offset must not pass these messages. It is set for ordered messages, and for a
    /// checkpoint that is not in the commit log, whose messages would otherwise be skipped after a crash.
    pub(crate) pins_offset: bool,
    /// Whether the committed offset may be past these pinned messages nevertheless, because an unordered pop delivered them
    /// first. Otherwise such an offset proves that they were acknowledged.
    pub(crate) may_be_passed: bool,
}

impl Checkpoint {
    /// Creates a checkpoint whose invisible time begins now.
    #[must_use]
    pub(crate) fn new(key: CheckpointKey, leases: SmallVec<Lease, 1>, now: Moment) -> Checkpoint {
        Checkpoint {
            phase: Phase::Invisible(now.plus(key.invisible_time)),
            pins_offset: key.is_ordered,
            may_be_passed: false,
            key,
            leases,
            skips_attempt_count: false,
            is_ack_deferred: false,
            attempt_id: None,
            acks_due_by: None,
        }
    }

    /// Marks the checkpoint's ordered message as acknowledged ahead of an earlier one. The message then no longer
    /// blocks its queue, but it is redelivered if the earlier one is.
    #[must_use]
    pub(crate) fn with_deferred_ack(self) -> Checkpoint {
        Checkpoint { is_ack_deferred: true, phase: Phase::Visible, ..self }
    }

    /// Returns the lease of the message at `offset`.
    #[must_use]
    pub(crate) fn lease(&self, offset: QueueOffset) -> Option<&Lease> {
        self.leases.iter().find(|lease| lease.offset == offset)
    }

    /// Returns the revive positions of the leases. Usually all leases share one.
    pub(super) fn revive_positions(&self) -> impl Iterator<Item = RevivePosition> {
        self.leases
            .chunk_by(|one, next| one.revive_position == next.revive_position)
            .filter_map(|leases| leases[0].revive_position)
    }

    /// Notes in each lease that the checkpoint's record is about to be written to its revive queue, at offset `at` or
    /// later.
    pub(crate) fn set_revive_position(&mut self, at: QueueOffset) {
        self.leases.iter_mut().for_each(|lease| lease.revive_position = Some((self.key.revive_queue, at)));
    }

    /// Returns a lower bound of the commit log offsets of the checkpoint's messages.
    #[must_use]
    pub(crate) fn min_physical_offset(&self) -> PhysicalOffset {
        self.leases.iter().map(|lease| lease.physical_offset).min().unwrap_or_default()
    }
}
