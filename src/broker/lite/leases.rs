//! The messages of a queue that a group has got and not acknowledged (Java: `MemoryConsumerOrderInfoManager`).

use std::collections::{BTreeMap, BTreeSet};

use crate::broker::action::RequestId;
use crate::broker::consumption::offsets::TopicGroup;
use crate::protocol::ids::{Millis, Moment, QueueOffset};

/// One message that is out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    pub(super) offset: QueueOffset,
    /// How often it was handed out, without the times that do not count.
    pub(super) deliveries: u32,
    pub(super) visible: Moment,
    /// The time in its newest handle.
    pub(super) popped: Millis,
}

/// Messages that were handed out together.
#[derive(Debug)]
pub(super) struct Lease {
    /// Those without an acknowledgement, in order.
    pub(super) held: Vec<Held>,
    /// Behind the last of all.
    pub(super) end: QueueOffset,
    /// The poll that got them.
    pub(super) poll: RequestId,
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

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.running.first().map(|(until, _)| *until)
    }

    /// One whose time has run out, once.
    pub(super) fn next_over(&mut self, now: Moment) -> Option<TopicGroup> {
        self.next_deadline().filter(|until| *until <= now)?;
        self.running.pop_first().map(|(_, pair)| pair)
    }
}
