//! A DLedger group of three voters and a learner, of which one is restored as a new group. Members then crash, links
//! fail, and the promoted member starts with its own file or the ordinary one. In the end an operator chooses a
//! generation. Generations must never merge, and no acknowledged message may vanish without a quarantine.
//!
//! ```text
//! admission.rs   carries the questions of a starting member to the product's `Applicant`
//! oracle.rs      the invariants
//! ```

mod admission;
mod oracle;

use std::collections::BTreeMap;
use std::sync::Arc;

use mqcontainer_broker::messages::event::Event;
use mqcontainer_config::Broker;
use mqcontainer_env::Disk as _;
use mqcontainer_protocol::generation::{Generation, Stage};
use mqcontainer_protocol::raft::{Content, MemberId};
use mqcontainer_raft as raft;
use mqcontainer_replication::generation_file::{GenerationFile, request_resync};
use mqcontainer_replication::resync::raft_state_file;
use mqcontainer_store::owner::{self, StoreOwner};

use super::bugs::Bug;
use super::cluster::{Cluster, Conditions, Coverage, Kind, Mode, address, assert_seeds_catch, broker_config};
use super::load::Load;
use super::turn_effects::TurnEffects;
use crate::disk::{Crash, SimDisk};
use crate::runner::run_panicking_seeds;
use crate::support::rng::SeededRng;

const SEEDS: u64 = 60;
const MEMBERS: usize = 4;
const LEARNER: usize = 3;
const FAULTS: usize = 16;
const SEND_INTERVAL_MILLIS: i64 = 40;

type World = Cluster<Generations>;

#[derive(Default)]
struct Generations {
    load: Load,
    /// The generation of the member to which each message was sent, by the message's number.
    sent: Vec<Generation>,
    acknowledged: BTreeMap<usize, Generation>,
    /// The number of messages that were sent before the promotion, and that the new group may therefore have.
    inheritable: usize,
}

#[derive(Default)]
struct MemberState {
    /// What the member says while its store is closed. `None` if its host is down.
    stage: Option<Stage>,
    /// The number of times that its host has started or stopped.
    boots: u64,
}

fn config(me: usize, members: &[usize]) -> Broker {
    let peers = Vec::from_iter(members.iter().map(|member| format!("n{member}-127.0.0.1:{}", 40_000 + member)));
    let learners = if members.len() > 1 { format!("raft.learners = [\"n{LEARNER}\"]") } else { String::new() };
    let lines = format!(
        "brokerName = \"g\"\nenableDLegerCommitLog = true\ndLegerSelfId = \"n{me}\"\ndLegerPeers = \"{}\"\n\
         storePathRootDir = \"/g-{me}\"\nflushDiskType = \"SYNC_FLUSH\"\nraft.heartbeat_millis = 50\n\
         raft.election_timeout_millis = [300, 600]\n{learners}",
        peers.join(";")
    );
    let mut config = broker_config(me, &lines);
    config.listed_replicas = members.iter().filter(|member| **member != me).map(|member| address(*member)).collect();
    config
}

fn ordinary_config(me: usize) -> Broker {
    config(me, &Vec::from_iter(0..MEMBERS))
}

impl World {
    fn generation_of(&self, member: usize) -> Option<Generation> {
        Some(self.members[member].running.as_ref()?.machine.core.ha.generation)
    }

    fn raft_group_of(&self, member: usize) -> Option<Arc<str>> {
        Some(Arc::clone(self.members[member].running.as_ref()?.machine.core.ha.dledger_member()?.group()))
    }

    fn is_leader(&self, member: usize) -> bool {
        let running = self.members[member].running.as_ref();
        running.and_then(|running| running.machine.core.ha.dledger_member()).is_some_and(|member| member.is_leader())
    }

    fn leader_of(&self, generation: Generation) -> Option<usize> {
        (0..MEMBERS).find(|member| self.is_leader(*member) && self.generation_of(*member) == Some(generation))
    }

