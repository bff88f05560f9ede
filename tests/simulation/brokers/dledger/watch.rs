//! What is looked at after every step, and at the end.

use mqcontainer::protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer::raft;
use mqcontainer::store::Patience;

use super::World;
use super::clients::TOPIC;
use super::member::Life;
use crate::brokers::invariants::quorum;

impl World {
    /// The invariants, as far as this member can break them.
    pub(super) fn look(&mut self, member: usize) -> Result<(), String> {
        self.look_at_role(member)?;
        self.look_at_commits(member)?;
        self.look_at_queues(member)?;
        if let Some(living) = &mut self.nodes[member].life {
            living.voters = voters_of(living);
        }
        self.sleep(member);
        Ok(())
    }

    fn look_at_role(&mut self, member: usize) -> Result<(), String> {
        let Some(living) = &self.nodes[member].life else { return Ok(()) };
        let Some(group) = living.machine.core.leadership.in_group() else { return Err("no member".to_owned()) };
        if group.raft().role() != raft::Role::Leader {
            return Ok(());
        }
        let (term, number) = (group.raft().term().0, living.number);
        if self.elected.leads(term, member, number)? {
            self.coverage.met("leaders");
            let leads = |other: &usize| self.nodes[*other].life.as_ref().is_some_and(Life::leads);
            if (0..self.nodes.len()).any(|other| other != member && leads(&other)) {
                self.coverage.met("two leaders at one time");
            }
            self.tell(|| format!("n{member} leads term {term}"));
        }
        let Some(living) = &mut self.nodes[member].life else { return Ok(()) };
        let Some(group) = living.machine.core.leadership.in_group() else { return Ok(()) };
        if group.raft().membership().id != living.members {
            living.members = group.raft().membership().id;
            self.coverage.met("memberships");
        }
        if group.raft().successor().is_some() && !std::mem::replace(&mut living.hands_over, true) {
            self.coverage.met("leaders handed over");
        }
        Ok(())
    }

    /// What a member has committed is what everybody has, and when it leads a majority holds it.
    fn look_at_commits(&mut self, member: usize) -> Result<(), String> {
        let is_sync = self.draws.is_sync;
        let node = &mut self.nodes[member];
        let Some(living) = &node.life else { return Ok(()) };
        node.held = if is_sync { living.machine.store.flushed() } else { living.machine.store.written() };
        let (committed, confirmed) = (living.machine.store.committed(), living.machine.store.confirmed());
        if committed < node.committed {
            return Err(format!("n{member} had committed {} and has {committed} now", node.committed));
        }
        // What has expired was committed.
        if confirmed > committed.max(living.machine.store.view().log_range().0) {
            return Err(format!("n{member} shows {confirmed}, but only {committed} is committed"));
        }
        let view = living.machine.store.view();
        // Retention takes the beginning, and a log may begin late.
        let mut at = node.committed.max(view.log_range().0);
        let has_grown = at < committed;
        while at < committed {
            let want = usize::try_from(committed - at).unwrap();
            let bytes = view.log_bytes(at, want, Patience::MayBlock).map_err(|error| format!("{error:?}"))?;
            let bytes = bytes.ok_or(format!("n{member} cannot read {at} below {committed}"))?;
            let from = usize::try_from(at.0).unwrap();
            let bytes = self.damage.pass_over(&mut self.agreed, from, bytes);
            self.agreed.commit(member, from, &bytes)?;
            at = at + i64::try_from(bytes.len()).unwrap();
        }
        self.delays.committed(&self.agreed.bytes);
        self.timers.committed(&self.agreed.bytes)?;
        self.transactions.agreed(&self.agreed.bytes)?;
        node.committed = committed;
        let leads = living.leads();
        if has_grown && leads { self.look_at_quorum(member, committed) } else { Ok(()) }
    }

