//! Simulated broker process: runs the broker's state machine and executes its actions.
//!
//! The state machine works in turns. A turn handles all waiting inputs and produces actions and disk jobs. A broker is
//! identified by its index, which is the same in `World::brokers` and `World::processes`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer::broker::engine::core::{Client, Core};
use mqcontainer::broker::engine::machine::{Host, Input, Inputs, LogWrite, Machine, PrePersistHook};
use mqcontainer::broker::features::ha::controller_mode::Replica;
use mqcontainer::broker::messages::action::{Action, AfterCall, MetadataFile, RequestId};
use mqcontainer::broker::messages::event::Event;
use mqcontainer::config;
use mqcontainer::env::{Computation, Disk};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::PhysicalOffset;
use mqcontainer::remoting::ConnectionId;
use mqcontainer::store::{Job, Progress};

use super::backups::Backup;
use super::links::Links;
use super::network::Reply;
use super::oracle::ObservedState;
use super::{Scenario, World, controllers, parse_config};
use crate::disk::{Crash, SimDisk};
use crate::simulation::brokers::turn_effects::forwarding_refusal;
use crate::support::rng::SeededRng;

pub struct Broker {
    pub group: usize,
    /// Index of the broker within its group.
    pub index_in_group: usize,
    pub config: Arc<config::Broker>,
    pub disk: SimDisk,
    /// Simulated time, in milliseconds, until which the disk hangs. No disk job completes earlier.
    pub hangs_until: i64,
    /// Whether data that was not fsynced may be missing at the next start.
    pub may_have_lost_data: bool,
    /// The end of the log when the broker last stopped.
    pub log_end_at_stop: PhysicalOffset,
    /// The port that the broker advertises instead of its own, as a copy with its original's configuration does.
    pub advertised_port: Option<u16>,
    /// The backups of the store, oldest first.
    pub backups: Vec<Backup>,
    pub running: Option<RunningBroker>,
}

pub struct RunningBroker {
    pub machine: Machine,
    inputs: Inputs,
    /// The callback that receives the response to each pending request.
    replies: BTreeMap<RequestId, Reply>,
    /// The broker's simulated replication connections.
    pub links: Links,
    /// What the invariant checks have seen of this broker so far.
    pub observed: ObservedState,
}

impl RunningBroker {
    /// Returns the broker's Controller-mode state.
    pub fn replica(&self) -> &Replica {
        self.machine.core.ha.controller_replica().unwrap()
    }
}

impl Broker {
    /// Creates the brokers of all groups of the scenario, none of them running yet.
    pub fn from_scenario(scenario: &Scenario, rng: &mut SeededRng) -> Vec<Broker> {
        let addresses: Vec<String> = (0..scenario.controllers).map(controllers::address).collect();
        let Scenario { heartbeat_timeout: timeout, all_ack, min_in_sync, .. } = scenario;
        let flush = if scenario.is_sync_flush { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let text = format!(
            "[[broker]]\nbrokerName = \"g\"\nstorePathRootDir = \"/g\"\nmaxMessageSize = 4096\nmessageDelayLevel = \"1s\"\n\
             enableControllerMode = true\ncontrollerAddr = {addresses:?}\ncontrollerHeartBeatTimeoutMills = {timeout}\n\
             allAckInSyncStateSet = {all_ack}\nminInSyncReplicas = {min_in_sync}\nflushDiskType = \"{flush}\"\n\
             haMaxTimeSlaveNotCatchup = 1500\nhaSendHeartbeatInterval = 1000\nhaHousekeepingInterval = 3000\n\
             transactionTimeOut = 500\ntransactionCheckInterval = 1000\ntransactionCheckMax = 1000\n{}\n{}\n{}\n",
            if scenario.has_record_checksums { crate::brokers::damage::CONFIG_LINE } else { "" },
            crate::brokers::lite::CONFIG_LINES,
            crate::light_queues::CONFIG_LINES
        );
        let mut config = parse_config(&text).brokers.remove(0);
        // Use small files, so that a run spans several of them.
        (config.store.commit_log_file_bytes, config.store.consume_queue_file_bytes) = (16 << 10, 20 * 64);
        (config.store.index.hash_slots, config.store.index.entries) = (100, 400);
        config.timers.log_file_bytes = 64 << 10;
        let new_broker = |(group, index_in_group): (usize, usize)| {
            let mut config = config.clone();
            config.identity.name = format!("g{group}");
            let mode = config.controller_mode.as_mut().unwrap();
            // The fourth broker of a group is a learner, unless it is the spare.
            mode.is_learner = index_in_group == 3 && scenario.groups[group] > 3;
            if scenario.rebalances {
                mode.election_priority = i32::try_from(index_in_group).unwrap();
            }
            let (config, disk) = (Arc::new(config), SimDisk::new(rng.next()));
            Broker {
                group,
                index_in_group,
                config,
                disk,
                hangs_until: 0,
                may_have_lost_data: false,
                log_end_at_stop: PhysicalOffset(0),
                advertised_port: None,
                backups: Vec::new(),
                running: None,
            }
        };
        let positions = scenario
            .groups
            .iter()
            .enumerate()
            .flat_map(|(group, size)| (0..*size).map(move |index_in_group| (group, index_in_group)));
        let spare = scenario.has_spare_broker.then_some((0, scenario.groups[0]));
        positions.chain(spare).map(new_broker).collect()
    }
}

/// Actions and jobs that a turn produces for the simulator to execute.
#[derive(Default)]
struct TurnEffects {
    actions: Vec<Action>,
    jobs: Vec<Job>,
    /// Hooks that must write to disk before the metadata tables of this turn are persisted.
    before_persist: Vec<PrePersistHook>,
}

impl Host for TurnEffects {
    fn run_log_write<T>(&mut self, _: LogWrite, work: impl FnOnce() -> T) -> (T, Duration) {
        (work(), Duration::ZERO)
    }

