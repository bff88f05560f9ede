//! When a master is replaced, and by whom.
//!
//! ```text
//! master --has given up its epoch; or its connection is closed and its port refuses-----> at once ----.
//!        --is silent; or is to hand over (an operator, a full or hanging disk)--> after its lease ----+--> the best of the SyncStateSet, or no master
//! ```
//!
//! Java's `DefaultElectPolicy` orders candidates likewise, but knows no leases and takes every closed connection for a death.

use std::cmp::Reverse;

use super::error::Error;
use super::groups::{Group, LEASE_MILLIS_MAX, Master};
use super::liveness::{Contact, Heartbeat, Tenure, Watch};
use crate::protocol::command::Command;
use crate::protocol::headers::lease::LeaseResponse;
use crate::protocol::ids::{BrokerId, Moment};

/// How long the first election among older logs waits for the longest of them.
const GATHERING_MILLIS: i64 = 3_000;

/// How long an election waits for the slaves of a master that was killed to say how far they have come.
const ROLL_CALL_MILLIS: i64 = 100;

/// Epochs that are passed over above the newest of an older log: a replica that is away may have a few more.
const EPOCHS_SKIPPED: i32 = 1_000;

/// What a leader's decisions depend on, besides the group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances {
    pub(super) now: Moment,
    /// From when a lease counts that is granted now.
    pub(super) confirmed_at: Moment,
    /// No lease that this leader does not know of began after it.
    pub(super) inherited: Moment,
    /// When a replica counts as silent that was never heard.
    pub(super) unheard_silent_at: Moment,
    /// `enableElectUncleanMaster`.
    pub(super) elects_unclean: bool,
}

/// One broker name before the leader.
pub(super) struct Election<'a> {
    pub(super) group: &'a mut Group,
    pub(super) watch: &'a mut Watch,
    pub(super) at: Circumstances,
}

