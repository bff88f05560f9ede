//! A simulated broker. It runs the product's `Machine`, and the cluster plays the part of the actor.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use mqcontainer_broker::CatchUpStatus;
use mqcontainer_broker::engine::core::Client;
use mqcontainer_broker::engine::machine::{Input, Inputs, Machine};
use mqcontainer_broker::messages::action::RequestId;
use mqcontainer_broker::messages::event::Event;
use mqcontainer_config::Broker;
use mqcontainer_env::Disk;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::ids::{Millis, Now};
use mqcontainer_remoting::ConnectionId;
use mqcontainer_replication::sender::LogState;
use mqcontainer_store::{ArchiveAccess, Progress, Store, View};

use super::name_servers::Registrations;
use super::replication::Links;
use super::{Bug, Cluster, Mode, Outcome, Process, Role, START_MILLIS};
use crate::brokers::turn_effects::{Call, TurnEffects, Upstream};
use crate::configuration::parse_config;
use crate::disk::{Crash, SimDisk};
use crate::journal::SimJournals;

/// The size of a commit log file. It is small, so that a run spans several files.
pub const SEGMENT_BYTES: u64 = 16 << 10;
/// The local calendar day, which matters only for daily statistics.
const DAY: i64 = 1;
/// An upper bound on the changes that a start makes to the disk.
const START_DISK_CHANGES_MAX: u64 = 30;

/// Receives the response to a request, or `None` if the process is down or ends without one.
pub type Reply<M> = Box<dyn FnOnce(&mut Cluster<M>, Option<Command>)>;

pub struct Member<M: Mode> {
    pub config: Arc<Broker>,
    /// Members with the same number are replicas of each other.
    pub group: usize,
    pub disk: SimDisk,
    /// The time before which no work on the disk completes.
    pub hangs_until: i64,
    /// The disk's count of errors before the current incarnation.
    errors_before: u64,
    pub running: Option<RunningBroker<M>>,
    pub state: M::Member,
}

impl<M: Mode> Member<M> {
    /// Returns whether the disk has failed since the latest start began.
    pub fn has_disk_failed(&self) -> bool {
        self.disk.error_count() > self.errors_before
    }
}

/// One incarnation of a member.
pub struct RunningBroker<M: Mode> {
    pub machine: Machine,
    /// The inputs of the next turn.
    pub inputs: Inputs,
    /// The state of the log, as the last turn has published it to replication.
    pub log: LogState,
    /// How far the broker has caught up, as the last turn has published it to the container.
    pub replication_status: Option<CatchUpStatus>,
    pub upstream: Upstream,
    pub links: Links,
    pub state: M::Incarnation,
    /// `None` in a cluster without NameServers.
    pub(super) registrations: Option<Registrations>,
    pub(super) journals: Option<SimJournals>,
    pub(super) is_batch_scheduled: Rc<Cell<bool>>,
    config: Arc<Broker>,
    replies: BTreeMap<RequestId, Reply<M>>,
}

impl<M: Mode> RunningBroker<M> {
    pub fn open(
        config: &Arc<Broker>,
        disk: &SimDisk,
        now: Now,
        seed: u64,
        archive: Option<ArchiveAccess>,
    ) -> Result<RunningBroker<M>, String> {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let opened = mqcontainer_broker::open_with_archive(config, &disk, now, seed, &Progress::default(), archive);
        let (store, core) = opened.map_err(|error| error.to_string())?;
        let mut machine = Machine::new(store, core);
        Ok(RunningBroker {
            log: machine.log_state(),
            replication_status: machine.core.ha.catch_up_status(&machine.core.context),
            links: Links::new(config, machine.core.registration_info().identity.id, now.steady),
            machine,
            inputs: Inputs::default(),
            upstream: Upstream::default(),
            state: M::Incarnation::default(),
            registrations: None,
            journals: None,
            is_batch_scheduled: Rc::default(),
            config: Arc::clone(config),
            replies: BTreeMap::new(),
        })
    }

    pub fn push_request(&mut self, id: RequestId, command: Command) {
        self.inputs.push(request_input(id, command));
    }

