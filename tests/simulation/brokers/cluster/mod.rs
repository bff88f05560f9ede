//! The simulated cluster that all three HA modes share: one event queue, one network, and one kind of broker process.
//!
//! ```text
//! mod.rs          the event loop, and `Mode`, through which an HA mode adds its faults and invariants
//! conditions.rs   latencies, and how often the faults of single messages and disk writes occur
//! process.rs      starts, crashes, suspensions and clocks
//! member.rs       a broker, its requests and its turns
//! disk_work.rs    its jobs, file writes and reads
//! network.rs      partitions, ordered delivery and calls
//! name_servers.rs the NameServers, and the registration of the brokers
//! replication.rs  carries the messages of the product's `Follower` and `Sender`
//! founding.rs     carries the queries of the product's `Survey`
//! script.rs       what scripted runs and the search for injected bugs need
//! ```
//!
//! A *member* is a broker, and an *incarnation* is one run of a process. In a *turn*, a process handles all inputs that
//! have arrived since its previous one. The members are the first processes, so a member's index is also that of its
//! process. A violation of an invariant ends the run with a panic.

mod conditions;
mod coverage;
mod disk_work;
mod founding;
mod member;
mod name_servers;
mod network;
mod process;
mod replication;
mod script;

use std::collections::BTreeMap;

use mqcontainer_broker::engine::machine::Input;
use mqcontainer_namesrv::SimulatedNameServer;
use mqcontainer_protocol::command::Command;

use super::archive::GroupArchive;
use super::bugs::Bug;
use super::damage::Reference;
use super::turn_effects::TurnEffects;
use crate::disk::{Crash, uses_zero_window};
use crate::support::rng::SeededRng;
pub use conditions::{Conditions, Latency};
pub use coverage::Coverage;
pub use member::{Member, Reply, RunningBroker, SEGMENT_BYTES, address, broker_config, config_with_small_files};
pub use network::Link;
use network::Network;
pub use process::{Process, ProcessRef, Role, START_MILLIS, connection_id};
pub use replication::LONE_CONFIRM_OFFSETS;
pub use script::{AnyCluster, ResponseSlot, StoreDir, assert_script_catches, assert_seeds_catch};

/// A run with more events than this is assumed to be in a livelock.
const EVENTS_MAX: u64 = 3_000_000;

/// What an HA mode adds to the cluster. The value holds its scenario, its clients and the history for its invariants.
pub trait Mode: Sized + 'static {
    /// What the mode remembers about a member across its restarts.
    type Member: Default;
    /// What the mode remembers about one incarnation of a member.
    type Incarnation: Default;

    /// Runs before a member opens its store.
    fn before_start(_: &mut Cluster<Self>, _member: usize) {}
    /// Runs before a member gives up its store on purpose, so that the mode's checks expect the loss.
    fn before_resync(_: &mut Cluster<Self>, _member: usize) {}
    /// Runs before the first turn of a member.
    fn after_start(cluster: &mut Cluster<Self>, member: usize) -> Result<(), String>;
    fn on_failed_start(cluster: &mut Cluster<Self>, member: usize, reason: &str) -> Result<(), String>;
    /// Sees each input of a member, and returns what the member receives.
    fn on_input(_: &mut Cluster<Self>, _member: usize, input: Input) -> Option<Input> {
        Some(input)
    }
    /// Runs after a turn. The cluster carries out the effects that the mode leaves in `effects`.
    fn before_effects(cluster: &mut Cluster<Self>, member: usize, effects: &mut TurnEffects) -> Result<(), String>;
    /// Runs last in a turn that the member has survived.
    fn after_effects(_: &mut Cluster<Self>, _member: usize) -> Result<(), String> {
        Ok(())
    }
    /// Judges a member's fatal failure, and ends its process.
    fn on_failure(cluster: &mut Cluster<Self>, member: usize, reason: &str) -> Result<(), String>;
    /// Runs just before a process ends.
    fn on_exit(cluster: &mut Cluster<Self>, process: usize, crash: Crash);
    /// Crashes a member's host as badly as the mode's guarantees allow. The member restarts later.
    fn crash_host(cluster: &mut Cluster<Self>, member: usize);
    /// Describes the state of the cluster for a failure message.
    fn describe(cluster: &Cluster<Self>) -> String;

    /// Starts a *server*, which is a process with the role of a Controller.
    fn start_server(_: &mut Cluster<Self>, process: usize) {
        unreachable!("process {process} is no server");
    }
    fn server_turn(_: &mut Cluster<Self>, process: usize) {
        unreachable!("process {process} is no server");
    }
    fn request_server(_: &mut Cluster<Self>, _from: ProcessRef, to: usize, _: Command, _: Reply<Self>) {
        unreachable!("process {to} is no server");
    }
}

