//! The follower's replication task: connects to the leader, passes received data to the broker, and reports the
//! broker's offset.
//!
//! Leader and follower mean master and slave in any HA mode. The hello is the follower's handshake, and the welcome is
//! the leader's response. The welcome lists the leader's epochs (the ranges of the log that each leader wrote).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use mqcontainer_env::mailbox;
use mqcontainer_env::{Env, Stream};
use mqcontainer_protocol::body::log_sample::History;
use mqcontainer_protocol::ha::{Dialect, LeaderInfo, Welcome};
use mqcontainer_protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer_protocol::raft::Term;
use mqcontainer_store::View;
use tokio::sync::watch;

use super::LinkEvent;
use super::alarm::Alarm;
use super::epochs::Epochs;
use super::follower::{Follower, Step};
use super::history::LogReader;
use super::link::fallback::FallbackQuery;
use super::link::local::LocalLink;
use super::link::security::{LinkKind, LinkSecurity};
use super::link::tcp::{self, HandshakeResponse};
use super::link::{FrameSource, LinkError, ReportSink, auto_switch};
use super::sender::{LinkCloseReason, LinkOptions, LogState};

/// Timeout for connecting to the leader. The handshake uses the link's idle timeout instead, because an idle Java
/// master responds only with its first heartbeat, after 5 s by default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How to reach the leader, and its term.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEndpoint {
    /// `host:port` of the leader's HA port.
    pub address: Option<String>,
    /// In-process link, if the leader is a broker of this process. Takes precedence over the address.
    pub local_link: Option<LocalLink>,
    /// The leader's term (in Controller mode, the master epoch); `None` for a static master, which is configured
    /// instead of elected.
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

/// The task that replicates a leader's log to one broker. `T` is the type in which the broker publishes its leader's
/// addresses, which depends on the HA mode.
pub struct FollowerTask<T> {
    /// Name of the broker, for logging.
    pub broker_label: Arc<str>,
    /// Clock and tasks.
    pub env: Env,
    /// Read access to the local log.
    pub reader: LogReader,
    /// The state of the local log, as published by the broker.
    pub log_state: watch::Receiver<LogState>,
    /// Mailbox for sending link events to the broker.
    pub link_events: mailbox::Sender<LinkEvent>,
    /// The broker's current information about the leader.
    pub leader_source: watch::Receiver<T>,
    /// Extracts the leader's endpoint from the value in `leader_source`.
    pub leader_endpoint_of: fn(&T) -> LeaderEndpoint,
    /// Timeouts and limits of the link.
    pub options: LinkOptions,
    /// The follower's broker id.
    pub id: BrokerId,
    /// The TLS settings and credentials for the link.
    pub security: LinkSecurity,
    /// The kind of the link, which decides whether the leader must authenticate.
    pub link_kind: LinkKind,
    /// Finds the leader's second address. A DLedger member has only the one in `dLegerPeers`.
    pub fallback_query: Option<FallbackQuery>,
    /// The local address to connect from. A configured master queries its slave at the source of the link.
    pub source: Option<IpAddr>,
}

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
enum DisconnectReason {
    #[error(transparent)]
    Closed(#[from] LinkCloseReason),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("there is no leader")]
    NoLeader,
    #[error("no connection within 3 s")]
    Timeout,
    #[error("{advertised}; the master's local address {address} failed too: {local}; set its brokerIP2")]
    FallbackFailed { advertised: Box<DisconnectReason>, address: SocketAddr, local: Box<DisconnectReason> },
    #[error("the leader has changed")]
    LeaderChanged,
    #[error("the broker has stopped")]
    BrokerStopped,
}

/// An established replication link.
struct Link {
    frames: FrameSource,
    reports: ReportSink,
}

impl Link {
    /// `buffer` holds the bytes of the first frame that were read during the handshake.
    fn over_tcp(stream: Stream, dialect: Dialect, buffer: BytesMut) -> Link {
        let (reader, writer) = stream.into_split();
        Link {
            frames: FrameSource::Tcp(tcp::FrameSource::new(reader, dialect, buffer)),
            reports: ReportSink::Tcp(tcp::ReportSink::new(writer, dialect)),
        }
    }
}

impl<T> FollowerTask<T> {
    /// Replicates until the tasks are cancelled or the broker stops.
    pub async fn run(mut self) {
        let tasks = self.env.tasks.clone();
        tokio::select! {
            () = tasks.cancelled() => {}
            _broker_stopped = self.reconnect_loop() => {}
        }
    }

