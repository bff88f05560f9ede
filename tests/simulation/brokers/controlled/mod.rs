//! One to five Controllers, and one or two groups of brokers in Controller mode. `faults.rs` has what a seed chooses,
//! and `oracle.rs` the invariants.
//!
//! In most runs, slaves claim to have their master's metadata tables but do not copy them;
//! `tests/integration/container/controller_mode.rs` covers metadata replication.

mod archive;
mod backups;
mod brokers;
mod bug_injection;
mod controllers;
mod damage;
mod defaults;
mod faults;
mod lite;
mod moves;
mod older_tables;
mod one_way_cuts;
mod oracle;
mod pop_admin;
mod pops;
mod seeds;
mod stories;
mod timers_and_transactions;
mod traffic;

use std::sync::Arc;

use mqcontainer_broker::engine::machine::Input;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_protocol::codes::{request, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_replication::LinkEvent;

use crate::brokers::bugs::Bug;
use crate::brokers::cluster::{self, Cluster, Mode, Process, ProcessRef, Reply, Role};
use crate::brokers::turn_effects::TurnEffects;
use crate::disk::{Crash, SimDisk};
use crate::support::rng::SeededRng;
use controllers::Controller;
use faults::{Scenario, pick};

type World = Cluster<Controlled>;
type Member = cluster::Member<Controlled>;
type RunningBroker = cluster::RunningBroker<Controlled>;

/// Faults are injected from `FAULTS_FROM` to `FAULTS_UNTIL`, and all groups must recover by `RECOVERY_DEADLINE`. Times
/// are in simulated milliseconds.
const FAULTS_FROM: i64 = 2_000;
const FAULTS_UNTIL: i64 = 16_000;
const RECOVERY_DEADLINE: i64 = 60_000;

pub struct Controlled {
    scenario: Scenario,
    controllers: Vec<Controller>,
    /// The state that the invariant checks keep.
    oracle: oracle::Oracle,
    /// Whether the slaves of group 0 copy their master's tables (`older_tables.rs`).
    copies_tables: bool,
    /// The request codes of the tables that slaves copy when their master hands over (`moves.rs`).
    tables_fetched_at_handover: &'static [i32],
}

impl World {
    /// Creates the processes of a scenario, which are about to start.
    fn with_scenario(mut rng: SeededRng, scenario: Scenario, bug: Option<Bug>) -> World {
        let (conditions, controllers) = (scenario.conditions(), Controller::from_scenario(&scenario));
        let Scenario { groups, has_spare_broker, shares_hosts, .. } = scenario;
        let oracle = oracle::Oracle::default();
        let mode = Controlled { scenario, controllers, oracle, copies_tables: false, tables_fetched_at_handover: &[] };
        let mut world = World::new(mode, conditions, &mut rng, bug);
        world.trace(|| format!("{:?}", world.mode.scenario));
        let positions = groups.iter().enumerate().flat_map(|(group, size)| (0..*size).map(move |index| (group, index)));
        // Each clock runs up to 3% fast or slow.
        for (member, (group, index)) in positions.chain(has_spare_broker.then_some((0, groups[0]))).enumerate() {
            let config = brokers::config(&world.mode.scenario, member, group, index);
            world.add_member(config, group, index, SimDisk::new(rng.next()), rng.between(970, 1_031));
        }
        world.processes.last_mut().unwrap().is_held = has_spare_broker;
        let first_host = if shares_hosts { 0 } else { world.members.len() };
        for index in 0..world.mode.controllers.len() {
            world.processes.push(Process::new(
                Role::Controller,
                first_host + index,
                controllers::address(index),
                rng.between(970, 1_031),
            ));
        }
        for process in 0..world.processes.len() {
            // Occasionally start a process long after the others.
            let max_delay = if world.fault_rng.percent(5) { 8_000 } else { 200 };
            world.start_within(process, max_delay);
        }
        world
    }

    /// Returns the world of a scenario that never loses acknowledged writes (SYNC_FLUSH and `allAckInSyncStateSet`).
    fn durable(seed: u64) -> World {
        let mut rng = SeededRng::new(seed);
        let scenario = Scenario { is_sync_flush: true, all_ack: true, ..Scenario::new(&mut rng) };
        let mut world = World::with_scenario(rng, scenario, None);
        // Disable clock drift, because deadlines, such as the end of a popped message's invisible time, pass from one
        // master to the next as wall clock times.
        world.processes.iter_mut().for_each(|process| process.clock_rate = 1_000);
        world
    }

    /// Sends messages and injects faults, and then checks that all groups recover.
    fn run_with_faults(&mut self) {
        self.schedule_faults();
        self.schedule(FAULTS_FROM, World::produce);
        self.run_until(FAULTS_UNTIL);
        while let Some(problem) = self.recovery_problem() {
            assert!(self.now < RECOVERY_DEADLINE, "not recovered after the faults healed: {problem}");
            // The operator takes them away.
            self.stop(self.unrelated_replicas());
            self.advance(250);
        }
        self.compare_logs();
    }

    /// With `ASYNC_FLUSH`, a power failure can erase the whole log of a young group. Returns the replicas that still
    /// have that log, or were restored with it. They share no epoch with the others, and rightly wait for an operator.
    fn unrelated_replicas(&self) -> Vec<usize> {
        let is_unrelated = |broker: &usize| {
            let member = &self.members[*broker];
            member.running.as_ref().filter(|running| running.has_diverged()).is_some_and(|diverged| {
                let others = self.running_brokers(member.group).filter(|(other, _)| other != broker);
                let mut epochs = others.flat_map(|(_, other)| other.log.epochs.list());
                !epochs.any(|epoch| diverged.log.epochs.list().contains(epoch))
            })
        };
        (0..self.members.len()).filter(|broker| !self.mode.scenario.is_sync_flush && is_unrelated(broker)).collect()
    }
}

impl Mode for Controlled {
    type Member = brokers::MemberState;
    type Incarnation = oracle::ObservedState;

    fn before_resync(world: &mut World, broker: usize) {
        world.members[broker].state.may_have_lost_data = true;
    }

    fn after_start(world: &mut World, broker: usize) -> Result<(), String> {
        world.check_losses_after_restart(broker);
        Ok(())
    }

    fn on_failed_start(_: &mut World, broker: usize, reason: &str) -> Result<(), String> {
        Err(format!("broker {broker} failed to start: {reason}"))
    }

    fn on_input(world: &mut World, broker: usize, input: Input) -> Option<Input> {
        if let Input::Replication(LinkEvent::LeaderConnected { .. }) = input
            && !(world.mode.copies_tables && world.members[broker].group == 0)
            && let Some(link) = world.running_broker(broker).links.following_on()
        {
            world.watch_tables(broker, link, Default::default());
        }
        Some(input)
    }

    fn before_effects(world: &mut World, broker: usize, effects: &mut TurnEffects) -> Result<(), String> {
        world.check_invariants(broker);
        let checks = effects.pushes.iter().filter(|push| push.code == request::CHECK_TRANSACTION_STATE);
        checks.for_each(|check| world.on_transaction_check(check));
        // This mode reads no messages for pulls.
        let nothing = || Command { code: response::PULL_NOT_FOUND, ..Command::default() };
        effects.replies.extend(effects.pulls.drain(..).map(|pull| (pull.request_id, nothing())));
        for mut call in std::mem::take(&mut effects.calls) {
            world.record_call(call.command.code);
            match world.inject_bug_into_request(call.address.as_deref().unwrap_or_default(), &mut call.command) {
                Some(forged) => {
                    world.push_event(broker, Event::CallCompleted { then: call.then, response: Ok(forged) })
                }
                None => effects.calls.push(call),
            }
        }
        Ok(())
    }

    fn after_effects(world: &mut World, broker: usize) -> Result<(), String> {
        if world.running_broker(broker).replica().is_ready_to_stop() {
            world.coverage.record("graceful shutdowns");
            world.crash(broker, Crash::Process);
        }
        Ok(())
    }

    fn on_failure(world: &mut World, broker: usize, reason: &str) -> Result<(), String> {
        let is_damaged = world.reference.as_ref().is_some_and(|reference| reference.explains_exit(reason));
        if !world.members[broker].has_disk_failed() && !is_damaged {
            return Err(format!("broker {broker} failed although its disk had no error: {reason}"));
        }
        world.coverage.record("exits caused by disk errors");
        world.crash(broker, Crash::Process);
        Ok(())
    }

    fn on_exit(world: &mut World, process: usize, crash: Crash) {
        if crash == Crash::Process && world.processes[process].is_up {
            world.close_controller_connections(process);
        }
        let max_delay = pick(&mut world.fault_rng, &[100, 1_500, 4_000]);
        world.start_within(process, max_delay);
        let Some(broker) = world.members.get_mut(process) else { return world.controller(process).machine = None };
        broker.state.may_have_lost_data |= crash == Crash::Power && !world.mode.scenario.is_sync_flush;
        if let Some(running) = &broker.running {
            broker.state.log_end_at_stop = running.machine.store.written();
            Arc::make_mut(&mut broker.config).ports.main += u16::from(world.mode.scenario.changes_address);
        }
        world.repair_disk(process);
    }

    fn crash_host(world: &mut World, broker: usize) {
        world.crash(broker, Crash::Power);
    }

    fn describe(world: &World) -> String {
        world.unready_broker().unwrap_or_default()
    }

    fn start_server(world: &mut World, process: usize) {
        world.open_controller(process);
    }

    fn server_turn(world: &mut World, process: usize) {
        world.controller_turn(process);
    }

    fn request_server(world: &mut World, from: ProcessRef, to: usize, command: Command, reply: Reply<Controlled>) {
        world.request_controller(from, to, command, reply);
    }
}
