//! The simulated world of a master and its slaves: the event queue and the handling of each event.
//!
//! A member is one broker of the group; the master is also called the leader, and the slaves followers. An incarnation
//! is one run of a member. In a turn, a member handles all inputs that have arrived since its previous turn. In the
//! pre-online phase, a starting broker catches up with its group before it serves requests.
//!
//! ```text
//! faults.rs            load, crashes and restarts
//! links.rs             replication tasks
//! group.rs             NameServer, calls between members, checks on a new leader
//! divergence.rs        data that followers discard, and the simulated operator
//! retention.rs         deletion of expired commit log files
//! corruption.rs        flipped bits and deleted files
//! damage.rs            damage that the replicas must repair
//! delays.rs            delayed messages
//! foreign_store.rs     starts on another broker's store
//! disk_replacement.rs  rolling disk replacement
//! older_tables.rs      members that return with older tables
//! ```

mod corruption;
mod damage;
mod delays;
mod disk_replacement;
mod divergence;
mod faults;
mod foreign_store;
mod group;
mod links;
mod older_tables;
mod regressions;
mod retention;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer::broker::OnlineStatus;
use mqcontainer::broker::basics::scan::Scan;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::messages::action::AfterEscape;
use mqcontainer::broker::messages::event::Event;
use mqcontainer::config::FlushDiskType;
use mqcontainer::env::{Disk, OpenMode};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ha::{Dialect, TransferHeader, Welcome};
use mqcontainer::protocol::ids::{Millis, Moment, Now, PhysicalOffset};
use mqcontainer::protocol::record::RecordHeader;
use mqcontainer::replication::LinkEvent;
use mqcontainer::replication::follower;
use mqcontainer::replication::progress::SessionId;
use mqcontainer::replication::sender::{self, Sender};
use mqcontainer::store::{Job, ReadMode};

use crate::brokers::bugs::Bug;
use crate::brokers::damage::Reference;
use crate::brokers::invariants::{
    acknowledged, converged, epochs, follower_admission, master_completeness, offset_continuity, prefix, replicated,
    safe_truncation,
};
use crate::brokers::load::{AcknowledgedMessage, Load};
use crate::brokers::member::{Member, RunningBroker, config};
use crate::brokers::network::{Direction, LinkId, LinkMessage, Network};
use crate::brokers::turn_effects::{FileKind, FileWrite, TurnEffects};
use crate::disk::{Crash, SimDisk, uses_zero_window};
use crate::light_queues;
use crate::support::rng::SeededRng;

/// The simulated time at which every run starts.
const START_MILLIS: i64 = 1_700_000_000_000;
/// Index of the leader in `World::members`.
const LEADER: usize = 0;
/// Maximum number of events in a run. A typical run has some tens of thousands.
const EVENTS_MAX: u64 = 500_000;
/// Length of the healing phase, which follows the last fault, in simulated milliseconds. The group must have converged
/// by its end.
const HEAL_MILLIS: i64 = 90_000;
/// Number of bytes to read from a record in order to parse its header, which has its length.
const HEADER_BYTES: usize = 128;
/// Maximum interval between a broker's turns, like the periodic tick of a real broker.
const TICK_MILLIS: i64 = 1_000;
/// Percentage of inputs that arrive while the broker is busy and wait for its next turn.
const BUSY_PERCENT: u64 = 20;

