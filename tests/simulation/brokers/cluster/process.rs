//! The life of a process, and its clocks.

use mqcontainer_protocol::ids::{Millis, Moment, Now};

use super::{Cluster, Event, Mode};
use crate::disk::Crash;

/// The true wall clock time at which every run starts.
pub const START_MILLIS: i64 = 1_700_000_000_000;
/// A process has a turn at least this often, like a real broker, whose wall clock may jump.
const TICK_MILLIS: i64 = 1_000;

/// The index of a process, and one of its incarnations.
pub type ProcessRef = (usize, u64);

/// Returns the id of the connection from this incarnation to a Controller or a NameServer.
pub fn connection_id((process, incarnation): ProcessRef) -> u64 {
    incarnation << 8 | process as u64
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Broker,
    Controller,
    NameServer,
    Client,
}

pub struct Process<M: Mode> {
    pub role: Role,
    /// The machine that runs the process. Partitions separate hosts.
    pub host: usize,
    /// The address on which its latest incarnation has served requests.
    pub address: String,
    /// The number of its starts.
    pub incarnation: u64,
    pub is_up: bool,
    /// Whether the host has no power. Calls then time out instead of being refused.
    pub is_powered_off: bool,
    /// Whether the process stays down until `release` starts it.
    pub is_held: bool,
    /// The time before which it does not start, because an operator works on its disk.
    pub down_until: i64,
    /// When it last resumed after a suspension.
    pub resumed_at: i64,
    /// The milliseconds by which its clock advances in a simulated second.
    pub clock_rate: i64,
    /// Each time at which its wall clock was set, with the offset from the true time since then.
    clock_offsets: Vec<(i64, i64)>,
    /// The events that wait while the process is suspended, or `None` if it is not.
    pub(super) deferred: Option<Vec<Event<M>>>,
    turn_at: Option<i64>,
}

impl<M: Mode> Process<M> {
    pub fn new(role: Role, host: usize, address: String, clock_rate: i64) -> Process<M> {
        Process {
            role,
            host,
            address,
            incarnation: 0,
            is_up: false,
            is_powered_off: false,
            is_held: false,
            down_until: 0,
            resumed_at: 0,
            clock_rate,
            clock_offsets: vec![(0, 0)],
            deferred: None,
            turn_at: None,
        }
    }

    pub fn is_suspended(&self) -> bool {
        self.deferred.is_some()
    }

    /// Returns the milliseconds by which the wall clock was set ahead.
    pub fn clock_offset(&self) -> i64 {
        self.clock_offsets.last().map_or(0, |(_, offset)| *offset)
    }

    /// Returns every offset of the wall clock that has been in effect since the time `since`.
    pub fn clock_offsets_since(&self, since: i64) -> impl Iterator<Item = i64> {
        let first_in_effect = self.clock_offsets.iter().rposition(|(from, _)| *from <= since).unwrap_or(0);
        self.clock_offsets[first_in_effect..].iter().map(|(_, offset)| *offset)
    }
}

impl<M: Mode> Cluster<M> {
    /// Adds a running process on a host of its own, which takes no turns and must not crash.
    pub fn add_process(&mut self, role: Role) -> usize {
        let host = self.processes.iter().map(|process| process.host + 1).max().unwrap_or(0);
        let process = Process::new(role, host, format!("127.0.0.1:{}", 9_000 + host), 1_000);
        self.processes.push(Process { incarnation: 1, is_up: true, ..process });
        self.processes.len() - 1
    }

    pub fn processes_with(&self, role: Role) -> Vec<usize> {
        (0..self.processes.len()).filter(|process| self.processes[*process].role == role).collect()
    }

    pub fn process_ref(&self, process: usize) -> ProcessRef {
        (process, self.processes[process].incarnation)
    }

    pub fn is_alive(&self, target: ProcessRef) -> bool {
        self.processes[target.0].is_up && self.process_ref(target.0) == target
    }

    /// Returns the true time.
    pub fn wall(&self) -> Millis {
        Millis(START_MILLIS + self.now)
    }

    /// Reads the wall clock and the monotonic clock of a process.
    pub fn clock(&self, process: usize) -> Now {
        let process = &self.processes[process];
        let elapsed = self.now * process.clock_rate / 1_000;
        let wall_elapsed = if self.conditions.do_wall_clocks_drift { elapsed } else { self.now };
        let wall = Millis(START_MILLIS + wall_elapsed + process.clock_offset());
        let trusts_wall_clock = self.bug == Some(super::Bug::MeasureByWallClock);
        Now { wall, steady: Moment(if trusts_wall_clock { wall.0 } else { 100_000 + elapsed }) }
    }