    /// Sends a message to every member that considers itself the leader.
    fn send_to_leaders(&mut self) {
        for member in Vec::from_iter((0..MEMBERS).filter(|member| self.is_leader(*member))) {
            let (number, generation) = (self.mode.sent.len(), self.generation_of(member).unwrap());
            let message = self.mode.load.next_message(self.wall().0, false, &mut self.load_rng);
            if message.level.is_some() {
                continue;
            }
            let mut command = message.command;
            command.body = oracle::body(number).into_bytes().into();
            self.mode.sent.push(generation);
            self.request(member, command, move |world, response| {
                if response.code == 0 {
                    world.mode.acknowledged.insert(number, generation);
                    world
                        .coverage
                        .record_times("messages acknowledged by the new group", (!generation.is_first()).into());
                }
            });
        }
        if self.is_fault_phase {
            self.schedule(SEND_INTERVAL_MILLIS, World::send_to_leaders);
        }
    }

    /// Does what `restore --in-place --new-group` does, with a file that lists only this member.
    fn promote(&mut self, member: usize) -> Generation {
        self.shut_down(member);
        self.members[member].config = Arc::new(config(member, &[member]));
        let generation = Generation::FIRST.next(self.fault_rng.next());
        let (config, disk) = (&self.members[member].config, &self.members[member].disk);
        GenerationFile { founded_with: Some(1), ..generation.into() }.write(disk, config).unwrap();
        disk.remove(&raft_state_file(config)).unwrap();
        owner::mark_as_copy(disk, &config.store, &StoreOwner::of(config)).unwrap();
        self.mode.inheritable = self.mode.sent.len();
        self.coverage.record(if member == LEARNER { "learners promoted" } else { "voters promoted" });
        self.boot(member);
        generation
    }

    fn restart_with(&mut self, member: usize, config: Broker) {
        self.shut_down(member);
        self.members[member].config = Arc::new(config);
        self.boot(member);
    }

    fn inject_fault(&mut self, promoted: usize) {
        let (one, other) = (self.fault_rng.index(MEMBERS), self.fault_rng.index(MEMBERS));
        match self.fault_rng.below(9) {
            0 => self.shut_down(one),
            1 => self.boot(one),
            2 => (0..MEMBERS).filter(|member| *member != promoted).for_each(|member| self.shut_down(member)),
            3 => (0..MEMBERS).for_each(|member| self.boot(member)),
            4 => self.cut_link(one, other),
            5 => self.isolate(one),
            6 => self.heal_partitions(),
            7 => self.restart_with(promoted, ordinary_config(promoted)),
            _ => self.restart_with(promoted, config(promoted, &[promoted])),
        }
    }

    /// Does what `broker resync --keep` does, once the chosen generation runs with its own file.
    fn keep(&mut self, kept: Generation, promoted: usize) {
        let is_kept = |member: usize| (member == promoted) != kept.is_first();
        (0..MEMBERS).for_each(|member| self.shut_down(member));
        let promoted_config = if is_kept(promoted) { config(promoted, &[promoted]) } else { ordinary_config(promoted) };
        self.members[promoted].config = Arc::new(promoted_config);
        for member in (0..MEMBERS).filter(|member| is_kept(*member)) {
            let file = GenerationFile { superseded_by: None, ..self.generation_file(member) };
            file.save(&self.members[member].disk, &self.members[member].config).unwrap();
            self.boot(member);
        }
        self.wait_until("the chosen generation has a leader", |world| world.leader_of(kept).is_some());
        for member in (0..MEMBERS).filter(|member| !is_kept(*member)) {
            request_resync(&self.members[member].disk, &self.members[member].config).unwrap();
            self.boot(member);
        }
        let has_joined = |world: &World| (0..MEMBERS).all(|member| world.generation_of(member) == Some(kept));
        self.wait_until("all members have the chosen generation", has_joined);
        self.advance(2_000);
        self.wait_until("the chosen generation has a leader", |world| world.leader_of(kept).is_some());
    }

    fn send_raft_messages(&mut self, from: usize, effects: &mut TurnEffects) {
        let group = self.raft_group_of(from);
        for (to, message, gossip) in effects.raft_messages.drain(..) {
            let (to, group) = (to.0 as usize, group.clone());
            if self.is_blocked(from, to) {
                continue;
            }
            // Like the transport, this delivers a message only within the group that it names.
            let deliver = move |world: &mut World| {
                if world.raft_group_of(to) != group && world.bug != Some(Bug::IgnoreGenerations) {
                    return world.coverage.record("Raft messages for another generation");
                }
                let sender = MemberId(u32::try_from(from).unwrap());
                let events = raft::Event::received(sender, Content::Message { message, gossip });
                events.for_each(|event| world.push_event(to, Event::Raft(event)));
            };
            let latency = 1 + self.io_rng.signed_below(15);
            self.schedule(latency, move |world| world.run_in(world.process_ref(to), Kind::Other, deliver));
        }
    }
}

