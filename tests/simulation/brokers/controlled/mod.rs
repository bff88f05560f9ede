//! Simulation of Controllers and broker groups. It runs the product's state machines on faulty disks, clocks and
//! networks.
//!
//! ```text
//! seed -> scenario: one to five Controllers, one or two groups, shared hosts, flush mode, kinds of faults
//! load and faults -> faults heal -> each group must recover, accept a message and have identical logs
//! ```
//!
//! An incarnation is one run of a process. In a turn, a process handles all inputs that have arrived since its previous
//! turn. `oracle.rs` checks the invariants. Slaves claim to have their master's metadata tables but do not copy them;
//! `tests/integration/container/controller_mode.rs` covers metadata replication.
//!
//! `SIM_SEED=n cargo test --test simulation controlled_seeds -- --nocapture` prints the trace of seed `n`.
//! `SIM_SEEDS=n` runs `n` seeds, starting at `SIM_FROM`.

mod archive;
mod backups;
mod brokers;
mod bugs;
mod controllers;
mod damage;
mod faults;
mod kinds;
mod links;
mod lite;
mod moves;
mod network;
mod older_tables;
mod oracle;
mod pop_admin;
mod pops;
mod seeds;
mod stories;
mod traffic;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use mqcontainer::config::{Config, HostEnv};
use mqcontainer::protocol::ids::{Millis, Moment, Now};

use crate::brokers::archive::GroupArchive;
use crate::brokers::damage::Reference;
use crate::support::rng::SeededRng;
use brokers::Broker;
use bugs::Bug;
use controllers::Controller;
use faults::Scenario;
use network::Network;
use oracle::Oracle;

/// Faults are injected from `FAULTS_FROM` to `FAULTS_UNTIL`, and all groups must recover by `RECOVERY_DEADLINE`. Times
/// are in simulated milliseconds.
const FAULTS_FROM: i64 = 2_000;
const FAULTS_UNTIL: i64 = 16_000;
const RECOVERY_DEADLINE: i64 = 60_000;

/// Number of times that each named situation occurred.
type Coverage = BTreeMap<&'static str, u64>;

/// A scheduled simulation step.
type Callback = Box<dyn FnOnce(&mut World)>;

/// A process index and an incarnation of that process.
type ProcessRef = (usize, u64);

/// State common to broker and Controller processes. In `World::processes`, the brokers precede the Controllers.
#[derive(Default)]
struct Process {
    /// Index of the machine that runs the process. Power failures and partitions affect whole hosts.
    host: usize,
    address: String,
    /// Counter that is incremented at every start and every exit of the process.
    incarnation: u64,
    is_up: bool,
    /// Whether the host has no power. Connection attempts then time out instead of being refused.
    is_powered_off: bool,
    /// Whether the process stays down until `World::release` starts it.
    is_held: bool,
    /// Time until which no other process can send requests or open links to this one, as if its name did not resolve.
    /// Its own requests and links work.
    unreachable_until: i64,
    /// Steps that are deferred while the process is suspended, or `None` if it is not suspended.
    suspended: Option<Vec<Callback>>,
    /// Milliseconds by which the process's clock advances per 1,000 simulated milliseconds.
    clock_rate: i64,
    /// Time of the next scheduled turn.
    turn_at: Option<i64>,
}

struct World {
    /// Whether some of the producers' messages are also dispatched to light message queues.
    uses_light_queues: bool,
    /// Whether the slaves of group 0 copy their master's tables (`older_tables.rs`).
    copies_tables: bool,
    /// The request codes of the tables that slaves copy when their master hands over (`moves.rs`).
    tables_fetched_at_handover: &'static [i32],
    /// The archive of group 0, if it has one.
    archive: Option<GroupArchive>,
    /// The original log, in the runs of `damage.rs`.
    reference: Option<Reference>,
    /// Chooses the scheduled faults and restarts. It is separate, so that an extra message or job does not shift them.
    fault_rng: SeededRng,
    /// Chooses the delays and failures of single messages, turns and disk jobs.
    io_rng: SeededRng,
    /// Chooses what the clients do.
    load_rng: SeededRng,
    scenario: Scenario,
    bug: Option<Bug>,
    is_tracing: bool,
    /// Whether the power may fail during a disk job, in addition to the scheduled faults.
    may_crash_in_disk_jobs: bool,
    /// Simulated time in milliseconds.
    now: i64,
    /// Milliseconds by which all wall clocks have been set forward.
    wall_clock_offset: i64,
    /// The last value returned by `next_id`.
    last_id: u64,
    /// Scheduled steps by due time and ID.
    event_queue: BTreeMap<(i64, u64), Callback>,
    processes: Vec<Process>,
    brokers: Vec<Broker>,
    controllers: Vec<Controller>,
    network: Network,
    /// The state that the invariant checks keep.
    oracle: Oracle,
    coverage: Coverage,
}

