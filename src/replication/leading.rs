//! A leader's side of its links: accepts followers, sends them the log, tells the broker what they have.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;

use super::Incoming;
use super::link::tcp::{self, Introduction, Listener};
use super::link::{Frame, Frames, LinkError, Reports, auto_switch, local};
use super::progress::{Replica, Session, SessionId};
use super::rate::Rate;
use super::sender::{Closed, LinkOptions, LogState, Sender, Step};
use crate::env::mailbox::{self, Receiver};
use crate::env::{Arrival, Env, Place, Places, Share, Stream, TaskKind, WhenFull};
use crate::protocol::auto_switch::SlaveFrame;
use crate::protocol::ha::{Dialect, Head, Hello, LeaderInfo, Report, Welcome};
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::protocol::raft::Term;
use crate::store::{Patience, ReadError, View};

/// Links of one leader. A group has a handful of members; more are strangers.
const SESSIONS_MAX: u64 = 64;

/// What a link has carried, for reports.
#[derive(Debug, Default)]
pub struct Traffic {
    rate: Mutex<Rate>,
    next: AtomicI64,
}

impl Traffic {
    /// Bytes of the last whole second.
    #[must_use]
    pub fn per_second(&self, now: Moment) -> u64 {
        self.rate.lock().unwrap_or_else(PoisonError::into_inner).per_second(now)
    }

    fn carried(&self, now: Moment, bytes: usize) {
        self.rate.lock().unwrap_or_else(PoisonError::into_inner).add(now, bytes);
    }

    /// Where the next frame begins.
    #[must_use]
    pub fn next(&self) -> PhysicalOffset {
        PhysicalOffset(self.next.load(Ordering::Relaxed))
    }
}

/// What a leader's links need.
pub struct Leading {
    /// Whose log it is, for logs.
    pub owner: Arc<str>,
    /// Clock and tasks.
    pub env: Env,
    /// The log.
    pub view: View,
    /// For parts of it that are not in memory.
    pub share: Share,
    /// Its end, as the broker says.
    pub log: watch::Receiver<LogState>,
    /// The broker.
    pub broker: mailbox::Sender<Incoming>,
    /// How links behave.
    pub options: LinkOptions,
    /// Where the leader takes requests.
    pub requests: SocketAddr,
    sessions: AtomicU64,
    places: Arc<Places>,
}

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error(transparent)]
    Closed(#[from] Closed),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("the log cannot be read: {0}")]
    Read(String),
    #[error("the broker has ended")]
    Broker,
}

impl Leading {
    /// The links of one broker.
    #[must_use]
    pub fn new(
        owner: Arc<str>,
        env: Env,
        (view, share): (View, Share),
        log: watch::Receiver<LogState>,
        broker: mailbox::Sender<Incoming>,
        (options, requests): (LinkOptions, SocketAddr),
    ) -> Arc<Leading> {
        let places = Places::new(SESSIONS_MAX, WhenFull::Close("the broker has too many slaves"));
        let sessions = AtomicU64::new(0);
        Arc::new(Leading { owner, env, view, share, log, broker, options, requests, sessions, places })
    }

    /// Serves followers until the tasks are told to end: those that connect to the port, and those of this process.
    pub async fn run(self: Arc<Self>, listener: Listener, mut calls: Receiver<local::Call>) {
        let mut acceptor = listener.accept(&self.owner, &self.places);
        let cancelled = self.env.tasks.cancelled();
        tokio::pin!(cancelled);
        loop {
            tokio::select! {
                () = &mut cancelled => return,
                () = self.broker.closed() => return,
                Some(call) = calls.recv() => {
                    if self.hears() && let Ok(place) = self.places.admit(&self.owner, None) {
                        self.take(place, Arc::clone(&self).serve_local(call));
                    }
                }
                arrived = acceptor.next() => if let Ok(arrival) = arrived {
                    self.arrived(arrival);
                },
            }
        }
    }

