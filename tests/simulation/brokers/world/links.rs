//! The replication tasks of leaders and followers, run over simulated connections.
//!
//! Such a connection is a link. A follower opens it with `Hello`, and the leader responds with `Welcome`. The leader
//! then sends log data in frames, and the follower reports how far its log reaches. A member is one broker of the
//! group, and its `Machine` is its state machine. A pre-online master, which is still catching up after a start, may
//! itself follow a slave. "Leader" and "follower" therefore name the two ends of a link, whereas the constant `LEADER`
//! is always the index of the configured master.

use mqcontainer::replication::epochs::Epochs;

use super::*;
use crate::brokers::member::{Handshake, HandshakeStep, ReplicatedRange};

/// Maximum number of frames that a link sends per step. It models the socket buffer.
const FRAMES_PER_STEP: usize = 8;

impl World {
    /// Runs the member's side of each of its links. Like the functions that it calls, it returns the time of the next
    /// step, or `i64::MAX` if only a new input can cause one.
    pub(super) fn step_links(&mut self, member: usize) -> Result<i64, String> {
        let mut next_step_at = self.step_follower(member)?;
        let Some(running) = &self.members[member].running else { return Ok(next_step_at) };
        for link in running.senders.iter().map(|(link, ..)| *link).collect::<Vec<_>>() {
            next_step_at = next_step_at.min(self.step_sender(member, link)?);
        }
        Ok(next_step_at)
    }

    /// Sends the frames and heartbeats that are due on one of a leader's links.
    pub(super) fn step_sender(&mut self, member: usize, link: LinkId) -> Result<i64, String> {
        let now = self.steady();
        for _ in 0..FRAMES_PER_STEP {
            let Some(running) = &mut self.members[member].running else { return Ok(i64::MAX) };
            let log = running.log.clone();
            let Some((_, sender, _)) = running.senders.iter_mut().find(|(id, ..)| *id == link) else {
                return Ok(i64::MAX);
            };
            let (epoch, at, max) = match sender.step(now, &log) {
                Ok(sender::Step::Wait { until }) => return Ok(until.0),
                Ok(sender::Step::Heartbeat { epoch, at }) => (epoch, at, 0),
                Ok(sender::Step::Send { epoch, at, max }) => (epoch, at, max),
                Err(_) => {
                    self.break_link(link);
                    return Ok(i64::MAX);
                }
            };
            let view = running.machine.store.view();
            let body = if max == 0 { None } else { view.read_log_bytes(at, max, ReadMode::Blocking).ok().flatten() };
            let body = body.unwrap_or_default();
            sender.on_sent(now, body.len());
            let header = TransferHeader { epoch, at, length: body.len() };
            self.send(link, Direction::ToFollower, LinkMessage::Frame(header, body));
        }
        Ok(self.now + 1)
    }

    /// Runs a follower's replication task, which connects and sends reports, until the task has to wait.
    pub(super) fn step_follower(&mut self, member: usize) -> Result<i64, String> {
        let now = self.steady();
        loop {
            let Some(running) = &mut self.members[member].running else { return Ok(i64::MAX) };
            match running.advance_handshake() {
                HandshakeStep::Replicate => {}
                HandshakeStep::Wait => return Ok(i64::MAX),
                HandshakeStep::AdoptEpochs(epochs) => {
                    let (incarnation, incoming) = (running.incarnation, LinkEvent::AdoptEpochs { epochs, term: None });
                    self.schedule(0, SimEvent::LinkInput { member, incarnation, incoming });
                    return Ok(i64::MAX);
                }
                HandshakeStep::Close => self.abandon_link(member),
            }
            self.handle_leader_change(member);
            self.report_following(member);
            let Some(running) = &mut self.members[member].running else { return Ok(i64::MAX) };
            match running.follower.step(now, &running.log) {
                Ok(follower::Step::Wait { until }) => return Ok(until.0),
                Ok(follower::Step::Report(report)) => {
                    if let Some(link) = running.link {
                        self.send(link, Direction::ToLeader, LinkMessage::Report(report));
                    }
                }
                Ok(follower::Step::Connect) => {
                    if let Some(next_step_at) = self.connect(member) {
                        return Ok(next_step_at);
                    }
                }
                Err(_) => self.abandon_link(member),
            }
        }
    }

    /// Closes a follower's link to its leader.
    fn abandon_link(&mut self, member: usize) {
        let now = self.steady();
        let Some(running) = &mut self.members[member].running else { return };
        running.follower.on_disconnected(now);
        if let Some(link) = running.link.take() {
            self.break_link(link);
        }
    }

