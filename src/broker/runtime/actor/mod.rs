//! The actor task of a broker. It passes inputs to the machine and carries out the resulting actions.
//!
//! ```text
//! wait for an input -> drain mailbox and results -> run one turn -> carry out its actions (host.rs) -> wait
//! until it is told to stop or the store fails (shutdown.rs)
//! ```
//!
//! Jobs for the I/O pool are in `io_jobs.rs`, requests to clients in `client_calls.rs`, requests to other brokers in
//! `broker_calls.rs`, and the I/O of a DLedger member in `dledger.rs`.
//!
//! The core decides what a request means, the store what happens on disk, and the machine what comes first. The actor
//! decides none of these.

mod assignment;
mod backpressure;
mod batching;
mod broker_calls;
mod client_calls;
mod connections;
mod controller_mode;
mod dledger;
mod fast_failure;
mod host;
mod io_jobs;
mod low_load_path;
mod replication;
mod shutdown;
mod time_slice;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hashbrown::HashMap;
use tokio::sync::watch;

use crate::env::mailbox::{Receiver, Sender, oneshot};
use crate::env::{Device, Env, Job, Share, let_others_run};
use crate::protocol::ids::{Moment, Now};
use crate::protocol::raft::Envelope;
use crate::remoting::{Charge, Client, Connection, ConnectionId, ReadPermit, ReplySlot};
use crate::replication::Incoming;
use crate::replication::following::Leader;
use crate::replication::sender::LogState;
use crate::store::{JobDone, Read};

use self::backpressure::Backpressure;
use self::replication::INCOMING_MAX;
use super::handle::{Control, Exit, Mail};
use super::readers::Readers;
use crate::broker::engine::action::Announcement;
use crate::broker::engine::core;
use crate::broker::engine::event::{Event, Pulled};
use crate::broker::engine::machine::{Input, Inputs, Machine};
use crate::broker::engine::request::{RequestId, ok};
use crate::broker::ha::acting_master::escape::Escaped;
use crate::broker::ha::controller_mode::ReplicaStatus;
use crate::broker::ha::dledger::RaftStatus;
use crate::broker::ha::member_group::{Members, Presence};
use crate::broker::ha::replication::catch_up::Copying;
use crate::broker::ha::upstream::Upstream;
use crate::broker::metrics::collector::Begun;
use crate::broker::metrics::handler::pairs;
use crate::broker::metrics::stages::Stages;
use crate::broker::pull::long_poll::Pull;
use batching::Crowd;
pub use dledger::LocalLinks;
use dledger::{ENVELOPES_MAX, Followed, ends_write};
use fast_failure::Standstills;
pub(super) use fast_failure::is_send;
use low_load_path::Quiet;
use time_slice::{TURN_BYTES, TURN_REQUESTS, Turn};

/// Results taken at a time.
const RESULTS_MAX: usize = 512;

/// The wall clock may jump, so the actor looks at it at least this often.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// The calendar is asked for the day this often.
const DAY_KNOWN_MILLIS: i64 = 1_000;

/// What readers, the I/O pool and clients report back.
pub(crate) enum Inbound {
    /// Something for the core.
    Event(Event),
    /// A scan has read messages for responses, and their connections are charged for them.
    Charged { event: Event, charges: Vec<Charge> },
    /// Such a scan has read nothing, because these connections have no room.
    Postponed { event: Event, congested: Vec<Connection> },
    /// One of them has room again, or has closed.
    Relieved { connection: ConnectionId, permit: Option<ReadPermit> },
    /// A pull that found nothing; its reply slot comes back with it.
    NothingPulled { pull: Box<Pull>, read: Read, slot: ReplySlot },
    /// A job of the store has ended.
    Job(JobDone),
    /// A job was lost, because it panicked.
    JobLost,
    /// A slave wants to know when the topics and groups that it has fetched are on disk.
    AwaitTables(oneshot::Sender<()>),
}

