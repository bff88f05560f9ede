//! A master and one or two slaves, whose roles come from the configuration. The master is also called the leader, and
//! the slaves followers. In the *pre-online* phase, a starting master catches up with its group before it leads, so it
//! may then follow a slave.
//!
//! ```text
//! oracle.rs            the invariants
//! faults.rs            load, crashes, partitions, broken links, failing fsyncs and wrong clocks
//! group.rs             the NameServer
//! divergence.rs        masters that return with another log, and the simulated operator
//! retention.rs         deletion of expired commit log files
//! corruption.rs        flipped bits and deleted files
//! delays.rs            delayed messages
//! foreign_store.rs     starts on another broker's store
//! disk_replacement.rs  rolling disk replacement
//! ```

mod bug_injection;
mod corruption;
mod damage;
mod defaults;
mod delays;
mod disk_replacement;
mod divergence;
mod faults;
mod foreign_store;
mod group;
mod older_tables;
mod one_way_cuts;
mod oracle;
mod retention;
mod seeds;
mod stories;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_broker::engine::machine::Input;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_broker::{Members, OnlineStatus};
use mqcontainer_env::{Disk, OpenMode};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{BrokerId, Millis, PhysicalOffset};
use mqcontainer_store::ReadMode;

use crate::brokers::bugs::Bug;
use crate::brokers::cluster::{
    self, Cluster, Conditions, Latency, Mode, ProcessRef, SEGMENT_BYTES, START_MILLIS, address, broker_config,
};
use crate::brokers::damage::Reference;
use crate::brokers::invariants::{acknowledged, offset_continuity, safe_truncation, store_ownership};
use crate::brokers::load::{AcknowledgedMessage, DELAY_LEVEL_MILLIS, Load};
use crate::brokers::turn_effects::{TurnEffects, Upstream};
use crate::disk::{Crash, SimDisk};
use crate::support::rng::SeededRng;

type World = Cluster<MasterSlave>;
type Member = cluster::Member<MasterSlave>;
type RunningBroker = cluster::RunningBroker<MasterSlave>;

/// The index of the configured master.
const LEADER: usize = 0;
/// The time after the last fault within which the group must converge.
const HEAL_MILLIS: i64 = 90_000;

const CONDITIONS: Conditions = Conditions {
    turn: Latency { usual_max: 1, slow_percent: 20, slow_max: 6 },
    message: Latency { usual_max: 4, slow_percent: 5, slow_max: 400 },
    job: Latency { usual_max: 10, slow_percent: 10, slow_max: 300 },
    file_write: Latency::up_to(20),
    read: Latency::up_to(5),
    frame_bytes: usize::MAX,
    lost_or_late_percent: 5,
    silent_power_loss_percent: 25,
    start_crash_percent: 10,
    truncation_crash_percent: 10,
    ..Conditions::CALM
};

/// What a seed chooses about the group.
#[derive(Debug)]
struct Scenario {
    /// Whether each member has SYNC_FLUSH.
    is_sync_flush: Vec<bool>,
    in_sync_replicas: usize,
    /// Whether the first slave is a broker of the master's container.
    shares_host: bool,
    /// `enableSlaveActingMaster`.
    uses_pre_online: bool,
    config_line: &'static str,
}

pub struct MasterSlave {
    /// The producers, and the messages that were acknowledged to them.
    load: Load,
    /// The highest log offset that each member has held with the durability that its flush mode promises.
    durable_ends: Vec<i64>,
    /// The offset that the leader's log must still reach after a restart.
    required_end: i64,
    /// The epoch numbers under which the leader has led, in order.
    epochs: Vec<i32>,
    /// The number of followers that must hold a message before its send is acknowledged.
    required_followers: usize,
    uses_pre_online: bool,
    /// Whether the leader may restart with a different disk.
    changes_disks: bool,
    group: group::Group,
    divergence: divergence::Divergence,
    corruption: corruption::Corruption,
    delayed_messages: delays::DelayedMessages,
    foreign_store: foreign_store::ForeignStore,
    disk_replacement: disk_replacement::DiskReplacement,
}

