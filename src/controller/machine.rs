//! A whole Controller without sockets, disk or clock, and the order of its turn.

use std::collections::BTreeMap;

use super::election::Circumstances;
use super::error::{Error, OpenError};
use super::groups::Group;
use super::liveness::{Contact, Liveness};
use super::log::Log;
use super::peer::PeerMessage;
use super::requests::Leader;
use super::status::{GroupStatus, Status};
use crate::config;
use crate::protocol::codes::{own, request};
use crate::protocol::command::Command;
use crate::protocol::headers::controller::{ControllerMetadata, ReplicaInfoRequest};
use crate::protocol::headers::lease::ReplicaReport;
use crate::protocol::ids::{Moment, PhysicalOffset, millis};
use crate::protocol::raft::{MemberId, Term};
use crate::protocol::requests::Port;
use crate::raft::Event;

/// Answers that may wait for a commit or a hand-over.
const WAITING_MAX: usize = 4_096;

/// No replica is added to an entry of that length, which is about 10,000 groups of three.
const ENTRY_BYTES_MAX: usize = 4 << 20;

/// A leader has five turns a second. After this long without one it was stopped itself, and the silence of masters says nothing.
const STALL_MILLIS: i64 = 1_000;

/// Names one [`Output::Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeId(pub u64);

/// What has happened. `R` is where the answer to a request goes.
#[derive(Debug)]
pub enum Input<R> {
    /// Of a broker, a tool or another Controller; each gets one [`Output::Answer`].
    Request {
        /// On which it came.
        connection: u64,
        /// The request.
        command: Command,
        /// For its answer.
        reply: R,
    },
    /// A connection has ended, after its last request.
    Closed {
        /// Which.
        connection: u64,
    },
    /// The host of a probed address says that nobody listens there.
    Refused {
        /// Which.
        probe: ProbeId,
    },
    /// [`Output::Save`] has ended.
    Saved(Result<(), String>),
}

/// What is to be done.
#[derive(Debug)]
pub enum Output<R> {
    /// Answer a request.
    Answer {
        /// That of the request.
        reply: R,
        /// The answer.
        command: Command,
    },
    /// Send a request to another Controller; it may be lost.
    Tell {
        /// Its address.
        address: String,
        /// The request.
        command: Command,
    },
    /// Send a request to a broker, one way; it may be lost.
    Notify {
        /// Its address.
        address: String,
        /// The request.
        command: Command,
    },
    /// Try to connect; only [`Input::Refused`] is of interest.
    Probe {
        /// Where.
        address: String,
        /// Comes back.
        probe: ProbeId,
    },
    /// Replace the file, atomically and durably; one at a time.
    Save {
        /// All of it.
        content: Vec<u8>,
    },
    /// Write changed keys to `configStorePath`, and answer then.
    Reconfigured {
        /// That of the request.
        reply: R,
        /// They are in effect already.
        changes: Vec<config::Change>,
    },
}

/// One Controller.
#[derive(Debug)]
pub struct Machine<R> {
    config: config::Controller,
    log: Log,
    liveness: Liveness,
    peers: BTreeMap<MemberId, Contact>,
    /// The term in which it leads, and its first entry.
    leads: Option<(Term, PhysicalOffset)>,
    /// For the leader: those of this turn, and elections that wait for a hand-over.
    requests: Vec<(Command, R)>,
    /// Broker names of which there is news.
    touched: Vec<String>,
    /// Whether the groups differ from the newest entry.
    has_changes: bool,
    /// What goes out when that entry is committed.
    held: Vec<(PhysicalOffset, Output<R>)>,
    probes: u64,
    now: Moment,
    /// Since when it has run without a stall.
    awake_since: Moment,
    /// When all groups are looked at: at the first deadline of any.
    scan_at: Moment,
    /// A scan came while it could not decide.
    owes_scan: bool,
}

impl<R> Machine<R> {
    /// With the content of the last [`Output::Save`], if there was one. `seed` should differ from start to start.
    ///
    /// # Errors
    /// The file is damaged, or of other members.
    pub fn open(config: config::Controller, file: Option<&[u8]>, now: Moment, seed: u64) -> Result<Self, OpenError> {
        Ok(Machine {
            log: Log::open(&config, file, now, seed)?,
            config,
            liveness: Liveness::default(),
            peers: BTreeMap::new(),
            leads: None,
            requests: Vec::new(),
            touched: Vec::new(),
            has_changes: false,
            held: Vec::new(),
            probes: 0,
            now,
            awake_since: now,
            scan_at: now,
            owes_scan: false,
        })
    }

