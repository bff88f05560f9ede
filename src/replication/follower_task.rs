//! A follower's side of its link: finds the leader, hands what it sends to the broker, reports what the broker has.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::LinkEvent;
use super::epochs::Epochs;
use super::follower::{Follower, Step};
use super::link::local::LocalLink;
use super::link::tcp::{self, HandshakeResponse};
use super::link::{FrameSource, LinkError, ReportSink, auto_switch};
use super::sender::{LinkCloseReason, LinkOptions, LogState};
use crate::env::mailbox;
use crate::env::{Env, Stream};
use crate::protocol::ha::{Dialect, LeaderInfo, Welcome};
use crate::protocol::ids::{BrokerId, Moment};
use crate::protocol::raft::Term;

/// How long a leader may take to accept a connection and to answer a greeting. A Java master that is idle answers with its first
/// heartbeat, after 5 s by default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Where the leader is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEndpoint {
    /// `host:port` of its HA port.
    pub address: Option<String>,
    /// When it is a broker of this process; goes before the address.
    pub local_link: Option<LocalLink>,
    /// The term in which it leads, within a DLedger group.
    pub term: Option<Term>,
}

impl LeaderEndpoint {
    fn name(&self) -> &str {
        match (&self.local_link, &self.address) {
            (Some(_), _) => "a broker of this process",
            (None, Some(address)) => address,
            (None, None) => "nobody",
        }
    }

    fn is_known(&self) -> bool {
        self.local_link.is_some() || self.address.is_some()
    }
}

/// What a follower's link needs. `T` is what its broker knows of the leader.
pub struct FollowerTask<T> {
    /// Whose log it is, for logs.
    pub owner: Arc<str>,
    /// Clock and tasks.
    pub env: Env,
    /// The end of the log, as the broker says.
    pub log: watch::Receiver<LogState>,
    /// The broker.
    pub broker: mailbox::Sender<LinkEvent>,
    /// What is known of the leader.
    pub leader_source: watch::Receiver<T>,
    /// Where that says it is.
    pub locate: fn(&T) -> LeaderEndpoint,
    /// How links behave.
    pub options: LinkOptions,
    /// Who follows.
    pub id: BrokerId,
}

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
enum DisconnectReason {
    #[error(transparent)]
    Closed(#[from] LinkCloseReason),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("nobody leads")]
    NoLeader,
    #[error("no connection within 3 s")]
    Timeout,
    #[error("another broker leads")]
    LeaderChanged,
    #[error("the broker has ended")]
    BrokerStopped,
}

/// A link that stands.
struct Link {
    frames: FrameSource,
    reports: ReportSink,
}

impl<T> FollowerTask<T> {
    /// Follows until the tasks are told to end, or the broker does.
    pub async fn run(mut self) {
        let tasks = self.env.tasks.clone();
        tokio::select! {
            () = tasks.cancelled() => {}
            _broker = self.reconnect_loop() => {}
        }
    }

    async fn reconnect_loop(&mut self) -> Result<(), DisconnectReason> {
        let mut follower = Follower::new(self.options, self.id, self.now());
        loop {
            let state = self.log.borrow_and_update().clone();
            match follower.step(self.now(), &state) {
                Ok(Step::Connect) => {}
                Ok(Step::Wait { until }) => {
                    self.wait_for_retry(&mut follower, until).await?;
                    continue;
                }
                Ok(Step::Report(_)) | Err(_) => unreachable!("without a link nothing is sent and nothing is closed"),
            }
            let leader = (self.locate)(&self.leader_source.borrow_and_update());
            // What is known and what the log says change one after the other.
            if !leader.is_known()
                || leader.term != state.term
                || state.controller_mode.is_some_and(|me| !me.knows_master)
            {
                tokio::select! {
                    changed = self.leader_source.changed() => changed.map_err(|_| DisconnectReason::BrokerStopped)?,
                    changed = self.log.changed(), if leader.is_known() => changed.map_err(|_| DisconnectReason::BrokerStopped)?,
                }
                continue;
            }
            follower.set_term(leader.term);
            let reason = match self.follow(&mut follower, &leader).await {
                Ok(never) => match never {},
                Err(reason) => reason,
            };
            follower.on_disconnected(self.now());
            match &reason {
                // Nothing says up to where they agree; what becomes of this log is not decided here.
                DisconnectReason::Closed(LinkCloseReason::LeaderLogShorter { .. }) => {
                    self.notify_broker(LinkEvent::Truncate { to: state.first, term: None }).await?;
                }
                DisconnectReason::Closed(LinkCloseReason::LogGap { first, .. }) => {
                    if let Some(term) = leader.term {
                        self.notify_broker(LinkEvent::LogGap { term, leader_start: *first }).await?;
                    }
                }
                _ => {}
            }
            if let DisconnectReason::BrokerStopped = reason {
                return Err(reason);
            }
            let (leader, leader_changed) =
                (leader.name().to_owned(), matches!(reason, DisconnectReason::LeaderChanged));
            self.notify_broker(LinkEvent::Disconnected { leader, reason: reason.to_string(), leader_changed }).await?;
        }
    }

