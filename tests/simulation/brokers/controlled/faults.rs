//! Scenario parameters derived from a seed, and fault injection, for the Controller-mode simulation.

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::controller::ElectMasterRequest;
use mqcontainer::protocol::ids::BrokerId;

use super::{Bug, World};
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

const FAULTS: [Fault; 15] = {
    use Fault::*;
    [
        Kill,
        PowerLoss,
        Blackout,
        KillControllers,
        Suspend,
        Disconnect,
        PartitionOneWay,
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

fn pick<T: Copy>(rng: &mut SeededRng, choices: &[T]) -> T {
    choices[usize::try_from(rng.below(choices.len() as u64)).unwrap()]
}

impl Scenario {
    /// Returns this scenario with the faults and settings that expose the injected bug quickly.
    pub fn tuned_for_bug(self, bug: Option<Bug>) -> Scenario {
        let (faults, is_sync_flush) = match bug {
            None | Some(Bug::HideHistory) => return self,
            Some(Bug::HideLogLoss) => (vec![Fault::Blackout], false),
            Some(Bug::NoLease | Bug::ShrinkWithoutController | Bug::SkipTruncation) => (vec![Fault::Isolate], false),
            Some(Bug::TreatDisconnectAsExit) => (vec![Fault::Disconnect], false),
            Some(Bug::ControllerSkipsSave) => (vec![Fault::KillControllers, Fault::Isolate], false),
            Some(Bug::ReportBeforeFlush) => (vec![Fault::DiskHangs, Fault::PowerLoss], true),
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

    pub fn has_disk_errors(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault, Fault::DiskFails))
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
    /// Injects one random fault and schedules the next one, until the fault phase ends.
    pub fn inject_faults(&mut self) {
        if !self.is_fault_phase() {
            return;
        }
        let (fault, group) =
            (pick(&mut self.fault_rng, &self.scenario.faults), self.fault_rng.index(self.scenario.groups.len()));
        let random_process = self.fault_rng.index(self.processes.len());
        let victim = self.masters(group).pop().filter(|_| self.fault_rng.percent(50)).unwrap_or(random_process);
        if self.processes[victim].is_up {
            self.trace(|| format!("injecting {fault:?} into process {victim}"));
            self.inject_fault(fault, victim);
        }
        // Often inject the next fault while the system is still recovering from this one.
        let max_pause = if self.fault_rng.percent(30) { 150 } else { self.scenario.max_fault_interval_millis };
        let pause = self.fault_rng.below(max_pause).cast_signed();
        self.schedule(pause, World::inject_faults);
    }

    fn inject_fault(&mut self, fault: Fault, victim: usize) {
        let (all_processes, broker_count, duration) =
            (0..self.processes.len(), self.brokers.len(), self.fault_rng.between(0, 5_000));
        match fault {
            Fault::Kill => self.crash_process(victim, Crash::Process),
            Fault::PowerLoss | Fault::Blackout => {
                let other_hosts_percent = if matches!(fault, Fault::Blackout) { 70 } else { 0 };
                for process in all_processes {
                    if self.processes[process].host == self.processes[victim].host
                        || self.fault_rng.percent(other_hosts_percent)
                    {
                        self.crash_process(process, Crash::Power);
                    }
                }
            }
            Fault::KillControllers => {
                all_processes.skip(broker_count).for_each(|process| self.crash_process(process, Crash::Process))
            }
            Fault::Suspend => {
                self.processes[victim].suspended.get_or_insert_default();
                self.schedule(duration, move |world| world.resume(victim));
            }
            Fault::Disconnect => self.disconnect(victim),
            Fault::PartitionOneWay => {
                let (other, outwards) = (self.fault_rng.index(all_processes.end), self.fault_rng.percent(50));
                self.partition(victim, other..other + 1, (outwards, !outwards), duration);
            }
            Fault::Isolate => self.partition(victim, all_processes, (true, true), duration),
            Fault::BlockOutbound => self.partition(victim, all_processes, (true, false), duration),
            Fault::BlockInbound => self.partition(victim, all_processes, (false, true), duration),
            Fault::PartitionFromControllers => {
                self.partition(victim, broker_count..all_processes.end, (true, true), duration)
            }
            // The remaining faults apply only to brokers.
            _ if victim >= broker_count => {}
            Fault::DiskFails if self.fault_rng.percent(50) => self.brokers[victim].disk.fail_writes(1),
            Fault::DiskFails => self.brokers[victim].disk.fail_syncs(1),
            Fault::DiskHangs => self.brokers[victim].hangs_until = self.now + duration,
            Fault::GracefulShutdown => self.shut_down(victim),
            Fault::ElectMaster => self.elect_master_manually(victim),
            Fault::Unreachable => {
                self.record_coverage("brokers reachable in one direction only");
                self.processes[victim].unreachable_until = self.now + 2 * duration;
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
        let host = self.processes[victim].host;
        for other in self.processes[others].iter().map(|other| other.host) {
            let directions = [outwards.then_some((host, other)), inwards.then_some((other, host))];
            directions.into_iter().flatten().for_each(|(from, to)| self.network.start_partition(from, to));
        }
        self.schedule(duration, World::heal_partitions);
    }

    /// Simulates `mqadmin electMaster`. The designated broker is elected even if it may have lost part of its log, so
    /// this runs only with SYNC_FLUSH, where a power failure loses no acknowledged data, and without restores or
    /// damage.
    fn elect_master_manually(&mut self, broker: usize) {
        if self.scenario.is_sync_flush && !self.scenario.has_spare_broker && self.reference.is_none() {
            let id = BrokerId(1 + self.fault_rng.between(0, 3));
            self.designate_master(broker, id, |world, response| {
                if response.is_some_and(|response| response.code == 0) {
                    world.record_coverage("masters designated by an operator");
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
        let identity = &self.brokers[broker].config.identity;
        ElectMasterRequest {
            cluster_name: Some(&identity.cluster),
            broker_name: &identity.name,
            broker_id: Some(id),
            designate: true,
        }
        .encode(&mut command.ext);
        self.call(broker, (&controller_leader, command, 3_000), then);
    }

    fn disconnect(&mut self, process: usize) {
        self.close_controller_connections(process);
        if process < self.brokers.len() {
            self.close_links(process);
        }
    }

    /// Runs the steps that were put off while the process was suspended. If one of them ends the process, the rest are
    /// dropped.
    fn resume(&mut self, process: usize) {
        let process_ref = self.process_ref(process);
        for step in self.processes[process].suspended.take().unwrap_or_default() {
            if self.process_ref(process) == process_ref {
                step(self);
            }
        }
    }

    /// Crashes a process and schedules its restart after a random delay.
    pub fn crash_process(&mut self, process: usize, crash: Crash) {
        self.trace(|| format!("process {process} crashes: {crash:?}"));
        if crash == Crash::Process && self.processes[process].is_up {
            self.disconnect(process);
        }
        match self.brokers.get_mut(process) {
            Some(broker) => {
                broker.disk.crash(crash);
                broker.may_have_lost_data |= crash == Crash::Power && !self.scenario.is_sync_flush;
                if let Some(running) = broker.running.take() {
                    broker.log_end_at_stop = running.machine.store.written();
                }
            }
            None => self.controller(process).machine = None,
        }
        let ended = &mut self.processes[process];
        (ended.incarnation, ended.is_up, ended.is_powered_off) = (ended.incarnation + 1, false, crash == Crash::Power);
        (ended.suspended, ended.turn_at) = (None, None);
        let max_delay = pick(&mut self.fault_rng, &[100, 1_500, 4_000]);
        self.start_within(process, max_delay);
    }

    /// Schedules the start of a process after a random delay of up to about `millis` milliseconds.
    pub fn start_within(&mut self, process: usize, millis: u64) {
        let pause = 10 + self.fault_rng.below(millis).cast_signed();
        self.schedule(pause, move |world| world.start(process));
    }

    /// Starts a process that was held down.
    pub fn release(&mut self, process: usize) {
        self.processes[process].is_held = false;
        self.start(process);
    }

    fn start(&mut self, process: usize) {
        let started = &mut self.processes[process];
        if started.is_up || started.is_held {
            return;
        }
        (started.incarnation, started.is_up, started.is_powered_off) = (started.incarnation + 1, true, false);
        self.trace(|| format!("process {process} starts"));
        match process < self.brokers.len() {
            true => self.open_broker(process),
            false => self.open_controller(process),
        }
        self.wake(process, 0);
    }

    /// Ends all partitions, and resumes or starts every process.
    pub fn heal(&mut self) {
        self.trace(|| "all faults are healed".to_owned());
        self.heal_partitions();
        for process in 0..self.processes.len() {
            self.processes[process].unreachable_until = 0;
            self.resume(process);
            self.start(process);
        }
    }
}
