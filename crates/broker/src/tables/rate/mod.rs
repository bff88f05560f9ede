//! The rate limits and pauses of consumer groups. Pulls, pops and lite pops share this one mechanism.
//!
//! A limited group has a *throttle*, in which *credit* accrues at the group's rate, one unit for each message
//! (`throttle.rs`). A paused group has the rate 0.
//!
//! 1. A feature that has messages for a poll calls `Throttles::take`, and reads at most as many as it gets credit for.
//!    It asks only when there are messages, so the polls of idle queues tie up no credit.
//! 2. If it gets none, it holds the poll, and the throttle remembers a *claim*.
//! 3. When there is credit again, `Throttles::grant_due` sets some aside for the next claimant in turn. The feature
//!    then repeats step 1 in the same turn of the actor.
//! 4. After the read, the feature refunds what it did not deliver, so filtered messages cost nothing.
//!
//! Invariants:
//! - No message is read for a consumer of a limited group without credit, except to repeat a lost POP response of an
//!   ordinary topic.
//! - A poll that gets no credit ends like one that finds no message. Acks and offset commits never need credit.
//!
//! Claimants take turns in the order of their names, because in the order of arrival, a poll that times out would lose
//! its place and could starve. A limit is stored as group attributes, which every replication path carries and Java
//! keeps. A new field would be dropped by each `mqadmin updateSubGroup`.

#[cfg(test)]
mod tests;
mod throttle;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mqcontainer_protocol::body::group::SubscriptionGroupConfig;
use mqcontainer_protocol::ids::{Moment, QueueId};
use mqcontainer_remoting::ConnectionId;

use crate::tables::metadata::groups::Groups;
use throttle::Throttle;

/// A poll waits at least this long for credit, even if it has no poll time, so that its client does not spin. This is
/// longer than the interval between messages at 10 per second, and shorter than the margin that the Proxy leaves
/// before a gRPC deadline.
pub(crate) const HOLD_MILLIS_MIN: i64 = 200;

/// The maximum number of claimants that are woken in one turn, because each may start a read.
const GRANTS_PER_TURN_MAX: usize = 256;

/// What takes turns at a group's credit. It names no request, so a poll that times out and is repeated keeps its place.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claimant {
    /// The pulls of one queue. The connection distinguishes the members of a broadcasting group.
    Pull { topic: Arc<str>, queue: QueueId, connection: ConnectionId },
    /// The pops of one queue or, for `None`, those that read all queues.
    Pop { topic: Arc<str>, queue: Option<QueueId> },
    /// The polls of one consumer of lite topics.
    Lite { client: Arc<str> },
}

/// Tells a feature that a claimant's polls can get credit now.
#[derive(Debug)]
pub(crate) struct Grant {
    pub group: Arc<str>,
    pub claimant: Claimant,
}

/// The throttles of all limited groups of a broker.
#[derive(Debug, Default)]
pub(crate) struct Throttles {
    by_group: BTreeMap<Arc<str>, Throttle>,
    /// The groups that have claims, by the time at which they have credit for the next one.
    schedule: BTreeSet<(Moment, Arc<str>)>,
    /// The groups for which credit was set aside in this turn.
    groups_with_grants: BTreeSet<Arc<str>>,
    /// The claimants that have yet to be woken because their group is no longer limited.
    freed: VecDeque<Grant>,
    /// The value of `Groups::limits_revision` that the throttles reflect.
    revision: u64,
}

impl Throttles {
    /// Applies the changes of limits since the last call.
    pub(crate) fn follow(&mut self, now: Moment, groups: &Groups) {
        if self.revision == groups.limits_revision() {
            return;
        }
        self.revision = groups.limits_revision();
        let mut previous = std::mem::take(&mut self.by_group);
        self.schedule.clear();
        for (group, limit) in groups.limits() {
            let Some(rate) = limit.current_rate() else { continue };
            let mut throttle = previous.remove(group).unwrap_or_else(|| Throttle::paused(now));
            throttle.set_rate(now, rate);
            self.schedule.extend(throttle.next_grant_at().map(|at| (at, Arc::clone(group))));
            self.by_group.insert(Arc::clone(group), throttle);
        }
        for (group, throttle) in previous {
            self.freed.extend(throttle.into_claimants().map(|claimant| Grant { group: Arc::clone(&group), claimant }));
        }
    }

