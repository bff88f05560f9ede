//! A master's SyncStateSet: who belongs into it, and up to where all of them have the log.
//!
//! ```text
//! grows:    a slave keeps up --> it is waited for --> it has all that is confirmed --> proposed --> agreed
//! shrinks:  link gone, or too slow --> the master syncs what is confirmed --> proposed --> agreed --> no longer waited for
//! ```
//!
//! A proposal whose answer is lost may still be accepted. So all who were proposed are waited for until the set has a new epoch, which voids the rest.

use std::collections::BTreeMap;

use super::Ids;
use crate::protocol::body::controller::SyncStateSet;
use crate::protocol::ids::{BrokerId, Moment, PhysicalOffset};

/// So long a new master waits for a member to come, and any master for one that the Controller does not hear either.
const GRACE_MILLIS: i64 = 300;

/// A slave that is no further behind may join: producers wait for it from then on.
const NEAR_MILLIS: i64 = 500;

/// While something is open, it is looked at this often.
const LOOK_MILLIS: i64 = 50;

/// Nobody is added for so long after the Controller has refused a set.
const REFUSED_MILLIS: i64 = 1_000;

/// A slave's newest link.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub slave: BrokerId,
    pub held: PhysicalOffset,
    /// It has the topics and groups, as far as can be known.
    pub has_tables: bool,
}

/// The ends of the master's log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ends {
    pub written: PhysicalOffset,
    pub flushed: PhysicalOffset,
}

#[derive(Clone, Copy, Debug, Default)]
struct Slave {
    link: Option<Link>,
    /// It has all that the master had then.
    caught_up: Option<Moment>,
    /// What it has to reach next for that, and since when.
    target: (PhysicalOffset, Moment),
}

/// The set of one master epoch. The lists hold slaves only.
#[derive(Debug, Default)]
pub(super) struct SyncSet {
    me: BrokerId,
    /// `haMaxTimeSlaveNotCatchup`, `minInSyncReplicas`.
    patience: i64,
    min: usize,
    agreed: Ids,
    epoch: i32,
    wanted: Ids,
    /// All of those in proposals that may yet be accepted, and whether one of these lacks a member.
    proposed: Option<(Ids, bool)>,
    /// The proposal that is on its way.
    asked: Option<Ids>,
    asks_at: Moment,
    grows_at: Moment,
    alive: Option<Ids>,
    slaves: BTreeMap<BrokerId, Slave>,
    /// Where the log ended when the epoch was opened, and when that was.
    opened: (PhysicalOffset, Moment),
    /// The same of the last look.
    looked: (PhysicalOffset, Moment),
    confirmed: PhysicalOffset,
}

impl SyncSet {
    pub fn new(me: BrokerId, patience: i64, min: usize) -> SyncSet {
        SyncSet { me, patience, min, epoch: -1, ..SyncSet::default() }
    }

    /// Slaves may come from now on. Anything before `start` may have been acknowledged by an earlier master.
    pub fn open(&mut self, now: Moment, start: PhysicalOffset) {
        (self.opened, self.looked) = ((start, now), (start, now));
    }

    /// The Controller has this set.
    pub fn agree(&mut self, set: &SyncStateSet) {
        if set.sync_state_set_epoch > self.epoch {
            self.agreed = set.sync_state_set.iter().copied().map(BrokerId).filter(|id| *id != self.me).collect();
            self.agreed.sort_unstable();
            (self.epoch, self.proposed) = (set.sync_state_set_epoch, None);
        }
    }

    pub fn hears(&mut self, alive: Option<Ids>) {
        self.alive = alive;
    }

