//! Simulation of a DLedger group. It runs the production code of the brokers' state machines, stores, replication and
//! Raft. A member is one broker of the group, and an incarnation is one run of its process. In a turn, a member handles
//! all inputs that have arrived since its previous turn.
//!
//! ```text
//! seed -> scenario.rs (members, flush mode, kinds and frequency of faults)
//!   member.rs, turn.rs, effects.rs      a member, one turn of its state machine, and the effects of that turn
//!   raft_messages.rs                    Raft messages are lost, duplicated or delayed
//!   links.rs                            replication links are slow, and stay open after their term has ended
//!   faults.rs                           crashes with or without page cache loss, suspensions, partitions,
//!                                       failing and full disks, wrong clocks
//!   data_loss.rs, corruption.rs         power failures, flipped bits, deleted files
//!   damage.rs                           damage that the members must repair
//!   copies.rs                           a member is restored from a copy, or started twice
//!   reachability.rs                     a member's address accepts no connections
//!   retention.rs, archive.rs            commit log files expire, with or without an archive
//!   operators.rs, disk_replacement.rs   membership changes, leader transfers, disk replacement, a wrong store path
//!   clients.rs, delayed.rs, metadata.rs producers, consumers, topic and group changes
//!   bugs.rs, bug_injection.rs           injected bugs
//! then all faults heal, and the logs of all members must converge
//! ```
//!
//! These invariants (see `invariants/`) are checked after every turn:
//!
//! - Each term has one leader, in one incarnation.
//! - Votes and terms are saved to disk before they are sent, and never regress.
//! - Committed data is identical on all members, never changes, and is on disk on a majority of the voters.
//! - Uncommitted data is not visible to consumers.
//! - Only one member at a time accepts writes.
//! - A member fails only because of an error of its own disk.
//! - Delayed messages are delivered on time.
//!
//! `SIM_SEED=n cargo test --test simulation dledger_seeds` repeats seed `n`. `SIM_SEEDS=n` runs `n` seeds, starting at
//! `SIM_FROM`.

mod archive;
mod bug_injection;
mod bugs;
mod clients;
mod copies;
mod corruption;
mod coverage;
mod damage;
mod data_loss;
mod delayed;
mod disk_replacement;
mod effects;
mod faults;
mod links;
mod lite;
mod long_outage;
mod member;
mod metadata;
mod moves;
mod older_tables;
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
mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqcontainer::broker::basics::scan::Scan;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::features::pull::long_poll::Pull;
use mqcontainer::config::Broker;
use mqcontainer::env::Disk as _;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::{Millis, Moment, Now, PhysicalOffset};
use mqcontainer::protocol::raft::Content;
use mqcontainer::raft::HardState;
use mqcontainer::store::{Job, QueueRange};

use crate::brokers::archive::GroupArchive;
use crate::brokers::damage::{CONFIG_LINE, Reference};
use crate::brokers::invariants::durable_hard_state;
use crate::brokers::invariants::log_agreement::CommittedLog;
use crate::brokers::invariants::single_leader::LeadersByTerm;
use crate::brokers::invariants::single_vote::Votes;
use crate::brokers::invariants::visibility::VisibleEnds;
use crate::disk::{Crash, SimDisk, uses_zero_window};
use crate::light_queues;
use crate::support::rng::SeededRng;
use bugs::Bug;
use clients::{Clients, QUEUES, RequestKind};
use corruption::Corruption;
use coverage::Coverage;
use delayed::DelayedMessages;
use disk_replacement::DiskReplacement;
use links::{Link, LinkMessage};
use member::RunningBroker;
use metadata::MetadataState;
use mqcontainer::broker::messages::event::Event;
use scenario::Scenario;
use turn::FileWrite;

