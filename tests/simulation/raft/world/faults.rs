//! Random writes, operator actions and faults, and the healing that ends the faults.
//!
//! An incarnation is one run of a member's process, and the hard state is its persisted term, vote and membership.
//! Times are in simulated microseconds. The strings passed to `coverage.hit` name the counters in `raft/coverage.rs`.

use mqcontainer_raft::{Event, HardState, MemberChange, SuspectedLogLoss};

use super::{CONVERGENCE_TIMEOUT, OPTIONS, SECOND, SimEvent, World};
use crate::raft::bugs::Bug;
use crate::raft::invariants::lease;
use crate::raft::log::Log;
use crate::raft::member::{AssignedRole, Process, id, index};

/// The `power_loss` argument of `World::crash` when only the process crashes.
const PROCESS_CRASH: bool = false;

impl World {
    pub(super) fn start(&mut self, member: usize) -> Result<(), String> {
        if self.machines[member].process.is_some() {
            return Ok(());
        }
        let seed = self.fault_rng.next();
        let machine = &mut self.machines[member];
        match self.bug {
            Some(Bug::ForgetVote) => machine.hard_state.voted_for = None,
            Some(Bug::ForgetLogLoss) => machine.hard_state.suspected_log_loss = None,
            Some(Bug::ForgetMembership) => {
                machine.hard_state.membership = machine.initial_hard_state.membership.clone()
            }
            _ => {}
        }
        machine.start(member, OPTIONS, self.now, seed);
        self.trace(|| format!("n{member} starts with {:?}", self.machines[member].hard_state));
        self.wake(member)
    }

    /// Picks a random member and appends a record there if it may accept writes. Schedules the next write.
    pub(super) fn write(&mut self) -> Result<(), String> {
        let pause = self.producer_rng.between(self.write_pause / 10, self.write_pause);
        self.schedule(pause, SimEvent::Write);
        let healed_for = self.now - self.healed_at.unwrap_or(self.now);
        // Stop writing soon after the faults end, so that the logs can converge.
        if healed_for > CONVERGENCE_TIMEOUT / 20 {
            return Ok(());
        }
        let writer = self.producer_rng.index(self.machines.len());
        let may_write = |member: &usize| {
            let machine = &self.machines[*member];
            machine.process.as_ref().is_some_and(|process| match (self.bug, process.role) {
                (Some(Bug::IgnoreLease), AssignedRole::Lead { .. }) => {
                    process.raft.role() == mqcontainer_raft::Role::Leader
                }
                _ => process.raft.may_accept_writes(machine.local_time(self.now)),
            })
        };
        let Some(running) = self.running_process(writer).filter(|running| running.paused_until_micros <= self.now)
        else {
            return Ok(());
        };
        let AssignedRole::Lead { term } = running.role else { return Ok(()) };
        let has_begun_term = self.machines[writer].log.epochs.newest().is_some_and(|epoch| epoch.number == term);
        if running.disk_failed || !may_write(&writer) || !has_begun_term {
            return Ok(());
        }
        // Check that the writer is the only lease holder. The check leaves out paused processes, because they accept no
        // writes. When one resumes, its lease has either expired or is still the only one.
        let is_running = |member: &usize| {
            self.running_process(*member).is_some_and(|process| process.paused_until_micros <= self.now)
        };
        let lease_holders: Vec<usize> =
            (0..self.machines.len()).filter(|member| is_running(member) && may_write(member)).collect();
        lease::check(writer, &lease_holders)?;
        self.coverage.hit("writes taken");
        let length = self.producer_rng.between(1, 9);
        self.append(writer, term, length)?;
        match self.sync_flush {
            true => self.turn(writer, None),
            false => self.report_durable(writer),
        }
    }

    /// Requests a random membership change or leadership transfer, as an operator would.
    pub(super) fn run_operator_action(&mut self) -> Result<(), String> {
        let pause = self.fault_rng.between(self.operator_pause / 10, self.operator_pause);
        if self.healed_at.is_some() {
            return Ok(());
        }
        self.schedule(pause, SimEvent::OperatorAction);
        let leaders = (0..self.machines.len()).filter(|member| {
            self.running_process(*member).is_some_and(|process| matches!(process.role, AssignedRole::Lead { .. }))
        });
        let Some(leader) = leaders.max() else { return Ok(()) };
        let other = id(self.fault_rng.index(self.machines.len()));
        let local_time = self.machines[leader].local_time(self.now);
        let Some(process) = self.running_process(leader) else { return Ok(()) };
        if process.paused_until_micros > self.now {
            return Ok(());
        }
        let (voters, learners) = (&process.raft.membership().voters, &process.raft.membership().learners);
        let (is_voter, is_learner) = (voters.contains(&other), learners.contains(&other));
        if self.fault_rng.permille(300) {
            if self
                .running_process(leader)
                .is_some_and(|process| process.raft.check_transfer(local_time, other).is_ok())
            {
                self.coverage.hit("transfers begun");
            }
            return self.handle_event(leader, Event::TransferLeadership { to: other });
        }
        // Runs in which disks may be replaced by empty ones have no membership changes.
        if self.wipes_disks {
            return Ok(());
        }
        let change = match (is_voter, is_learner) {
            (true, _) if self.fault_rng.permille(500) => MemberChange::RemoveVoter(other),
            (false, true) if self.fault_rng.permille(700) => MemberChange::AddVoter(other),
            (false, true) => MemberChange::RemoveLearner(other),
            (false, false) if self.fault_rng.permille(700) => MemberChange::AddLearner(other),
            (false, false) => MemberChange::AddVoter(other),
            _ => return Ok(()),
        };
        let Some(process) = self.running_process(leader) else { return Ok(()) };
        match process.raft.check_change(change) {
            Ok(_) if change == MemberChange::RemoveVoter(id(leader)) => {
                self.coverage.hit("leaders that removed themselves");
            }
            Ok(_) if is_learner && matches!(change, MemberChange::AddVoter(_)) => {
                self.coverage.hit("learners made voters")
            }
            Ok(_) => self.coverage.hit("changes begun"),
            Err(_) => self.coverage.hit("changes refused"),
        }
        self.handle_event(leader, Event::ChangeMembership { change })
    }