    pub fn agreed(&self) -> &Ids {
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
    pub fn keeps_up(&self, now: Moment, id: BrokerId) -> bool {
        let caught_up = self.slaves.get(&id).and_then(|slave| slave.caught_up);
        caught_up.is_some_and(|then| now.since(then) <= NEAR_MILLIS.min(self.patience))
    }

    /// Up to where so many of the members have the log.
    pub fn held_by(&self, slaves: usize) -> PhysicalOffset {
        let held = || self.electable().map(|id| self.held(id));
        held().filter(|end| held().filter(|other| other >= end).count() >= slaves).max().unwrap_or_default()
    }

    fn held(&self, id: BrokerId) -> PhysicalOffset {
        self.slaves.get(&id).and_then(|slave| slave.link).map(|link| link.held).unwrap_or_default()
    }

    /// Whether a member is about to leave: then nothing counts that only it could bring back after a power failure here.
    pub fn is_shrinking(&self) -> bool {
        matches!(self.proposed, Some((_, true))) || self.agreed.iter().any(|id| !self.wanted.contains(id))
    }

    /// Takes note of the links, oldest first, and of what they confirm.
    pub fn look(&mut self, now: Moment, ends: Ends, links: &[Link]) {
        self.slaves.values_mut().for_each(|slave| slave.link = None);
        for link in links {
            let new = Slave { target: (ends.written, now), ..Slave::default() };
            self.slaves.entry(link.slave).or_insert(new).link = Some(*link);
        }
        self.slaves.retain(|_, slave| slave.link.is_some());
        for slave in self.slaves.values_mut() {
            let held = slave.link.map(|link| link.held).unwrap_or_default();
            let reached = [(self.looked.0, now), slave.target].into_iter().find(|(end, _)| held >= *end);
            if let Some((_, then)) = reached {
                (slave.caught_up, slave.target) = (Some(then), (ends.written, now));
            }
        }
        self.looked = (ends.written, now);
        let others = self.slaves.keys().filter(|id| !self.agreed.contains(id) && **id != self.me);
        self.wanted = self.agreed.iter().chain(others).copied().filter(|id| self.belongs(now, *id)).collect();
        self.wanted.sort_unstable();

        let own = match self.is_shrinking() {
            _ if self.agreed.len() + 1 < self.min => self.opened.0,
            true => ends.flushed,
            false => ends.written,
        };
        let awaited = self.electable().chain(self.wanted.iter().copied());
        self.confirmed = awaited.map(|id| self.held(id)).fold(own, PhysicalOffset::min).max(self.confirmed);
    }

    fn belongs(&self, now: Moment, id: BrokerId) -> bool {
        let is_alive = self.alive.as_ref().is_none_or(|alive| alive.contains(&id));
        let Some(Slave { link: Some(link), caught_up, target }) = self.slaves.get(&id) else {
            return is_alive && now.since(self.opened.1) < GRACE_MILLIS;
        };
        if self.agreed.contains(&id) {
            return now.since(caught_up.unwrap_or(target.1)) <= if is_alive { self.patience } else { GRACE_MILLIS };
        }
        is_alive && self.keeps_up(now, id) && link.has_tables && now >= self.grows_at
    }

    /// The set to ask the Controller for now, after a look.
    pub fn propose(&mut self, now: Moment, flushed: PhysicalOffset) -> Option<SyncStateSet> {
        if self.asked.is_some() || now < self.asks_at || self.is_settled() {
            return None;
        }
        let (needed, shrinks) = (self.confirmed.max(self.opened.0), self.is_shrinking());
        if shrinks && flushed < needed
            || self.wanted.iter().any(|id| !self.agreed.contains(id) && self.held(*id) < needed)
        {
            return None;
        }
        let earlier = self.electable().filter(|id| !self.wanted.contains(id));
        self.proposed = Some((earlier.chain(self.wanted.iter().copied()).collect(), shrinks));
        self.asked = Some(self.wanted.clone());
        let sync_state_set = self.wanted.iter().chain([&self.me]).map(|id| id.0).collect();
        Some(SyncStateSet { sync_state_set, sync_state_set_epoch: self.epoch })
    }

    pub fn answered(&mut self, now: Moment, verdict: Verdict) {
        let asked = self.asked.take();
        match verdict {
            Verdict::Agreed(set) => return self.agree(&set),
            Verdict::Unchanged if asked.as_ref() == Some(&self.agreed) => self.proposed = None,
            Verdict::Refused => self.grows_at = now.plus(REFUSED_MILLIS),
            Verdict::Unchanged | Verdict::Unknown => {}
        }
        self.asks_at = now.plus(LOOK_MILLIS);
    }

    fn is_settled(&self) -> bool {
        self.wanted == self.agreed && self.proposed.is_none()
    }

    /// When to look again, with a log that ends there now.
    pub fn next_deadline(&self, written: PhysicalOffset) -> Option<Moment> {
        let (end, then) = self.looked;
        let is_open = !self.is_settled() || self.agreed.iter().any(|id| self.held(*id) < end);
        if written > end { Some(then) } else { is_open.then(|| then.plus(LOOK_MILLIS)) }
    }
}

/// What became of a proposal.
pub(super) enum Verdict {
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

