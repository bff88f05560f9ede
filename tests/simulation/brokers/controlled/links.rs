//! Simulated replication connections (links) that drive the product's `Sender` and `Follower`.
//!
//! Each end learns only through the network that its peer is gone. An incarnation is one run of a broker's process,
//! from its start to its exit.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::link_options;
use mqcontainer::config;
use mqcontainer::protocol::codes::own;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ha::{Dialect, Hello, LeaderInfo, Report, TransferHeader, Welcome};
use mqcontainer::protocol::headers::slave::{WatchTablesRequest, WatchTablesResponse};
use mqcontainer::protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer::protocol::raft::Term;
use mqcontainer::replication::LinkEvent;
use mqcontainer::replication::epochs::Epochs;
use mqcontainer::replication::follower::{Follower, Step};
use mqcontainer::replication::progress::{FollowerIdentity, Session, SessionId};
use mqcontainer::replication::sender::{LogState, Sender, Step as SenderStep};
use mqcontainer::store::ReadMode;

use super::{Bug, ProcessRef, World};

/// Maximum frame size. It is small so that frames split records at arbitrary positions.
const FRAME_BYTES: usize = 700;

/// Replication links of one broker incarnation. The uplink leads to its master and the downlinks lead to its slaves.
pub struct Links {
    /// State of the commit log, as the broker last published it to its replication tasks.
    pub log: LogState,
    /// Epoch and address of the master that this broker must follow, if any.
    master: Option<(Term, String)>,
    follower: Follower,
    uplink: Option<Uplink>,
    downlinks: BTreeMap<u64, Downlink>,
}

/// The slave's end of a link. `to` is the master, and `term` is the master's epoch.
struct Uplink {
    id: u64,
    to: ProcessRef,
    term: Term,
    stage: Stage,
}

/// Progress of the slave's handshake. `Welcome` is the master's response to the slave's `Hello`.
enum Stage {
    /// No handshake step is in progress: the slave waits for the `Welcome` or is replicating.
    Open,
    /// The slave is truncating its log to the given offset. The last field is the number of frames that the log had
    /// rejected before the truncation.
    Truncating(Welcome, PhysicalOffset, u64),
    /// The slave is saving the master's list of epochs to disk.
    AdoptingEpochs(Welcome),
}

/// The master's end of a link. `to` is the slave.
struct Downlink {
    to: ProcessRef,
    sender: Sender,
    /// Identity of the slave, held until the broker is notified of the new session.
    unannounced: Option<FollowerIdentity>,
}

enum LinkMessage {
    Hello(Hello, FollowerIdentity),
    Welcome(Welcome),
    Frame(TransferHeader, Bytes),
    Report(Report),
    /// The peer has closed the link.
    End,
}

impl Links {
    pub fn new(config: &config::Broker, log: LogState, now: Moment) -> Links {
        let follower = Follower::new(link_options(config), BrokerId(0), now);
        Links { log, master: None, follower, uplink: None, downlinks: BTreeMap::new() }
    }

    pub fn is_truncating(&self) -> bool {
        matches!(self.uplink, Some(Uplink { stage: Stage::Truncating(..), .. }))
    }

    /// Returns the IDs of all open links.
    fn ids(&self) -> Vec<u64> {
        self.downlinks.keys().copied().chain(self.uplink.as_ref().map(|up| up.id)).collect()
    }
}

impl World {
    fn send_link_message(&mut self, from: usize, (to, id): (ProcessRef, u64), message: LinkMessage) {
        let sender = self.process_ref(from);
        let deliver = move |world: &mut World| {
            if world.on_link_message(to.0, (sender, id), message).is_none() {
                world.close_link(to.0, id);
            }
            world.run_links(to.0);
        };
        self.send_in_order(from, to, Box::new(deliver));
    }

    fn push_link_input(&mut self, broker: usize, link_event: LinkEvent) {
        self.push_broker_input(broker, Input::Replication(link_event));
    }

    /// Sets the epoch and address of the master that the broker follows. A change closes all of the broker's links.
    pub fn follow(&mut self, broker: usize, master: Option<(Term, String)>) {
        let (now, links) = (self.clock(broker).steady, &mut self.running_broker(broker).links);
        if links.master != master {
            links.master = master;
            self.close_links(broker);
            self.running_broker(broker).links.follower.on_leader_changed(now);
        }
    }

    pub fn close_links(&mut self, broker: usize) {
        self.running_broker(broker).links.ids().into_iter().for_each(|id| self.close_link(broker, id));
    }

    fn close_link(&mut self, broker: usize, id: u64) {
        let (now, links) = (self.clock(broker).steady, &mut self.running_broker(broker).links);
        let (to, link_event) = match (links.downlinks.remove(&id), links.uplink.take_if(|up| up.id == id)) {
            (Some(down), _) => (down.to, LinkEvent::FollowerClosed { session: SessionId(id) }),
            (_, Some(up)) => {
                links.follower.on_disconnected(now);
                (
                    up.to,
                    LinkEvent::LeaderDisconnected {
                        leader: String::new(),
                        reason: String::new(),
                        leader_changed: false,
                    },
                )
            }
            (None, None) => return,
        };
        self.push_link_input(broker, link_event);
        self.send_link_message(broker, (to, id), LinkMessage::End);
    }