    pub(super) fn inject_fault(&mut self) -> Result<(), String> {
        if self.healed_at.is_some() {
            return Ok(());
        }
        let pause = match self.fault_rng.permille(300) {
            true => self.fault_rng.between(500, 20_000),
            false => self.fault_rng.between(self.fault_pause / 10, self.fault_pause),
        };
        self.schedule(pause, SimEvent::Fault);
        let count = self.machines.len();
        let (mut target, other) = (self.fault_rng.index(count), self.fault_rng.index(count));
        if self.fault_rng.permille(400) {
            // Target the leader, where a fault has the most effect.
            let is_leader = |process: &Process| matches!(process.role, AssignedRole::Lead { .. });
            target = (0..count).find(|member| self.running_process(*member).is_some_and(is_leader)).unwrap_or(target);
        }
        let kind = self.fault_rng.index(self.fault_kinds.len());
        match self.fault_kinds[kind] {
            0..=2 => self.crash(target, PROCESS_CRASH),
            3 | 4 => self.lose_power(target),
            // Partition the network in one direction.
            5 => {
                self.network.cut(target, other);
                self.coverage.hit("ways cut");
                Ok(())
            }
            // Isolate the target from all other members.
            6 => {
                for other in (0..count).filter(|other| *other != target) {
                    self.network.cut(target, other);
                    self.network.cut(other, target);
                }
                self.coverage.hit("ways cut");
                self.inject_false_exit(target)
            }
            7 | 8 => {
                self.network.remove_partitions();
                Ok(())
            }
            // Pause the target's process.
            9 => {
                let until = self.now + self.fault_rng.between(10_000, SECOND);
                if let Some(process) = &mut self.machines[target].process {
                    process.paused_until_micros = until;
                    self.coverage.hit("processes stopped");
                    self.trace(|| format!("n{target} is paused until {until}"));
                }
                self.inject_false_exit(target)
            }
            _ => self.break_disk(target),
        }
    }

    fn break_disk(&mut self, member: usize) -> Result<(), String> {
        let Some(process) = self.machines[member].process.as_mut().filter(|process| !process.disk_failed) else {
            return Ok(());
        };
        if process.paused_until_micros > self.now {
            return Ok(());
        }
        process.disk_failed = true;
        self.coverage.hit("broken disks");
        self.handle_event(member, Event::DiskFailed { reason: "injected fault".to_owned() })
    }

    /// Simulates a power loss, in which the machine loses data that it had not fsynced. With ASYNC_FLUSH it may have
    /// acknowledged some of that data. The disk may also be replaced by an empty one. Only a minority loses
    /// acknowledged data at a time, because data that a majority has lost cannot be recovered.
    fn lose_power(&mut self, member: usize) -> Result<(), String> {
        // Wipe a disk only after all members have heard from a leader. A member that never has cannot distinguish a
        // wiped member from a new one.
        let all_have_seen_a_leader = self.machines.iter().all(|machine| {
            machine.hard_state.membership.voters.is_empty() || machine.hard_state.membership.id.term.0 > 0
        });
        let (keeps_acknowledged, wipes_disk) =
            (self.sync_flush, self.wipes_disks && self.loss_rng.permille(300) && all_have_seen_a_leader);
        // With SYNC_FLUSH, a power loss takes no acknowledged data and is always allowed, so `keeps_acknowledged` also
        // serves as the `power_loss` argument. If the member is already down, `crash` does nothing.
        if (keeps_acknowledged && !wipes_disk) || self.running_process(member).is_none() {
            return self.crash(member, keeps_acknowledged);
        }
        if !self.may_lose_data(member) {
            return self.crash(member, PROCESS_CRASH);
        }
        // Stop only the process here, because the code below removes the lost data.
        self.crash(member, PROCESS_CRASH)?;
        let (rng, machine) = (&mut self.loss_rng, &mut self.machines[member]);
        match wipes_disk {
            true => {
                machine.lose_acknowledged_data(SuspectedLogLoss::AnyData, |log| *log = Log::default());
                machine.hard_state = HardState {
                    suspected_log_loss: Some(SuspectedLogLoss::AnyData),
                    ..machine.initial_hard_state.clone()
                };
                self.votes.forget(member);
                self.coverage.hit("disks replaced by empty ones");
            }
            false => {
                machine
                    .lose_acknowledged_data(SuspectedLogLoss::Tail, |log| log.lose_unsynced(|count| rng.index(count)));
                self.coverage.hit("acknowledged records lost with the power");
            }
        }
        self.trace(|| format!("n{member} has {} bytes left", self.machines[member].log.end()));
        Ok(())
    }