    pub fn turn(&mut self, now: Now) -> TurnEffects {
        let mut effects = TurnEffects::new(&self.config, self.machine.store.view());
        self.continue_turn(now, &mut effects);
        effects
    }

    /// Handles the waiting inputs, and adds the effects to `effects`.
    pub fn continue_turn(&mut self, now: Now, effects: &mut TurnEffects) {
        self.machine.turn(now, DAY, &mut self.inputs, effects);
        effects.failure = effects.failure.take().or(self.machine.take_failure());
        self.replication_status = self.machine.core.ha.catch_up_status(&self.machine.core.context);
        self.log = self.machine.log_state();
    }

    pub fn is_catching_up(&self) -> bool {
        self.replication_status.is_some_and(|status| status.is_catching_up())
    }

    pub fn has_diverged(&self) -> bool {
        self.machine.core.ha.divergence_reason().is_some()
    }
}

fn request_input(id: RequestId, command: Command) -> Input {
    let client = Client { connection: ConnectionId(1), remote: ([127, 0, 0, 1], 40_001).into() };
    Input::Event(Event::Request { id, client, command })
}

/// Returns the address of a member whose configuration has the port that `broker_config` gave it.
pub fn address(member: usize) -> String {
    format!("127.0.0.1:{}", port(member))
}

fn port(member: usize) -> usize {
    10_911 + 100 * member
}

/// Builds the configuration of a member with small files and light message queues.
pub fn broker_config(member: usize, config_lines: &str) -> Broker {
    let common_lines = crate::light_queues::CONFIG_LINES;
    config_with_small_files(member, &format!("maxMessageSize = 4096\n{common_lines}\n{config_lines}"))
}

/// Builds a configuration that has only these lines and the member's address.
pub fn config_with_small_files(member: usize, config_lines: &str) -> Broker {
    let text = format!("[[broker]]\nlistenPort = {}\nbrokerIP1 = \"127.0.0.1\"\n{config_lines}\n", port(member));
    let mut broker = parse_config(&text).brokers.remove(0);
    (broker.store.commit_log_file_bytes, broker.store.consume_queue_file_bytes) = (SEGMENT_BYTES, 20 * 64);
    (broker.store.index.hash_slots, broker.store.index.entries) = (100, 400);
    broker.timers.log_file_bytes = 64 << 10;
    broker
}

impl<M: Mode> Cluster<M> {
    /// Adds a broker that is not running yet. All members are added before the first server.
    pub fn add_member(&mut self, config: Broker, group: usize, host: usize, disk: SimDisk, clock_rate: i64) {
        assert_eq!(self.members.len(), self.processes.len());
        self.processes.push(Process::new(Role::Broker, host, config.client_endpoint(), clock_rate));
        let (config, state) = (Arc::new(config), M::Member::default());
        self.members.push(Member { config, group, disk, hangs_until: 0, errors_before: 0, running: None, state });
    }

    pub fn running_broker(&mut self, member: usize) -> &mut RunningBroker<M> {
        self.members[member].running.as_mut().unwrap()
    }

    pub fn store(&self, member: usize) -> &Store {
        &self.members[member].running.as_ref().unwrap().machine.store
    }

    pub fn view(&self, member: usize) -> Option<View> {
        self.members[member].running.as_ref().map(|running| running.machine.store.view())
    }

    /// Returns the min offset of the member's commit log, or 0 if it is not running.
    pub fn log_start(&self, member: usize) -> i64 {
        self.view(member).map_or(0, |view| view.log_range().0.0)
    }

    /// Returns the member to which this one sends the requests for its master.
    pub fn upstream_of(&self, member: usize) -> Option<usize> {
        self.process_at(self.members[member].running.as_ref()?.upstream.address.as_deref()?)
    }

    /// Returns the other members of the group, as a cluster file lists them. That excludes a spare that was never used.
    pub(super) fn other_replicas(&self, member: usize) -> Vec<usize> {
        let is_listed = |other: &usize| self.processes[*other].incarnation > 0 || !self.processes[*other].is_held;
        let is_replica = |other: &usize| *other != member && self.members[*other].group == self.members[member].group;
        (0..self.members.len()).filter(is_replica).filter(is_listed).collect()
    }