    /// Begins anew from its file. Changed keys stay, and a probe that is still under way is not taken for a later one.
    pub(super) fn reopen(&mut self, file: Option<&[u8]>, now: Moment, seed: u64) -> Result<(), OpenError> {
        *self = Machine { probes: self.probes, ..Machine::open(self.config.clone(), file, now, seed)? };
        Ok(())
    }

    /// When a turn is due although nothing has happened.
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        self.log.next_deadline().min(self.scan_at)
    }

    /// Takes in what has happened, decides if it leads, makes one entry of all changes, and lets out what is committed.
    pub fn turn(&mut self, now: Moment, inputs: Vec<Input<R>>, outputs: &mut Vec<Output<R>>) {
        if self.leads.is_some() && now.since(self.now) > STALL_MILLIS {
            self.awake_since = now;
        }
        self.now = now;
        self.log.elapse(now);
        for input in inputs {
            self.take(input, outputs);
        }
        self.log.upkeep();
        self.follow_leadership(outputs);
        if now >= self.scan_at {
            (self.scan_at, self.owes_scan) = (now.plus(millis(self.config.scan_interval)), true);
            self.liveness.forget_strangers(now, &self.log.groups);
        }
        match self.circumstances() {
            Some(at) => self.lead(at, outputs),
            None => {
                self.owes_scan = true;
                self.touched.clear();
                // A leader is sure again, or steps down, within an election time.
                if self.leads.is_none() {
                    self.abandon(outputs);
                }
            }
        }
        self.let_out(outputs);
    }

    /// What it knows now.
    #[must_use]
    pub fn status(&self, now: Moment) -> Status {
        let show = |group: &Group| GroupStatus {
            cluster: group.cluster.clone(),
            name: group.name.clone(),
            master: group.master_id(),
            master_address: group.master_address().map(str::to_owned),
            master_epoch: group.master_epoch,
            in_sync: group.in_sync.clone(),
            alive: group.ids().filter(|id| self.liveness.is_alive(&group.name, *id, now)).collect(),
            elections: self.liveness.watches.get(&group.name).map(|watch| watch.elections).unwrap_or_default(),
        };
        Status {
            raft: self.log.member().raft_status(),
            catches_up: self.log.member().raft().doubt().is_some(),
            disk_trouble: self.log.disk_trouble.as_ref().map(|(reason, _)| reason.clone()),
            file_bytes: self.log.file_bytes,
            appends: self.log.appends,
            groups: self.log.groups.values().map(show).collect(),
        }
    }

    /// Whether a replica of that name has registered with this address.
    pub(super) fn knows(&self, name: &str, address: &str) -> bool {
        self.log.groups.get(name).is_some_and(|group| group.replicas.iter().any(|replica| replica.address == address))
    }

    fn take(&mut self, input: Input<R>, outputs: &mut Vec<Output<R>>) {
        match input {
            Input::Request { command, reply, .. } if command.code == request::UPDATE_CONTROLLER_CONFIG => {
                outputs.push(self.reconfigure(&String::from_utf8_lossy(&command.body.to_bytes()), reply));
            }
            Input::Request { connection, command, reply } => match self.answer(connection, &command) {
                Ok(None) => self.requests.push((command, reply)),
                Ok(Some(command)) => outputs.push(Output::Answer { reply, command }),
                Err(error) => outputs.push(Output::Answer { reply, command: error.answer() }),
            },
            Input::Closed { connection } => {
                self.touched.extend(self.liveness.change(Contact::Open(connection), Contact::Closed));
                for (member, contact) in
                    self.peers.iter_mut().filter(|(_, contact)| **contact == Contact::Open(connection))
                {
                    *contact = probe(&mut self.probes, self.config.address_of(member.0), outputs);
                }
            }
            Input::Refused { probe } => {
                self.touched.extend(self.liveness.change(Contact::Probed(probe), Contact::Ended));
                for (member, _) in self.peers.extract_if(.., |_, contact| *contact == Contact::Probed(probe)) {
                    self.log.tell(Event::Gone { member });
                }
            }
            Input::Saved(result) => self.log.written(result),
        }
    }

    /// What any Controller answers; none when it is for the leader.
    fn answer(&mut self, connection: u64, command: &Command) -> Result<Option<Command>, Error> {
        let mut answer = Command::default();
        match command.code {
            own::CONTROLLER_PEER => {
                let message = PeerMessage::decode(command, &self.config)?;
                self.peers.insert(message.from, Contact::Open(connection));
                self.log.hear(message)?;
            }
            request::BROKER_HEARTBEAT => {
                let timeout = millis(self.config.heartbeat_timeout);
                self.touched.push(self.liveness.record(self.now, connection, command, timeout)?);
                if ReplicaReport::decode(&command.ext).is_ok() {
                    return self.leave_to_leader();
                }
            }
            request::CONTROLLER_GET_METADATA_INFO => answer = self.metadata(),
            request::GET_CONTROLLER_CONFIG => {
                answer.body = config::properties_text(&self.config.effective()).into_bytes().into()
            }
            code if Port::Controller.terms(code).is_some() => return self.leave_to_leader(),
            code => return Err(Error::Unsupported(code)),
        }
        Ok(Some(answer))
    }

    fn reconfigure(&mut self, text: &str, reply: R) -> Output<R> {
        let (config, changes) = match self.config.update(text) {
            Ok(updated) => updated,
            Err(errors) => return Output::Answer { reply, command: Error::from(errors).answer() },
        };
        for config::Change { key, from, to, .. } in &changes {
            tracing::info!(key, from, to, "the Controller's configuration is changed");
        }
        (self.config, self.scan_at) = (config, self.now);
        match self.config.changes_file {
            Some(_) => Output::Reconfigured { reply, changes },
            None => Output::Answer { reply, command: Command::default() },
        }
    }

    fn leave_to_leader(&self) -> Result<Option<Command>, Error> {
        if self.requests.len() + self.held.len() < WAITING_MAX { Ok(None) } else { Err(Error::Busy) }
    }

    fn metadata(&self) -> Command {
        let (config, leader) = (&self.config, self.log.member().raft().leader());
        let peers: String =
            config.peers.iter().map(|peer| format!("{}:{};", config.id_of(peer.member), peer.address)).collect();
        let leader_id = leader.map(|leader| config.id_of(leader.0));
        let header = ControllerMetadata {
            group: Some(&config.group),
            leader_id: leader_id.as_deref(),
            leader_address: leader.map(|leader| config.address_of(leader.0)),
            is_leader: leader == Some(MemberId(config.me)),
            peers: Some(&peers),
        };
        let mut answer = Command::default();
        header.encode(&mut answer.ext);
        answer
    }

    /// Sends all who wait to the leader. What they have changed may yet be committed.
    pub(super) fn abandon(&mut self, outputs: &mut Vec<Output<R>>) {
        let leader = self.log.member().raft().leader().filter(|leader| leader.0 != self.config.me);
        let refusal =
            leader.map_or(Error::NoLeader, |leader| Error::NotLeader(self.config.address_of(leader.0).to_owned()));
        let held = self.held.drain(..).filter_map(|(_, output)| match output {
            Output::Answer { reply, .. } => Some(reply),
            _ => None,
        });
        let waiting = held.chain(self.requests.drain(..).map(|(_, reply)| reply));
        outputs.extend(waiting.map(|reply| Output::Answer { reply, command: refusal.answer() }));
    }

    fn follow_leadership(&mut self, outputs: &mut Vec<Output<R>>) {
        if self.log.leads_in() == self.leads.map(|(term, _)| term) {
            return;
        }
        if self.leads.is_some() {
            self.abandon(outputs);
        }
        self.leads = self.log.leads_in().map(|term| (term, self.log.end()));
        if self.leads.is_some() {
            self.liveness.begin_term();
            self.owes_scan = true;
        }
    }

    /// None unless it is sure to be the only leader.
    fn circumstances(&self) -> Option<Circumstances> {
        Some(Circumstances {
            now: self.now,
            confirmed_at: self.log.confirmed_at()?,
            inherited: self.log.inherited().max(self.awake_since),
            unheard_silent_at: self.awake_since.plus(millis(self.config.heartbeat_timeout)),
            elects_unclean: self.config.elects_unclean,
        })
    }

    /// Requests come first, so that an operator's choice goes before the Controller's; leases last, so that they tell of every election.
    fn lead(&mut self, at: Circumstances, outputs: &mut Vec<Output<R>>) {
        let is_heartbeat = |(command, _): &(Command, R)| command.code == request::BROKER_HEARTBEAT;
        let (heartbeats, others): (Vec<_>, Vec<_>) = self.requests.drain(..).partition(is_heartbeat);
        for (command, reply) in others {
            self.touched.push(broker_name(&command).to_owned());
            self.serve(at, command, reply);
        }
        if std::mem::take(&mut self.owes_scan) {
            self.touched = self.log.groups.keys().cloned().collect();
        }
        for name in std::mem::take(&mut self.touched) {
            let due = self.decide(at, &name, |leader| leader.election(&name).ok()?.supervise());
            self.scan_at = due.map_or(self.scan_at, |due| due.min(self.scan_at));
            self.probe_closed(&name, outputs);
        }
        for (command, reply) in heartbeats {
            self.serve(at, command, reply);
        }
        if std::mem::take(&mut self.has_changes) {
            self.log.append();
        }
    }

    fn serve(&mut self, at: Circumstances, command: Command, reply: R) {
        let name = broker_name(&command);
        let answer = match self.decide(at, name, |leader| leader.answer(&command)) {
            Ok(Some(answer)) => answer,
            Ok(None) => return self.requests.push((command, reply)),
            Err(error) => error.answer(),
        };
        // A slow disk holds up the leases of no group but the one that has changed.
        let rests_on = match self.liveness.watches.get(name).zip(self.leads) {
            Some((watch, (_, first))) if command.code == request::BROKER_HEARTBEAT => {
                watch.tenure.changed_in.max(first)
            }
            _ => self.newest_entry(),
        };
        self.held.push((rests_on, Output::Answer { reply, command: answer }));
    }

    /// The entry that holds the groups as they are now, or will at the end of the turn.
    fn newest_entry(&self) -> PhysicalOffset {
        self.log.end() + i64::from(self.has_changes)
    }

    /// Makes a decision about one name, and sees to what follows from it.
    fn decide<T>(&mut self, at: Circumstances, name: &str, decision: impl FnOnce(&mut Leader<'_>) -> T) -> T {
        let (before, roles) = (self.log.groups.get(name).cloned(), self.roles(name));
        let has_room = self.log.entry_bytes() < ENTRY_BYTES_MAX;
        let decided =
            decision(&mut Leader { groups: &mut self.log.groups, liveness: &mut self.liveness, at, has_room });
        if self.log.groups.get(name) != before.as_ref() {
            self.has_changes = true;
            self.liveness.watches.entry(name.to_owned()).or_default().tenure.changed_in = self.newest_entry();
        }
        if self.roles(name) != roles {
            self.notify(name);
        }
        decided
    }

    /// What replicas are told of at once: the master epoch, and whether the master is to hand over.
    fn roles(&self, name: &str) -> (i32, bool) {
        let hands_over = self.liveness.watches.get(name).is_some_and(|watch| watch.tenure.hands_over);
        (self.log.groups.get(name).map_or(0, |group| group.master_epoch), hands_over)
    }

    /// Java's brokers take their roles from a notice; ours send a heartbeat and take them from its answer.
    fn notify(&mut self, name: &str) {
        let Some((group, watch)) = self.log.groups.get(name).zip(self.liveness.watches.get(name)) else { return };
        let tells_java = self.config.notifies && group.master.is_some() && !watch.tenure.hands_over;
        for replica in &group.replicas {
            if watch.alive(replica.id, self.now).is_some_and(|heard| tells_java || heard.report.is_some()) {
                let command = Command { code: request::NOTIFY_BROKER_ROLE_CHANGED, ..group.master_answer() };
                self.held.push((self.newest_entry(), Output::Notify { address: replica.address.clone(), command }));
            }
        }
    }

    fn probe_closed(&mut self, name: &str, outputs: &mut Vec<Output<R>>) {
        let Some((group, watch)) = self.log.groups.get(name).zip(self.liveness.watches.get_mut(name)) else { return };
        for (id, heard) in &mut watch.heard {
            if heard.contact == Contact::Closed
                && group.replica(*id).is_some_and(|replica| replica.address == heard.address)
            {
                heard.contact = probe(&mut self.probes, &heard.address, outputs);
            }
        }
    }

    fn let_out(&mut self, outputs: &mut Vec<Output<R>>) {
        let committed = self.log.member().raft().committed();
        outputs.extend(self.held.extract_if(.., |(entry, _)| *entry <= committed).map(|(_, output)| output));
        for (to, message) in self.log.outbox.drain(..) {
            let address = self.config.address_of(to.0).to_owned();
            outputs.push(Output::Tell { address, command: message.encode(&self.config.group, to) });
        }
        outputs.extend(self.log.take_unsaved().map(|content| Output::Save { content }));
    }
}

fn probe<R>(probes: &mut u64, address: &str, outputs: &mut Vec<Output<R>>) -> Contact {
    *probes += 1;
    outputs.push(Output::Probe { address: address.to_owned(), probe: ProbeId(*probes) });
    Contact::Probed(ProbeId(*probes))
}

/// Read as its handler reads it.
fn broker_name(command: &Command) -> &str {
    ReplicaInfoRequest::decode(&command.ext).map_or("", |header| header.broker_name)
}
