//! The only door to a broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::watch;

use crate::env::mailbox::{Sender, TrySendError, oneshot};
use crate::env::{Panicked, Tasks};
use crate::protocol::ids::BrokerIdentity;
use crate::protocol::raft::MemberId;
use crate::raft;
use crate::remoting::{Connection, Request, Service};
use crate::replication::link::local::LocalLink;

use super::actor::is_send;
use crate::broker::engine::action::RegistrationInfo;
use crate::broker::error::Error;
use crate::broker::ha::controller_mode::ReplicaStatus;
use crate::broker::ha::dledger::RaftStatus;
use crate::broker::ha::member_group::Presence;
use crate::broker::ha::replication::catch_up::CatchUpStatus;
use crate::broker::metrics::collector::{MetricsCollector, SnapshotStart};
use crate::broker::metrics::snapshot::{SnapshotChunk, SnapshotCursor};
use crate::broker::metrics::stages::StageMetrics;
use crate::broker::send::handler::fast_path::PlainSend;

/// A broker as others see it; a clone is another handle on the same broker.
#[derive(Clone)]
pub struct Handle {
    identity: Arc<BrokerIdentity>,
    mailbox: Sender<MailboxRequest>,
    send_control: Sender<Control>,
    rejected_requests: Arc<AtomicU64>,
    missed_closes: Arc<AtomicBool>,
    mailbox_limit: usize,
    stages: Arc<StageMetrics>,
    raft_events: Sender<raft::Event>,
    replication_status: watch::Receiver<Option<CatchUpStatus>>,
    replica_status: watch::Receiver<Option<ReplicaStatus>>,
    pub(crate) collector: Arc<MetricsCollector>,
}

/// A request in the mailbox, with what its connection's task could do for it.
pub(crate) struct MailboxRequest {
    pub(crate) request: Request,
    pub(crate) fast_path: Option<Box<PlainSend>>,
}

/// A broker that has just been started.
pub struct StartedBroker {
    /// The door.
    pub handle: Handle,
    /// Messages that its queues hold.
    pub messages: i64,
    /// The topics to register and the configuration in force, again after every change.
    pub registrations: tokio::sync::watch::Receiver<RegistrationInfo>,
    /// It is a master that began with nothing: whoever else has its name may have an older copy.
    pub checks_for_replicas: bool,
    /// Whether it takes part in its group yet: only then it is registered.
    pub presence: tokio::sync::watch::Receiver<Presence>,
    /// What a member of a DLedger group is now; `None` for any other broker.
    pub raft_status: tokio::sync::watch::Receiver<Option<RaftStatus>>,
    /// Whether its log follows another one now.
    pub is_following: tokio::sync::watch::Receiver<bool>,
    /// Where slaves of the same process find its log.
    pub local_link: LocalLink,
    /// The tasks of its links to the other members of its group; they end with the broker, the port of the log with them.
    pub replication_tasks: Tasks,
    /// Ends when the broker does.
    pub join_handle: tokio::task::JoinHandle<Result<Exit, Panicked>>,
}

/// How a broker ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// It was asked to; everything is on disk.
    Stopped,
    /// It could not go on; the reason.
    Failed(String),
}

/// What the container asks of a broker.
pub(crate) enum Control {
    Stop(oneshot::Sender<()>),
    /// Before a stop.
    HandOver(oneshot::Sender<()>),
    /// For its figures as a whole.
    Snapshot(oneshot::Sender<SnapshotStart>),
    /// For those of topics and groups, piece by piece.
    NextMetricsChunk(SnapshotCursor, oneshot::Sender<(SnapshotChunk, Option<SnapshotCursor>)>),
    ConnectionClosed(Connection),
}

