//! What is known of messages in flight.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::broker::offsets::TopicGroup;
use crate::protocol::ids::{Millis, Moment, PhysicalOffset, QueueId, QueueOffset};

/// A queue as one group reads it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupQueue {
    /// The topic that holds the messages, and the group.
    pub topic_group: TopicGroup,
    /// The queue.
    pub id: QueueId,
}

/// A place in the revive topic.
pub type RevivePosition = (QueueId, QueueOffset);

/// Names a checkpoint as long as the table is in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CheckpointId(pub(super) u64);

/// One message in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// Its place in its queue.
    pub offset: QueueOffset,
    /// When this delivery began. Every handle from then on is valid for it; older ones are of deliveries that are over.
    pub delivered_at: Millis,
    /// How often it was given out again from its place.
    pub redeliveries: i32,
    /// It lies here in the log, or later.
    pub physical_offset: PhysicalOffset,
    /// Who reads the revive topic from this place on learns of it; none when the log does not know of it.
    pub revive_position: Option<RevivePosition>,
    /// Its place in the topic of kept messages, once retention has wanted its file.
    pub kept_offset: Option<QueueOffset>,
}

/// What handles and records name a checkpoint by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointKey {
    /// Where it began when it was made.
    pub start: QueueOffset,
    /// Since when its messages are invisible.
    pub pop_time: Millis,
    /// For how many milliseconds.
    pub invisible_time: i64,
    /// Where its records go.
    pub revive_queue: QueueId,
    /// Of an ordered pop.
    pub is_ordered: bool,
    /// Whose messages, of which queue.
    pub queue: GroupQueue,
}

impl CheckpointKey {
    /// When its messages come again.
    #[must_use]
    pub fn visible_at(&self) -> Millis {
        self.pop_time.plus(self.invisible_time)
    }

    /// Milliseconds until then: no more than were asked for, whatever the clock of its writer said.
    #[must_use]
    pub fn remaining_millis(&self, now: Millis) -> i64 {
        self.visible_at().since(now).min(self.invisible_time)
    }
}

/// What a checkpoint's messages wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// For their acks, until then.
    Invisible(Moment),
    /// To be copied to the retry topic.
    Expired,
    /// For the next pop, in their place.
    Visible,
}

/// Leases of one queue that end together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// Its name.
    pub key: CheckpointKey,
    /// In the order of their offsets.
    pub leases: SmallVec<[Lease; 1]>,
    /// What they wait for.
    pub phase: Phase,
    /// Their coming again does not count as another attempt.
    pub is_suspended: bool,
    /// Its ordered message was acknowledged, but an earlier one was not yet.
    pub is_ack_deferred: bool,
    /// `attemptId` of the pop.
    pub attempt_id: Option<Arc<str>>,
    /// Of one that was read from the log: a Java broker's acks for it may be in timers until then.
    pub acks_due_by: Option<Millis>,
    /// The committed offset stays before its messages: they are ordered, or the log does not know of them.
    pub pins_offset: bool,
}

impl Checkpoint {
    /// One whose invisible time begins now.
    #[must_use]
    pub fn new(key: CheckpointKey, leases: SmallVec<[Lease; 1]>, now: Moment) -> Checkpoint {
        Checkpoint {
            phase: Phase::Invisible(now.plus(key.invisible_time)),
            pins_offset: key.is_ordered,
            key,
            leases,
            is_suspended: false,
            is_ack_deferred: false,
            attempt_id: None,
            acks_due_by: None,
        }
    }

    /// The same checkpoint after an ack that is deferred. It does not block its queue, and its message comes again if an
    /// earlier one does.
    #[must_use]
    pub fn with_deferred_ack(self) -> Checkpoint {
        Checkpoint { is_ack_deferred: true, phase: Phase::Visible, ..self }
    }

    /// The lease of a message.
    #[must_use]
    pub fn lease(&self, offset: QueueOffset) -> Option<&Lease> {
        self.leases.iter().find(|lease| lease.offset == offset)
    }

    /// Those of its leases; as a rule they have the same one.
    pub(super) fn revive_positions(&self) -> impl Iterator<Item = RevivePosition> {
        self.leases
            .chunk_by(|one, next| one.revive_position == next.revive_position)
            .filter_map(|same| same[0].revive_position)
    }

    /// Its record is about to be written, here or later in its queue of the revive topic.
    pub fn set_revive_position(&mut self, at: QueueOffset) {
        self.leases.iter_mut().for_each(|lease| lease.revive_position = Some((self.key.revive_queue, at)));
    }

    /// From where on it needs the log.
    #[must_use]
    pub fn min_physical_offset(&self) -> PhysicalOffset {
        self.leases.iter().map(|lease| lease.physical_offset).min().unwrap_or_default()
    }
}
