//! A group's position and lag in a queue (Java: `ConsumerLagCalculator`), as the metrics and the admin requests report
//! them. The broker's actor collects a [`GroupProgress`], and the store is read outside the actor.

use std::collections::BTreeMap;
use std::ops::Range;

use mqcontainer_protocol::filter::TagFilter;
use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
use mqcontainer_store::{Matches, QueueRange, ReadError, ReadMode, View};

use super::start::{QueueHistory, Start};
use super::{InFlight, QueueOffsets, TopicGroup};

/// How the broker knows where a group stands in the queues of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tracking {
    /// By its consumer offset. Without one, the group stands where it would start.
    Offsets(Start),
    /// The consumers may store their offsets elsewhere, or read only some queues. Without a consumer offset, the group
    /// stands at the end of what was delivered, or else at the end of the queue.
    Deliveries,
    /// Not at all, so the group has no lag. Broadcasting consumers keep their own offsets, and lite consumers do not read
    /// the parent topic's queues. A reset may have stored offsets for them, which they never advance.
    Untracked,
}

impl Tracking {
    /// Returns the offset of the first message that the group has not consumed. It may lie outside the queue's range.
    pub(crate) fn position(
        self,
        view: &View,
        topic: &str,
        queue: QueueId,
        committed: Option<QueueOffset>,
        delivered: Option<QueueOffset>,
    ) -> QueueOffset {
        let end = || view.queue_range(topic, queue).max;
        let position = match self {
            Tracking::Offsets(start) => committed.unwrap_or_else(|| QueueHistory::of(view, topic, queue).start(start)),
            Tracking::Deliveries => committed.or(delivered).unwrap_or_else(end),
            Tracking::Untracked => end(),
        };
        position.max(view.floor_offset(topic, queue))
    }
}

/// What the broker's actor knows of a group's consumption of one topic.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GroupProgress {
    pub(crate) pair: TopicGroup,
    pub(crate) tracking: Tracking,
    /// The group's tag filter, as far as the broker knows it.
    pub(crate) tags: TagFilter,
    /// The number of queues that the group can read.
    pub(crate) queue_count: i32,
    /// The consumer offset of each queue.
    pub(crate) committed: QueueOffsets,
    /// For each queue, the offset up to which messages have been delivered to the group.
    pub(crate) delivered: QueueOffsets,
    /// In-flight state of the queues consumed with POP, where an offset alone does not show what is acknowledged.
    pub(crate) pop_in_flight: BTreeMap<QueueId, InFlight>,
}

/// A group's lag in one queue, or the sum of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lag {
    /// Messages delivered but not yet consumed.
    pub(crate) in_flight: i64,
    /// Messages not yet delivered.
    pub(crate) ready: i64,
    /// The age of the oldest message that is not consumed, or 0 if there is none.
    pub(crate) age_millis: i64,
    /// The age of the oldest message that is not delivered, or 0 if there is none.
    pub(crate) ready_age_millis: i64,
    /// Whether some data was not in memory. The ages are then unknown, and the counts may ignore the filter.
    pub(crate) needs_disk_read: bool,
}

impl Lag {
    pub(crate) fn messages(self) -> i64 {
        self.in_flight + self.ready
    }

    #[must_use]
    pub(crate) fn plus(self, other: Lag) -> Lag {
        Lag {
            in_flight: self.in_flight + other.in_flight,
            ready: self.ready + other.ready,
            age_millis: self.age_millis.max(other.age_millis),
            ready_age_millis: self.ready_age_millis.max(other.ready_age_millis),
            needs_disk_read: self.needs_disk_read || other.needs_disk_read,
        }
    }
}

impl GroupProgress {
    pub(crate) fn queues(&self) -> impl Iterator<Item = QueueId> + use<> {
        (0..self.queue_count).map(QueueId)
    }

    /// See [`Tracking::position`].
    pub(crate) fn position(&self, view: &View, queue: QueueId) -> QueueOffset {
        let committed = self.committed.get(&queue).copied();
        self.tracking.position(view, &self.pair.topic, queue, committed, self.delivered.get(&queue).copied())
    }

    /// Returns the group's lag in one queue. With a tag filter, it is an estimate.
    pub(crate) fn lag(&self, view: &View, queue: QueueId, now: Millis, read_mode: ReadMode) -> Lag {
        if self.tracking == Tracking::Untracked {
            return Lag::default();
        }
        let topic = &*self.pair.topic;
        let position = self.position(view, queue);
        let QueueRange { min, max } = view.queue_range(topic, queue);
        let stored = |offset: QueueOffset| offset.max(min).min(max);
        let mut needs_disk_read = false;
        let mut matches = |offsets: Range<QueueOffset>| {
            view.estimate_matches(topic, queue, offsets.clone(), &self.tags, read_mode).unwrap_or_else(|error| {
                needs_disk_read |= matches!(error, ReadError::WouldBlock);
                Matches::all(offsets)
            })
        };
        let (in_flight, delivered) = match self.pop_in_flight.get(&queue) {
            Some(popped) => {
                let first = (popped.message_count > 0).then_some(popped.oldest_offset);
                (Matches { count: popped.message_count, first }, stored(popped.next_offset))
            }
            None => {
                let delivered = stored(self.delivered.get(&queue).map_or(position, |end| position.max(*end)));
                (matches(stored(position)..delivered), delivered)
            }
        };
        let ready = matches(delivered..max);
        let mut age = |offset: Option<QueueOffset>| {
            let time = offset.map(|offset| view.approximate_store_time(topic, queue, offset, read_mode));
            needs_disk_read |= matches!(time, Some(Err(ReadError::WouldBlock)));
            // A message that was just deleted or is corrupt has no age.
            time.and_then(Result::ok).flatten().map_or(0, |stored_at| now.since(stored_at).max(0))
        };
        let ready_age_millis = age(ready.first);
        let age_millis = age(in_flight.first).max(ready_age_millis);
        Lag { in_flight: in_flight.count, ready: ready.count, age_millis, ready_age_millis, needs_disk_read }
    }

    /// Returns the group's lag in all queues.
    pub(crate) fn total_lag(&self, view: &View, now: Millis, read_mode: ReadMode) -> Lag {
        self.queues().map(|queue| self.lag(view, queue, now, read_mode)).fold(Lag::default(), Lag::plus)
    }
}
