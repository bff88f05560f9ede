//! Controllers, their disks and the network between them.

use std::collections::BTreeMap;
use std::path::Path;

use mqcontainer::config::{self, Config};
use mqcontainer::container::outside;
use mqcontainer::controller::{GroupStatus, Input, Machine, Output};
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ids::Moment;
use mqcontainer::raft::Role;

use crate::support::chance::Chance;

const STEP_MILLIS: i64 = 10;
const HEARTBEAT_MILLIS: i64 = 250;
pub const TIMEOUT_MILLIS: i64 = 2_000;

/// The connections of Controllers are numbered from here on; those of replicas by their ids.
const PEER_CONNECTIONS: u64 = 100;

/// Who waits for an answer.
#[derive(Clone, Copy, Debug)]
pub enum Caller {
    Nobody,
    Test(usize),
    Replica { id: i64, sent: i64 },
}

pub struct Node {
    pub config: config::Controller,
    pub machine: Option<Machine<Caller>>,
    pub file: Option<Vec<u8>>,
    pub disk_fails: bool,
    /// What a write takes at least.
    pub write_millis: i64,
    /// With the time at which it is done.
    writing: Option<(i64, Vec<u8>)>,
    inbox: Vec<(i64, Input<Caller>)>,
}

/// A replica of the broker `b`.
#[derive(Default)]
pub struct Replica {
    /// Further fields of its heartbeats.
    pub says: String,
    /// The Controllers that do not hear it.
    pub unheard_by: Vec<usize>,
    pub has_ended: bool,
    pub leased_until: i64,
    pub last_answer: Command,
}

pub struct World {
    pub now: i64,
    pub chance: Chance,
    pub nodes: Vec<Node>,
    pub replicas: BTreeMap<i64, Replica>,
    /// From, to.
    pub cuts: Vec<(usize, usize)>,
    pub loss_permille: i64,
    pub delay_max: i64,
    pub answers: Vec<Option<Command>>,
    pub notices: Vec<(String, Command)>,
    /// What any replica was told, by epoch.
    pub masters: BTreeMap<i64, Option<i64>>,
}

/// A request about the broker `b`, with further fields as `name=value`.
pub fn command(code: i32, fields: &str, body: &str) -> Command {
    let mut command = Command { code, body: body.as_bytes().to_vec().into(), ..Command::default() };
    let all = format!("clusterName=c brokerName=b {fields}");
    let fields: BTreeMap<&str, &str> = all.split_whitespace().map(|field| field.split_once('=').unwrap()).collect();
    fields.into_iter().for_each(|(name, value)| command.ext.set(name, value));
    command
}

pub fn number(command: &Command, field: &str) -> Option<i64> {
    command.ext.get(field).map(|text| text.parse().unwrap())
}

impl World {
    /// So many Controllers that have a leader.
    pub fn new(size: usize, seed: u64) -> World {
        let peers: Vec<String> = (0..size).map(|number| format!("n{number}-controller{number}:9878")).collect();
        let node = |number: usize| {
            let text =
                format!("[controller]\ncontrollerDLegerPeers = {peers:?}\ncontrollerDLegerSelfId = \"n{number}\"");
            let config = Config::load(Path::new("c.toml"), text.as_bytes(), &outside()).unwrap().0.controller.unwrap();
            Node {
                config,
                machine: None,
                file: None,
                disk_fails: false,
                write_millis: 0,
                writing: None,
                inbox: Vec::new(),
            }
        };
        let mut world = World {
            now: 0,
            chance: Chance::new(seed),
            nodes: (0..size).map(node).collect(),
            replicas: BTreeMap::new(),
            cuts: Vec::new(),
            loss_permille: 0,
            delay_max: 0,
            answers: Vec::new(),
            notices: Vec::new(),
            masters: BTreeMap::new(),
        };
        (0..size).for_each(|node| world.start(node));
        world.until("all have the first entry", |world| world.is_settled());
        world
    }

