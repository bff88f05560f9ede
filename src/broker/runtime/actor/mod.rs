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
use crate::env::{Device, Env, Job, PoolShare, let_others_run};
use crate::protocol::ids::{Moment, Now};
use crate::protocol::raft::Envelope;
use crate::remoting::{Client, Connection, ConnectionId, OutboundCharge, ReadPermit, ReplySlot};
use crate::replication::LinkEvent;
use crate::replication::follower_task::LeaderEndpoint;
use crate::replication::sender::LogState;
use crate::store::{JobDone, ReadResult};

use self::backpressure::Backpressure;
use self::replication::INCOMING_MAX;
use super::handle::{Control, Exit, MailboxRequest};
use super::readers::Readers;
use crate::broker::engine::action::RegistrationInfo;
use crate::broker::engine::core;
use crate::broker::engine::event::{Event, PullCompleted};
use crate::broker::engine::machine::{Input, Inputs, Machine};
use crate::broker::engine::request::{RequestId, ok};
use crate::broker::ha::acting_master::escape::EscapeRequest;
use crate::broker::ha::controller_mode::ReplicaStatus;
use crate::broker::ha::dledger::RaftStatus;
use crate::broker::ha::member_group::{Members, Presence};
use crate::broker::ha::replication::catch_up::CatchUpStatus;
use crate::broker::ha::upstream::Upstream;
use crate::broker::metrics::collector::SnapshotStart;
use crate::broker::metrics::handler::topic_group_count;
use crate::broker::metrics::stages::StageMetrics;
use crate::broker::pull::long_poll::Pull;
use batching::RecentConnections;
pub use dledger::LocalLinks;
use dledger::{ENVELOPES_MAX, FollowedLeader, is_write_completion};
use fast_failure::WriteStalls;
pub(super) use fast_failure::is_send;
use low_load_path::LowLoadPath;
use time_slice::{TURN_BYTES, TURN_REQUESTS, TimeSlice};

/// Results taken at a time.
const RESULTS_MAX: usize = 512;

/// The wall clock may jump, so the actor looks at it at least this often.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// The calendar is asked for the day this often.
const DAY_REFRESH_MILLIS: i64 = 1_000;

/// What readers, the I/O pool and clients report back.
pub(crate) enum Inbound {
    /// Something for the core.
    Event(Event),
    /// A scan has read messages for responses, and their connections are charged for them.
    Charged { event: Event, charges: Vec<OutboundCharge> },
    /// Such a scan has read nothing, because these connections have no room.
    Postponed { event: Event, congested: Vec<Connection> },
    /// One of them has room again, or has closed.
    CongestionCleared { connection: ConnectionId, permit: Option<ReadPermit> },
    /// A pull that found nothing; its reply slot comes back with it.
    PullEmpty { pull: Box<Pull>, read: ReadResult, slot: ReplySlot },
    /// A job of the store has ended.
    Job(JobDone),
    /// A job was lost, because it panicked.
    JobLost,
    /// A slave wants to know when the topics and groups that it has fetched are on disk.
    AwaitMetadataSaved(oneshot::Sender<()>),
}

/// Everything that an actor starts with, beside its machine.
pub(crate) struct ActorResources {
    pub(crate) env: Env,
    pub(crate) owner: Arc<str>,
    pub(super) config_dir: PathBuf,
    pub(crate) mailbox: Receiver<MailboxRequest>,
    pub(crate) control: Receiver<Control>,
    /// Connections have ended of which `control` had no room to say so.
    pub(crate) missed_closes: Arc<AtomicBool>,
    pub(super) inbound: Receiver<Inbound>,
    /// From the links to other members of the group.
    pub(crate) incoming: Receiver<LinkEvent>,
    /// What those links know of the log.
    pub(crate) log: watch::Sender<LogState>,
    pub(crate) epoch_file: PathBuf,
    pub(super) slaves_file: PathBuf,
    pub(crate) results: Sender<Inbound>,
    pub(super) registration: watch::Sender<RegistrationInfo>,
    /// Whether its log follows another one now.
    pub(crate) is_following: watch::Sender<bool>,
    /// Whether it acts for its master, or still delivers what it has begun then.
    pub(crate) is_acting_master: watch::Sender<bool>,
    /// Whether the broker takes part in its group.
    pub(crate) presence: watch::Sender<Presence>,
    /// Who is there, as the NameServers say.
    pub(crate) members: watch::Receiver<Option<Members>>,
    /// Where a slave's master is.
    pub(crate) upstream: Arc<watch::Sender<Upstream>>,
    /// Calls other brokers.
    pub(crate) client: Client,
    /// Brings messages to other masters.
    pub(crate) escapes: Sender<EscapeRequest>,
    pub(super) name_servers: super::startup::NameServers,
    /// What other members of a DLedger group say.
    pub(super) raft_events: Receiver<crate::raft::Event>,
    /// What is said to them.
    pub(crate) envelopes: Sender<Envelope>,
    /// Those that live in this process.
    pub(super) local_links: watch::Receiver<LocalLinks>,
    /// Whom the log of a member follows.
    pub(crate) leader: watch::Sender<LeaderEndpoint>,
    pub(crate) raft_status: watch::Sender<Option<RaftStatus>>,
    pub(super) replica_status: watch::Sender<Option<ReplicaStatus>>,
    /// How far a copy is.
    pub(crate) replication_status: watch::Sender<Option<CatchUpStatus>>,
    pub(super) raft_state_file: PathBuf,
    pub(crate) readers: Readers,
    pub(crate) io_share: PoolShare,
    /// Where the log is.
    pub(crate) device: Arc<Device>,
    pub(crate) stages: Arc<StageMetrics>,
}