impl Mode for Generations {
    type Member = MemberState;
    type Incarnation = ();

    fn after_start(_: &mut World, _: usize) -> Result<(), String> {
        Ok(())
    }

    fn on_failed_start(_: &mut World, member: usize, reason: &str) -> Result<(), String> {
        Err(format!("n{member} failed to start: {reason}"))
    }

    fn before_effects(world: &mut World, member: usize, effects: &mut TurnEffects) -> Result<(), String> {
        world.send_raft_messages(member, effects);
        for hard_state in effects.hard_states.drain(..) {
            let latency = world.draw(world.conditions.file_write);
            world.schedule_in(member, latency, move |world| {
                let (path, disk) = (raft_state_file(&world.members[member].config), &world.members[member].disk);
                disk.replace(&path, hard_state.to_file().as_bytes(), None).unwrap();
                world.push_event(member, Event::Raft(raft::Event::Saved { hard_state }));
            });
        }
        world.check_membership(member)
    }

    fn on_failure(_: &mut World, member: usize, reason: &str) -> Result<(), String> {
        Err(format!("n{member} failed: {reason}"))
    }

    fn on_exit(_: &mut World, _: usize, _: Crash) {}

    fn crash_host(world: &mut World, member: usize) {
        world.shut_down(member);
    }

    fn describe(world: &World) -> String {
        let describe = |member: usize| {
            let status = world.members[member].running.as_ref().and_then(|it| it.machine.core.ha.raft_status());
            let (file, stage) = (world.generation_file(member), world.members[member].state.stage);
            format!("n{member}: {file:?}, {stage:?}, {status:?}")
        };
        Vec::from_iter((0..MEMBERS).map(describe)).join("; ")
    }
}

fn run(seed: u64, bug: Option<Bug>) -> Coverage {
    let mut rng = SeededRng::new(seed);
    let mut world = World::new(Generations::default(), Conditions::CALM, &mut rng, bug);
    for member in 0..MEMBERS {
        world.add_member(ordinary_config(member), 0, member, SimDisk::new(rng.next()), 1_000);
        world.processes[member].is_held = true;
    }
    (0..MEMBERS).for_each(|member| world.boot(member));
    world.send_to_leaders();
    world.wait_until("messages are acknowledged", |world| world.mode.acknowledged.len() >= 20);
    world.wait_until("all members have a log", |world| {
        (0..MEMBERS).all(|member| world.view(member).is_some_and(|view| view.log_range().1.0 > 0))
    });
    world.advance(rng.between(1_000, 1_500));

    let promoted = if rng.percent(50) { LEARNER } else { rng.index(LEARNER) };
    let new = world.promote(promoted);
    for _ in 0..FAULTS {
        world.advance(rng.between(100, 1_200));
        world.verify(world.check_logs_are_separate());
        world.inject_fault(promoted);
    }
    world.is_fault_phase = false;
    world.heal_network();
    world.advance(2 * SEND_INTERVAL_MILLIS);

    let kept = if rng.percent(50) { new } else { Generation::FIRST };
    world.keep(kept, promoted);
    world.verify(world.check_logs_are_separate());
    world.verify(world.check_acknowledged(kept));
    world.coverage
}

#[test]
fn generation_seeds() {
    let mut total = Coverage::default();
    let count = run_panicking_seeds(SEEDS, |seed| total.add(&run(seed, None)));
    let situations = [
        "learners promoted",
        "voters promoted",
        "messages acknowledged by the new group",
        "Raft messages for another generation",
        "members superseded",
        "members excluded",
        "generations adopted",
    ];
    for situation in situations.into_iter().filter(|_| count >= SEEDS) {
        assert!(total.count(situation) > 0, "this never occurred: {situation}");
    }
}

#[test]
fn a_group_that_ignores_generations_is_caught() {
    let bug = Bug::IgnoreGenerations;
    assert_seeds_catch(bug, "of another generation", SEEDS, |seed| drop(run(seed, Some(bug))));
}
