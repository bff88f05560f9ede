//! The shell of a broker.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mqcontainer::broker::engine::action::{Action, AfterCall, ConfigFile, RequestId};
use mqcontainer::broker::engine::core::{Client, Core};
use mqcontainer::broker::engine::event::Event;
use mqcontainer::broker::engine::machine::{Before, Host, Input, Inputs, Machine, Writing};
use mqcontainer::broker::ha::controller_mode::Replica;
use mqcontainer::config;
use mqcontainer::env::Disk;
use mqcontainer::protocol::codes::request::CHECK_TRANSACTION_STATE;
use mqcontainer::protocol::command::Command;
use mqcontainer::remoting::ConnectionId;
use mqcontainer::store::{Job, Progress};

use super::links::Links;
use super::network::Reply;
use super::watch::Seen;
use super::{Draws, World, configuration, controllers};
use crate::brokers::surroundings::offset_search;
use crate::disk::{Chance, Crash, SimDisk};

pub struct Broker {
    pub group: usize,
    /// Its number in the group.
    pub place: usize,
    pub config: Arc<config::Broker>,
    pub disk: SimDisk,
    /// No job ends before then.
    pub hangs_until: i64,
    /// What was not synced may be gone at its next start.
    pub may_have_lost: bool,
    pub life: Option<Life>,
}

pub struct Life {
    pub machine: Machine,
    inputs: Inputs,
    replies: BTreeMap<RequestId, Reply>,
    pub links: Links,
    pub seen: Seen,
}

impl Life {
    pub fn replica(&self) -> &Replica {
        self.machine.core.leadership.replica().unwrap()
    }
}

impl Broker {
    pub fn all(draws: &Draws, chance: &mut Chance) -> Vec<Broker> {
        let addresses: Vec<String> = (0..draws.controllers).map(controllers::address).collect();
        let Draws { timeout, all_ack, min_in_sync, .. } = draws;
        let flush = if draws.is_sync { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let text = format!(
            "[[broker]]\nbrokerName = \"g\"\nstorePathRootDir = \"/g\"\nmaxMessageSize = 4096\nmessageDelayLevel = \"1s\"\n\
             enableControllerMode = true\ncontrollerAddr = {addresses:?}\ncontrollerHeartBeatTimeoutMills = {timeout}\n\
             allAckInSyncStateSet = {all_ack}\nminInSyncReplicas = {min_in_sync}\nflushDiskType = \"{flush}\"\n\
             haMaxTimeSlaveNotCatchup = 1500\nhaSendHeartbeatInterval = 1000\nhaHousekeepingInterval = 3000\n\
             transactionTimeOut = 500\ntransactionCheckInterval = 1000\ntransactionCheckMax = 1000\n{}\n",
            crate::brokers::lite::KEYS
        );
        let mut config = configuration(&text).brokers.remove(0);
        // Small files, so that a run crosses several.
        (config.store.commit_log_file_bytes, config.store.consume_queue_file_bytes) = (16 << 10, 20 * 64);
        (config.store.index.hash_slots, config.store.index.entries) = (100, 400);
        let one = |(group, place): (usize, usize)| {
            let mut config = config.clone();
            config.identity.name = format!("g{group}");
            config.controller_mode.as_mut().unwrap().is_learner = place == 3;
            let (config, disk) = (Arc::new(config), SimDisk::new(chance.next()));
            Broker { group, place, config, disk, hangs_until: 0, may_have_lost: false, life: None }
        };
        let places =
            draws.groups.iter().enumerate().flat_map(|(group, size)| (0..*size).map(move |place| (group, place)));
        places.map(one).collect()
    }
}

/// What a turn leaves to the world.
#[derive(Default)]
struct Wishes {
    actions: Vec<Action>,
    jobs: Vec<Job>,
    /// What must be on disk before the tables of this turn.
    before_tables: Vec<Before>,
}

impl Host for Wishes {
    fn write<T>(&mut self, _: Writing, work: impl FnOnce() -> T) -> (T, Duration) {
        (work(), Duration::ZERO)
    }

    fn act(&mut self, _: &Core, action: Action) {
        self.actions.push(match action {
            Action::FindOffsets { search } => Action::Scan(offset_search(*search)),
            action => action,
        });
    }

    fn persist(&mut self, file: ConfigFile, content: Vec<u8>, before: Option<Before>) {
        self.before_tables.extend(before);
        self.actions.push(Action::Persist { file, content });
    }

    fn run(&mut self, job: Job) {
        self.jobs.push(job);
    }
}

impl World {
    pub fn life(&mut self, broker: usize) -> &mut Life {
        self.brokers[broker].life.as_mut().unwrap()
    }

    pub fn open_broker(&mut self, process: usize) {
        let (now, seed) = (self.clock(process), self.chance.next());
        let moves = if self.draws.moves { self.processes[process].life } else { 0 };
        let broker = &mut self.brokers[process];
        Arc::make_mut(&mut broker.config).ports.main = u16::try_from(10_000 + 1_000 * process as u64 + moves).unwrap();
        self.processes[process].address = broker.config.client_endpoint();
        broker.disk.fail_syncs(0);
        broker.disk.fail_writes(0);
        let disk: Arc<dyn Disk> = Arc::new(broker.disk.clone());
        let (store, core) = mqcontainer::broker::open(&broker.config, &disk, now, seed, &Progress::default()).unwrap();
        let (machine, (inputs, replies, seen)) = (Machine::new(store, core), Default::default());
        let links = Links::new(&broker.config, machine.log_state(), now.steady);
        broker.life = Some(Life { machine, inputs, replies, links, seen });
        self.note_losses(process);
    }