/// Arbitrary wall clock time at which every run starts.
const START_MILLIS: i64 = 1_700_000_000_000;
/// Duration of the fault phase.
const FAULTS_MILLIS: i64 = 10_000;
/// Time for which the load continues after the fault phase.
const LOAD_MILLIS: i64 = 2_000;
/// Time after the fault phase within which the group must recover.
const HEAL_MILLIS: i64 = 25_000;

/// A scheduled event. An event for one incarnation of a member is dropped if that incarnation has ended.
enum SimEvent {
    /// A member processes the inputs that arrived since its previous turn.
    Turn {
        member: usize,
        incarnation: u64,
    },
    /// A member's link tasks check their timers.
    PollLinks {
        member: usize,
        incarnation: u64,
    },
    /// A blocking job of a member's store runs, such as an fsync.
    Job {
        member: usize,
        incarnation: u64,
        job: Job,
    },
    WriteFile {
        member: usize,
        incarnation: u64,
        write: FileWrite,
    },
    FileWritten {
        member: usize,
        incarnation: u64,
        input: Input,
    },
    /// An input arrives at a member and is queued for its next turn.
    Input {
        member: usize,
        incarnation: u64,
        input: Input,
    },
    RaftMessage {
        from: usize,
        to: usize,
        content: Content,
    },
    /// `member` learns that the process of the member `exited` has ended.
    ProcessExited {
        member: usize,
        exited: usize,
        exited_incarnation: u64,
    },
    LinkMessage {
        link: u64,
        to_leader: bool,
        link_message: LinkMessage,
    },
    Pull {
        member: usize,
        incarnation: u64,
        pull: Box<Pull>,
    },
    /// A broker reads its store on behalf of one of its internal tasks.
    Scan {
        member: usize,
        incarnation: u64,
        scan: Arc<dyn Scan<Event>>,
    },
    /// A request from one member arrives at another.
    MemberCall {
        to: usize,
        command: Command,
        kind: RequestKind,
    },
    Start {
        member: usize,
    },
    Kill {
        member: usize,
    },
    RepairDisk {
        member: usize,
    },
    Send {
        producer: usize,
    },
    SendDelayed,
    SendTimer,
    /// The lite topic clients take a step. `Pop` and `AdministerPops` do the same for the POP consumers and the POP
    /// admin client.
    Lite,
    Pop,
    AdministerPops,
    Consume {
        consumer: usize,
    },
    CreateTopic,
    PrepareTransaction,
    EndTransaction(transactions::HalfMessageRef),
    ChangeMetadata,
    QueryMetadata,
    SyncMetadata,
    /// An operator changes the membership or transfers leadership.
    Reconfigure,
    ReplaceDisk,
    /// The members' archives learn which members run and which one leads.
    UpdateArchive,
    /// An operator tries to put a copy in the place of a member's store.
    Restore(Box<copies::StoreCopy>),
    Fault,
    /// All faults end.
    Heal,
}

/// The host of one member: the state that outlives the member's process.
struct Node {
    config: Arc<Broker>,
    disk: SimDisk,
    running: Option<RunningBroker>,
    /// Number of times that the member has been started.
    incarnations: u64,
    /// Rate by which the monotonic clock runs fast (or slow, if negative), in parts per thousand.
    drift: i64,
    /// History of wall clock offsets as `(start time, offset)`, oldest first.
    clock_offsets: Vec<(i64, i64)>,
    /// Time of the next scheduled turn. `next_link_poll_at` is the time of the next poll of the link tasks.
    next_turn_at: Option<i64>,
    next_link_poll_at: Option<i64>,
    /// Earliest time at which the member may be restarted.
    down_until: i64,
    /// Time until which the process is suspended and its events are deferred.
    suspended_until: i64,
    /// Commit offset last observed in this incarnation. `visible_ends` holds the observed end offsets of its queues.
    committed: PhysicalOffset,
    visible_ends: VisibleEnds,
    /// Offset ranges of the queues at the previous check.
    ranges: [QueueRange; QUEUES],
    /// End of the log that counts as durable in this flush mode. For a crashed member, this is the value at the crash.
    durable_end: PhysicalOffset,
    /// Raft hard state (term, vote and membership) on disk. `is_saving` is set while a newer state is being written.
    saved_state: HardState,
    is_saving: bool,
    /// Number of disk errors before the current incarnation started.
    errors_before: u64,
    /// Offset that the member had acknowledged before it lost data. Its leader may rely on this offset until the new
    /// incarnation contacts it.
    acknowledged_before_loss: PhysicalOffset,
    /// The member's count of starts, as the group knew it when the member was last restored from a copy.
    starts_before_restore: Option<u64>,
}