    /// Makes a follower's replication task react to a change of leader. The change is deferred during a handshake.
    fn handle_leader_change(&mut self, member: usize) {
        let now = self.steady();
        let Some(running) = &mut self.members[member].running else { return };
        let is_handshaking = running.link.is_some() && !running.follower.is_following();
        if is_handshaking || !std::mem::take(&mut running.leader_changed) {
            return;
        }
        let leader = running.link.and_then(|link| self.network.links.get(&link)).map(|link| link.leader);
        match leader {
            None => running.follower.on_leader_changed(now),
            leader if leader == running.upstream => {}
            Some(_) => self.abandon_link(member),
        }
    }

    /// Notifies the member's `Machine` when the member starts or stops following a leader.
    fn report_following(&mut self, member: usize) {
        let Some(running) = &mut self.members[member].running else { return };
        let follows = running.link.is_some() && running.follower.is_following();
        if follows == std::mem::replace(&mut running.reported_following, follows) {
            return;
        }
        let (incarnation, leader) = (running.incarnation, "leader".to_owned());
        let incoming = match follows {
            true => LinkEvent::LeaderConnected { leader, dialect: Dialect::Ours, leader_info: None },
            false => {
                LinkEvent::LeaderDisconnected { leader, reason: "the link is gone".to_owned(), leader_changed: false }
            }
        };
        self.schedule(0, SimEvent::LinkInput { member, incarnation, incoming });
    }

    /// Connects a follower to its leader. Returns the time of the next step, or `None` to continue immediately.
    fn connect(&mut self, member: usize) -> Option<i64> {
        let now = self.steady();
        let Some(leader) = self.members[member].running.as_ref().and_then(|running| running.upstream) else {
            return Some(i64::MAX);
        };
        let (follower_host, leader_host) = (self.members[member].node, self.members[leader].node);
        let is_leader_up = self.members[leader].running.is_some();
        let is_partitioned = self.network.is_partitioned(follower_host, leader_host)
            || self.network.is_partitioned(leader_host, follower_host);
        let incarnation = self.members[leader].incarnations;
        let running = self.members[member].running.as_mut()?;
        if !is_leader_up || is_partitioned {
            running.follower.on_disconnected(now);
            // Across a partition, the connection attempt only fails after a timeout.
            return is_partitioned.then_some(self.now + 3_000);
        }
        let link = self.network.connect(member, (leader, incarnation), self.now);
        self.coverage.links += 1;
        running.link = Some(link);
        running.follower.on_connected(now, &running.log);
        self.send(link, Direction::ToLeader, LinkMessage::Hello);
        None
    }

    pub(super) fn send(&mut self, link: LinkId, direction: Direction, message: LinkMessage) {
        let Some(endpoints) = self.network.links.get(&link) else { return };
        let (follower, leader) = (self.members[endpoints.follower].node, self.members[endpoints.leader].node);
        let (from, to) = if direction == Direction::ToLeader { (follower, leader) } else { (leader, follower) };
        let delay = match (from == to, self.network_rng.percent(5)) {
            (true, _) => 0,
            (false, true) => self.network_rng.below(400),
            (false, false) => 1 + self.network_rng.below(4),
        };
        let delayed = (message, i64::try_from(delay).unwrap());
        if let Some((at, message)) = self.network.send(link, direction, delayed, (from, to, self.now)) {
            self.schedule(at - self.now, SimEvent::LinkMessage { link, direction, message });
        }
    }

    /// Breaks a link. Each side notices once no partition separates it from the other.
    pub(super) fn break_link(&mut self, link: LinkId) {
        self.send(link, Direction::ToLeader, LinkMessage::End);
        self.send(link, Direction::ToFollower, LinkMessage::End);
    }

