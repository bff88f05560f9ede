//! Load generation, fault injection, and the crashes and restarts of brokers.
//!
//! A member is one broker of the group, a node is the host that it runs on, and a job is a blocking disk operation of
//! its store. `is_healing` is set once fault injection has ended. `bug` is a defect that the run injects on purpose, to
//! prove that the checks detect it. A foreign store is the store of an unrelated broker, which a member must refuse to
//! open.

use super::*;
use crate::brokers::invariants::store_ownership;
use crate::brokers::load::Message;

/// Upper bound on the disk changes that a job makes before a crash interrupts it.
const JOB_DISK_CHANGES_MAX: u64 = 12;
/// Upper bound on the disk changes that a broker makes during startup.
const STARTUP_DISK_CHANGES_MAX: u64 = 30;

impl World {
    /// Sends a random number of messages to the leader and schedules the next sends.
    pub(super) fn produce(&mut self) -> Result<(), String> {
        if self.is_healing {
            return Ok(());
        }
        let pause = 1 + i64::try_from(self.producer_rng.below(80)).unwrap();
        self.schedule(pause, SimEvent::Produce);
        let now = self.clocks(LEADER);
        let Some(running) = &mut self.members[LEADER].running else { return Ok(()) };
        // Submit several requests at once, because a broker handles all waiting requests together in one turn.
        let max_batch = if self.producer_rng.percent(5) { 40 } else { 3 };
        for _ in 0..=self.producer_rng.below(max_batch) {
            let Message { command, body, level } = self.load.next_message(now.wall.0, &mut self.producer_rng);
            if let Some(level) = level {
                self.delayed_messages.record_send(body.clone(), level, now);
            }
            self.load.on_request(running.request(command).0, body, level);
        }
        self.turn_unless_busy(LEADER)
    }

    pub(super) fn inject_fault(&mut self) -> Result<(), String> {
        if self.is_healing {
            return Ok(());
        }
        let pause = 200 + i64::try_from(self.fault_rng.below(2_500)).unwrap();
        self.schedule(pause, SimEvent::Fault);
        let member = usize::try_from(self.fault_rng.below(self.members.len() as u64)).unwrap();
        let node = self.members[member].node;
        self.step_wall_clock(node);
        match self.fault_rng.below(11) {
            0..=2 => self.crash_node(node),
            3 => {
                // One broker crashes while the others on its host continue.
                self.kill_broker(member);
                let pause = i64::try_from(self.fault_rng.below(2_000)).unwrap();
                self.schedule(pause, SimEvent::Start { member });
            }
            4 | 5 => {
                let other =
                    self.members[usize::try_from(self.fault_rng.below(self.members.len() as u64)).unwrap()].node;
                self.network.start_partition(node, other);
                if self.fault_rng.percent(60) {
                    self.network.start_partition(other, node);
                }
                self.coverage.partitions += 1;
                let pause = i64::try_from(self.fault_rng.below(6_000)).unwrap();
                self.schedule(pause, SimEvent::Heal);
            }
            6 | 7 => {
                for link in self.network.links.keys().copied().collect::<Vec<_>>() {
                    if self.fault_rng.percent(50) {
                        self.break_link(link);
                    }
                }
            }
            8 => self.disks[node].fail_syncs(1),
            10 if self.bug.is_none_or(|bug| bug == Bug::OpenForeignStore) => self.mount_foreign_store(member),
            _ if self.changes_disks && self.fault_rng.percent(50) => self.change_leader_disk(),
            _ => self.run_retention(member)?,
        }
        Ok(())
    }

    /// Occasionally sets a host's wall clock up to an hour ahead or behind.
    fn step_wall_clock(&mut self, node: usize) {
        if self.clock_rng.percent(10) {
            self.clock_offsets[node] = i64::try_from(self.clock_rng.below(7_200_000)).unwrap() - 3_600_000;
            self.delayed_messages.on_clock_step(node, self.now, self.clock_offsets[node]);
            self.coverage.clock_steps += 1;
        }
    }

