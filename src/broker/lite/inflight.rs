//! The messages of a queue that a group has got and not acknowledged (Java: `MemoryConsumerOrderInfoManager`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::broker::engine::request::RequestId;
use crate::broker::offsets::TopicGroup;
use crate::protocol::ids::{Millis, Moment, QueueOffset};

/// How far pop times may run ahead of the wall clock to stay distinct.
const CLOCK_LEAD_MILLIS_MAX: i64 = 1_000;

/// Gives out the pop times of handles. A handle says nothing else about its delivery, so two deliveries of one offset
/// must get different times, even within one millisecond.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PopClock {
    time: Millis,
    is_in_use: bool,
}

impl PopClock {
    pub(super) fn read(&mut self, now: Millis) -> Millis {
        if !(0..=CLOCK_LEAD_MILLIS_MAX).contains(&self.time.since(now)) {
            self.time = now;
        }
        self.is_in_use = true;
        self.time
    }

    /// The time for a handle that follows the `newest` one of its delivery.
    pub(super) fn next_after(&mut self, newest: Millis, now: Millis) -> Millis {
        if self.time == newest {
            self.tick();
        }
        self.read(now).max(newest)
    }

    /// A delivery is over: later handles differ from all that were given out.
    pub(super) fn tick(&mut self) {
        if std::mem::take(&mut self.is_in_use) {
            self.time = self.time.plus(1);
        }
    }
}

/// One message that is out.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlightMessage {
    pub(super) offset: QueueOffset,
    /// How often it was handed out, without the times that do not count.
    pub(super) deliveries: u32,
    pub(super) visible_at: Moment,
    /// The times in the first and in the newest handle of this delivery.
    pub(super) first_pop_time: Millis,
    pub(super) last_pop_time: Millis,
}

impl InFlightMessage {
    /// Whether a handle names this delivery.
    pub(super) fn matches_handle(&self, offset: QueueOffset, pop_time: Millis) -> bool {
        self.offset == offset && (self.first_pop_time..=self.last_pop_time).contains(&pop_time)
    }
}

/// Messages that were handed out together.
#[derive(Debug)]
pub(super) struct QueueLease {
    /// Those without an acknowledgement, in order.
    pub(super) unacked: Vec<InFlightMessage>,
    /// Behind the last of all.
    pub(super) end: QueueOffset,
    /// The poll that got them, and its client.
    pub(super) poll: RequestId,
    pub(super) client: Arc<str>,
}

impl QueueLease {
    /// Until then the group gets nothing of the queue.
    pub(super) fn expires_at(&self) -> Option<Moment> {
        self.unacked.iter().map(|message| message.visible_at).max()
    }

    /// Where the group goes on.
    pub(super) fn consumer_offset(&self) -> QueueOffset {
        self.unacked.first().map_or(self.end, |message| message.offset)
    }

    /// The messages come again at that time, and this delivery does not count.
    pub(super) fn suspend(&mut self, visible_at: Moment) {
        for message in &mut self.unacked {
            (message.deliveries, message.visible_at) = (message.deliveries.saturating_sub(1), visible_at);
        }
    }
}

#[derive(Default)]
pub(super) struct Leases {
    /// Also those that are over: they know how often their messages came.
    all: BTreeMap<TopicGroup, QueueLease>,
    by_expiry: BTreeSet<(Moment, TopicGroup)>,
    pub(super) clock: PopClock,
}

impl Leases {
    pub(super) fn pairs(&self) -> impl Iterator<Item = &TopicGroup> {
        self.all.keys()
    }

    pub(super) fn get(&self, pair: &TopicGroup) -> Option<&QueueLease> {
        self.all.get(pair)
    }

    pub(super) fn is_blocked(&self, pair: &TopicGroup, now: Moment) -> bool {
        self.get(pair).and_then(QueueLease::expires_at).is_some_and(|until| now < until)
    }

    /// One that holds nothing is not kept.
    pub(super) fn insert(&mut self, pair: &TopicGroup, lease: QueueLease) {
        if let Some(until) = lease.expires_at() {
            self.by_expiry.insert((until, pair.clone()));
            self.all.insert(pair.clone(), lease);
        }
    }

    pub(super) fn remove(&mut self, pair: &TopicGroup) -> Option<QueueLease> {
        let lease = self.all.remove(pair)?;
        self.by_expiry.remove(&(lease.expires_at()?, pair.clone()));
        Some(lease)
    }

    /// Ends a lease, so that no handle given out so far counts for its queue.
    pub(super) fn revoke(&mut self, pair: &TopicGroup) {
        self.remove(pair);
        self.clock.tick();
    }

    pub(super) fn revoke_unless_held_by(&mut self, pair: &TopicGroup, client: &str) {
        if self.get(pair).is_some_and(|lease| *lease.client != *client) {
            self.revoke(pair);
        }
    }

    pub(super) fn revoke_all(&mut self, should_revoke: impl Fn(&TopicGroup) -> bool) {
        for pair in self.pairs().filter(|pair| should_revoke(pair)).cloned().collect::<Vec<_>>() {
            self.remove(&pair);
        }
        self.clock.tick();
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.by_expiry.first().map(|(until, _)| *until)
    }

    /// One whose time has run out, once.
    pub(super) fn pop_expired(&mut self, now: Moment) -> Option<TopicGroup> {
        self.next_deadline().filter(|until| *until <= now)?;
        self.clock.tick();
        self.by_expiry.pop_first().map(|(_, pair)| pair)
    }
}