    pub fn pending_request_count(&self) -> usize {
        self.members.iter().flat_map(|member| &member.running).map(|running| running.replies.len()).sum()
    }

    pub(super) fn start_member(&mut self, member: usize) {
        if self.strikes(self.conditions.start_crash_percent) {
            return self.crash_during_start(member);
        }
        M::before_start(self, member);
        self.members[member].errors_before = self.members[member].disk.error_count();
        self.processes[member].address = self.members[member].config.client_endpoint();
        let outcome = match self.open(member) {
            Ok(running) => {
                let (log, epochs) = (running.machine.store.view().log_range(), &running.log.epochs);
                self.trace(|| format!("n{member} starts with the log {log:?} and {epochs:?}"));
                self.members[member].running = Some(running);
                M::after_start(self, member)
            }
            Err(reason) => {
                self.trace(|| format!("n{member} fails to start: {reason}"));
                self.processes[member].is_up = false;
                self.judge_failed_start(member, &reason)
            }
        };
        self.verify(outcome);
        if self.processes[member].is_up {
            self.begin_registration(member);
            self.begin_survey(member);
            self.turn(member);
        }
    }

    /// A start rightly fails if a full disk has no room for the torn end of the log, which must not be deleted. The
    /// supervisor then tries again. The mode judges any other failure.
    fn judge_failed_start(&mut self, member: usize, reason: &str) -> Result<(), String> {
        let Member { config, disk, .. } = &self.members[member];
        let is_full = disk.space(&config.store.root).is_ok_and(|space| space.available == 0);
        if !(is_full && reason.starts_with("cannot copy the end of the log")) {
            return M::on_failed_start(self, member, reason);
        }
        self.coverage.record("starts without room for a torn log end");
        self.start_after(member, 500);
        Ok(())
    }

    fn open(&mut self, member: usize) -> Result<RunningBroker<M>, String> {
        let (mut now, mut seed) = (self.clock(member), self.io_rng.next());
        if self.bug == Some(Bug::ReuseEpoch) {
            // Epoch numbers derive from these two.
            (now.wall, seed) = (Millis(START_MILLIS), 7);
        }
        let Member { config, disk, group, .. } = &self.members[member];
        let archive = self.archive.as_ref().filter(|_| *group == 0).map(|archive| archive.access(member));
        let mut running = RunningBroker::open(config, disk, now, seed, archive)?;
        if self.uses_journal {
            let journals = running.journals.insert(SimJournals::new(1, seed));
            running.machine.store.share_journal(&journals.journals, Arc::new(|_| {}));
        }
        Ok(running)
    }

    fn crash_during_start(&mut self, member: usize) {
        let (disk, changes) = (self.members[member].disk.clone(), self.io_rng.below(START_DISK_CHANGES_MAX));
        self.trace(|| format!("n{member} starts, and crashes after {changes} changes of its disk"));
        self.coverage.record("crashes during a start");
        disk.crash_after_changes(changes, |_| drop(self.open(member)));
        if self.bug == Some(Bug::RewriteLogAtStart)
            && let Some((newest_file, ..)) = disk.records(&self.members[member].config.store.commit_log).pop()
        {
            disk.delete_durably(&newest_file);
        }
        M::crash_host(self, member);
    }

    pub(super) fn end_member(&mut self, member: usize, crash: Crash) {
        if crash == Crash::Process || !self.io_rng.percent(self.conditions.silent_power_loss_percent) {
            self.reset_links(member);
        }
        if crash == Crash::Process {
            self.close_name_server_connections(member);
        }
        let replies = self.members[member].running.take().unwrap().replies;
        replies.into_values().for_each(|reply| reply(self, None));
    }

    /// Queues an input of a running member. The inputs that arrive before its next turn join that turn.
    pub fn push_input(&mut self, member: usize, input: Input) {
        if self.members[member].running.is_none() {
            return;
        }
        if let Some(input) = M::on_input(self, member, input) {
            self.running_broker(member).inputs.push(input);
        }
        let delay = self.draw(self.conditions.turn);
        self.wake(member, delay);
    }

