//! Drives the cluster from outside: scripted runs, workloads for any HA mode, and the search for injected bugs.

use std::cell::RefCell;
use std::rc::Rc;

use mqcontainer_broker::engine::machine::Machine;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_config::StoreOptions;
use mqcontainer_env::Disk;
use mqcontainer_protocol::command::Command;
use mqcontainer_store::View;

use super::{Bug, Cluster, Kind, Member, Mode};
use crate::brokers::damage::Reference;
use crate::brokers::older_tables::CALL_TIMEOUT_MILLIS;
use crate::disk::{Crash, SimDisk};
use crate::runner::{env_number, violation_of};

/// The time for which a script waits for a condition.
const WAIT_MILLIS: i64 = 60_000;

/// Receives the response to a request, if there is one.
pub type ResponseSlot = Rc<RefCell<Option<Command>>>;

impl<M: Mode> Cluster<M> {
    /// Runs until `condition` holds. It is checked after every event.
    pub fn wait_until(&mut self, description: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = self.now + WAIT_MILLIS;
        while !condition(self) {
            assert!(self.step(deadline), "timed out waiting until {description}: {}", M::describe(self));
        }
    }

    /// Holds back the events of which `is_held` accepts the kind and the process, until `release_events`.
    pub fn hold_events(&mut self, is_held: impl Fn(Kind, usize) -> bool + 'static) {
        self.is_held = Box::new(is_held);
    }

    pub fn release_events(&mut self) {
        self.hold_events(|_, _| false);
        std::mem::take(&mut self.held).into_iter().for_each(|event| self.dispatch(event));
    }

    /// Kills processes, which stay down until they are released.
    pub fn stop(&mut self, processes: impl IntoIterator<Item = usize>) {
        for process in processes {
            self.processes[process].is_held = true;
            self.crash(process, Crash::Process);
        }
    }

    /// Starts a process that was held down.
    pub fn release(&mut self, process: usize) {
        self.processes[process].is_held = false;
        self.start(process);
    }

    /// Restarts a member with the file that makes it quarantine its store and copy the master's log.
    pub fn resync(&mut self, member: usize) {
        self.trace(|| format!("n{member} is marked for a resync"));
        self.crash(member, Crash::Process);
        M::before_resync(self, member);
        let Member { config, disk, .. } = &self.members[member];
        disk.replace(&config.store.resync_marker(), b"", None).unwrap();
        self.start(member);
    }

    pub fn submit(&mut self, member: usize, command: Command) -> ResponseSlot {
        let slot = ResponseSlot::default();
        let result = Rc::clone(&slot);
        self.request(member, command, move |_, response| drop(result.replace(Some(response))));
        slot
    }

    pub fn await_response(&mut self, slot: &ResponseSlot) -> Command {
        self.wait_until("the broker responds", |_| slot.borrow().is_some());
        slot.take().unwrap()
    }

    pub fn response_of(&mut self, member: usize, command: Command) -> Command {
        let slot = self.submit(member, command);
        self.await_response(&slot)
    }
}

/// What a workload can do with the cluster of any HA mode.
pub trait AnyCluster {
    fn now(&self) -> i64;
    fn advance(&mut self, millis: i64);
    fn note(&self, line: String);
    fn store_dir(&self, member: usize) -> StoreDir;
    /// Returns the incarnation and the machine of a member that is running and not suspended.
    fn running(&self, member: usize) -> Option<(u64, &Machine)>;
    /// Returns whether the member has no process, not even a suspended one.
    fn is_stopped(&self, member: usize) -> bool;
    fn submit(&mut self, member: usize, command: Command) -> ResponseSlot;
    fn call_member(&mut self, from: usize, to: usize, command: Command, slot: ResponseSlot);
    fn deliver(&mut self, member: usize, event: Event);
    fn crash_host(&mut self, member: usize);
    fn reference(&mut self) -> &mut Reference;

    fn view(&self, member: usize) -> Option<View> {
        self.running(member).map(|(_, machine)| machine.store.view())
    }
}

/// A member's disk and the paths of its store.
pub struct StoreDir {
    pub disk: SimDisk,
    pub options: StoreOptions,
}

impl<M: Mode> AnyCluster for Cluster<M> {
    fn now(&self) -> i64 {
        self.now
    }

    fn advance(&mut self, millis: i64) {
        Cluster::advance(self, millis);
    }

    fn note(&self, line: String) {
        self.trace(|| line);
    }

    fn store_dir(&self, member: usize) -> StoreDir {
        StoreDir { disk: self.members[member].disk.clone(), options: self.members[member].config.store.clone() }
    }

    fn running(&self, member: usize) -> Option<(u64, &Machine)> {
        let running = self.members[member].running.as_ref().filter(|_| !self.processes[member].is_suspended())?;
        Some((self.processes[member].incarnation, &running.machine))
    }

    fn is_stopped(&self, member: usize) -> bool {
        !self.processes[member].is_up
    }

    fn submit(&mut self, member: usize, command: Command) -> ResponseSlot {
        Cluster::submit(self, member, command)
    }

    fn call_member(&mut self, from: usize, to: usize, command: Command, slot: ResponseSlot) {
        let address = self.processes[to].address.clone();
        self.call(from, (&address, command, CALL_TIMEOUT_MILLIS), move |_, response| drop(slot.replace(response)));
    }

    fn deliver(&mut self, member: usize, event: Event) {
        self.push_event(member, event);
    }

    fn crash_host(&mut self, member: usize) {
        M::crash_host(self, member);
    }

    fn reference(&mut self) -> &mut Reference {
        self.reference.as_mut().unwrap()
    }
}

/// Asserts that a script passes, and that `bug` makes it fail with a violation that contains `expected`.
pub fn assert_script_catches(bug: Bug, expected: &str, script: impl Fn(Option<Bug>)) {
    script(None);
    let violation = violation_of(|| script(Some(bug))).unwrap_or_else(|| panic!("{bug:?} is not caught"));
    assert!(violation.contains(expected), "{bug:?} causes another violation: {violation}");
    println!("{bug:?}: {violation}");
}

/// Asserts that `bug` makes one of the first `count` seeds fail with a violation that contains `expected`. Only a bug
/// that many seeds expose belongs here, because every change of the product gives the seeds other runs.
pub fn assert_seeds_catch(bug: Bug, expected: &str, count: u64, run: impl Fn(u64)) {
    let first = env_number("SIM_FROM").unwrap_or(0);
    let mut violations = (first..first + count).filter_map(|seed| Some((seed, violation_of(|| run(seed))?)));
    let caught = violations.find(|(_, violation)| violation.contains(expected));
    let (seed, violation) = caught.unwrap_or_else(|| panic!("{bug:?} is not caught within {count} seeds"));
    println!("{bug:?}: seed {seed}: {violation}");
}