    pub(super) fn on_link_message(
        &mut self,
        link: LinkId,
        direction: Direction,
        message: LinkMessage,
    ) -> Result<(), String> {
        let Some(endpoints) = self.network.links.get(&link).cloned() else { return Ok(()) };
        if matches!(message, LinkMessage::End) {
            self.network.mark_closed(link, direction);
        }
        let member = if direction == Direction::ToLeader { endpoints.leader } else { endpoints.follower };
        let now = self.steady();
        let Some(running) = &mut self.members[member].running else { return Ok(()) };
        let incarnation = running.incarnation;
        match (direction, message) {
            (Direction::ToLeader, LinkMessage::Hello) => self.on_hello(link, endpoints.leader),
            (Direction::ToLeader, LinkMessage::Report(report)) => self.on_report(link, &endpoints, report),
            (Direction::ToLeader, _) => {
                running.senders.retain(|(id, ..)| *id != link);
                self.deliver_input(
                    member,
                    incarnation,
                    Input::Replication(LinkEvent::FollowerClosed { session: SessionId(link.0) }),
                )
            }
            (Direction::ToFollower, _) if running.link != Some(link) => Ok(()),
            (Direction::ToFollower, LinkMessage::Welcome(welcome)) => {
                self.on_welcome(member, incarnation, link, &welcome)
            }
            (Direction::ToFollower, LinkMessage::Frame(header, body)) => self.on_frame(member, link, header, body),
            (Direction::ToFollower, _) => {
                running.link = None;
                running.follower.on_disconnected(now);
                self.turn(member)
            }
        }
    }

    pub(super) fn on_hello(&mut self, link: LinkId, leader: usize) -> Result<(), String> {
        let now = self.steady();
        let options = mqcontainer::broker::link_options(&self.members[leader].config);
        let Some(follower) = self.network.links.get(&link).map(|link| link.follower) else { return Ok(()) };
        let slave = &self.members[follower];
        let end = slave.running.as_ref().map_or(PhysicalOffset(0), |running| running.log.end);
        let address = Some(format!("127.0.0.1:{}", slave.config.ports.main));
        let greeting = LinkEvent::SlaveHandshake { slave: slave.config.identity.id, address, end };
        let Some(running) = &mut self.members[leader].running else { return Ok(()) };
        let incarnation = running.incarnation;
        if !running.log.accepts_followers {
            self.coverage.followers_rejected += 1;
            self.break_link(link);
            return self.deliver_input(leader, incarnation, Input::Replication(greeting));
        }
        if leader == LEADER {
            follower_admission::check(running.has_led)?;
        }
        // `Dialect::Ours` is mqcontainer's native replication protocol. The final `false` records that the follower has
        // not reported its offset yet.
        running.senders.push((link, Sender::new(options, Dialect::Ours, None, now), false));
        // `reign` (the leader's term and address) stays unset, because this group has no elections.
        let welcome = Welcome { end: running.log.end, epochs: running.log.epochs.list().to_vec(), reign: None };
        self.send(link, Direction::ToFollower, LinkMessage::Welcome(welcome));
        self.turn(leader)
    }

    pub(super) fn on_report(
        &mut self,
        link: LinkId,
        endpoints: &crate::brokers::network::Link,
        report: mqcontainer::protocol::ha::Report,
    ) -> Result<(), String> {
        let now = self.clocks(endpoints.leader);
        let inflates_report = self.bug == Some(Bug::TrustInflatedReports) && self.network_rng.percent(5);
        let (broker, leader) = (self.members[endpoints.follower].config.identity.id, endpoints.leader);
        let Some(running) = &mut self.members[leader].running else { return Ok(()) };
        let log = running.log.clone();
        let Some((_, sender, has_reported)) = running.senders.iter_mut().find(|(id, ..)| *id == link) else {
            return Ok(());
        };
        let end = match sender.on_report(now.steady, report, &log) {
            Ok(end) if inflates_report => end + 5_000,
            Ok(end) => end,
            Err(_) => {
                self.break_link(link);
                return Ok(());
            }
        };
        let is_first = !std::mem::replace(has_reported, true);
        running.on_report(now, (link, broker), (is_first, end));
        self.turn_unless_busy(leader)
    }

