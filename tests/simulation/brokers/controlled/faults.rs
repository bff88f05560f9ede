//! Scenario parameters derived from a seed, and fault injection, for the Controller-mode simulation.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::controller::ElectMasterRequest;
use mqcontainer_protocol::ids::BrokerId;

use super::{Bug, FAULTS_FROM, FAULTS_UNTIL, World};
use crate::brokers::cluster::{Conditions, Latency};
use crate::disk::Crash;
use crate::support::rng::SeededRng;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// A process is killed, while its host keeps running.
    Kill,
    /// A host loses power, which stops all of its processes.
    PowerLoss,
    /// Most hosts lose power at the same time.
    Blackout,
    /// All Controllers are killed at the same time.
    KillControllers,
    /// A process is paused for a while, as by SIGSTOP.
    Suspend,
    /// The connections of a process close, but the process keeps running.
    Disconnect,
    /// Traffic between two hosts is blocked in one direction.
    PartitionOneWay,
    /// Traffic between two hosts is blocked in both directions.
    CutLink,
    /// All traffic to and from a host is blocked.
    Isolate,
    BlockOutbound,
    BlockInbound,
    PartitionFromControllers,
    /// A write is torn, or an fsync fails.
    DiskFails,
    DiskHangs,
    /// An operator stops a broker, which first hands over the master role.
    GracefulShutdown,
    /// An operator runs `mqadmin electMaster`.
    ElectMaster,
    /// Nobody can connect to a broker, which may have just restarted, although it can connect to all others.
    Unreachable,
    /// A broker's store is replaced with an earlier snapshot of it.
    Restore,
    /// The spare broker starts with a snapshot of another broker's store, including its id.
    StartCopy,
}

const FAULTS: [Fault; 16] = {
    use Fault::*;
    [
        Kill,
        PowerLoss,
        Blackout,
        KillControllers,
        Suspend,
        Disconnect,
        PartitionOneWay,
        CutLink,
        Isolate,
        BlockOutbound,
        BlockInbound,
        PartitionFromControllers,
        DiskFails,
        DiskHangs,
        GracefulShutdown,
        ElectMaster,
    ]
};

#[derive(Debug)]
pub struct Scenario {
    pub controllers: usize,
    /// Number of brokers in each group. The fourth broker of a group is a learner.
    pub groups: &'static [usize],
    /// Whether the Controllers run on the brokers' hosts.
    pub shares_hosts: bool,
    /// Whether a broker gets a new address at each start.
    pub changes_address: bool,
    /// Whether group 0 has another broker, which stays down until it is started as a copy. It is the last broker.
    pub has_spare_broker: bool,
    /// Whether the master role moves to the first broker of each group (`election.rebalance_delay`).
    pub rebalances: bool,
    pub is_sync_flush: bool,
    /// `enabledAppendPropCRC`.
    pub has_record_checksums: bool,
    /// `allAckInSyncStateSet`.
    pub all_ack: bool,
    /// `minInSyncReplicas`.
    pub min_in_sync: u32,
    /// `controllerHeartBeatTimeoutMills`.
    pub heartbeat_timeout: u32,
    /// Percentage of requests and responses that are lost or delayed.
    pub lost_or_late_percent: u64,
    /// Maximum duration of a disk job, in milliseconds.
    pub max_write_millis: u64,
    /// Maximum time that an input waits until its broker runs a turn (handles a batch of inputs), in milliseconds.
    pub max_turn_delay_millis: u64,
    /// Maximum interval between two faults, in milliseconds.
    pub max_fault_interval_millis: u64,
    /// Maximum interval between two sends, in milliseconds.
    pub max_send_interval_millis: u64,
    pub faults: Vec<Fault>,
}

pub fn pick<T: Copy>(rng: &mut SeededRng, choices: &[T]) -> T {
    choices[rng.index(choices.len())]
}

impl Scenario {
    /// Returns this scenario with the faults and settings that expose the injected bug quickly.
    pub fn tuned_for_bug(self, bug: Option<Bug>) -> Scenario {
        let (faults, is_sync_flush) = match bug {
            Some(Bug::NoLease | Bug::ShrinkWithoutController | Bug::SkipTruncation) => (vec![Fault::Isolate], false),
            Some(Bug::TreatDisconnectAsExit) => (vec![Fault::Disconnect], false),
            Some(Bug::ControllerSkipsSave) => (vec![Fault::KillControllers, Fault::Isolate], false),
            Some(Bug::ReportBeforeFlush) => (vec![Fault::DiskHangs, Fault::PowerLoss], true),
            _ => return self,
        };
        Scenario {
            faults,
            is_sync_flush,
            controllers: 1,
            shares_hosts: false,
            all_ack: true,
            min_in_sync: 1,
            max_send_interval_millis: 150,
            ..self
        }
    }

