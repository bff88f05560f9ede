//! A DLedger group of one to five brokers.
//!
//! ```text
//! scenario.rs                          what a seed chooses: members, flush mode, kinds and frequency of faults
//! oracle.rs                            the invariants
//! faults.rs                            crashes, suspensions, partitions, failing and full disks, wrong clocks
//! raft_messages.rs                     Raft messages are lost, duplicated or delayed, and saves fail
//! data_loss.rs, corruption.rs          power failures, flipped bits, deleted files
//! copies.rs                            a member is restored from a copy, or started twice
//! reachability.rs                      a member's address accepts no connections
//! retention.rs, archive.rs             commit log files expire, with or without an archive
//! operators.rs, disk_replacement.rs    membership changes, leader transfers, disk replacement, a wrong store path
//! clients.rs, delayed.rs, metadata.rs  producers, consumers, topic and group changes
//! ```

mod archive;
mod bug_injection;
mod clients;
mod copies;
mod corruption;
mod damage;
mod data_loss;
mod defaults;
mod delayed;
mod disk_replacement;
mod faults;
mod lite;
mod long_outage;
mod member;
mod metadata;
mod moves;
mod older_tables;
mod one_way_cuts;
mod operators;
mod oracle;
mod pop_admin;
mod pops;
mod raft_messages;
mod reachability;
mod retention;
mod scenario;
mod seeds;
mod stories;
mod timers;
mod topic_changes;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_broker::engine::machine::Input;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_protocol::codes::request;
use mqcontainer_replication::LinkEvent;

use crate::brokers::bugs::Bug;
use crate::brokers::cluster::{self, Cluster, Mode};
use crate::brokers::invariants::durable_hard_state;
use crate::brokers::invariants::log_agreement::CommittedLog;
use crate::brokers::invariants::single_leader::LeadersByTerm;
use crate::brokers::invariants::single_vote::Votes;
use crate::brokers::turn_effects::TurnEffects;
use crate::disk::{Crash, SimDisk};
use crate::runner::catch_panic;
use crate::support::rng::SeededRng;
use scenario::Scenario;

type World = Cluster<Dledger>;
type Member = cluster::Member<Dledger>;
type RunningBroker = cluster::RunningBroker<Dledger>;

/// Duration of the fault phase.
const FAULTS_MILLIS: i64 = 10_000;
/// Time for which the load continues after the fault phase.
const LOAD_MILLIS: i64 = 2_000;
/// Time after the fault phase within which the group must recover.
const HEAL_MILLIS: i64 = 25_000;

pub struct Dledger {
    scenario: Scenario,
    /// The directions `(from, to)` in which only Raft messages are dropped.
    raft_blocked: BTreeSet<(usize, usize)>,
    /// When a probe last succeeded, by `(from, to)`.
    last_probe_success: BTreeMap<(usize, usize), i64>,
    /// Chooses the faults that lose acknowledged data.
    loss_rng: SeededRng,
    corruption: corruption::Corruption,
    disk_replacement: disk_replacement::DiskReplacement,
    clients: clients::Clients,
    delayed_messages: delayed::DelayedMessages,
    metadata: metadata::MetadataState,
    timers: timers::Timers,
    transactions: transactions::Transactions,
    lite: Option<crate::brokers::lite::clients::Clients>,
    pops: Option<crate::brokers::pops::consumers::Consumers>,
    pop_admin: Option<crate::brokers::pops::admin::AdminClient>,
    leaders: LeadersByTerm,
    votes: Votes,
    /// A copy of everything that any member has committed.
    committed_log: CommittedLog,
}

fn new_world(seed: u64, bug: Option<Bug>) -> World {
    adjusted_world(seed, bug, |_| {})
}