/// A scheduled event. An event addressed to an incarnation of a member is dropped if that incarnation has ended.
enum SimEvent {
    /// A member's scheduled turn is due.
    Wake {
        member: usize,
        incarnation: u64,
    },
    /// A blocking job of a member's store runs, such as an fsync.
    Job {
        member: usize,
        incarnation: u64,
        job: Box<Job>,
    },
    WriteFile {
        member: usize,
        incarnation: u64,
        write: FileWrite,
    },
    LinkMessage {
        link: LinkId,
        direction: Direction,
        message: LinkMessage,
    },
    /// A replication task passes an event to its broker.
    LinkInput {
        member: usize,
        incarnation: u64,
        incoming: LinkEvent,
    },
    /// A background scan of the broker's store runs.
    Scan {
        member: usize,
        incarnation: u64,
        scan: Arc<dyn Scan<Event>>,
    },
    /// An acting master receives the result of forwarding (escaping) a message to another master.
    Escaped {
        member: usize,
        incarnation: u64,
        then: AfterEscape,
        result: Result<(), String>,
    },
    /// A member learns the addresses of the other replicas.
    ReplicasFound {
        member: usize,
        incarnation: u64,
    },
    /// The followers query their leader's progress.
    PollLeader,
    /// The NameServer sends the group's member list to the brokers.
    PublishMembers,
    /// A request from another member arrives.
    CallRequest {
        call: u64,
        to: usize,
        command: Command,
    },
    /// The response to a call arrives, or the call fails.
    CallResult {
        call: u64,
        response: Result<Command, String>,
    },
    Start {
        member: usize,
    },
    Produce,
    Fault,
    /// The simulated operator checks the group.
    RunOperator,
    /// The network partitions end.
    Heal,
}

/// Counts of the situations that occurred in a run. Their sums show what a range of seeds has covered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    pub acknowledged: u64,
    pub power_failures: u64,
    pub process_crashes: u64,
    pub partitions: u64,
    pub truncations: u64,
    /// Steps of a wall clock.
    pub clock_steps: u64,
    pub restarts: u64,
    /// Replication connections that were opened.
    pub links: u64,
    /// Retention runs that found expired commit log files.
    pub retention_runs: u64,
    /// Masters that started to lead after the pre-online phase.
    pub promotions: u64,
    /// Replication frames that pre-online masters received from slaves.
    pub frames_fetched_by_master: u64,
    /// Frames that arrived after their master had restarted and written other data at their offset.
    pub outdated_frames: u64,
    /// Followers that were rejected by a broker that did not accept followers yet.
    pub followers_rejected: u64,
    /// Followers that had diverged and needed the operator.
    pub divergences: u64,
    /// Restarts of the leader with a different log, such as an empty disk or an old snapshot.
    pub disks_changed: u64,
    /// Bits flipped on disk.
    pub flipped_bits: u64,
    /// Deliveries of delayed messages. `escaped` counts those that went to another master.
    pub delayed: u64,
    pub escaped: u64,
    /// Brokers that were started on another broker's store.
    pub foreign_stores: u64,
    /// Followers that got a new disk.
    pub follower_disks_replaced: u64,
    /// Leaders that got a new disk, after all their followers had.
    pub leader_disks_replaced: u64,
}

impl Coverage {
    pub fn add(&mut self, other: Coverage) {
        self.acknowledged += other.acknowledged;
        self.power_failures += other.power_failures;
        self.process_crashes += other.process_crashes;
        self.partitions += other.partitions;
        self.truncations += other.truncations;
        self.clock_steps += other.clock_steps;
        self.restarts += other.restarts;
        self.links += other.links;
        self.retention_runs += other.retention_runs;
        self.promotions += other.promotions;
        self.frames_fetched_by_master += other.frames_fetched_by_master;
        self.outdated_frames += other.outdated_frames;
        self.followers_rejected += other.followers_rejected;
        self.divergences += other.divergences;
        self.disks_changed += other.disks_changed;
        self.flipped_bits += other.flipped_bits;
        self.delayed += other.delayed;
        self.escaped += other.escaped;
        self.foreign_stores += other.foreign_stores;
        self.follower_disks_replaced += other.follower_disks_replaced;
        self.leader_disks_replaced += other.leader_disks_replaced;
    }

