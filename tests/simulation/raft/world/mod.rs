//! The event queue of the Raft simulation and the dispatch of its events.
//!
//! ```text
//! actions.rs  executes the actions of the Raft core
//! links.rs    replicates the log from the leader to its followers
//! faults.rs   generates writes, operator actions and faults, and ends the faults
//! ```
//!
//! The Raft core is the pure state machine under test. An incarnation is one run of a member's process. Times are in
//! simulated microseconds.

mod actions;
mod faults;
mod links;

use std::collections::BTreeMap;

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_raft::{Action, Event, HardState, Membership, Message, Options, Role};

use crate::raft::bugs::Bug;
use crate::raft::coverage::Coverage;
use crate::raft::invariants::committed::CommittedLog;
use crate::raft::invariants::convergence;
use crate::raft::invariants::election::Leaders;
use crate::raft::invariants::matching::LogMatching;
use crate::raft::invariants::members::Memberships;
use crate::raft::invariants::votes::Votes;
use crate::raft::log::Log;
use crate::raft::member::{Machine, Process, id};
use crate::raft::network::{Network, StreamId, StreamMessage};
use crate::support::rng::SeededRng;

/// One second in microseconds.
const SECOND: i64 = 1_000_000;
/// The time in microseconds within which the group must converge after the faults end.
const CONVERGENCE_TIMEOUT: i64 = 20 * SECOND;
/// The maximum number of events in one run. A typical run has a few thousand.
const SIM_EVENTS_MAX: u64 = 300_000;
/// Raft timeouts that are shorter than in production, so that more elections fit into a simulated second.
const OPTIONS: Options =
    Options { heartbeat_millis: 40, election_min_millis: 200, election_max_millis: 400, transfer_timeout_millis: 150 };

/// A scheduled event. An event for a specific incarnation of a process is dropped if that incarnation has ended.
#[derive(Clone, Debug)]
enum SimEvent {
    /// A timer of the member's Raft core is due.
    Wake {
        member: usize,
        incarnation: u64,
    },
    /// A Raft message arrives.
    Deliver {
        from: usize,
        to: usize,
        message: Message,
    },
    /// A save of the hard state (term, vote and membership) has finished. `is_persisted` says whether it reached the
    /// disk, and `is_reported` whether the core is told of success.
    Saved {
        member: usize,
        incarnation: u64,
        hard_state: HardState,
        is_persisted: bool,
        is_reported: bool,
    },
    /// A new leader appends its term marker, the first record of its term.
    AppendMarker {
        member: usize,
        incarnation: u64,
        term: i32,
    },
    /// An fsync of the log up to `end` has finished. `truncations` is the log's truncation count when it began.
    Synced {
        member: usize,
        incarnation: u64,
        end: i64,
        truncations: u64,
    },
    /// A follower opens a replication link to its leader if it has none.
    CheckLink {
        member: usize,
        incarnation: u64,
    },
    /// A message arrives on a replication link. `from` and `to` hold a member and its incarnation, and `from` also the
    /// link's term.
    StreamDelivery {
        stream: StreamId,
        to_leader: bool,
        stream_message: StreamMessage,
        from: (usize, u64, i32),
        to: (usize, u64),
    },
    /// `member` learns that the process of the member `exited_member` has exited.
    ProcessExited {
        member: usize,
        incarnation: u64,
        exited_member: usize,
        exited_incarnation: u64,
    },
    Start {
        member: usize,
    },
    Write,
    OperatorAction,
    Fault,
    /// All faults end.
    Heal,
    CheckConvergence,
}

impl SimEvent {
    /// Returns the member whose process must be running for this event, and the required incarnation, if any.
    fn required_process(&self) -> Option<(usize, Option<u64>)> {
        match *self {
            SimEvent::Wake { member, incarnation }
            | SimEvent::AppendMarker { member, incarnation, .. }
            | SimEvent::CheckLink { member, incarnation }
            | SimEvent::ProcessExited { member, incarnation, .. } => Some((member, Some(incarnation))),
            SimEvent::Deliver { to, .. } => Some((to, None)),
            SimEvent::StreamDelivery { to: (member, incarnation), .. } => Some((member, Some(incarnation))),
            _ => None,
        }
    }
}