struct World {
    /// Whether some of the producers' messages list light message queues.
    uses_light_queues: bool,
    /// Simulated time in milliseconds.
    now: i64,
    /// Pending events by time and ID. The ID keeps simultaneous events in the order in which they were scheduled.
    event_queue: BTreeMap<(i64, u64), SimEvent>,
    /// The last ID given to an event or a replication link.
    last_id: u64,
    nodes: Vec<Node>,
    links: BTreeMap<u64, Link>,
    /// One-way partitions as `(from, to)`. `raft_blocked` holds the directions in which only Raft messages are dropped.
    partitioned: BTreeSet<(usize, usize)>,
    raft_blocked: BTreeSet<(usize, usize)>,
    /// The directions `(from, to)` in which no new connection can be opened.
    undialable: BTreeSet<(usize, usize)>,
    /// When a probe last succeeded, by `(from, to)`.
    last_probe_success: BTreeMap<(usize, usize), i64>,
    /// Additional latency of replication links, by `(from, to)`.
    extra_latency: BTreeMap<(usize, usize), i64>,
    /// Chooses the scheduled faults and restarts. It is separate, so that an extra message or job does not shift them.
    fault_rng: SeededRng,
    /// Chooses the delays and failures of single messages, turns and disk jobs.
    io_rng: SeededRng,
    /// Chooses what the clients do.
    load_rng: SeededRng,
    /// Separate random number generator for the faults that lose acknowledged data.
    loss_rng: SeededRng,
    scenario: Scenario,
    clients: Clients,
    delayed_messages: DelayedMessages,
    lite: Option<crate::brokers::lite::clients::Clients>,
    timers: timers::Timers,
    pops: Option<crate::brokers::pops::consumers::Consumers>,
    pop_admin: Option<crate::brokers::pops::admin::AdminClient>,
    archive: Option<GroupArchive>,
    metadata: MetadataState,
    corruption: Corruption,
    /// The original log, in the runs of `damage.rs`.
    reference: Option<Reference>,
    disk_replacement: DiskReplacement,
    leaders: LeadersByTerm,
    transactions: transactions::Transactions,
    votes: Votes,
    /// Reference copy of everything that any member has committed.
    committed_log: CommittedLog,
    coverage: Coverage,
    is_fault_phase: bool,
    /// The defect that this run injects on purpose, to prove that the checks detect it.
    bug: Option<Bug>,
    is_tracing: bool,
}

fn new_world(seed: u64, bug: Option<Bug>) -> World {
    let mut rng = SeededRng::new(seed);
    let scenario = Scenario::new(&mut rng);
    let nodes = (0..scenario.machines).map(|member| Node::new(member, &scenario, &mut rng)).collect();
    World {
        now: 0,
        event_queue: BTreeMap::new(),
        last_id: 0,
        uses_light_queues: false,
        nodes,
        links: BTreeMap::new(),
        partitioned: BTreeSet::new(),
        raft_blocked: BTreeSet::new(),
        undialable: BTreeSet::new(),
        last_probe_success: BTreeMap::new(),
        extra_latency: BTreeMap::new(),
        fault_rng: SeededRng::new(rng.next()),
        io_rng: SeededRng::new(rng.next()),
        load_rng: SeededRng::new(rng.next()),
        loss_rng: SeededRng::new(seed ^ 0x10_55E5),
        scenario,
        clients: Clients::new(),
        delayed_messages: DelayedMessages::default(),
        lite: None,
        timers: timers::Timers::default(),
        pops: None,
        pop_admin: None,
        archive: None,
        reference: None,
        corruption: Corruption::default(),
        disk_replacement: DiskReplacement::default(),
        metadata: MetadataState::default(),
        leaders: LeadersByTerm::default(),
        transactions: transactions::Transactions::default(),
        votes: Votes::default(),
        committed_log: CommittedLog::default(),
        coverage: Coverage::default(),
        is_fault_phase: true,
        bug,
        is_tracing: crate::runner::is_replay(),
    }
}