    /// A majority of the voters has what is committed; of those of before the turn, if it has changed them.
    fn look_at_quorum(&mut self, leader: usize, committed: PhysicalOffset) -> Result<(), String> {
        let Some(living) = &self.nodes[leader].life else { return Ok(()) };
        let check = |voters: &[usize]| {
            let held: Vec<i64> = voters.iter().map(|voter| self.held_as_agreed(*voter, committed)).collect();
            quorum::check(committed.0, &held)
        };
        check(&voters_of(living))
            .or_else(|error| if living.voters.is_empty() { Err(error) } else { check(&living.voters) })
    }

    /// How far a member holds its log, if what it has below `end` is what was agreed on there; else nothing.
    fn held_as_agreed(&self, member: usize, end: PhysicalOffset) -> i64 {
        let node = &self.nodes[member];
        let Some(living) = &node.life else { return node.held.0.max(node.had.0) };
        if node.promised.doubt.is_some() && node.had >= end {
            return node.had.0;
        }
        if node.held < end {
            return node.held.0;
        }
        let length = end.0.min(64);
        let from = PhysicalOffset(end.0 - length);
        let at = usize::try_from(from.0).unwrap();
        let length = usize::try_from(length).unwrap();
        let bytes =
            living.machine.store.view().log_bytes(from, length, Patience::MayBlock).ok().flatten().unwrap_or_default();
        if self.damage.touches(&(at..at + length)) {
            return node.held.0;
        }
        let agreed = &self.agreed.bytes[at..];
        if agreed[..bytes.len().min(agreed.len())] == bytes[..] { node.held.0 } else { 0 }
    }

    fn look_at_queues(&mut self, member: usize) -> Result<(), String> {
        let node = &mut self.nodes[member];
        let Some(living) = &node.life else { return Ok(()) };
        let view = living.machine.store.view();
        for (queue, known) in (0..).zip(&mut node.ranges) {
            let range = view.queue_range(TOPIC, QueueId(queue));
            // A copy that began late shows what it was told of a queue only while it leads.
            if range.max.0 == 0 || std::mem::replace(known, range) == range {
                continue;
            }
            let last = view.queue_unit(TOPIC, QueueId(queue), QueueOffset(range.max.0 - 1), Patience::MayBlock);
            let last = last.map_err(|error| format!("{error:?}"))?;
            if last.is_none() && range.min < range.max && !self.damage.is_there() {
                return Err(format!("n{member} has no unit before {} of queue {queue}", range.max));
            }
            // What has expired was committed.
            let last = last.map_or(0, |unit| unit.physical.0);
            node.shown
                .show(queue, range.max.0, last, node.committed.0.max(1))
                .map_err(|error| format!("n{member}: {error}"))?;
        }
        Ok(())
    }

    /// One leads, all its members have its log, its members and its commit offset, and nobody waits.
    pub(super) fn is_converged(&self) -> bool {
        let Some(leader) = (0..self.nodes.len()).find(|member| self.may_write(*member)) else { return false };
        let state = |member: usize| {
            let living = self.nodes[member].life.as_ref()?;
            let membership = living.machine.core.leadership.in_group()?.raft().membership().clone();
            Some((living.machine.store.written(), living.machine.store.committed(), membership))
        };
        let Some(led) = state(leader) else { return false };
        led.0 == led.1
            && self.clients.waiting.is_empty()
            && led.2.members().all(|member| state(member.0 as usize).as_ref() == Some(&led))
    }

    /// For people.
    pub(super) fn ends(&self) -> String {
        let end = |(member, node): (usize, &super::Node)| {
            let Some(living) = &node.life else { return format!("n{member} is dead") };
            let group = living
                .machine
                .core
                .leadership
                .in_group()
                .map(|group| (group.raft_status(), group.raft().membership().clone()));
            let (written, committed) = (living.machine.store.written(), living.machine.store.committed());
            format!("n{member} written {written} committed {committed} {group:?}")
        };
        let ends: Vec<String> = self.nodes.iter().enumerate().map(end).collect();
        format!("{}; {} wait", ends.join("; "), self.clients.waiting.len())
    }
}

fn voters_of(living: &Life) -> Vec<usize> {
    let group = living.machine.core.leadership.in_group();
    group
        .map(|group| group.raft().membership().voters.iter().map(|voter| voter.0 as usize).collect())
        .unwrap_or_default()
}