/// Everything that an actor starts with, beside its machine.
pub(crate) struct Parts {
    pub(crate) env: Env,
    pub(crate) owner: Arc<str>,
    pub(super) config_folder: PathBuf,
    pub(crate) mailbox: Receiver<Mail>,
    pub(crate) control: Receiver<Control>,
    /// Connections have ended of which `control` had no room to say so.
    pub(crate) missed: Arc<AtomicBool>,
    pub(super) inbound: Receiver<Inbound>,
    /// From the links to other members of the group.
    pub(crate) incoming: Receiver<Incoming>,
    /// What those links know of the log.
    pub(crate) log: watch::Sender<LogState>,
    pub(crate) epoch_file: PathBuf,
    pub(super) slaves_file: PathBuf,
    pub(crate) results: Sender<Inbound>,
    pub(super) announce: watch::Sender<Announcement>,
    /// Whether its log follows another one now.
    pub(crate) follows: watch::Sender<bool>,
    /// Whether it acts for its master, or still delivers what it has begun then.
    pub(crate) acts: watch::Sender<bool>,
    /// Whether the broker takes part in its group.
    pub(crate) presence: watch::Sender<Presence>,
    /// Who is there, as the NameServers say.
    pub(crate) members: watch::Receiver<Option<Members>>,
    /// Where a slave's master is.
    pub(crate) upstream: Arc<watch::Sender<Upstream>>,
    /// Calls other brokers.
    pub(crate) client: Client,
    /// Brings messages to other masters.
    pub(crate) escapes: Sender<Escaped>,
    pub(super) name_servers: super::startup::NameServers,
    /// What other members of a DLedger group say.
    pub(super) posts: Receiver<crate::raft::Event>,
    /// What is said to them.
    pub(crate) envelopes: Sender<Envelope>,
    /// Those that live in this process.
    pub(super) local_links: watch::Receiver<LocalLinks>,
    /// Whom the log of a member follows.
    pub(crate) leader: watch::Sender<Leader>,
    pub(crate) raft_status: watch::Sender<Option<RaftStatus>>,
    pub(super) replica_status: watch::Sender<Option<ReplicaStatus>>,
    /// How far a copy is.
    pub(crate) copying: watch::Sender<Option<Copying>>,
    pub(super) state_file: PathBuf,
    pub(crate) readers: Readers,
    pub(crate) share: Share,
    /// Where the log is.
    pub(crate) device: Arc<Device>,
    pub(crate) stages: Arc<Stages>,
}

/// A broker's machine and what carries it.
pub(crate) struct Actor {
    machine: Machine,
    inputs: Inputs,
    pulled: Vec<Pulled>,
    shell: Shell,
}

/// What a machine does not have: the runtime, clients, other brokers, files.
struct Shell {
    parts: Parts,
    slots: HashMap<RequestId, ReplySlot>,
    connections: HashMap<ConnectionId, Connection>,
    backpressure: Backpressure,
    next_request: u64,
    crowd: Crowd,
    standstills: Standstills,
    turn: Turn,
    quiet: Quiet,
    /// Jobs that the pool did not take yet.
    jobs: VecDeque<Job>,
    /// Jobs and file writes under way.
    under_way: usize,
    /// What links know of the log.
    published: LogState,
    /// What the container knows of this copy.
    copying: Option<Copying>,
    followed: Followed,
    /// Who waits for a master to hand over.
    handing_over: Option<oneshot::Sender<()>>,
    /// Who waits for topics and groups to be on disk.
    awaits_tables: Option<oneshot::Sender<()>>,
    day: i64,
    day_known: Option<Moment>,
}

/// What has come since the last turn.
#[derive(Default)]
struct Waiting {
    requests: Vec<Mail>,
    results: Vec<Inbound>,
    incoming: Vec<Incoming>,
    posts: Vec<crate::raft::Event>,
}

impl Actor {
    pub(crate) fn new(machine: Machine, parts: Parts) -> Actor {
        let published = parts.log.borrow().clone();
        let copying = *parts.copying.borrow();
        let shell = Shell {
            published,
            copying,
            turn: Turn::default(),
            quiet: Quiet::default(),
            followed: Followed::default(),
            handing_over: None,
            awaits_tables: None,
            parts,
            slots: HashMap::new(),
            connections: HashMap::new(),
            backpressure: Backpressure::default(),
            next_request: 0,
            crowd: Crowd::default(),
            standstills: Standstills::default(),
            jobs: VecDeque::new(),
            under_way: 0,
            day: 0,
            day_known: None,
        };
        Actor { machine, inputs: Inputs::default(), pulled: Vec::new(), shell }
    }