    fn arrived(self: &Arc<Self>, Arrival { stream, place }: Arrival) {
        match self.hears() {
            true => self.take(place, Arc::clone(self).serve_tcp(stream)),
            false => tracing::debug!(broker = %self.owner, remote = %stream.remote(), "a follower comes too early"),
        }
    }

    /// Whether followers may say who they are. A member of a DLedger group that does not lead learns nothing from them.
    fn hears(&self) -> bool {
        let log = self.log.borrow();
        log.leads || log.term.is_none()
    }

    fn take(self: &Arc<Self>, place: Place, serving: impl Future<Output = ()> + Send + 'static) {
        let leading = Arc::clone(self);
        drop(self.env.tasks.spawn(TaskKind::Replication, &self.owner, async move {
            tokio::select! {
                () = serving => {}
                () = leading.env.tasks.cancelled() => {}
            }
            drop(place);
        }));
    }

    async fn serve_tcp(self: Arc<Self>, stream: Stream) {
        let remote = stream.remote();
        let silence = Duration::from_millis(self.options.housekeeping.unsigned_abs());
        let is_controlled = self.log.borrow().controlled.is_some();
        if is_controlled && tokio::time::timeout(silence, auto_switch::is_spoken_on(&stream)).await == Ok(true) {
            return self.serve_auto_switch(stream, silence).await;
        }
        let (mut reader, mut writer) = stream.into_split();
        let introduction = match tokio::time::timeout(silence, tcp::introduction(&mut reader)).await {
            Ok(Ok(introduction)) => introduction,
            Ok(Err(error)) => return self.turn_away(remote, &error),
            Err(_) => return self.turn_away(remote, &Closed::Silent { millis: self.options.housekeeping }),
        };
        let (dialect, replica, term, first) = match introduction {
            Introduction::Java(_) if !self.log.borrow().leads => {
                return self.turn_away(remote, &Closed::Term { link: None, now: None });
            }
            Introduction::Java(report) => (Dialect::Java, Replica::Host(remote.ip()), None, Some(report)),
            Introduction::Ours(hello) | Introduction::Learner(hello) => {
                self.greeted(hello, remote.ip()).await;
                let welcome = match self.welcome(hello) {
                    Ok(welcome) => welcome.encode(),
                    Err(closed) => return self.turn_away(remote, &closed),
                };
                if let Err(error) = tokio::io::AsyncWriteExt::write_all(&mut writer, &welcome).await {
                    return self.turn_away(remote, &error);
                }
                let replica =
                    if introduction == Introduction::Ours(hello) { Replica::Broker } else { Replica::Learner };
                (Dialect::Ours, replica(hello.broker), hello.term, None)
            }
        };
        let reports = Reports::Tcp(tcp::ReportSource::new(reader, dialect));
        let frames = Frames::Tcp(tcp::FrameSink::new(writer, dialect));
        self.session(dialect, (replica, Some(remote), term), first, reports, frames).await;
    }

    async fn serve_auto_switch(self: Arc<Self>, stream: Stream, silence: Duration) {
        let (remote, (reader, writer)) = (stream.remote(), stream.into_split());
        let opened = tokio::time::timeout(silence, auto_switch::ReportSource::open(reader)).await;
        let Ok(Ok((SlaveFrame::Hello { broker, from_last_file, is_learner }, reports))) = opened else {
            return self.turn_away(remote, &"no greeting of a broker with enableControllerMode");
        };
        let log = self.log.borrow().clone();
        if !log.leads {
            return self.turn_away(remote, &Closed::Term { link: log.term, now: log.term });
        }
        let replica = if is_learner { Replica::Learner(broker) } else { Replica::Broker(broker) };
        // To a sender, Java's dialect means that an empty slave gets the newest file only.
        let dialect = if from_last_file { Dialect::Java } else { Dialect::Ours };
        let frames = Frames::AutoSwitch(auto_switch::FrameSink::new(writer, &log));
        self.session(dialect, (replica, Some(remote), log.term), None, Reports::AutoSwitch(reports), frames).await;
    }