    /// Waits for the next attempt.
    async fn wait_for_retry(&mut self, follower: &mut Follower, until: Moment) -> Result<(), DisconnectReason> {
        let delay = self.time_until(until);
        tokio::select! {
            changed = self.leader_source.changed() => {
                changed.map_err(|_| DisconnectReason::BrokerStopped)?;
                follower.on_leader_changed(self.now());
            }
            changed = self.log.changed() => changed.map_err(|_| DisconnectReason::BrokerStopped)?,
            () = tokio::time::sleep(delay) => {}
        }
        Ok(())
    }

    async fn follow(
        &mut self,
        follower: &mut Follower,
        leader: &LeaderEndpoint,
    ) -> Result<std::convert::Infallible, DisconnectReason> {
        // A leader that was replaced may never answer.
        let mut log = self.log.clone();
        let replaced = async move { log.wait_for(|log| log.term != leader.term).await.is_ok() };
        let (link, dialect, leader_info) = tokio::select! {
            connected = self.connect(follower, leader) => connected?,
            true = replaced => return Err(DisconnectReason::LeaderChanged),
        };
        self.notify_broker(LinkEvent::Following { leader: leader.name().to_owned(), dialect, leader_info }).await?;
        self.receive(follower, leader, link).await
    }

    /// Connects, greets and agrees on where to begin.
    async fn connect(
        &mut self,
        follower: &mut Follower,
        leader: &LeaderEndpoint,
    ) -> Result<(Link, Dialect, Option<LeaderInfo>), DisconnectReason> {
        if let Some(local_link) = &leader.local_link {
            let state = self.log.borrow_and_update().clone();
            let hello = follower.on_connected(self.now(), &state);
            let accepted = local_link.connect(hello).await?;
            self.reconcile_log(follower, &accepted.welcome).await?;
            let link =
                Link { frames: FrameSource::Local(accepted.frames), reports: ReportSink::Local(accepted.reports) };
            return Ok((link, Dialect::Ours, accepted.welcome.reign));
        }
        let address = leader.address.as_deref().ok_or(DisconnectReason::NoLeader)?;
        let connecting = tokio::time::timeout(CONNECT_TIMEOUT, Stream::connect(address));
        let mut stream = connecting.await.map_err(|_| DisconnectReason::Timeout)?.map_err(LinkError::from)?;
        let state = self.log.borrow_and_update().clone();
        let hello = follower.on_connected(self.now(), &state);
        let idle_timeout = Duration::from_millis(self.options.idle_timeout_millis.unsigned_abs());
        if let Some((me, term)) = state.controller_mode.filter(|me| me.master_is_java).zip(leader.term) {
            let handshake = tokio::time::timeout(idle_timeout, auto_switch::handshake(stream, me, term)).await;
            let (welcome, frames, reports) =
                handshake.map_err(|_| LinkCloseReason::IdleTimeout { millis: self.options.idle_timeout_millis })??;
            self.reconcile_log(follower, &welcome).await?;
            let link = Link { frames: FrameSource::AutoSwitch(frames), reports: ReportSink::AutoSwitch(reports) };
            // To the broker it is a leader with epochs, like one of ours.
            return Ok((link, Dialect::Ours, welcome.reign));
        }
        let is_learner = state.controller_mode.is_some_and(|controlled| controlled.is_learner);
        let hello = if is_learner { hello.encode_as_learner() } else { hello.encode() };
        let handshake = tokio::time::timeout(idle_timeout, tcp::handshake(&mut stream, &hello)).await;
        let response =
            handshake.map_err(|_| LinkCloseReason::IdleTimeout { millis: self.options.idle_timeout_millis })??;
        let (dialect, buffer, leader_info) = match response {
            HandshakeResponse::Native(welcome) => {
                self.reconcile_log(follower, &welcome).await?;
                (Dialect::Ours, bytes::BytesMut::new(), welcome.reign)
            }
            HandshakeResponse::Java(_) if leader.term.is_some() => {
                return Err(LinkCloseReason::TermMismatch { link: leader.term, now: None }.into());
            }
            HandshakeResponse::Java(buffer) => {
                follower.on_java_response(self.now(), &state);
                self.adopt_epochs(Epochs::default(), None).await?;
                (Dialect::Java, buffer, None)
            }
        };
        let (reader, writer) = stream.into_split();
        let frames = FrameSource::Tcp(tcp::FrameSource::new(reader, dialect, buffer));
        let reports = ReportSink::Tcp(tcp::ReportSink::new(writer, dialect));
        Ok((Link { frames, reports }, dialect, leader_info))
    }