/// The result of a scheduled step, which may be a violation.
pub trait Outcome {
    fn into_result(self) -> Result<(), String>;
}

impl Outcome for () {
    fn into_result(self) -> Result<(), String> {
        Ok(())
    }
}

impl Outcome for Result<(), String> {
    fn into_result(self) -> Result<(), String> {
        self
    }
}

pub type Callback<M> = Box<dyn FnOnce(&mut Cluster<M>)>;

/// The kind of a process's event, by which a script can hold it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A job of the store, such as an fsync.
    Job,
    FileWrite,
    Read,
    /// The arrival of a replication message.
    Link,
    Other,
}

enum Step<M: Mode> {
    Call(Callback<M>),
    /// Work on the member's disk, which a crash can interrupt.
    Disk(disk_work::DiskWork),
}

struct Event<M: Mode> {
    /// The event is deferred while this incarnation is suspended, and dropped if it has ended.
    target: Option<ProcessRef>,
    kind: Kind,
    step: Step<M>,
}

pub struct Cluster<M: Mode> {
    pub mode: M,
    /// Milliseconds since the start of the run.
    pub now: i64,
    pub is_fault_phase: bool,
    pub conditions: Conditions,
    pub processes: Vec<Process<M>>,
    pub members: Vec<Member<M>>,
    pub network: Network<M>,
    /// The NameServers by process. Only the runs of `routed/` have any.
    name_servers: BTreeMap<usize, SimulatedNameServer>,
    /// Chooses the scheduled faults and restarts. It is separate, so that an extra message or job does not shift them.
    pub fault_rng: SeededRng,
    /// Chooses the delays and failures of single messages, turns and disk jobs.
    pub io_rng: SeededRng,
    /// Chooses what the clients do.
    pub load_rng: SeededRng,
    /// The defect that this run injects on purpose, to prove that the checks detect it.
    pub bug: Option<Bug>,
    pub coverage: Coverage,
    /// Whether some of the producers' messages list light message queues.
    pub uses_light_queues: bool,
    /// Whether members with `SYNC_FLUSH` acknowledge through a shared journal, although each is alone on its disk.
    uses_journal: bool,
    /// Whether the cluster answers pulls and admin queries itself, instead of leaving them to the mode.
    pub answers_reads: bool,
    /// The archive of group 0, if it has one.
    pub archive: Option<GroupArchive>,
    /// The original log, in the runs with damage.
    pub reference: Option<Reference>,
    /// Pending events by time and id. The id keeps simultaneous events in the order in which they were scheduled.
    queue: BTreeMap<(i64, u64), Event<M>>,
    /// Selects, by kind and process, the events that wait in `held` until a script releases them.
    is_held: Box<dyn Fn(Kind, usize) -> bool>,
    held: Vec<Event<M>>,
    last_id: u64,
    events_handled: u64,
    is_tracing: bool,
}

