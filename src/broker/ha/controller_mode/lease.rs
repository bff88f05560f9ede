//! Until when a master is sure to be the only one.
//!
//! The Controller elects nobody else while its lease lasts. When that is not renewed, the master asks those who could be elected to promise that they will
//! not lead for a moment, again and again: so a group outlives all its Controllers. Both are counted from when the question was sent.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocol::ids::{BrokerId, Moment};

/// For so long after a promise a replica does not lead, even if it is elected.
pub(super) const PROMISE_MILLIS: i64 = 1_000;

/// Promises are asked for from this long before the lease ends, and this often.
const PROMISE_REQUEST_LEAD_MILLIS: i64 = 500;
const PROMISE_REQUEST_INTERVAL_MILLIS: i64 = 200;

/// The part of a lease or promise that is relied on: the other clock may be faster.
const SAFE_DURATION_PERCENT: i64 = 90;

/// What a master was granted and promised.
#[derive(Debug, Default)]
pub(super) struct MasterLease {
    expires_at: Moment,
    /// Anybody may be elected, so promises are worth nothing.
    elects_unclean: bool,
    promises: BTreeMap<BrokerId, Moment>,
    last_request_at: Option<Moment>,
    /// Slaves whose answer is under way.
    pending_requests: BTreeSet<BrokerId>,
}

impl MasterLease {
    pub fn record_grant(&mut self, (sent_at, millis): (Moment, i64), elects_unclean: bool) {
        self.expires_at = self.expires_at.max(safe_expiry(sent_at, millis));
        self.elects_unclean = elects_unclean;
    }

    pub fn record_promise(&mut self, slave: BrokerId, sent_at: Moment) {
        let until = self.promises.entry(slave).or_default();
        *until = safe_expiry(sent_at, PROMISE_MILLIS).max(*until);
    }

    /// Whether none of those who could be elected leads now.
    pub fn is_valid(&self, now: Moment, mut electable: impl Iterator<Item = BrokerId>) -> bool {
        let has_promised = |slave| self.promises.get(&slave).is_some_and(|until| now < *until);
        now < self.expires_at || !self.elects_unclean && electable.all(has_promised)
    }

    /// Whether every promise has run out, also one whose answer is still on its way.
    pub fn has_no_promises(&self, now: Moment) -> bool {
        self.last_request_at.is_none_or(|requested_at| now >= safe_expiry(requested_at, PROMISE_MILLIS))
    }

    pub fn next_request_at(&self) -> Moment {
        let again =
            self.last_request_at.map_or(Moment(0), |requested_at| requested_at.plus(PROMISE_REQUEST_INTERVAL_MILLIS));
        self.expires_at.plus(-PROMISE_REQUEST_LEAD_MILLIS).max(again)
    }

    /// Whether promises are asked for now.
    pub fn start_round_if_due(&mut self, now: Moment) -> bool {
        let is_due = now >= self.next_request_at();
        if is_due {
            self.last_request_at = Some(now);
        }
        is_due
    }

    /// Whether a question goes to this slave: not before the last one has ended, or a master that hears nothing would bind its successor again and again.
    pub fn try_begin_request(&mut self, slave: BrokerId) -> bool {
        self.pending_requests.insert(slave)
    }

    /// The question to this slave was answered, or has failed.
    pub fn finish_request(&mut self, slave: BrokerId) {
        self.pending_requests.remove(&slave);
    }
}

fn safe_expiry(sent_at: Moment, millis: i64) -> Moment {
    sent_at.plus(millis * SAFE_DURATION_PERCENT / 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_promise_counts_as_outstanding_until_it_would_expire() {
        let mut lease = MasterLease::default();
        assert!(lease.start_round_if_due(Moment(5_000)) && !lease.has_no_promises(Moment(5_899)));
        lease.record_promise(BrokerId(2), Moment(5_000));
        assert!(lease.has_no_promises(Moment(5_900)) && !lease.is_valid(Moment(5_900), [BrokerId(2)].into_iter()));
    }

    #[test]
    fn new_lease_has_no_promises_right_after_process_start() {
        assert!(MasterLease::default().has_no_promises(Moment(1)));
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
        let holds = |lease: &MasterLease, now, slaves: &[i64]| {
            lease.is_valid(Moment(now), slaves.iter().copied().map(BrokerId))
        };
        lease.record_grant((Moment(0), 2_000), false);
        assert!(holds(&lease, 1_799, &[2, 3]) && !holds(&lease, 1_800, &[2, 3]) && holds(&lease, 9_000, &[]));
        lease.record_promise(BrokerId(2), Moment(1_500));
        assert!(!holds(&lease, 1_800, &[2, 3]));
        lease.record_promise(BrokerId(3), Moment(1_700));
        assert!(holds(&lease, 2_399, &[2, 3]) && !holds(&lease, 2_400, &[2, 3]));
        lease.record_grant((Moment(0), 2_000), true);
        assert!(!holds(&lease, 1_800, &[]), "anybody may be elected");
    }
}