fn run(seed: u64, bug: Option<Bug>, added_faults: &[scenario::Fault]) -> Result<Coverage, String> {
    let mut world = World { uses_light_queues: bug.is_none() && light_queues::are_used(seed), ..new_world(seed, bug) };
    if bug.is_none() && uses_zero_window(seed) {
        world.nodes.iter().for_each(|node| node.disk.allow_zero_window());
    }
    world.scenario.faults.extend(added_faults);
    run_world(&mut world)
}

fn run_world(world: &mut World) -> Result<Coverage, String> {
    world.trace(|| format!("{:?}", world.scenario));
    world.schedule_initial_events();
    while let Some(((at, _), event)) = world.event_queue.pop_first() {
        // A disk replacement counts as a fault, and replacing five disks in turn lasts well beyond the fault phase.
        if at > FAULTS_MILLIS.max(world.disk_replacement.last_at) + HEAL_MILLIS {
            break;
        }
        world.now = at;
        world.handle_event(event).map_err(|violation| format!("at {at}: {violation}"))?;
        world.check_overdue()?;
        if world.is_load_finished() && world.are_workloads_done() && world.is_converged() && world.is_dispatched() {
            world.check_log()?;
            world.check_corrupt_message_survives()?;
            world.check_metadata()?;
            world.check_light_queues()?;
            world.coverage.record_times("bytes committed", world.committed_log.bytes.len() as u64);
            return Ok(std::mem::take(&mut world.coverage));
        }
    }
    Err(format!("the logs did not converge: {}", world.describe_members()))
}

impl Node {
    /// Creates an initial voter, or a spare that is configured as a learner and receives the membership when it is
    /// added.
    fn new(member: usize, scenario: &Scenario, rng: &mut SeededRng) -> Node {
        let is_spare = member >= scenario.voters;
        let count = if is_spare { scenario.machines } else { scenario.voters };
        let learner_line = if is_spare { format!("raft.learners = [\"n{member}\"]") } else { String::new() };
        let flush = if scenario.is_sync_flush { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let checksum_line = if scenario.has_record_checksums { CONFIG_LINE } else { "" };
        let config_lines = format!(
            "flushDiskType = \"{flush}\"\nslaveReadEnable = {}\n{learner_line}\n{checksum_line}",
            scenario.slave_read
        );
        Node {
            config: member::config(member, &member::peers(0..count), &config_lines),
            disk: SimDisk::new(rng.next()),
            running: None,
            incarnations: 0,
            drift: i64::try_from(rng.below(80)).unwrap() - 40,
            clock_offsets: vec![(0, 0)],
            next_turn_at: None,
            next_link_poll_at: None,
            down_until: 0,
            suspended_until: 0,
            committed: PhysicalOffset(0),
            visible_ends: VisibleEnds::default(),
            ranges: [QueueRange::default(); QUEUES],
            durable_end: PhysicalOffset(0),
            saved_state: HardState::default(),
            is_saving: false,
            errors_before: 0,
            acknowledged_before_loss: PhysicalOffset(0),
            starts_before_restore: None,
        }
    }

    /// Returns the number of milliseconds by which the node's wall clock is ahead.
    fn clock_offset(&self) -> i64 {
        self.clock_offsets.last().map_or(0, |(_, offset)| *offset)
    }

    /// Returns every wall clock offset that has been in effect since the time `since`.
    fn clock_offsets_since(&self, since: i64) -> impl Iterator<Item = i64> {
        let first_in_effect = self.clock_offsets.iter().rposition(|(from, _)| *from <= since).unwrap_or(0);
        self.clock_offsets[first_in_effect..].iter().map(|(_, offset)| *offset)
    }

    fn state_file(&self) -> std::path::PathBuf {
        self.config.store.root.join("raftState")
    }

    /// Reads the Raft hard state from disk, as a restart would.
    fn read_hard_state(&self) -> Result<Option<HardState>, String> {
        let Some(content) = self.disk.content(&self.state_file()) else { return Ok(None) };
        HardState::from_file(&String::from_utf8_lossy(&content)).map(Some).map_err(|error| error.to_string())
    }
}

impl World {
    fn schedule_initial_events(&mut self) {
        for member in 0..self.nodes.len() {
            self.boot(member);
            self.schedule(0, SimEvent::Start { member });
        }
        self.start_load();
        self.start_metadata_load();
        self.schedule(500, SimEvent::SendDelayed);
        self.schedule(1_200, SimEvent::Fault);
        self.schedule(2_000, SimEvent::Reconfigure);
        self.schedule(2_000, SimEvent::ReplaceDisk);
        self.schedule(FAULTS_MILLIS, SimEvent::Heal);
    }

    fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_tracing {
            println!("{:>6} {}", self.now, line());
        }
    }

    /// Returns the true wall clock time, without any member's clock offset.
    fn wall(&self) -> Millis {
        Millis(START_MILLIS + self.now)
    }

    /// Returns the readings of a member's wall clock and monotonic clock.
    fn clocks(&self, member: usize) -> Now {
        let wall = self.wall().plus(self.nodes[member].clock_offset());
        let steady = if self.bug == Some(Bug::TrustWallClock) { Moment(wall.0) } else { self.steady(member) };
        Now { wall, steady }
    }

    /// Returns the reading of a member's monotonic clock, including its drift.
    fn steady(&self, member: usize) -> Moment {
        Moment(self.now + self.now * self.nodes[member].drift / 1_000)
    }

    fn schedule(&mut self, after: i64, event: SimEvent) {
        self.last_id += 1;
        self.event_queue.insert((self.now + after.max(0), self.last_id), event);
    }

    fn is_current_incarnation(&self, member: usize, incarnation: u64) -> bool {
        self.nodes[member].running.as_ref().is_some_and(|running| running.incarnation == incarnation)
    }

    /// Returns whether the period in which clients generate load is over.
    fn is_load_finished(&self) -> bool {
        self.now > FAULTS_MILLIS + LOAD_MILLIS
    }

    /// Returns whether the member would accept a write now.
    fn may_write(&self, member: usize) -> bool {
        let is_active = self.nodes[member].suspended_until <= self.now;
        self.nodes[member].running.as_ref().filter(|running| is_active && running.is_leader()).is_some_and(|running| {
            running
                .machine
                .core
                .ha
                .dledger_member()
                .is_some_and(|group| group.raft().may_accept_writes(self.clocks(member).steady))
        })
    }

    /// Returns whether the delayed message, lite topic, timer, POP and transaction workloads have finished, no disk
    /// replacement is in progress, no archive is impaired, and no leader has a corrupt log.
    fn are_workloads_done(&self) -> bool {
        self.delayed_messages.are_all_acknowledged_delivered()
            && self.lite.as_ref().is_none_or(crate::brokers::lite::clients::Clients::is_done)
            && self.timers.is_done()
            && self.pops.as_ref().is_none_or(|consumers| consumers.check_done().is_ok())
            && self.pop_admin.as_ref().is_none_or(|client| client.check_done().is_ok())
            && self.transactions.are_done()
            && self.are_archives_healthy()
            && !self.is_replacing_disks()
            && !self.has_corrupt_leader()
    }