    /// Sets the wall clock of a process ahead of the true time by `offset` milliseconds.
    pub fn set_wall_clock(&mut self, process: usize, offset: i64) {
        self.trace(|| format!("the wall clock of n{process} is ahead by {offset} ms"));
        self.processes[process].clock_offsets.push((self.now, offset));
    }

    pub fn set_all_wall_clocks_forward(&mut self, millis: i64) {
        for process in 0..self.processes.len() {
            self.set_wall_clock(process, self.processes[process].clock_offset() + millis);
        }
    }

    /// Ensures that the process has a turn within `millis`.
    pub fn wake(&mut self, process: usize, millis: i64) {
        let at = self.now + millis;
        if !self.processes[process].is_up || self.processes[process].turn_at.is_some_and(|earlier| earlier <= at) {
            return;
        }
        self.processes[process].turn_at = Some(at);
        self.schedule_in(process, millis, move |cluster| {
            match cluster.processes[process].turn_at.take_if(|scheduled| *scheduled == at) {
                Some(_) if process < cluster.members.len() => cluster.turn(process),
                Some(_) => M::server_turn(cluster, process),
                None => {}
            }
        });
    }

    /// Ensures that the process has a turn when its own clock reaches `deadline`.
    pub fn wake_at(&mut self, process: usize, deadline: Moment) {
        let millis = deadline.since(self.clock(process).steady).clamp(0, TICK_MILLIS);
        self.wake(process, millis * 1_000 / self.processes[process].clock_rate + 1);
    }

    pub fn start_after(&mut self, process: usize, millis: i64) {
        self.schedule(millis, move |cluster| cluster.start(process));
    }

    /// Starts a process, unless it is running or must stay down.
    pub fn start(&mut self, process: usize) {
        let started = &mut self.processes[process];
        if started.is_up || started.is_held {
            return;
        }
        if self.now < started.down_until {
            let downtime = started.down_until - self.now;
            return self.start_after(process, downtime);
        }
        (started.incarnation, started.is_up, started.is_powered_off) = (started.incarnation + 1, true, false);
        if process < self.members.len() {
            return self.start_member(process);
        }
        self.trace(|| format!("n{process} starts"));
        M::start_server(self, process);
        self.wake(process, 0);
    }

    /// Crashes a process that has a disk of its own. A power failure also affects the disk of a process that is down.
    pub fn crash(&mut self, process: usize, crash: Crash) {
        self.interrupt_disk_work(process);
        if let Some(member) = self.members.get(process) {
            member.disk.crash(crash);
        }
        self.exit(process, crash);
    }

    /// Ends a process without any effect on its disk.
    pub fn exit(&mut self, process: usize, crash: Crash) {
        let is_power_loss = crash == Crash::Power;
        self.trace(|| format!("n{process} crashes{}", if is_power_loss { " in a power failure" } else { "" }));
        M::on_exit(self, process, crash);
        let ended = &mut self.processes[process];
        if std::mem::take(&mut ended.is_up) {
            self.coverage.record(if is_power_loss { "power failures" } else { "crashes of processes" });
        }
        (ended.is_powered_off, ended.deferred, ended.turn_at) = (is_power_loss, None, None);
        // Its jobs would keep the store locked.
        self.queue.retain(|_, event| event.target.is_none_or(|(target, _)| target != process));
        if self.members.get(process).is_some_and(|member| member.running.is_some()) {
            self.end_member(process, crash);
        }
    }

    /// Pauses a running process for `millis`, as SIGSTOP does.
    pub fn suspend(&mut self, process: usize, millis: i64) {
        if self.processes[process].is_up {
            self.coverage.record("processes suspended");
            self.processes[process].deferred.get_or_insert_default();
            self.schedule(millis, move |cluster| cluster.resume(process));
        }
    }

    fn resume(&mut self, process: usize) {
        let Some(deferred) = self.processes[process].deferred.take() else { return };
        self.processes[process].resumed_at = self.now;
        deferred.into_iter().for_each(|event| self.dispatch(event));
    }

    /// Repairs the network and the disks, and resumes or starts every process.
    pub fn heal_cluster(&mut self) {
        self.trace(|| "all faults are healed".to_owned());
        self.heal_network();
        (0..self.members.len()).for_each(|member| self.repair_disk(member));
        for process in 0..self.processes.len() {
            self.resume(process);
            self.start_after(process, 0);
        }
    }

    pub fn end_faults(&mut self) {
        self.is_fault_phase = false;
        self.heal_cluster();
    }
}
