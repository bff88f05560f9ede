//! Log replication from a leader to its followers. The production `Epochs` type determines where two logs diverge.
//!
//! A link is a replication connection, and a stream is the network channel that carries it. A session is the leader's
//! side of a link. A follower opens a link with `Hello`, and the leader responds with `Welcome`. The leader then sends
//! records in frames, and the follower reports its offsets. An incarnation is one run of a member's process, and its
//! core is the pure Raft state machine.

use mqcontainer_protocol::ha::Epoch;
use mqcontainer_raft::{Event, Term};
use mqcontainer_replication::epochs::Epochs;

use super::{SimEvent, World};
use crate::raft::bugs::Bug;
use crate::raft::invariants::committed::CommittedLog;
use crate::raft::log::Record;
use crate::raft::member::{AssignedRole, Link, id, index};
use crate::raft::network::{StreamId, StreamMessage};

/// The interval at which a follower checks its link.
const LINK_CHECK_MICROS: i64 = 30_000;

/// The maximum number of records in one frame.
const FRAME_RECORDS: usize = 16;

impl World {
    /// Schedules a check of a follower's link, unless one is already scheduled.
    pub(super) fn schedule_link_check(&mut self, member: usize, after: i64) {
        let Some(running) = self.machines[member].process.as_mut().filter(|running| !running.link_check_scheduled)
        else {
            return;
        };
        running.link_check_scheduled = true;
        let incarnation = running.incarnation;
        self.schedule(after, SimEvent::CheckLink { member, incarnation });
    }

    /// Opens a link to the leader if the follower has none.
    pub(super) fn check_link(&mut self, member: usize) -> Result<(), String> {
        let Some(running) = &mut self.machines[member].process else { return Ok(()) };
        running.link_check_scheduled = false;
        let link = running.link;
        let AssignedRole::Follow { term, leader: Some(leader) } = running.role else { return Ok(()) };
        if running.disk_failed {
            return Ok(());
        }
        self.schedule_link_check(member, LINK_CHECK_MICROS);
        if link.is_some_and(|link| self.network.streams.contains_key(&link.stream)) {
            return Ok(());
        }
        if let Some(leader_incarnation) = self.running_process(leader).map(|process| process.incarnation) {
            let stream = self.network.open(member, (leader, leader_incarnation), term, self.now);
            if let Some(running) = &mut self.machines[member].process {
                running.link = Some(Link { stream, term, logs_match: false });
            }
            self.send_on_stream(stream, true, StreamMessage::Hello);
        }
        Ok(())
    }

    /// Sends a message on a stream, to the leader if `to_leader` is true and otherwise to the follower. The stream
    /// breaks if its network path is cut.
    fn send_on_stream(&mut self, id: StreamId, to_leader: bool, message: StreamMessage) {
        let Some(stream) = self.network.streams.get(&id).copied() else { return };
        let follower_incarnation = self.running_process(stream.follower).map_or(0, |process| process.incarnation);
        let (leader, follower) = ((stream.leader, stream.leader_incarnation), (stream.follower, follower_incarnation));
        let (from, to) = if to_leader { (follower, leader) } else { (leader, follower) };
        let Some(at) = self.network.schedule_arrival(id, to_leader, self.now) else { return };
        let from = (from.0, from.1, stream.term);
        if matches!(message, StreamMessage::Report { .. }) && self.network.is_late() {
            // Deliver a duplicate much later, as if it had been stuck in a queue. By then the term may have changed and
            // the link may be closed.
            let delay = self.network.long_delay();
            self.schedule(
                delay,
                SimEvent::StreamDelivery { stream: id, to_leader, stream_message: message.clone(), from, to },
            );
        }
        self.schedule(
            at - self.now,
            SimEvent::StreamDelivery { stream: id, to_leader, stream_message: message, from, to },
        );
    }