/// Runs one seed and returns its coverage. Panics if an invariant is violated.
fn run(seed: u64, bug: Option<Bug>, is_tracing: bool) -> Coverage {
    let mut rng = SeededRng::new(seed);
    let mut scenario = Scenario::new(&mut rng).tuned_for_bug(bug);
    if bug.is_none() && seed.is_multiple_of(2) {
        scenario = scenario.with_restores(&mut rng);
    }
    let mut world = World::with_scenario(rng, scenario, bug, is_tracing);
    world.uses_light_queues = bug.is_none() && crate::light_queues::are_used(seed);
    if bug.is_none() && crate::disk::uses_zero_window(seed) {
        world.brokers.iter().for_each(|broker| broker.disk.allow_zero_window());
    }
    run_with_faults(world)
}

/// Sends messages and injects faults, and then checks that all groups recover.
fn run_with_faults(mut world: World) -> Coverage {
    world.schedule(FAULTS_FROM, World::inject_faults);
    world.schedule(FAULTS_FROM, World::produce);
    world.run_until(FAULTS_UNTIL);
    world.heal();
    while let Some(problem) = world.recovery_problem() {
        assert!(world.now < RECOVERY_DEADLINE, "not recovered after the faults healed: {problem}");
        world.run_until(world.now + 250);
    }
    world.compare_logs();
    world.coverage
}

fn parse_config(text: &str) -> Config {
    let host_env = HostEnv {
        read: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())),
        var: Box::new(|_| None),
        local_address: Ipv4Addr::LOCALHOST.into(),
        current_dir: PathBuf::from("/"),
        cores: 2,
    };
    Config::load(Path::new("container.toml"), text.as_bytes(), &host_env).unwrap().0
}

impl World {
    fn with_scenario(mut rng: SeededRng, scenario: Scenario, bug: Option<Bug>, is_tracing: bool) -> World {
        let (brokers, controllers) = (Broker::from_scenario(&scenario, &mut rng), Controller::from_scenario(&scenario));
        let first_controller_host = if scenario.shares_hosts { 0 } else { brokers.len() };
        let hosts = brokers
            .iter()
            .map(|broker| broker.index_in_group)
            .chain(first_controller_host..first_controller_host + controllers.len());
        // Each process's clock runs up to 3% fast or slow.
        let process = |host| Process { host, clock_rate: 970 + rng.below(61).cast_signed(), ..Process::default() };
        let mut processes: Vec<Process> = hosts.map(process).collect();
        processes[brokers.len() - 1].is_held = scenario.has_spare_broker;
        let (event_queue, network, oracle, coverage) = Default::default();
        let mut world = World {
            fault_rng: SeededRng::new(rng.next()),
            io_rng: SeededRng::new(rng.next()),
            load_rng: SeededRng::new(rng.next()),
            scenario,
            bug,
            is_tracing,
            may_crash_in_disk_jobs: true,
            uses_light_queues: false,
            copies_tables: false,
            tables_fetched_at_handover: &[],
            archive: None,
            reference: None,
            now: 0,
            wall_clock_offset: 0,
            last_id: 0,
            event_queue,
            processes,
            brokers,
            controllers,
            network,
            oracle,
            coverage,
        };
        world.trace(|| format!("{:?}", world.scenario));
        for process in 0..world.processes.len() {
            // Occasionally start a process long after the others have begun writing.
            let max_delay = if world.fault_rng.percent(5) { 8_000 } else { 200 };
            world.start_within(process, max_delay);
        }
        world
    }