impl Handle {
    pub(crate) fn new(
        identity: Arc<BrokerIdentity>,
        mailbox: Sender<MailboxRequest>,
        (control, missed_closes): (Sender<Control>, Arc<AtomicBool>),
        mailbox_limit: usize,
        (stages, raft_events, replication_status): (
            Arc<StageMetrics>,
            Sender<raft::Event>,
            watch::Receiver<Option<CatchUpStatus>>,
        ),
        replica_status: watch::Receiver<Option<ReplicaStatus>>,
    ) -> Handle {
        let (rejected_requests, collector) = Default::default();
        Handle {
            identity,
            mailbox,
            send_control: control,
            rejected_requests,
            missed_closes,
            mailbox_limit,
            stages,
            raft_events,
            replication_status,
            replica_status,
            collector,
        }
    }

    /// Another member of its DLedger group says something. Without room it is dropped: it will be said again.
    pub fn deliver_raft_message(&self, from: MemberId, message: raft::Message) {
        let _dropped = self.raft_events.try_send(raft::Event::Message { from, message });
    }

    /// The process of another member has ended for certain; told in order with its messages.
    pub fn report_member_exit(&self, member: MemberId) {
        let _dropped = self.raft_events.try_send(raft::Event::ProcessEnded { member });
    }

    /// Cluster, name and id.
    #[must_use]
    pub fn identity(&self) -> &BrokerIdentity {
        &self.identity
    }

    /// Stops the broker in order: no more requests, held pulls answered, everything written and synced, lock given back.
    /// Returns when that is done, at once when it has ended already.
    pub async fn stop(&self) {
        let (done, stopped) = oneshot::channel();
        if self.send_control.send(Control::Stop(done)).await.is_ok() {
            // An error means that the broker ended before it answered, which is what was asked for.
            let _ended = stopped.await;
        }
    }

    /// Has the master under a Controller make way for another one; returns when that is elected, or was waited for long enough.
    pub async fn hand_over(&self) {
        let (done, handed_over) = oneshot::channel();
        if self.replica_status().is_some() && self.send_control.send(Control::HandOver(done)).await.is_ok() {
            let _ended = handed_over.await;
        }
    }

    /// What a broker under a Controller is now.
    #[must_use]
    pub fn replica_status(&self) -> Option<ReplicaStatus> {
        self.replica_status.borrow().clone()
    }

    /// Asks its owner task for something; `None` when it has ended.
    pub(crate) async fn send_control(&self, control: Control) -> Option<()> {
        self.send_control.send(control).await.ok()
    }

    /// How far it is behind the broker that it copies; none of a broker that copies nobody.
    #[must_use]
    pub fn replication_status(&self) -> Option<CatchUpStatus> {
        *self.replication_status.borrow()
    }

    /// How long its stages take.
    #[must_use]
    pub fn stages(&self) -> &StageMetrics {
        &self.stages
    }

    /// Requests that wait in the mailbox.
    #[must_use]
    pub fn queued_requests(&self) -> usize {
        self.mailbox_limit.saturating_sub(self.mailbox.capacity())
    }

    /// Requests refused because the mailbox was full.
    #[must_use]
    pub fn rejected_requests(&self) -> u64 {
        self.rejected_requests.load(Ordering::Relaxed)
    }
}

impl Service for Handle {
    fn request(&self, request: Request) {
        if is_send(request.command.code) && request.reply.entered().is_some_and(|now| self.stages.is_write_stalled(now))
        {
            let reason =
                "[REJECTREQUEST]system busy, start flow control for a while: the disk takes too long".to_owned();
            request.reply.respond(Error::FastFailure { reason }.to_response());
            return;
        }
        let fast_path = PlainSend::prepare(&request.command, request.connection.remote());
        let (request, error) = match self.mailbox.try_send(MailboxRequest { request, fast_path }) {
            Ok(()) => return,
            Err(TrySendError::Full(MailboxRequest { request, .. })) => {
                self.rejected_requests.fetch_add(1, Ordering::Relaxed);
                let reason = format!(
                    "broker {} is busy: its mailbox of {} requests is full, try again",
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

    fn closed(&self, connection: &Connection) {
        if let Err(TrySendError::Full(_)) = self.send_control.try_send(Control::ConnectionClosed(connection.clone())) {
            // The broker looks at all its connections then.
            self.missed_closes.store(true, Ordering::Release);
        }
    }
}