    async fn serve_local(self: Arc<Self>, call: local::Call) {
        let term = call.hello.term;
        self.greeted(call.hello, self.requests.ip()).await;
        let welcome = match self.welcome(call.hello) {
            Ok(welcome) => welcome,
            Err(reason) => {
                tracing::debug!(broker = %self.owner, replica = %call.hello.broker, %reason, "follower turned away");
                return;
            }
        };
        let ((frames, reports), (source, sink)) = local::link();
        let answer = local::Answer { welcome, frames: source, reports: sink };
        if call.answer.send(answer).is_err() {
            return;
        }
        let replica = Replica::Broker(call.hello.broker);
        self.session(Dialect::Ours, (replica, None, term), None, Reports::Local(reports), Frames::Local(frames)).await;
    }

    /// The broker may be one that waits for its slaves before it leads.
    async fn greeted(&self, hello: Hello, host: IpAddr) {
        if hello.term.is_none() {
            let address = (hello.port > 0).then(|| SocketAddr::new(host, hello.port).to_string());
            let news = Incoming::Greeted { slave: hello.broker, address, end: hello.end };
            // A broker that has ended waits for nobody.
            let _ended = self.broker.send(news).await;
        }
    }

    fn turn_away(&self, remote: SocketAddr, reason: &dyn std::fmt::Display) {
        match self.log.borrow().leads {
            true => tracing::warn!(broker = %self.owner, %remote, %reason, "not a slave, closed"),
            false => tracing::debug!(broker = %self.owner, %remote, %reason, "a follower comes too early"),
        }
    }

    /// Members of a DLedger group follow in the term in which this one leads, and nobody else follows it: what it says of its log
    /// holds in that term.
    fn welcome(&self, hello: Hello) -> Result<Welcome, Closed> {
        tracing::debug!(broker = %self.owner, replica = %hello.broker, end = %hello.end, "slave greets");
        let log = self.log.borrow();
        if hello.term != log.term || !log.leads {
            return Err(Closed::Term { link: hello.term, now: log.term });
        }
        let reign = hello.term.map(|term| LeaderInfo { term, requests: self.requests });
        Ok(Welcome { end: log.end, epochs: log.epochs.list().to_vec(), reign })
    }

    async fn session(
        self: Arc<Self>,
        dialect: Dialect,
        (replica, remote, term): (Replica, Option<SocketAddr>, Option<Term>),
        first: Option<Report>,
        mut reports: Reports,
        mut frames: Frames,
    ) {
        let id = SessionId(self.sessions.fetch_add(1, Ordering::Relaxed));
        let mut options = self.options;
        if let Frames::AutoSwitch(_) = frames {
            options.batch = options.batch.min(auto_switch::BATCH_BYTES_MAX);
        }
        let mut running = Running {
            leading: &self,
            id,
            who: (replica, remote, term),
            sender: Sender::new(options, dialect, term, self.now()),
            traffic: Arc::default(),
            opened: false,
        };
        let reason = match running.run(first, &mut reports, &mut frames).await {
            Ok(never) => match never {},
            Err(reason) => reason,
        };
        let opened = running.opened;
        let is_wrong = match &reason {
            // Leaders change.
            Ended::Closed(closed) => !matches!(closed, Closed::Term { .. }),
            other => matches!(other, Ended::Link(LinkError::Frame(_))),
        };
        match is_wrong {
            true => tracing::warn!(broker = %self.owner, ?replica, ?remote, %reason, "slave turned away"),
            false => tracing::info!(broker = %self.owner, ?replica, ?remote, %reason, "slave gone"),
        }
        if opened {
            // The broker may have ended, which ends the session too.
            let _ended = self.broker.send(Incoming::Closed { session: id }).await;
        }
    }

    fn now(&self) -> Moment {
        self.env.clock.monotonic().into()
    }