    /// With a replica for each of these heartbeats, all in sync, the first one master.
    pub fn with_group(size: usize, seed: u64, says: &[&str]) -> World {
        let mut world = World::new(size, seed);
        for says in says {
            world.add_replica(says);
            world.ask(1002, "brokerId=1", "");
        }
        let ids: Vec<&i64> = world.replicas.keys().collect();
        let set = format!(r#"{{"syncStateSet":{ids:?},"syncStateSetEpoch":1}}"#);
        assert_eq!(world.ask(1001, "masterBrokerId=1 masterEpoch=1", &set).code, 0);
        world.pass(2 * TIMEOUT_MILLIS);
        world
    }

    pub fn add_replica(&mut self, says: &str) {
        let id = number(&self.ask(1012, "", ""), "nextBrokerId").unwrap();
        assert_eq!(self.ask(1013, &format!("appliedBrokerId={id} registerCheckCode=replica{id}:1;7"), "").code, 0);
        self.replicas.insert(id, Replica { says: says.to_owned(), ..Replica::default() });
        self.pass(HEARTBEAT_MILLIS + 100);
    }

    pub fn replica(&mut self, id: i64) -> &mut Replica {
        self.replicas.get_mut(&id).unwrap()
    }

    pub fn silence(&mut self, id: i64) {
        self.replica(id).unheard_by = (0..self.nodes.len()).collect();
    }

    pub fn hang_up(&mut self, connection: u64) {
        // After all that was said on it.
        let at = self.now + self.delay_max;
        self.nodes.iter_mut().for_each(|node| node.inbox.push((at, Input::Closed { connection })));
    }

    pub fn kill_replica(&mut self, id: i64) {
        self.silence(id);
        self.replica(id).has_ended = true;
        self.hang_up(id.unsigned_abs());
    }

    pub fn start(&mut self, node: usize) {
        let Node { config, machine, file, inbox, .. } = &mut self.nodes[node];
        inbox.clear();
        *machine = Some(Machine::open(config.clone(), file.as_deref(), Moment(self.now), self.chance.next()).unwrap());
    }

    /// A write that was under way is on the disk or not.
    pub fn kill(&mut self, node: usize) {
        let Node { machine, file, writing, .. } = &mut self.nodes[node];
        *machine = None;
        if let Some((_, content)) = writing.take().filter(|_| self.chance.permille(500)) {
            *file = Some(content);
        }
        self.hang_up(PEER_CONNECTIONS + node as u64);
    }

    pub fn isolate(&mut self, node: usize) {
        self.cuts.extend((0..self.nodes.len()).flat_map(|other| [(node, other), (other, node)]));
    }

    /// That of the newest term.
    pub fn leader(&self) -> Option<usize> {
        let status = |node: usize| Some((self.nodes[node].machine.as_ref()?.status(Moment(self.now)).raft, node));
        let leaders = (0..self.nodes.len()).filter_map(status).filter(|(raft, _)| raft.role == Role::Leader);
        leaders.max_by_key(|(raft, _)| raft.term).map(|(_, node)| node)
    }

    /// There is a leader, and all have the same entry on their disks, without doubt.
    pub fn is_settled(&self) -> bool {
        let entry = |node: &Node| {
            let text = String::from_utf8(node.file.clone()?).unwrap();
            text.lines().last().filter(|_| !text.contains("doubt")).map(str::to_owned)
        };
        self.leader().is_some()
            && self.nodes.iter().all(|node| entry(node).is_some() && entry(node) == entry(&self.nodes[0]))
    }

    /// As the leader has them.
    pub fn groups(&self) -> Vec<GroupStatus> {
        let machine = self.leader().and_then(|leader| self.nodes[leader].machine.as_ref());
        machine.map(|machine| machine.status(Moment(self.now)).groups).unwrap_or_default()
    }

    pub fn master(&self) -> Option<i64> {
        self.groups().first()?.master
    }

    /// Returns where its answer will be.
    pub fn put(&mut self, node: usize, command: Command) -> usize {
        let call = self.answers.len();
        self.answers.push(None);
        self.nodes[node].inbox.push((self.now, Input::Request { connection: 0, command, reply: Caller::Test(call) }));
        call
    }

    pub fn answer(&mut self, call: usize) -> Command {
        self.until("an answer", |world| world.answers[call].is_some());
        self.answers[call].clone().unwrap()
    }

    pub fn ask(&mut self, code: i32, fields: &str, body: &str) -> Command {
        let call = self.put(self.leader().unwrap(), command(code, fields, body));
        self.answer(call)
    }

    /// Returns how long it took.
    pub fn until(&mut self, what: &str, holds: impl Fn(&World) -> bool) -> i64 {
        let began = self.now;
        while !holds(self) {
            assert!(self.now - began < 60_000, "never: {what}");
            self.step();
        }
        self.now - began
    }

    pub fn pass(&mut self, millis: i64) {
        (0..millis / STEP_MILLIS).for_each(|_| self.step());
    }

    fn step(&mut self) {
        self.now += STEP_MILLIS;
        if self.now % HEARTBEAT_MILLIS == 0 {
            self.send_heartbeats();
        }
        for node in 0..self.nodes.len() {
            for output in self.nodes[node].turn(self.now) {
                self.carry_out(node, output);
            }
        }
        let holders = self.replicas.values().filter(|replica| !replica.has_ended && replica.leased_until > self.now);
        assert!(holders.count() <= 1, "two leases at {}", self.now);
    }

    fn send_heartbeats(&mut self) {
        for (&id, Replica { says, unheard_by, .. }) in &self.replicas {
            let fields =
                format!("brokerId={id} brokerAddr=replica{id}:1 heartbeatTimeoutMills={TIMEOUT_MILLIS} {says}");
            let (heartbeat, reply) = (command(904, &fields, ""), Caller::Replica { id, sent: self.now });
            for (_, node) in self.nodes.iter_mut().enumerate().filter(|(node, _)| !unheard_by.contains(node)) {
                node.inbox.push((
                    self.now,
                    Input::Request { connection: id.unsigned_abs(), command: heartbeat.clone(), reply },
                ));
            }
        }
    }

    fn carry_out(&mut self, from: usize, output: Output<Caller>) {
        let numbered = |address: &str, kind: &str| address.strip_prefix(kind)?.split(':').next()?.parse::<u8>().ok();
        let later = self.now + self.chance.between(0, self.delay_max);
        match output {
            Output::Answer { reply: Caller::Nobody, command } => assert_eq!(command.remark, None),
            Output::Answer { reply: Caller::Test(call), command } => {
                assert!(self.answers[call].replace(command).is_none())
            }
            Output::Answer { reply: Caller::Replica { id, sent }, command } => {
                let Some(lease) = number(&command, "leaseMillis") else { return };
                let (epoch, master) = (number(&command, "masterEpoch").unwrap(), number(&command, "masterBrokerId"));
                assert_eq!(*self.masters.entry(epoch).or_insert(master), master, "two masters of epoch {epoch}");
                let replica = self.replica(id);
                (replica.leased_until, replica.last_answer) = (replica.leased_until.max(sent + lease), command);
            }
            Output::Tell { address, command } => {
                let to = usize::from(numbered(&address, "controller").unwrap());
                if !self.cuts.contains(&(from, to)) && !self.chance.permille(self.loss_permille) {
                    let connection = PEER_CONNECTIONS + from as u64;
                    self.nodes[to].inbox.push((later, Input::Request { connection, command, reply: Caller::Nobody }));
                }
            }
            Output::Notify { address, command } => self.notices.push((address, command)),
            Output::Probe { address, probe } => {
                let controller = numbered(&address, "controller")
                    .is_some_and(|node| self.nodes[usize::from(node)].machine.is_none());
                if controller || numbered(&address, "replica").is_some_and(|id| self.replicas[&id.into()].has_ended) {
                    self.nodes[from].inbox.push((later, Input::Refused { probe }));
                }
            }
            Output::Save { content } => {
                let Node { writing, write_millis, .. } = &mut self.nodes[from];
                assert!(writing.replace((later + *write_millis, content)).is_none());
            }
            Output::Reconfigured { .. } => unreachable!("none has a configStorePath"),
        }
    }
}

impl Node {
    /// Only when something has come, or the machine has asked for it.
    fn turn(&mut self, now: i64) -> Vec<Output<Caller>> {
        let mut inputs: Vec<_> = self.inbox.extract_if(.., |(at, _)| *at <= now).map(|(_, input)| input).collect();
        match self.writing.take_if(|(at, _)| *at <= now) {
            Some(_) if self.disk_fails => inputs.push(Input::Saved(Err("no space".to_owned()))),
            Some((_, content)) => {
                self.file = Some(content);
                inputs.push(Input::Saved(Ok(())));
            }
            None => {}
        }
        let mut outputs = Vec::new();
        if let Some(machine) =
            self.machine.as_mut().filter(|machine| !inputs.is_empty() || machine.next_deadline().0 <= now)
        {
            machine.turn(Moment(now), inputs, &mut outputs);
        }
        outputs
    }
}
