//! The master's lease: the time during which no other replica can be master.
//!
//! The Controller elects no other replica while the lease lasts. If the lease is not renewed, the master repeatedly
//! asks every electable slave for a promise not to become master for a short time, and may keep writing while it holds
//! all their promises. The group therefore stays writable even if all Controllers are down. The master measures a lease
//! or promise from the time of its request, so that it expires no later at the master than at the grantor.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::ids::{BrokerId, Moment};

/// How long after giving a promise a replica does not act as master, even if it is elected.
pub(super) const PROMISE_MILLIS: i64 = 1_000;

/// How long before the lease expires the master starts to request promises.
const PROMISE_REQUEST_ADVANCE_MILLIS: i64 = 500;
const PROMISE_REQUEST_INTERVAL_MILLIS: i64 = 200;

/// The master relies on only this percentage of the duration of a lease or promise, because the grantor's clock may run
/// faster than its own.
const SAFE_DURATION_PERCENT: i64 = 90;

/// The lease that the Controller granted to a master, and the promises of its slaves.
#[derive(Debug, Default)]
pub(super) struct MasterLease {
    expires_at: Moment,
    /// Whether `enableElectUncleanMaster` is set. A replica outside the SyncStateSet can then be elected, so promises
    /// guarantee nothing.
    allows_unclean_election: bool,
    promise_expiries: BTreeMap<BrokerId, Moment>,
    /// When the last round of promise requests started.
    last_request_at: Option<Moment>,
    /// The slaves with a promise request in flight.
    pending_requests: BTreeSet<BrokerId>,
}

impl MasterLease {
    /// Records a lease of `duration_millis` that the Controller granted in response to a request sent at `sent_at`.
    pub fn record_grant(&mut self, (sent_at, duration_millis): (Moment, i64), allows_unclean_election: bool) {
        self.expires_at = self.expires_at.max(safe_expiry(sent_at, duration_millis));
        self.allows_unclean_election = allows_unclean_election;
    }

    /// Records the promise that `slave` gave in response to a request sent at `sent_at`.
    pub fn record_promise(&mut self, slave: BrokerId, sent_at: Moment) {
        let expires_at = self.promise_expiries.entry(slave).or_default();
        *expires_at = safe_expiry(sent_at, PROMISE_MILLIS).max(*expires_at);
    }

    /// Returns whether it is certain that none of the `electable` slaves acts as master at the time `now`.
    pub fn is_valid(&self, now: Moment, mut electable: impl Iterator<Item = BrokerId>) -> bool {
        let has_promised = |slave| self.promise_expiries.get(&slave).is_some_and(|expires_at| now < *expires_at);
        now < self.expires_at || !self.allows_unclean_election && electable.all(has_promised)
    }

    /// Returns whether every promise that the master has requested has expired, including any whose response has not
    /// arrived yet.
    pub fn all_promises_expired(&self, now: Moment) -> bool {
        self.last_request_at.is_none_or(|requested_at| now >= safe_expiry(requested_at, PROMISE_MILLIS))
    }

    /// Returns when the next round of promise requests is due.
    pub fn next_request_at(&self) -> Moment {
        let next_round_at =
            self.last_request_at.map_or(Moment(0), |requested_at| requested_at.plus(PROMISE_REQUEST_INTERVAL_MILLIS));
        self.expires_at.plus(-PROMISE_REQUEST_ADVANCE_MILLIS).max(next_round_at)
    }

    /// Starts a round of promise requests if one is due, and returns whether it did.
    pub fn start_round_if_due(&mut self, now: Moment) -> bool {
        let is_due = now >= self.next_request_at();
        if is_due {
            self.last_request_at = Some(now);
        }
        is_due
    }

    /// Returns whether a promise request may be sent to this slave, and marks it as in flight. Only one request is in
    /// flight per slave. Otherwise a master that can send but not receive would keep making the slave renew its
    /// promise, and the slave could never take over.
    pub fn try_begin_request(&mut self, slave: BrokerId) -> bool {
        self.pending_requests.insert(slave)
    }

    /// Records that the request to this slave has completed or failed.
    pub fn finish_request(&mut self, slave: BrokerId) {
        self.pending_requests.remove(&slave);
    }
}

/// Returns until when the master may rely on a lease or promise of `duration_millis`.
fn safe_expiry(sent_at: Moment, duration_millis: i64) -> Moment {
    sent_at.plus(duration_millis * SAFE_DURATION_PERCENT / 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_promise_counts_as_outstanding_until_it_would_expire() {
        let mut lease = MasterLease::default();
        assert!(lease.start_round_if_due(Moment(5_000)) && !lease.all_promises_expired(Moment(5_899)));
        lease.record_promise(BrokerId(2), Moment(5_000));
        assert!(lease.all_promises_expired(Moment(5_900)) && !lease.is_valid(Moment(5_900), [BrokerId(2)].into_iter()));
    }

    #[test]
    fn new_lease_has_no_promises_right_after_process_start() {
        assert!(MasterLease::default().all_promises_expired(Moment(1)));
    }

    #[test]
    fn slave_has_at_most_one_pending_promise_request() {
        let (mut lease, [two, three]) = (MasterLease::default(), [2, 3].map(BrokerId));
        assert_eq!([two, three, two].map(|slave| lease.try_begin_request(slave)), [true, true, false]);
        lease.finish_request(two);
        assert_eq!([two, three].map(|slave| lease.try_begin_request(slave)), [true, false]);
    }

    #[test]
    fn expired_lease_needs_promises_from_all_electable_slaves() {
        let mut lease = MasterLease::default();
        let is_valid_at = |lease: &MasterLease, now, slaves: &[i64]| {
            lease.is_valid(Moment(now), slaves.iter().copied().map(BrokerId))
        };
        // The last argument is `allows_unclean_election`. The master relies on 90% of the lease, that is, 1800 ms.
        lease.record_grant((Moment(0), 2_000), false);
        assert!(
            is_valid_at(&lease, 1_799, &[2, 3])
                && !is_valid_at(&lease, 1_800, &[2, 3])
                && is_valid_at(&lease, 9_000, &[])
        );
        lease.record_promise(BrokerId(2), Moment(1_500));
        assert!(!is_valid_at(&lease, 1_800, &[2, 3]));
        lease.record_promise(BrokerId(3), Moment(1_700));
        assert!(is_valid_at(&lease, 2_399, &[2, 3]) && !is_valid_at(&lease, 2_400, &[2, 3]));
        lease.record_grant((Moment(0), 2_000), true);
        assert!(!is_valid_at(&lease, 1_800, &[]), "with unclean elections, any replica may be elected");
    }
}
