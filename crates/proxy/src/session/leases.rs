//! Leases. A lease is the Proxy's record of a message that a push consumer has received and not yet acknowledged. This
//! module schedules the renewal of each such message's invisible time, and does no I/O.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use hashbrown::HashMap;
use mqcontainer_protocol::ids::PhysicalOffset;

use crate::Error;
use crate::access::Requester;
use crate::receipts::{Delivery, Receipt};

/// Identifies a record by broker name and commit log offset. A redelivery of the record replaces the earlier lease.
type LeaseKey = (String, PhysicalOffset);

/// How long a response may take to reach its client. A response sent less than this long before a connection breaks may
/// be lost.
const TRANSIT_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Leases(HashMap<LeaseKey, Lease>);

#[derive(Clone)]
pub(super) struct Lease {
    group: String,
    topic: String,
    lite_topic: Option<String>,
    /// The latest receipt handle. Each renewal produces a new one, but the consumer has only the original.
    receipt: String,
    /// The user and access rights of the call that received the message. The lease is renewed only while the user still
    /// has those rights.
    requester: Requester,
    /// Whether the broker accepted the short invisible time that the Proxy asked for, which the Proxy must then keep
    /// renewing. A Java broker ignores that request and applies a long invisible time, which is not renewed.
    needs_renewal: bool,
    /// Whether a renewal or other visibility change is in progress.
    is_changing_visibility: bool,
    /// The remote address of the connection that carried the message.
    delivered_via: SocketAddr,
    /// Whether the consumer may never have received the message. Renewing it would then hide it from all consumers.
    may_be_lost: bool,
    /// When the message was delivered. Renewals do not change this time, so it distinguishes the lease from that of a
    /// later redelivery.
    started_at: Duration,
    /// When the broker makes the message visible again.
    expires_at: Duration,
}

impl Lease {
    pub(super) fn is_renewable(&self) -> bool {
        self.needs_renewal && !self.is_changing_visibility && !self.may_be_lost
    }

    /// Returns whether the lease is renewable and started less than `max_age` ago.
    pub(super) fn is_renewable_at(&self, now: Duration, max_age: Duration) -> bool {
        self.is_renewable() && now < self.started_at + max_age
    }

    pub(super) fn delivery(&self) -> Result<Delivery<'_>, Error> {
        let receipt = Receipt::parse(&self.receipt)?;
        Ok(Delivery {
            group: &self.group,
            topic: &self.topic,
            lite_topic: self.lite_topic.as_deref(),
            receipt,
            requester: &self.requester,
        })
    }
}

impl Leases {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn add(&mut self, delivery: &Delivery<'_>, delivered_via: SocketAddr, now: Duration) {
        let receipt = &delivery.receipt;
        let lease = Lease {
            group: delivery.group.to_owned(),
            topic: delivery.topic.to_owned(),
            lite_topic: delivery.lite_topic.map(str::to_owned),
            receipt: receipt.to_string(),
            requester: delivery.requester.clone(),
            needs_renewal: receipt.is_auto_renewed,
            is_changing_visibility: false,
            delivered_via,
            may_be_lost: false,
            started_at: now,
            expires_at: now + Duration::from_millis(receipt.handle.invisible_time.unsigned_abs()),
        };
        self.0.insert(lease_key(receipt), lease);
    }

    pub(super) fn remove(&mut self, delivery: &Delivery<'_>) {
        // A simple consumer has no leases, so avoid allocating the key.
        if !self.0.is_empty() {
            self.0.remove(&lease_key(&delivery.receipt));
        }
    }

    /// Stops renewing the messages that may have been in transit when the client's connection broke at `now`.
    ///
    /// A message counts as received only if its connection still worked `TRANSIT_TIME_MAX` after it was sent. The
    /// broken connection, from `peer`, is known to have worked until `last_call_at`, the start of its last call. The
    /// client's other connections count as working only until `now`, because the same failure may have affected them: a
    /// load balancer may spread one connection from the client over several connections to the Proxy.
    pub(super) fn on_connection_lost(&mut self, peer: SocketAddr, last_call_at: Duration, now: Duration) {
        for lease in self.0.values_mut() {
            let alive_until = if lease.delivered_via == peer { last_call_at } else { now };
            lease.may_be_lost |= alive_until < lease.started_at + TRANSIT_TIME_MAX;
        }
    }

    /// Returns the names of the brokers that hold the leased messages.
    pub(super) fn brokers(&self) -> BTreeSet<String> {
        let names: BTreeSet<&String> = self.0.keys().map(|(broker, _)| broker).collect();
        names.into_iter().cloned().collect()
    }

    /// Drops expired leases, and returns those due for renewal, grouped by broker. A lease is due if it is renewable,
    /// is younger than `max_age`, and expires within half of `lease_time`. The returned leases are marked as in
    /// `begin_visibility_changes`.
    pub(super) fn begin_due_renewals(
        &mut self,
        now: Duration,
        lease_time: Duration,
        max_age: Duration,
    ) -> Vec<Vec<Lease>> {
        self.0.retain(|_, lease| now < lease.expires_at);
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
        self.begin_visibility_changes(&|lease| {
            lease.is_renewable_at(now, max_age) && lease.expires_at <= now + lease_time / 2
        })
    }

