//! Simulated replication connections (links) and the tasks that drive them. An open link delivers in order and without
//! loss.
//!
//! A member is one broker of the DLedger group, and an incarnation is one run of its process. A follower opens a link
//! with `Hello`, and the leader responds with `Welcome`. The leader then sends log data in frames, and the follower
//! reports how far its log reaches.

use bytes::Bytes;
use mqcontainer::broker::engine::machine::Input;
use mqcontainer::protocol::ha::{Dialect, Hello, LeaderInfo, Report, TransferHeader, Welcome};
use mqcontainer::protocol::ids::{BrokerId, Moment};
use mqcontainer::replication::LinkEvent;
use mqcontainer::replication::epochs::Epochs;
use mqcontainer::replication::follower::Step;
use mqcontainer::replication::leader_task::Traffic;
use mqcontainer::replication::progress::{FollowerIdentity, Session, SessionId};
use mqcontainer::replication::sender::{LinkCloseReason, Sender, Step as SenderStep};
use mqcontainer::store::ReadMode;

use super::member::{Handshake, RunningBroker, address};
use super::{Bug, SimEvent, World};

/// Maximum frame size. It is small so that frames split records at arbitrary positions.
const FRAME_BYTES: usize = 700;
/// Maximum interval at which the link tasks check their timers.
const POLL_INTERVAL_MILLIS: i64 = 1_000;

/// A message on a replication link.
#[derive(Clone, Debug)]
pub enum LinkMessage {
    Hello(Hello),
    Welcome(Welcome),
    Frame(TransferHeader, Bytes),
    Report(Report),
    /// The peer has closed the link.
    End,
}

/// A replication connection between one incarnation of a follower and one of a leader.
pub struct Link {
    pub follower: usize,
    pub leader: usize,
    /// Incarnations of the follower and of the leader.
    incarnations: (u64, u64),
    /// Arrival time of the latest message in each direction: first to the follower, then to the leader.
    last_arrival: [i64; 2],
    /// Messages that a partition holds back, in the same order of directions.
    held: [Vec<LinkMessage>; 2],
}

impl Link {
    /// Removes and returns the messages that a partition held back, as `(link ID, to_leader, message)`.
    pub fn release(&mut self, id: u64) -> Vec<(u64, bool, LinkMessage)> {
        let [to_follower, to_leader] = std::mem::take(&mut self.held);
        let follower_messages = to_follower.into_iter().map(|message| (id, false, message));
        follower_messages.chain(to_leader.into_iter().map(|message| (id, true, message))).collect()
    }
}

impl World {
    /// Sends a message on the link `id`: to the leader if `to_leader` is true, and otherwise to the follower.
    fn send_link_message(&mut self, id: u64, to_leader: bool, message: LinkMessage) {
        let now = self.now;
        let latency = 1 + self.io_rng.signed_below(6);
        let Some(link) = self.links.get_mut(&id) else { return };
        let direction = if to_leader { (link.follower, link.leader) } else { (link.leader, link.follower) };
        let latency = latency + self.extra_latency.get(&direction).copied().unwrap_or(0);
        let index = usize::from(to_leader);
        if self.partitioned.contains(&direction) || !link.held[index].is_empty() {
            link.held[index].push(message);
            return;
        }
        link.last_arrival[index] = link.last_arrival[index].max(now + latency);
        let after = link.last_arrival[index] - now;
        self.schedule(after, SimEvent::LinkMessage { link: id, to_leader, link_message: message });
    }

    /// Breaks a link. Both ends notice immediately, and messages in flight are lost.
    pub(super) fn break_link(&mut self, id: u64) {
        let Some(link) = self.links.remove(&id) else { return };
        let now = self.steady(link.follower);
        if let Some(running) = self.nodes[link.follower].running.as_mut().filter(|running| running.link == Some(id)) {
            let disconnected = reset_link(running, now);
            disconnected.into_iter().for_each(|input| self.push_input(link.follower, input));
        }
        let remove_sender = |running: &mut RunningBroker| running.senders.remove(&id).is_some();
        if self.nodes[link.leader].running.as_mut().is_some_and(remove_sender) {
            self.push_input(link.leader, Input::Replication(LinkEvent::FollowerClosed { session: SessionId(id) }));
        }
    }