    /// Asserts that each important situation occurred at least once. Otherwise the range of seeds proves little.
    pub fn assert_complete(&self) {
        // Truncations are not required. A master queries its slaves before it leads, so they are rare and 300 seeds may
        // have none. An injected bug shows that they do occur.
        let faults =
            [self.power_failures, self.process_crashes, self.partitions, self.retention_runs, self.clock_steps];
        let pre_online = [
            self.promotions,
            self.frames_fetched_by_master,
            self.followers_rejected,
            self.divergences,
            self.disks_changed,
            self.flipped_bits,
        ];
        let others = [self.delayed, self.escaped, self.foreign_stores, self.leader_disks_replaced, self.acknowledged];
        assert!(faults.into_iter().chain(pre_online).chain(others).all(|count| count > 0), "{self:?}");
    }
}

pub struct World {
    now: i64,
    is_tracing: bool,
    /// Pending events by time and ID. The ID keeps simultaneous events in the order in which they were scheduled.
    event_queue: BTreeMap<(i64, u64), SimEvent>,
    last_event_id: u64,
    events_handled: u64,
    fault_rng: SeededRng,
    network_rng: SeededRng,
    io_rng: SeededRng,
    producer_rng: SeededRng,
    /// The disk of each host, indexed by `Member::node`.
    disks: Vec<SimDisk>,
    /// The offset of each host's wall clock from simulated time, in milliseconds.
    clock_offsets: Vec<i64>,
    clock_rng: SeededRng,
    /// Decides which inputs arrive while a member is busy.
    turn_rng: SeededRng,
    /// Decides how far jobs and startups get before a crash interrupts them.
    interruption_rng: SeededRng,
    members: Vec<Member>,
    network: Network,
    /// The producers, and the messages that were acknowledged to them.
    load: Load,
    /// The highest log offset that each member has held with the durability that its flush mode promises.
    durable_ends: Vec<i64>,
    /// The time before which each member must not start, because the operator is working on its disk.
    down_until: Vec<i64>,
    /// The log offset that the leader's log must still reach after a restart, normally the end of the last acknowledged
    /// message.
    required_end: i64,
    /// The epoch numbers under which the leader has led, in order.
    epochs: Vec<i32>,
    /// Number of followers that must hold a message before its send is acknowledged.
    required_followers: usize,
    /// Whether the brokers go through the pre-online phase before they serve requests.
    uses_pre_online: bool,
    /// Whether the leader may restart with a different disk.
    changes_disks: bool,
    group: group::Group,
    divergence: divergence::Divergence,
    /// Whether the faults have ended.
    is_healing: bool,
    bug: Option<Bug>,
    corruption: corruption::Corruption,
    /// The original log, in the runs of `damage.rs`.
    reference: Option<Reference>,
    delayed_messages: delays::DelayedMessages,
    foreign_store: foreign_store::ForeignStore,
    disk_replacement: disk_replacement::DiskReplacement,
    pub coverage: Coverage,
}

/// How the brokers of a run start up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartupMode {
    /// The seed chooses one of the other modes.
    FromSeed,
    /// The master leads as soon as it starts.
    Immediate,
    /// The brokers go through the pre-online phase first.
    PreOnline,
}

/// Runs one seed through the fault phase and the healing phase.
pub fn run(seed: u64, startup_mode: StartupMode, bug: Option<Bug>) -> Result<Coverage, String> {
    let mut world = World::new(seed, startup_mode, bug);
    world.load.uses_light_queues = bug.is_none() && light_queues::are_used(seed);
    if bug.is_none() && uses_zero_window(seed) {
        world.disks.iter().for_each(SimDisk::allow_zero_window);
    }
    world.run_phases()?;
    Ok(world.coverage)
}

impl World {
    fn new(seed: u64, startup_mode: StartupMode, bug: Option<Bug>) -> World {
        World::with_config_line(seed, startup_mode, bug, "")
    }

