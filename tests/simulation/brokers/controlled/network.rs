//! Simulated network between hosts.
//!
//! Processes are identified by their index. A `ProcessRef` adds the incarnation, which is one run of that process. A
//! partition holds messages back until it heals. Requests and responses may also be lost or reordered.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mqcontainer::protocol::command::Command;

use super::{Callback, ProcessRef, World};

/// Callback that receives the response to a request.
pub type Reply = Box<dyn FnOnce(&mut World, Command)>;

/// A message held back by a partition: its sender, its recipient and the callback that delivers it.
type HeldMessage = (usize, ProcessRef, Callback);

#[derive(Default)]
pub struct Network {
    /// Messages held back by each one-way partition, keyed by source and destination host.
    partitioned: BTreeMap<(usize, usize), Vec<HeldMessage>>,
    /// Arrival time of the latest message, keyed by source and destination process.
    last_arrival: BTreeMap<(usize, usize), i64>,
}

impl Network {
    /// Starts a one-way partition, which holds back all messages from host `from` to host `to`.
    pub fn start_partition(&mut self, from: usize, to: usize) {
        if from != to {
            self.partitioned.entry((from, to)).or_default();
        }
    }
}

/// Returns the ID of the connection from this process incarnation to a Controller.
pub fn connection_id((process, incarnation): ProcessRef) -> u64 {
    incarnation << 8 | process as u64
}

impl World {
    /// Returns whether messages from process `from` to process `to` are held back.
    pub fn is_partitioned(&self, from: usize, to: usize) -> bool {
        self.network.partitioned.contains_key(&(self.processes[from].host, self.processes[to].host))
    }

    pub fn process_at(&self, address: &str) -> Option<usize> {
        self.processes.iter().position(|process| process.address == address)
    }

    /// Returns the process that a connection to `address` leads to, unless that process is unreachable.
    pub fn resolve(&self, address: &str) -> Option<usize> {
        self.process_at(address).filter(|process| self.now >= self.processes[*process].unreachable_until)
    }

    /// Delivers a message after all earlier ones between the same two processes, as a TCP connection does. The message
    /// is the callback `step`, which runs when it arrives.
    pub fn send_in_order(&mut self, from: usize, to: ProcessRef, step: Callback) {
        if let Some(held) = self.network.partitioned.get_mut(&(self.processes[from].host, self.processes[to.0].host)) {
            return held.push((from, to, step));
        }
        let earliest = self.now + 1 + self.io_rng.between(0, 4);
        let last_arrival = self.network.last_arrival.entry((from, to.0)).or_default();
        *last_arrival = earliest.max(*last_arrival);
        let latency = *last_arrival - self.now;
        self.schedule_for_process(to, latency, step);
    }

    pub fn heal_partitions(&mut self) {
        for (from, to, step) in std::mem::take(&mut self.network.partitioned).into_values().flatten() {
            self.send_in_order(from, to, step);
        }
    }

    /// Sends a message that may be lost or delayed during the fault phase, as when connections break and are reopened.
    fn send_unreliably(&mut self, from: usize, to: ProcessRef, step: Callback) {
        if !self.is_fault_phase() || !self.io_rng.percent(self.scenario.lost_or_late_percent) {
            self.send_in_order(from, to, step);
        } else if self.io_rng.percent(50) {
            let delay_millis = self.io_rng.between(0, 2_500);
            self.schedule(delay_millis, move |world| world.send_in_order(from, to, step));
        }
    }

    /// Sends a one-way request.
    pub fn notify(&mut self, from: usize, address: &str, command: Command) {
        if let Some(to) = self.resolve(address) {
            self.request(from, to, command, Box::new(|_, _| {}));
        }
    }

    fn request(&mut self, from: usize, to: usize, command: Command, reply: Reply) {
        let connection_id = connection_id(self.process_ref(from));
        let deliver = move |world: &mut World| match to < world.brokers.len() {
            true => world.request_broker(to, command, reply),
            false => world.request_controller(to, connection_id, command, reply),
        };
        self.send_unreliably(from, self.process_ref(to), Box::new(deliver));
    }

    /// Sends a request and calls `then` with the response, or with `None` after `timeout` milliseconds or a refused
    /// connection.
    pub fn call(
        &mut self,
        from: usize,
        (address, command, timeout): (&str, Command, i64),
        then: impl FnOnce(&mut World, Option<Command>) + 'static,
    ) {
        self.record_call(command.code);
        // The response and the timeout share `then`. Whichever comes first takes it and calls it.
        let (caller, then) = (self.process_ref(from), Rc::new(Cell::new(Some(then))));
        let finish = move |response: Option<Command>| -> Callback {
            Box::new(move |world| {
                then.take().into_iter().zip([response]).for_each(|(then, response)| then(world, response))
            })
        };
        // If the process is down, its host refuses the connection after 2 ms. A host without power refuses nothing, so
        // the call times out.
        let to = self.resolve(address).filter(|to| self.processes[*to].is_up || self.processes[*to].is_powered_off);
        self.schedule_for_process(caller, if to.is_some() { timeout } else { 2 }, finish.clone()(None));
        if let Some(to) = to {
            self.request(
                from,
                to,
                command,
                Box::new(move |world, response| world.send_unreliably(to, caller, finish(Some(response)))),
            );
        }
    }
}