pub struct World {
    bug: Option<Bug>,
    verbose: bool,
    now: i64,
    /// Pending events by time and sequence number. The number keeps simultaneous events in scheduling order.
    queue: BTreeMap<(i64, u64), SimEvent>,
    next_sequence: u64,
    /// The random generator for faults. Each purpose has its own generator.
    fault_rng: SeededRng,
    disk_rng: SeededRng,
    producer_rng: SeededRng,
    /// The random generator for the faults that lose acknowledged data.
    loss_rng: SeededRng,
    network: Network,
    machines: Vec<Machine>,
    /// Whether a member fsyncs its log before acknowledging it (SYNC_FLUSH). Otherwise only a minority loses power at a
    /// time.
    sync_flush: bool,
    /// Whether disks may be replaced by empty ones. Such runs have no membership changes.
    wipes_disks: bool,
    save_failure_permille: i64,
    slow_save_permille: i64,
    /// The maximum time between two writes.
    write_pause: i64,
    /// The maximum time between two faults.
    fault_pause: i64,
    /// The maximum time between two operator actions.
    operator_pause: i64,
    /// The faults of this run, as the numbers that `inject_fault` matches on. A run may use only a subset, because some
    /// bugs show only when other faults are absent.
    fault_kinds: Vec<u8>,
    /// The time at which all faults ended.
    healed_at: Option<i64>,
    /// The number of records that leaders have appended. It gives each record a unique content.
    tag: u64,
    /// The member that a leader last asked to take over, and that leader's term.
    successor: Option<(usize, i32)>,
    committed_log: CommittedLog,
    leaders: Leaders,
    votes: Votes,
    log_matching: LogMatching,
    memberships: Memberships,
    coverage: Coverage,
}

/// Simulates one seed until the group has converged or an invariant is violated.
pub fn run(seed: u64, bug: Option<Bug>, verbose: bool) -> Result<Coverage, String> {
    let mut world = World::new(seed, bug, verbose);
    let mut event_count = 0;
    while let Some(((at, _), sim_event)) = world.queue.pop_first() {
        world.now = at;
        event_count += 1;
        if event_count > SIM_EVENTS_MAX {
            return Err("the run exceeded the maximum number of events".to_owned());
        }
        if matches!(sim_event, SimEvent::CheckConvergence) {
            match world.check_converged() {
                Ok(()) => break,
                Err(reason) if at - world.healed_at.unwrap_or(at) > CONVERGENCE_TIMEOUT => return Err(reason),
                Err(_) => world.schedule(100_000, SimEvent::CheckConvergence),
            }
            continue;
        }
        world.dispatch(sim_event)?;
    }
    let leaders = world.leaders.count();
    world.coverage.hit_times("leaders", leaders);
    world.coverage.hit_times("writes committed", u64::try_from(world.committed_log.records.len()).unwrap());
    Ok(world.coverage)
}