    pub(super) fn on_link_message(&mut self, id: u64, to_leader: bool, message: LinkMessage) -> Result<(), String> {
        let Some(link) = self.links.get(&id) else { return Ok(()) };
        let (follower, leader, incarnations) = (link.follower, link.leader, link.incarnations);
        if !self.is_current_incarnation(follower, incarnations.0)
            || !self.is_current_incarnation(leader, incarnations.1)
        {
            self.break_link(id);
            return Ok(());
        }
        match message {
            LinkMessage::End => self.break_link(id),
            LinkMessage::Hello(hello) => self.on_hello(id, leader, hello),
            LinkMessage::Report(report) => self.on_report(id, leader, (follower, report)),
            LinkMessage::Welcome(welcome) if !to_leader => self.on_welcome(id, (follower, leader), &welcome),
            LinkMessage::Frame(header, body) => self.on_frame(id, follower, header, body),
            LinkMessage::Welcome(_) => {}
        }
        self.run_links(if to_leader { leader } else { follower })
    }

    fn on_hello(&mut self, id: u64, leader: usize, hello: Hello) {
        let now = self.steady(leader);
        let options = mqcontainer::broker::link_options(&self.nodes[leader].config);
        let Some(running) = &mut self.nodes[leader].running else { return };
        if !running.log.accepts_followers || running.log.term != hello.term {
            return self.send_link_message(id, false, LinkMessage::End);
        }
        // `Dialect::Ours` is mqcontainer's native replication protocol. The final `false` records that the follower has
        // not reported its offset yet.
        running.senders.insert(id, (Sender::new(options, Dialect::Ours, hello.term, now), hello.term, false));
        let leader_info = hello.term.map(|term| LeaderInfo { term, requests: address(leader) });
        let welcome = Welcome { end: running.log.end, epochs: running.log.epochs.list().to_vec(), reign: leader_info };
        self.send_link_message(id, false, LinkMessage::Welcome(welcome));
    }

    fn on_report(&mut self, id: u64, leader: usize, (follower, report): (usize, Report)) {
        let now = self.steady(leader);
        let Some(running) = &mut self.nodes[leader].running else { return };
        let log = running.log.clone();
        let Some((sender, term, has_reported)) = running.senders.get_mut(&id) else { return };
        let Ok(end) = sender.on_report(now, report, &log) else { return self.break_link(id) };
        let (term, session) = (*term, SessionId(id));
        let link_event = match std::mem::replace(has_reported, true) {
            true => LinkEvent::FollowerAcked { session, end },
            false => {
                let replica = FollowerIdentity::Broker(BrokerId(i64::try_from(follower).unwrap() + 1));
                let session_info =
                    Session { replica, remote: None, opened_at: now, start_offset: end, acknowledged: end, term };
                LinkEvent::FollowerSessionOpened {
                    session,
                    info: session_info,
                    traffic: std::sync::Arc::new(Traffic::default()),
                }
            }
        };
        self.push_input(leader, Input::Replication(link_event));
    }

    /// Starts the follower's handshake. The follower truncates its log, adopts the leader's epochs, and only then
    /// requests data.
    fn on_welcome(&mut self, id: u64, (follower, leader): (usize, usize), welcome: &Welcome) {
        let now = self.steady(follower);
        let skips_truncation = self.bug == Some(Bug::SkipTruncation);
        let Some(running) = self.nodes[follower].running.as_mut().filter(|running| running.link == Some(id)) else {
            return;
        };
        let log = running.log.clone();
        let agreement = match running.follower.on_welcome(now, welcome, &log) {
            Ok(agreement) => agreement,
            Err(closed) => return self.on_link_closed(id, follower, &closed),
        };
        let (truncate_to, rejected_writes_before) =
            (agreement.truncate_to.filter(|_| !skips_truncation), log.rejected_writes);
        let epochs = Epochs::new(welcome.epochs.iter().copied());
        running.handshake = Some(Handshake {
            truncate_to,
            epochs,
            leader_info: welcome.reign,
            leader_end: welcome.end,
            rejected_writes_before,
            is_adopting_epochs: false,
        });
        let term = welcome.reign.map(|leader_info| leader_info.term);
        let (follower_end, leader_end) = (log.end, welcome.end);
        self.trace(|| {
            format!("n{follower} at {follower_end} follows n{leader} at {leader_end}, truncating to: {truncate_to:?}")
        });
        if let Some(to) = truncate_to {
            self.coverage.record("logs truncated");
            self.push_input(follower, Input::Replication(LinkEvent::Truncate { to, term }));
        }
    }