    fn with_config_line(seed: u64, startup_mode: StartupMode, bug: Option<Bug>, config_line: &str) -> World {
        let mut rng = SeededRng::new(seed);
        let followers = 1 + rng.below(2);
        let in_sync_replicas = 1 + rng.below(followers + 1).max(u64::from(rng.percent(80)));
        let shares_host = rng.percent(25);
        let mut flush = || if rng.percent(60) { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let flush_types: Vec<&str> = (0..=followers).map(|_| flush()).collect();
        let node = |id: u64| if id == 1 && shares_host { 0 } else { usize::try_from(id).unwrap() };
        let [fault_rng, network_rng, io_rng, producer_rng] = [(); 4].map(|()| SeededRng::new(rng.next()));
        let disks: Vec<SimDisk> = flush_types.iter().map(|_| SimDisk::new(rng.next())).collect();
        // Draw this value after the generators above are seeded. Drawing it earlier would change their seeds, and with
        // them the runs that do not use the pre-online phase.
        let pre_online_by_seed = rng.percent(40);
        let uses_pre_online = match startup_mode {
            StartupMode::FromSeed => pre_online_by_seed && bug.is_none_or(Bug::needs_pre_online),
            startup_mode => startup_mode == StartupMode::PreOnline,
        };
        let group = format!("{config_line}\ntotalReplicas = {}\ninSyncReplicas = {in_sync_replicas}", followers + 1);
        let acting_master_lines =
            if uses_pre_online { "\nenableSlaveActingMaster = true\nslaveReadEnable = true" } else { "" };
        let member = |(id, flush): (u64, &&str)| {
            let role = if id == 0 { "SYNC_MASTER" } else { "SLAVE" };
            let config_lines =
                format!("brokerRole = \"{role}\"\nflushDiskType = \"{flush}\"\n{group}{acting_master_lines}");
            Member {
                config: config(id, &config_lines),
                node: node(id),
                running: None,
                incarnations: 0,
                next_turn_at: None,
            }
        };
        let members: Vec<Member> = (0..).zip(&flush_types).map(member).collect();
        World {
            now: START_MILLIS,
            is_tracing: crate::runner::is_replay(),
            event_queue: BTreeMap::new(),
            last_event_id: 0,
            events_handled: 0,
            fault_rng,
            network_rng,
            io_rng,
            producer_rng,
            clock_offsets: vec![0; disks.len()],
            disks,
            durable_ends: vec![0; members.len()],
            down_until: vec![0; members.len()],
            group: group::Group::new(members.len(), SeededRng::new(rng.next())),
            clock_rng: SeededRng::new(rng.next()),
            divergence: divergence::Divergence::new(members.len(), SeededRng::new(rng.next())),
            corruption: corruption::Corruption::new(SeededRng::new(rng.next())),
            delayed_messages: delays::DelayedMessages::new(members.len(), SeededRng::new(rng.next())),
            foreign_store: foreign_store::ForeignStore::new(),
            disk_replacement: disk_replacement::DiskReplacement::new(members.len(), SeededRng::new(rng.next()), bug),
            turn_rng: SeededRng::new(rng.next()),
            members,
            network: Network::default(),
            load: Load::default(),
            required_end: 0,
            epochs: Vec::new(),
            required_followers: usize::try_from(in_sync_replicas - 1).unwrap(),
            uses_pre_online,
            changes_disks: bug.is_none_or(|bug| bug == Bug::SkipQuarantine) && rng.percent(50),
            interruption_rng: SeededRng::new(rng.next()),
            is_healing: false,
            reference: None,
            bug,
            coverage: Coverage::default(),
        }
    }

    fn schedule_initial_events(&mut self) {
        for member in 0..self.members.len() {
            self.schedule(0, SimEvent::Start { member });
        }
        if self.uses_pre_online {
            self.schedule(0, SimEvent::PublishMembers);
        }
        self.schedule(10, SimEvent::Produce);
        self.schedule(500, SimEvent::Fault);
        self.schedule(1_000, SimEvent::RunOperator);
        self.schedule(1_000, SimEvent::PollLeader);
    }

    fn run_phases(&mut self) -> Result<(), String> {
        self.schedule_initial_events();
        let until = self.now + 3_000 + i64::try_from(self.fault_rng.below(12_000)).unwrap();
        self.run_until(until)?;
        self.heal_and_check()
    }

    fn heal_and_check(&mut self) -> Result<(), String> {
        self.is_healing = true;
        self.schedule(0, SimEvent::Heal);
        self.run_until(self.now + HEAL_MILLIS)?;
        self.check_final_state()
    }

    fn schedule(&mut self, after: i64, event: SimEvent) {
        self.last_event_id += 1;
        self.event_queue.insert((self.now + after.max(0), self.last_event_id), event);
    }

    fn run_until(&mut self, until: i64) -> Result<(), String> {
        while let Some(((at, _), event)) = self.event_queue.pop_first() {
            if at > until {
                self.last_event_id += 1;
                self.event_queue.insert((at, self.last_event_id), event);
                break;
            }
            self.now = self.now.max(at);
            self.events_handled += 1;
            if self.events_handled > EVENTS_MAX {
                return Err(format!("the run did not end within {EVENTS_MAX} events: probably a livelock"));
            }
            self.disks.iter().for_each(|disk| disk.set_now(self.now));
            self.handle_event(event)?;
        }
        self.now = until;
        Ok(())
    }

    fn handle_event(&mut self, event: SimEvent) -> Result<(), String> {
        match event {
            SimEvent::Wake { member, incarnation } => {
                if self.members[member].next_turn_at != Some(self.now)
                    || !self.is_current_incarnation(member, incarnation)
                {
                    return Ok(());
                }
                self.members[member].next_turn_at = None;
                self.turn(member)
            }
            SimEvent::Job { member, incarnation, job } => {
                let disk = self.disks[self.members[member].node].clone();
                if !self.is_current_incarnation(member, incarnation) {
                    return Ok(());
                }
                // Half of the time, simulate one device-wide sync shared by several brokers instead of the job's own
                // fsync.
                let is_shared_sync = job.log_sync_device().is_some() && self.now % 2 == 0;
                let is_durable = is_shared_sync && disk.volume(Path::new("")).and_then(|volume| volume.sync()).is_ok();
                let job_result = if is_durable { job.complete_as_synced() } else { job.run(&disk) };
                self.deliver_input(member, incarnation, Input::Job(job_result))
            }
            SimEvent::WriteFile { member, incarnation, write } => self.write_file(member, incarnation, write),
            SimEvent::LinkMessage { link, direction, message } => self.on_link_message(link, direction, message),
            SimEvent::LinkInput { member, incarnation, incoming } => {
                self.deliver_input(member, incarnation, Input::Replication(incoming))
            }
            SimEvent::Scan { member, incarnation, scan } => self.scan(member, incarnation, scan),
            SimEvent::Escaped { member, incarnation, then, result } => {
                self.deliver_input(member, incarnation, Input::Event(Event::Escaped { then, result }))
            }
            SimEvent::ReplicasFound { member, incarnation } => self.on_replicas_found(member, incarnation),
            SimEvent::PollLeader => {
                self.poll_leader();
                Ok(())
            }
            SimEvent::PublishMembers => self.publish_members(),
            SimEvent::CallRequest { call, to, command } => self.on_call_request(call, to, command),
            SimEvent::CallResult { call, response } => self.on_call_result(call, response),
            SimEvent::Start { member } => self.start(member),
            SimEvent::Produce => self.produce(),
            SimEvent::Fault => self.inject_fault(),
            SimEvent::RunOperator => self.run_operator(),
            SimEvent::Heal => {
                self.heal();
                Ok(())
            }
        }
    }

    /// Prints a line of the run's trace if tracing is on, which it is when `SIM_SEED` is set.
    fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_tracing {
            println!("{:>9} {}", self.now - START_MILLIS, line());
        }
    }

