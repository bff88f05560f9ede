//! A master's SyncStateSet: who belongs into it, and up to where all of them have the log.
//!
//! ```text
//! grows:    a slave keeps up --> it is waited for --> it has all that is confirmed --> proposed --> agreed
//! shrinks:  link gone, or too slow --> the master syncs what is confirmed --> proposed --> agreed --> no longer waited for
//! ```
//!
//! A proposal whose answer is lost may still be accepted. So all who were proposed are waited for until the set has a new epoch, which voids the rest.

use std::collections::BTreeMap;

use super::ReplicaIds;
use crate::protocol::body::controller::SyncStateSet;
use crate::protocol::ids::{BrokerId, Moment, PhysicalOffset};

/// So long a new master waits for a member to come, and any master for one that the Controller does not hear either.
const GRACE_MILLIS: i64 = 300;

/// A slave that is no further behind may join: producers wait for it from then on.
const JOIN_LAG_MILLIS_MAX: i64 = 500;

/// While something is open, it is looked at this often.
const CHECK_INTERVAL_MILLIS: i64 = 50;

/// Nobody is added for so long after the Controller has refused a set.
const REJECTION_BACKOFF_MILLIS: i64 = 1_000;

/// A slave's newest link.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlaveLink {
    pub slave: BrokerId,
    pub acked_offset: PhysicalOffset,
    /// It has the topics and groups, as far as can be known.
    pub has_metadata: bool,
}

/// The ends of the master's log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogEnds {
    pub written: PhysicalOffset,
    pub flushed: PhysicalOffset,
}

#[derive(Clone, Copy, Debug, Default)]
struct SlaveProgress {
    link: Option<SlaveLink>,
    /// It has all that the master had then.
    caught_up_at: Option<Moment>,
    /// What it has to reach next for that, and since when.
    target: (PhysicalOffset, Moment),
}

/// The set of one master epoch. The lists hold slaves only.
#[derive(Debug, Default)]
pub(super) struct SyncStateTracker {
    own_id: BrokerId,
    /// `haMaxTimeSlaveNotCatchup`, `minInSyncReplicas`.
    max_lag_millis: i64,
    min_in_sync: usize,
    agreed: ReplicaIds,
    epoch: i32,
    desired: ReplicaIds,
    /// All of those in proposals that may yet be accepted, and whether one of these lacks a member.
    proposed: Option<(ReplicaIds, bool)>,
    /// The proposal that is on its way.
    in_flight: Option<ReplicaIds>,
    next_proposal_at: Moment,
    next_expansion_at: Moment,
    alive: Option<ReplicaIds>,
    slaves: BTreeMap<BrokerId, SlaveProgress>,
    /// Where the log ended when the epoch was opened, and when that was.
    opened: (PhysicalOffset, Moment),
    /// The same of the last look.
    last_update: (PhysicalOffset, Moment),
    confirmed: PhysicalOffset,
}

impl SyncStateTracker {
    pub fn new(own_id: BrokerId, max_lag_millis: i64, min_in_sync: usize) -> SyncStateTracker {
        SyncStateTracker { own_id, max_lag_millis, min_in_sync, epoch: -1, ..SyncStateTracker::default() }
    }

    /// Slaves may come from now on. Anything before `start` may have been acknowledged by an earlier master.
    pub fn open(&mut self, now: Moment, start: PhysicalOffset) {
        (self.opened, self.last_update) = ((start, now), (start, now));
    }

    /// The Controller has this set.
    pub fn apply_controller_set(&mut self, set: &SyncStateSet) {
        if set.sync_state_set_epoch > self.epoch {
            self.agreed = set.sync_state_set.iter().copied().map(BrokerId).filter(|id| *id != self.own_id).collect();
            self.agreed.sort_unstable();
            (self.epoch, self.proposed) = (set.sync_state_set_epoch, None);
        }
    }

    pub fn set_alive(&mut self, alive: Option<ReplicaIds>) {
        self.alive = alive;
    }

    pub fn agreed(&self) -> &ReplicaIds {
        &self.agreed
    }

    /// The slaves that the Controller takes for members, or may come to.
    pub fn electable(&self) -> impl Iterator<Item = BrokerId> {
        let proposed = self.proposed.iter().flat_map(|(ids, _)| ids).filter(|id| !self.agreed.contains(id));
        self.agreed.iter().chain(proposed).copied()
    }

    pub fn confirmed(&self) -> PhysicalOffset {
        self.confirmed
    }

    /// Whether a slave is linked and hardly behind.
    pub fn is_keeping_up(&self, now: Moment, id: BrokerId) -> bool {
        let caught_up_at = self.slaves.get(&id).and_then(|slave| slave.caught_up_at);
        caught_up_at.is_some_and(|time| now.since(time) <= JOIN_LAG_MILLIS_MAX.min(self.max_lag_millis))
    }