#[derive(Default)]
pub struct Incarnation {
    /// The members that the NameServer has listed most recently, and that list when the broker decided to lead.
    listed_members: Option<Members>,
    members_at_promotion: Option<Members>,
    /// Whether the broker has begun to lead, and has passed the checks for a new leader.
    has_led: bool,
    unverified_ranges: Vec<oracle::ReplicatedRange>,
    /// The offset of a requested truncation whose outcome has yet to be checked.
    truncates_to: Option<PhysicalOffset>,
    /// The number of frames and truncations that an injected bug has refused.
    refused_writes: u64,
}

impl RunningBroker {
    fn is_pre_online(&self) -> bool {
        matches!(self.machine.core.ha.online_status(), OnlineStatus::PreOnline { .. })
    }
}

/// Builds the configuration of a broker in the group `name`. The store path does not depend on the group.
fn config(name: &str, id: usize, config_lines: &str) -> mqcontainer_config::Broker {
    let delays = DELAY_LEVEL_MILLIS.map(|millis| format!("{}s", millis / 1_000)).join(" ");
    let identity = format!("brokerName = \"{name}\"\nbrokerId = {id}\nstorePathRootDir = \"/a-{id}\"");
    broker_config(id, &format!("{identity}\nmessageDelayLevel = \"{delays}\"\n{config_lines}"))
}

impl World {
    /// Creates the group that `seed` chooses, with the changes that `adjust` makes to it.
    fn from_seed(seed: u64, bug: Option<Bug>, adjust: impl FnOnce(&mut Scenario)) -> World {
        let mut rng = SeededRng::new(seed);
        let count = rng.within(2..=3);
        let needs_pre_online = |bug| matches!(bug, Bug::SkipPreOnlineComparison | Bug::AcceptFollowersEarly);
        let mut scenario = Scenario {
            is_sync_flush: (0..count).map(|_| rng.percent(60)).collect(),
            in_sync_replicas: 1 + rng.index(count).max(usize::from(rng.percent(80))),
            shares_host: rng.percent(25),
            uses_pre_online: bug.map_or(rng.percent(40), needs_pre_online),
            config_line: "",
        };
        adjust(&mut scenario);
        let Scenario { in_sync_replicas, uses_pre_online, config_line, .. } = scenario;
        let count = scenario.is_sync_flush.len();
        let mode = MasterSlave {
            load: Load::default(),
            durable_ends: vec![0; count],
            required_end: 0,
            epochs: Vec::new(),
            required_followers: in_sync_replicas - 1,
            uses_pre_online,
            changes_disks: rng.percent(50) && bug.is_none(),
            group: group::Group::new(count, SeededRng::new(rng.next())),
            divergence: divergence::Divergence::new(count, SeededRng::new(rng.next())),
            corruption: corruption::Corruption::new(SeededRng::new(rng.next())),
            delayed_messages: delays::DelayedMessages::new(SeededRng::new(rng.next())),
            foreign_store: foreign_store::ForeignStore::default(),
            disk_replacement: disk_replacement::DiskReplacement::new(count, SeededRng::new(rng.next()), bug),
        };
        let mut world = World::new(mode, CONDITIONS, &mut rng, bug);
        world.trace(|| format!("{scenario:?}"));
        let acting_master = if uses_pre_online { "enableSlaveActingMaster = true\nslaveReadEnable = true" } else { "" };
        for (id, is_sync_flush) in scenario.is_sync_flush.into_iter().enumerate() {
            let role = if id == LEADER { "SYNC_MASTER" } else { "SLAVE" };
            let flush = if is_sync_flush { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
            let lines = format!(
                "brokerRole = \"{role}\"\nflushDiskType = \"{flush}\"\ntotalReplicas = {count}\n\
                 inSyncReplicas = {in_sync_replicas}\n{acting_master}\n{config_line}"
            );
            let (host, disk) = match id == 1 && scenario.shares_host {
                true => (LEADER, world.members[LEADER].disk.clone()),
                false => (id, SimDisk::new(rng.next())),
            };
            world.add_member(config("a", id, &lines), 0, host, disk, 1_000);
            world.start_after(id, 0);
        }
        if uses_pre_online {
            world.schedule(0, World::publish_members);
        }
        world.schedule(1_000, World::poll_leader);
        world
    }

    fn schedule_initial_events(&mut self) {
        self.schedule(10, World::produce);
        self.schedule(500, World::inject_fault);
        self.schedule(1_000, World::run_operator);
    }

    fn heal_and_check(&mut self) {
        self.end_faults();
        self.advance(HEAL_MILLIS);
        self.verify(self.check_final_state());
    }
}

impl Mode for MasterSlave {
    type Member = ();
    type Incarnation = Incarnation;