    /// Returns whether, if `target` lost data, every membership on any member's disk would still have a majority with
    /// complete logs.
    fn may_lose_data(&self, target: usize) -> bool {
        let lacks_data =
            |member: usize| member == target || self.machines[member].hard_state.suspected_log_loss.is_some();
        self.machines.iter().all(|machine| {
            let voters = &machine.hard_state.membership.voters;
            voters.iter().filter(|voter| lacks_data(index(**voter))).count() * 2 < voters.len().max(1)
        })
    }

    /// Kills a member's process and schedules its restart. With `power_loss`, data that was not fsynced may be lost.
    fn crash(&mut self, member: usize, power_loss: bool) -> Result<(), String> {
        let Some(process) = self.machines[member].process.take() else { return Ok(()) };
        self.trace(|| format!("n{member} crashes{}", if power_loss { " in a power loss" } else { "" }));
        if let Some(hard_state) = process.pending_save {
            self.coverage.hit("lives that ended while saving");
            if self.disk_rng.permille(500) {
                self.persist(member, hard_state)?;
            }
        }
        self.network.streams.retain(|_, stream| stream.follower != member && stream.leader != member);
        let (rng, log) = (&mut self.disk_rng, &mut self.machines[member].log);
        if power_loss {
            let before = log.records.len();
            log.lose_unsynced(|count| rng.index(count));
            let lost = before - log.records.len();
            self.coverage.hit("losses of power");
            self.coverage.hit_times("records lost with the power", u64::try_from(lost).unwrap());
        } else {
            log.recover();
            self.coverage.hit("crashes of processes");
        }
        let pause = match self.fault_rng.permille(700) {
            true => self.fault_rng.between(1_000, 200_000),
            false => self.fault_rng.between(200_000, 2 * SECOND),
        };
        self.schedule(pause, SimEvent::Start { member });
        if !power_loss && self.fault_rng.permille(500) {
            self.notify_process_exit(member, process.incarnation);
        }
        Ok(())
    }

    /// Tells the other members that a process has exited. In production they learn this because its machine refuses new
    /// connections.
    fn notify_process_exit(&mut self, exited: usize, exited_incarnation: u64) {
        for member in (0..self.machines.len()).filter(|member| *member != exited) {
            let is_cut = self.network.is_cut(exited, member) || self.network.is_cut(member, exited);
            // A refused connection can be seen only if the network works in both directions. `Bug::ReportFalseExit`
            // treats silence as an exit too.
            let detects_exit = !is_cut || self.bug == Some(Bug::ReportFalseExit);
            let Some(incarnation) =
                self.running_process(member).map(|process| process.incarnation).filter(|_| detects_exit)
            else {
                continue;
            };
            let delay = self.fault_rng.between(300, 5_000);
            self.schedule(
                delay,
                SimEvent::ProcessExited { member, incarnation, exited_member: exited, exited_incarnation },
            );
        }
    }

    /// If `Bug::ReportFalseExit` is injected, reports a process as exited although it is only paused or unreachable.
    fn inject_false_exit(&mut self, exited: usize) -> Result<(), String> {
        if self.bug == Some(Bug::ReportFalseExit)
            && let Some(incarnation) = self.running_process(exited).map(|process| process.incarnation)
        {
            self.notify_process_exit(exited, incarnation);
        }
        Ok(())
    }

    pub(super) fn on_process_exit(
        &mut self,
        member: usize,
        exited: usize,
        exited_incarnation: u64,
    ) -> Result<(), String> {
        // Drop the notification if `exited` has restarted. In production, the notification is ordered with the messages
        // from `exited`, so it never arrives after those of a later incarnation.
        let has_restarted = self.machines[exited].incarnations != exited_incarnation;
        if has_restarted {
            return Ok(());
        }
        self.coverage.hit("ends of a process told");
        self.handle_event(member, Event::ProcessEnded { member: id(exited) })
    }

    /// Ends all faults and restarts the members that are down.
    pub(super) fn heal(&mut self) -> Result<(), String> {
        self.trace(|| "all faults end".to_owned());
        self.healed_at = Some(self.now);
        self.network.heal();
        for member in 0..self.machines.len() {
            if self.running_process(member).is_some_and(|process| process.disk_failed) {
                self.crash(member, PROCESS_CRASH)?;
            }
            if let Some(process) = &mut self.machines[member].process {
                process.paused_until_micros = process.paused_until_micros.min(self.now);
            }
            self.schedule(1_000, SimEvent::Start { member });
        }
        self.schedule(500_000, SimEvent::CheckConvergence);
        Ok(())
    }
}