    fn scan(&mut self, member: usize, scan: &dyn Scan<Event>) {
        let Some(running) = &self.nodes[member].running else { return };
        let event = scan.run(&running.machine.store.view());
        self.push_input(member, Input::Event(event));
    }

    /// Returns the member whose process handles the event, so that the event can be deferred while that process is
    /// suspended. Returns `None` for events that are never deferred, such as a kill.
    fn target_member(&self, event: &SimEvent) -> Option<usize> {
        match event {
            SimEvent::Turn { member, .. }
            | SimEvent::PollLinks { member, .. }
            | SimEvent::Job { member, .. }
            | SimEvent::WriteFile { member, .. }
            | SimEvent::FileWritten { member, .. }
            | SimEvent::Input { member, .. }
            | SimEvent::ProcessExited { member, .. }
            | SimEvent::Pull { member, .. }
            | SimEvent::Scan { member, .. } => Some(*member),
            SimEvent::RaftMessage { to, .. } | SimEvent::MemberCall { to, .. } => Some(*to),
            SimEvent::LinkMessage { link, to_leader, .. } => {
                self.links.get(link).map(|link| if *to_leader { link.leader } else { link.follower })
            }
            SimEvent::Send { producer } => Some(self.clients.producer_target(*producer)),
            _ => None,
        }
    }

    fn handle_event(&mut self, event: SimEvent) -> Result<(), String> {
        if let Some(until) = self.target_member(&event).map(|member| self.nodes[member].suspended_until)
            && until > self.now
        {
            self.schedule(until - self.now, event);
            return Ok(());
        }
        match event {
            SimEvent::Turn { member, incarnation } if self.is_current_incarnation(member, incarnation) => {
                return self.run_due_turn(member);
            }
            SimEvent::PollLinks { member, incarnation }
                if self.is_current_incarnation(member, incarnation)
                    && self.nodes[member].next_link_poll_at.is_some_and(|at| at <= self.now) =>
            {
                self.nodes[member].next_link_poll_at = None;
                return self.run_links(member);
            }
            SimEvent::Job { member, incarnation, job } if self.is_current_incarnation(member, incarnation) => {
                let job_result = job.run(&self.nodes[member].disk);
                let latency = self.io_rng.signed_below(4);
                self.schedule(latency, SimEvent::Input { member, incarnation, input: Input::Job(job_result) });
            }
            SimEvent::WriteFile { member, incarnation, write } if self.is_current_incarnation(member, incarnation) => {
                return self.write_file(member, incarnation, write);
            }
            SimEvent::FileWritten { member, incarnation, input }
                if self.is_current_incarnation(member, incarnation) =>
            {
                self.nodes[member].is_saving = false;
                self.push_input(member, input);
            }
            SimEvent::Input { member, incarnation, input } if self.is_current_incarnation(member, incarnation) => {
                self.push_input(member, input)
            }
            SimEvent::RaftMessage { from, to, content } => self.deliver_raft_message(from, to, content),
            SimEvent::Pull { member, incarnation, pull } if self.is_current_incarnation(member, incarnation) => {
                return self.execute_pull(member, pull);
            }
            SimEvent::Scan { member, incarnation, scan } if self.is_current_incarnation(member, incarnation) => {
                self.scan(member, &*scan)
            }
            SimEvent::MemberCall { to, command, kind } => {
                let is_running = self.send_request(to, command, kind.clone());
                if !is_running {
                    self.on_request_lost(&kind);
                }
            }
            SimEvent::ProcessExited { member, exited, exited_incarnation } => {
                self.on_process_exit(member, exited, exited_incarnation)
            }
            SimEvent::LinkMessage { link, to_leader, link_message } => {
                return self.on_link_message(link, to_leader, link_message);
            }
            SimEvent::Start { member } => return self.start(member),
            SimEvent::Kill { member } => self.crash(member, Crash::Process),
            SimEvent::RepairDisk { member } => self.repair_disk(member),
            SimEvent::Send { producer } => self.send(producer),
            SimEvent::Lite => self.step_lite_clients(),
            SimEvent::SendDelayed => self.send_delayed(),
            SimEvent::SendTimer => self.send_timer(),
            SimEvent::Pop => self.step_pop_consumers(),
            SimEvent::AdministerPops => self.administer_pops(),
            SimEvent::Consume { consumer } => self.consume(consumer),
            SimEvent::CreateTopic => self.create_random_topic(),
            SimEvent::PrepareTransaction => self.prepare_transaction(),
            SimEvent::EndTransaction(half_message) => self.end_transaction(half_message),
            SimEvent::ChangeMetadata => self.change_random_metadata(),
            SimEvent::QueryMetadata => self.query_leader_metadata(),
            SimEvent::SyncMetadata => self.sync_random_metadata(),
            SimEvent::Reconfigure => self.reconfigure_group(),
            SimEvent::ReplaceDisk => self.replace_disk(),
            SimEvent::UpdateArchive => self.update_archive(),
            SimEvent::Restore(copy) => self.restore(copy),
            SimEvent::Fault => return self.inject_fault(),
            SimEvent::Heal => self.heal(),
            _ => {}
        }
        Ok(())
    }