    /// Runs until the broker is stopped or has failed.
    pub(crate) async fn run(mut self) -> Exit {
        let mut waiting = Waiting::default();
        self.members_named();
        self.turn();
        // Kept over many turns, because setting a timer costs more than a wake-up too many.
        let mut alarm = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        // So is a place among those who wait for a value to change.
        let mut members = std::pin::pin!(changed(self.shell.parts.members.clone()));
        let mut links = std::pin::pin!(changed(self.shell.parts.local_links.clone()));
        let (mut rings_at, mut stops) = (None, None);
        loop {
            let deadline = self.machine.next_deadline();
            if rings_at.is_none_or(|at| at > deadline) {
                rings_at = Some(deadline);
                alarm.set(tokio::time::sleep(self.shell.until(deadline)));
            }
            let Waiting { requests, results, incoming, posts } = &mut waiting;
            let parts = &mut self.shell.parts;
            tokio::select! {
                biased;
                Some(control) = parts.control.recv() => match control {
                    Control::Stop(done) => {
                        parts.mailbox.close();
                        self.machine.core.leave_group(self.shell.now());
                        stops = Some(done);
                    }
                    control => self.control(control),
                },
                _ = parts.posts.recv_many(posts, ENVELOPES_MAX) => {}
                _ = parts.inbound.recv_many(results, RESULTS_MAX) => {}
                1.. = parts.mailbox.recv_many(requests, TURN_REQUESTS) => {}
                _ = parts.incoming.recv_many(incoming, INCOMING_MAX) => {}
                seen = &mut members => {
                    members.set(changed(seen));
                    self.members_named();
                }
                seen = &mut links => {
                    links.set(changed(seen));
                    self.shell.follow_again(&self.machine.core);
                }
                () = &mut alarm => rings_at = None,
            }
            if !waiting.requests.is_empty() && (self.shell.crowd_comes() || self.shell.turn.is_over()) {
                self.shell.turn.begin();
                let_others_run().await;
            }
            self.look_for_closed();
            self.drain(&mut waiting);
            self.finish_requests().await;
            if let Some(reason) = self.machine.take_failure() {
                return self.fail(reason).await;
            }
            if let Some(done) = stops.take_if(|_| self.machine.core.may_stop()) {
                let exit = self.stop().await;
                let _gone = done.send(());
                return exit;
            }
        }
    }

    /// Takes what else is waiting; all of it is one turn, unless it is more than [`TURN_BYTES`].
    fn drain(&mut self, waiting: &mut Waiting) {
        let Waiting { requests, results, incoming, posts } = waiting;
        let parts = &mut self.shell.parts;
        fill(requests, TURN_REQUESTS, || parts.mailbox.try_recv().ok());
        fill(results, RESULTS_MAX, || parts.inbound.try_recv().ok());
        fill(incoming, INCOMING_MAX, || parts.incoming.try_recv().ok());
        fill(posts, ENVELOPES_MAX, || parts.posts.try_recv().ok());
        let taken = parts.env.clock.monotonic();
        parts.stages.begin(taken);
        parts.readers.take_pulled(&mut self.pulled);
        posts.drain(..).for_each(|post| self.inputs.push(Input::Event(Event::Raft(post))));
        self.pulled.drain(..).for_each(|pulled| self.inputs.push(Input::Event(Event::Pulled(pulled))));
        results.drain(..).filter_map(|result| self.shell.inbound(result)).for_each(|input| self.inputs.push(input));
        incoming.drain(..).for_each(|news| self.inputs.push(Input::Link(news)));
        let count = requests.len();
        self.shell.turn.took(count);
        self.shell.quiet.begin(count, self.shell.crowd.is_dense());
        let send_wait = self.machine.core.turn.config.requests.send_wait;
        let mut bytes = 0;
        for mail in requests.drain(..) {
            if bytes >= TURN_BYTES && !self.inputs.must_yield() {
                self.turn();
                bytes = 0;
            }
            bytes += mail.request.reply.request_bytes();
            if let Some(entered) = mail.request.reply.entered() {
                self.shell.parts.stages.queue.time(taken.saturating_sub(entered));
            }
            self.shell.request(mail, send_wait, &mut self.inputs);
        }
        let is_idle = count == 0 && self.inputs.is_empty();
        self.turn();
        let Parts { stages, env, .. } = &self.shell.parts;
        if count > 0 {
            stages.requests.size(count);
        }
        if !is_idle {
            stages.turn.time(env.clock.monotonic().saturating_sub(taken));
        }
    }

    /// Handles the requests that a turn has left, and lets other tasks run before each further turn.
    async fn finish_requests(&mut self) {
        while self.inputs.must_yield() {
            let_others_run().await;
            self.turn();
        }
    }

    /// A turn of the machine, and what others are told of it.
    fn turn(&mut self) {
        let now = self.shell.now();
        let day = self.shell.day(now);
        self.machine.turn(now, day, &mut self.inputs, &mut self.shell);
        self.shell.submit_jobs();
        self.shell.publish(&self.machine);
        self.shell.tell_copying(&mut self.machine.core);
        self.shell.tell_raft_status(&self.machine.core);
        self.shell.tell_replica_status(&self.machine.core);
        if let Some(done) = self.shell.awaits_tables.take_if(|_| !self.machine.core.is_saving_tables()) {
            let _gone = done.send(());
        }
        self.shell.backpressure.end_turn();
        self.shell.quiet.end();
    }

