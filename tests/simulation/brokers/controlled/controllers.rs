//! The shell of a Controller.

use mqcontainer::config;
use mqcontainer::controller::{Input, Machine, Output, ProbeId};
use mqcontainer::protocol::command::Command;

use super::network::{Reply, connection};
use super::{Bug, Draws, World, configuration};

pub struct Controller {
    config: config::Controller,
    file: Option<Vec<u8>>,
    pub machine: Option<Machine<Reply>>,
    inputs: Vec<Input<Reply>>,
}

pub fn address(number: usize) -> String {
    format!("127.0.0.1:{}", 9_800 + number)
}

impl Controller {
    pub fn all(draws: &Draws) -> Vec<Controller> {
        let peers: Vec<String> =
            (0..draws.controllers).map(|number| format!("n{number}-{}", address(number))).collect();
        let one = |number| {
            let text = format!(
                "[controller]\ncontrollerDLegerPeers = {peers:?}\ncontrollerDLegerSelfId = \"n{number}\"\n\
                 controllerHeartBeatTimeoutMills = {}\n",
                draws.timeout
            );
            Controller {
                config: configuration(&text).controller.unwrap(),
                file: None,
                machine: None,
                inputs: Vec::new(),
            }
        };
        (0..draws.controllers).map(one).collect()
    }
}

impl World {
    pub fn controller(&mut self, process: usize) -> &mut Controller {
        &mut self.controllers[process - self.brokers.len()]
    }

    pub fn open_controller(&mut self, process: usize) {
        let (now, seed) = (self.clock(process).steady, self.chance.next());
        self.processes[process].address = address(process - self.brokers.len());
        let Controller { config, file, machine, inputs } = self.controller(process);
        *machine = Some(Machine::open(config.clone(), file.as_deref(), now, seed).unwrap());
        inputs.clear();
    }

    fn tell_controller(&mut self, process: usize, input: Input<Reply>) {
        self.controller(process).inputs.push(input);
        self.wake(process, 1);
    }

    pub fn ask_controller(&mut self, process: usize, connection: u64, command: Command, reply: Reply) {
        self.tell_controller(process, Input::Request { connection, command, reply });
    }

    /// The Controllers see the connections of a process end.
    pub fn hang_up(&mut self, process: usize) {
        let connection = connection(self.who(process));
        for to in (self.brokers.len()..self.processes.len()).filter(|to| *to != process) {
            self.carry(
                process,
                self.who(to),
                Box::new(move |world| world.tell_controller(to, Input::Closed { connection })),
            );
        }
    }

    pub fn controller_turn(&mut self, process: usize) {
        let (now, mut outputs) = (self.clock(process).steady, Vec::new());
        let Controller { machine: Some(machine), inputs, .. } = self.controller(process) else { return };
        machine.turn(now, std::mem::take(inputs), &mut outputs);
        let deadline = machine.next_deadline();
        for output in outputs {
            match output {
                Output::Answer { reply, command } => reply(self, command),
                Output::Tell { address, command } | Output::Notify { address, command } => {
                    self.notify(process, &address, command)
                }
                Output::Probe { address, probe } => self.probe(process, &address, probe),
                Output::Save { content } => self.save(process, content),
                Output::Reconfigured { .. } => unreachable!("none has a configStorePath"),
            }
        }
        self.wake_at(process, deadline);
    }

    fn probe(&mut self, from: usize, address: &str, probe: ProbeId) {
        let Some(to) = self.process_at(address) else { return };
        let is_refused = !self.processes[to].is_up || self.bug == Some(Bug::ClosedIsDead);
        if is_refused && !self.processes[to].is_dark && !self.is_cut(from, to) && !self.is_cut(to, from) {
            self.met("ends known for certain");
            self.carry(
                to,
                self.who(from),
                Box::new(move |world| world.tell_controller(from, Input::Refused { probe })),
            );
        }
    }

    /// The process may end before the file is there, or before it knows.
    fn save(&mut self, process: usize, content: Vec<u8>) {
        let (who, takes) = (self.who(process), 1 + self.below(self.draws.write_millis));
        if self.bug != Some(Bug::ControllerForgets) {
            self.in_life(who, takes, Box::new(move |world| world.controller(process).file = Some(content)));
        }
        self.in_life(who, takes + 2, Box::new(move |world| world.tell_controller(process, Input::Saved(Ok(())))));
    }
}
