//! The credit of one group, a token bucket, and the claimants that wait for it.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use mqcontainer_protocol::ids::Moment;

use super::Claimant;

/// Credit is counted in thousandths of a message, so that one millisecond adds exactly `rate` of them.
const MESSAGE: i64 = 1_000;

/// Unused credit accrues for at most this long. A burst therefore adds at most 5% to the messages of ten seconds.
const BURST_MILLIS: i64 = 500;

/// A waiting claimant is served once the credit of this time has accrued, so that a high rate is not delivered in
/// batches of one message.
const BATCH_MILLIS: i64 = 50;

/// No claimant waits for more credit than the clients' default batch size.
const BATCH_MESSAGES_MAX: i64 = 32;

/// A claim that has not been repeated for this long has no poll left, because no poll is held for over 120 s.
const CLAIM_MILLIS_MAX: i64 = 125_000;

#[derive(Debug)]
struct Claim {
    /// The largest number of messages that one of the claimant's polls has asked for.
    messages: usize,
    repeated_at: Moment,
}

#[derive(Debug)]
pub(super) struct Throttle {
    /// Messages per second.
    rate: i64,
    /// The credit at `updated_at`. It is negative after a message was borrowed.
    credit: i64,
    updated_at: Moment,
    /// The waiting claimants. They are served round-robin in the order of their keys, and not of their arrival, in which
    /// a poll that times out before its turn would always start again at the back.
    claims: BTreeMap<Claimant, Claim>,
    last_served: Option<Claimant>,
    /// The messages for which credit is set aside until the end of the actor's turn.
    grants: BTreeMap<Claimant, usize>,
    /// The claimants whose turn came between two of their polls, with the time. They go first when they ask again.
    missed_turns: BTreeMap<Claimant, Moment>,
}

impl Throttle {
    pub(crate) fn paused(now: Moment) -> Throttle {
        Throttle {
            rate: 0,
            credit: 0,
            updated_at: now,
            claims: BTreeMap::new(),
            last_served: None,
            grants: BTreeMap::new(),
            missed_turns: BTreeMap::new(),
        }
    }

    /// Changes the rate. A higher one has credit for a batch at once.
    pub(crate) fn set_rate(&mut self, now: Moment, rate: u32) {
        self.accrue(now);
        let previous_rate = std::mem::replace(&mut self.rate, i64::from(rate));
        if self.rate > previous_rate {
            self.credit = self.credit.max(self.batch_credit());
        }
        self.credit = self.credit.min(self.credit_max());
    }

    fn is_paused(&self) -> bool {
        self.rate == 0
    }

    pub(crate) fn has_claim(&self, claimant: &Claimant) -> bool {
        self.claims.contains_key(claimant)
    }

    pub(crate) fn into_claimants(self) -> impl Iterator<Item = Claimant> {
        self.claims.into_keys()
    }

    /// Returns the number of messages that the claimant may read, or records its claim.
    pub(crate) fn take(&mut self, now: Moment, claimant: Claimant, wanted: usize) -> Option<usize> {
        self.accrue(now);
        if let Some(granted) = self.grants.remove(&claimant) {
            self.refund(granted.saturating_sub(wanted));
            return Some(granted.min(wanted));
        }
        // A client that polls its queues one after another could otherwise miss every turn of one of them. The credit of
        // that turn has gone to another claimant, so one message is borrowed.
        if !self.is_paused() && self.credit >= 0 && self.missed_turns.remove(&claimant).is_some() {
            let messages = self.withdraw(wanted);
            self.credit -= if messages == 0 { MESSAGE } else { 0 };
            return Some(messages.max(1));
        }
        if self.claims.is_empty() && self.credit >= self.batch_credit().min(credit_for(wanted)) {
            self.last_served = Some(claimant);
            return Some(self.withdraw(wanted));
        }
        let messages = self.claims.get(&claimant).map_or(wanted, |claim| claim.messages.max(wanted));
        self.claims.insert(claimant, Claim { messages, repeated_at: now });
        None
    }