    /// Closes a follower's link. If the cause is a gap before the start of the leader's log, which reconnecting cannot
    /// fix, also notifies the follower's broker.
    fn on_link_closed(&mut self, id: u64, follower: usize, closed: &LinkCloseReason) {
        let term = self.nodes[follower].running.as_ref().and_then(|running| running.link_target.0);
        self.break_link(id);
        if let (LinkCloseReason::FollowerMustResync { first, .. }, Some(term)) = (closed, term) {
            self.push_input(follower, Input::Replication(LinkEvent::LogGap { term, leader_start: *first }));
        }
    }

    fn on_frame(&mut self, id: u64, follower: usize, header: TransferHeader, bytes: Bytes) {
        let now = self.steady(follower);
        let Some(running) = self.nodes[follower].running.as_mut().filter(|running| running.link == Some(id)) else {
            return;
        };
        let starts_log = running.follower.awaits_log_start();
        if let Err(closed) = running.follower.on_frame(now, &header) {
            return self.on_link_closed(id, follower, &closed);
        }
        let term = running.link_target.0;
        if !running.machine.core.ha.is_following_in(term) {
            self.coverage.record("frames from a stale term");
        }
        let link_event = match bytes.is_empty() {
            true => LinkEvent::Heartbeat,
            false => LinkEvent::Received { epoch: header.epoch, at: header.at, bytes, starts_log, term },
        };
        self.push_input(follower, Input::Replication(link_event));
    }

    /// Runs the member's link tasks after a state change and schedules their next poll.
    pub(super) fn run_links(&mut self, member: usize) -> Result<(), String> {
        let senders_deadline = self.run_senders(member)?;
        self.advance_handshake(member);
        let follower_deadline = self.run_follower(member);
        let delay_millis =
            senders_deadline.min(follower_deadline).since(self.steady(member)).clamp(1, POLL_INTERVAL_MILLIS);
        let at = self.now + delay_millis;
        let node = &mut self.nodes[member];
        let Some(incarnation) = node.running.as_ref().map(|running| running.incarnation) else { return Ok(()) };
        if node.next_link_poll_at.is_none_or(|scheduled| scheduled > at || scheduled <= self.now) {
            node.next_link_poll_at = Some(at);
            self.schedule(delay_millis, SimEvent::PollLinks { member, incarnation });
        }
        Ok(())
    }

    /// Runs the leader's end of each link and returns the earliest deadline among them.
    fn run_senders(&mut self, member: usize) -> Result<Moment, String> {
        let now = self.steady(member);
        let Some(running) = &mut self.nodes[member].running else { return Ok(Moment(i64::MAX)) };
        let (log, view) = (running.log.clone(), running.machine.store.view());
        let (mut outgoing, mut broken, mut earliest_deadline) = (Vec::new(), Vec::new(), Moment(i64::MAX));
        for (id, (sender, ..)) in &mut running.senders {
            loop {
                match sender.step(now, &log) {
                    Ok(SenderStep::Send { epoch, at, max }) => {
                        let body = view.read_log_bytes(at, max.min(FRAME_BYTES), ReadMode::Blocking);
                        let Some(body) = body.map_err(|error| format!("{error:?}"))? else { break };
                        sender.on_sent(now, body.len());
                        outgoing
                            .push((*id, LinkMessage::Frame(TransferHeader { epoch, at, length: body.len() }, body)));
                    }
                    Ok(SenderStep::Heartbeat { epoch, at }) => {
                        sender.on_sent(now, 0);
                        outgoing.push((*id, LinkMessage::Frame(TransferHeader { epoch, at, length: 0 }, Bytes::new())));
                    }
                    Ok(SenderStep::Wait { until }) => {
                        earliest_deadline = earliest_deadline.min(until);
                        break;
                    }
                    Err(_) => {
                        broken.push(*id);
                        break;
                    }
                }
            }
        }
        outgoing.into_iter().for_each(|(id, message)| self.send_link_message(id, false, message));
        broken.into_iter().for_each(|id| self.break_link(id));
        Ok(earliest_deadline)
    }