    /// Returns this scenario with restored, copied and unreachable brokers in addition to its other faults.
    pub fn with_restores(mut self, rng: &mut SeededRng) -> Scenario {
        // A sole master that is restored at another address may need an operator.
        let restore = if self.changes_address { Fault::StartCopy } else { Fault::Restore };
        let added = [restore, restore, Fault::StartCopy, Fault::Unreachable];
        let count = self.faults.len() + 2;
        self.faults.extend((0..count).map(|_| pick(rng, &added)));
        Scenario { has_spare_broker: true, rebalances: rng.percent(30), max_fault_interval_millis: 2_000, ..self }
    }

    /// Returns a scenario for a scripted run: one Controller, a reliable network and fast disks.
    pub fn calm(groups: &'static [usize]) -> Scenario {
        Scenario {
            controllers: 1,
            groups,
            shares_hosts: false,
            changes_address: false,
            has_spare_broker: true,
            rebalances: false,
            is_sync_flush: true,
            has_record_checksums: false,
            all_ack: true,
            min_in_sync: 1,
            heartbeat_timeout: 2_000,
            lost_or_late_percent: 0,
            max_write_millis: 3,
            max_turn_delay_millis: 1,
            max_fault_interval_millis: 0,
            max_send_interval_millis: 0,
            faults: Vec::new(),
        }
    }

    pub fn conditions(&self) -> Conditions {
        let disk = Latency::up_to(self.max_write_millis);
        Conditions {
            turn: Latency::up_to(self.max_turn_delay_millis),
            job: disk,
            file_write: disk,
            read: disk,
            do_wall_clocks_drift: true,
            lost_or_late_percent: self.lost_or_late_percent,
            ..Conditions::CALM
        }
    }

    pub fn new(rng: &mut SeededRng) -> Scenario {
        Scenario {
            has_spare_broker: false,
            rebalances: false,
            controllers: pick(rng, &[1, 1, 3, 3, 3, 3, 5]),
            groups: pick::<&[usize]>(rng, &[&[2], &[2], &[3], &[3], &[3], &[4], &[2, 2]]),
            shares_hosts: rng.percent(50),
            changes_address: rng.percent(30),
            is_sync_flush: rng.percent(40),
            has_record_checksums: false,
            all_ack: rng.percent(90),
            min_in_sync: pick(rng, &[1, 1, 2]),
            heartbeat_timeout: pick(rng, &[1_000, 2_000]),
            lost_or_late_percent: pick(rng, &[0, 0, 3, 12]),
            max_write_millis: pick(rng, &[3, 15, 80]),
            max_turn_delay_millis: pick(rng, &[1, 4, 20]),
            max_fault_interval_millis: pick(rng, &[800, 2_000, 4_000]),
            max_send_interval_millis: pick(rng, &[100, 300, 300, 4_000]),
            // Enable only a few kinds of faults per run. With all kinds enabled, each one would be rare.
            faults: (0..pick(rng, &[2, 4, 10])).map(|_| pick(rng, &FAULTS)).collect(),
        }
    }
}

impl World {
    /// Schedules the random faults and their end.
    pub fn schedule_faults(&mut self) {
        self.conditions.start_crash_percent = 5;
        self.conditions.truncation_crash_percent = 20;
        self.conditions.disk_work_crash_permille = 1;
        self.schedule(FAULTS_FROM, World::inject_faults);
        self.schedule(FAULTS_UNTIL, World::end_faults);
    }

    /// Injects one random fault and schedules the next one, until the fault phase ends.
    fn inject_faults(&mut self) {
        if !self.is_fault_phase {
            return;
        }
        let (fault, group) = (
            pick(&mut self.fault_rng, &self.mode.scenario.faults),
            self.fault_rng.index(self.mode.scenario.groups.len()),
        );
        let random_process = self.fault_rng.index(self.processes.len());
        let victim = self.masters(group).pop().filter(|_| self.fault_rng.percent(50)).unwrap_or(random_process);
        if self.processes[victim].is_up {
            self.trace(|| format!("injecting {fault:?} into process {victim}"));
            self.inject_fault(fault, victim);
        }
        // Often inject the next fault while the system is still recovering from this one.
        let max_pause = if self.fault_rng.percent(30) { 150 } else { self.mode.scenario.max_fault_interval_millis };
        let pause = self.fault_rng.below(max_pause).cast_signed();
        self.schedule(pause, World::inject_faults);
    }

