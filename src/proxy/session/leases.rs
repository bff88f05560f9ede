//! The messages that a push consumer holds, and when each is to be renewed. Pure.

use std::time::Duration;

use hashbrown::HashMap;

use crate::protocol::ids::PhysicalOffset;
use crate::proxy::Error;
use crate::proxy::receipts::{Delivery, Receipt};

/// A record: its broker and its place. A second delivery of it takes the place of the first.
type Key = (String, PhysicalOffset);

#[derive(Default)]
pub(super) struct Leases(HashMap<Key, Lease>);

#[derive(Clone)]
pub(super) struct Lease {
    group: String,
    topic: String,
    lite_topic: Option<String>,
    /// The newest one; the consumer has the first.
    receipt: String,
    is_renewed: bool,
    began: Duration,
    /// When the broker shows the message again.
    ends: Duration,
}

impl Lease {
    pub(super) fn delivery(&self) -> Result<Delivery<'_>, Error> {
        let receipt = Receipt::parse(&self.receipt)?;
        Ok(Delivery { group: &self.group, topic: &self.topic, lite_topic: self.lite_topic.as_deref(), receipt })
    }
}

impl Leases {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn add(&mut self, delivery: &Delivery<'_>, now: Duration) {
        let receipt = &delivery.receipt;
        let lease = Lease {
            group: delivery.group.to_owned(),
            topic: delivery.topic.to_owned(),
            lite_topic: delivery.lite_topic.map(str::to_owned),
            receipt: receipt.to_string(),
            is_renewed: receipt.is_renewed,
            began: now,
            ends: now + Duration::from_millis(receipt.handle.invisible_time.unsigned_abs()),
        };
        self.0.insert(key(receipt), lease);
    }

    pub(super) fn remove(&mut self, delivery: &Delivery<'_>) {
        self.0.remove(&key(&delivery.receipt));
    }

    /// Forgets those that have run out, and returns those of which half a `term` is left, unless they are older than `longest`.
    pub(super) fn due(&mut self, now: Duration, term: Duration, longest: Duration) -> Vec<Lease> {
        self.0.retain(|_, lease| now < lease.ends);
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
        let is_due = |lease: &&Lease| lease.is_renewed && lease.ends <= now + term / 2 && now < lease.began + longest;
        self.0.values().filter(is_due).cloned().collect()
    }

    /// Whether the consumer still holds the message under this lease.
    pub(super) fn has(&self, lease: &Lease) -> bool {
        let known = lease.delivery().ok().and_then(|delivery| self.0.get(&key(&delivery.receipt)));
        known.is_some_and(|known| known.began == lease.began)
    }

    pub(super) fn renewed(&mut self, lease: &Lease, receipt: &Receipt<'_>, ends: Duration) {
        if self.has(lease) {
            self.0.insert(key(receipt), Lease { receipt: receipt.to_string(), ends, ..lease.clone() });
        }
    }

    pub(super) fn all(&self) -> Vec<Lease> {
        self.0.values().cloned().collect()
    }
}

fn key(receipt: &Receipt<'_>) -> Key {
    (receipt.handle.broker_name.to_owned(), receipt.place)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delivery(receipt: &str) -> Delivery<'_> {
        Delivery { group: "g", topic: "t", lite_topic: None, receipt: Receipt::parse(receipt).unwrap() }
    }

    fn due(leases: &mut Leases, second: u64) -> Vec<Lease> {
        leases.due(Duration::from_secs(second), Duration::from_secs(60), Duration::from_secs(70))
    }

    #[test]
    fn a_lease_is_renewed_at_half_time_and_not_for_ever() {
        let mut leases = Leases::default();
        leases.add(&delivery("0 0 60000 0 0 ours 0 0 7 r"), Duration::ZERO);
        leases.add(&delivery("0 0 60000 0 0 javas 0 0 7"), Duration::ZERO);
        assert!(due(&mut leases, 29).is_empty());
        let first = due(&mut leases, 30);
        assert_eq!(first.len(), 1);
        leases.renewed(&first[0], &delivery("0 30000 60000 0 0 ours 0 0 7").receipt, Duration::from_secs(90));
        assert!(due(&mut leases, 59).is_empty());
        assert_eq!(due(&mut leases, 60)[0].receipt, "0 30000 60000 0 0 ours 0 0 7");
        assert_eq!((due(&mut leases, 70).len(), leases.len()), (0, 1));
        assert_eq!((due(&mut leases, 90).len(), leases.len()), (0, 0));
    }

    #[test]
    fn a_renewal_that_an_ack_has_overtaken_leaves_nothing() {
        let (mut leases, delivery) = (Leases::default(), delivery("0 0 60000 0 0 a 0 0 7 r"));
        leases.add(&delivery, Duration::ZERO);
        let renewing = due(&mut leases, 30);
        leases.remove(&delivery);
        leases.renewed(&renewing[0], &delivery.receipt, Duration::from_secs(90));
        assert_eq!(leases.len(), 0);
    }
}