    /// Returns the current time by the clocks of the member's host.
    fn clocks(&self, member: usize) -> Now {
        let clock_offset = self.clock_offsets[self.members[member].node];
        Now { wall: Millis(self.now + clock_offset), steady: self.steady() }
    }

    fn steady(&self) -> Moment {
        Moment(self.now)
    }

    fn is_current_incarnation(&self, member: usize, incarnation: u64) -> bool {
        self.members[member].running.as_ref().is_some_and(|running| running.incarnation == incarnation)
    }

    /// Returns this incarnation of the member, if it is still running.
    fn running_broker(&mut self, member: usize, incarnation: u64) -> Option<&mut RunningBroker> {
        self.members[member].running.as_mut().filter(|running| running.incarnation == incarnation)
    }

    /// Passes an input to a member, which handles it immediately or, if busy, in its next turn.
    fn deliver_input(&mut self, member: usize, incarnation: u64, input: Input) -> Result<(), String> {
        let Some(running) = self.running_broker(member, incarnation) else { return Ok(()) };
        running.push_input(input);
        self.turn_unless_busy(member)
    }

    /// Runs a turn of the member now or, if it is randomly chosen to be busy, a few milliseconds later.
    fn turn_unless_busy(&mut self, member: usize) -> Result<(), String> {
        if self.turn_rng.percent(BUSY_PERCENT) {
            let pause = 1 + i64::try_from(self.turn_rng.below(5)).unwrap();
            self.wake(member, self.now + pause);
            return Ok(());
        }
        self.turn(member)
    }