    async fn reconnect_loop(&mut self) -> Result<(), DisconnectReason> {
        let mut follower = Follower::new(self.options, self.id, self.now());
        loop {
            let state = self.log_state.borrow_and_update().clone();
            match follower.step(self.now(), &state) {
                Ok(Step::Connect) => {}
                Ok(Step::Wait { until }) => {
                    self.wait_for_retry(&mut follower, until).await?;
                    continue;
                }
                Ok(Step::Report(_)) | Err(_) => {
                    unreachable!("a disconnected follower neither reports nor closes a link")
                }
            }
            let leader = (self.leader_endpoint_of)(&self.leader_source.borrow_and_update());
            // The leader information and the log state are published separately, so wait until both show a known leader
            // and the same term.
            if !leader.is_known()
                || leader.term != state.term
                || state.controller_mode.is_some_and(|controller_mode| !controller_mode.knows_master)
            {
                tokio::select! {
                    changed = self.leader_source.changed() => changed.map_err(|_| DisconnectReason::BrokerStopped)?,
                    changed = self.log_state.changed(), if leader.is_known() => changed.map_err(|_| DisconnectReason::BrokerStopped)?,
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
                // A static Java master's log is shorter than the local one. Such a master sends no epochs, so the point
                // of divergence is unknown, and the task asks to truncate the whole local log. The broker decides
                // whether to do so.
                DisconnectReason::Closed(LinkCloseReason::LeaderLogShorter { .. }) => {
                    self.notify_broker(LinkEvent::Truncate { to: state.min_offset, term: None }).await?;
                }
                DisconnectReason::Closed(LinkCloseReason::UnrelatedLog) => {
                    follower.postpone_reconnect(self.now());
                    self.notify_broker(LinkEvent::UnrelatedLog { term: leader.term }).await?;
                }
                DisconnectReason::Closed(LinkCloseReason::LeaderRestored { from }) => {
                    self.notify_broker(LinkEvent::LeaderRestored { from: *from }).await?;
                }
                DisconnectReason::Closed(LinkCloseReason::FollowerMustResync { first, .. }) => {
                    // A DLedger member resyncs by itself, but a replica in Controller mode waits for an operator.
                    if state.controller_mode.is_some() {
                        follower.postpone_reconnect(self.now());
                    }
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
            self.notify_broker(LinkEvent::LeaderDisconnected { leader, reason: reason.to_string(), leader_changed })
                .await?;
        }
    }

    /// Waits until the next connection attempt is due, or until the leader or the log state changes.
    async fn wait_for_retry(&mut self, follower: &mut Follower, until: Moment) -> Result<(), DisconnectReason> {
        let delay = self.time_until(until);
        tokio::select! {
            changed = self.leader_source.changed() => {
                changed.map_err(|_| DisconnectReason::BrokerStopped)?;
                follower.on_leader_changed(self.now());
            }
            changed = self.log_state.changed() => changed.map_err(|_| DisconnectReason::BrokerStopped)?,
            () = tokio::time::sleep(delay) => {}
        }
        Ok(())
    }

    /// Opens one link to the leader and replicates over it. The error is the reason why the link has ended.
    async fn follow(
        &mut self,
        follower: &mut Follower,
        leader: &LeaderEndpoint,
    ) -> Result<std::convert::Infallible, DisconnectReason> {
        // Abandon the attempt if the term changes, because a replaced leader may never respond.
        let mut log = self.log_state.clone();
        let term_changed = async move { log.wait_for(|log| log.term != leader.term).await.is_ok() };
        let (link, dialect, leader_info) = tokio::select! {
            connected = self.connect(follower, leader) => connected?,
            true = term_changed => return Err(DisconnectReason::LeaderChanged),
        };
        self.notify_broker(LinkEvent::LeaderConnected { leader: leader.name().to_owned(), dialect, leader_info })
            .await?;
        self.receive(follower, leader, link).await
    }

    /// Connects to the leader, performs the handshake and agrees on the start offset.
    async fn connect(
        &mut self,
        follower: &mut Follower,
        leader: &LeaderEndpoint,
    ) -> Result<(Link, Dialect, Option<LeaderInfo>), DisconnectReason> {
        if let Some(local_link) = &leader.local_link {
            let state = self.log_state.borrow_and_update().clone();
            let hello = follower.on_connected(self.now(), &state);
            let accepted = local_link.connect(hello).await?;
            let mut link =
                Link { frames: FrameSource::Local(accepted.frames), reports: ReportSink::Local(accepted.reports) };
            self.reconcile_log(follower, &accepted.welcome, &mut link).await?;
            // `Dialect::Ours` is mqcontainer's native wire protocol, as opposed to Java's. `reign` holds the leader's
            // term and address.
            return Ok((link, Dialect::Ours, accepted.welcome.reign));
        }
        let address = leader.address.as_deref().ok_or(DisconnectReason::NoLeader)?;
        let mut stream =
            open_stream(&self.security, self.link_kind, self.source, address, self.fallback_query.as_ref()).await?;
        let state = self.log_state.borrow_and_update().clone();
        let hello = follower.on_connected(self.now(), &state);
        let idle_timeout = Duration::from_millis(self.options.idle_timeout_millis.unsigned_abs());
        // In Controller mode, a Java master uses the AutoSwitchHA protocol.
        if let Some((controller_mode, term)) =
            state.controller_mode.filter(|controller_mode| controller_mode.master_is_java).zip(leader.term)
        {
            let handshake =
                tokio::time::timeout(idle_timeout, auto_switch::handshake(stream, controller_mode, term)).await;
            let (welcome, frames, reports) =
                handshake.map_err(|_| LinkCloseReason::IdleTimeout { millis: self.options.idle_timeout_millis })??;
            let mut link = Link { frames: FrameSource::AutoSwitch(frames), reports: ReportSink::AutoSwitch(reports) };
            self.reconcile_log(follower, &welcome, &mut link).await?;
            // The broker treats this master like an mqcontainer leader, because both send epochs.
            return Ok((link, Dialect::Ours, welcome.reign));
        }
        let is_learner = state.controller_mode.is_some_and(|controller_mode| controller_mode.is_learner);
        let hello = if is_learner { hello.encode_as_learner() } else { hello.encode() };
        let handshake = async {
            // Send the hello in a single write, because a Java master takes the last eight bytes of each read as the
            // slave's offset. The hello for a static master (no term) ends with the start offset for that reason.
            self.security.send_first_message(address, &mut stream, &hello).await.map_err(tcp::to_link_error)?;
            tcp::read_handshake_response(&mut stream).await
        };
        let handshake = tokio::time::timeout(idle_timeout, handshake).await;
        let response =
            handshake.map_err(|_| LinkCloseReason::IdleTimeout { millis: self.options.idle_timeout_millis })??;
        match response {
            HandshakeResponse::Native(welcome) => {
                let mut link = Link::over_tcp(stream, Dialect::Ours, BytesMut::new());
                self.reconcile_log(follower, &welcome, &mut link).await?;
                Ok((link, Dialect::Ours, welcome.reign))
            }
            HandshakeResponse::Java(_) if leader.term.is_some() => {
                Err(LinkCloseReason::TermMismatch { link_term: leader.term, current_term: None }.into())
            }
            HandshakeResponse::Java(buffer) => {
                follower.on_java_response(self.now(), &state);
                self.adopt_epochs(Epochs::default(), None).await?;
                // A Java master announces no end, but it sends a new slave none of its finished files either.
                self.notify_broker(LinkEvent::Backlog { end: state.end }).await?;
                Ok((Link::over_tcp(stream, Dialect::Java, buffer), Dialect::Java, None))
            }
        }
    }

    /// Fails if the local log has another history than the leader's. By their epochs, they match up to `common_end`.
    async fn check_history(
        &mut self,
        common_end: PhysicalOffset,
        log: &LogState,
        link: &mut Link,
    ) -> Result<(), DisconnectReason> {
        let is_unrelated = if common_end > log.min_offset {
            let millis = self.options.idle_timeout_millis;
            let comparison = self.reader.compare_with_leader(common_end, &mut link.reports, &mut link.frames);
            let history = tokio::time::timeout(Duration::from_millis(millis.unsigned_abs()), comparison).await;
            history.map_err(|_| LinkCloseReason::IdleTimeout { millis })?? == History::Different
        } else {
            // The leader would replace the whole log. Its election is no reason, because another group may have held it.
            common_end < log.end && !self.reader.on_pool(View::has_only_term_markers).await?
        };
        if is_unrelated { Err(LinkCloseReason::UnrelatedLog.into()) } else { Ok(()) }
    }

    /// Truncates the local log to the part that it shares with the leader, and adopts the leader's epochs.
    async fn reconcile_log(
        &mut self,
        follower: &mut Follower,
        welcome: &Welcome,
        link: &mut Link,
    ) -> Result<(), DisconnectReason> {
        let state = self.log_state.borrow_and_update().clone();
        let result = follower.on_welcome(self.now(), welcome, &state)?;
        if welcome.offers_samples() {
            self.check_history(result.truncate_to.unwrap_or(state.end), &state, link).await?;
        }
        let epochs = Epochs::new(welcome.epochs.iter().copied());
        let term = welcome.reign.map(|leader_info| leader_info.term);
        let Some(to) = result.truncate_to else { return self.finish_handshake(epochs, welcome).await };
        tracing::debug!(broker = %self.broker_label, from = %state.end, %to, leader = %welcome.end, "the local log has diverged from the leader's");
        self.notify_broker(LinkEvent::Truncate { to, term }).await?;
        // Wait until the log is truncated, the broker rejects the truncation, or the term changes.
        let is_done =
            |log: &LogState| log.end <= to || log.rejected_writes != state.rejected_writes || log.term != term;
        let log = self.log_state.wait_for(is_done).await.map_err(|_| DisconnectReason::BrokerStopped)?.clone();
        check_term(term, &log)?;
        if log.end != to {
            return Err(LinkCloseReason::WriteRejected.into());
        }
        self.finish_handshake(epochs, welcome).await
    }

    /// Saves the leader's epochs. If the leader has a term, also tells the broker that the two logs have been compared.
    async fn finish_handshake(&mut self, epochs: Epochs, welcome: &Welcome) -> Result<(), DisconnectReason> {
        let term = welcome.reign.map(|leader_info| leader_info.term);
        self.adopt_epochs(epochs, term).await?;
        self.notify_broker(LinkEvent::Backlog { end: welcome.end }).await?;
        match term {
            Some(term) => self.notify_broker(LinkEvent::LogsCompared { term, leader_end: welcome.end }).await,
            None => Ok(()),
        }
    }

    /// Asks the broker to save the leader's epochs, and waits until it has. The epochs must be on disk before the
    /// follower requests any log data.
    async fn adopt_epochs(&mut self, epochs: Epochs, term: Option<Term>) -> Result<(), DisconnectReason> {
        self.notify_broker(LinkEvent::AdoptEpochs { epochs: epochs.clone(), term }).await?;
        let is_done = |log: &LogState| log.epochs_saved && *log.epochs == epochs || log.term != term;
        let log = self.log_state.wait_for(is_done).await.map_err(|_| DisconnectReason::BrokerStopped)?.clone();
        Ok(check_term(term, &log)?)
    }

    /// Passes the leader's frames to the broker and reports the broker's offset to the leader, until the link ends.
    async fn receive(
        &mut self,
        follower: &mut Follower,
        leader: &LeaderEndpoint,
        mut link: Link,
    ) -> Result<std::convert::Infallible, DisconnectReason> {
        let mut alarm = Alarm::new();
        loop {
            let now = self.now();
            let state = self.log_state.borrow_and_update().clone();
            let until = match follower.step(now, &state)? {
                Step::Report(report) => {
                    link.reports.send(report).await?;
                    continue;
                }
                Step::Wait { until } => until,
                Step::Connect => unreachable!("the link is already connected"),
            };
            tokio::select! {
                biased;
                changed = self.log_state.changed() => changed.map_err(|_| DisconnectReason::BrokerStopped)?,
                frame = link.frames.next() => {
                    let frame = frame?;
                    let starts_log = follower.awaits_log_start();
                    follower.on_frame(self.now(), &frame.header)?;
                    let (epoch, at) = (frame.header.epoch, frame.header.at);
                    let event = match leader.term.zip(frame.header.confirm_offset()) {
                        Some((term, end)) => LinkEvent::Confirmed { term, end },
                        None if frame.body.is_empty() => LinkEvent::Heartbeat,
                        None => LinkEvent::Received { epoch, at, bytes: frame.body, starts_log, term: leader.term },
                    };
                    self.notify_broker(event).await?;
                }
                changed = self.leader_source.changed() => {
                    changed.map_err(|_| DisconnectReason::BrokerStopped)?;
                    if (self.leader_endpoint_of)(&self.leader_source.borrow_and_update()) != *leader {
                        return Err(DisconnectReason::LeaderChanged);
                    }
                }
                () = alarm.wait(now, until) => {}
            }
        }
    }

    async fn notify_broker(&self, event: LinkEvent) -> Result<(), DisconnectReason> {
        self.link_events.send(event).await.map_err(|_| DisconnectReason::BrokerStopped)
    }

    fn now(&self) -> Moment {
        self.env.clock.monotonic().into()
    }

    fn time_until(&self, until: Moment) -> Duration {
        Duration::from_millis(until.since(self.now()).max(1).unsigned_abs())
    }
}

/// Connects to the leader's advertised `address` or, if that fails, to its fallback.
async fn open_stream(
    security: &LinkSecurity,
    kind: LinkKind,
    source: Option<IpAddr>,
    address: &str,
    fallback_query: Option<&FallbackQuery>,
) -> Result<Stream, DisconnectReason> {
    let connecting = async {
        let stream = match source {
            Some(source) => Stream::connect_from(source, address).await?,
            None => Stream::connect(address).await?,
        };
        security.secure_outgoing(kind, address, stream).await
    };
    let failure = match with_connect_timeout(connecting).await {
        Ok(stream) => return Ok(stream),
        Err(failure) => failure,
    };
    let Some(query) = fallback_query else { return Err(failure) };
    let Some(fallback) = query(address.to_owned()).await else { return Err(failure) };
    with_connect_timeout(fallback.connect(security, address)).await.map_err(|local| DisconnectReason::FallbackFailed {
        advertised: Box::new(failure),
        address: fallback.address,
        local: Box::new(local),
    })
}

async fn with_connect_timeout(
    connecting: impl Future<Output = io::Result<Stream>>,
) -> Result<Stream, DisconnectReason> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| DisconnectReason::Timeout)?;
    Ok(connected.map_err(LinkError::from)?)
}

/// Fails if the broker's term is no longer `link_term`, the term in which the link was opened. A link is valid for only
/// one term.
fn check_term(link_term: Option<Term>, log: &LogState) -> Result<(), LinkCloseReason> {
    if log.term == link_term {
        Ok(())
    } else {
        Err(LinkCloseReason::TermMismatch { link_term, current_term: log.term })
    }
}