    fn execute(&mut self, _: &Core, action: Action) {
        self.actions.push(match action {
            Action::ComputeResponse { to, response } => Action::Reply { to, response: response.run() },
            action => action,
        });
    }

    fn persist(&mut self, file: MetadataFile, content: Computation<Vec<u8>>, before: Option<PrePersistHook>) {
        self.before_persist.extend(before);
        self.actions.push(Action::Persist { file, content });
    }

    fn submit_job(&mut self, job: Job) {
        self.jobs.push(job);
    }
}

impl World {
    pub fn running_broker(&mut self, broker: usize) -> &mut RunningBroker {
        self.brokers[broker].running.as_mut().unwrap()
    }

    pub fn open_broker(&mut self, process: usize) {
        let (now, seed) = (self.clock(process), self.io_rng.next());
        let port_offset = if self.scenario.changes_address { self.processes[process].incarnation } else { 0 };
        let broker = &mut self.brokers[process];
        let own_port = u16::try_from(10_000 + 1_000 * process as u64 + port_offset).unwrap();
        Arc::make_mut(&mut broker.config).ports.main = broker.advertised_port.unwrap_or(own_port);
        self.processes[process].address = broker.config.client_endpoint();
        // Cancel any disk faults that are still pending from before the restart.
        broker.disk.fail_syncs(0);
        broker.disk.fail_writes(0);
        let disk: Arc<dyn Disk> = Arc::new(broker.disk.clone());
        let archive = self.archive.as_ref().filter(|_| broker.group == 0).map(|archive| archive.access(process));
        let opened =
            mqcontainer::broker::open_with_archive(&broker.config, &disk, now, seed, &Progress::default(), archive);
        let (store, core) = opened.unwrap();
        let (machine, (inputs, replies, observed)) = (Machine::new(store, core), Default::default());
        let links = Links::new(&broker.config, machine.log_state(), now.steady);
        broker.running = Some(RunningBroker { machine, inputs, replies, links, observed });
        self.check_losses_after_restart(process);
    }

    pub fn push_broker_input(&mut self, broker: usize, input: Input) {
        self.running_broker(broker).inputs.push(input);
        let delay_millis = self.io_rng.below(self.scenario.max_turn_delay_millis).cast_signed();
        self.wake(broker, delay_millis);
    }

    /// Delivers a request to a running broker. `reply` is called with the response.
    pub fn request_broker(&mut self, broker: usize, command: Command, reply: Reply) {
        let id = RequestId(self.next_id());
        self.running_broker(broker).replies.insert(id, reply);
        let client = Client { connection: ConnectionId(1), remote: ([127, 0, 0, 1], 1).into() };
        self.push_broker_input(broker, Input::Event(Event::Request { id, client, command }));
    }

    /// Runs one turn of a broker, checks the invariants and executes the turn's actions and disk jobs.
    pub fn broker_turn(&mut self, broker: usize) {
        let (now, mut effects) = (self.clock(broker), TurnEffects::default());
        let RunningBroker { machine, inputs, links, .. } = self.running_broker(broker);
        // The day number matters only for daily statistics.
        let day = 1;
        machine.turn(now, day, inputs, &mut effects);
        links.log = machine.log_state();
        let (failure, deadline) = (machine.take_failure(), machine.next_deadline());
        self.check_invariants(broker);
        for hook in effects.before_persist {
            // The hook writes only after a topic deletion, and disks do not fail in the simulations that delete topics.
            hook(&self.brokers[broker].disk).unwrap();
        }
        effects.actions.into_iter().for_each(|action| self.execute_action(broker, action));
        for job in effects.jobs {
            self.run_disk_job(broker, move |disk| Input::Job(job.run(disk)));
        }
        if let Some(reason) = failure {
            assert!(
                self.brokers[broker].disk.error_count() > 0
                    || self.reference.as_ref().is_some_and(|reference| reference.explains_exit(&reason)),
                "broker {broker} failed although its disk had no error: {reason}"
            );
            self.record_coverage("exits caused by disk errors");
            self.crash_process(broker, Crash::Process);
        } else if self.running_broker(broker).replica().is_ready_to_stop() {
            self.record_coverage("graceful shutdowns");
            self.crash_process(broker, Crash::Process);
        } else {
            self.wake_at(broker, deadline);
            self.run_links(broker);
        }
    }