    /// Runs one turn of the member and handles its effects.
    fn turn(&mut self, member: usize) -> Result<(), String> {
        let now = self.clocks(member);
        let Some(running) = &mut self.members[member].running else { return Ok(()) };
        let effects = running.turn(now);
        self.after_turn(member, effects)
    }

    /// Ensures that the member has a turn at or before `at`.
    fn wake(&mut self, member: usize, at: i64) {
        let Member { running: Some(running), next_turn_at, .. } = &mut self.members[member] else { return };
        let incarnation = running.incarnation;
        if next_turn_at.is_none_or(|next_turn_at| next_turn_at > at) {
            *next_turn_at = Some(at);
            self.schedule(at - self.now, SimEvent::Wake { member, incarnation });
        }
    }

    /// Checks the invariants after a turn, applies the turn's effects, steps the member's links and schedules its next
    /// turn.
    fn after_turn(&mut self, member: usize, effects: TurnEffects) -> Result<(), String> {
        let Member { config, running: Some(running), .. } = &mut self.members[member] else { return Ok(()) };
        if let Some(upstream) = &effects.new_upstream {
            running.on_set_upstream(upstream, config);
        }
        let (incarnation, failure) = (running.incarnation, running.machine.take_failure());
        let durable_end = running.machine.log_state().acknowledgeable_end.0;
        self.durable_ends[member] = self.durable_ends[member].max(durable_end);
        self.check_new_leader(member)?;
        self.check_quarantine(member)?;
        self.check_readiness(member)?;
        self.verify_replicated_ranges(member)?;
        for range in &effects.appended {
            self.scan_for_deliveries(member, *range)?;
        }
        self.apply_effects(member, incarnation, effects)?;
        if failure.is_some() {
            self.kill_broker(member);
            let pause = i64::try_from(self.fault_rng.below(1_000)).unwrap();
            self.schedule(pause, SimEvent::Start { member });
            return Ok(());
        }
        let next_link_step_at = self.step_links(member)?;
        let Some(running) = &self.members[member].running else { return Ok(()) };
        let deadline =
            running.machine.next_deadline().0.min(next_link_step_at).min(self.now + TICK_MILLIS).max(self.now + 1);
        self.wake(member, deadline);
        Ok(())
    }

