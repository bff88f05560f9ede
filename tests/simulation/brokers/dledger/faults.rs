//! Fault injection for the DLedger simulation.

use mqcontainer_broker::messages::event::Event;
use mqcontainer_raft as raft;

use super::copies::member_id;
use super::scenario::Fault;
use super::{RunningBroker, World};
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
        let max_fault_interval_millis = self.mode.scenario.max_fault_interval_millis;
        let pause = max_fault_interval_millis / 8 + self.fault_rng.below(max_fault_interval_millis);
        self.schedule(i64::try_from(pause).unwrap(), World::inject_fault);
        let (mut member, other) = (self.fault_rng.index(self.members.len()), self.fault_rng.index(self.members.len()));
        if self.fault_rng.percent(self.mode.scenario.leader_fault_percent) {
            // Target the leader, where a fault has the most impact.
            member = self.leader().unwrap_or(member);
        }
        let kind_index = self.fault_rng.index(self.mode.scenario.faults.len());
        let kind = self.mode.scenario.faults[kind_index];
        self.trace(|| format!("injecting {kind:?} into n{member}"));
        let others = (0..self.members.len()).filter(|other| *other != member);
        match kind {
            Fault::KillProcess => self.crash(member, Crash::Process),
            Fault::PowerLoss => self.lose_power(member),
            Fault::Suspend => {
                let duration = 20 + self.fault_rng.signed_below(1_500);
                self.suspend(member, duration);
            }
            Fault::PartitionOneWay => self.partition_one_way(member, other),
            Fault::CutLink => self.cut_link(member, other),
            Fault::Isolate => self.isolate(member),
            Fault::DropRaftMessages => {
                self.mode.raft_blocked.extend(others.flat_map(|other| [(member, other), (other, member)]));
                self.coverage.record("members with Raft messages blocked");
                // Usually also slow down a replication link, as if a network buffer were full.
                if self.fault_rng.percent(70) {
                    self.slow_down_link(member, other);
                }
            }
            Fault::SlowLink => self.slow_down_link(member, other),
            Fault::BreakLink => self.break_links(member, 60),
            Fault::FailDiskOnce => {
                let count = 1 + usize::from(self.fault_rng.percent(30));
                match self.fault_rng.percent(50) {
                    true => self.members[member].disk.fail_writes(count),
                    false => self.members[member].disk.fail_syncs(count),
                }
            }
            Fault::BreakDisk => {
                self.members[member].disk.fail_syncs(ALL_OPERATIONS);
                if self.fault_rng.percent(70) {
                    self.members[member].disk.fail_writes(ALL_OPERATIONS);
                }
                let duration = 300 + self.fault_rng.signed_below(4_000);
                self.schedule(duration, move |world| world.repair_disk(member));
            }
            Fault::FillDisk => {
                let free_bytes = usize::try_from(self.fault_rng.below(20_000)).unwrap();
                self.members[member].disk.limit_space(Some(free_bytes));
                self.coverage.record("disks filled up");
                let duration = 300 + self.fault_rng.signed_below(3_000);
                self.schedule(duration, move |world| world.repair_disk(member));
            }
            Fault::HealPartitions => self.heal_all_partitions(),
            Fault::FlipBit => self.flip_random_bit(member),
            Fault::DeleteDerivedFiles => self.delete_derived_files(member),
            Fault::RunRetention => self.run_retention(member),
            Fault::SwapStoreDir => return self.swap_store_dir(member, other),
            Fault::RestoreFromCopy => return self.back_up(member),
            Fault::StartCopy => return self.start_copy(member, other),
            Fault::HideAddress => self.hide_address(other, member),
            Fault::StepWallClock => self.step_wall_clock(member),
        }
        Ok(())
    }

    /// Makes the member's wall clock jump, as when an operator sets it or the machine resumes from sleep.
    fn step_wall_clock(&mut self, member: usize) {
        let max_offset =
            if self.fault_rng.percent(50) { CLOCK_OFFSET_MILLIS_MAX } else { SMALL_CLOCK_OFFSET_MILLIS_MAX };
        let clock_offset = self.fault_rng.signed_below(2 * max_offset) - max_offset.cast_signed();
        self.set_wall_clock(member, clock_offset);
        self.coverage.record("wall clock jumps");
    }

    fn slow_down_link(&mut self, member: usize, other: usize) {
        let extra_latency = 200 + self.fault_rng.signed_below(1_500);
        self.network.extra_latency.insert((member, other), extra_latency);
        self.coverage.record("links slowed down");
    }

    /// Schedules the restart of a member whose process is about to end.
    pub(super) fn restart_later(&mut self, member: usize, crash: Crash) {
        if std::mem::take(&mut self.members[member].state.is_saving) {
            self.coverage.record("crashes while saving Raft state");
        }
        let max_pause = if self.fault_rng.percent(70) { 200 } else { 2_500 };
        let pause = self.fault_rng.signed_below(max_pause);
        self.start_after(member, pause);
        if crash == Crash::Process && self.fault_rng.percent(50) {
            self.announce_process_exit(member);
        }
    }

    /// Notifies the reachable members that a process has exited. In production they learn this when the process's
    /// host refuses new connections.
    fn announce_process_exit(&mut self, exited: usize) {
        let incarnation = self.process_ref(exited);
        for member in 0..self.members.len() {
            if member == exited || self.drops_raft_messages(exited, member) || self.drops_raft_messages(member, exited)
            {
                continue;
            }
            let latency = 1 + self.fault_rng.signed_below(10);
            self.schedule_in(member, latency, move |world| {
                // Keep the notification in order with Raft messages: drop it if a later incarnation has started.
                if world.process_ref(exited) == incarnation {
                    world.coverage.record("process exits reported");
                    world.push_event(member, Event::Raft(raft::Event::ProcessEnded { member: member_id(exited) }));
                }
            });
        }
    }

    pub(super) fn heal_all_partitions(&mut self) {
        self.mode.raft_blocked.clear();
        self.heal_network();
    }

    /// Returns a member that considers itself leader, if there is one.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |member: &usize| self.members[*member].running.as_ref().is_some_and(RunningBroker::is_leader);
        (0..self.members.len()).rev().find(leads)
    }
}