    fn control(&mut self, control: Control) {
        match control {
            Control::Stop(_) => unreachable!("a stop ends the loop"),
            Control::HandOver(done) => {
                self.machine.core.hand_over(self.shell.now());
                self.shell.handing_over = Some(done);
            }
            Control::Snapshot(answer) => {
                let (snapshot, cursor) = self.machine.core.snapshot(self.shell.now());
                let (pairs, readers) = (pairs(&self.machine.core.consumption), self.shell.parts.readers.clone());
                let _gone = answer.send(Begun { snapshot, cursor, pairs, readers });
            }
            Control::Look(cursor, answer) => drop(answer.send(self.machine.core.look(cursor))),
            Control::Closed(connection) => self.closed(&[connection.id()]),
        }
    }

    /// The NameServers have said who is in the group.
    fn members_named(&mut self) {
        let Some(members) = self.shell.parts.members.borrow_and_update().clone() else { return };
        self.inputs.push(Input::Event(Event::Members(members)));
    }
}

/// Gives the receiver back when its value has changed.
async fn changed<T>(mut value: watch::Receiver<T>) -> watch::Receiver<T> {
    match value.changed().await {
        Ok(()) => value,
        Err(_never_again) => std::future::pending().await,
    }
}

/// Takes more while there is some, up to a limit.
fn fill<T>(list: &mut Vec<T>, limit: usize, mut next: impl FnMut() -> Option<T>) {
    while list.len() < limit
        && let Some(one) = next()
    {
        list.push(one);
    }
}

impl Shell {
    fn now(&self) -> Now {
        Now::new(self.parts.env.clock.now_millis(), self.parts.env.clock.monotonic())
    }

    fn until(&self, deadline: Moment) -> Duration {
        let millis = u64::try_from(deadline.since(self.now().steady)).unwrap_or(0);
        Duration::from_millis(millis).min(SLEEP_MAX)
    }

    fn request(&mut self, Mail { request, plain }: Mail, send_wait: Duration, inputs: &mut Inputs) {
        if let Some(refusal) = self.too_late(&request, send_wait) {
            return request.reply.answer(refusal);
        }
        let id = RequestId(self.next_request);
        self.next_request += 1;
        self.crowd.saw(request.connection.id());
        let client = core::Client { connection: request.connection.id(), remote: request.connection.remote() };
        let has_ended = self.has_ended(request.connection);
        self.slots.insert(id, request.reply);
        inputs.push_prepared(Event::Request { id, client, command: request.command }, plain);
        if let Some(connection) = has_ended {
            inputs.push(Input::Event(Event::Closed(connection)));
        }
    }

    /// Whether waiting a moment makes a batch larger.
    fn crowd_comes(&self) -> bool {
        self.crowd.is_dense() && self.parts.env.tasks.others_wait()
    }

    /// What the machine is to hear of a result.
    fn inbound(&mut self, inbound: Inbound) -> Option<Input> {
        match inbound {
            Inbound::Event(event) => {
                self.under_way -= usize::from(ends_write(&event));
                Some(Input::Event(event))
            }
            Inbound::Charged { event, charges } => {
                self.backpressure.keep_for_turn(charges);
                Some(Input::Event(event))
            }
            Inbound::Postponed { event, congested } => {
                self.await_relief(congested);
                Some(Input::Event(event))
            }
            Inbound::Relieved { connection, permit } => {
                self.backpressure.relieved(connection, permit);
                Some(Input::Event(Event::Relieved(connection)))
            }
            // Nobody waits for a message any more.
            Inbound::NothingPulled { pull, slot, .. } if !self.connections.contains_key(&pull.connection) => {
                slot.answer(ok());
                None
            }
            Inbound::NothingPulled { pull, read, mut slot } => {
                slot.suspend();
                self.slots.insert(pull.to, slot);
                Some(Input::Event(Event::NothingPulled { pull, read }))
            }
            Inbound::Job(done) => {
                self.under_way -= 1;
                Some(Input::Job(done))
            }
            Inbound::JobLost => {
                self.under_way -= 1;
                Some(Input::JobLost)
            }
            Inbound::AwaitTables(done) => {
                self.awaits_tables = Some(done);
                None
            }
        }
    }

    fn day(&mut self, now: Now) -> i64 {
        if self.day_known.is_none_or(|known| now.steady.since(known) >= DAY_KNOWN_MILLIS) {
            self.day_known = Some(now.steady);
            self.day = crate::env::local_day(now.wall.0);
        }
        self.day
    }
}