    /// Cuts the log back to what the leader has too.
    async fn reconcile_log(&mut self, follower: &mut Follower, welcome: &Welcome) -> Result<(), DisconnectReason> {
        let state = self.log.borrow_and_update().clone();
        let result = follower.on_welcome(self.now(), welcome, &state)?;
        let epochs = Epochs::new(welcome.epochs.iter().copied());
        let term = welcome.reign.map(|leader_info| leader_info.term);
        let Some(to) = result.truncate_to else { return self.finish_handshake(epochs, welcome).await };
        tracing::debug!(broker = %self.owner, from = %state.end, %to, leader = %welcome.end, "the leader has other bytes");
        self.notify_broker(LinkEvent::Truncate { to, term }).await?;
        let is_done =
            |log: &LogState| log.end <= to || log.rejected_frames != state.rejected_frames || log.term != term;
        let log = self.log.wait_for(is_done).await.map_err(|_| DisconnectReason::BrokerStopped)?.clone();
        check_term(term, &log)?;
        if log.end != to {
            return Err(LinkCloseReason::AppendRejected.into());
        }
        self.finish_handshake(epochs, welcome).await
    }

    async fn finish_handshake(&mut self, epochs: Epochs, welcome: &Welcome) -> Result<(), DisconnectReason> {
        let term = welcome.reign.map(|leader_info| leader_info.term);
        self.adopt_epochs(epochs, term).await?;
        match term {
            Some(term) => self.notify_broker(LinkEvent::LogsCompared { term, end: welcome.end }).await,
            None => Ok(()),
        }
    }

    /// The leader's epochs are on disk before its first byte is asked for.
    async fn adopt_epochs(&mut self, epochs: Epochs, term: Option<Term>) -> Result<(), DisconnectReason> {
        self.notify_broker(LinkEvent::AdoptEpochs { epochs: epochs.clone(), term }).await?;
        let is_done = |log: &LogState| log.epochs_saved && *log.epochs == epochs || log.term != term;
        let log = self.log.wait_for(is_done).await.map_err(|_| DisconnectReason::BrokerStopped)?.clone();
        Ok(check_term(term, &log)?)
    }

    async fn receive(
        &mut self,
        follower: &mut Follower,
        leader: &LeaderEndpoint,
        mut link: Link,
    ) -> Result<std::convert::Infallible, DisconnectReason> {
        loop {
            let state = self.log.borrow_and_update().clone();
            let until = match follower.step(self.now(), &state)? {
                Step::Report(report) => {
                    link.reports.send(report).await?;
                    continue;
                }
                Step::Wait { until } => until,
                Step::Connect => unreachable!("the link stands"),
            };
            let delay = self.time_until(until);
            tokio::select! {
                biased;
                changed = self.log.changed() => changed.map_err(|_| DisconnectReason::BrokerStopped)?,
                frame = link.frames.next() => {
                    let frame = frame?;
                    follower.on_frame(self.now(), &frame.header)?;
                    let (epoch, at) = (frame.header.epoch, frame.header.at);
                    let news = match leader.term.zip(frame.header.confirms()) {
                        Some((term, end)) => LinkEvent::Confirmed { term, end },
                        None if frame.body.is_empty() => LinkEvent::Heartbeat,
                        None => LinkEvent::Received { epoch, at, bytes: frame.body, term: leader.term },
                    };
                    self.notify_broker(news).await?;
                }
                changed = self.leader_source.changed() => {
                    changed.map_err(|_| DisconnectReason::BrokerStopped)?;
                    if (self.locate)(&self.leader_source.borrow_and_update()) != *leader {
                        return Err(DisconnectReason::LeaderChanged);
                    }
                }
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    async fn notify_broker(&self, incoming: LinkEvent) -> Result<(), DisconnectReason> {
        self.broker.send(incoming).await.map_err(|_| DisconnectReason::BrokerStopped)
    }

    fn now(&self) -> Moment {
        self.env.clock.monotonic().into()
    }

    fn time_until(&self, until: Moment) -> Duration {
        Duration::from_millis(until.since(self.now()).max(1).unsigned_abs())
    }
}

/// Whatever was waited for, the link has ended when its term has.
fn check_term(link: Option<Term>, log: &LogState) -> Result<(), LinkCloseReason> {
    if log.term == link { Ok(()) } else { Err(LinkCloseReason::TermMismatch { link, now: log.term }) }
}
