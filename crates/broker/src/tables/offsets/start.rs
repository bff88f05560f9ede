//! Where a group starts in a queue in which it has no offset. Pulls, pops, statistics and metrics all ask this module.
//!
//! The broker decides as long as it can offer the whole queue from the commit log: the group then starts at offset 0,
//! because the queue may be newer than the group. Otherwise the group starts where its client asks. `added_queues.rs`
//! gives the groups of a topic an offset in each new queue, so that they do not depend on this rule for long. From then
//! on, a group that asks for a time gets no offer that would replay a topic's history. An expiring group gets its offsets
//! from `engine/group_starts/` before it reads, and so does any group for which "the end" may be an earlier one.

use mqcontainer_protocol::ids::{QueueId, QueueOffset};
use mqcontainer_protocol::topic_name;
use mqcontainer_store::{QueueRange, View};

/// What a group's client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// The oldest message.
    First,
    /// The end of the queue, unless the broker offers an offset.
    End,
    /// The end of the queue, even if the broker has all of it. An expiring group stands there until it has offsets.
    NextMessage,
    /// The newest message, as a pop with `initMode` 1 does. `accepts_offer` is `initPopOffsetByCheckMsgInMem`.
    LastMessage { accepts_offer: bool },
}

/// The parts of a queue's state that decide where a group starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueHistory {
    range: QueueRange,
    is_retry: bool,
    is_first_archived: bool,
    is_last_archived: bool,
}

impl QueueHistory {
    /// Does not block.
    pub(crate) fn of(view: &View, topic: &str, queue: QueueId) -> QueueHistory {
        let range = view.queue_range(topic, queue);
        QueueHistory {
            range,
            is_retry: topic_name::is_retry(topic),
            is_first_archived: view.is_archived(topic, queue, range.min),
            is_last_archived: view.is_archived(topic, queue, range.max + -1),
        }
    }

    /// Returns the offset that the broker offers to a group without one, or `None` if it leaves that to the client.
    pub(crate) fn offer(self) -> Option<QueueOffset> {
        let is_whole_in_log = self.range.min.0 == 0 && !self.is_first_archived;
        // A retry topic holds only messages that its group has yet to consume.
        (is_whole_in_log || self.is_retry).then_some(self.range.min)
    }

    /// Like `offer`, for a group that must not receive a topic's history unless its client asks for it.
    pub(crate) fn offer_without_history(self) -> Option<QueueOffset> {
        self.offer().filter(|_| self.is_retry || self.range.max.0 == 0)
    }

    /// Returns the offset at which a group without one would start now.
    pub(crate) fn start(self, start: Start) -> QueueOffset {
        let QueueRange { min, max } = self.range;
        let (offer, requested) = match start {
            Start::First => (None, min),
            Start::End => (self.offer(), max),
            Start::NextMessage => (self.offer_without_history(), max),
            Start::LastMessage { accepts_offer } => {
                let last = if self.is_last_archived { max } else { min.max(max + -1) };
                (self.offer().filter(|_| accepts_offer || self.is_retry), last)
            }
        };
        offer.unwrap_or(requested)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_starts_at_the_first_message_if_the_log_has_the_whole_queue() {
        let starts = [
            Start::First,
            Start::End,
            Start::LastMessage { accepts_offer: true },
            Start::LastMessage { accepts_offer: false },
            Start::NextMessage,
        ];
        // The queue, the number of its messages that are archived, whether it holds retries, and the five results.
        let table = [
            (0..0, 0, false, [0, 0, 0, 0, 0]),
            (0..9, 0, false, [0, 0, 0, 8, 9]),
            (0..9, 4, false, [0, 9, 8, 8, 9]),
            (0..9, 9, false, [0, 9, 9, 9, 9]),
            (3..9, 0, false, [3, 9, 8, 8, 9]),
            (9..9, 0, false, [9, 9, 9, 9, 9]),
            (3..9, 0, true, [3, 3, 3, 3, 3]),
        ];
        for (offsets, archived, is_retry, expected) in table {
            let history = QueueHistory {
                range: QueueRange { min: QueueOffset(offsets.start), max: QueueOffset(offsets.end) },
                is_retry,
                is_first_archived: archived > 0,
                is_last_archived: archived == 9,
            };
            assert_eq!(starts.map(|start| history.start(start).0), expected, "{history:?}");
        }
    }
}
