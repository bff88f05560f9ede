//! Controllers and whole groups of brokers in one world: the product's own machines, with disks, clocks and a network that fail.
//!
//! ```text
//! seed -> draws: one to five Controllers, one or two groups, shared hosts, flush mode, kinds of faults
//! load and faults -> everything heals -> each group must become whole, take a message, and have equal logs
//! ```
//!
//! `watch.rs` has what must hold. Slaves say that they have their master's tables, and copy none: `tests/integration/container/controlled.rs` is about those.
//!
//! `SIM_SEED=n cargo test --test simulation controlled_seeds -- --nocapture` tells the story of one seed; `SIM_SEEDS=n`, from `SIM_FROM`, runs so many.

mod brokers;
mod bugs;
mod controllers;
mod faults;
mod kinds;
mod links;
mod lite;
mod network;
mod pop_admin;
mod pops;
mod seeds;
mod watch;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use mqcontainer::config::{Config, Outside};
use mqcontainer::protocol::ids::{Millis, Moment, Now};

use crate::disk::Chance;
use brokers::Broker;
use bugs::Bug;
use controllers::Controller;
use faults::Draws;
use network::Network;
use watch::Watch;

/// Faults happen between these two times; the groups are whole again by the third.
const FAULTS_FROM: i64 = 2_000;
const FAULTS_UNTIL: i64 = 16_000;
const WHOLE_BY: i64 = 60_000;

/// How often each thing has happened.
type Coverage = BTreeMap<&'static str, u64>;

/// Something that is to happen.
type Step = Box<dyn FnOnce(&mut World)>;

/// A process, and one of its lives.
type Who = (usize, u64);

/// What brokers and Controllers have in common. The brokers come first.
#[derive(Default)]
struct Process {
    host: usize,
    address: String,
    /// Rises when it starts and when it ends.
    life: u64,
    is_up: bool,
    /// Its host has no power, and refuses no connection.
    is_dark: bool,
    /// What waits while it is suspended.
    suspended: Option<Vec<Step>>,
    /// Milliseconds of its clock in a thousand.
    rate: i64,
    turn_at: Option<i64>,
}

struct World {
    chance: Chance,
    draws: Draws,
    bug: Option<Bug>,
    tells: bool,
    now: i64,
    /// How far all wall clocks were set forward.
    wall_jumps: i64,
    numbers: u64,
    agenda: BTreeMap<(i64, u64), Step>,
    processes: Vec<Process>,
    brokers: Vec<Broker>,
    controllers: Vec<Controller>,
    network: Network,
    watch: Watch,
    coverage: Coverage,
}

/// One seed; a violation is a panic.
fn run(seed: u64, bug: Option<Bug>, tells: bool) -> Coverage {
    let mut world = World::new(seed, bug, tells);
    world.after(FAULTS_FROM, World::make_faults);
    world.after(FAULTS_FROM, World::produce);
    world.run_until(FAULTS_UNTIL);
    world.heal();
    while let Some(lack) = world.lack() {
        assert!(world.now < WHOLE_BY, "not whole after healing: {lack}");
        world.run_until(world.now + 250);
    }
    world.compare_logs();
    world.coverage
}

fn configuration(text: &str) -> Config {
    let outside = Outside {
        read: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())),
        var: Box::new(|_| None),
        local_address: Ipv4Addr::LOCALHOST.into(),
        current_dir: PathBuf::from("/"),
        cores: 2,
    };
    Config::load(Path::new("container.toml"), text.as_bytes(), &outside).unwrap().0
}

