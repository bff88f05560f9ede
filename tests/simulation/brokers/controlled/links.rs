//! What the tasks of links do with the product's `Sender` and `Follower`. Each end learns only over the network that the other one is gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::link_options;
use mqcontainer::config;
use mqcontainer::protocol::codes::own;
use mqcontainer::protocol::command::Command;
use mqcontainer::protocol::ha::{Dialect, Head, Hello, LeaderInfo, Report, Welcome};
use mqcontainer::protocol::headers::slave::{WatchTablesRequest, WatchTablesResponse};
use mqcontainer::protocol::ids::{BrokerId, Moment, PhysicalOffset};
use mqcontainer::protocol::raft::Term;
use mqcontainer::replication::Incoming;
use mqcontainer::replication::epochs::Epochs;
use mqcontainer::replication::follower::{Follower, Step};
use mqcontainer::replication::progress::{Replica, Session, SessionId};
use mqcontainer::replication::sender::{LogState, Sender, Step as Sends};
use mqcontainer::store::Patience;

use super::{Bug, Who, World};

/// Bytes of a frame at the most, so that records are cut anywhere.
const FRAME_BYTES: usize = 700;

/// The links of one life.
pub struct Links {
    pub log: LogState,
    master: Option<(Term, String)>,
    follower: Follower,
    up: Option<Uplink>,
    down: BTreeMap<u64, Downlink>,
}

struct Uplink {
    id: u64,
    to: Who,
    term: Term,
    stage: Stage,
}

enum Stage {
    Open,
    /// Back to there, and how many frames the log had refused before.
    Cutting(Welcome, PhysicalOffset, u64),
    Adopting(Welcome),
}

struct Downlink {
    to: Who,
    sender: Sender,
    /// Who it is, until the broker has been told.
    unannounced: Option<Replica>,
}

enum Carried {
    Hello(Hello, Replica),
    Welcome(Welcome),
    Frame(Head, Bytes),
    Report(Report),
    End,
}

impl Links {
    pub fn new(config: &config::Broker, log: LogState, now: Moment) -> Links {
        let follower = Follower::new(link_options(config), BrokerId(0), now);
        Links { log, master: None, follower, up: None, down: BTreeMap::new() }
    }

    pub fn is_cutting(&self) -> bool {
        matches!(self.up, Some(Uplink { stage: Stage::Cutting(..), .. }))
    }

    fn ids(&self) -> Vec<u64> {
        self.down.keys().copied().chain(self.up.as_ref().map(|up| up.id)).collect()
    }
}

impl World {
    fn put(&mut self, from: usize, (to, id): (Who, u64), carried: Carried) {
        let sender = self.who(from);
        let arrive = move |world: &mut World| {
            if world.arrive(to.0, (sender, id), carried).is_none() {
                world.close(to.0, id);
            }
            world.run_links(to.0);
        };
        self.carry(from, to, Box::new(arrive));
    }

    fn hand(&mut self, broker: usize, incoming: Incoming) {
        self.tell_broker(broker, Input::Link(incoming));
    }

    pub fn follow(&mut self, broker: usize, master: Option<(Term, String)>) {
        let (now, links) = (self.clock(broker).steady, &mut self.life(broker).links);
        if links.master != master {
            links.master = master;
            self.close_links(broker);
            self.life(broker).links.follower.leader_changed(now);
        }
    }

    pub fn close_links(&mut self, broker: usize) {
        self.life(broker).links.ids().into_iter().for_each(|id| self.close(broker, id));
    }

    fn close(&mut self, broker: usize, id: u64) {
        let (now, links) = (self.clock(broker).steady, &mut self.life(broker).links);
        let (to, news) = match (links.down.remove(&id), links.up.take_if(|up| up.id == id)) {
            (Some(down), _) => (down.to, Incoming::Closed { session: SessionId(id) }),
            (_, Some(up)) => {
                links.follower.lost(now);
                (up.to, Incoming::Parted { leader: String::new(), reason: String::new(), has_moved: false })
            }
            (None, None) => return,
        };
        self.hand(broker, news);
        self.put(broker, (to, id), Carried::End);
    }

