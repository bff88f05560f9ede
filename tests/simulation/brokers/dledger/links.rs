//! What the tasks of links do, on simulated connections: in order and without loss while they stand.

use bytes::Bytes;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::protocol::ha::{Dialect, Head, Hello, LeaderInfo, Report, Welcome};
use mqcontainer::protocol::ids::{BrokerId, Moment};
use mqcontainer::replication::Incoming;
use mqcontainer::replication::epochs::Epochs;
use mqcontainer::replication::follower::Step;
use mqcontainer::replication::leading::Traffic;
use mqcontainer::replication::progress::{Replica, Session, SessionId};
use mqcontainer::replication::sender::{Closed, Sender, Step as Sends};
use mqcontainer::store::Patience;

use super::member::{Agreeing, Life, address};
use super::{Bug, Happening, World};

/// Bytes of a frame at the most, so that records are cut anywhere.
const FRAME_BYTES: usize = 700;
/// So often at least the tasks of links look at their clocks.
const LOOK_MILLIS: i64 = 1_000;

/// What a link carries.
#[derive(Clone, Debug)]
pub enum Carried {
    Hello(Hello),
    Welcome(Welcome),
    Frame(Head, Bytes),
    Report(Report),
    End,
}

/// A connection; it leads to these two lives.
pub struct Link {
    pub follower: usize,
    pub leader: usize,
    lives: (u64, u64),
    /// When the last of each direction arrives: to the follower, to the leader.
    arrives: [i64; 2],
    held: [Vec<Carried>; 2],
}

impl Link {
    /// What has waited for a way to be free again.
    pub fn release(&mut self, id: u64) -> Vec<(u64, bool, Carried)> {
        let [to_follower, to_leader] = std::mem::take(&mut self.held);
        let down = to_follower.into_iter().map(|carried| (id, false, carried));
        down.chain(to_leader.into_iter().map(|carried| (id, true, carried))).collect()
    }
}

impl World {
    fn carry(&mut self, id: u64, to_leader: bool, carried: Carried) {
        let now = self.now;
        let takes = 1 + self.below(6);
        let Some(link) = self.links.get_mut(&id) else { return };
        let way = if to_leader { (link.follower, link.leader) } else { (link.leader, link.follower) };
        let takes = takes + self.slow.get(&way).copied().unwrap_or(0);
        let index = usize::from(to_leader);
        if self.cut.contains(&way) || !link.held[index].is_empty() {
            link.held[index].push(carried);
            return;
        }
        link.arrives[index] = link.arrives[index].max(now + takes);
        let after = link.arrives[index] - now;
        self.happens(after, Happening::Carried { link: id, to_leader, carried });
    }

    /// Both ends hear of it at once; what is under way is lost.
    pub(super) fn break_link(&mut self, id: u64) {
        let Some(link) = self.links.remove(&id) else { return };
        let now = self.steady(link.follower);
        if let Some(living) = self.nodes[link.follower].life.as_mut().filter(|living| living.link == Some(id)) {
            let parted = lose(living, now);
            parted.into_iter().for_each(|news| self.hand(link.follower, news));
        }
        let is_known = |living: &mut Life| living.senders.remove(&id).is_some();
        if self.nodes[link.leader].life.as_mut().is_some_and(is_known) {
            self.hand(link.leader, Input::Link(Incoming::Closed { session: SessionId(id) }));
        }
    }

    pub(super) fn arrive(&mut self, id: u64, to_leader: bool, carried: Carried) -> Result<(), String> {
        let Some(link) = self.links.get(&id) else { return Ok(()) };
        let (follower, leader, lives) = (link.follower, link.leader, link.lives);
        if !self.is_life(follower, lives.0) || !self.is_life(leader, lives.1) {
            self.break_link(id);
            return Ok(());
        }
        match carried {
            Carried::End => self.break_link(id),
            Carried::Hello(hello) => self.greeted(id, leader, hello),
            Carried::Report(report) => self.reported(id, leader, (follower, report)),
            Carried::Welcome(welcome) if !to_leader => self.welcomed(id, (follower, leader), &welcome),
            Carried::Frame(head, body) => self.framed(id, follower, head, body),
            Carried::Welcome(_) => {}
        }
        self.run_links(if to_leader { leader } else { follower })
    }

    fn greeted(&mut self, id: u64, leader: usize, hello: Hello) {
        let now = self.steady(leader);
        let options = mqcontainer::broker::link_options(&self.nodes[leader].config);
        let Some(living) = &mut self.nodes[leader].life else { return };
        if !living.log.leads || living.log.term != hello.term {
            return self.carry(id, false, Carried::End);
        }
        living.senders.insert(id, (Sender::new(options, Dialect::Ours, hello.term, now), hello.term, false));
        let reign = hello.term.map(|term| LeaderInfo { term, requests: address(leader) });
        let welcome = Welcome { end: living.log.end, epochs: living.log.epochs.list().to_vec(), reign };
        self.carry(id, false, Carried::Welcome(welcome));
    }

