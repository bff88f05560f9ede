//! New disks for all members, one after the other, each when all are ready: what `/readyz` says decides.
//!
//! The leader is the last. It is told to give way, copies a follower, and then has every message that was acknowledged.

use mqcontainer::broker::{Copying, Original};
use mqcontainer::protocol::codes::request;

use super::group::Asked;
use super::*;
use crate::brokers::invariants::ready;

/// A follower asks its leader so often.
const ASKED_EVERY: i64 = 1_000;
/// What the leader has said of its log may be so old.
const HEARD_WITHIN: i64 = 4_000;
/// Disks are replaced so often in a run.
const REPLACED_MAX: usize = 6;

/// An operator with new disks.
pub(super) struct Replacing {
    chance: Chance,
    happens: bool,
    replaced: usize,
    /// Followers that have a new disk and were not ready since.
    fresh: Vec<bool>,
    /// What the leader had when its disk was replaced, until it leads again.
    had: Vec<Acknowledged>,
}

impl Replacing {
    pub(super) fn new(members: usize, mut chance: Chance, bug: Option<Bug>) -> Replacing {
        let drawn = chance.percent(40);
        let happens = bug.map_or(drawn, |bug| matches!(bug, Bug::ReadyAtOnce | Bug::SkipLateCheck));
        Replacing { chance, happens, replaced: 0, fresh: vec![false; members], had: Vec::new() }
    }
}

impl World {
    /// Followers ask how long their leader's log is, and for the positions of its delay levels when they may act for it.
    pub(super) fn ask_leader(&mut self) {
        self.happens(ASKED_EVERY, Happening::AskLeader);
        for member in 1..self.members.len() {
            let Some((life, to)) = self.members[member].life.as_ref().and_then(|it| Some((it.number, it.follows?)))
            else {
                continue;
            };
            if self.replacing.happens {
                self.ask((member, life), (to, request::GET_BROKER_HA_STATUS), Asked::Length);
            }
            if self.joins {
                self.ask((member, life), (to, request::GET_ALL_DELAY_OFFSET), Asked::DelayOffsets);
            }
        }
    }

    /// What `/readyz` would say of a member.
    fn is_ready(&self, member: usize) -> bool {
        let Some(living) = &self.members[member].life else { return false };
        let takes_part = living.machine.core.leadership.presence() == Presence::Online;
        takes_part && !living.copying.is_some_and(|copying| copying.is_awaited()) || self.bug == Some(Bug::ReadyAtOnce)
    }

    /// A follower with a new disk is ready for the first time: then it has all that its leader had when that was asked last.
    pub(super) fn look_if_ready(&mut self, member: usize) -> Result<(), String> {
        if !self.replacing.fresh[member] || !self.is_ready(member) {
            return Ok(());
        }
        let copying = self.members[member].life.as_ref().and_then(|living| living.copying);
        let told = match copying {
            // Nobody replaces the next disk while the leader is away.
            Some(Copying { original: Original::Away, .. }) => return Ok(()),
            Some(Copying { original: Original::Ends(end), .. }) => end.0,
            _ => i64::MAX,
        };
        self.replacing.fresh[member] = false;
        self.tell(|| format!("{member} is ready"));
        let first = self.first(member).max(self.first(LEADER));
        let held = self.acknowledged_of(member, first);
        let asked = |message: &&Acknowledged| message.at + HEARD_WITHIN < self.now && message.physical < told;
        let lacking = self.load.behind(first).filter(asked).map(|message| message.physical);
        let lacking = lacking.filter(|physical| !held.contains(physical) && !self.damage.hit(*physical));
        ready::check(member, &lacking.collect::<Vec<_>>())
    }

    /// A leader with a new disk leads: all that it had came back from its followers.
    pub(super) fn look_what_came_back(&mut self) -> Result<(), String> {
        let (first, had) = (self.first(LEADER), std::mem::take(&mut self.replacing.had));
        let is_here = |message: &Acknowledged| {
            self.load.acknowledged.iter().any(|here| here.physical == message.physical && here.body == message.body)
        };
        let is_due = |message: &&Acknowledged| message.physical >= first && !self.damage.hit(message.physical);
        let gone = had.iter().filter(is_due).filter(|message| !is_here(message)).map(|message| message.physical);
        ready::check(LEADER, &gone.collect::<Vec<_>>())
    }

    /// The leader gets a new disk, when nobody sends any more.
    fn replace_disk_of_leader(&mut self) {
        self.tell(|| "the leader gets a new disk, and is to copy a follower".to_owned());
        self.replacing.had = self.load.acknowledged.clone();
        self.die(LEADER);
        let store = &self.members[LEADER].config.store;
        self.disks[self.members[LEADER].node].mount(&store.root, vec![(store.give_way(), Default::default())]);
        self.coverage.leaders_replaced += 1;
        self.begin_elsewhere();
    }

    /// An operator replaces the disk of the next member, if everybody is ready.
    pub(super) fn replace_disk(&mut self) {
        let Replacing { chance, happens, replaced, .. } = &mut self.replacing;
        if !*happens || *replaced >= REPLACED_MAX || !chance.percent(70) {
            return;
        }
        let is_busy = self.copies.is_changing() || self.copies.are_looked_at() || self.network.is_any_cut();
        if is_busy || !(0..self.members.len()).all(|member| self.is_ready(member)) {
            return;
        }
        let member = (1 + self.replacing.replaced) % self.members.len();
        // Who gives way waits for something to copy.
        let has_log = self.members[LEADER].life.as_ref().is_some_and(|living| living.machine.store.written().0 > 0);
        if member == LEADER && (self.copies.looks < 3 || !has_log) {
            return;
        }
        self.replacing.replaced += 1;
        if member == LEADER {
            return self.replace_disk_of_leader();
        }
        self.tell(|| format!("{member} gets a new disk"));
        self.die(member);
        let root = self.members[member].config.store.root.clone();
        self.disks[self.members[member].node].mount(&root, Vec::new());
        self.replacing.fresh[member] = true;
        self.coverage.replaced += 1;
        let pause = 1_000 + i64::try_from(self.replacing.chance.below(1_500)).unwrap();
        self.starts_after(member, pause);
    }
}