    /// `None` ends the link.
    fn arrive(&mut self, broker: usize, (from, id): (Who, u64), carried: Carried) -> Option<()> {
        let (now, options) = (self.clock(broker).steady, link_options(&self.brokers[broker].config));
        let Links { log, follower, up, down, .. } = &mut self.life(broker).links;
        let up = up.as_mut().filter(|up| up.id == id);
        match carried {
            Carried::End => return None,
            Carried::Hello(hello, _) if !log.leads || log.term != hello.term => {
                self.put(broker, (from, id), Carried::End)
            }
            Carried::Hello(Hello { term, .. }, replica) => {
                let sender = Sender::new(options, Dialect::Ours, term, now);
                down.insert(id, Downlink { to: from, sender, unannounced: Some(replica) });
                let reign = term.map(|term| LeaderInfo { term, requests: ([127, 0, 0, 1], options.port).into() });
                let welcome = Welcome { end: log.end, epochs: log.epochs.list().to_vec(), reign };
                self.put(broker, (from, id), Carried::Welcome(welcome));
            }
            Carried::Report(report) => {
                let (link, session) = (down.get_mut(&id)?, SessionId(id));
                let end = link.sender.reported(now, report, log).ok()?;
                let news = link.unannounced.take().map_or(Incoming::Reported { session, end }, |replica| {
                    let about =
                        Session { replica, remote: None, since: now, began: end, acknowledged: end, term: log.term };
                    Incoming::Opened { session, about, traffic: Arc::default() }
                });
                self.hand(broker, news);
            }
            Carried::Welcome(welcome) => {
                let up = up?;
                let (cut, term) = (follower.welcomed(now, &welcome, log).ok()?.cut, Some(up.term));
                up.stage = Stage::Cutting(welcome, cut.unwrap_or(log.end), log.refused);
                if let Some(to) = cut.filter(|_| self.bug != Some(Bug::SkipCut)) {
                    self.met("logs cut back");
                    self.tell(|| format!("broker {broker} cuts back to {to}"));
                    self.hand(broker, Incoming::Cut { to, term });
                }
            }
            Carried::Frame(head, bytes) => {
                let term = up?.term;
                follower.frame(now, &head).ok()?;
                let news = match head.confirms() {
                    Some(end) => Incoming::Confirmed { term, end },
                    None if bytes.is_empty() => Incoming::Heard,
                    None => Incoming::Received { epoch: head.epoch, at: head.at, bytes, term: Some(term) },
                };
                self.hand(broker, news);
            }
        }
        Some(())
    }

    pub fn run_links(&mut self, broker: usize) {
        for id in self.life(broker).links.ids() {
            let is_down = self.life(broker).links.down.contains_key(&id);
            if if is_down { self.send_log(broker, id) } else { self.copy_log(broker) }.is_none() {
                self.close(broker, id);
            }
        }
        self.connect(broker);
    }

    fn send_log(&mut self, broker: usize, id: u64) -> Option<()> {
        loop {
            let (now, life) = (self.clock(broker).steady, self.life(broker));
            let Downlink { to, sender, .. } = life.links.down.get_mut(&id)?;
            let link = (*to, id);
            if let Some(head) = sender.confirmation(now, &life.links.log) {
                self.put(broker, link, Carried::Frame(head, Bytes::new()));
                continue;
            }
            let (epoch, at, body) = match sender.step(now, &life.links.log).ok()? {
                Sends::Send { epoch, at, max } => (
                    epoch,
                    at,
                    life.machine.store.view().log_bytes(at, max.min(FRAME_BYTES), Patience::MayBlock).ok()??,
                ),
                Sends::Heartbeat { epoch, at } => (epoch, at, Bytes::new()),
                Sends::Wait { until } => {
                    self.wake_at(broker, until);
                    return Some(());
                }
            };
            sender.sent(now, body.len());
            self.put(broker, link, Carried::Frame(Head { epoch, at, length: body.len() }, body));
        }
    }