    /// Runs some of a member's pending jobs partway, as if the crash had interrupted them, and drops the rest.
    fn interrupt_jobs(&mut self, member: usize) {
        let Member { running: Some(RunningBroker { incarnation, .. }), node, .. } = &self.members[member] else {
            return;
        };
        let (incarnation, disk) = (*incarnation, self.disks[*node].clone());
        let is_own_job = |_: &(i64, u64), event: &mut SimEvent| {
            let SimEvent::Job { member: job_member, incarnation: job_incarnation, .. } = event else { return false };
            (*job_member, *job_incarnation) == (member, incarnation)
        };
        let jobs: Vec<SimEvent> = self.event_queue.extract_if(.., is_own_job).map(|(_, event)| event).collect();
        for event in jobs {
            if let SimEvent::Job { job, .. } = event
                && self.interruption_rng.percent(50)
            {
                disk.crash_after_changes(self.interruption_rng.below(JOB_DISK_CHANGES_MAX), |disk| drop(job.run(disk)));
            }
        }
    }

    /// Crashes all brokers of a host, at random with a power failure, and schedules their restart.
    pub(super) fn crash_node(&mut self, node: usize) {
        let is_power_loss = self.fault_rng.percent(60);
        if is_power_loss {
            self.coverage.power_failures += 1;
        } else {
            self.coverage.process_crashes += 1;
        }
        let pause = i64::try_from(self.fault_rng.below(3_000)).unwrap();
        for member in 0..self.members.len() {
            if self.members[member].node != node {
                continue;
            }
            self.interrupt_jobs(member);
            self.kill_broker(member);
            if is_power_loss {
                self.forget_discarded(member);
            }
            self.schedule(pause, SimEvent::Start { member });
            let is_async_flush = self.members[member].config.store.flush.disk == FlushDiskType::Async;
            if is_power_loss && member == LEADER && is_async_flush {
                // With ASYNC_FLUSH, a power failure may lose any acknowledged message, so stop requiring the leader to
                // keep the log up to `required_end`.
                self.required_end = 0;
            }
        }
        self.trace(|| format!("host {node} crashes, page cache lost: {is_power_loss}"));
        self.disks[node].crash(if is_power_loss { Crash::Power } else { Crash::Process });
    }

