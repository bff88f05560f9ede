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
    pub(super) fn after(&mut self, newest: Millis, now: Millis) -> Millis {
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
pub(super) struct Held {
    pub(super) offset: QueueOffset,
    /// How often it was handed out, without the times that do not count.
    pub(super) deliveries: u32,
    pub(super) visible: Moment,
    /// The times in the first and in the newest handle of this delivery.
    pub(super) since: Millis,
    pub(super) popped: Millis,
}

impl Held {
    /// Whether a handle names this delivery.
    pub(super) fn is(&self, offset: QueueOffset, pop_time: Millis) -> bool {
        self.offset == offset && (self.since..=self.popped).contains(&pop_time)
    }
}

/// Messages that were handed out together.
#[derive(Debug)]
pub(super) struct Lease {
    /// Those without an acknowledgement, in order.
    pub(super) held: Vec<Held>,
    /// Behind the last of all.
    pub(super) end: QueueOffset,
    /// The poll that got them, and its client.
    pub(super) poll: RequestId,
    pub(super) client: Arc<str>,
}

impl Lease {
    /// Until then the group gets nothing of the queue.
    pub(super) fn until(&self) -> Option<Moment> {
        self.held.iter().map(|held| held.visible).max()
    }

    /// Where the group goes on.
    pub(super) fn position(&self) -> QueueOffset {
        self.held.first().map_or(self.end, |held| held.offset)
    }

    /// The messages come again at that time, and this delivery does not count.
    pub(super) fn suspend(&mut self, visible: Moment) {
        for held in &mut self.held {
            (held.deliveries, held.visible) = (held.deliveries.saturating_sub(1), visible);
        }
    }
}

#[derive(Default)]
pub(super) struct Leases {
    /// Also those that are over: they know how often their messages came.
    all: BTreeMap<TopicGroup, Lease>,
    running: BTreeSet<(Moment, TopicGroup)>,
    pub(super) clock: PopClock,
}

impl Leases {
    pub(super) fn pairs(&self) -> impl Iterator<Item = &TopicGroup> {
        self.all.keys()
    }

    pub(super) fn get(&self, pair: &TopicGroup) -> Option<&Lease> {
        self.all.get(pair)
    }

    pub(super) fn blocks(&self, pair: &TopicGroup, now: Moment) -> bool {
        self.get(pair).and_then(Lease::until).is_some_and(|until| now < until)
    }

    /// One that holds nothing is not kept.
    pub(super) fn insert(&mut self, pair: &TopicGroup, lease: Lease) {
        if let Some(until) = lease.until() {
            self.running.insert((until, pair.clone()));
            self.all.insert(pair.clone(), lease);
        }
    }

    pub(super) fn remove(&mut self, pair: &TopicGroup) -> Option<Lease> {
        let lease = self.all.remove(pair)?;
        self.running.remove(&(lease.until()?, pair.clone()));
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

    pub(super) fn revoke_all(&mut self, ends: impl Fn(&TopicGroup) -> bool) {
        for pair in self.pairs().filter(|pair| ends(pair)).cloned().collect::<Vec<_>>() {
            self.remove(&pair);
        }
        self.clock.tick();
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.running.first().map(|(until, _)| *until)
    }

    /// One whose time has run out, once.
    pub(super) fn next_over(&mut self, now: Moment) -> Option<TopicGroup> {
        self.next_deadline().filter(|until| *until <= now)?;
        self.clock.tick();
        self.running.pop_first().map(|(_, pair)| pair)
    }
}