    /// Handles a message that arrived on a link. Returns `None` if the link must be closed.
    fn on_link_message(&mut self, broker: usize, (from, id): (ProcessRef, u64), message: LinkMessage) -> Option<()> {
        let (now, options) = (self.clock(broker).steady, link_options(&self.brokers[broker].config));
        let Links { log, follower, uplink: up, downlinks: down, .. } = &mut self.running_broker(broker).links;
        let up = up.as_mut().filter(|up| up.id == id);
        match message {
            LinkMessage::End => return None,
            LinkMessage::Hello(hello, _) if !log.accepts_followers || log.term != hello.term => {
                self.send_link_message(broker, (from, id), LinkMessage::End)
            }
            LinkMessage::Hello(Hello { term, .. }, replica) => {
                // `Dialect::Ours` is mqcontainer's native replication protocol, as opposed to the Java broker's.
                let sender = Sender::new(options, Dialect::Ours, term, now);
                down.insert(id, Downlink { to: from, sender, unannounced: Some(replica) });
                let leader_info =
                    term.map(|term| LeaderInfo { term, requests: ([127, 0, 0, 1], options.request_port).into() });
                let welcome = Welcome { end: log.end, epochs: log.epochs.list().to_vec(), reign: leader_info };
                self.send_link_message(broker, (from, id), LinkMessage::Welcome(welcome));
            }
            LinkMessage::Report(report) => {
                let (link, session) = (down.get_mut(&id)?, SessionId(id));
                let end = link.sender.on_report(now, report, log).ok()?;
                let link_event = link.unannounced.take().map_or(LinkEvent::FollowerAcked { session, end }, |replica| {
                    let session_info = Session {
                        replica,
                        remote: None,
                        opened_at: now,
                        start_offset: end,
                        acknowledged: end,
                        term: log.term,
                    };
                    LinkEvent::FollowerSessionOpened { session, info: session_info, traffic: Arc::default() }
                });
                self.push_link_input(broker, link_event);
            }
            LinkMessage::Welcome(welcome) => {
                let up = up?;
                let (truncate_to, term) = (follower.on_welcome(now, &welcome, log).ok()?.truncate_to, Some(up.term));
                up.stage = Stage::Truncating(welcome, truncate_to.unwrap_or(log.end), log.rejected_writes);
                if let Some(to) = truncate_to.filter(|_| self.bug != Some(Bug::SkipTruncation)) {
                    self.record_coverage("logs truncated");
                    self.trace(|| format!("broker {broker} truncates its log to {to}"));
                    self.push_link_input(broker, LinkEvent::Truncate { to, term });
                }
            }
            LinkMessage::Frame(header, bytes) => {
                let term = up?.term;
                let starts_log = follower.awaits_log_start();
                follower.on_frame(now, &header).ok()?;
                let link_event = match header.confirm_offset() {
                    Some(end) => LinkEvent::Confirmed { term, end },
                    None if bytes.is_empty() => LinkEvent::Heartbeat,
                    None => {
                        LinkEvent::Received { epoch: header.epoch, at: header.at, bytes, starts_log, term: Some(term) }
                    }
                };
                self.push_link_input(broker, link_event);
            }
        }
        Some(())
    }

    /// Advances each of the broker's links, and connects to the master if there is no uplink.
    pub fn run_links(&mut self, broker: usize) {
        for id in self.running_broker(broker).links.ids() {
            let is_downlink = self.running_broker(broker).links.downlinks.contains_key(&id);
            if if is_downlink { self.send_log(broker, id) } else { self.replicate_log(broker) }.is_none() {
                self.close_link(broker, id);
            }
        }
        self.connect(broker);
    }

    /// Sends all frames that are due on the downlink `id`. Returns `None` if the link must be closed.
    fn send_log(&mut self, broker: usize, id: u64) -> Option<()> {
        let mut has_sent_data = false;
        loop {
            let (now, running) = (self.clock(broker).steady, self.running_broker(broker));
            let Downlink { to, sender, .. } = running.links.downlinks.get_mut(&id)?;
            let link = (*to, id);
            if let Some(header) = sender.take_confirm_offset_update(&running.links.log) {
                if !has_sent_data && !matches!(sender.step(now, &running.links.log), Ok(SenderStep::Send { .. })) {
                    self.record_coverage(super::traffic::LONE_CONFIRM_OFFSETS);
                }
                self.send_link_message(broker, link, LinkMessage::Frame(header, Bytes::new()));
                continue;
            }
            let (epoch, at, body) = match sender.step(now, &running.links.log).ok()? {
                SenderStep::Send { epoch, at, max } => (
                    epoch,
                    at,
                    running
                        .machine
                        .store
                        .view()
                        .read_log_bytes(at, max.min(FRAME_BYTES), ReadMode::Blocking)
                        .ok()??,
                ),
                SenderStep::Heartbeat { epoch, at } => (epoch, at, Bytes::new()),
                SenderStep::Wait { until } => {
                    self.wake_at(broker, until);
                    return Some(());
                }
            };
            sender.on_sent(now, body.len());
            has_sent_data |= !body.is_empty();
            self.send_link_message(
                broker,
                link,
                LinkMessage::Frame(TransferHeader { epoch, at, length: body.len() }, body),
            );
        }
    }