    fn inject_fault(&mut self, fault: Fault, victim: usize) {
        let (all_processes, broker_count, duration) =
            (0..self.processes.len(), self.members.len(), self.fault_rng.between(0, 5_000));
        match fault {
            Fault::Kill => self.crash(victim, Crash::Process),
            Fault::PowerLoss | Fault::Blackout => {
                let other_hosts_percent = if matches!(fault, Fault::Blackout) { 70 } else { 0 };
                for process in all_processes {
                    if self.processes[process].host == self.processes[victim].host
                        || self.fault_rng.percent(other_hosts_percent)
                    {
                        self.crash(process, Crash::Power);
                    }
                }
            }
            Fault::KillControllers => {
                all_processes.skip(broker_count).for_each(|process| self.crash(process, Crash::Process))
            }
            Fault::Suspend => self.suspend(victim, duration),
            Fault::Disconnect => {
                self.close_controller_connections(victim);
                if victim < broker_count {
                    self.break_links(victim, 100);
                }
            }
            Fault::PartitionOneWay | Fault::CutLink => {
                let other = self.fault_rng.index(all_processes.end);
                match fault {
                    Fault::CutLink => self.cut_link(victim, other),
                    _ if self.fault_rng.percent(50) => self.partition_one_way(victim, other),
                    _ => self.partition_one_way(other, victim),
                }
                self.schedule(duration, World::heal_partitions);
            }
            Fault::Isolate => self.partition(victim, all_processes, (true, true), duration),
            Fault::BlockOutbound => self.partition(victim, all_processes, (true, false), duration),
            Fault::BlockInbound => self.partition(victim, all_processes, (false, true), duration),
            Fault::PartitionFromControllers => {
                self.partition(victim, broker_count..all_processes.end, (true, true), duration)
            }
            // The remaining faults apply only to brokers.
            _ if victim >= broker_count => {}
            Fault::DiskFails if self.fault_rng.percent(50) => self.members[victim].disk.fail_writes(1),
            Fault::DiskFails => self.members[victim].disk.fail_syncs(1),
            Fault::DiskHangs => self.members[victim].hangs_until = self.now + duration,
            Fault::GracefulShutdown => self.shut_down(victim),
            Fault::ElectMaster => self.elect_master_manually(victim),
            Fault::Unreachable => {
                self.coverage.record("brokers reachable in one direction only");
                self.hide_until(victim, self.now + 2 * duration);
                if self.fault_rng.percent(50) {
                    self.shut_down(victim);
                }
            }
            Fault::Restore => self.inject_restore(victim),
            Fault::StartCopy => self.inject_copy(victim),
        }
    }

    /// Begins a graceful shutdown of a broker.
    pub fn shut_down(&mut self, broker: usize) {
        let now = self.clock(broker);
        self.running_broker(broker).machine.core.begin_controller_mode_shutdown(now);
        self.wake(broker, 0);
    }

    /// Blocks the traffic from the victim's host to the hosts of `others` (`outwards`), from them (`inwards`), or both.
    /// All partitions heal after `duration` milliseconds.
    pub fn partition(
        &mut self,
        victim: usize,
        others: std::ops::Range<usize>,
        (outwards, inwards): (bool, bool),
        duration: i64,
    ) {
        for other in others {
            let directions = [outwards.then_some((victim, other)), inwards.then_some((other, victim))];
            directions.into_iter().flatten().for_each(|(from, to)| self.block(from, to));
        }
        self.schedule(duration, World::heal_partitions);
    }

    /// Simulates `mqadmin electMaster`. The designated broker is elected even if it may have lost part of its log, so
    /// this runs only with SYNC_FLUSH, where a power failure loses no acknowledged data, and without restores or
    /// damage.
    fn elect_master_manually(&mut self, broker: usize) {
        if self.mode.scenario.is_sync_flush && !self.mode.scenario.has_spare_broker && self.reference.is_none() {
            let id = BrokerId(1 + self.fault_rng.between(0, 3));
            self.designate_master(broker, id, |world, response| {
                if response.is_some_and(|response| response.code == 0) {
                    world.coverage.record("masters designated by an operator");
                }
            });
        }
    }

    /// Asks the Controller leader that `broker` knows, if any, to make replica `id` the master of that broker's group.
    pub fn designate_master(
        &mut self,
        broker: usize,
        id: BrokerId,
        then: impl FnOnce(&mut World, Option<Command>) + 'static,
    ) {
        let Some(controller_leader) = self.running_broker(broker).replica().status().controller else { return };
        let mut command = Command { code: request::CONTROLLER_ELECT_MASTER, ..Command::default() };
        let identity = &self.members[broker].config.identity;
        ElectMasterRequest {
            cluster_name: Some(&identity.cluster),
            broker_name: &identity.name,
            broker_id: Some(id),
            designate: true,
        }
        .encode(&mut command.ext);
        self.call(broker, (&controller_leader, command, 3_000), then);
    }

    /// Schedules the start of a process after a random delay of up to about `millis` milliseconds.
    pub fn start_within(&mut self, process: usize, millis: u64) {
        let pause = 10 + self.fault_rng.signed_below(millis);
        self.start_after(process, pause);
    }
}