    pub(super) fn on_stream_message(
        &mut self,
        stream: StreamId,
        to_leader: bool,
        message: StreamMessage,
        (from, _, term): (usize, u64, i32),
        to: usize,
    ) -> Result<(), String> {
        match message {
            StreamMessage::Hello => self.on_hello(to, stream, from, term),
            StreamMessage::Report { written, durable } => self.on_report(to, stream, (from, term), (written, durable)),
            StreamMessage::Welcome { epochs, end } => self.on_welcome(to, stream, &epochs, end),
            StreamMessage::Frame { from, records } => self.on_frame(to, stream, from, &records),
            StreamMessage::End if to_leader => Ok(()),
            StreamMessage::End => {
                self.network.streams.remove(&stream);
                Ok(())
            }
        }
    }

    /// Handles a follower's handshake on the leader, which rejects non-members and followers of another term.
    fn on_hello(&mut self, member: usize, stream: StreamId, from: usize, term: i32) -> Result<(), String> {
        let is_member =
            self.running_process(member).is_some_and(|process| process.raft.membership().contains(id(from)));
        if !is_member || !self.has_role(member, AssignedRole::Lead { term }) || !self.has_begun_epoch(member, term) {
            self.send_on_stream(stream, false, StreamMessage::End);
            return Ok(());
        }
        let log = &self.machines[member].log;
        let welcome = StreamMessage::Welcome { epochs: log.epochs.list().to_vec(), end: log.end() };
        if let Some(process) = &mut self.machines[member].process {
            process.sessions.insert(stream, None);
        }
        self.send_on_stream(stream, false, welcome);
        Ok(())
    }

    /// Returns whether the leader has begun the epoch of `term`. Until then it cannot offer followers a log for that
    /// term.
    fn has_begun_epoch(&self, member: usize, term: i32) -> bool {
        self.machines[member].log.epochs.newest().is_some_and(|epoch| epoch.number == term)
    }

    /// Returns the follower's link if it uses `stream`, that stream is still open and the follower's disk works.
    fn current_link(&self, member: usize, stream: StreamId) -> Option<Link> {
        let process = self.running_process(member).filter(|process| !process.disk_failed)?;
        process.link.filter(|link| link.stream == stream && self.network.streams.contains_key(&stream))
    }

    /// Handles the leader's handshake response: the follower truncates its log to the prefix that both have in common.
    fn on_welcome(&mut self, member: usize, stream: StreamId, epochs: &[Epoch], end: i64) -> Result<(), String> {
        let Some(link) = self.current_link(member, stream) else { return Ok(()) };
        let leader_epochs = Epochs::new(epochs.iter().copied());
        let log = &mut self.machines[member].log;
        let own_end = World::position(log.end());
        let common_end = match own_end.0 {
            0 => own_end,
            _ => match log.epochs.consistent_point_with_elected(own_end, &leader_epochs, World::position(end)) {
                Some(common_end) => common_end,
                None => {
                    self.network.streams.remove(&stream);
                    return Ok(());
                }
            },
        };
        if common_end < own_end && self.bug != Some(Bug::KeepDivergedLog) {
            let committed = self.running_process(member).map_or(0, |process| process.committed);
            self.trace(|| format!("n{member} truncates its log from {own_end} to {common_end}"));
            CommittedLog::check_truncation(member, common_end.0, committed)?;
            self.machines[member].log.truncate(common_end.0);
            self.coverage.hit("logs cut back");
        }
        self.machines[member].log.epochs = leader_epochs;
        if let Some(process) = &mut self.machines[member].process {
            process.link = Some(Link { logs_match: true, ..link });
        }
        self.report_own_match(member, link.term)?;
        // `end` is the end of the leader's log. A member that has lost data counts as recovered once its own log
        // reaches that offset. The injected bug passes 0, so that the member counts as recovered at once.
        let end = if self.bug == Some(Bug::RecoverOnConnect) { 0 } else { end };
        self.handle_event(member, Event::LeaderLinkEstablished { term: Term(link.term), end: World::position(end) })?;
        self.report_durable(member)?;
        self.report(member);
        Ok(())
    }