impl World {
    fn new(seed: u64, bug: Option<Bug>, verbose: bool) -> World {
        let mut rng = SeededRng::new(seed);
        let voters = 1 + [0, 1, 2, 2, 2, 3, 4, 4][rng.index(8)];
        let spare = [0, 1, 2][rng.index(3)];
        let membership = Membership::initial((0..voters).map(id));
        let machine = |member| {
            let membership = if member < voters { membership.clone() } else { Membership::default() };
            let hard_state = HardState { membership, ..HardState::default() };
            Machine {
                initial_hard_state: hard_state.clone(),
                hard_state,
                log: Log::default(),
                process: None,
                clock_rate: rng.between(960, 1_041),
                clock_offset: rng.between(0, 1_000_000),
                incarnations: 0,
                lost_log: None,
            }
        };
        let machines: Vec<Machine> = (0..voters + spare).map(machine).collect();
        let sync_flush = rng.permille(700);
        let save_failure_permille = [0, 0, 10, 100][rng.index(4)];
        let slow_save_permille = [0, 50, 400][rng.index(3)];
        let operator_pause = [40_000, 200_000, 1_000_000][rng.index(3)];
        let write_pause = [4_000, 15_000, 60_000, 300_000][rng.index(4)];
        let fault_pause = [40_000, 300_000, 1_000_000][rng.index(3)];
        let fault_kinds = match rng.permille(300) {
            true => (0..11).collect(),
            // Always keep kind 7, which ends the network partitions.
            false => (0..11).filter(|kind| *kind == 7 || rng.permille(350)).collect(),
        };
        let rng_stream = |salt: u64| SeededRng::new(seed.wrapping_mul(31).wrapping_add(salt));
        let mut loss_rng = rng_stream(5);
        let wipes_disks = loss_rng.permille(200);
        let mut world = World {
            bug,
            verbose,
            now: 0,
            queue: BTreeMap::new(),
            next_sequence: 0,
            fault_rng: rng_stream(1),
            disk_rng: rng_stream(2),
            producer_rng: rng_stream(3),
            loss_rng,
            wipes_disks,
            network: Network::new(rng_stream(4)),
            machines,
            sync_flush,
            save_failure_permille,
            slow_save_permille,
            operator_pause,
            write_pause,
            fault_pause,
            fault_kinds,
            healed_at: None,
            tag: 0,
            successor: None,
            committed_log: CommittedLog::default(),
            leaders: Leaders::default(),
            votes: Votes::default(),
            log_matching: LogMatching::default(),
            memberships: Memberships::default(),
            coverage: Coverage::default(),
        };
        world.trace(|| format!("{voters} voters, {spare} spare, sync flush: {sync_flush}, {:?}", "begin"));
        for member in 0..voters + spare {
            let pause = world.fault_rng.between(0, 50_000);
            world.schedule(pause, SimEvent::Start { member });
        }
        let end = world.fault_rng.between(SECOND, 6 * SECOND);
        world.schedule(5_000, SimEvent::Write);
        world.schedule(300_000, SimEvent::Fault);
        world.schedule(400_000, SimEvent::OperatorAction);
        world.schedule(end, SimEvent::Heal);
        world
    }

    fn trace(&self, line: impl FnOnce() -> String) {
        if self.verbose {
            println!("{:>10} us  {}", self.now, line());
        }
    }

    fn schedule(&mut self, delay: i64, sim_event: SimEvent) {
        self.next_sequence += 1;
        self.queue.insert((self.now + delay, self.next_sequence), sim_event);
    }

    fn running_process(&self, member: usize) -> Option<&Process> {
        self.machines[member].process.as_ref()
    }

    fn dispatch(&mut self, sim_event: SimEvent) -> Result<(), String> {
        if let Some((member, incarnation)) = sim_event.required_process() {
            let Some(running) = self.running_process(member) else { return Ok(()) };
            if incarnation.is_some_and(|incarnation| incarnation != running.incarnation) {
                return Ok(());
            }
            if running.paused_until_micros > self.now {
                let pause = running.paused_until_micros - self.now;
                self.schedule(pause, sim_event);
                return Ok(());
            }
        }
        match sim_event {
            SimEvent::Wake { member, incarnation: _ } => self.wake(member),
            SimEvent::Deliver { from, to, message } => self.deliver(from, to, message),
            SimEvent::Saved { member, incarnation, hard_state, is_persisted, is_reported } => {
                self.on_save_finished(member, incarnation, hard_state, (is_persisted, is_reported))
            }
            SimEvent::AppendMarker { member, incarnation: _, term } => self.append_term_marker(member, term),
            SimEvent::Synced { member, incarnation, end, truncations } => {
                self.on_fsync_finished(member, incarnation, end, truncations)
            }
            SimEvent::CheckLink { member, incarnation: _ } => self.check_link(member),
            SimEvent::StreamDelivery { stream, to_leader, stream_message, from, to } => {
                self.on_stream_message(stream, to_leader, stream_message, from, to.0)
            }
            SimEvent::ProcessExited { member, incarnation: _, exited_member, exited_incarnation } => {
                self.on_process_exit(member, exited_member, exited_incarnation)
            }
            SimEvent::Start { member } => self.start(member),
            SimEvent::Write => self.write(),
            SimEvent::OperatorAction => self.run_operator_action(),
            SimEvent::Fault => self.inject_fault(),
            SimEvent::Heal => self.heal(),
            SimEvent::CheckConvergence => Ok(()),
        }
    }