    pub(crate) fn refund(&mut self, messages: usize) {
        self.credit = self.credit.saturating_add(credit_for(messages)).min(self.credit_max());
    }

    /// Returns the time from which [`Throttle::grant_next`] can serve a claim.
    pub(crate) fn next_grant_at(&self) -> Option<Moment> {
        if self.claims.is_empty() || self.is_paused() {
            return None;
        }
        let missing = (self.batch_credit() - self.credit).max(0);
        Some(self.updated_at.plus((missing + self.rate - 1) / self.rate))
    }

    /// Sets the available credit aside for the next claimant in turn.
    pub(crate) fn grant_next(&mut self, now: Moment) -> Option<Claimant> {
        self.accrue(now);
        let later = (self.last_served.as_ref().map_or(Unbounded, Excluded), Unbounded);
        let (next, _) = self.claims.range::<Claimant, _>(later).next().or_else(|| self.claims.first_key_value())?;
        let claimant = next.clone();
        let claim = self.claims.remove(&claimant)?;
        let messages = self.withdraw(claim.messages);
        self.grants.insert(claimant.clone(), messages);
        self.last_served = Some(claimant.clone());
        Some(claimant)
    }

    pub(crate) fn refund_unused_grants(&mut self) {
        for (claimant, messages) in std::mem::take(&mut self.grants) {
            self.refund(messages);
            self.missed_turns.insert(claimant, self.updated_at);
        }
    }

    pub(crate) fn remove_expired_claims(&mut self, now: Moment) {
        self.claims.retain(|_, claim| now.since(claim.repeated_at) < CLAIM_MILLIS_MAX);
        self.missed_turns.retain(|_, missed_at| now.since(*missed_at) < CLAIM_MILLIS_MAX);
    }

    fn accrue(&mut self, now: Moment) {
        let accrued = now.since(self.updated_at).max(0).saturating_mul(self.rate);
        self.credit = self.credit.saturating_add(accrued).min(self.credit_max());
        self.updated_at = now;
    }

    /// Removes the credit for as many whole messages as it covers, up to `messages_max`, and returns their number.
    fn withdraw(&mut self, messages_max: usize) -> usize {
        let messages = usize::try_from(self.credit / MESSAGE).unwrap_or(0).min(messages_max);
        self.credit -= credit_for(messages);
        messages
    }

    fn credit_max(&self) -> i64 {
        if self.is_paused() { 0 } else { (self.rate * BURST_MILLIS).max(MESSAGE) }
    }

    /// Returns the credit at which a waiting claimant is served.
    fn batch_credit(&self) -> i64 {
        (self.rate * BATCH_MILLIS / MESSAGE).clamp(1, BATCH_MESSAGES_MAX) * MESSAGE
    }
}

fn credit_for(messages: usize) -> i64 {
    i64::try_from(messages).unwrap_or(i64::MAX).saturating_mul(MESSAGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claimant_that_has_missed_its_turn_borrows_one_message() {
        let [first, second] = ["a", "b"].map(|client| Claimant::Lite { client: client.into() });
        let mut throttle = Throttle::paused(Moment(0));
        throttle.set_rate(Moment(0), 4);
        assert_eq!(throttle.take(Moment(0), first.clone(), 32), Some(1));
        assert_eq!(throttle.take(Moment(0), second.clone(), 32), None);
        assert_eq!(throttle.take(Moment(200), first.clone(), 32), None);
        assert_eq!(throttle.grant_next(Moment(250)), Some(second.clone()));
        throttle.refund_unused_grants();
        assert_eq!(throttle.grant_next(Moment(250)), Some(first.clone()));
        assert_eq!(throttle.take(Moment(250), first, 32), Some(1));

        assert_eq!(throttle.take(Moment(250), second.clone(), 32), Some(1));
        assert_eq!(throttle.take(Moment(250), second, 32), None);
        assert_eq!(throttle.next_grant_at(), Some(Moment(750)), "the borrowed message is paid back");
    }
}