    /// Stops a broker abruptly, without a graceful shutdown.
    pub(super) fn kill_broker(&mut self, member: usize) {
        if self.members[member].running.take().is_none() {
            return;
        }
        self.members[member].next_turn_at = None;
        if member == LEADER {
            self.load.on_leader_crash();
        }
        self.maybe_unregister(member);
        let links = self.network.links.iter().filter(|(_, link)| link.follower == member || link.leader == member);
        for link in links.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.break_link(link);
        }
    }

    /// Keeps the member down for `pause` ms, while the operator works on its disk, and then starts it.
    pub(super) fn restart_after(&mut self, member: usize, pause: i64) {
        self.down_until[member] = self.now + pause;
        self.schedule(pause, SimEvent::Start { member });
    }

    /// Occasionally crashes the host or process while the member is opening its store. Returns whether it did.
    fn maybe_crash_during_startup(&mut self, member: usize) -> bool {
        let is_excluded = self.bug.is_some() || self.foreign_store.is_mounted_at(member);
        if self.is_healing || is_excluded || !self.interruption_rng.percent(10) {
            return false;
        }
        let node = self.members[member].node;
        let (now, seed, changes) =
            (self.clocks(member), self.interruption_rng.next(), self.interruption_rng.below(STARTUP_DISK_CHANGES_MAX));
        self.trace(|| format!("{member} starts and crashes after {changes} disk changes"));
        let disk = self.disks[node].clone();
        disk.crash_after_changes(changes, |disk| drop(self.members[member].start(disk, now, seed, None)));
        self.members[member].running = None;
        self.crash_node(node);
        true
    }

    pub(super) fn start(&mut self, member: usize) -> Result<(), String> {
        if self.members[member].running.is_some() || self.now < self.down_until[member] {
            return Ok(());
        }
        if self.maybe_crash_during_startup(member) {
            return Ok(());
        }
        self.coverage.restarts += 1;
        let has_foreign_store = self.foreign_store.is_mounted_at(member);
        let node = self.members[member].node;
        let disk = self.disks[node].clone();
        if member == LEADER && self.members[member].incarnations > 0 && !has_foreign_store {
            self.inject_bug_before_start(&disk);
        }
        if !has_foreign_store {
            self.corrupt_before_start(member, &disk);
        }
        self.delete_owner_marker(member, &disk);
        let (now, seed) = match self.bug {
            // Epoch numbers derive from the clock and the random seed, so the injected bug starts the leader with the
            // same time and seed every time.
            Some(Bug::ReuseEpoch) if member == LEADER => (Now { wall: Millis(START_MILLIS), ..self.clocks(member) }, 7),
            _ => (self.clocks(member), self.io_rng.next()),
        };
        if let Err(error) = self.members[member].start(&disk, now, seed, self.bug) {
            // The disk may fail while the store opens. Retry, as a supervisor would.
            self.trace(|| format!("{member} does not start: {error}"));
            if !has_foreign_store {
                self.schedule(500, SimEvent::Start { member });
            }
            return Ok(());
        }
        if has_foreign_store {
            // The broker has opened the store of another broker, which is always a violation.
            let (is_opened, is_unchanged) = (true, true);
            return store_ownership::check(member, is_opened, is_unchanged);
        }
        if let Some(running) = &self.members[member].running {
            self.trace(|| {
                format!("{member} starts: {} {:?}", running.machine.store.written(), running.log.epochs.list())
            });
        }
        // A master that damage has cost the end of its log has to get it back before it leads (`check_new_leader`).
        if member == LEADER
            && self.reference.is_none()
            && let Some(running) = &self.members[member].running
        {
            acknowledged::check(running.machine.store.written().0, self.required_end)?;
        }
        self.set_initial_upstream(member);
        self.turn(member)
    }

    /// Alters the leader's files before a restart, to imitate the effect of the injected bug.
    pub(super) fn inject_bug_before_start(&mut self, disk: &SimDisk) {
        let config = std::sync::Arc::clone(&self.members[LEADER].config);
        let last_acknowledged_offset = self.load.acknowledged.last().map_or(0, |message| message.physical_offset);
        let segment = i64::try_from(config.store.commit_log_file_bytes).unwrap();
        let path = config
            .store
            .commit_log
            .join(format!("{:020}", last_acknowledged_offset - last_acknowledged_offset % segment));
        let offset_in_file = u64::try_from(last_acknowledged_offset % segment).unwrap();
        match self.bug {
            Some(Bug::StopRecoveryEarly) if last_acknowledged_offset > 0 => {
                let file = disk.open(&path, OpenMode::Existing).unwrap();
                file.zero(offset_in_file, segment.unsigned_abs() - offset_in_file).unwrap();
            }
            Some(Bug::LyingDisk) if last_acknowledged_offset > 0 => {
                let file = disk.open(&path, OpenMode::Existing).unwrap();
                file.zero(offset_in_file, 64).unwrap();
            }
            Some(Bug::DeleteBeforeCheckpoint) => {
                let expired =
                    retention::log_files(disk, &config, last_acknowledged_offset - last_acknowledged_offset % segment);
                expired.iter().for_each(|path| disk.remove(path).unwrap());
            }
            Some(Bug::RestartQueueAtZero) => self.delete_quiet_queue_files(disk),
            Some(Bug::ReuseEpoch) => {
                let path = config.store.epoch_file();
                let text = String::from_utf8(disk.read(&path).unwrap()).unwrap();
                // Remove the newest epoch. The file has a count, a checksum, and then one line per epoch.
                let epoch_lines: Vec<&str> = text.lines().skip(2).collect();
                let kept = &epoch_lines[..epoch_lines.len().saturating_sub(1)];
                let content = format!("{}\n0\n{}\n", kept.len(), kept.join("\n"));
                disk.replace(&path, content.trim_end().as_bytes(), None).unwrap();
            }
            _ => {}
        }
    }

    /// Removes all partitions. Once the faults have ended (`is_healing`), also restarts the members that are down.
    pub(super) fn heal(&mut self) {
        for (link, direction, message) in self.network.heal() {
            self.send(link, direction, message);
        }
        if self.is_healing {
            for member in 0..self.members.len() {
                self.schedule(0, SimEvent::Start { member });
            }
        }
    }
}