/// A broker's machine and what carries it.
pub(crate) struct Actor {
    machine: Machine,
    inputs: Inputs,
    pulled: Vec<PullCompleted>,
    host: ActorHost,
}

/// What a machine does not have: the runtime, clients, other brokers, files.
struct ActorHost {
    resources: ActorResources,
    slots: HashMap<RequestId, ReplySlot>,
    connections: HashMap<ConnectionId, Connection>,
    backpressure: Backpressure,
    next_request: u64,
    recent_connections: RecentConnections,
    write_stalls: WriteStalls,
    time_slice: TimeSlice,
    low_load: LowLoadPath,
    /// Jobs that the pool did not take yet.
    jobs: VecDeque<Job>,
    /// Jobs and file writes under way.
    jobs_in_flight: usize,
    /// What links know of the log.
    published: LogState,
    /// What the container knows of this copy.
    replication_status: Option<CatchUpStatus>,
    followed: FollowedLeader,
    /// Who waits for a master to hand over.
    handover_waiter: Option<oneshot::Sender<()>>,
    /// Who waits for topics and groups to be on disk.
    metadata_save_waiter: Option<oneshot::Sender<()>>,
    day: i64,
    day_refreshed_at: Option<Moment>,
}

/// What has come since the last turn.
#[derive(Default)]
struct InputBuffers {
    requests: Vec<MailboxRequest>,
    results: Vec<Inbound>,
    incoming: Vec<LinkEvent>,
    raft_events: Vec<crate::raft::Event>,
}

impl Actor {
    pub(crate) fn new(machine: Machine, resources: ActorResources) -> Actor {
        let published = resources.log.borrow().clone();
        let replication_status = *resources.replication_status.borrow();
        let host = ActorHost {
            published,
            replication_status,
            time_slice: TimeSlice::default(),
            low_load: LowLoadPath::default(),
            followed: FollowedLeader::default(),
            handover_waiter: None,
            metadata_save_waiter: None,
            resources,
            slots: HashMap::new(),
            connections: HashMap::new(),
            backpressure: Backpressure::default(),
            next_request: 0,
            recent_connections: RecentConnections::default(),
            write_stalls: WriteStalls::default(),
            jobs: VecDeque::new(),
            jobs_in_flight: 0,
            day: 0,
            day_refreshed_at: None,
        };
        Actor { machine, inputs: Inputs::default(), pulled: Vec::new(), host }
    }

