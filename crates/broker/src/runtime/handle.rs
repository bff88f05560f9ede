//! The handle through which all requests and control messages reach a broker.
//!
//! The *actor* is the task that owns the broker's state, and the *mailbox* is its request queue. The *container* is the
//! process that hosts the brokers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mqcontainer_env::mailbox::{Sender, TrySendError, oneshot};
use mqcontainer_env::{CpuUsage, IoUsage, Panicked, Tasks};
use mqcontainer_protocol::generation::ReplicaReport;
use mqcontainer_protocol::headers::founding::FoundingFields;
use mqcontainer_protocol::ids::BrokerIdentity;
use mqcontainer_protocol::raft::{Content, MemberId};
use mqcontainer_remoting::{Connection, Request, Service};
use mqcontainer_replication::link::local::LocalLink;
use tokio::sync::watch;

use super::actor::{ActorResources, is_send};
use super::live_settings::LiveUpdate;
use crate::basics::error::Error;
use crate::engine::core::Core;
use crate::features::access::ReplicaGroupView;
use crate::features::ha::controller_mode::ReplicaStatus;
use crate::features::ha::dledger::RaftStatus;
use crate::features::ha::generation::{is_replicated, refuse_request};
use crate::features::ha::member_group::OnlineStatus;
use crate::features::ha::replication::catch_up::CatchUpStatus;
use crate::features::send::fast_path::FastPathSend;
use crate::messages::action::RegistrationInfo;
use crate::runtime::access::UserService;
use crate::runtime::metrics_collector::{MetricsCollector, SnapshotStart};
use crate::runtime::requesters::RequesterQuery;
use crate::tables::metrics::snapshot::{SnapshotChunk, SnapshotCursor};
use crate::tables::metrics::stages::StageMetrics;

/// The longest that a stopping master without elections waits for its slaves to fetch its tables.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to a running broker. Clones refer to the same broker.
#[derive(Clone)]
pub struct Handle {
    identity: Arc<BrokerIdentity>,
    mailbox: Sender<MailboxRequest>,
    control: Sender<Control>,
    rejected_requests: Arc<AtomicU64>,
    /// Set when the notification of a closed connection was dropped because `control` was full.
    has_missed_closes: Arc<AtomicBool>,
    mailbox_limit: usize,
    /// Timing of the stages of request processing. It also shows whether a disk write is stalled.
    stages: Arc<StageMetrics>,
    raft_events: Sender<mqcontainer_raft::Event>,
    /// How far this broker is behind the one that it replicates from.
    replication_status: watch::Receiver<Option<CatchUpStatus>>,
    /// The broker's status in Controller mode.
    controller_mode_status: watch::Receiver<Option<ReplicaStatus>>,
    /// Serves the requests that manage access control users and policies, outside the actor.
    users: Arc<UserService>,
    /// Collects the broker's metrics for a scrape.
    pub(crate) collector: Arc<MetricsCollector>,
    /// What the broker's tasks use of the worker threads.
    pub cpu_usage: Arc<CpuUsage>,
    /// What the broker's jobs use of the I/O pool.
    pub io_usage: Arc<IoUsage>,
    /// The disk usage when the broker started, if it was above `diskSpaceWarningLevelRatio`.
    pub full_disk_percent_at_start: Option<f64>,
}

/// The sending sides of the actor's input queues.
pub(crate) struct ActorSenders {
    pub(crate) mailbox: Sender<MailboxRequest>,
    pub(crate) control: Sender<Control>,
    pub(crate) raft_events: Sender<mqcontainer_raft::Event>,
}

/// A request in the mailbox. For an ordinary send, the connection's task has already decoded the message into
/// `fast_path`, which saves the actor that work.
pub(crate) struct MailboxRequest {
    pub(crate) request: Request,
    pub(crate) fast_path: Option<Box<FastPathSend>>,
}

/// A broker that has just been started.
pub struct StartedBroker {
    /// The handle to the broker.
    pub handle: Handle,
    /// The number of messages retained in the broker's non-system topics.
    pub retained_messages: i64,
    /// Publishes the topics to register and the current configuration after every change.
    pub registrations: tokio::sync::watch::Receiver<RegistrationInfo>,
    /// Whether the broker is pre-online (still catching up with its group), online or diverged. It is not registered
    /// with NameServers while it is pre-online.
    pub online_status: tokio::sync::watch::Receiver<OnlineStatus>,
    /// The current status of a DLedger member; `None` for any other broker.
    pub raft_status: tokio::sync::watch::Receiver<Option<RaftStatus>>,
    /// Whether the broker is currently replicating from another broker.
    pub is_following: tokio::sync::watch::Receiver<bool>,
    /// Whether the broker keeps a log that it cannot continue from its master's.
    pub is_diverged: tokio::sync::watch::Receiver<bool>,
    /// The link through which slaves in the same process replicate from the broker.
    pub local_link: LocalLink,
    /// The broker's replication tasks. They end with the broker, which also closes the HA port.
    pub replication_tasks: Tasks,
    /// Completes when the broker's actor ends.
    pub join_handle: tokio::task::JoinHandle<Result<Exit, Panicked>>,
}