    /// Cuts back first, then takes the epochs over, then reports.
    fn copy_log(&mut self, broker: usize) -> Option<()> {
        let (now, bug) = (self.clock(broker).steady, self.bug);
        let Links { log, follower, up, .. } = &mut self.life(broker).links;
        let up = up.as_mut()?;
        let (link, term) = ((up.to, up.id), up.term);
        if bug == Some(Bug::ReportBeforeFlush) {
            log.durable = log.end;
        }
        match &up.stage {
            Stage::Cutting(_, to, refused) if log.end < *to || log.refused != *refused => return None,
            Stage::Cutting(welcome, to, _) if log.end == *to => {
                let epochs = Epochs::new(welcome.epochs.iter().copied());
                up.stage = Stage::Adopting(welcome.clone());
                self.hand(broker, Incoming::Adopt { epochs, term: Some(term) });
            }
            Stage::Adopting(welcome) if log.epochs_saved && log.epochs.list() == welcome.epochs => {
                let (end, reign) = (welcome.end, welcome.reign);
                up.stage = Stage::Open;
                self.hand(broker, Incoming::Compared { term, end });
                self.hand(broker, Incoming::Following { leader: String::new(), dialect: Dialect::Ours, reign });
                self.watch_tables(broker, link.1, WatchTablesResponse::default());
            }
            Stage::Cutting(..) | Stage::Adopting(_) => {}
            Stage::Open => match follower.step(now, log).ok()? {
                Step::Report(report) => self.put(broker, link, Carried::Report(report)),
                Step::Wait { until } => self.wake_at(broker, until),
                Step::Connect => unreachable!("the link stands"),
            },
        }
        Some(())
    }

    fn connect(&mut self, broker: usize) {
        let now = self.clock(broker).steady;
        let Links { master: Some(master), up: None, follower, log, .. } = &mut self.life(broker).links else { return };
        if let Ok(Step::Wait { until }) = follower.step(now, log) {
            return self.wake_at(broker, until);
        }
        let (term, address) = master.clone();
        let to = self.process_at(&address).filter(|to| self.processes[*to].is_up).map(|to| self.who(to));
        let (id, Links { up, follower, log, .. }) = (self.number(), &mut self.life(broker).links);
        let Some(to) = to else { return follower.lost(now) };
        follower.turn_to(Some(term));
        *up = Some(Uplink { id, to, term, stage: Stage::Open });
        let hello = follower.connected(now, log);
        let replica = if log.controlled.unwrap().is_learner { Replica::Learner } else { Replica::Broker };
        self.put(broker, (to, id), Carried::Hello(hello, replica(hello.broker)));
    }

    /// Says that it has the tables that it was told of, for as long as the link stands.
    fn watch_tables(&mut self, broker: usize, link: u64, told: WatchTablesResponse) {
        let Links { master: Some((_, address)), up: Some(up), log, .. } = &self.life(broker).links else { return };
        if up.id != link {
            return;
        }
        let (address, broker_id) = (address.clone(), log.controlled.unwrap().id);
        let mut command = Command { code: own::WATCH_TABLES, ..Command::default() };
        WatchTablesRequest { broker_id, wait_millis: 1_000, ..WatchTablesRequest::default() }.encode(&mut command.ext);
        told.encode(&mut command.ext);
        self.call(broker, (&address, command, 1_200), move |world, answer| {
            let pause = if answer.is_some() { 3 } else { 100 };
            let told = answer.and_then(|answer| WatchTablesResponse::decode(&answer.ext).ok()).unwrap_or(told);
            world.in_life(world.who(broker), pause, Box::new(move |world| world.watch_tables(broker, link, told)));
        });
    }
}
