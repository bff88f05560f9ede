//! What goes wrong, and how everything heals.

use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::protocol::raft::MemberId;
use mqcontainer::raft;

use super::draws::Fault;
use super::member::Life;
use super::{Happening, World};
use crate::disk::Crash;

/// More than a run has.
const ALL: usize = usize::MAX / 2;
/// How wrong a wall clock may be.
const CLOCK_MILLIS_MAX: u64 = 3_600_000;
/// And as often as not.
const SMALL_STEP_MILLIS: u64 = 3_000;

impl World {
    pub(super) fn fault(&mut self) -> Result<(), String> {
        if !self.faulty {
            return Ok(());
        }
        let limit = self.draws.fault_pause;
        let pause = limit / 8 + self.chance.below(limit);
        self.happens(i64::try_from(pause).unwrap(), Happening::Fault);
        let (mut member, other) = (self.anybody(), self.anybody());
        if self.chance.percent(self.draws.aimed) {
            // Where it hurts most.
            member = self.leader().unwrap_or(member);
        }
        let kind = usize::try_from(self.chance.below(self.draws.faults.len() as u64)).unwrap();
        let kind = self.draws.faults[kind];
        self.tell(|| format!("{kind:?} of n{member}"));
        let others: Vec<usize> = (0..self.nodes.len()).filter(|other| *other != member).collect();
        match kind {
            Fault::Process => self.crash(member, Crash::Process),
            Fault::Power => self.lose_power(member),
            Fault::Stop => {
                self.nodes[member].stopped_until = self.now + 20 + self.below(1_500);
                self.coverage.met("processes stopped");
            }
            Fault::CutWay if member != other => {
                self.cut.insert((member, other));
                self.coverage.met("ways cut");
            }
            Fault::CutOff => {
                self.cut.extend(others.iter().flat_map(|other| [(member, *other), (*other, member)]));
                self.coverage.met_times("ways cut", 2 * others.len() as u64);
            }
            Fault::Mute => {
                self.mute.extend(others.iter().flat_map(|other| [(member, *other), (*other, member)]));
                self.coverage.met("leaders whose envelopes are lost");
                // As if a buffer on the way were full.
                if self.chance.percent(70) {
                    self.slow_down(member, other);
                }
            }
            Fault::SlowLink => self.slow_down(member, other),
            Fault::BreakLink => {
                let count = self.links.len() as u64;
                let index = usize::try_from(self.chance.below(count)).unwrap();
                if let Some(link) = self.links.keys().nth(index).copied() {
                    self.break_link(link);
                }
            }
            Fault::FailOnce => {
                let count = 1 + usize::from(self.chance.percent(30));
                match self.chance.percent(50) {
                    true => self.nodes[member].disk.fail_writes(count),
                    false => self.nodes[member].disk.fail_syncs(count),
                }
            }
            Fault::BreakDisk => {
                self.nodes[member].disk.fail_syncs(ALL);
                if self.chance.percent(70) {
                    self.nodes[member].disk.fail_writes(ALL);
                }
                let lasts = 300 + self.below(4_000);
                self.happens(lasts, Happening::Repair { member });
            }
            Fault::FillDisk => {
                let room = usize::try_from(self.chance.below(20_000)).unwrap();
                self.nodes[member].disk.limit_space(Some(room));
                self.coverage.met("disks filled up");
                let lasts = 300 + self.below(3_000);
                self.happens(lasts, Happening::Repair { member });
            }
            Fault::OpenWays => self.open_ways(),
            Fault::TurnBit => self.turn_bit(member),
            Fault::LoseDerived => self.lose_derived(member),
            Fault::Clean => self.clean(member),
            Fault::SwapFolder => return self.swap_folder(member, other),
            Fault::SetClock => self.set_clock(member),
            // There is no way to itself.
            Fault::CutWay => {}
        }
        Ok(())
    }

