//! What a seed decides, and what goes wrong.

use mqcontainer::protocol::codes::request;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::headers::controller::ElectMasterRequest;
use mqcontainer::protocol::ids::BrokerId;

use super::{Bug, World};
use crate::disk::{Chance, Crash};

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// Of a host, with all that runs there.
    Power,
    /// Of most hosts at once.
    Blackout,
    KillControllers,
    Suspend,
    /// Its connections end, and it lives on.
    HangUp,
    CutOneWay,
    Isolate,
    Mute,
    Deafen,
    CutFromControllers,
    /// A write is torn, or a sync fails.
    DiskFails,
    DiskHangs,
    /// On purpose.
    Stop,
    /// `mqadmin electMaster`.
    Elect,
}

const FAULTS: [Fault; 15] = {
    use Fault::*;
    [
        Kill,
        Power,
        Blackout,
        KillControllers,
        Suspend,
        HangUp,
        CutOneWay,
        Isolate,
        Mute,
        Deafen,
        CutFromControllers,
        DiskFails,
        DiskHangs,
        Stop,
        Elect,
    ]
};

#[derive(Debug)]
pub struct Draws {
    pub controllers: usize,
    /// The brokers of each; a fourth is a learner.
    pub groups: &'static [usize],
    /// The Controllers run on the brokers' hosts.
    pub shares_hosts: bool,
    /// A broker has another address at each start.
    pub moves: bool,
    pub is_sync: bool,
    pub all_ack: bool,
    pub min_in_sync: u32,
    /// `controllerHeartBeatTimeoutMills`.
    pub timeout: u32,
    /// Of a hundred requests and answers, those that are lost or late.
    pub mishaps: u64,
    /// The longest that a job takes, that news waits for a turn, and that nothing new goes wrong.
    pub write_millis: u64,
    pub turn_pause: u64,
    fault_pause: u64,
    /// The longest between two messages.
    pub send_pause: u64,
    faults: Vec<Fault>,
}

fn pick<T: Copy>(chance: &mut Chance, choices: &[T]) -> T {
    choices[usize::try_from(chance.below(choices.len() as u64)).unwrap()]
}

impl Draws {
    /// The same, with the faults among which a planted bug does its harm soon.
    pub fn exposing(self, bug: Option<Bug>) -> Draws {
        let (faults, is_sync) = match bug {
            None => return self,
            Some(Bug::HideDoubt) => (vec![Fault::Blackout], false),
            Some(Bug::NoLease | Bug::ShrinkUnagreed | Bug::SkipCut) => (vec![Fault::Isolate], false),
            Some(Bug::ClosedIsDead) => (vec![Fault::HangUp], false),
            Some(Bug::ControllerForgets) => (vec![Fault::KillControllers, Fault::Isolate], false),
            Some(Bug::ReportBeforeFlush) => (vec![Fault::DiskHangs, Fault::Power], true),
        };
        Draws {
            faults,
            is_sync,
            controllers: 1,
            shares_hosts: false,
            all_ack: true,
            min_in_sync: 1,
            send_pause: 150,
            ..self
        }
    }

    pub fn new(chance: &mut Chance) -> Draws {
        Draws {
            controllers: pick(chance, &[1, 1, 3, 3, 3, 3, 5]),
            groups: pick::<&[usize]>(chance, &[&[2], &[2], &[3], &[3], &[3], &[4], &[2, 2]]),
            shares_hosts: chance.percent(50),
            moves: chance.percent(30),
            is_sync: chance.percent(40),
            all_ack: chance.percent(90),
            min_in_sync: pick(chance, &[1, 1, 2]),
            timeout: pick(chance, &[1_000, 2_000]),
            mishaps: pick(chance, &[0, 0, 3, 12]),
            write_millis: pick(chance, &[3, 15, 80]),
            turn_pause: pick(chance, &[1, 4, 20]),
            fault_pause: pick(chance, &[800, 2_000, 4_000]),
            send_pause: pick(chance, &[100, 300, 300, 4_000]),
            // A few kinds at a time: of all at once each is rare.
            faults: (0..pick(chance, &[2, 4, 10])).map(|_| pick(chance, &FAULTS)).collect(),
        }
    }
}

impl World {
    pub fn make_faults(&mut self) {
        if !self.is_faulty() {
            return;
        }
        let (fault, group) = (pick(&mut self.chance, &self.draws.faults), self.one_of(self.draws.groups.len()));
        let anybody = self.one_of(self.processes.len());
        let victim = self.masters(group).pop().filter(|_| self.chance.percent(50)).unwrap_or(anybody);
        if self.processes[victim].is_up {
            self.tell(|| format!("{fault:?} of process {victim}"));
            self.inflict(fault, victim);
        }
        // Often in the midst of what the last one has begun.
        let longest = if self.chance.percent(30) { 150 } else { self.draws.fault_pause };
        let pause = self.below(longest);
        self.after(pause, World::make_faults);
    }