    fn reported(&mut self, id: u64, leader: usize, (follower, report): (usize, Report)) {
        let now = self.steady(leader);
        let Some(living) = &mut self.nodes[leader].life else { return };
        let log = living.log.clone();
        let Some((sender, term, opened)) = living.senders.get_mut(&id) else { return };
        let Ok(end) = sender.reported(now, report, &log) else { return self.break_link(id) };
        let (term, session) = (*term, SessionId(id));
        let incoming = match std::mem::replace(opened, true) {
            true => Incoming::Reported { session, end },
            false => {
                let replica = Replica::Broker(BrokerId(i64::try_from(follower).unwrap() + 1));
                let about = Session { replica, remote: None, since: now, began: end, acknowledged: end, term };
                Incoming::Opened { session, about, traffic: std::sync::Arc::new(Traffic::default()) }
            }
        };
        self.hand(leader, Input::Link(incoming));
    }

    /// Cuts back first, then takes the epochs over, then asks for bytes.
    fn welcomed(&mut self, id: u64, (follower, leader): (usize, usize), welcome: &Welcome) {
        let now = self.steady(follower);
        let skips = self.bug == Some(Bug::SkipCut);
        let Some(living) = self.nodes[follower].life.as_mut().filter(|living| living.link == Some(id)) else { return };
        let log = living.log.clone();
        let agreed = match living.follower.welcomed(now, welcome, &log) {
            Ok(agreed) => agreed,
            Err(closed) => return self.closed(id, follower, &closed),
        };
        let (cut, refused) = (agreed.cut.filter(|_| !skips), log.refused);
        let epochs = Epochs::new(welcome.epochs.iter().copied());
        living.agreeing =
            Some(Agreeing { cut, epochs, reign: welcome.reign, end: welcome.end, refused, adopting: false });
        let term = welcome.reign.map(|reign| reign.term);
        let (own, other) = (log.end, welcome.end);
        self.tell(|| format!("n{follower} at {own} follows n{leader} at {other}, cut: {cut:?}"));
        if let Some(to) = cut {
            self.coverage.met("logs cut back");
            self.hand(follower, Input::Link(Incoming::Cut { to, term }));
        }
    }

    /// A follower ends its link, and says when it is for good.
    fn closed(&mut self, id: u64, follower: usize, closed: &Closed) {
        let term = self.nodes[follower].life.as_ref().and_then(|living| living.linked.0);
        self.break_link(id);
        if let (Closed::Outrun { first, .. }, Some(term)) = (closed, term) {
            self.hand(follower, Input::Link(Incoming::Outrun { term, first: *first }));
        }
    }

    fn framed(&mut self, id: u64, follower: usize, head: Head, bytes: Bytes) {
        let now = self.steady(follower);
        let Some(living) = self.nodes[follower].life.as_mut().filter(|living| living.link == Some(id)) else { return };
        if let Err(closed) = living.follower.frame(now, &head) {
            return self.closed(id, follower, &closed);
        }
        let term = living.linked.0;
        if !living.machine.core.leadership.follows_in(term) {
            self.coverage.met("frames from a term that is over");
        }
        let incoming = match bytes.is_empty() {
            true => Incoming::Heard,
            false => Incoming::Received { epoch: head.epoch, at: head.at, bytes, term },
        };
        self.hand(follower, Input::Link(incoming));
    }

    /// What the tasks of its links do when something has changed.
    pub(super) fn run_links(&mut self, member: usize) -> Result<(), String> {
        let sends = self.run_senders(member)?;
        self.agree(member);
        let follows = self.run_follower(member);
        let until = sends.min(follows).since(self.steady(member)).clamp(1, LOOK_MILLIS);
        let at = self.now + until;
        let node = &mut self.nodes[member];
        let Some(life) = node.life.as_ref().map(|living| living.number) else { return Ok(()) };
        if node.links_wake.is_none_or(|known| known > at || known <= self.now) {
            node.links_wake = Some(at);
            self.happens(until, Happening::Links { member, life });
        }
        Ok(())
    }

    /// Returns when one of them has something to do by itself.
    fn run_senders(&mut self, member: usize) -> Result<Moment, String> {
        let now = self.steady(member);
        let Some(living) = &mut self.nodes[member].life else { return Ok(Moment(i64::MAX)) };
        let (log, view) = (living.log.clone(), living.machine.store.view());
        let (mut out, mut broken, mut wake) = (Vec::new(), Vec::new(), Moment(i64::MAX));
        for (id, (sender, ..)) in &mut living.senders {
            loop {
                match sender.step(now, &log) {
                    Ok(Sends::Send { epoch, at, max }) => {
                        let body = view.log_bytes(at, max.min(FRAME_BYTES), Patience::MayBlock);
                        let Some(body) = body.map_err(|error| format!("{error:?}"))? else { break };
                        sender.sent(now, body.len());
                        out.push((*id, Carried::Frame(Head { epoch, at, length: body.len() }, body)));
                    }
                    Ok(Sends::Heartbeat { epoch, at }) => {
                        sender.sent(now, 0);
                        out.push((*id, Carried::Frame(Head { epoch, at, length: 0 }, Bytes::new())));
                    }
                    Ok(Sends::Wait { until }) => {
                        wake = wake.min(until);
                        break;
                    }
                    Err(_) => {
                        broken.push(*id);
                        break;
                    }
                }
            }
        }
        out.into_iter().for_each(|(id, carried)| self.carry(id, false, carried));
        broken.into_iter().for_each(|id| self.break_link(id));
        Ok(wake)
    }