    pub fn tell_broker(&mut self, broker: usize, input: Input) {
        self.life(broker).inputs.push(input);
        let pause = self.below(self.draws.turn_pause);
        self.wake(broker, pause);
    }

    pub fn ask_broker(&mut self, broker: usize, command: Command, reply: Reply) {
        let id = RequestId(self.number());
        self.life(broker).replies.insert(id, reply);
        let client = Client { connection: ConnectionId(1), remote: ([127, 0, 0, 1], 1).into() };
        self.tell_broker(broker, Input::Event(Event::Request { id, client, command }));
    }

    pub fn broker_turn(&mut self, broker: usize) {
        let (now, mut wishes) = (self.clock(broker), Wishes::default());
        let Life { machine, inputs, links, .. } = self.life(broker);
        machine.turn(now, 1, inputs, &mut wishes);
        links.log = machine.log_state();
        let (failure, deadline) = (machine.take_failure(), machine.next_deadline());
        self.look_at(broker);
        for before in wishes.before_tables {
            // It writes only after the deletion of a topic, and disks do not fail in the worlds that have those.
            before(&self.brokers[broker].disk).unwrap();
        }
        wishes.actions.into_iter().for_each(|action| self.act(broker, action));
        for job in wishes.jobs {
            self.on_disk(broker, move |disk| Input::Job(job.run(disk)));
        }
        if let Some(reason) = failure {
            assert!(self.brokers[broker].disk.errors() > 0, "broker {broker} fails with a good disk: {reason}");
            self.met("lives ended by their disk");
            self.end(broker, Crash::Process);
        } else if self.life(broker).replica().has_left() {
            self.met("stops in order");
            self.end(broker, Crash::Process);
        } else {
            self.wake_at(broker, deadline);
            self.run_links(broker);
        }
    }

    fn act(&mut self, broker: usize, action: Action) {
        let config = Arc::clone(&self.brokers[broker].config);
        match action {
            Action::Reply { to, response } => {
                self.life(broker).replies.remove(&to).expect("one answer")(self, response)
            }
            Action::CallMember { address, command, timeout_millis, then } => {
                self.call_for(broker, (&address, command, timeout_millis.cast_signed()), then);
            }
            Action::FollowMaster { term, master } => self.follow(broker, master.address.map(|address| (term, address))),
            Action::SaveEpochs { content } => {
                self.write(broker, config.epoch_file(), Some(content.into()), |result| Event::EpochsSaved { result });
            }
            Action::SaveReplicaFile { file, path, content } => {
                self.write(broker, path, content.map(Vec::from), move |result| Event::ReplicaFileSaved {
                    file,
                    result,
                });
            }
            Action::Persist { file, content } => {
                let path = config.store.config_dir().join(file.file_name());
                self.write(broker, path, Some(content), move |result| Event::Persisted { file, result });
            }
            Action::Push { command, .. } if command.code == CHECK_TRANSACTION_STATE => self.checked(&command),
            Action::Scan(scan) => {
                let view = self.life(broker).machine.store.view();
                self.on_disk(broker, move |_| Input::Event(scan.run(&view)));
            }
            _ => {}
        }
    }

    fn call_for(&mut self, broker: usize, (address, mut command, timeout): (&str, Command, i64), then: AfterCall) {
        let heard = move |world: &mut World, answer: Option<Command>| {
            let answer = answer.ok_or_else(|| "no answer".to_owned());
            world.tell_broker(broker, Input::Event(Event::Called { then, answer }));
        };
        match self.tamper(address, &mut command) {
            None => self.call(broker, (address, command, timeout), heard),
            forged => heard(self, forged),
        }
    }

    fn write(
        &mut self,
        broker: usize,
        path: PathBuf,
        content: Option<Vec<u8>>,
        then: impl FnOnce(Result<(), String>) -> Event + 'static,
    ) {
        self.on_disk(broker, move |disk| {
            let done = content.map_or_else(|| disk.remove(&path), |content| disk.replace(&path, &content, None));
            Input::Event(then(done.map_err(|error| error.to_string())))
        });
    }

    /// What the I/O pool does. The power may fail in the midst of it, most of all while a log is cut back.
    fn on_disk(&mut self, broker: usize, work: impl FnOnce(&SimDisk) -> Input + 'static) {
        let takes = (self.brokers[broker].hangs_until - self.now).max(1) + self.below(self.draws.write_millis);
        let step = move |world: &mut World| {
            let (disk, is_cutting) = (world.brokers[broker].disk.clone(), world.life(broker).links.is_cutting());
            if world.is_faulty() && world.below(if is_cutting { 5 } else { 1_000 }) == 0 {
                disk.end_within(world.chance.below(6), |disk| drop(work(disk)));
                world.met(if is_cutting { "crashes within a cut" } else { "crashes within a job" });
                return world.end(broker, Crash::Power);
            }
            world.tell_broker(broker, work(&disk));
        };
        self.in_life(self.who(broker), takes, Box::new(step));
    }
}
