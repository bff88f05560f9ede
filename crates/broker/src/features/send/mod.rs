//! Sending messages (Java: `SendMessageProcessor`, `ReplyMessageProcessor`).
//!
//! `handlers/send/fast_path.rs` handles ordinary sends with as little work as possible in the actor, the broker's
//! single task. `handlers/send/mod.rs` is the general path for all other sends: rejections, new topics, delays, retries
//! and transactions. Fast failure of sends that waited too long is in `runtime/actor/fast_failure.rs`, because it needs
//! the actor's request queue.
//!
//! Invariants:
//! - The fast path and the general path give the same result.
//! - A message in a batch is stored as it would be alone. However, a batch is rejected if it is sent to a retry topic
//!   or if one of its messages begins a transaction.
//! - A value that changes delivery is understood or refused (`directives.rs`).
//! - A later copy of an accepted message, such as a retry or a dead letter, is never rejected for its size
//!   (`property_limit.rs`).

pub(crate) mod directives;
pub(crate) mod fast_path;
pub(crate) mod light_queues;
pub(crate) mod property_limit;
pub(crate) mod reply;
pub(crate) mod resend;
pub(crate) mod result;
#[cfg(test)]
mod tests;
pub mod unique_ids;

use mqcontainer_protocol::ids::QueueId;

use light_queues::LmqReservations;
use unique_ids::UniqueKeyGenerator;

/// The state that the broker keeps from one send to the next.
#[derive(Debug)]
pub(crate) struct SendState {
    pub unique_ids: UniqueKeyGenerator,
    pub queue_picker: QueuePicker,
    pub lmq_reservations: LmqReservations,
}

impl SendState {
    pub(crate) fn new(unique_ids: UniqueKeyGenerator) -> SendState {
        SendState { unique_ids, queue_picker: QueuePicker::default(), lmq_reservations: LmqReservations::default() }
    }
}

/// Picks queues for clients that leave the choice to the broker. It uses round robin instead of a random choice, so
/// that the broker's logic stays deterministic.
#[derive(Debug, Default)]
pub(crate) struct QueuePicker {
    counter: i32,
}

impl QueuePicker {
    pub(crate) fn pick(&mut self, queue_count: i32) -> QueueId {
        self.counter = self.counter.wrapping_add(1) & i32::MAX;
        QueueId(self.counter % queue_count.max(1))
    }

    /// Returns the queue that a producer has requested, or picks one if its id is negative.
    pub(crate) fn pick_unless_chosen(&mut self, requested: QueueId, queue_count: i32) -> QueueId {
        if requested.0 < 0 { self.pick(queue_count) } else { requested }
    }
}