/// How a broker ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The broker shut down on request, and everything is on disk.
    Stopped,
    /// The broker failed for the given reason.
    Failed(String),
}

/// A control message from the container to a broker.
pub(crate) enum Control {
    /// Shuts the broker down gracefully.
    Stop(oneshot::Sender<()>),
    /// Hands over the master role, or the latest tables, before a shutdown.
    HandOver(oneshot::Sender<()>),
    /// Changes live settings for a reload.
    Update(LiveUpdate),
    /// Says whether the broker should lead, and who should follow the current leader.
    SetPlacement(mqcontainer_raft::Placement),
    /// Says whether the broker may win the first election of its group.
    SetMayFound(bool),
    /// Names the running replicas of other generations.
    SetRivals(Vec<ReplicaReport>),
    /// Requests the broker-wide metrics.
    BeginMetricsSnapshot(oneshot::Sender<SnapshotStart>),
    /// Requests the next chunk of per-topic and per-group metrics.
    NextMetricsChunk(SnapshotCursor, oneshot::Sender<(SnapshotChunk, Option<SnapshotCursor>)>),
    /// Requests a description of the other replicas, for the task that replicates access control users.
    GroupView(oneshot::Sender<ReplicaGroupView>),
    /// Runs a short, read-only function on the broker's state.
    Inspect(Box<dyn FnOnce(&Core) + Send>),
    /// Another broker of the container looks for the requester of a reply message.
    FindRequester(RequesterQuery),
    ConnectionClosed(Connection),
}

impl Handle {
    pub(crate) fn new(
        identity: BrokerIdentity,
        senders: ActorSenders,
        mailbox_limit: usize,
        resources: &ActorResources,
        users: Arc<UserService>,
        full_disk_percent_at_start: Option<f64>,
    ) -> Handle {
        Handle {
            identity: Arc::new(identity),
            mailbox: senders.mailbox,
            control: senders.control,
            rejected_requests: Arc::default(),
            has_missed_closes: Arc::clone(&resources.has_missed_closes),
            mailbox_limit,
            stages: Arc::clone(&resources.stage_metrics),
            raft_events: senders.raft_events,
            replication_status: resources.status.catch_up.subscribe(),
            controller_mode_status: resources.status.controller_mode.subscribe(),
            users,
            collector: Arc::default(),
            cpu_usage: resources.env.tasks.cpu_usage(),
            io_usage: resources.env.pool.account(),
            full_disk_percent_at_start,
        }
    }

    /// Delivers what another DLedger member has sent. If the queue is full, it is dropped and Raft resends it.
    pub fn deliver_raft_content(&self, from: MemberId, content: Content) {
        // A message is never delivered without its gossip.
        let _send_result = mqcontainer_raft::Event::received(from, content)
            .try_for_each(|event| self.raft_events.try_send(event).map_err(drop));
    }

    /// Reports that another member's process has definitely ended. The broker handles the report after any Raft
    /// messages of that member that are already queued.
    pub fn report_member_exit(&self, member: MemberId) {
        let _send_result = self.raft_events.try_send(mqcontainer_raft::Event::ProcessEnded { member });
    }

    /// Returns false if the broker is too busy to accept the placement, so that the caller has to try again.
    pub fn try_set_placement(&self, placement: mqcontainer_raft::Placement) -> bool {
        !matches!(self.control.try_send(Control::SetPlacement(placement)), Err(TrySendError::Full(_)))
    }

    /// Returns what this replica would bring to the founding of its group, or `None` if it has stopped.
    pub async fn founding_fields(&self) -> Option<FoundingFields> {
        let (sender, receiver) = oneshot::channel();
        let read = move |core: &Core| drop(sender.send(core.ha.founding_fields(&core.metadata, &core.context)));
        self.send_control(Control::Inspect(Box::new(read))).await?;
        receiver.await.ok()
    }

    /// Sets whether this replica may win the first election of its group.
    pub async fn set_may_found(&self, may_found: bool) {
        self.send_control(Control::SetMayFound(may_found)).await;
    }

    /// Makes the broker report these running replicas of other generations.
    pub async fn set_rivals(&self, rivals: Vec<ReplicaReport>) {
        self.send_control(Control::SetRivals(rivals)).await;
    }

    /// Returns the cluster name, broker name and broker id.
    #[must_use]
    pub fn identity(&self) -> &BrokerIdentity {
        &self.identity
    }

    /// Shuts the broker down gracefully: stops accepting requests, responds to suspended pulls, flushes everything and
    /// releases the store lock. Returns when that is done, or at once if the broker has already ended.
    pub async fn stop(&self) {
        let (done, stopped) = oneshot::channel();
        if self.control.send(Control::Stop(done)).await.is_ok() {
            // An error means that the broker has already ended, which is the desired result.
            let _receive_result = stopped.await;
        }
    }