impl<M: Mode> Cluster<M> {
    /// Creates a cluster without processes.
    pub fn new(mode: M, conditions: Conditions, rng: &mut SeededRng, bug: Option<Bug>) -> Cluster<M> {
        Cluster {
            mode,
            now: 0,
            is_fault_phase: true,
            conditions,
            processes: Vec::new(),
            members: Vec::new(),
            network: Network::default(),
            name_servers: BTreeMap::new(),
            fault_rng: SeededRng::new(rng.next()),
            io_rng: SeededRng::new(rng.next()),
            load_rng: SeededRng::new(rng.next()),
            bug,
            coverage: Coverage::default(),
            uses_light_queues: false,
            uses_journal: false,
            answers_reads: false,
            archive: None,
            reference: None,
            queue: BTreeMap::new(),
            is_held: Box::new(|_, _| false),
            held: Vec::new(),
            last_id: 0,
            events_handled: 0,
            is_tracing: crate::runner::is_replay(),
        }
    }

    /// Turns on the optional features of the store that `seed` chooses, unless a bug is injected.
    pub fn choose_store_features(&mut self, seed: u64) {
        self.uses_light_queues = self.bug.is_none() && crate::light_queues::are_used(seed);
        self.uses_journal = self.bug.is_none() && seed % 7 < 3;
        if self.bug.is_none() && uses_zero_window(seed) {
            self.members.iter().for_each(|member| member.disk.allow_zero_window());
        }
    }

    pub fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub fn schedule<R: Outcome>(&mut self, millis: i64, step: impl FnOnce(&mut Self) -> R + 'static) {
        self.enqueue(millis, Event { target: None, kind: Kind::Other, step: Step::Call(callback(step)) });
    }

    /// Schedules a step of the current incarnation of a process.
    pub fn schedule_in<R: Outcome>(
        &mut self,
        process: usize,
        millis: i64,
        step: impl FnOnce(&mut Self) -> R + 'static,
    ) {
        let target = Some(self.process_ref(process));
        self.enqueue(millis, Event { target, kind: Kind::Other, step: Step::Call(callback(step)) });
    }

    /// Runs a step of this incarnation now, unless it is suspended or has ended.
    pub fn run_in<R: Outcome>(&mut self, target: ProcessRef, kind: Kind, step: impl FnOnce(&mut Self) -> R + 'static) {
        self.dispatch(Event { target: Some(target), kind, step: Step::Call(callback(step)) });
    }

    fn enqueue(&mut self, millis: i64, event: Event<M>) {
        let key = (self.now + millis.max(0), self.next_id());
        self.queue.insert(key, event);
    }

    /// Handles the next event if it is due by `until`. Otherwise advances the time to `until`, and returns `false`.
    pub fn step(&mut self, until: i64) -> bool {
        let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= until) else {
            self.now = self.now.max(until);
            return false;
        };
        self.now = next.key().0;
        let event = next.remove();
        self.events_handled += 1;
        assert!(self.events_handled < EVENTS_MAX, "the run is probably in a livelock: {}", M::describe(self));
        self.dispatch(event);
        true
    }

    pub fn run_until(&mut self, until: i64) {
        while self.step(until) {}
    }

    pub fn advance(&mut self, millis: i64) {
        self.run_until(self.now + millis);
    }

    fn dispatch(&mut self, event: Event<M>) {
        if let Some(target @ (process, _)) = event.target {
            if !self.is_alive(target) {
                return;
            }
            if (self.is_held)(event.kind, process) {
                return self.held.push(event);
            }
            if let Some(deferred) = &mut self.processes[process].deferred {
                return deferred.push(event);
            }
        }
        match event.step {
            Step::Call(step) => step(self),
            Step::Disk(work) => self.finish_disk_work(event.target.unwrap().0, work),
        }
    }

    /// Ends the run if `outcome` is a violation.
    pub fn verify(&self, outcome: impl Outcome) {
        if let Err(violation) = outcome.into_result() {
            panic!("at {}: {violation}", self.now);
        }
    }

    /// Prints a line of the trace, if `SIM_SEED` is set.
    pub fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_tracing {
            println!("{:>6} {}", self.now, line());
        }
    }
}

fn callback<M: Mode, R: Outcome>(step: impl FnOnce(&mut Cluster<M>) -> R + 'static) -> Callback<M> {
    Box::new(|cluster| {
        let outcome = step(cluster);
        cluster.verify(outcome);
    })
}