impl Election<'_> {
    /// Replaces a master that is gone, or finds one for a group without. Returns when time alone may change that.
    pub(super) fn supervise(&mut self) -> Option<Moment> {
        let Some(master) = self.group.master else { return self.fill_vacancy() };
        let is_unfit = |id| self.watch.heard.get(&id).is_some_and(|heard| heard.says(|report| report.unfit));
        let has_fitter = is_unfit(master.id) && self.best_in_sync().is_some_and(|other| !is_unfit(other));
        // One of ours that Java's Controller has elected gets no lease before it is elected again.
        let lacks_lease =
            master.life.is_none() && self.watch.heard.get(&master.id).is_some_and(|heard| heard.report.is_some());
        self.watch.tenure.hands_over = self.watch.tenure.is_asked_to_go || has_fitter || lacks_lease;
        let (due, why) = match self.has_left(master) {
            Some(why) => (self.roll_call(master), why),
            None if self.watch.tenure.hands_over => (self.lease_end(master), "the master was to hand over"),
            None => (self.lease_end(master).max(self.silent_at(master)), "the master was silent"),
        };
        if self.at.now < due {
            return Some(due);
        }
        if let Some(successor) = self.best_in_sync().or_else(|| self.best_unclean()) {
            self.elect(successor, why);
            return self.group.master.map(|master| self.silent_at(master));
        }
        self.group.lose_master();
        self.end_tenure();
        self.watch.elections.without_master += 1;
        let Group { name, in_sync, .. } = &*self.group;
        tracing::warn!(broker = name, why, ?in_sync, "no master until a replica of the SyncStateSet is back");
        None
    }

    /// Until when to wait for new heartbeats: under load the longest log would seem to be that of whoever spoke last.
    fn roll_call(&mut self, master: Master) -> Moment {
        let was_killed = self.watch.heard.get(&master.id).is_some_and(|heard| heard.contact == Contact::Ended);
        let since = self.watch.tenure.called_at.unwrap_or(self.at.now);
        let rivals = || self.candidates().filter(|(id, _)| self.group.in_sync.contains(id));
        if !was_killed || rivals().count() < 2 || rivals().all(|(_, heard)| heard.report.is_none() || heard.at >= since)
        {
            return self.at.now;
        }
        // Ours are told of a hand-over, and answer with a heartbeat.
        (self.watch.tenure.called_at, self.watch.tenure.hands_over) = (Some(since), true);
        since.plus(ROLL_CALL_MILLIS)
    }

    fn fill_vacancy(&mut self) -> Option<Moment> {
        // Of a master that an operator has cleaned away.
        if let Some(until) = self.watch.tenure.leased_until.filter(|until| self.at.now < *until) {
            return Some(until);
        }
        if self.group.in_sync.is_empty() {
            return self.gather();
        }
        let successor = self.best_in_sync().or_else(|| self.best_compared()).or_else(|| self.best_unclean())?;
        self.elect(successor, "there was no master");
        self.group.master.map(|master| self.silent_at(master))
    }

    /// The first election. Java's brokers ask for it themselves.
    fn gather(&mut self) -> Option<Moment> {
        let (longest, heard) = self.candidates().max_by_key(rank).filter(|_| self.has_candidate_of_ours())?;
        let is_anybody_unheard = self.group.ids().any(|id| !self.watch.heard.contains_key(&id));
        let wait = if heard.log.1.0 > 0 || is_anybody_unheard { GATHERING_MILLIS } else { 0 };
        let due = self.watch.tenure.gathers_since.get_or_insert(self.at.now).plus(wait);
        if self.at.now < due {
            return Some(due);
        }
        self.elect(longest, "the first election");
        self.group.master.map(|master| self.silent_at(master))
    }

    /// A replica finds no master. Among Java's the first one that asks becomes the first master.
    pub(super) fn volunteer(&mut self, id: i64) {
        if self.group.in_sync.is_empty() && self.group.replica(id).is_some() && !self.has_candidate_of_ours() {
            self.elect(id, "the first election");
        }
    }

    /// An operator wants that one; false while the master has not made way.
    pub(super) fn designate(&mut self, id: i64) -> Result<bool, Error> {
        let is_allowed = self.group.in_sync.contains(&id) || self.group.in_sync.is_empty() || self.at.elects_unclean;
        let is_eligible = is_allowed && self.candidates().any(|(other, _)| other == id);
        self.watch.tenure.is_asked_to_go = is_eligible;
        if !is_eligible {
            return Err(Error::NotElected);
        }
        let may_write = |master: Master| {
            master.life.is_some() && self.has_left(master).is_none() && self.at.now < self.lease_end(master)
        };
        if self.group.master.is_some_and(may_write) {
            return Ok(false);
        }
        self.elect(id, "an operator's wish");
        Ok(true)
    }

    /// The answer to the heartbeat of a replica of ours.
    pub(super) fn lease(&mut self, id: i64, life: i64) -> Command {
        let (now, hand_over) = (self.at.now, self.watch.tenure.hands_over);
        let holder = self.group.master.filter(|master| master.id == id && master.life == Some(life) && !hand_over);
        // A registration of its former life may have come late, and its slaves would look for it there.
        if let (Some(_), Some(heard)) = (holder, self.watch.heard.get(&id))
            && heard.life() == Some(life)
            && let Some(replica) = self.group.replicas.iter_mut().find(|replica| replica.id == id)
        {
            replica.address.clone_from(&heard.address);
        }
        let until = holder.map(|master| self.at.confirmed_at.plus(master.lease_millis));
        self.watch.tenure.leased_until = self.watch.tenure.leased_until.max(until);
        let alive = self.group.ids().filter(|id| self.watch.alive(*id, now).is_some());
        let alive = alive.map(|id| id.to_string()).collect::<Vec<_>>().join(";");
        let header = LeaseResponse {
            master_epoch: self.group.master_epoch,
            master_id: self.group.master_id().map(BrokerId),
            master_address: self.group.master_address(),
            master_life: self.group.master.and_then(|master| master.life),
            lease_millis: until.map_or(0, |until| until.since(now).max(0)),
            hand_over,
            elects_unclean: self.at.elects_unclean,
            alive_ids: Some(&alive),
        };
        let mut answer = self.group.set_answer();
        header.encode(&mut answer.ext);
        answer
    }

    /// Why it is certain that the master writes no more.
    fn has_left(&self, master: Master) -> Option<&'static str> {
        let heard = self.watch.heard.get(&master.id)?;
        if heard.says(|report| report.spent_epoch >= self.group.master_epoch) {
            return Some("the master gave up its epoch");
        }
        let is_the_elected = heard.life() == master.life && self.group.master_address() == Some(&heard.address);
        (is_the_elected && heard.contact == Contact::Ended).then_some("the master's process ended")
    }

    fn lease_end(&self, master: Master) -> Moment {
        let inherited = self.at.inherited.plus(master.lease_millis);
        self.watch.tenure.leased_until.map_or(inherited, |until| until.max(inherited))
    }

    fn silent_at(&self, master: Master) -> Moment {
        let unheard = self.watch.tenure.leased_until.unwrap_or(self.at.unheard_silent_at);
        self.watch.heard.get(&master.id).map_or(unheard, Heartbeat::silent_at)
    }

    /// One whose connection is closed may have died with the master.
    fn candidates(&self) -> impl Iterator<Item = (i64, &Heartbeat)> {
        let alive = self.group.ids().filter_map(|id| Some((id, self.watch.alive(id, self.at.now)?)));
        alive.filter(|(_, heard)| matches!(heard.contact, Contact::Open(_)) && !heard.says(|report| report.learner))
    }

    fn has_candidate_of_ours(&self) -> bool {
        self.candidates().any(|(_, heard)| heard.report.is_some())
    }

    /// Of those that have all that was acknowledged.
    fn best_in_sync(&self) -> Option<i64> {
        let whole = self
            .candidates()
            .filter(|(id, heard)| self.group.in_sync.contains(id) && !heard.says(|report| report.in_doubt));
        whole.max_by_key(|candidate| (!candidate.1.says(|report| report.unfit), rank(candidate))).map(|(id, _)| id)
    }

    /// Any may have lost bytes: the longest log, once all of the set are here and know that no log grows any more.
    fn best_compared(&self) -> Option<i64> {
        let rests = |heard: &Heartbeat| !heard.says(|report| report.known_epoch != self.group.master_epoch);
        let all_rest = self.group.in_sync.iter().all(|id| self.watch.alive(*id, self.at.now).is_some_and(rests));
        let longest = self.group.in_sync.iter().filter_map(|id| Some(self.watch.heard.get(id)?.log)).max();
        let best =
            self.candidates().filter(|(id, heard)| self.group.in_sync.contains(id) && Some(heard.log) == longest);
        best.max_by_key(rank).filter(|_| all_rest).map(|(id, _)| id)
    }

    fn best_unclean(&self) -> Option<i64> {
        self.candidates().max_by_key(rank).filter(|_| self.at.elects_unclean).map(|(id, _)| id)
    }

    fn elect(&mut self, id: i64, why: &str) {
        let heard = self.watch.heard.get(&id);
        let life = heard.and_then(Heartbeat::life);
        let lease_millis = heard.map_or(LEASE_MILLIS_MAX, |heard| heard.timeout_millis.min(LEASE_MILLIS_MAX));
        let was_in_sync = self.group.in_sync.contains(&id);
        if !was_in_sync && !self.group.in_sync.is_empty() {
            tracing::warn!(broker = self.group.name, id, "the new master was not in sync: messages may be lost");
        }
        self.group.master_epoch = self.next_epoch();
        self.group.master = Some(Master { id, life, lease_millis });
        // A master of ours shrinks the set by itself, when its own copy is safe.
        self.group.set_in_sync(if was_in_sync && life.is_some() { self.group.in_sync.clone() } else { vec![id] });
        self.end_tenure();
        if !self.watch.heard.contains_key(&id) {
            // Its first heartbeat may be on its way.
            self.watch.tenure.leased_until = Some(self.at.now.plus(lease_millis));
        }
        self.watch.elections.new_master += 1;
        let (address, epoch) = (self.group.master_address(), self.group.master_epoch);
        tracing::info!(broker = self.group.name, id, address, epoch, why, "master elected");
    }

    /// Above all that any replica has used, also before it had this Controller.
    fn next_epoch(&self) -> i32 {
        let heard = self.group.ids().filter_map(|id| self.watch.heard.get(&id));
        let used = heard.map(|heard| heard.report.as_ref().map_or(heard.log.0, |report| report.spent_epoch)).max();
        match used.filter(|used| *used > self.group.master_epoch) {
            Some(used) => used.saturating_add(EPOCHS_SKIPPED),
            None => self.group.master_epoch.saturating_add(1),
        }
    }

    fn end_tenure(&mut self) {
        self.watch.tenure = Tenure { changed_in: self.watch.tenure.changed_in, ..Tenure::default() };
    }
}

/// The greatest is elected.
fn rank((id, heard): &(i64, &Heartbeat)) -> impl Ord + use<> {
    (heard.log, Reverse(heard.priority), Reverse(*id))
}