    /// Tells a follower's own Raft core how far its log matches the leader's.
    fn report_own_match(&mut self, member: usize, term: i32) -> Result<(), String> {
        let end = World::position(self.machines[member].log.end());
        self.handle_event(member, Event::Matched { member: id(member), term: Term(term), end })
    }

    /// Sends the follower's written and durable offsets to its leader.
    fn report(&mut self, member: usize) {
        let log = &self.machines[member].log;
        let is_durable_at_once = !self.sync_flush || self.bug == Some(Bug::ReportBeforeFlush);
        let (written, durable) = (log.end(), if is_durable_at_once { log.end() } else { log.durable });
        let link = self.running_process(member).and_then(|process| process.link);
        if let Some(link) = link.filter(|link| link.logs_match) {
            self.send_on_stream(link.stream, true, StreamMessage::Report { written, durable });
        }
    }

    /// Handles a follower's report on the leader. The report may come from a link that has since closed, which the core
    /// must cope with.
    fn on_report(
        &mut self,
        member: usize,
        stream: StreamId,
        (from, term): (usize, i32),
        (written, durable): (i64, i64),
    ) -> Result<(), String> {
        let Some(process) = &mut self.machines[member].process else { return Ok(()) };
        let current_term = process.raft.term().0;
        let is_learner = process.raft.membership().learners.contains(&id(from));
        // As in production, ignore the report if the member has already reported on a newer link.
        if term == current_term && process.newest_streams.get(&from).is_some_and(|newest| *newest > stream) {
            return Ok(());
        }
        let is_first_report = matches!(process.sessions.get(&stream), Some(None));
        if let Some(next @ None) = process.sessions.get_mut(&stream) {
            *next = Some(written);
        }
        if is_first_report {
            process.newest_streams.insert(from, stream);
            if let Some((_, informed_leaders)) = &mut self.machines[from].lost_log {
                informed_leaders.insert(member);
            }
            if self.bug != Some(Bug::CountLostAck) {
                self.handle_event(member, Event::FollowerLinkOpened { member: id(from), term: Term(term) })?;
            }
        }
        // The member and term to which the acknowledgement is credited. Injected bugs alter them.
        let mut credited = (from, term);
        if term != current_term {
            self.coverage.hit("acknowledgements of another term");
            if self.bug == Some(Bug::CountOldAck) {
                credited.1 = current_term;
            }
        }
        if is_learner && self.bug == Some(Bug::CountLearner) {
            let voters = self
                .running_process(member)
                .map(|process| process.raft.membership().voters.clone())
                .unwrap_or_default();
            credited.0 = voters.into_iter().map(index).find(|voter| *voter != member).unwrap_or(from);
        }
        let end = World::position(durable);
        self.handle_event(member, Event::Matched { member: id(credited.0), term: Term(credited.1), end })?;
        self.track_old_term_coverage(member);
        self.replicate(member, stream);
        Ok(())
    }

    /// Records coverage of the situation in figure 8 of the Raft paper: a majority has uncommitted records, but none of
    /// them is from the leader's term, so the leader must not commit them yet.
    fn track_old_term_coverage(&mut self, member: usize) {
        let Some(process) = self.running_process(member) else { return };
        let AssignedRole::Lead { term } = process.role else { return };
        let majority_end = process.raft.membership().quorum_value(|voter| match index(voter) == member {
            true => self.machines[member].log.end(),
            false => {
                process.raft.progress().find(|(peer, _)| *peer == voter).map_or(0, |(_, progress)| progress.matched.0)
            }
        });
        let majority_end = majority_end.unwrap_or(0);
        let is_old = self.machines[member].log.record_ending_at(majority_end).is_some_and(|record| record.term < term);
        if is_old && majority_end > process.committed {
            self.coverage.hit("old terms' bytes held by a majority, not committed");
        }
    }

