//! Scheduling of member turns: queues the inputs for the next turn and executes the effects of each turn.
//!
//! A member is one broker of the DLedger group, and an incarnation is one run of its process. In a turn, the member's
//! state machine handles all queued inputs and returns effects: messages, responses, reads and disk writes.

use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::messages::action::RequestId;
use mqcontainer::broker::messages::event::Event;
use mqcontainer::protocol::command::Command;
use mqcontainer::raft::SuspectedLogLoss;

use super::clients::RequestKind;
use super::member::address;
use super::turn::{Call, FileWrite, TurnEffects};
use super::{SimEvent, World};
use crate::brokers::invariants::{durable_hard_state, lease};
use crate::disk::Crash;

/// Maximum time after which a call to an unreachable member fails.
const CALL_TIMEOUT_MILLIS: u64 = 1_000;
/// Percentage of reads that a busy disk delays, by up to `SLOW_READ_MILLIS`.
const SLOW_READ_PERCENT: u64 = 2;
const SLOW_READ_MILLIS: u64 = 1_500;

impl World {
    /// Queues an input for a member and schedules a turn shortly afterwards. Inputs that arrive meanwhile join that
    /// turn.
    pub(super) fn push_input(&mut self, member: usize, input: Input) {
        let pause = self.io_rng.signed_below(self.scenario.max_turn_delay_millis);
        let now = self.clocks(member);
        let Some(running) = &mut self.nodes[member].running else { return };
        running.push_input(now, input);
        self.schedule_turn(member, pause);
    }

    /// Ensures that the member runs a turn within `after` milliseconds.
    pub(super) fn schedule_turn(&mut self, member: usize, after: i64) {
        let (at, now) = (self.now + after, self.now);
        let node = &mut self.nodes[member];
        let Some(incarnation) = node.running.as_ref().map(|running| running.incarnation) else { return };
        if node.next_turn_at.is_none_or(|scheduled| scheduled > at || scheduled < now) {
            node.next_turn_at = Some(at);
            self.schedule(after, SimEvent::Turn { member, incarnation });
        }
    }

    /// Runs one turn of a member, executes its effects and checks the invariants.
    pub(super) fn turn(&mut self, member: usize) -> Result<(), String> {
        let now = self.clocks(member);
        let Some(running) = &mut self.nodes[member].running else { return Ok(()) };
        let mut effects = running.turn(now);
        let has_more_inputs = !running.inputs.is_empty();
        if has_more_inputs {
            self.schedule_turn(member, 0);
        }
        if effects.requests > 1 {
            self.coverage.record("turns with several requests");
        }
        if effects.accepted_message {
            let other_writers: Vec<usize> =
                (0..self.nodes.len()).filter(|other| *other != member && self.may_write(*other)).collect();
            lease::check(member, &other_writers)?;
        }
        self.inject_timer_bug(member);
        self.track_delayed(member, std::mem::take(&mut effects.delayed))?;
        self.apply_effects(member, effects)?;
        self.run_links(member)?;
        self.check_invariants(member)
    }

    fn apply_effects(&mut self, member: usize, effects: TurnEffects) -> Result<(), String> {
        let Some(incarnation) = self.nodes[member].running.as_ref().map(|running| running.incarnation) else {
            return Ok(());
        };
        let failed = effects.failed.clone();
        if let Some(failure) = failed.as_ref().filter(|failure| failure.lost_committed_data) {
            return Err(format!("n{member} failed: {}", failure.reason));
        }
        for (to, message, gossip) in effects.raft_messages {
            self.send_raft_message(member, to.0 as usize, message, gossip)?;
        }
        effects.probes.into_iter().for_each(|target| self.probe(member, incarnation, target));
        for check in &effects.transaction_checks {
            self.on_transaction_check(member, check)?;
        }
        for (id, response) in effects.replies {
            self.reply(member, incarnation, id, &response)?;
        }
        if let Some(failure) = failed {
            return self.on_broker_failure(member, &failure.reason);
        }
        for job in effects.jobs {
            let latency = self.io_rng.signed_below(12);
            self.schedule(latency, SimEvent::Job { member, incarnation, job });
        }
        for write in effects.files {
            let latency = self.io_rng.signed_below(self.scenario.max_write_millis);
            self.nodes[member].is_saving |= write.hard_state.is_some();
            self.schedule(latency, SimEvent::WriteFile { member, incarnation, write });
        }
        for pull in effects.pulls {
            let latency = self.read_latency();
            self.schedule(latency, SimEvent::Pull { member, incarnation, pull: Box::new(pull) });
        }
        for scan in effects.scans {
            let latency = self.read_latency();
            self.schedule(latency, SimEvent::Scan { member, incarnation, scan });
        }
        effects.calls.into_iter().for_each(|call| self.call(member, incarnation, call));
        if effects.finds_replicas {
            let others = (0..self.nodes.len()).filter(|other| *other != member);
            let event = Event::ReplicasFound(others.map(|other| address(other).to_string()).collect());
            self.schedule(1, SimEvent::Input { member, incarnation, input: Input::Event(event) });
        }
        // The source is the leader from which the member fetches its metadata tables.
        if effects.has_new_source {
            let source = self.nodes[member].running.as_ref().and_then(|running| running.source);
            source.into_iter().for_each(|source| self.sync_metadata_from(source, member));
        }
        Ok(())
    }