    fn set_of(ids: &[i64], epoch: i32) -> SyncStateSet {
        SyncStateSet { sync_state_set: ids.to_vec(), sync_state_set_epoch: epoch }
    }

    fn master_of(ids: &[i64], min: usize) -> SyncSet {
        let mut set = SyncSet::new(BrokerId(1), 15_000, min);
        set.agree(&set_of(ids, 1));
        set
    }

    /// What is confirmed, and what is proposed.
    fn look(set: &mut SyncSet, now: i64, (written, flushed): (i64, i64), held: &[(i64, i64)]) -> (i64, Vec<i64>) {
        let link =
            |&(id, held): &(i64, i64)| Link { slave: BrokerId(id), held: PhysicalOffset(held), has_tables: true };
        let ends = Ends { written: PhysicalOffset(written), flushed: PhysicalOffset(flushed) };
        set.look(Moment(now), ends, &held.iter().map(link).collect::<Vec<_>>());
        (set.confirmed().0, set.propose(Moment(now), ends.flushed).unwrap_or_default().sync_state_set)
    }

    #[test]
    fn two_lost_slaves_leave_in_one_step_when_the_master_has_synced_and_count_until_that_is_agreed() {
        let mut set = master_of(&[1, 2, 3], 1);
        assert_eq!(look(&mut set, 1_000, (100, 0), &[(2, 100), (3, 90)]), (90, vec![]));
        assert_eq!(look(&mut set, 1_001, (200, 0), &[]), (90, vec![]));
        assert_eq!(look(&mut set, 1_002, (200, 200), &[]), (90, vec![1]));
        set.answered(Moment(1_003), Verdict::Agreed(set_of(&[1], 2)));
        assert_eq!(look(&mut set, 1_003, (300, 200), &[]), (300, vec![]));
    }

    #[test]
    fn a_slave_whose_proposal_got_no_answer_is_waited_for_until_the_set_has_a_new_epoch() {
        let mut set = master_of(&[1], 1);
        assert_eq!(look(&mut set, 1_000, (100, 0), &[(2, 100)]), (100, vec![2, 1]));
        set.answered(Moment(2_000), Verdict::Unknown);
        assert_eq!(look(&mut set, 3_000, (200, 0), &[]), (100, vec![1]));
        set.answered(Moment(3_001), Verdict::Agreed(set_of(&[1], 2)));
        assert_eq!(look(&mut set, 3_001, (200, 0), &[]), (200, vec![]));
    }

    #[test]
    fn a_slave_that_is_always_a_little_behind_joins_and_one_that_stands_still_leaves() {
        let mut set = master_of(&[1], 1);
        look(&mut set, 1_000, (100, 0), &[]);
        assert_eq!(look(&mut set, 1_010, (200, 0), &[(2, 50)]), (200, vec![]));
        assert_eq!(look(&mut set, 1_020, (300, 0), &[(2, 150)]), (300, vec![]));
        assert_eq!(look(&mut set, 1_030, (400, 0), &[(2, 250)]), (300, vec![]));
        assert_eq!(look(&mut set, 1_040, (500, 0), &[(2, 350)]), (350, vec![2, 1]));
        set.answered(Moment(1_050), Verdict::Agreed(set_of(&[1, 2], 2)));
        assert_eq!(look(&mut set, 16_000, (500, 500), &[(2, 350)]), (350, vec![]));
        assert_eq!(look(&mut set, 16_100, (500, 500), &[(2, 350)]), (350, vec![1]));
    }

    #[test]
    fn a_set_below_its_minimum_confirms_nothing_new() {
        assert_eq!(look(&mut master_of(&[1], 2), 1_000, (100, 100), &[]), (0, vec![]));
    }
}
