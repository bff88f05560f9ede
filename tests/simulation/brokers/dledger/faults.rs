//! Fault injection for the DLedger simulation, and the healing that ends all faults. A member is one broker of the
//! group, and an incarnation is one run of its process.

use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::messages::event::Event;
use mqcontainer::protocol::raft::MemberId;
use mqcontainer::raft;

use super::member::RunningBroker;
use super::scenario::Fault;
use super::{SimEvent, World};
use crate::disk::Crash;

/// An operation count that no run reaches, used to make all disk operations fail.
const ALL_OPERATIONS: usize = usize::MAX / 2;
/// Maximum error of a wall clock.
const CLOCK_OFFSET_MILLIS_MAX: u64 = 3_600_000;
/// Smaller maximum error that applies to half of the wall clock changes.
const SMALL_CLOCK_OFFSET_MILLIS_MAX: u64 = 3_000;

impl World {
    /// Injects one random fault and schedules the next one.
    pub(super) fn inject_fault(&mut self) -> Result<(), String> {
        if !self.is_fault_phase {
            return Ok(());
        }
        let max_fault_interval_millis = self.scenario.max_fault_interval_millis;
        let pause = max_fault_interval_millis / 8 + self.fault_rng.below(max_fault_interval_millis);
        self.schedule(i64::try_from(pause).unwrap(), SimEvent::Fault);
        let (mut member, other) = (self.fault_rng.index(self.nodes.len()), self.fault_rng.index(self.nodes.len()));
        if self.fault_rng.percent(self.scenario.leader_fault_percent) {
            // Target the leader, where a fault has the most impact.
            member = self.leader().unwrap_or(member);
        }
        let kind_index = usize::try_from(self.fault_rng.below(self.scenario.faults.len() as u64)).unwrap();
        let kind = self.scenario.faults[kind_index];
        self.trace(|| format!("injecting {kind:?} into n{member}"));
        let others: Vec<usize> = (0..self.nodes.len()).filter(|other| *other != member).collect();
        match kind {
            Fault::KillProcess => self.crash(member, Crash::Process),
            Fault::PowerLoss => self.lose_power(member),
            Fault::Suspend => {
                self.nodes[member].suspended_until = self.now + 20 + self.fault_rng.signed_below(1_500);
                self.coverage.record("processes suspended");
            }
            Fault::PartitionOneWay if member != other => {
                self.partitioned.insert((member, other));
                self.coverage.record("one-way partitions");
            }
            Fault::Isolate => {
                self.partitioned.extend(others.iter().flat_map(|other| [(member, *other), (*other, member)]));
                self.coverage.record_times("one-way partitions", 2 * others.len() as u64);
            }
            Fault::DropRaftMessages => {
                self.raft_blocked.extend(others.iter().flat_map(|other| [(member, *other), (*other, member)]));
                self.coverage.record("members with Raft messages blocked");
                // Usually also slow down a replication link, as if a network buffer were full.
                if self.fault_rng.percent(70) {
                    self.slow_down_link(member, other);
                }
            }
            Fault::SlowLink => self.slow_down_link(member, other),
            Fault::BreakLink => {
                let count = self.links.len() as u64;
                let index = usize::try_from(self.fault_rng.below(count)).unwrap();
                if let Some(link) = self.links.keys().nth(index).copied() {
                    self.break_link(link);
                }
            }
            Fault::FailDiskOnce => {
                let count = 1 + usize::from(self.fault_rng.percent(30));
                match self.fault_rng.percent(50) {
                    true => self.nodes[member].disk.fail_writes(count),
                    false => self.nodes[member].disk.fail_syncs(count),
                }
            }
            Fault::BreakDisk => {
                self.nodes[member].disk.fail_syncs(ALL_OPERATIONS);
                if self.fault_rng.percent(70) {
                    self.nodes[member].disk.fail_writes(ALL_OPERATIONS);
                }
                let duration = 300 + self.fault_rng.signed_below(4_000);
                self.schedule(duration, SimEvent::RepairDisk { member });
            }
            Fault::FillDisk => {
                let free_bytes = usize::try_from(self.fault_rng.below(20_000)).unwrap();
                self.nodes[member].disk.limit_space(Some(free_bytes));
                self.coverage.record("disks filled up");
                let duration = 300 + self.fault_rng.signed_below(3_000);
                self.schedule(duration, SimEvent::RepairDisk { member });
            }
            Fault::HealPartitions => self.heal_partitions(),
            Fault::FlipBit => self.flip_random_bit(member),
            Fault::DeleteDerivedFiles => self.delete_derived_files(member),
            Fault::RunRetention => self.run_retention(member),
            Fault::SwapStoreDir => return self.swap_store_dir(member, other),
            Fault::RestoreFromCopy => return self.back_up(member),
            Fault::StartCopy => return self.start_copy(member, other),
            Fault::HideAddress => self.hide_address(other, member),
            Fault::StepWallClock => self.step_wall_clock(member),
            // A member cannot be partitioned from itself.
            Fault::PartitionOneWay => {}
        }
        Ok(())
    }