    /// Runs until the broker is stopped or has failed.
    pub(crate) async fn run(mut self) -> Exit {
        let mut buffers = InputBuffers::default();
        self.on_members_updated();
        self.turn();
        // Kept over many turns, because setting a timer costs more than a wake-up too many.
        let mut alarm = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        // So is a place among those who wait for a value to change.
        let mut members = std::pin::pin!(changed(self.host.resources.members.clone()));
        let mut links = std::pin::pin!(changed(self.host.resources.local_links.clone()));
        let (mut alarm_deadline, mut stop_waiter) = (None, None);
        loop {
            let deadline = self.machine.next_deadline();
            if alarm_deadline.is_none_or(|at| at > deadline) {
                alarm_deadline = Some(deadline);
                alarm.set(tokio::time::sleep(self.host.time_until(deadline)));
            }
            let InputBuffers { requests, results, incoming, raft_events } = &mut buffers;
            let resources = &mut self.host.resources;
            tokio::select! {
                biased;
                Some(control) = resources.control.recv() => match control {
                    Control::Stop(done) => {
                        resources.mailbox.close();
                        self.machine.core.begin_ha_shutdown(self.host.now());
                        stop_waiter = Some(done);
                    }
                    control => self.handle_control(control),
                },
                _ = resources.raft_events.recv_many(raft_events, ENVELOPES_MAX) => {}
                _ = resources.inbound.recv_many(results, RESULTS_MAX) => {}
                1.. = resources.mailbox.recv_many(requests, TURN_REQUESTS) => {}
                _ = resources.incoming.recv_many(incoming, INCOMING_MAX) => {}
                seen = &mut members => {
                    members.set(changed(seen));
                    self.on_members_updated();
                }
                seen = &mut links => {
                    links.set(changed(seen));
                    self.host.refresh_upstream(&self.machine.core);
                }
                () = &mut alarm => alarm_deadline = None,
            }
            if !buffers.requests.is_empty()
                && (self.host.should_yield_to_batch() || self.host.time_slice.is_exhausted())
            {
                self.host.time_slice.reset();
                let_others_run().await;
            }
            self.sweep_closed_connections();
            self.drain(&mut buffers);
            self.finish_requests().await;
            if let Some(reason) = self.machine.take_failure() {
                return self.fail(reason).await;
            }
            if let Some(done) = stop_waiter.take_if(|_| self.machine.core.may_stop()) {
                let exit = self.stop().await;
                let _gone = done.send(());
                return exit;
            }
        }
    }

