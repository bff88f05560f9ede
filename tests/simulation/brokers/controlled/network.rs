//! Ways between hosts, which hold back what they carry while they are cut, and requests over them, which may also be lost or overtaken.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mqcontainer::protocol::command::Command;

use super::{Step, Who, World};

/// Takes the answer to a request.
pub type Reply = Box<dyn FnOnce(&mut World, Command)>;

/// From which process, to whom, and what happens when it arrives.
type Waiting = (usize, Who, Step);

#[derive(Default)]
pub struct Network {
    /// What waits on each way that is cut, from host to host.
    cut: BTreeMap<(usize, usize), Vec<Waiting>>,
    /// When the newest arrives, from process to process.
    arrives: BTreeMap<(usize, usize), i64>,
}

impl Network {
    pub fn cut(&mut self, from: usize, to: usize) {
        if from != to {
            self.cut.entry((from, to)).or_default();
        }
    }
}

/// The number of the connection that a life has to a Controller.
pub fn connection((process, life): Who) -> u64 {
    life << 8 | process as u64
}

impl World {
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.network.cut.contains_key(&(self.processes[from].host, self.processes[to].host))
    }

    pub fn process_at(&self, address: &str) -> Option<usize> {
        self.processes.iter().position(|process| process.address == address)
    }

    /// In order, as on a connection.
    pub fn carry(&mut self, from: usize, to: Who, step: Step) {
        if let Some(held) = self.network.cut.get_mut(&(self.processes[from].host, self.processes[to.0].host)) {
            return held.push((from, to, step));
        }
        let soonest = self.now + 1 + self.below(4);
        let arrives = self.network.arrives.entry((from, to.0)).or_default();
        *arrives = soonest.max(*arrives);
        let takes = *arrives - self.now;
        self.in_life(to, takes, step);
    }

    pub fn open_ways(&mut self) {
        for (from, to, step) in std::mem::take(&mut self.network.cut).into_values().flatten() {
            self.carry(from, to, step);
        }
    }

    /// As over connections that break and are made anew.
    fn post(&mut self, from: usize, to: Who, step: Step) {
        if !self.is_faulty() || !self.chance.percent(self.draws.mishaps) {
            self.carry(from, to, step);
        } else if self.chance.percent(50) {
            let late = self.below(2_500);
            self.after(late, move |world| world.carry(from, to, step));
        }
    }

    /// A request that wants no answer.
    pub fn notify(&mut self, from: usize, address: &str, command: Command) {
        if let Some(to) = self.process_at(address) {
            self.request(from, to, command, Box::new(|_, _| {}));
        }
    }

    fn request(&mut self, from: usize, to: usize, command: Command, reply: Reply) {
        let connection = connection(self.who(from));
        let arrive = move |world: &mut World| match to < world.brokers.len() {
            true => world.ask_broker(to, command, reply),
            false => world.ask_controller(to, connection, command, reply),
        };
        self.post(from, self.who(to), Box::new(arrive));
    }

    /// `then` gets the answer, or none when the time is up.
    pub fn call(
        &mut self,
        from: usize,
        (address, command, timeout): (&str, Command, i64),
        then: impl FnOnce(&mut World, Option<Command>) + 'static,
    ) {
        let (caller, then) = (self.who(from), Rc::new(Cell::new(Some(then))));
        let end = move |answer: Option<Command>| -> Step {
            Box::new(move |world| then.take().into_iter().zip([answer]).for_each(|(then, answer)| then(world, answer)))
        };
        let to = self.process_at(address).filter(|to| self.processes[*to].is_up || self.processes[*to].is_dark);
        self.in_life(caller, if to.is_some() { timeout } else { 2 }, end.clone()(None));
        if let Some(to) = to {
            self.request(from, to, command, Box::new(move |world, answer| world.post(to, caller, end(Some(answer)))));
        }
    }
}