    /// By an operator, or because a machine was asleep.
    fn set_clock(&mut self, member: usize) {
        let most = if self.chance.percent(50) { CLOCK_MILLIS_MAX } else { SMALL_STEP_MILLIS };
        let ahead = self.below(2 * most) - most.cast_signed();
        self.nodes[member].clocks.push((self.now, ahead));
        self.tell(|| format!("the wall clock of n{member} is ahead by {ahead} ms"));
        self.coverage.met("wall clocks set");
    }

    fn slow_down(&mut self, member: usize, other: usize) {
        let by = 200 + self.below(1_500);
        self.slow.insert((member, other), by);
        self.coverage.met("links slowed down");
    }

    /// A member dies: its process, or its machine. The machine may lose what was not synced.
    pub(super) fn crash(&mut self, member: usize, crash: Crash) {
        let Some(living) = self.nodes[member].life.take() else { return };
        let power = crash == Crash::Power;
        self.tell(|| format!("n{member} dies{}", if power { " with the power" } else { "" }));
        self.coverage.met(if power { "losses of power" } else { "crashes of processes" });
        let node = &mut self.nodes[member];
        if std::mem::take(&mut node.is_saving) {
            self.coverage.met("lives that ended while saving promises");
        }
        (node.wakes, node.links_wake, node.stopped_until) = (None, None, 0);
        node.disk.crash(crash);
        let gone = |at: &(usize, u64, _)| at.0 == member;
        let unanswered = self.clients.waiting.extract_if(.., |at, _| gone(at)).map(|(_, asked)| asked);
        for asked in unanswered.collect::<Vec<_>>() {
            self.unanswered(&asked);
        }
        let of_member = |link: &super::Link| link.leader == member || link.follower == member;
        let links: Vec<u64> = self.links.iter().filter(|(_, link)| of_member(link)).map(|(id, _)| *id).collect();
        links.into_iter().for_each(|link| self.break_link(link));
        let pause = if self.chance.percent(70) { self.below(200) } else { self.below(2_500) };
        self.happens(pause, Happening::Start { member });
        if !power && self.chance.percent(50) {
            self.tell_gone(member, living.number);
        }
    }

    /// The kernel of its machine refuses new connections: the others know that the process is gone.
    fn tell_gone(&mut self, of: usize, of_life: u64) {
        for member in (0..self.nodes.len()).filter(|member| *member != of) {
            let is_cut = |way: &(usize, usize)| self.cut.contains(way) || self.mute.contains(way);
            if is_cut(&(of, member)) || is_cut(&(member, of)) {
                continue;
            }
            let takes = 1 + self.below(10);
            self.happens(takes, Happening::Gone { member, of, of_life });
        }
    }

    pub(super) fn gone(&mut self, member: usize, of: usize, of_life: u64) {
        // In order with its envelopes: of a later life nothing has been heard.
        if self.nodes[of].lives != of_life {
            return;
        }
        self.coverage.met("ends of a process told");
        let gone = raft::Event::Gone { member: MemberId(u32::try_from(of).unwrap()) };
        self.hand(member, Input::Event(Event::Raft(gone)));
    }

    /// The disk is another one, with the same content, or somebody has made room.
    pub(super) fn repair(&mut self, member: usize) {
        let disk = &self.nodes[member].disk;
        disk.fail_writes(0);
        disk.fail_syncs(0);
        disk.limit_space(None);
    }

    fn open_ways(&mut self) {
        self.cut.clear();
        self.mute.clear();
        self.slow.clear();
        let held: Vec<_> = self.links.iter_mut().flat_map(|(id, link)| link.release(*id)).collect();
        for (link, to_leader, carried) in held {
            self.happens(1, Happening::Carried { link, to_leader, carried });
        }
    }

    /// From now on nothing fails.
    pub(super) fn heal(&mut self) {
        self.tell(|| "everything heals".to_owned());
        self.faulty = false;
        self.open_ways();
        for member in 0..self.nodes.len() {
            self.repair(member);
            self.nodes[member].stopped_until = 0;
            self.happens(0, Happening::Start { member });
        }
    }

    /// Who leads, as far as one of them says so itself.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |member: &usize| self.nodes[*member].life.as_ref().is_some_and(Life::leads);
        (0..self.nodes.len()).rev().find(leads)
    }
}