    fn read_latency(&mut self) -> i64 {
        if self.is_fault_phase && self.io_rng.percent(SLOW_READ_PERCENT) {
            self.io_rng.signed_below(SLOW_READ_MILLIS)
        } else {
            self.io_rng.signed_below(3)
        }
    }

    /// Sends a member's request to another member. Every call completes, with a response or an error.
    fn call(&mut self, member: usize, incarnation: u64, call: Call) {
        let Call { to, command, then } = call;
        let is_reachable =
            |to: &usize| !self.partitioned.contains(&(member, *to)) && !self.partitioned.contains(&(*to, member));
        match to.filter(is_reachable) {
            Some(to) => {
                let latency = 1 + self.io_rng.signed_below(10);
                let kind = RequestKind::MemberCall { member, incarnation, then };
                self.schedule(latency, SimEvent::MemberCall { to, command, kind });
            }
            None => {
                let event = Event::CallCompleted { then, response: Err("the member is unreachable".to_owned()) };
                let latency = self.io_rng.signed_below(CALL_TIMEOUT_MILLIS);
                self.schedule(latency, SimEvent::Input { member, incarnation, input: Input::Event(event) });
            }
        }
    }

    /// Crashes a broker that reported a fatal failure, so that it restarts. The failure is a violation unless the disk
    /// had an error or the broker is discarding its log to resync.
    fn on_broker_failure(&mut self, member: usize, reason: &str) -> Result<(), String> {
        let node = &self.nodes[member];
        if node.saved_state.suspected_log_loss == Some(SuspectedLogLoss::DiscardPending) {
            self.trace(|| format!("n{member} discards its log: {reason}"));
            self.coverage.record("logs discarded for a resync");
            self.crash(member, Crash::Process);
            return Ok(());
        }
        let is_damaged = self.reference.as_ref().is_some_and(|reference| reference.explains_exit(reason));
        if node.disk.error_count() == node.errors_before && !is_damaged {
            return Err(format!("n{member} failed, and its disk had no error: {reason}"));
        }
        self.trace(|| format!("n{member} exits: {reason}"));
        let was_leader = node.running.as_ref().is_some_and(|running| running.was_leader_before_turn);
        self.coverage.record(if was_leader {
            "leader exits caused by disk errors"
        } else {
            "non-leader exits caused by disk errors"
        });
        self.crash(member, Crash::Process);
        Ok(())
    }

    /// Executes a file write and schedules its completion. A write of the Raft hard state (term, vote and membership)
    /// may be made to fail, either before or after its data has reached the disk.
    pub(super) fn write_file(&mut self, member: usize, incarnation: u64, write: FileWrite) -> Result<(), String> {
        let is_hard_state = write.hard_state.is_some();
        let fails = is_hard_state && self.is_fault_phase && self.io_rng.percent(self.scenario.save_failure_percent);
        let is_written = !fails || self.io_rng.percent(50);
        let node = &mut self.nodes[member];
        let mut result = if is_written { (write.write)(&node.disk) } else { Err("injected write failure".to_owned()) };
        if let Some(hard_state) = write.hard_state.filter(|_| result.is_ok()) {
            durable_hard_state::check_monotone(&node.saved_state, &hard_state)?;
            if node.saved_state.suspected_log_loss.is_some() && hard_state.suspected_log_loss.is_none() {
                self.coverage.record("recoveries from suspected log loss");
            }
            node.saved_state = hard_state;
        }
        if is_hard_state && result.is_err() {
            self.coverage.record("Raft state saves failed");
        }
        if fails && is_written && result.is_ok() {
            self.coverage.record("Raft state saved but reported as failed");
            result = Err("injected write failure".to_owned());
        }
        let latency = self.io_rng.signed_below(3);
        let input = Input::Event((write.then)(result));
        self.schedule(latency, SimEvent::FileWritten { member, incarnation, input });
        Ok(())
    }

    /// Passes a member's response to the client or member that sent the request `id`.
    pub(super) fn reply(
        &mut self,
        member: usize,
        incarnation: u64,
        id: RequestId,
        response: &Command,
    ) -> Result<(), String> {
        let Some(kind) = self.clients.waiting.remove(&(member, incarnation, id)) else {
            return Err(format!("request {id:?} of n{member} got two responses"));
        };
        self.on_response(member, kind, response)
    }

    /// Schedules a turn for the member's next deadline.
    pub(super) fn schedule_next_deadline(&mut self, member: usize) {
        let steady = self.clocks(member).steady;
        let Some(running) = &self.nodes[member].running else { return };
        // The wall clock may jump, so a real broker checks it at least once a second.
        let pause = running.machine.next_deadline().since(steady).clamp(1, 1_000);
        self.schedule_turn(member, pause);
    }
}