/// Creates the group that `seed` chooses, with the changes that `adjust` makes to it. Its members are about to start.
fn adjusted_world(seed: u64, bug: Option<Bug>, adjust: impl FnOnce(&mut Scenario)) -> World {
    let mut rng = SeededRng::new(seed);
    let mut scenario = Scenario::new(&mut rng);
    adjust(&mut scenario);
    let mode = Dledger {
        scenario: scenario.clone(),
        raft_blocked: BTreeSet::new(),
        last_probe_success: BTreeMap::new(),
        loss_rng: SeededRng::new(rng.next()),
        corruption: Default::default(),
        disk_replacement: Default::default(),
        clients: clients::Clients::new(),
        delayed_messages: Default::default(),
        metadata: Default::default(),
        timers: Default::default(),
        transactions: Default::default(),
        lite: None,
        pops: None,
        pop_admin: None,
        leaders: LeadersByTerm::default(),
        votes: Votes::default(),
        committed_log: CommittedLog::default(),
    };
    let mut world = World::new(mode, scenario.conditions(), &mut rng, bug);
    for member in 0..scenario.machines {
        // Each clock runs up to 4% fast or slow.
        world.add_member(
            member::config(member, &scenario),
            0,
            member,
            SimDisk::new(rng.next()),
            rng.between(960, 1_040),
        );
        world.boot(member);
        world.start_after(member, 0);
    }
    world
}

/// Runs the load and the faults until the group has recovered. A violation during the run begins with "at TIME".
fn run_world(world: &mut World) -> Result<(), String> {
    world.schedule_initial_events();
    catch_panic(|| {
        while !world.is_finished() {
            // A disk replacement counts as a fault, and replacing five disks in turn lasts well beyond the fault phase.
            if !world.step(FAULTS_MILLIS.max(world.mode.disk_replacement.last_at) + HEAL_MILLIS) {
                return Err(format!("the logs did not converge: {}", world.describe_members()));
            }
            world.check_overdue()?;
        }
        world.check_log()?;
        world.check_corrupt_message_survives()?;
        world.check_metadata()?;
        world.check_light_queues()
    })
}

impl World {
    fn schedule_initial_events(&mut self) {
        self.trace(|| format!("{:?}", self.mode.scenario));
        self.start_load();
        self.start_metadata_load();
        self.schedule(500, World::send_delayed);
        self.schedule(1_200, World::inject_fault);
        self.schedule(2_000, World::reconfigure_group);
        self.schedule(2_000, World::replace_disk);
        self.schedule(FAULTS_MILLIS, World::heal_all_partitions);
        self.schedule(FAULTS_MILLIS, World::end_faults);
    }

    /// Returns whether the period in which clients generate load is over.
    fn is_load_finished(&self) -> bool {
        self.now > FAULTS_MILLIS + LOAD_MILLIS
    }

    /// Returns whether the member would accept a write now.
    fn may_write(&self, member: usize) -> bool {
        let running = self.members[member].running.as_ref().filter(|_| !self.processes[member].is_suspended());
        let group = running.and_then(|running| running.machine.core.ha.dledger_member());
        group.is_some_and(|group| group.is_leader() && group.raft().may_accept_writes(self.clock(member).steady))
    }

    /// Returns whether all workloads have finished, and the group has recovered from all faults.
    fn is_finished(&self) -> bool {
        let mode = &self.mode;
        self.is_load_finished()
            && mode.delayed_messages.are_all_acknowledged_delivered()
            && mode.lite.as_ref().is_none_or(|clients| clients.is_done())
            && mode.timers.is_done()
            && mode.pops.as_ref().is_none_or(|consumers| consumers.check_done().is_ok())
            && mode.pop_admin.as_ref().is_none_or(|client| client.check_done().is_ok())
            && mode.transactions.are_done()
            && self.are_archives_healthy()
            && !self.is_replacing_disks()
            && !self.has_corrupt_leader()
            && self.is_converged()
            && self.is_dispatched()
    }
}

impl Mode for Dledger {
    type Member = member::MemberState;
    type Incarnation = member::Incarnation;

    fn before_start(world: &mut World, member: usize) {
        let node = &world.members[member];
        if world.bug == Some(Bug::ForgetVote)
            && let Ok(Some(mut hard_state)) = node.read_hard_state()
        {
            hard_state.voted_for = None;
            let _may_fail = member::save_hard_state(&node.config, &node.disk, &hard_state);
        }
    }