    /// Bytes of the log; none when they are gone.
    async fn read(&self, at: PhysicalOffset, max: usize) -> Result<Option<Bytes>, Ended> {
        match self.view.log_bytes(at, max, Patience::CachedOnly) {
            Ok(bytes) => return Ok(bytes),
            Err(ReadError::WouldBlock) => {}
            Err(error) => return Err(Ended::Read(error.to_string())),
        }
        let view = self.view.clone();
        let read = self.share.run(move || view.log_bytes(at, max, Patience::MayBlock)).await;
        match read {
            Ok(Ok(bytes)) => Ok(bytes),
            Ok(Err(error)) => Err(Ended::Read(error.to_string())),
            Err(full) => Err(Ended::Read(full.to_string())),
        }
    }
}

/// One session while it runs.
struct Running<'a> {
    leading: &'a Arc<Leading>,
    id: SessionId,
    who: (Replica, Option<SocketAddr>, Option<Term>),
    sender: Sender,
    traffic: Arc<Traffic>,
    opened: bool,
}

impl Running<'_> {
    async fn run(
        &mut self,
        first: Option<Report>,
        reports: &mut Reports,
        frames: &mut Frames,
    ) -> Result<std::convert::Infallible, Ended> {
        let mut log = self.leading.log.clone();
        if let Some(report) = first {
            let state = log.borrow().clone();
            self.reported(report, &state).await?;
        }
        loop {
            let now = self.leading.now();
            let state = log.borrow_and_update().clone();
            if frames.is_idle()
                && let Some(head) = self.sender.confirmation(now, &state)
            {
                frames.put(Frame { head, body: Bytes::new() });
            }
            let until = match self.sender.step(now, &state)? {
                Step::Wait { until } => until,
                step if frames.is_idle() => {
                    self.put(now, step, frames).await?;
                    now
                }
                // The frame before is not out yet; should it never be, the follower's silence ends the link.
                _ => self.sender.deadline(),
            };
            let pause = Duration::from_millis(until.since(now).max(1).unsigned_abs());
            tokio::select! {
                biased;
                report = reports.next() => self.reported(report?, &state).await?,
                sent = frames.flush(), if !frames.is_idle() => sent?,
                changed = log.changed(), if frames.is_idle() => changed.map_err(|_| Ended::Broker)?,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Takes the next frame out of the log.
    async fn put(&mut self, now: Moment, step: Step, frames: &mut Frames) -> Result<(), Ended> {
        let (epoch, at, body) = match step {
            Step::Send { epoch, at, max } => match self.leading.read(at, max).await? {
                Some(body) => (epoch, at, body),
                // Deleted by retention a moment ago: the next step says so.
                None => return Ok(()),
            },
            Step::Heartbeat { epoch, at } => (epoch, at, Bytes::new()),
            Step::Wait { .. } => return Ok(()),
        };
        self.sender.sent(now, body.len());
        self.traffic.carried(now, body.len());
        self.note_next();
        frames.put(Frame { head: Head { epoch, at, length: body.len() }, body });
        Ok(())
    }

    async fn reported(&mut self, report: Report, log: &LogState) -> Result<(), Ended> {
        let now = self.leading.now();
        let end = self.sender.reported(now, report, log)?;
        self.note_next();
        let news = if self.opened {
            Incoming::Reported { session: self.id, end }
        } else {
            self.opened = true;
            let (replica, remote, term) = self.who;
            tracing::info!(broker = %self.leading.owner, ?replica, ?remote, from = %self.traffic.next(), "slave follows");
            let session = Session { replica, remote, since: now, began: end, acknowledged: end, term };
            Incoming::Opened { session: self.id, about: session, traffic: Arc::clone(&self.traffic) }
        };
        self.leading.broker.send(news).await.map_err(|_| Ended::Broker)
    }

    fn note_next(&self) {
        self.traffic.next.store(self.sender.next().unwrap_or_default().0, Ordering::Relaxed);
    }
}