    /// Passes an event to a member's core and executes the resulting actions.
    fn handle_event(&mut self, member: usize, event: Event) -> Result<(), String> {
        self.turn(member, Some(event))
    }

    fn wake(&mut self, member: usize) -> Result<(), String> {
        if let Some(process) = &mut self.machines[member].process {
            process.wake_at = None;
        }
        self.turn(member, None)
    }

    /// Passes an event (or a tick, for `None`) to a member's core, executes the resulting actions and schedules the
    /// next wake-up.
    fn turn(&mut self, member: usize, event: Option<Event>) -> Result<(), String> {
        let machine = &mut self.machines[member];
        let (local_time, mut log) = (machine.local_time(self.now), machine.log.log_end());
        let Some(process) = &mut machine.process else { return Ok(()) };
        let is_vote_request =
            matches!(&event, Some(Event::Message { message: Message::Vote { .. } | Message::PreVote { .. }, .. }));
        if self.bug == Some(Bug::VoteWithoutLogCheck) && is_vote_request {
            log = mqcontainer_raft::LogEnd::default();
        }
        // The role, the term and the target of a leadership transfer, compared below to update the coverage counters.
        let before = (process.raft.role(), process.raft.term(), process.raft.transfer_target());
        let mut actions = Vec::new();
        match event {
            Some(event) => process.raft.handle(local_time, event, log, &mut actions),
            None => process.raft.tick(local_time, log, &mut actions),
        }
        let after = (process.raft.role(), process.raft.term());
        let aborts_transfer = process.raft.transfer_target().is_none() && before.2.is_some();
        match after {
            (Role::Follower, term) if before.0 == Role::Leader && term == before.1 && before.2.is_none() => {
                self.coverage.hit("stopped without a majority");
            }
            (Role::Leader, _) if aborts_transfer => self.coverage.hit("transfers given up"),
            _ => {}
        }
        for action in actions {
            self.execute(member, action)?;
        }
        self.schedule_wake(member);
        Ok(())
    }

    /// Schedules a wake-up at the core's next deadline, unless an earlier one is pending.
    fn schedule_wake(&mut self, member: usize) {
        let machine = &mut self.machines[member];
        let Some(process) = &machine.process else { return };
        let (incarnation, deadline) = (process.incarnation, process.raft.next_deadline());
        // Such a distant deadline means that the core has no timer running.
        if deadline.0 >= i64::MAX / 4 {
            return;
        }
        let at = machine.simulation_time(deadline).max(self.now + 1);
        let Some(process) = &mut machine.process else { return };
        if process.wake_at.is_none_or(|wake_at| wake_at > at) {
            process.wake_at = Some(at);
            self.schedule(at - self.now, SimEvent::Wake { member, incarnation });
        }
    }

    /// Converts a log offset of the simulation to the type that the Raft core uses.
    fn position(end: i64) -> PhysicalOffset {
        PhysicalOffset(end)
    }

    fn check_converged(&self) -> Result<(), String> {
        let status = |machine: &Machine| {
            let process = machine.process.as_ref()?;
            Some(convergence::MemberStatus {
                term: process.raft.term().0,
                chain_hash: machine.log.records.last().map_or(0, |record| record.chain_hash),
                end: machine.log.end(),
                committed: process.raft.committed().0,
                membership: process.raft.membership().id,
            })
        };
        let accepts_writes = |machine: &&Machine| {
            machine.process.as_ref().is_some_and(|process| process.raft.may_accept_writes(machine.local_time(self.now)))
        };
        let Some(leader) = self.machines.iter().find(accepts_writes) else { return convergence::check(None, &[]) };
        let Some(process) = &leader.process else { return convergence::check(None, &[]) };
        let members = process.raft.membership().members().map(crate::raft::member::index);
        let members: Option<Vec<_>> = members.map(|member| status(&self.machines[member])).collect();
        convergence::check(status(leader), &members.ok_or("a member is not running")?)
    }
}

/// Formats an action for the trace of a seed. Sent messages are left out.
fn describe_action(action: &Action) -> Option<String> {
    match action {
        Action::Send { .. } => None,
        other => Some(format!("{other:?}")),
    }
}