    /// Up to where so many of the members have the log.
    pub fn offset_replicated_to(&self, slaves: usize) -> PhysicalOffset {
        let acked_offsets = || self.electable().map(|id| self.acked_offset(id));
        acked_offsets()
            .filter(|end| acked_offsets().filter(|other| other >= end).count() >= slaves)
            .max()
            .unwrap_or_default()
    }

    fn acked_offset(&self, id: BrokerId) -> PhysicalOffset {
        self.slaves.get(&id).and_then(|slave| slave.link).map(|link| link.acked_offset).unwrap_or_default()
    }

    /// Whether a member is about to leave: then nothing counts that only it could bring back after a power failure here.
    pub fn is_shrinking(&self) -> bool {
        matches!(self.proposed, Some((_, true))) || self.agreed.iter().any(|id| !self.desired.contains(id))
    }

    /// Takes note of the links, oldest first, and of what they confirm.
    pub fn update(&mut self, now: Moment, ends: LogEnds, links: &[SlaveLink]) {
        self.slaves.values_mut().for_each(|slave| slave.link = None);
        for link in links {
            let new = SlaveProgress { target: (ends.written, now), ..SlaveProgress::default() };
            self.slaves.entry(link.slave).or_insert(new).link = Some(*link);
        }
        self.slaves.retain(|_, slave| slave.link.is_some());
        for slave in self.slaves.values_mut() {
            let acked = slave.link.map(|link| link.acked_offset).unwrap_or_default();
            let reached = [(self.last_update.0, now), slave.target].into_iter().find(|(end, _)| acked >= *end);
            if let Some((_, time)) = reached {
                (slave.caught_up_at, slave.target) = (Some(time), (ends.written, now));
            }
        }
        self.last_update = (ends.written, now);
        let others = self.slaves.keys().filter(|id| !self.agreed.contains(id) && **id != self.own_id);
        self.desired = self.agreed.iter().chain(others).copied().filter(|id| self.should_be_member(now, *id)).collect();
        self.desired.sort_unstable();

        let own_limit = match self.is_shrinking() {
            _ if self.agreed.len() + 1 < self.min_in_sync => self.opened.0,
            true => ends.flushed,
            false => ends.written,
        };
        let awaited = self.electable().chain(self.desired.iter().copied());
        self.confirmed =
            awaited.map(|id| self.acked_offset(id)).fold(own_limit, PhysicalOffset::min).max(self.confirmed);
    }

    fn should_be_member(&self, now: Moment, id: BrokerId) -> bool {
        let is_alive = self.alive.as_ref().is_none_or(|alive| alive.contains(&id));
        let Some(SlaveProgress { link: Some(link), caught_up_at, target }) = self.slaves.get(&id) else {
            return is_alive && now.since(self.opened.1) < GRACE_MILLIS;
        };
        if self.agreed.contains(&id) {
            return now.since(caught_up_at.unwrap_or(target.1))
                <= if is_alive { self.max_lag_millis } else { GRACE_MILLIS };
        }
        is_alive && self.is_keeping_up(now, id) && link.has_metadata && now >= self.next_expansion_at
    }

    /// The set to ask the Controller for now, after a look.
    pub fn propose(&mut self, now: Moment, flushed: PhysicalOffset) -> Option<SyncStateSet> {
        if self.in_flight.is_some() || now < self.next_proposal_at || self.is_settled() {
            return None;
        }
        let (needed, shrinks) = (self.confirmed.max(self.opened.0), self.is_shrinking());
        if shrinks && flushed < needed
            || self.desired.iter().any(|id| !self.agreed.contains(id) && self.acked_offset(*id) < needed)
        {
            return None;
        }
        let earlier = self.electable().filter(|id| !self.desired.contains(id));
        self.proposed = Some((earlier.chain(self.desired.iter().copied()).collect(), shrinks));
        self.in_flight = Some(self.desired.clone());
        let sync_state_set = self.desired.iter().chain([&self.own_id]).map(|id| id.0).collect();
        Some(SyncStateSet { sync_state_set, sync_state_set_epoch: self.epoch })
    }

    pub fn on_proposal_outcome(&mut self, now: Moment, outcome: ProposalOutcome) {
        let in_flight = self.in_flight.take();
        match outcome {
            ProposalOutcome::Agreed(set) => return self.apply_controller_set(&set),
            ProposalOutcome::Unchanged if in_flight.as_ref() == Some(&self.agreed) => self.proposed = None,
            ProposalOutcome::Refused => self.next_expansion_at = now.plus(REJECTION_BACKOFF_MILLIS),
            ProposalOutcome::Unchanged | ProposalOutcome::Unknown => {}
        }
        self.next_proposal_at = now.plus(CHECK_INTERVAL_MILLIS);
    }

