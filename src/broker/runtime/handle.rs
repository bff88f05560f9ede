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
use crate::broker::engine::action::Announcement;
use crate::broker::error::Error;
use crate::broker::ha::controller_mode::ReplicaStatus;
use crate::broker::ha::dledger::RaftStatus;
use crate::broker::ha::member_group::Presence;
use crate::broker::ha::replication::catch_up::Copying;
use crate::broker::metrics::collector::{Begun, Survey};
use crate::broker::metrics::snapshot::{Cursor, Piece};
use crate::broker::metrics::stages::Stages;
use crate::broker::send::handler::fast_path::PlainSend;

/// A broker as others see it; a clone is another handle on the same broker.
#[derive(Clone)]
pub struct Handle {
    identity: Arc<BrokerIdentity>,
    mailbox: Sender<Mail>,
    control: Sender<Control>,
    refused: Arc<AtomicU64>,
    missed: Arc<AtomicBool>,
    mailbox_limit: usize,
    stages: Arc<Stages>,
    posts: Sender<raft::Event>,
    copying: watch::Receiver<Option<Copying>>,
    replica: watch::Receiver<Option<ReplicaStatus>>,
    pub(crate) survey: Arc<Survey>,
}

/// A request in the mailbox, with what its connection's task could do for it.
pub(crate) struct Mail {
    pub(crate) request: Request,
    pub(crate) plain: Option<Box<PlainSend>>,
}

/// A broker that has just been started.
pub struct Started {
    /// The door.
    pub handle: Handle,
    /// Messages that its queues hold.
    pub messages: i64,
    /// The topics to register and the configuration in force, again after every change.
    pub announcements: tokio::sync::watch::Receiver<Announcement>,
    /// It is a master that began with nothing: whoever else has its name may have an older copy.
    pub looks_for_others: bool,
    /// Whether it takes part in its group yet: only then it is registered.
    pub presence: tokio::sync::watch::Receiver<Presence>,
    /// What a member of a DLedger group is now; `None` for any other broker.
    pub raft: tokio::sync::watch::Receiver<Option<RaftStatus>>,
    /// Whether its log follows another one now.
    pub follows: tokio::sync::watch::Receiver<bool>,
    /// Where slaves of the same process find its log.
    pub local_link: LocalLink,
    /// The tasks of its links to the other members of its group; they end with the broker, the port of the log with them.
    pub links: Tasks,
    /// Ends when the broker does.
    pub ended: tokio::task::JoinHandle<Result<Exit, Panicked>>,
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
    Snapshot(oneshot::Sender<Begun>),
    /// For those of topics and groups, piece by piece.
    Look(Cursor, oneshot::Sender<(Piece, Option<Cursor>)>),
    Closed(Connection),
}

impl Handle {
    pub(crate) fn new(
        identity: Arc<BrokerIdentity>,
        mailbox: Sender<Mail>,
        (control, missed): (Sender<Control>, Arc<AtomicBool>),
        mailbox_limit: usize,
        (stages, posts, copying): (Arc<Stages>, Sender<raft::Event>, watch::Receiver<Option<Copying>>),
        replica: watch::Receiver<Option<ReplicaStatus>>,
    ) -> Handle {
        let (refused, survey) = Default::default();
        Handle { identity, mailbox, control, refused, missed, mailbox_limit, stages, posts, copying, replica, survey }
    }

    /// Another member of its DLedger group says something. Without room it is dropped: it will be said again.
    pub fn deliver(&self, from: MemberId, message: raft::Message) {
        let _dropped = self.posts.try_send(raft::Event::Message { from, message });
    }

    /// The process of another member has ended for certain; told in order with its messages.
    pub fn gone(&self, member: MemberId) {
        let _dropped = self.posts.try_send(raft::Event::Gone { member });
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
        if self.control.send(Control::Stop(done)).await.is_ok() {
            // An error means that the broker ended before it answered, which is what was asked for.
            let _ended = stopped.await;
        }
    }

    /// Has the master under a Controller make way for another one; returns when that is elected, or was waited for long enough.
    pub async fn hand_over(&self) {
        let (done, handed) = oneshot::channel();
        if self.replica().is_some() && self.control.send(Control::HandOver(done)).await.is_ok() {
            let _ended = handed.await;
        }
    }

    /// What a broker under a Controller is now.
    #[must_use]
    pub fn replica(&self) -> Option<ReplicaStatus> {
        self.replica.borrow().clone()
    }

    /// Asks its owner task for something; `None` when it has ended.
    pub(crate) async fn control(&self, control: Control) -> Option<()> {
        self.control.send(control).await.ok()
    }

    /// How far it is behind the broker that it copies; none of a broker that copies nobody.
    #[must_use]
    pub fn copying(&self) -> Option<Copying> {
        *self.copying.borrow()
    }

    /// How long its stages take.
    #[must_use]
    pub fn stages(&self) -> &Stages {
        &self.stages
    }

    /// Requests that wait in the mailbox.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.mailbox_limit.saturating_sub(self.mailbox.capacity())
    }

    /// Requests refused because the mailbox was full.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }
}

impl Service for Handle {
    fn request(&self, request: Request) {
        if is_send(request.command.code) && request.reply.entered().is_some_and(|now| self.stages.is_stuck(now)) {
            let reason =
                "[REJECTREQUEST]system busy, start flow control for a while: the disk takes too long".to_owned();
            request.reply.answer(Error::Late { reason }.to_response());
            return;
        }
        let plain = PlainSend::of(&request.command, request.connection.remote());
        let (request, error) = match self.mailbox.try_send(Mail { request, plain }) {
            Ok(()) => return,
            Err(TrySendError::Full(Mail { request, .. })) => {
                self.refused.fetch_add(1, Ordering::Relaxed);
                let reason = format!(
                    "broker {} is busy: its mailbox of {} requests is full, try again",
                    self.identity, self.mailbox_limit
                );
                (request, Error::Busy { reason })
            }
            Err(TrySendError::Closed(Mail { request, .. })) => {
                (request, Error::Busy { reason: format!("broker {} is stopping, try another one", self.identity) })
            }
        };
        request.reply.answer(error.to_response());
    }

    fn closed(&self, connection: &Connection) {
        if let Err(TrySendError::Full(_)) = self.control.try_send(Control::Closed(connection.clone())) {
            // The broker looks at all its connections then.
            self.missed.store(true, Ordering::Release);
        }
    }
}