    /// The next step of a follower that agrees with its leader.
    fn agree(&mut self, member: usize) {
        let Some(living) = &mut self.nodes[member].life else { return };
        let (log, id) = (living.log.clone(), living.link);
        let (Some(agreeing), Some(id)) = (&mut living.agreeing, id) else { return };
        let term = agreeing.reign.map(|reign| reign.term);
        let is_cut = agreeing.cut.is_none_or(|to| log.end == to);
        let has_failed = log.term != term
            || agreeing.cut.is_some_and(|to| !agreeing.adopting && log.end < to)
            || log.refused != agreeing.refused;
        if has_failed {
            return self.break_link(id);
        }
        if !agreeing.adopting && is_cut {
            agreeing.adopting = true;
            let epochs = agreeing.epochs.clone();
            return self.hand(member, Input::Link(Incoming::Adopt { epochs, term }));
        }
        if agreeing.adopting && log.epochs_saved && *log.epochs == agreeing.epochs {
            let (reign, end) = (agreeing.reign, agreeing.end);
            living.agreeing = None;
            living.has_followed = true;
            let leader = format!("{:?}", living.linked.1);
            if let Some(term) = term {
                self.hand(member, Input::Link(Incoming::Compared { term, end }));
            }
            self.hand(member, Input::Link(Incoming::Following { leader, dialect: Dialect::Ours, reign }));
        }
    }

    /// Returns when it has something to do by itself.
    fn run_follower(&mut self, member: usize) -> Moment {
        let never = Moment(i64::MAX);
        for _ in 0..4 {
            let now = self.steady(member);
            let notices = self.chance.percent(if self.faulty { self.draws.notices } else { 70 });
            let Some(living) = &mut self.nodes[member].life else { return never };
            if living.linked != living.target && notices {
                // Another one leads.
                match living.link {
                    Some(id) => self.break_link(id),
                    None => {
                        living.linked = living.target;
                        living.follower.leader_changed(now);
                    }
                }
                continue;
            }
            if living.agreeing.is_some() {
                return never;
            }
            let log = living.log.clone();
            match living.follower.step(now, &log) {
                Ok(Step::Connect) => {
                    if !self.connect(member) {
                        return never;
                    }
                }
                Ok(Step::Report(report)) => {
                    let link = living.link;
                    if let Some(id) = link {
                        self.carry(id, true, Carried::Report(report));
                    }
                }
                Ok(Step::Wait { until }) => return until,
                Err(_) => match living.link {
                    Some(id) => self.break_link(id),
                    None => drop(lose(living, now)),
                },
            }
        }
        self.steady(member).plus(1)
    }

    /// False while nobody is known who leads in the present term.
    fn connect(&mut self, member: usize) -> bool {
        let now = self.steady(member);
        let Some(living) = &mut self.nodes[member].life else { return false };
        let (Some(leader), true) = (living.target.1, living.target.0 == living.log.term) else { return false };
        let (target, life) = (living.target, living.number);
        living.follower.turn_to(target.0);
        let is_there = self.nodes[leader].life.as_ref().map(|other| other.number);
        let is_cut = self.cut.contains(&(member, leader)) || self.cut.contains(&(leader, member));
        let Some(living) = &mut self.nodes[member].life else { return false };
        living.linked = target;
        let (Some(other), false) = (is_there, is_cut) else {
            living.follower.lost(now);
            return true;
        };
        self.number += 1;
        let id = self.number;
        let log = living.log.clone();
        let hello = living.follower.connected(now, &log);
        living.link = Some(id);
        let arrives = [self.now; 2];
        self.links
            .insert(id, Link { follower: member, leader, lives: (life, other), arrives, held: Default::default() });
        self.coverage.met("links made");
        self.carry(id, true, Carried::Hello(hello));
        true
    }
}

/// What its core is to hear of it.
fn lose(living: &mut Life, now: Moment) -> Option<Input> {
    living.follower.lost(now);
    (living.link, living.agreeing) = (None, None);
    let has_moved = living.linked != living.target;
    let parted = Incoming::Parted { leader: String::new(), reason: "the link is gone".to_owned(), has_moved };
    std::mem::take(&mut living.has_followed).then_some(Input::Link(parted))
}
