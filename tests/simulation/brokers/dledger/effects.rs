//! Turns of members: what they hear waits for one, and what one leaves goes its ways.

use mqcontainer::broker::engine::action::RequestId;
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::protocol::command::Command;
use mqcontainer::raft::Doubt;

use super::clients::Asked;
use super::turn::{Call, FileWrite, Outcome};
use super::{Happening, World};
use crate::brokers::invariants::{lease, promised};
use crate::disk::Crash;

/// A call that reaches nobody comes back after this long at the most.
const CALL_MILLIS: u64 = 1_000;
/// Of a hundred reads: those that a busy disk holds up, for so long at the most.
const SLOW_READS: u64 = 2;
const SLOW_READ_MILLIS: u64 = 1_500;

impl World {
    /// A member hears something. Its turn comes a moment later, and what comes meanwhile is in it too.
    pub(super) fn hand(&mut self, member: usize, input: Input) {
        let pause = self.below(self.draws.turn_pause);
        let now = self.both(member);
        let Some(living) = &mut self.nodes[member].life else { return };
        living.hear(now, input);
        self.rouse(member, pause);
    }

    /// Its next turn comes after so long at the latest.
    pub(super) fn rouse(&mut self, member: usize, after: i64) {
        let (at, now) = (self.now + after, self.now);
        let node = &mut self.nodes[member];
        let Some(life) = node.life.as_ref().map(|living| living.number) else { return };
        if node.wakes.is_none_or(|known| known > at || known < now) {
            node.wakes = Some(at);
            self.happens(after, Happening::Turn { member, life });
        }
    }

    /// One turn of a member, and what it leaves.
    pub(super) fn turn(&mut self, member: usize) -> Result<(), String> {
        let now = self.both(member);
        let Some(living) = &mut self.nodes[member].life else { return Ok(()) };
        let mut outcome = living.turn(now);
        let has_more = !living.inputs.is_empty();
        if has_more {
            self.rouse(member, 0);
        }
        if outcome.requests > 1 {
            self.coverage.met("turns with several requests");
        }
        if outcome.took_message {
            let others: Vec<usize> =
                (0..self.nodes.len()).filter(|other| *other != member && self.may_write(*other)).collect();
            lease::check(member, &others)?;
        }
        self.mistime(member);
        self.note_delayed(member, std::mem::take(&mut outcome.delayed))?;
        self.leave(member, outcome)?;
        self.run_links(member)?;
        self.look(member)
    }

    fn leave(&mut self, member: usize, outcome: Outcome) -> Result<(), String> {
        let Some(life) = self.nodes[member].life.as_ref().map(|living| living.number) else { return Ok(()) };
        let failed = outcome.failed.clone();
        if let Some(failure) = failed.as_ref().filter(|failure| failure.is_forbidden) {
            return Err(format!("n{member} failed: {}", failure.reason));
        }
        for (to, message) in outcome.envelopes {
            self.post(member, to.0 as usize, message)?;
        }
        for check in &outcome.checks {
            self.checked(member, check)?;
        }
        for (id, answer) in outcome.replies {
            self.reply(member, life, id, &answer)?;
        }
        if let Some(failure) = failed {
            return self.end_by_disk(member, &failure.reason);
        }
        for job in outcome.jobs {
            let takes = self.below(12);
            self.happens(takes, Happening::Job { member, life, job });
        }
        for write in outcome.files {
            let takes = self.below(self.draws.write_millis);
            self.nodes[member].is_saving |= write.promises.is_some();
            self.happens(takes, Happening::Write { member, life, write });
        }
        for pull in outcome.pulls {
            let takes = self.read_takes();
            self.happens(takes, Happening::Read { member, life, pull: Box::new(pull) });
        }
        for (level, from) in outcome.reads {
            let takes = self.read_takes();
            self.happens(takes, Happening::ReadDelayed { member, life, level, from });
        }
        for scan in outcome.scans {
            let takes = self.read_takes();
            self.happens(takes, Happening::Scan { member, life, scan });
        }
        outcome.calls.into_iter().for_each(|call| self.call(member, life, call));
        if outcome.finds_source {
            let source = self.nodes[member].life.as_ref().and_then(|living| living.source);
            source.into_iter().for_each(|source| self.copy_tables_of(source, member));
        }
        Ok(())
    }