    pub(super) fn replicate_to_followers(&mut self, member: usize) {
        let Some(process) = self.running_process(member) else { return };
        let streams: Vec<StreamId> = process.sessions.keys().copied().collect();
        for stream in streams {
            self.replicate(member, stream);
        }
    }

    /// Sends a follower the records that it lacks.
    fn replicate(&mut self, member: usize, stream: StreamId) {
        loop {
            let machine = &mut self.machines[member];
            let Some(process) = &mut machine.process else { return };
            let Some(Some(next)) = process.sessions.get_mut(&stream) else { return };
            let begin = machine.log.count_up_to(*next);
            let records = &machine.log.records[begin..machine.log.records.len().min(begin + FRAME_RECORDS)];
            let Some(last) = records.last() else { return };
            let message = StreamMessage::Frame { from: *next, records: records.to_vec() };
            *next = last.end;
            self.send_on_stream(stream, false, message);
        }
    }

    /// Appends the records of a frame to a follower's log.
    fn on_frame(&mut self, member: usize, stream: StreamId, from: i64, records: &[Record]) -> Result<(), String> {
        let Some(link) = self.current_link(member, stream).filter(|link| link.logs_match) else { return Ok(()) };
        let log = &mut self.machines[member].log;
        if log.end() != from {
            self.network.streams.remove(&stream);
            return Ok(());
        }
        for record in records {
            let length = record.end - self.machines[member].log.end();
            let appended = self.machines[member].log.append(record.term, record.tag, length);
            self.log_matching.observe(member, &appended)?;
            let epochs = &mut self.machines[member].log.epochs;
            if epochs.newest().is_none_or(|newest| newest.number < record.term) {
                return Err(format!("n{member} gets a record of term {} that no epoch announced", record.term));
            }
        }
        self.report_own_match(member, link.term)?;
        self.start_fsync(member);
        self.report_durable(member)?;
        if !self.sync_flush || self.bug == Some(Bug::ReportBeforeFlush) {
            self.report(member);
        }
        Ok(())
    }

    /// Starts an fsync of the log, unless one is in progress.
    pub(super) fn start_fsync(&mut self, member: usize) {
        let delay = match self.disk_rng.permille(30) {
            true => self.disk_rng.between(0, 100_000),
            false => self.disk_rng.between(0, 2_000),
        };
        let Some(process) = &mut self.machines[member].process else { return };
        if process.is_syncing || process.disk_failed {
            return;
        }
        process.is_syncing = true;
        let (incarnation, log) = (process.incarnation, &self.machines[member].log);
        let (end, truncations) = (log.end(), log.truncations);
        self.schedule(delay, SimEvent::Synced { member, incarnation, end, truncations });
    }

    pub(super) fn on_fsync_finished(
        &mut self,
        member: usize,
        incarnation: u64,
        end: i64,
        truncations: u64,
    ) -> Result<(), String> {
        let machine = &mut self.machines[member];
        let Some(running) = machine.process.as_mut().filter(|running| running.incarnation == incarnation) else {
            return Ok(());
        };
        running.is_syncing = false;
        if running.disk_failed {
            return Ok(());
        }
        if machine.log.truncations == truncations {
            machine.log.durable = end;
        }
        if machine.log.durable < machine.log.end() {
            self.start_fsync(member);
        }
        match self.running_process(member).map(|process| process.role) {
            Some(AssignedRole::Lead { .. }) => self.report_durable(member),
            _ => {
                self.report(member);
                self.report_durable(member)
            }
        }
    }

    /// Closes the links of followers that a membership change has removed.
    pub(super) fn drop_non_member_links(&mut self, member: usize) -> Result<(), String> {
        let streams = &mut self.network.streams;
        let Some(process) = &mut self.machines[member].process else { return Ok(()) };
        let membership = process.raft.membership();
        streams.retain(|_, stream| stream.leader != member || membership.contains(id(stream.follower)));
        process.sessions.retain(|stream, _| streams.contains_key(stream));
        Ok(())
    }
}