impl World {
    fn new(seed: u64, bug: Option<Bug>, tells: bool) -> World {
        let mut chance = Chance::new(seed);
        let draws = Draws::new(&mut chance).exposing(bug);
        let (brokers, controllers) = (Broker::all(&draws, &mut chance), Controller::all(&draws));
        let first_host = if draws.shares_hosts { 0 } else { brokers.len() };
        let hosts = brokers.iter().map(|broker| broker.place).chain(first_host..first_host + controllers.len());
        let process = |host| Process { host, rate: 970 + chance.below(61).cast_signed(), ..Process::default() };
        let processes: Vec<Process> = hosts.map(process).collect();
        let (agenda, network, watch, coverage) = Default::default();
        let mut world = World {
            chance,
            draws,
            bug,
            tells,
            now: 0,
            wall_jumps: 0,
            numbers: 0,
            agenda,
            processes,
            brokers,
            controllers,
            network,
            watch,
            coverage,
        };
        world.tell(|| format!("{:?}", world.draws));
        for process in 0..world.processes.len() {
            // One may come when the others have long been writing.
            let latest = if world.chance.percent(5) { 8_000 } else { 200 };
            world.start_within(process, latest);
        }
        world
    }

    /// The world with this number among those in which nothing that was answered is taken back, with its faults to come, and its seed.
    fn that_takes_nothing_back(number: u64) -> (World, u64) {
        let (mut world, seed) = World::without_faults_that_takes_nothing_back(number);
        world.after(FAULTS_FROM, World::make_faults);
        world.after(FAULTS_UNTIL, World::heal);
        (world, seed)
    }

    fn without_faults_that_takes_nothing_back(number: u64) -> (World, u64) {
        let is_strict = |draws: Draws| draws.is_sync && draws.all_ack;
        let seed = (0..).filter(|seed| is_strict(Draws::new(&mut Chance::new(*seed)))).nth(number as usize).unwrap();
        let mut world = World::new(seed, None, false);
        // Times go from one master to the next by the wall clock.
        world.processes.iter_mut().for_each(|process| process.rate = 1_000);
        (world, seed)
    }

    fn run_until(&mut self, end: i64) {
        while let Some(next) = self.agenda.first_entry().filter(|next| next.key().0 <= end) {
            self.now = next.key().0;
            next.remove()(self);
        }
        self.now = end;
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn after(&mut self, millis: i64, step: impl FnOnce(&mut World) + 'static) {
        let key = (self.now + millis, self.number());
        self.agenda.insert(key, Box::new(step));
    }

    /// A step of one life: never if that has ended, later if it is suspended.
    fn in_life(&mut self, who: Who, millis: i64, step: Step) {
        self.after(millis, move |world| match &mut world.processes[who.0] {
            process if !process.is_up || process.life != who.1 => {}
            Process { suspended: Some(waiting), .. } => waiting.push(step),
            _ => step(world),
        });
    }

    fn who(&self, process: usize) -> Who {
        (process, self.processes[process].life)
    }

    /// The process has a turn within so many milliseconds.
    fn wake(&mut self, process: usize, millis: i64) {
        let at = self.now + millis;
        if self.processes[process].turn_at.is_some_and(|known| known <= at) {
            return;
        }
        self.processes[process].turn_at = Some(at);
        let turn = move |world: &mut World| match world.processes[process].turn_at.take_if(|known| *known == at) {
            Some(_) if process < world.brokers.len() => world.broker_turn(process),
            Some(_) => world.controller_turn(process),
            None => {}
        };
        self.in_life(self.who(process), millis, Box::new(turn));
    }

    /// The same when its own clock says that.
    fn wake_at(&mut self, process: usize, deadline: Moment) {
        let millis = deadline.since(self.clock(process).steady).clamp(0, 1_000);
        self.wake(process, millis * 1_000 / self.processes[process].rate + 1);
    }

    fn clock(&self, process: usize) -> Now {
        let millis = self.now * self.processes[process].rate / 1_000;
        Now { wall: Millis(1_800_000_000_000 + self.wall_jumps + millis), steady: Moment(100_000 + millis) }
    }

    fn is_faulty(&self) -> bool {
        self.now < FAULTS_UNTIL
    }

    fn below(&mut self, limit: u64) -> i64 {
        self.chance.below(limit).cast_signed()
    }

    fn one_of(&mut self, count: usize) -> usize {
        usize::try_from(self.chance.below(count as u64)).unwrap()
    }

    fn met(&mut self, what: &'static str) {
        *self.coverage.entry(what).or_default() += 1;
    }

    fn tell(&self, line: impl FnOnce() -> String) {
        if self.tells {
            println!("{:>6} {}", self.now, line());
        }
    }
}