    /// Marks the leases that match `is_selected` as having a change of invisible time in progress, and returns copies
    /// of them. They are grouped by broker, so that a hung broker does not delay the others.
    pub(super) fn begin_visibility_changes(&mut self, is_selected: &dyn Fn(&Lease) -> bool) -> Vec<Vec<Lease>> {
        let mut by_broker: HashMap<&str, Vec<Lease>> = HashMap::new();
        for ((broker, _), lease) in self.0.iter_mut().filter(|(_, lease)| is_selected(lease)) {
            lease.is_changing_visibility = true;
            by_broker.entry(broker).or_default().push(lease.clone());
        }
        by_broker.into_values().collect()
    }

    /// Returns whether the consumer still holds the message under this lease.
    pub(super) fn contains(&self, lease: &Lease) -> bool {
        let current = lease.delivery().ok().and_then(|delivery| self.0.get(&lease_key(&delivery.receipt)));
        current.is_some_and(|current| current.started_at == lease.started_at)
    }

    /// Completes a visibility change and stores `receipt`. `expires_at` is the new expiry, or `None` if the change
    /// failed.
    pub(super) fn finish_visibility_change(
        &mut self,
        lease: &Lease,
        receipt: &Receipt<'_>,
        expires_at: Option<Duration>,
    ) {
        if let Some(current) =
            self.0.get_mut(&lease_key(receipt)).filter(|current| current.started_at == lease.started_at)
        {
            (current.receipt, current.expires_at, current.is_changing_visibility) =
                (receipt.to_string(), expires_at.unwrap_or(lease.expires_at), false);
        }
    }
}

fn lease_key(receipt: &Receipt<'_>) -> LeaseKey {
    (receipt.handle.broker_name.to_owned(), receipt.physical_offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// Builds a delivery from a receipt handle such as `0 0 60000 0 0 a 0 0 7 r`. The fields that matter are the second
    /// (pop time), the third (invisible time in milliseconds), the sixth (broker name) and the ninth (commit log
    /// offset). A final `r` means that the Proxy renews the message.
    fn delivery(receipt: &str) -> Delivery<'_> {
        Delivery {
            group: "g",
            topic: "t",
            lite_topic: None,
            receipt: Receipt::parse(receipt).unwrap(),
            requester: &Requester::Proxy,
        }
    }

    /// Begins the renewals that are due at `second`, with a lease time of 60 s and a maximum age of 70 s.
    fn begin_due_at_second(leases: &mut Leases, second: u64) -> Vec<Lease> {
        leases
            .begin_due_renewals(Duration::from_secs(second), Duration::from_secs(60), Duration::from_secs(70))
            .concat()
    }

    #[test]
    fn a_lease_is_renewed_at_half_time_until_its_max_age() {
        let mut leases = Leases::default();
        // The Proxy renews the message from the mqcontainer broker ("native"), but not the one from the Java broker.
        leases.add(&delivery("0 0 60000 0 0 native 0 0 7 r"), peer(1), Duration::ZERO);
        leases.add(&delivery("0 0 60000 0 0 java 0 0 7"), peer(1), Duration::ZERO);
        assert!(begin_due_at_second(&mut leases, 29).is_empty());
        let first = begin_due_at_second(&mut leases, 30);
        assert_eq!((first.len(), begin_due_at_second(&mut leases, 31).len()), (1, 0));
        leases.finish_visibility_change(
            &first[0],
            &delivery("0 30000 60000 0 0 native 0 0 7").receipt,
            Some(Duration::from_secs(90)),
        );
        assert!(begin_due_at_second(&mut leases, 59).is_empty());
        let failed = begin_due_at_second(&mut leases, 60).remove(0);
        assert_eq!(failed.receipt, "0 30000 60000 0 0 native 0 0 7");
        leases.finish_visibility_change(&failed, &failed.delivery().unwrap().receipt, None);
        assert_eq!((begin_due_at_second(&mut leases, 70).len(), leases.len()), (0, 1));
        assert_eq!((begin_due_at_second(&mut leases, 90).len(), leases.len()), (0, 0));
    }

    #[test]
    fn a_broken_connection_ends_the_renewal_of_messages_in_transit_only() {
        let mut leases = Leases::default();
        // The broker names label the cases. Connection "a" (port 1) has its last call at 10 s and breaks at 20 s.
        // "a-old" was sent well before that call, and "a-new" just before it. On the client's other connection, "b-old"
        // was sent well before the break, and "b-new" just before it.
        for (broker, port, second) in [("a-old", 1, 0), ("a-new", 1, 9), ("b-old", 2, 9), ("b-new", 2, 19)] {
            leases.add(&delivery(&format!("0 0 60000 0 0 {broker} 0 0 7 r")), peer(port), Duration::from_secs(second));
        }
        leases.on_connection_lost(peer(1), Duration::from_secs(10), Duration::from_secs(20));
        let renewed: BTreeSet<String> = begin_due_at_second(&mut leases, 50)
            .iter()
            .map(|lease| lease_key(&lease.delivery().unwrap().receipt).0)
            .collect();
        assert_eq!(renewed, ["a-old", "b-old"].map(str::to_owned).into());
    }

    #[test]
    fn a_renewal_that_finishes_after_the_ack_does_not_restore_the_lease() {
        let (mut leases, delivery) = (Leases::default(), delivery("0 0 60000 0 0 a 0 0 7 r"));
        leases.add(&delivery, peer(1), Duration::ZERO);
        let renewing = begin_due_at_second(&mut leases, 30);
        leases.remove(&delivery);
        leases.finish_visibility_change(&renewing[0], &delivery.receipt, Some(Duration::from_secs(90)));
        assert_eq!(leases.len(), 0);
    }
}