    /// Begins the shutdown of a broker. In Controller mode, a master hands over its role: the call returns when the
    /// broker is no longer the assigned master, when it has resigned and knows no Controller leader, or when the wait
    /// times out. A configured master waits until its connected slaves have its latest tables and offsets.
    pub async fn hand_over(&self) {
        let handover = async {
            let (done, handed_over) = oneshot::channel();
            if self.control.send(Control::HandOver(done)).await.is_ok() {
                let _receive_result = handed_over.await;
            }
        };
        if self.controller_mode_status().is_some() {
            handover.await;
        } else if tokio::time::timeout(FINAL_SYNC_TIMEOUT, handover).await.is_err() {
            tracing::warn!(
                broker = %self.identity,
                "stopping without a confirmation that all slaves have the latest consumer offsets; if such a slave \
                 becomes the master, it may deliver some messages again"
            );
        }
    }

    /// Returns the broker's status in Controller mode, or `None` in other modes.
    #[must_use]
    pub fn controller_mode_status(&self) -> Option<ReplicaStatus> {
        self.controller_mode_status.borrow().clone()
    }

    /// Sends a control message to the actor. Returns `None` if the actor has ended.
    pub(crate) async fn send_control(&self, control: Control) -> Option<()> {
        self.control.send(control).await.ok()
    }

    /// Returns how far this broker is behind the one that it replicates from, or `None` if there is none.
    #[must_use]
    pub fn replication_status(&self) -> Option<CatchUpStatus> {
        *self.replication_status.borrow()
    }

    /// Returns the latency metrics of the request processing stages.
    #[must_use]
    pub fn stage_metrics(&self) -> &StageMetrics {
        &self.stages
    }

    /// Returns the number of requests that wait in the mailbox.
    #[must_use]
    pub fn queued_requests(&self) -> usize {
        self.mailbox_limit.saturating_sub(self.mailbox.capacity())
    }

    /// Returns the number of requests that were rejected because the mailbox was full.
    #[must_use]
    pub fn rejected_requests(&self) -> u64 {
        self.rejected_requests.load(Ordering::Relaxed)
    }

    /// Passes a request to the service for users and policies, or else to the actor.
    fn route(&self, mut request: Request) {
        let generation = self.users.store_generation;
        if !generation.is_first() && is_replicated(request.command.code) {
            request.reply.filter_response(move |mut response| {
                generation.encode(&mut response.ext);
                response
            });
        }
        if let Some(refusal) = refuse_request(generation, &request.command) {
            request.reply.respond(refusal);
        } else if UserService::serves(request.command.code) {
            self.users.serve(request);
        } else if let Err(error) = self.users.require_super_user_if_needed(&request.command) {
            request.reply.respond(error.to_response());
        } else {
            self.enqueue(request);
        }
    }

    /// Puts a request into the mailbox, or refuses it if the broker is busy.
    fn enqueue(&self, request: Request) {
        // The time of the request's admission serves as the current time.
        if is_send(request.command.code)
            && request.reply.admitted_at().is_some_and(|now| self.stages.is_write_stalled(now))
        {
            let reason = "[REJECTREQUEST]system busy, start flow control for a while: a write to the disk has taken \
                          longer than osPageCacheBusyTimeOutMills"
                .to_owned();
            request.reply.respond(Error::FastFailure { reason }.to_response());
            return;
        }
        let fast_path = FastPathSend::prepare(&request.command, request.connection.remote());
        let (request, error) = match self.mailbox.try_send(MailboxRequest { request, fast_path }) {
            Ok(()) => return,
            Err(TrySendError::Full(MailboxRequest { request, .. })) => {
                self.rejected_requests.fetch_add(1, Ordering::Relaxed);
                let reason = format!(
                    "broker {} is busy: its mailbox of {} requests is full (limits.inflight_requests), try again",
                    self.identity, self.mailbox_limit
                );
                (request, Error::Busy { reason })
            }
            Err(TrySendError::Closed(MailboxRequest { request, .. })) => {
                (request, Error::Busy { reason: format!("broker {} is stopping, try another one", self.identity) })
            }
        };
        request.reply.respond(error.to_response());
    }
}

impl Service for Handle {
    fn request(&self, request: Request) {
        // If the request was authenticated against a user table that may be outdated, hold it until this new master
        // has collected the users of its replicas.
        if self.users.must_delay(&request.command) {
            let handle = self.clone();
            self.users.delay(request, move |request| handle.route(request));
        } else {
            self.route(request);
        }
    }

    fn closed(&self, connection: &Connection) {
        if let Err(TrySendError::Full(_)) = self.control.try_send(Control::ConnectionClosed(connection.clone())) {
            // The notification is lost, so this flag makes the actor check which of its connections have closed.
            self.has_missed_closes.store(true, Ordering::Release);
        }
    }
}