    /// Takes what else is waiting; all of it is one turn, unless it is more than [`TURN_BYTES`].
    fn drain(&mut self, buffers: &mut InputBuffers) {
        let InputBuffers { requests, results, incoming, raft_events } = buffers;
        let resources = &mut self.host.resources;
        fill(requests, TURN_REQUESTS, || resources.mailbox.try_recv().ok());
        fill(results, RESULTS_MAX, || resources.inbound.try_recv().ok());
        fill(incoming, INCOMING_MAX, || resources.incoming.try_recv().ok());
        fill(raft_events, ENVELOPES_MAX, || resources.raft_events.try_recv().ok());
        let dequeued_at = resources.env.clock.monotonic();
        resources.stages.on_turn_started(dequeued_at);
        resources.readers.take_completed_pulls(&mut self.pulled);
        raft_events.drain(..).for_each(|event| self.inputs.push(Input::Event(Event::Raft(event))));
        self.pulled.drain(..).for_each(|pulled| self.inputs.push(Input::Event(Event::PullCompleted(pulled))));
        results.drain(..).filter_map(|result| self.host.to_input(result)).for_each(|input| self.inputs.push(input));
        incoming.drain(..).for_each(|message| self.inputs.push(Input::Replication(message)));
        let count = requests.len();
        self.host.time_slice.record_requests(count);
        self.host.low_load.begin_turn(count, self.host.recent_connections.has_many());
        let send_wait = self.machine.core.turn.config.requests.send_wait;
        let mut bytes = 0;
        for mail in requests.drain(..) {
            if bytes >= TURN_BYTES && !self.inputs.must_yield() {
                self.turn();
                bytes = 0;
            }
            bytes += mail.request.reply.request_bytes();
            if let Some(received_at) = mail.request.reply.entered() {
                self.host.resources.stages.queue.record_duration(dequeued_at.saturating_sub(received_at));
            }
            self.host.accept_request(mail, send_wait, &mut self.inputs);
        }
        let is_idle = count == 0 && self.inputs.is_empty();
        self.turn();
        let ActorResources { stages, env, .. } = &self.host.resources;
        if count > 0 {
            stages.requests.record_size(count);
        }
        if !is_idle {
            stages.turn.record_duration(env.clock.monotonic().saturating_sub(dequeued_at));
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
        let now = self.host.now();
        let day = self.host.day(now);
        self.machine.turn(now, day, &mut self.inputs, &mut self.host);
        self.host.submit_jobs();
        self.host.publish_log_state(&self.machine);
        self.host.publish_replication_status(&mut self.machine.core);
        self.host.publish_raft_status(&self.machine.core);
        self.host.publish_replica_status(&self.machine.core);
        if let Some(done) = self.host.metadata_save_waiter.take_if(|_| !self.machine.core.is_persisting_tables()) {
            let _gone = done.send(());
        }
        self.host.backpressure.end_turn();
        self.host.low_load.end_turn();
    }

    fn handle_control(&mut self, control: Control) {
        match control {
            Control::Stop(_) => unreachable!("a stop ends the loop"),
            Control::HandOver(done) => {
                self.machine.core.hand_over(self.host.now());
                self.host.handover_waiter = Some(done);
            }
            Control::Snapshot(response) => {
                let (snapshot, cursor) = self.machine.core.begin_snapshot(self.host.now());
                let (pairs, readers) =
                    (topic_group_count(&self.machine.core.consumption), self.host.resources.readers.clone());
                let _gone = response.send(SnapshotStart { snapshot, cursor, pairs, readers });
            }
            Control::NextMetricsChunk(cursor, response) => drop(response.send(self.machine.core.next_chunk(cursor))),
            Control::ConnectionClosed(connection) => self.on_connections_closed(&[connection.id()]),
        }
    }

    /// The NameServers have said who is in the group.
    fn on_members_updated(&mut self) {
        let Some(members) = self.host.resources.members.borrow_and_update().clone() else { return };
        self.inputs.push(Input::Event(Event::MembersUpdated(members)));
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
        && let Some(item) = next()
    {
        list.push(item);
    }
}

impl ActorHost {
    fn now(&self) -> Now {
        Now::new(self.resources.env.clock.now_millis(), self.resources.env.clock.monotonic())
    }

    fn time_until(&self, deadline: Moment) -> Duration {
        let millis = u64::try_from(deadline.since(self.now().steady)).unwrap_or(0);
        Duration::from_millis(millis).min(SLEEP_MAX)
    }

    fn accept_request(
        &mut self,
        MailboxRequest { request, fast_path }: MailboxRequest,
        send_wait: Duration,
        inputs: &mut Inputs,
    ) {
        if let Some(refusal) = self.fast_failure_response(&request, send_wait) {
            return request.reply.respond(refusal);
        }
        let id = RequestId(self.next_request);
        self.next_request += 1;
        self.recent_connections.record_request(request.connection.id());
        let client = core::Client { connection: request.connection.id(), remote: request.connection.remote() };
        let closed_connection = self.register_or_report_closed(request.connection);
        self.slots.insert(id, request.reply);
        inputs.push_prepared(Event::Request { id, client, command: request.command }, fast_path);
        if let Some(connection) = closed_connection {
            inputs.push(Input::Event(Event::ConnectionClosed(connection)));
        }
    }

    /// Whether waiting a moment makes a batch larger.
    fn should_yield_to_batch(&self) -> bool {
        self.recent_connections.has_many() && self.resources.env.tasks.has_waiting_tasks()
    }

    /// What the machine is to hear of a result.
    fn to_input(&mut self, inbound: Inbound) -> Option<Input> {
        match inbound {
            Inbound::Event(event) => {
                self.jobs_in_flight -= usize::from(is_write_completion(&event));
                Some(Input::Event(event))
            }
            Inbound::Charged { event, charges } => {
                self.backpressure.keep_for_turn(charges);
                Some(Input::Event(event))
            }
            Inbound::Postponed { event, congested } => {
                self.await_capacity(congested);
                Some(Input::Event(event))
            }
            Inbound::CongestionCleared { connection, permit } => {
                self.backpressure.on_congestion_cleared(connection, permit);
                Some(Input::Event(Event::CongestionCleared(connection)))
            }
            // Nobody waits for a message any more.
            Inbound::PullEmpty { pull, slot, .. } if !self.connections.contains_key(&pull.connection) => {
                slot.respond(ok());
                None
            }
            Inbound::PullEmpty { pull, read, mut slot } => {
                slot.suspend();
                self.slots.insert(pull.to, slot);
                Some(Input::Event(Event::PullEmpty { pull, read }))
            }
            Inbound::Job(done) => {
                self.jobs_in_flight -= 1;
                Some(Input::Job(done))
            }
            Inbound::JobLost => {
                self.jobs_in_flight -= 1;
                Some(Input::JobLost)
            }
            Inbound::AwaitMetadataSaved(done) => {
                self.metadata_save_waiter = Some(done);
                None
            }
        }
    }

    fn day(&mut self, now: Now) -> i64 {
        if self.day_refreshed_at.is_none_or(|known| now.steady.since(known) >= DAY_REFRESH_MILLIS) {
            self.day_refreshed_at = Some(now.steady);
            self.day = crate::env::local_day(now.wall.0);
        }
        self.day
    }
}