    fn after_start(world: &mut World, member: usize) -> Result<(), String> {
        if world.bug == Some(Bug::VoteDespiteLogLoss) {
            let (now, seed) = (world.clock(member), world.io_rng.next());
            world.running_broker(member).vote_despite_log_loss(now, seed);
        }
        let saved_state =
            world.members[member].read_hard_state()?.ok_or(format!("n{member} has no Raft state file"))?;
        let state = &mut world.members[member].state;
        (state.committed, state.visible_ends, state.ranges) = Default::default();
        durable_hard_state::check_monotone(&state.saved_state, &saved_state)?;
        state.saved_state = saved_state;
        Ok(())
    }

    fn on_failed_start(world: &mut World, member: usize, reason: &str) -> Result<(), String> {
        if !world.members[member].has_disk_failed() {
            return Err(format!("n{member} failed to start: {reason}"));
        }
        world.members[member].disk.crash(Crash::Process);
        world.coverage.record("starts failed by disk errors");
        let pause = 100 + world.fault_rng.signed_below(500);
        world.start_after(member, pause);
        Ok(())
    }

    fn on_input(world: &mut World, member: usize, input: Input) -> Option<Input> {
        let now = world.clock(member);
        let running = world.members[member].running.as_mut()?;
        match &input {
            Input::Event(Event::Request { .. }) => running.state.requests_waiting += 1,
            Input::Replication(LinkEvent::Received { term, .. }) => running.state.frame_term = *term,
            _ => {}
        }
        let Some(bug) = world.bug else { return Some(input) };
        running.inject_into_input(bug, now, input)
    }

    fn before_effects(world: &mut World, member: usize, effects: &mut TurnEffects) -> Result<(), String> {
        let now = world.clock(member);
        let running = world.members[member].running.as_mut().unwrap();
        if let Some(bug) = world.bug {
            running.inject_after_turn(bug, now, effects);
        }
        if std::mem::take(&mut running.state.requests_waiting) > 1 {
            world.coverage.record("turns with several requests");
        }
        if running.state.frame_term.take().is_some_and(|term| !running.machine.core.ha.is_following_in(Some(term))) {
            world.coverage.record("frames from a stale term");
        }
        let new_upstream = effects.upstream.as_ref().filter(|new| new.address != running.upstream.address);
        if let Some(leader) = new_upstream.and_then(|new| world.process_at(new.address.as_deref()?)) {
            world.schedule_in(member, 0, move |world| world.sync_metadata_from(leader, member));
        }
        world.check_appended(member, effects)?;
        world.check_not_diverged(member)?;
        world.inject_timer_bug(member);
        for (to, message, gossip) in effects.raft_messages.drain(..) {
            world.send_raft_message(member, to.0 as usize, message, gossip)?;
        }
        effects.hard_states.drain(..).for_each(|hard_state| world.schedule_save(member, hard_state));
        effects.probes.drain(..).for_each(|target| world.probe(member, target));
        for pull in effects.pulls.drain(..) {
            let latency = world.draw(world.conditions.read);
            world.schedule_in(member, latency, move |world| world.execute_pull(member, pull));
        }
        let mut checks = effects.pushes.iter().filter(|push| push.code == request::CHECK_TRANSACTION_STATE);
        checks.try_for_each(|check| world.on_transaction_check(member, check))
    }

    fn after_effects(world: &mut World, member: usize) -> Result<(), String> {
        world.check_invariants(member)
    }

    fn on_failure(world: &mut World, member: usize, reason: &str) -> Result<(), String> {
        world.check_failure(member, reason).map(|()| world.crash(member, Crash::Process))
    }

    fn on_exit(world: &mut World, member: usize, crash: Crash) {
        if world.processes[member].is_up {
            world.restart_later(member, crash);
        }
    }

    fn crash_host(world: &mut World, member: usize) {
        world.lose_power(member);
    }

    fn describe(world: &World) -> String {
        world.describe_members()
    }
}