    fn before_start(world: &mut World, member: usize) {
        let disk = world.members[member].disk.clone();
        if world.mode.foreign_store.is_mounted_at(member) {
            return world.delete_owner_marker(member, &disk);
        }
        if member == LEADER && !world.mode.epochs.is_empty() {
            world.inject_bug_before_start(&disk);
        }
        world.corrupt_before_start(member, &disk);
    }

    fn before_resync(world: &mut World, member: usize) {
        world.mode.durable_ends[member] = 0;
    }

    fn after_start(world: &mut World, member: usize) -> Result<(), String> {
        let (is_opened, is_unchanged) = (world.mode.foreign_store.is_mounted_at(member), true);
        store_ownership::check(member, is_opened, is_unchanged)?;
        // Without the pre-online phase, a slave knows its master from the start.
        if member != LEADER && !world.mode.uses_pre_online {
            world.follow_configured_master(member);
        }
        // A master that damage has cost the end of its log has to get it back before it leads (`check_new_leader`).
        match member == LEADER && world.reference.is_none() {
            true => acknowledged::check(world.store(member).written().0, world.mode.required_end),
            false => Ok(()),
        }
    }

    fn on_failed_start(world: &mut World, member: usize, _: &str) -> Result<(), String> {
        // The disk may fail while the store opens. Retry, as a supervisor would.
        if !world.mode.foreign_store.is_mounted_at(member) {
            world.start_after(member, 500);
        }
        Ok(())
    }

    fn on_input(world: &mut World, member: usize, input: Input) -> Option<Input> {
        let Input::Replication(event) = input else { return Some(input) };
        let outcome = world.check_link_event(member, &event);
        world.verify(outcome);
        world.inject_into_link_event(member, event)
    }

    fn before_effects(world: &mut World, member: usize, effects: &mut TurnEffects) -> Result<(), String> {
        world.inject_after_turn(member, effects);
        if effects.upstream == Some(Upstream::default()) {
            let state = &mut world.running_broker(member).state;
            state.members_at_promotion = state.listed_members.clone();
        }
        world.check_turn(member, effects)?;
        effects.escapes.drain(..).try_for_each(|(body, then)| world.escape(member, &body, then))
    }

    fn on_failure(world: &mut World, member: usize, _: &str) -> Result<(), String> {
        world.kill_broker(member, 1_000);
        Ok(())
    }

    fn on_exit(world: &mut World, member: usize, _: Crash) {
        if world.processes[member].is_up {
            world.mode.group.on_exit(member);
        }
        if member == LEADER {
            world.mode.load.on_leader_crash();
        }
    }

    fn crash_host(world: &mut World, member: usize) {
        let crash = if world.fault_rng.percent(60) { Crash::Power } else { Crash::Process };
        world.crash_host_of(member, crash);
    }

    fn describe(world: &World) -> String {
        let logs = (0..world.members.len()).map(|member| world.view(member).map(|view| view.log_range()));
        format!("the logs are {:?}", Vec::from_iter(logs))
    }
}