    fn read_takes(&mut self) -> i64 {
        if self.faulty && self.chance.percent(SLOW_READS) { self.below(SLOW_READ_MILLIS) } else { self.below(3) }
    }

    /// A member asks whom it follows; every call comes back.
    fn call(&mut self, member: usize, life: u64, call: Call) {
        let Call { to, command, then } = call;
        let is_free = |to: &usize| !self.cut.contains(&(member, *to)) && !self.cut.contains(&(*to, member));
        match to.filter(is_free) {
            Some(to) => {
                let takes = 1 + self.below(10);
                let asked = Asked::Member { member, life, then };
                self.happens(takes, Happening::Called { to, command, asked });
            }
            None => {
                let event = Event::Called { then, answer: Err("nobody is there".to_owned()) };
                let takes = self.below(CALL_MILLIS);
                self.happens(takes, Happening::News { member, life, news: Input::Event(event) });
            }
        }
    }

    /// A broker that cannot go on ends, and is started anew. Only what its disk has done is a reason.
    fn end_by_disk(&mut self, member: usize, reason: &str) -> Result<(), String> {
        let node = &self.nodes[member];
        if node.promised.doubt == Some(Doubt::Log) {
            self.tell(|| format!("n{member} gives its log up: {reason}"));
            self.coverage.met("logs given up");
            self.crash(member, Crash::Process);
            return Ok(());
        }
        if node.disk.errors() == node.errors_before {
            return Err(format!("n{member} failed, and its disk had no error: {reason}"));
        }
        self.tell(|| format!("n{member} ends: {reason}"));
        let led = node.life.as_ref().is_some_and(|living| living.led_at_failure);
        self.coverage.met(if led { "leaders that ended by their disk" } else { "lives that ended by their disk" });
        self.crash(member, Crash::Process);
        Ok(())
    }

    pub(super) fn write(&mut self, member: usize, life: u64, write: FileWrite) -> Result<(), String> {
        let is_promise = write.promises.is_some();
        let fails = is_promise && self.faulty && self.chance.percent(self.draws.unsaved);
        let is_kept = !fails || self.chance.percent(50);
        let node = &mut self.nodes[member];
        let mut result = if is_kept { (write.write)(&node.disk) } else { Err("the world says so".to_owned()) };
        if let Some(hard) = write.promises.filter(|_| result.is_ok()) {
            promised::check_monotone(&node.promised, &hard)?;
            if node.promised.doubt.is_some() && hard.doubt.is_none() {
                self.coverage.met("members in doubt made whole");
            }
            node.promised = hard;
        }
        if is_promise && result.is_err() {
            self.coverage.met("promises not saved");
        }
        if fails && is_kept && result.is_ok() {
            self.coverage.met("promises saved but not told");
            result = Err("the world says so".to_owned());
        }
        let takes = self.below(3);
        let news = Input::Event((write.then)(result));
        self.happens(takes, Happening::Written { member, life, news });
        Ok(())
    }

    pub(super) fn reply(&mut self, member: usize, life: u64, id: RequestId, answer: &Command) -> Result<(), String> {
        let Some(asked) = self.clients.waiting.remove(&(member, life, id)) else {
            return Err(format!("request {id:?} of n{member} is answered twice"));
        };
        self.answered(member, asked, answer)
    }

    /// When the member has something to do by itself.
    pub(super) fn sleep(&mut self, member: usize) {
        let steady = self.both(member).steady;
        let Some(living) = &self.nodes[member].life else { return };
        // The wall clock may jump, so the actor looks at it at least once a second.
        let pause = living.machine.next_deadline().since(steady).clamp(1, 1_000);
        self.rouse(member, pause);
    }
}