    fn scan(&mut self, member: usize, incarnation: u64, scan: Arc<dyn Scan<Event>>) -> Result<(), String> {
        let Some(running) = self.members[member].running.as_ref().filter(|running| running.incarnation == incarnation)
        else {
            return Ok(());
        };
        let event = scan.run(&running.machine.store.view());
        // To imitate a broker that trusts only its wall clock, the injected bug withholds the result until the first
        // delayed message is due by that clock.
        if self.bug == Some(Bug::TrustWallClock)
            && let Event::DelayQueueRead { entries: Ok(entries), .. } = &event
            && entries.first().is_some_and(|entry| entry.due > self.clocks(member).wall)
        {
            self.schedule(1_000, SimEvent::Scan { member, incarnation, scan });
            return Ok(());
        }
        self.deliver_input(member, incarnation, Input::Event(event))
    }

    /// Schedules a turn's jobs, reads and file writes with random I/O latencies, and sends its requests and responses.
    fn apply_effects(&mut self, member: usize, incarnation: u64, effects: TurnEffects) -> Result<(), String> {
        for escaped in effects.escapes {
            self.escape(member, incarnation, escaped)?;
        }
        for scan in effects.scans {
            let latency = i64::try_from(self.io_rng.below(5)).unwrap();
            self.schedule(latency, SimEvent::Scan { member, incarnation, scan });
        }
        for job in effects.jobs {
            let delay = if self.io_rng.percent(10) { self.io_rng.below(300) } else { self.io_rng.below(10) };
            let job = Box::new(job);
            self.schedule(i64::try_from(delay).unwrap(), SimEvent::Job { member, incarnation, job });
        }
        for write in effects.files {
            let delay = i64::try_from(self.io_rng.below(20)).unwrap();
            self.schedule(delay, SimEvent::WriteFile { member, incarnation, write });
        }
        if effects.finds_replicas {
            self.schedule(1, SimEvent::ReplicasFound { member, incarnation });
        }
        for call in effects.calls {
            self.call(member, incarnation, call);
        }
        for (to, response) in effects.replies {
            let pending_call =
                self.members[member].running.as_mut().and_then(|running| running.pending_calls.remove(&to));
            if let Some(call) = pending_call {
                self.respond_to_call(member, call, response);
                continue;
            }
            self.on_send_response(to.0, &response)?;
            if self.bug == Some(Bug::RespondTwice) && self.network_rng.percent(2) {
                self.on_send_response(to.0, &response)?;
            }
        }
        Ok(())
    }

    /// Reads a member's log as it will be once the damage of `damage.rs` is repaired.
    fn read_log(&self, running: &RunningBroker, at: PhysicalOffset, len: usize) -> Option<Bytes> {
        let bytes = running.machine.store.view().read_log_bytes(at, len, ReadMode::Blocking).ok().flatten()?;
        Some(Reference::undo_damage(self.reference.as_ref(), at, bytes))
    }

    fn on_send_response(&mut self, request: u64, response: &Command) -> Result<(), String> {
        let Some(message) = self.load.on_response(self.now, request, response)? else { return Ok(()) };
        let Some(running) = &self.members[LEADER].running else { return Ok(()) };
        // Read the commit log directly, because the message may not be dispatched to its consume queue yet.
        let record = self.read_log(running, PhysicalOffset(message.physical_offset), HEADER_BYTES);
        let header = record.and_then(|record| RecordHeader::parse(&record).ok());
        let header = header.ok_or(format!("no record at {}", message.physical_offset))?;
        let end = message.physical_offset + i64::try_from(header.total_size).unwrap();
        if self.members[LEADER].config.store.flush.disk == FlushDiskType::Sync {
            acknowledged::check(running.machine.store.flushed().0, end)?;
        }
        replicated::check(end, self.required_followers, &self.durable_ends[1..])?;
        self.required_end = self.required_end.max(end);
        self.coverage.acknowledged += 1;
        Ok(())
    }

