//! Until when a master is sure to be the only one.
//!
//! The Controller elects nobody else while its lease lasts. When that is not renewed, the master asks those who could be elected to promise that they will
//! not lead for a moment, again and again: so a group outlives all its Controllers. Both are counted from when the question was sent.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocol::ids::{BrokerId, Moment};

/// For so long after a promise a replica does not lead, even if it is elected.
pub(super) const PROMISE_MILLIS: i64 = 1_000;

/// Promises are asked for from this long before the lease ends, and this often.
const ASK_BEFORE_MILLIS: i64 = 500;
const ASK_EVERY_MILLIS: i64 = 200;

/// The part of a lease or promise that is relied on: the other clock may be faster.
const RELIED_PERCENT: i64 = 90;

/// What a master was granted and promised.
#[derive(Debug, Default)]
pub(super) struct Lease {
    until: Moment,
    /// Anybody may be elected, so promises are worth nothing.
    elects_unclean: bool,
    promises: BTreeMap<BrokerId, Moment>,
    asked: Option<Moment>,
    /// Slaves whose answer is under way.
    open: BTreeSet<BrokerId>,
}

impl Lease {
    pub fn granted(&mut self, (sent, millis): (Moment, i64), elects_unclean: bool) {
        self.until = self.until.max(relied(sent, millis));
        self.elects_unclean = elects_unclean;
    }

    pub fn promised(&mut self, slave: BrokerId, sent: Moment) {
        let until = self.promises.entry(slave).or_default();
        *until = relied(sent, PROMISE_MILLIS).max(*until);
    }

    /// Whether none of those who could be elected leads now.
    pub fn holds(&self, now: Moment, mut electable: impl Iterator<Item = BrokerId>) -> bool {
        let has_promised = |slave| self.promises.get(&slave).is_some_and(|until| now < *until);
        now < self.until || !self.elects_unclean && electable.all(has_promised)
    }

    /// Whether every promise has run out, also one whose answer is still on its way.
    pub fn has_no_promises(&self, now: Moment) -> bool {
        self.asked.is_none_or(|asked| now >= relied(asked, PROMISE_MILLIS))
    }

    pub fn next_question(&self) -> Moment {
        let again = self.asked.map_or(Moment(0), |asked| asked.plus(ASK_EVERY_MILLIS));
        self.until.plus(-ASK_BEFORE_MILLIS).max(again)
    }

    /// Whether promises are asked for now.
    pub fn asks(&mut self, now: Moment) -> bool {
        let is_due = now >= self.next_question();
        if is_due {
            self.asked = Some(now);
        }
        is_due
    }

    /// Whether a question goes to this slave: not before the last one has ended, or a master that hears nothing would bind its successor again and again.
    pub fn asks_slave(&mut self, slave: BrokerId) -> bool {
        self.open.insert(slave)
    }

    /// The question to this slave was answered, or has failed.
    pub fn question_ended(&mut self, slave: BrokerId) {
        self.open.remove(&slave);
    }
}

fn relied(sent: Moment, millis: i64) -> Moment {
    sent.plus(millis * RELIED_PERCENT / 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_that_was_asked_for_may_count_until_it_would_have_run_out() {
        let mut lease = Lease::default();
        assert!(lease.asks(Moment(5_000)) && !lease.has_no_promises(Moment(5_899)));
        lease.promised(BrokerId(2), Moment(5_000));
        assert!(lease.has_no_promises(Moment(5_900)) && !lease.holds(Moment(5_900), [BrokerId(2)].into_iter()));
    }

    #[test]
    fn who_has_never_asked_has_no_promises_however_young_its_process_is() {
        assert!(Lease::default().has_no_promises(Moment(1)));
    }

    #[test]
    fn a_slave_has_one_question_at_a_time() {
        let (mut lease, [two, three]) = (Lease::default(), [2, 3].map(BrokerId));
        assert_eq!([two, three, two].map(|slave| lease.asks_slave(slave)), [true, true, false]);
        lease.question_ended(two);
        assert_eq!([two, three].map(|slave| lease.asks_slave(slave)), [true, false]);
    }

    #[test]
    fn after_its_lease_a_master_needs_the_promise_of_all_who_could_be_elected() {
        let mut lease = Lease::default();
        let holds = |lease: &Lease, now, slaves: &[i64]| lease.holds(Moment(now), slaves.iter().copied().map(BrokerId));
        lease.granted((Moment(0), 2_000), false);
        assert!(holds(&lease, 1_799, &[2, 3]) && !holds(&lease, 1_800, &[2, 3]) && holds(&lease, 9_000, &[]));
        lease.promised(BrokerId(2), Moment(1_500));
        assert!(!holds(&lease, 1_800, &[2, 3]));
        lease.promised(BrokerId(3), Moment(1_700));
        assert!(holds(&lease, 2_399, &[2, 3]) && !holds(&lease, 2_400, &[2, 3]));
        lease.granted((Moment(0), 2_000), true);
        assert!(!holds(&lease, 1_800, &[]), "anybody may be elected");
    }
}