    /// Advances the slave's end of the link: waits for the truncation, adopts the master's epochs, and then reports its
    /// offset. Returns `None` if the link must be closed.
    fn replicate_log(&mut self, broker: usize) -> Option<()> {
        let (now, bug) = (self.clock(broker).steady, self.bug);
        let Links { log, follower, uplink: up, .. } = &mut self.running_broker(broker).links;
        let up = up.as_mut()?;
        let (link, term) = ((up.to, up.id), up.term);
        if bug == Some(Bug::ReportBeforeFlush) {
            log.acknowledgeable_end = log.end;
        }
        match &up.stage {
            Stage::Truncating(_, to, rejected_before) if log.end < *to || log.rejected_writes != *rejected_before => {
                return None;
            }
            Stage::Truncating(welcome, to, _) if log.end == *to => {
                let epochs = Epochs::new(welcome.epochs.iter().copied());
                up.stage = Stage::AdoptingEpochs(welcome.clone());
                self.push_link_input(broker, LinkEvent::AdoptEpochs { epochs, term: Some(term) });
            }
            Stage::AdoptingEpochs(welcome) if log.epochs_saved && log.epochs.list() == welcome.epochs => {
                let (end, leader_info) = (welcome.end, welcome.reign);
                up.stage = Stage::Open;
                self.push_link_input(broker, LinkEvent::LogsCompared { term, leader_end: end });
                self.push_link_input(
                    broker,
                    LinkEvent::LeaderConnected { leader: String::new(), dialect: Dialect::Ours, leader_info },
                );
                self.watch_tables(broker, link.1, WatchTablesResponse::default());
            }
            Stage::Truncating(..) | Stage::AdoptingEpochs(_) => {}
            Stage::Open => match follower.step(now, log).ok()? {
                Step::Report(report) => self.send_link_message(broker, link, LinkMessage::Report(report)),
                Step::Wait { until } => self.wake_at(broker, until),
                Step::Connect => unreachable!("the link is already connected"),
            },
        }
        Some(())
    }

    fn connect(&mut self, broker: usize) {
        let now = self.clock(broker).steady;
        let Links { master: Some(master), uplink: None, follower, log, .. } = &mut self.running_broker(broker).links
        else {
            return;
        };
        if let Ok(Step::Wait { until }) = follower.step(now, log) {
            return self.wake_at(broker, until);
        }
        let (term, address) = master.clone();
        let to = self.resolve(&address).filter(|to| self.processes[*to].is_up).map(|to| self.process_ref(to));
        let (id, Links { uplink: up, follower, log, .. }) = (self.next_id(), &mut self.running_broker(broker).links);
        let Some(to) = to else { return follower.on_disconnected(now) };
        follower.set_term(Some(term));
        *up = Some(Uplink { id, to, term, stage: Stage::Open });
        let hello = follower.on_connected(now, log);
        let new_identity =
            if log.controller_mode.unwrap().is_learner { FollowerIdentity::Learner } else { FollowerIdentity::Broker };
        self.send_link_message(broker, (to, id), LinkMessage::Hello(hello, new_identity(hello.broker)));
    }

    /// Long-polls the master's metadata versions for as long as the link is open. The slave claims to have each version
    /// that the master announced, without fetching the tables.
    fn watch_tables(&mut self, broker: usize, link: u64, versions: WatchTablesResponse) {
        if self.copies_tables && self.brokers[broker].group == 0 {
            return;
        }
        let Links { master: Some((_, address)), uplink: Some(up), log, .. } = &self.running_broker(broker).links else {
            return;
        };
        if up.id != link {
            return;
        }
        let (address, broker_id) = (address.clone(), log.controller_mode.unwrap().id);
        let mut command = Command { code: own::WATCH_TABLES, ..Command::default() };
        WatchTablesRequest { broker_id, wait_millis: 1_000, ..WatchTablesRequest::default() }.encode(&mut command.ext);
        versions.encode(&mut command.ext);
        self.call(broker, (&address.clone(), command, 1_200), move |world, response| {
            let pause = if response.is_some() { 3 } else { 100 };
            let versions =
                response.and_then(|response| WatchTablesResponse::decode(&response.ext).ok()).unwrap_or(versions);
            let tables = if versions.is_last { world.tables_fetched_at_handover } else { &[] };
            let watch_again = Box::new(move |world: &mut World| world.watch_tables(broker, link, versions));
            world.schedule_for_process(
                world.process_ref(broker),
                pause,
                Box::new(move |world| world.fetch_tables(broker, address, tables, watch_again)),
            );
        });
    }
}