    fn inflict(&mut self, fault: Fault, victim: usize) {
        let (all, brokers, lasts) = (0..self.processes.len(), self.brokers.len(), self.below(5_000));
        match fault {
            Fault::Kill => self.end(victim, Crash::Process),
            Fault::Power | Fault::Blackout => {
                let share = if matches!(fault, Fault::Blackout) { 70 } else { 0 };
                for process in all {
                    if self.processes[process].host == self.processes[victim].host || self.chance.percent(share) {
                        self.end(process, Crash::Power);
                    }
                }
            }
            Fault::KillControllers => all.skip(brokers).for_each(|process| self.end(process, Crash::Process)),
            Fault::Suspend => {
                self.processes[victim].suspended.get_or_insert_default();
                self.after(lasts, move |world| world.resume(victim));
            }
            Fault::HangUp => self.disconnect(victim),
            Fault::CutOneWay => {
                let (other, outwards) = (self.one_of(all.end), self.chance.percent(50));
                self.cut(victim, other..other + 1, (outwards, !outwards), lasts);
            }
            Fault::Isolate => self.cut(victim, all, (true, true), lasts),
            Fault::Mute => self.cut(victim, all, (true, false), lasts),
            Fault::Deafen => self.cut(victim, all, (false, true), lasts),
            Fault::CutFromControllers => self.cut(victim, brokers..all.end, (true, true), lasts),
            _ if victim >= brokers => {}
            Fault::DiskFails if self.chance.percent(50) => self.brokers[victim].disk.fail_writes(1),
            Fault::DiskFails => self.brokers[victim].disk.fail_syncs(1),
            Fault::DiskHangs => self.brokers[victim].hangs_until = self.now + lasts,
            Fault::Stop => {
                let now = self.clock(victim);
                self.life(victim).machine.core.hand_over(now);
                self.wake(victim, 0);
            }
            Fault::Elect => self.elect_another(victim),
        }
    }

    fn cut(&mut self, victim: usize, others: std::ops::Range<usize>, (outwards, inwards): (bool, bool), lasts: i64) {
        let host = self.processes[victim].host;
        for other in self.processes[others].iter().map(|other| other.host) {
            let ways = [outwards.then_some((host, other)), inwards.then_some((other, host))];
            ways.into_iter().flatten().for_each(|(from, to)| self.network.cut(from, to));
        }
        self.after(lasts, World::open_ways);
    }

    /// Whom an operator names is elected even in doubt, so only where no loss of power takes acknowledged bytes.
    fn elect_another(&mut self, broker: usize) {
        let Some(leader) = self.life(broker).replica().status().controller.filter(|_| self.draws.is_sync) else {
            return;
        };
        let mut command = Command { code: request::CONTROLLER_ELECT_MASTER, ..Command::default() };
        let (broker_id, group) = (Some(BrokerId(1 + self.below(3))), &self.brokers[broker].config.identity);
        ElectMasterRequest { cluster_name: Some(&group.cluster), broker_name: &group.name, broker_id, designate: true }
            .encode(&mut command.ext);
        self.call(broker, (&leader, command, 3_000), |world, answer| {
            if answer.is_some_and(|answer| answer.code == 0) {
                world.met("masters named by an operator");
            }
        });
    }

    fn disconnect(&mut self, process: usize) {
        self.hang_up(process);
        if process < self.brokers.len() {
            self.close_links(process);
        }
    }

    fn resume(&mut self, process: usize) {
        let who = self.who(process);
        for step in self.processes[process].suspended.take().unwrap_or_default() {
            if self.who(process) == who {
                step(self);
            }
        }
    }

    /// It starts again after a while.
    pub fn end(&mut self, process: usize, crash: Crash) {
        self.tell(|| format!("process {process} ends: {crash:?}"));
        if crash == Crash::Process && self.processes[process].is_up {
            self.disconnect(process);
        }
        match self.brokers.get_mut(process) {
            Some(broker) => {
                broker.disk.crash(crash);
                broker.may_have_lost |= crash == Crash::Power && !self.draws.is_sync;
                broker.life = None;
            }
            None => self.controller(process).machine = None,
        }
        let ended = &mut self.processes[process];
        (ended.life, ended.is_up, ended.is_dark) = (ended.life + 1, false, crash == Crash::Power);
        (ended.suspended, ended.turn_at) = (None, None);
        let latest = pick(&mut self.chance, &[100, 1_500, 4_000]);
        self.start_within(process, latest);
    }

    pub fn start_within(&mut self, process: usize, millis: u64) {
        let pause = 10 + self.below(millis);
        self.after(pause, move |world| world.start(process));
    }

    fn start(&mut self, process: usize) {
        let started = &mut self.processes[process];
        if started.is_up {
            return;
        }
        (started.life, started.is_up, started.is_dark) = (started.life + 1, true, false);
        self.tell(|| format!("process {process} starts"));
        match process < self.brokers.len() {
            true => self.open_broker(process),
            false => self.open_controller(process),
        }
        self.wake(process, 0);
    }

    pub fn heal(&mut self) {
        self.tell(|| "everything heals".to_owned());
        self.open_ways();
        for process in 0..self.processes.len() {
            self.resume(process);
            self.start(process);
        }
    }
}