    pub(crate) fn is_limited(&self, group: &str) -> bool {
        self.by_group.contains_key(group)
    }

    /// Like [`Throttles::is_limited`], but needs no lookup for a group without attributes.
    pub(crate) fn applies_to(&self, group: &SubscriptionGroupConfig) -> bool {
        !group.attributes.is_empty() && self.is_limited(&group.group_name)
    }

    /// Returns whether a claimant is waiting for its turn.
    pub(crate) fn has_claim(&self, group: &str, claimant: &Claimant) -> bool {
        self.by_group.get(group).is_some_and(|throttle| throttle.has_claim(claimant))
    }

    /// Takes credit for at most `wanted` messages, which is at least 1. Returns `None` if the claimant must wait for a
    /// [`Grant`].
    pub(crate) fn take(&mut self, now: Moment, group: &Arc<str>, claimant: Claimant, wanted: usize) -> Option<usize> {
        self.update(group, |throttle| throttle.take(now, claimant, wanted)).unwrap_or(Some(wanted))
    }

    /// Returns credit that a read did not use.
    pub(crate) fn refund(&mut self, group: &Arc<str>, messages: usize) {
        if messages > 0 {
            self.update(group, |throttle| throttle.refund(messages));
        }
    }

    /// Sets credit aside for the claimants whose turn has come, and returns them. Call it once per turn, and
    /// [`Throttles::refund_unused_grants`] after their polls have been served.
    pub(crate) fn grant_due(&mut self, now: Moment) -> Vec<Grant> {
        let freed_count = self.freed.len().min(GRANTS_PER_TURN_MAX);
        let mut grants: Vec<Grant> = self.freed.drain(..freed_count).collect();
        while grants.len() < GRANTS_PER_TURN_MAX
            && let Some((_, group)) = self.schedule.first().filter(|(at, _)| *at <= now).cloned()
            && let Some(claimant) = self.update(&group, |throttle| throttle.grant_next(now)).flatten()
        {
            self.groups_with_grants.insert(Arc::clone(&group));
            grants.push(Grant { group, claimant });
        }
        grants
    }

    /// Takes back the credit that was set aside for claimants whose polls or messages have gone.
    pub(crate) fn refund_unused_grants(&mut self) {
        while let Some(group) = self.groups_with_grants.pop_first() {
            self.update(&group, Throttle::refund_unused_grants);
        }
    }

    /// Forgets the claims of polls that have ended. Those of a paused group would otherwise accumulate.
    pub(crate) fn remove_expired_claims(&mut self, now: Moment) {
        self.schedule.clear();
        for (group, throttle) in &mut self.by_group {
            throttle.remove_expired_claims(now);
            self.schedule.extend(throttle.next_grant_at().map(|at| (at, Arc::clone(group))));
        }
    }

    /// Returns the next time at which [`Throttles::grant_due`] has a claimant to wake. `Moment(0)` means at once.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        if self.freed.is_empty() { self.schedule.first().map(|(at, _)| *at) } else { Some(Moment(0)) }
    }

    /// Changes a group's throttle, if it has one, and keeps the schedule up to date.
    fn update<T>(&mut self, group: &Arc<str>, change: impl FnOnce(&mut Throttle) -> T) -> Option<T> {
        let throttle = self.by_group.get_mut(group)?;
        if let Some(at) = throttle.next_grant_at() {
            self.schedule.remove(&(at, Arc::clone(group)));
        }
        let result = change(throttle);
        self.schedule.extend(throttle.next_grant_at().map(|at| (at, Arc::clone(group))));
        Some(result)
    }
}