    fn execute_action(&mut self, broker: usize, action: Action) {
        let config = Arc::clone(&self.brokers[broker].config);
        match action {
            Action::Reply { to, response } => {
                self.running_broker(broker).replies.remove(&to).expect("a request gets only one response")(
                    self, response,
                )
            }
            Action::ForwardToMaster { reply_to, .. } => {
                self.execute_action(broker, Action::Reply { to: reply_to, response: forwarding_refusal() });
            }
            Action::CallPeer { address, command, timeout_millis, then } => {
                self.call_peer(broker, (&address, command, timeout_millis.cast_signed()), then);
            }
            Action::CallUpstream { command, .. } if self.copies_tables => self.call_master(broker, command),
            // This world reads no messages for pulls.
            Action::Pull { pull } => {
                let response =
                    Command { code: mqcontainer::protocol::codes::response::PULL_NOT_FOUND, ..Command::default() };
                self.execute_action(broker, Action::Reply { to: pull.request_id, response });
            }
            Action::FindReplicas => {
                let addresses = (0..self.brokers.len())
                    .filter(|other| *other != broker && self.brokers[*other].group == self.brokers[broker].group)
                    .map(|other| self.processes[other].address.clone())
                    .filter(|address| !address.is_empty());
                self.push_broker_input(broker, Input::Event(Event::ReplicasFound(addresses.collect())));
            }
            Action::FollowMaster { term, master } => self.follow(broker, master.address.map(|address| (term, address))),
            Action::SaveEpochs { content } => {
                self.write_file(broker, config.epoch_file(), Some(content.into()), |result| Event::EpochsSaved {
                    result,
                });
            }
            Action::SaveReplicaFile { file, path, content } => {
                self.write_file(broker, path, content.map(Vec::from), move |result| Event::ReplicaFileSaved {
                    file,
                    result,
                });
            }
            Action::Persist { file, content } => {
                let path = config.store.config_dir().join(file.file_name());
                self.write_file(broker, path, Some(content.run()), move |result| Event::MetadataFileSaved {
                    file,
                    result,
                });
            }
            Action::CheckTransaction { command, .. } => self.on_transaction_check(&command),
            Action::Scan(scan) => {
                let view = self.running_broker(broker).machine.store.view();
                self.run_disk_job(broker, move |_| Input::Event(scan.run(&view)));
            }
            _ => {}
        }
    }

    /// Sends a broker's request to another process. `then` identifies the call in the event that reports its result. An
    /// injected bug may change the request or forge the response.
    fn call_peer(&mut self, broker: usize, (address, mut command, timeout): (&str, Command, i64), then: AfterCall) {
        let on_result = move |world: &mut World, response: Option<Command>| {
            let response = response.ok_or_else(|| "no response".to_owned());
            world.push_broker_input(broker, Input::Event(Event::CallCompleted { then, response }));
        };
        match self.inject_bug_into_request(address, &mut command) {
            None => self.call(broker, (address, command, timeout), on_result),
            forged => on_result(self, forged),
        }
    }

    /// Replaces a file in a disk job, or removes it if `content` is `None`. `to_event` builds the event that reports
    /// the result.
    fn write_file(
        &mut self,
        broker: usize,
        path: PathBuf,
        content: Option<Vec<u8>>,
        to_event: impl FnOnce(Result<(), String>) -> Event + 'static,
    ) {
        self.run_disk_job(broker, move |disk| {
            let result = content.map_or_else(|| disk.remove(&path), |content| disk.replace(&path, &content, None));
            Input::Event(to_event(result.map_err(|error| error.to_string())))
        });
    }

    /// Simulates a job on the I/O pool. The power may fail during the job, most likely during a log truncation.
    fn run_disk_job(&mut self, broker: usize, work: impl FnOnce(&SimDisk) -> Input + 'static) {
        let latency = (self.brokers[broker].hangs_until - self.now).max(1)
            + self.io_rng.below(self.scenario.max_write_millis).cast_signed();
        let step = move |world: &mut World| {
            let (disk, is_truncating) =
                (world.brokers[broker].disk.clone(), world.running_broker(broker).links.is_truncating());
            let is_crash_chosen =
                world.is_fault_phase() && world.io_rng.between(0, if is_truncating { 5 } else { 1_000 }) == 0;
            if is_crash_chosen && world.may_crash_in_disk_jobs {
                disk.crash_after_changes(world.io_rng.below(6), |disk| drop(work(disk)));
                world.record_coverage(if is_truncating {
                    "crashes during log truncation"
                } else {
                    "crashes during a disk job"
                });
                return world.crash_process(broker, Crash::Power);
            }
            world.push_broker_input(broker, work(&disk));
        };
        self.schedule_for_process(self.process_ref(broker), latency, Box::new(step));
    }
}