    /// Makes the member's wall clock jump, as when an operator sets it or the machine resumes from sleep.
    fn step_wall_clock(&mut self, member: usize) {
        let max_offset =
            if self.fault_rng.percent(50) { CLOCK_OFFSET_MILLIS_MAX } else { SMALL_CLOCK_OFFSET_MILLIS_MAX };
        let clock_offset = self.fault_rng.signed_below(2 * max_offset) - max_offset.cast_signed();
        self.nodes[member].clock_offsets.push((self.now, clock_offset));
        self.trace(|| format!("the wall clock of n{member} is ahead by {clock_offset} ms"));
        self.coverage.record("wall clock jumps");
    }

    fn slow_down_link(&mut self, member: usize, other: usize) {
        let extra_latency = 200 + self.fault_rng.signed_below(1_500);
        self.extra_latency.insert((member, other), extra_latency);
        self.coverage.record("links slowed down");
    }

    /// Crashes a member's process or machine and schedules its restart. A power failure may lose data that was not
    /// fsynced.
    pub(super) fn crash(&mut self, member: usize, crash: Crash) {
        let Some(running) = self.nodes[member].running.take() else { return };
        let is_power_loss = crash == Crash::Power;
        self.trace(|| format!("n{member} crashes{}", if is_power_loss { " in a power failure" } else { "" }));
        self.coverage.record(if is_power_loss { "power failures" } else { "crashes of processes" });
        let node = &mut self.nodes[member];
        if std::mem::take(&mut node.is_saving) {
            self.coverage.record("crashes while saving Raft state");
        }
        (node.next_turn_at, node.next_link_poll_at, node.suspended_until) = (None, None, 0);
        node.disk.crash(crash);
        let is_for_member = |request_key: &(usize, u64, _)| request_key.0 == member;
        let lost_requests =
            self.clients.waiting.extract_if(.., |request_key, _| is_for_member(request_key)).map(|(_, kind)| kind);
        for kind in lost_requests.collect::<Vec<_>>() {
            self.on_request_lost(&kind);
        }
        let involves_member = |link: &super::Link| link.leader == member || link.follower == member;
        let links: Vec<u64> = self.links.iter().filter(|(_, link)| involves_member(link)).map(|(id, _)| *id).collect();
        links.into_iter().for_each(|link| self.break_link(link));
        let pause = if self.fault_rng.percent(70) {
            self.fault_rng.signed_below(200)
        } else {
            self.fault_rng.signed_below(2_500)
        };
        self.schedule(pause, SimEvent::Start { member });
        if !is_power_loss && self.fault_rng.percent(50) {
            self.announce_process_exit(member, running.incarnation);
        }
    }

    /// Notifies the reachable members that a process has exited. In production they learn this when the process's
    /// host refuses new connections.
    fn announce_process_exit(&mut self, exited: usize, exited_incarnation: u64) {
        for member in (0..self.nodes.len()).filter(|member| *member != exited) {
            let is_blocked = |direction: &(usize, usize)| {
                self.partitioned.contains(direction) || self.raft_blocked.contains(direction)
            };
            if is_blocked(&(exited, member)) || is_blocked(&(member, exited)) {
                continue;
            }
            let latency = 1 + self.fault_rng.signed_below(10);
            self.schedule(latency, SimEvent::ProcessExited { member, exited, exited_incarnation });
        }
    }

    pub(super) fn on_process_exit(&mut self, member: usize, exited: usize, exited_incarnation: u64) {
        // Keep the notification in order with Raft messages: drop it if a later incarnation has already started.
        if self.nodes[exited].incarnations != exited_incarnation {
            return;
        }
        self.coverage.record("process exits reported");
        let exit_event = raft::Event::ProcessEnded { member: MemberId(u32::try_from(exited).unwrap()) };
        self.push_input(member, Input::Event(Event::Raft(exit_event)));
    }

    /// Ends the write failures, fsync failures and space limit of the member's disk. Its content is unchanged.
    pub(super) fn repair_disk(&mut self, member: usize) {
        let disk = &self.nodes[member].disk;
        disk.fail_writes(0);
        disk.fail_syncs(0);
        disk.limit_space(None);
    }

    fn heal_partitions(&mut self) {
        self.partitioned.clear();
        self.raft_blocked.clear();
        self.undialable.clear();
        self.extra_latency.clear();
        // Deliver the replication messages that the partitions held back.
        let held: Vec<_> = self.links.iter_mut().flat_map(|(id, link)| link.release(*id)).collect();
        for (link, to_leader, message) in held {
            self.schedule(1, SimEvent::LinkMessage { link, to_leader, link_message: message });
        }
    }

    /// Ends the fault phase: heals partitions, repairs disks, and resumes or restarts all members.
    pub(super) fn heal(&mut self) {
        self.trace(|| "all faults are healed".to_owned());
        self.is_fault_phase = false;
        self.heal_partitions();
        for member in 0..self.nodes.len() {
            self.repair_disk(member);
            self.nodes[member].suspended_until = 0;
            self.schedule(0, SimEvent::Start { member });
        }
    }

    /// Returns a member that considers itself leader, if there is one.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |member: &usize| self.nodes[*member].running.as_ref().is_some_and(RunningBroker::is_leader);
        (0..self.nodes.len()).rev().find(leads)
    }
}