    /// Advances the follower's handshake with its leader by one step.
    fn advance_handshake(&mut self, member: usize) {
        let Some(running) = &mut self.nodes[member].running else { return };
        let (log, id) = (running.log.clone(), running.link);
        let (Some(handshake), Some(id)) = (&mut running.handshake, id) else { return };
        let term = handshake.leader_info.map(|leader_info| leader_info.term);
        let is_truncated = handshake.truncate_to.is_none_or(|to| log.end == to);
        let has_failed = log.term != term
            || handshake.truncate_to.is_some_and(|to| !handshake.is_adopting_epochs && log.end < to)
            || log.rejected_writes != handshake.rejected_writes_before;
        if has_failed {
            return self.break_link(id);
        }
        if !handshake.is_adopting_epochs && is_truncated {
            handshake.is_adopting_epochs = true;
            let epochs = handshake.epochs.clone();
            return self.push_input(member, Input::Replication(LinkEvent::AdoptEpochs { epochs, term }));
        }
        if handshake.is_adopting_epochs && log.epochs_saved && *log.epochs == handshake.epochs {
            let (leader_info, end) = (handshake.leader_info, handshake.leader_end);
            running.handshake = None;
            running.has_reported_following = true;
            let leader = format!("{:?}", running.link_target.1);
            if let Some(term) = term {
                self.push_input(member, Input::Replication(LinkEvent::LogsCompared { term, leader_end: end }));
            }
            self.push_input(
                member,
                Input::Replication(LinkEvent::LeaderConnected { leader, dialect: Dialect::Ours, leader_info }),
            );
        }
    }

    /// Runs the follower's end of the link and returns its next deadline.
    fn run_follower(&mut self, member: usize) -> Moment {
        let never = Moment(i64::MAX);
        // Take at most four steps. If work remains after them, the returned deadline is only 1 ms away.
        for _ in 0..4 {
            let now = self.steady(member);
            // The follower's task may notice a new leader late, and use its link to the former leader until then.
            let detects_change =
                self.io_rng.percent(if self.is_fault_phase { self.scenario.stale_link_detection_percent } else { 70 });
            let Some(running) = &mut self.nodes[member].running else { return never };
            if running.link_target != running.target && detects_change {
                // The leader or the term has changed: `target` is the pair that the broker wants, and `link_target` the
                // pair that the link was opened for.
                match running.link {
                    Some(id) => self.break_link(id),
                    None => {
                        running.link_target = running.target;
                        running.follower.on_leader_changed(now);
                    }
                }
                continue;
            }
            if running.handshake.is_some() {
                return never;
            }
            let log = running.log.clone();
            match running.follower.step(now, &log) {
                Ok(Step::Connect) => {
                    if !self.connect(member) {
                        return never;
                    }
                }
                Ok(Step::Report(report)) => {
                    let link = running.link;
                    if let Some(id) = link {
                        self.send_link_message(id, true, LinkMessage::Report(report));
                    }
                }
                Ok(Step::Wait { until }) => return until,
                Err(_) => match running.link {
                    Some(id) => self.break_link(id),
                    None => drop(reset_link(running, now)),
                },
            }
        }
        self.steady(member).plus(1)
    }

    /// Tries to connect to the leader. Returns `false` if no leader is known for the current term.
    fn connect(&mut self, member: usize) -> bool {
        let now = self.steady(member);
        let Some(running) = &mut self.nodes[member].running else { return false };
        let (Some(leader), true) = (running.target.1, running.target.0 == running.log.term) else { return false };
        let (target, incarnation) = (running.target, running.incarnation);
        running.follower.set_term(target.0);
        let leader_incarnation = self.nodes[leader].running.as_ref().map(|other| other.incarnation);
        let can_connect = self.can_connect(member, leader);
        let Some(running) = &mut self.nodes[member].running else { return false };
        running.link_target = target;
        let (Some(leader_incarnation), true) = (leader_incarnation, can_connect) else {
            running.follower.on_disconnected(now);
            return true;
        };
        self.last_id += 1;
        let id = self.last_id;
        let log = running.log.clone();
        let hello = running.follower.on_connected(now, &log);
        running.link = Some(id);
        let last_arrival = [self.now; 2];
        self.links.insert(
            id,
            Link {
                follower: member,
                leader,
                incarnations: (incarnation, leader_incarnation),
                last_arrival,
                held: Default::default(),
            },
        );
        self.coverage.record("links opened");
        self.send_link_message(id, true, LinkMessage::Hello(hello));
        true
    }
}

/// Resets the follower's link state. Returns a disconnect event if the broker had been told that the link was open.
fn reset_link(running: &mut RunningBroker, now: Moment) -> Option<Input> {
    running.follower.on_disconnected(now);
    (running.link, running.handshake) = (None, None);
    let is_target_changed = running.link_target != running.target;
    let disconnected = LinkEvent::LeaderDisconnected {
        leader: String::new(),
        reason: "the link is closed".to_owned(),
        leader_changed: is_target_changed,
    };
    std::mem::take(&mut running.has_reported_following).then_some(Input::Replication(disconnected))
}