    /// Like `durable_without_faults`, but also schedules the faults and their end.
    fn durable_with_faults(number: u64) -> (World, u64) {
        let (mut world, seed) = World::durable_without_faults(number);
        world.schedule(FAULTS_FROM, World::inject_faults);
        world.schedule(FAULTS_UNTIL, World::heal);
        (world, seed)
    }

    /// Returns the world of a seed whose scenario never loses acknowledged writes (SYNC_FLUSH and
    /// `allAckInSyncStateSet`), together with that seed. `number` selects among such seeds: 0 is the first, 1 the
    /// second, and so on.
    fn durable_without_faults(number: u64) -> (World, u64) {
        let is_durable = |scenario: Scenario| scenario.is_sync_flush && scenario.all_ack;
        let seed =
            (0..).filter(|seed| is_durable(Scenario::new(&mut SeededRng::new(*seed)))).nth(number as usize).unwrap();
        let mut rng = SeededRng::new(seed);
        let scenario = Scenario::new(&mut rng);
        let mut world = World::with_scenario(rng, scenario, None, false);
        // Disable clock drift, because deadlines, such as the end of a popped message's invisible time, pass from one
        // master to the next as wall clock times.
        world.processes.iter_mut().for_each(|process| process.clock_rate = 1_000);
        (world, seed)
    }

    fn run_until(&mut self, end: i64) {
        while let Some(next) = self.event_queue.first_entry().filter(|next| next.key().0 <= end) {
            self.now = next.key().0;
            next.remove()(self);
        }
        self.now = end;
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn schedule(&mut self, millis: i64, step: impl FnOnce(&mut World) + 'static) {
        let key = (self.now + millis, self.next_id());
        self.event_queue.insert(key, Box::new(step));
    }

    /// Schedules a step for one incarnation of a process. The step is dropped if that incarnation has exited, and
    /// deferred while it is suspended.
    fn schedule_for_process(&mut self, process_ref: ProcessRef, millis: i64, step: Callback) {
        self.schedule(millis, move |world| match &mut world.processes[process_ref.0] {
            process if !process.is_up || process.incarnation != process_ref.1 => {}
            Process { suspended: Some(waiting), .. } => waiting.push(step),
            _ => step(world),
        });
    }

    fn process_ref(&self, process: usize) -> ProcessRef {
        (process, self.processes[process].incarnation)
    }

    /// Ensures that the process runs a turn within `millis` milliseconds.
    fn wake(&mut self, process: usize, millis: i64) {
        let at = self.now + millis;
        if self.processes[process].turn_at.is_some_and(|scheduled| scheduled <= at) {
            return;
        }
        self.processes[process].turn_at = Some(at);
        let turn = move |world: &mut World| match world.processes[process].turn_at.take_if(|scheduled| *scheduled == at)
        {
            Some(_) if process < world.brokers.len() => world.broker_turn(process),
            Some(_) => world.controller_turn(process),
            None => {}
        };
        self.schedule_for_process(self.process_ref(process), millis, Box::new(turn));
    }

    /// Ensures that the process runs a turn by the time its own clock reaches `deadline`.
    fn wake_at(&mut self, process: usize, deadline: Moment) {
        let millis = deadline.since(self.clock(process).steady).clamp(0, 1_000);
        self.wake(process, millis * 1_000 / self.processes[process].clock_rate + 1);
    }

    /// Returns the readings of the process's wall clock and monotonic (`steady`) clock.
    fn clock(&self, process: usize) -> Now {
        let millis = self.now * self.processes[process].clock_rate / 1_000;
        Now { wall: Millis(1_800_000_000_000 + self.wall_clock_offset + millis), steady: Moment(100_000 + millis) }
    }

    fn is_fault_phase(&self) -> bool {
        self.now < FAULTS_UNTIL
    }

    fn record_coverage(&mut self, name: &'static str) {
        *self.coverage.entry(name).or_default() += 1;
    }

    fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_tracing {
            println!("{:>6} {}", self.now, line());
        }
    }
}
