//! In-flight messages of lite topics: those delivered to a group and not yet acknowledged (Java:
//! `MemoryConsumerOrderInfoManager`).
//!
//! Each delivered batch is recorded as a *lease*, which blocks its queue for the group until the batch is acknowledged
//! or its invisible time ends. Leases are keyed by `pair`: the lite topic's queue name and the consumer group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer_protocol::ids::{Millis, Moment, QueueOffset};

use crate::basics::request::RequestId;
use crate::tables::offsets::TopicGroup;

/// How far pop times may run ahead of the wall clock. They get ahead when several distinct pop times are needed within
/// one millisecond.
const CLOCK_LEAD_MILLIS_MAX: i64 = 1_000;

/// Issues the pop times of receipt handles. Only the pop time tells which delivery of a message a handle belongs to, so
/// two deliveries of one message must get different times, even within one millisecond.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PopClock {
    time: Millis,
    /// Whether `time` has been issued in a receipt handle. If so, the next `tick` must advance `time`.
    has_issued_time: bool,
}

impl PopClock {
    /// Returns the clock's time as the pop time for a new receipt handle. If the clock is behind `now` or too far
    /// ahead, it is first set to `now`.
    pub(super) fn issue(&mut self, now: Millis) -> Millis {
        if !(0..=CLOCK_LEAD_MILLIS_MAX).contains(&self.time.since(now)) {
            self.time = now;
        }
        self.has_issued_time = true;
        self.time
    }

    /// Returns the pop time for the new handle that an in-flight message gets when its invisible time is changed.
    /// `previous` is the pop time in the message's newest handle so far.
    pub(super) fn next_after(&mut self, previous: Millis, now: Millis) -> Millis {
        if self.time == previous {
            self.tick();
        }
        self.issue(now).max(previous)
    }

    /// Advances the clock when a delivery ends, so that later handles differ from all earlier ones.
    pub(super) fn tick(&mut self) {
        if std::mem::take(&mut self.has_issued_time) {
            self.time = self.time.plus(1);
        }
    }
}

/// A message that was delivered and is not acknowledged yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlightMessage {
    pub(super) offset: QueueOffset,
    /// The number of deliveries, excluding those that `QueueLease::redeliver_without_counting` exempted from counting
    /// as an attempt.
    pub(super) deliveries: u32,
    pub(super) visible_at: Moment,
    /// The pop time in the first receipt handle of this delivery.
    pub(super) first_pop_time: Millis,
    /// The pop time in the newest receipt handle. Each change of the invisible time issues a new handle.
    pub(super) last_pop_time: Millis,
}

impl InFlightMessage {
    /// Returns whether a handle with this offset and pop time refers to this delivery.
    pub(super) fn matches_handle(&self, offset: QueueOffset, pop_time: Millis) -> bool {
        self.offset == offset && (self.first_pop_time..=self.last_pop_time).contains(&pop_time)
    }
}

/// A batch of messages from one queue that were delivered to a group together.
#[derive(Clone, Debug)]
pub(crate) struct QueueLease {
    /// The unacknowledged messages, in offset order.
    pub(super) unacked: Vec<InFlightMessage>,
    /// The offset after the last message of the batch.
    pub(super) end: QueueOffset,
    /// The pop request that received the batch, or `None` if the lease comes from a snapshot.
    pub(super) pop_request_id: Option<RequestId>,
    /// Whether the messages have yet to be read for that request.
    pub(super) is_being_read: bool,
    /// The id of the client that sent that request.
    pub(crate) client: Arc<str>,
}

impl QueueLease {
    /// Returns when the lease expires. Until then the group receives nothing else from the queue.
    pub(super) fn expires_at(&self) -> Option<Moment> {
        self.unacked.iter().map(|message| message.visible_at).max()
    }

    /// Returns the offset from which the group resumes.
    pub(super) fn consumer_offset(&self) -> QueueOffset {
        self.unacked.first().map_or(self.end, |message| message.offset)
    }

    /// Schedules redelivery at `visible_at` without counting the current delivery as an attempt.
    pub(super) fn redeliver_without_counting(&mut self, visible_at: Moment) {
        self.is_being_read = false;
        for message in &mut self.unacked {
            (message.deliveries, message.visible_at) = (message.deliveries.saturating_sub(1), visible_at);
        }
    }
}

/// The leases of all lite topics, at most one per queue and group.
#[derive(Default)]
pub(crate) struct Leases {
    /// All leases. Expired ones are kept because they hold the delivery counts of their messages.
    all: BTreeMap<TopicGroup, QueueLease>,
    by_expiry: BTreeSet<(Moment, TopicGroup)>,
    pub(super) clock: PopClock,
}

impl Leases {
    pub(super) fn topic_groups(&self) -> impl Iterator<Item = &TopicGroup> {
        self.all.keys()
    }

    pub(crate) fn get(&self, pair: &TopicGroup) -> Option<&QueueLease> {
        self.all.get(pair)
    }

    /// Returns whether an unexpired lease keeps the group from receiving further messages of the queue.
    pub(super) fn is_blocked(&self, pair: &TopicGroup, now: Moment) -> bool {
        self.get(pair).and_then(QueueLease::expires_at).is_some_and(|expires_at| now < expires_at)
    }

    /// Returns whether the queue's next delivery repeats a failed attempt.
    pub(super) fn is_retry_due(&self, pair: &TopicGroup, now: Moment) -> bool {
        let first = self.get(pair).and_then(|lease| lease.unacked.first());
        first.is_some_and(|message| message.deliveries > 0) && !self.is_blocked(pair, now)
    }

    /// Stores a lease, unless all its messages are acknowledged.
    pub(super) fn insert(&mut self, pair: &TopicGroup, lease: QueueLease) {
        if let Some(expires_at) = lease.expires_at() {
            self.by_expiry.insert((expires_at, pair.clone()));
            self.all.insert(pair.clone(), lease);
        }
    }

    pub(super) fn remove(&mut self, pair: &TopicGroup) -> Option<QueueLease> {
        let lease = self.all.remove(pair)?;
        self.by_expiry.remove(&(lease.expires_at()?, pair.clone()));
        Some(lease)
    }

    /// Ends a lease, which invalidates all handles issued so far for its queue and group.
    pub(crate) fn revoke(&mut self, pair: &TopicGroup) {
        self.remove(pair);
        self.clock.tick();
    }

    pub(super) fn revoke_unless_held_by(&mut self, pair: &TopicGroup, client: &str) {
        if self.get(pair).is_some_and(|lease| *lease.client != *client) {
            self.revoke(pair);
        }
    }

    pub(crate) fn revoke_matching(&mut self, should_revoke: impl Fn(&TopicGroup) -> bool) {
        for pair in self.topic_groups().filter(|pair| should_revoke(pair)).cloned().collect::<Vec<_>>() {
            self.remove(&pair);
        }
        self.clock.tick();
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.by_expiry.first().map(|(expires_at, _)| *expires_at)
    }

    /// Returns the queue and group of an expired lease. Each expiry is reported once, and the lease itself is kept.
    pub(super) fn take_expired(&mut self, now: Moment) -> Option<TopicGroup> {
        self.next_deadline().filter(|expires_at| *expires_at <= now)?;
        self.clock.tick();
        self.by_expiry.pop_first().map(|(_, pair)| pair)
    }
}