    /// Handles the leader's welcome: the follower truncates its log if necessary and persists the leader's epochs, and
    /// then replication starts.
    pub(super) fn on_welcome(
        &mut self,
        member: usize,
        incarnation: u64,
        link: LinkId,
        welcome: &Welcome,
    ) -> Result<(), String> {
        let (now, skips_truncation) = (self.steady(), self.bug == Some(Bug::SkipTruncation));
        let Some(running) = &mut self.members[member].running else { return Ok(()) };
        let log = running.log.clone();
        let agreement = running.follower.on_welcome(now, welcome, &log);
        if self.is_tracing {
            let (own, other) = (log.epochs.list(), &welcome.epochs);
            let at = self.now - START_MILLIS;
            println!(
                "{at:>9} {member} welcomed: own {} {own:?}, leader {} {other:?}: {agreement:?}",
                log.end, welcome.end
            );
        }
        let truncate_to = match agreement {
            Ok(agreement) => agreement.truncate_to,
            // A pre-online master is replicating from a slave that has lost data it reported earlier. The master will
            // query the slave again.
            Err(_) if member == LEADER => {
                running.follower.on_disconnected(now);
                running.link = None;
                self.break_link(link);
                return self.turn(member);
            }
            Err(reason) => return Err(format!("member {member} cannot follow: {reason}")),
        };
        let epochs = Epochs::new(welcome.epochs.iter().copied());
        let Some(to) = truncate_to else {
            running.handshake = Some(Handshake::AdoptEpochs(epochs.clone()));
            return self.deliver_input(
                member,
                incarnation,
                Input::Replication(LinkEvent::AdoptEpochs { epochs, term: None }),
            );
        };
        if skips_truncation && member != LEADER {
            // With `Bug::SkipTruncation`, the follower resumes at the end of its log, as with a Java master, which
            // compares no epochs.
            let report = mqcontainer::protocol::ha::Report { epoch: 0, end: log.end };
            running.follower.on_connected(now, &log);
            running.follower.on_java_response(now, &log);
            running.handshake = Some(Handshake::AdoptEpochs(epochs));
            self.send(link, Direction::ToLeader, LinkMessage::Report(report));
            return Ok(());
        }
        running.handshake = Some(Handshake::Truncate { to, refused: log.rejected_writes, epochs });
        if member == LEADER {
            running.truncate(to);
            return self.turn(member);
        }
        self.truncate_follower(member, incarnation, to)
    }

    pub(super) fn on_frame(
        &mut self,
        member: usize,
        link: LinkId,
        header: TransferHeader,
        body: Bytes,
    ) -> Result<(), String> {
        let now = self.clocks(member);
        let Some(running) = &mut self.members[member].running else { return Ok(()) };
        let starts_log = running.follower.awaits_log_start();
        if running.follower.on_frame(now.steady, &header).is_err() {
            running.follower.on_disconnected(now.steady);
            running.link = None;
            self.break_link(link);
            return self.turn(member);
        }
        if body.is_empty() {
            running.push_input(Input::Replication(LinkEvent::Heartbeat));
            return self.turn_unless_busy(member);
        }
        let body = if self.bug == Some(Bug::FlipBit) && body.len() > 60 && self.network_rng.percent(1) {
            let mut flipped = body.to_vec();
            // Byte 50 of a record is in the born host, which no CRC covers.
            flipped[50] ^= 1;
            flipped.into()
        } else {
            body
        };
        self.coverage.frames_fetched_by_master += u64::from(member == LEADER);
        if let Some(link) = self.network.links.get(&link) {
            let end = header.at + i64::try_from(body.len()).unwrap();
            running.unverified_ranges.push(ReplicatedRange {
                leader: link.leader,
                incarnation: link.incarnation,
                at: header.at,
                end,
            });
        }
        running.on_bytes_received(now, (header.epoch, header.at), body, starts_log);
        self.turn_unless_busy(member)
    }

    /// Checks that the log ranges that a follower has just received match its leader's log.
    pub(super) fn verify_replicated_ranges(&mut self, member: usize) -> Result<(), String> {
        let Some(running) = &mut self.members[member].running else { return Ok(()) };
        for ReplicatedRange { leader, incarnation, at, end } in std::mem::take(&mut running.unverified_ranges) {
            if incarnation == self.members[leader].incarnations {
                self.compare_logs(leader, member, at, end)?;
            } else if self.compare_logs(leader, member, at, end).is_err() {
                self.coverage.outdated_frames += 1;
            }
        }
        Ok(())
    }

    /// Compares the range `at..end` of a follower's log with the same range of its leader's log.
    pub(super) fn compare_logs(
        &self,
        leader: usize,
        member: usize,
        at: PhysicalOffset,
        end: PhysicalOffset,
    ) -> Result<(), String> {
        let (Some(leader), Some(follower)) = (&self.members[leader].running, &self.members[member].running) else {
            return Ok(());
        };
        let len = usize::try_from(end - at).unwrap();
        match (self.read_log(leader, at, len), self.read_log(follower, at, len)) {
            (Some(leader_bytes), Some(follower_bytes)) => prefix::check(
                at.0,
                &self.corruption.mask_corruption(at, leader_bytes),
                &self.corruption.mask_corruption(at, follower_bytes),
            ),
            _ => Ok(()),
        }
    }
}