    fn write_file(&mut self, member: usize, incarnation: u64, write: FileWrite) -> Result<(), String> {
        if !self.is_current_incarnation(member, incarnation) {
            return Ok(());
        }
        let Member { config, node, .. } = &self.members[member];
        let (store, disk) = (&config.store, &self.disks[*node]);
        let path = match write.kind {
            FileKind::Table(file) => store.config_dir().join(file.file_name()),
            FileKind::Epochs => store.epoch_file(),
            FileKind::Slaves => store.slaves_file(),
        };
        let before = write.before.map_or(Ok(()), |before| before(disk)).map_err(|error| error.to_string());
        let replace = || disk.replace(&path, &write.content, Some(&path.with_added_extension("bak")));
        let result = before.and_then(|()| replace().map_err(|error| error.to_string()));
        let event = match write.kind {
            FileKind::Table(file) => Event::MetadataFileSaved { file, result },
            FileKind::Epochs => Event::EpochsSaved { result },
            FileKind::Slaves => Event::SlaveListSaved { result },
        };
        self.deliver_input(member, incarnation, Input::Event(event))
    }

    fn check_final_state(&self) -> Result<(), String> {
        self.load.pending.check_none_pending()?;
        let ends: Option<Vec<i64>> = self
            .members
            .iter()
            .map(|member| member.running.as_ref().map(|running| running.machine.store.written().0))
            .collect();
        let ends = ends.ok_or("a broker is not running")?;
        converged::check(ends[LEADER], &ends[1..])?;
        let pre_online = |member: &&Member| {
            member.running.as_ref().is_some_and(|running| {
                matches!(running.machine.core.ha.online_status(), OnlineStatus::PreOnline { .. })
            })
        };
        converged::check_none_pre_online(self.members.iter().filter(pre_online).count())?;
        for member in 1..self.members.len() {
            let segment = i64::try_from(self.members[LEADER].config.store.commit_log_file_bytes).unwrap();
            for base in (0..ends[LEADER]).step_by(usize::try_from(segment).unwrap()) {
                let end = (base + segment).min(ends[LEADER]);
                self.compare_logs(LEADER, member, PhysicalOffset(base), PhysicalOffset(end))?;
            }
        }
        self.check_delayed()?;
        self.check_queue_offsets()?;
        if self.load.uses_light_queues && !self.corruption.has_occurred() {
            let running = self.members.iter().flat_map(|member| &member.running);
            light_queues::check_replicas(running.map(|running| running.machine.store.view()))?;
        }
        let Some(leader) = &self.members[LEADER].running else { return Ok(()) };
        let log_start = self.log_start(LEADER);
        let must_exist = |message: &&AcknowledgedMessage| {
            message.physical_offset >= log_start && !self.corruption.is_corrupt_at(message.physical_offset)
        };
        for message in self.load.acknowledged.iter().filter(must_exist) {
            let record =
                leader.machine.store.view().record_at(PhysicalOffset(message.physical_offset), ReadMode::Blocking);
            let record = record.ok().flatten().ok_or(format!("the message at {} is gone", message.physical_offset))?;
            if !record.windows(message.body.len()).any(|window| window == message.body) {
                return Err(format!("the message at {} has a different body", message.physical_offset));
            }
        }
        Ok(())
    }

    /// Checks that every member has the correct max offsets, so that any future leader continues each queue where it
    /// left off.
    fn check_queue_offsets(&self) -> Result<(), String> {
        let ends = |member: usize| {
            let running = self.members[member].running.as_ref();
            let ends = running.map(|running| running.machine.store.view().queue_ends().ends).unwrap_or_default();
            crate::brokers::load::without_corrupt_queues(ends)
        };
        let leader = ends(LEADER);
        for (queue, newest) in self.load.offsets.highest_offsets() {
            let (topic, queue) = crate::brokers::load::topic_and_queue(queue);
            let next = leader.get(topic).and_then(|queues| queues.get(&queue)).copied().unwrap_or(0);
            offset_continuity::check_next(queue, next, newest)?;
        }
        let leader = self.corruption.comparable_ends(leader);
        let ends = |member| self.corruption.comparable_ends(ends(member));
        (1..self.members.len()).try_for_each(|member| offset_continuity::check_follower(member, &leader, &ends(member)))
    }
}