    fn is_settled(&self) -> bool {
        self.desired == self.agreed && self.proposed.is_none()
    }

    /// When to look again, with a log that ends there now.
    pub fn next_deadline(&self, written: PhysicalOffset) -> Option<Moment> {
        let (end, time) = self.last_update;
        let needs_check = !self.is_settled() || self.agreed.iter().any(|id| self.acked_offset(*id) < end);
        if written > end { Some(time) } else { needs_check.then(|| time.plus(CHECK_INTERVAL_MILLIS)) }
    }
}

/// What became of a proposal.
pub(super) enum ProposalOutcome {
    Agreed(SyncStateSet),
    /// Java's Controller has that set already, and gives it no new epoch.
    Unchanged,
    /// Somebody in it does not count as alive.
    Refused,
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sync_state_set(ids: &[i64], epoch: i32) -> SyncStateSet {
        SyncStateSet { sync_state_set: ids.to_vec(), sync_state_set_epoch: epoch }
    }

    fn tracker_with(ids: &[i64], min_in_sync: usize) -> SyncStateTracker {
        let mut set = SyncStateTracker::new(BrokerId(1), 15_000, min_in_sync);
        set.apply_controller_set(&sync_state_set(ids, 1));
        set
    }

    /// What is confirmed, and what is proposed.
    fn update(
        set: &mut SyncStateTracker,
        now: i64,
        (written, flushed): (i64, i64),
        acked: &[(i64, i64)],
    ) -> (i64, Vec<i64>) {
        let link = |&(id, acked): &(i64, i64)| SlaveLink {
            slave: BrokerId(id),
            acked_offset: PhysicalOffset(acked),
            has_metadata: true,
        };
        let ends = LogEnds { written: PhysicalOffset(written), flushed: PhysicalOffset(flushed) };
        set.update(Moment(now), ends, &acked.iter().map(link).collect::<Vec<_>>());
        (set.confirmed().0, set.propose(Moment(now), ends.flushed).unwrap_or_default().sync_state_set)
    }

    #[test]
    fn lost_slaves_are_removed_together_after_flush_and_count_until_controller_agrees() {
        let mut set = tracker_with(&[1, 2, 3], 1);
        assert_eq!(update(&mut set, 1_000, (100, 0), &[(2, 100), (3, 90)]), (90, vec![]));
        assert_eq!(update(&mut set, 1_001, (200, 0), &[]), (90, vec![]));
        assert_eq!(update(&mut set, 1_002, (200, 200), &[]), (90, vec![1]));
        set.on_proposal_outcome(Moment(1_003), ProposalOutcome::Agreed(sync_state_set(&[1], 2)));
        assert_eq!(update(&mut set, 1_003, (300, 200), &[]), (300, vec![]));
    }

    #[test]
    fn proposed_slave_is_awaited_until_new_set_epoch_if_response_is_lost() {
        let mut set = tracker_with(&[1], 1);
        assert_eq!(update(&mut set, 1_000, (100, 0), &[(2, 100)]), (100, vec![2, 1]));
        set.on_proposal_outcome(Moment(2_000), ProposalOutcome::Unknown);
        assert_eq!(update(&mut set, 3_000, (200, 0), &[]), (100, vec![1]));
        set.on_proposal_outcome(Moment(3_001), ProposalOutcome::Agreed(sync_state_set(&[1], 2)));
        assert_eq!(update(&mut set, 3_001, (200, 0), &[]), (200, vec![]));
    }

    #[test]
    fn slightly_lagging_slave_joins_and_stalled_slave_is_removed() {
        let mut set = tracker_with(&[1], 1);
        update(&mut set, 1_000, (100, 0), &[]);
        assert_eq!(update(&mut set, 1_010, (200, 0), &[(2, 50)]), (200, vec![]));
        assert_eq!(update(&mut set, 1_020, (300, 0), &[(2, 150)]), (300, vec![]));
        assert_eq!(update(&mut set, 1_030, (400, 0), &[(2, 250)]), (300, vec![]));
        assert_eq!(update(&mut set, 1_040, (500, 0), &[(2, 350)]), (350, vec![2, 1]));
        set.on_proposal_outcome(Moment(1_050), ProposalOutcome::Agreed(sync_state_set(&[1, 2], 2)));
        assert_eq!(update(&mut set, 16_000, (500, 500), &[(2, 350)]), (350, vec![]));
        assert_eq!(update(&mut set, 16_100, (500, 500), &[(2, 350)]), (350, vec![1]));
    }

    #[test]
    fn a_set_below_its_minimum_confirms_nothing_new() {
        assert_eq!(update(&mut tracker_with(&[1], 2), 1_000, (100, 100), &[]), (0, vec![]));
    }
}