    pub fn push_event(&mut self, member: usize, event: Event) {
        self.push_input(member, Input::Event(event));
    }

    /// Passes an event to the current incarnation of a member after `millis`.
    pub fn push_event_after(&mut self, member: usize, millis: i64, event: Event) {
        self.schedule_in(member, millis, move |cluster| cluster.push_event(member, event));
    }

    /// Delivers a request to a member, without the network, so that no cut affects it: a client that can be cut off uses
    /// `call`. `then` receives the response, if there is one.
    pub fn request<R: Outcome>(
        &mut self,
        member: usize,
        command: Command,
        then: impl FnOnce(&mut Self, Command) -> R + 'static,
    ) {
        let reply = |cluster: &mut Self, response: Option<Command>| {
            let Some(response) = response else { return };
            let outcome = then(cluster, response);
            cluster.verify(outcome);
        };
        self.request_with_reply(member, command, Box::new(reply));
    }

    pub fn request_with_reply(&mut self, member: usize, command: Command, reply: Reply<M>) {
        if self.members[member].running.is_none() {
            return reply(self, None);
        }
        let id = RequestId(self.next_id());
        self.running_broker(member).replies.insert(id, reply);
        self.push_input(member, request_input(id, command));
    }

    pub fn respond(&mut self, member: usize, id: RequestId, response: Command) {
        match self.running_broker(member).replies.remove(&id) {
            Some(reply) => reply(self, Some(response)),
            None => self.verify(Err(format!("request {id:?} of n{member} got two responses"))),
        }
    }

    /// Runs one turn of a running member, checks the invariants and carries out the effects.
    pub fn turn(&mut self, member: usize) {
        let (now, bug) = (self.clock(member), self.bug);
        let running = self.running_broker(member);
        let mut effects = running.turn(now);
        if bug == Some(Bug::ReportBeforeFlush) {
            running.log.acknowledgeable_end = running.log.end;
        }
        if self.answers_reads {
            crate::brokers::verdict::answer_reads(&self.store(member).view(), &mut effects);
        }
        let outcome = M::before_effects(self, member, &mut effects);
        self.verify(outcome);
        let (failure, has_changed) = (effects.failure.take(), effects.publishes_registration);
        self.apply_effects(member, effects);
        let outcome = match failure {
            Some(reason) => {
                self.trace(|| format!("n{member} fails: {reason}"));
                M::on_failure(self, member, &reason)
            }
            None => {
                let running = self.running_broker(member);
                let deadline = if running.inputs.is_empty() { running.machine.next_deadline() } else { now.steady };
                self.wake_at(member, deadline);
                self.run_links(member);
                self.update_registration(member, has_changed);
                M::after_effects(self, member)
            }
        };
        self.verify(outcome);
    }

    fn apply_effects(&mut self, member: usize, effects: TurnEffects) {
        if let Some(upstream) = effects.upstream {
            let running = self.running_broker(member);
            running.links.is_source_modified |= !running.upstream.has_same_log_source(&upstream);
            running.upstream = upstream;
        }
        effects.replies.into_iter().for_each(|(id, response)| self.respond(member, id, response));
        effects.jobs.into_iter().for_each(|job| self.run_job(member, job));
        self.run_journal(member);
        effects.files.into_iter().for_each(|write| self.write_file(member, write));
        effects.scans.into_iter().for_each(|scan| self.run_scan(member, scan));
        effects.calls.into_iter().for_each(|call| self.call_peer(member, call));
        if effects.finds_replicas {
            let others = self.other_replicas(member).into_iter().map(|other| self.processes[other].address.clone());
            self.push_event_after(member, 1, Event::ReplicasFound(others.collect()));
        }
    }

    fn call_peer(&mut self, member: usize, Call { address, command, timeout_millis, then }: Call) {
        let address = address.or_else(|| self.running_broker(member).upstream.address.clone()).unwrap_or_default();
        self.call(member, (&address, command, timeout_millis), move |cluster, response| {
            let response = response.ok_or_else(|| "no response".to_owned());
            cluster.push_event(member, Event::CallCompleted { then, response });
        });
    }
}