    fn run_due_turn(&mut self, member: usize) -> Result<(), String> {
        if self.nodes[member].next_turn_at.is_some_and(|at| at <= self.now) {
            self.nodes[member].next_turn_at = None;
            return self.turn(member);
        }
        Ok(())
    }

    fn start(&mut self, member: usize) -> Result<(), String> {
        if self.nodes[member].running.is_some() {
            return Ok(());
        }
        let downtime = self.nodes[member].down_until - self.now;
        if downtime > 0 {
            self.schedule(downtime, SimEvent::Start { member });
            return Ok(());
        }
        let (now, seed) = (self.clocks(member), self.io_rng.next());
        let bug = self.bug;
        let archive = self.archive.as_ref().map(|archive| archive.access(member));
        let node = &mut self.nodes[member];
        if bug == Some(Bug::ForgetVote)
            && let Some(mut hard_state) = node.read_hard_state()?
        {
            hard_state.voted_for = None;
            let _failed = node.disk.replace(&node.state_file(), hard_state.to_file().as_bytes(), None);
        }
        node.incarnations += 1;
        node.errors_before = node.disk.error_count();
        let running = match RunningBroker::open(&node.config, &node.disk, (node.incarnations, bug), now, seed, archive)
        {
            Ok(running) => running,
            Err(reason) if node.disk.error_count() == node.errors_before => {
                return Err(format!("n{member} failed to start: {reason}"));
            }
            Err(reason) => {
                node.disk.crash(Crash::Process);
                self.trace(|| format!("n{member} failed to start: {reason}"));
                self.coverage.record("starts failed by disk errors");
                let pause = 100 + self.fault_rng.signed_below(500);
                self.schedule(pause, SimEvent::Start { member });
                return Ok(());
            }
        };
        (node.committed, node.visible_ends, node.is_saving) = (PhysicalOffset(0), VisibleEnds::default(), false);
        node.ranges = [QueueRange::default(); QUEUES];
        let saved_state = node.read_hard_state()?.ok_or(format!("n{member} started without a Raft state file"))?;
        durable_hard_state::check_monotone(&node.saved_state, &saved_state)?;
        node.saved_state = saved_state;
        let (first, written) = running.machine.store.view().log_range();
        let committed = running.machine.store.committed();
        node.running = Some(running);
        self.trace(|| format!("n{member} starts: log {first} to {written}, committed {committed}"));
        self.turn(member)
    }
}
