//! The Controllers' log: [`ReplicatedLog`] says who leads and what is committed; this file moves the entries.
//!
//! An entry holds all that those before it held. A leader's newest entry is of its own term, so a follower that takes it in the place of whatever it has
//! has done what Raft does by comparing, cutting and appending.
//!
//! Leases outlive leaders. Each is counted from the last heartbeat that a majority answered, and every vote says when its voter last heard a leader. A new
//! leader has the vote of one of that majority, so it knows a moment after which no earlier lease began.

use std::collections::BTreeMap;

use super::error::{Error, OpenError};
use super::groups::Groups;
use super::peer::{Payload, PeerMessage};
use super::snapshot::Snapshot;
use super::status::AppendStats;
use crate::config;
use crate::protocol::ha::Epoch;
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::protocol::raft::{LogEnd, MemberId, Membership, Message, Term};
use crate::quorum::epoch_log::EpochLog;
use crate::quorum::{Effect, LogExtent, Member, ReplicatedLog};
use crate::raft::{Event, HardState, Options, Raft, SuspectedLogLoss};
use crate::replication::epochs::{EpochSeed, Epochs};

/// An entry that a follower has not confirmed is sent again after this long, and a write that failed is tried again.
const RETRY_MILLIS: i64 = 300;

/// What a leader knows of a follower's log.
#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    saved: LogEnd,
    /// The entry that is on its way, and since when.
    in_flight: Option<(LogEnd, Moment)>,
}

/// One Controller's copy.
#[derive(Debug)]
pub(super) struct Log {
    /// As of the newest entry, which may not be committed. A leader changes them and calls [`Log::append`].
    pub(super) groups: Groups,
    /// To be sent.
    pub(super) outbox: Vec<(MemberId, PeerMessage)>,
    pub(super) appends: AppendStats,
    /// Why the last write failed, and when the next is due.
    pub(super) disk_error: Option<(String, Moment)>,
    pub(super) file_bytes: usize,
    quorum: ReplicatedLog,
    effects: Vec<Effect>,
    now: Moment,
    newest: Snapshot,
    hard_state: HardState,
    writing: Option<(HardState, LogEnd)>,
    saved: (HardState, LogEnd),
    followers: BTreeMap<MemberId, Follower>,
    /// Own entries that are not committed, with their times.
    uncommitted: Vec<(PhysicalOffset, Moment)>,
    /// When this one last heard a leader or was one; it may have just before it started.
    last_leader_contact: Moment,
    /// The latest such moment that another one has told of.
    peers_last_leader_contact: Moment,
    /// No lease of an earlier leader began after it.
    inherited_lease_start: Moment,
}

impl Log {
    pub(super) fn open(
        config: &config::Controller,
        file: Option<&[u8]>,
        now: Moment,
        seed: u64,
    ) -> Result<Log, OpenError> {
        let first = initial_hard_state(config);
        let (hard_state, newest, groups) = match file {
            Some(file) => {
                Snapshot::from_file(file).map_err(|reason| OpenError::Corrupt { path: config.file(), reason })?
            }
            None => (first.clone(), Snapshot::new(LogEnd::default(), &Groups::new()), Groups::new()),
        };
        if hard_state.membership.voters != first.membership.voters {
            let members: Vec<String> = hard_state.membership.voters.iter().map(ToString::to_string).collect();
            return Err(OpenError::MembershipMismatch { path: config.file(), members: members.join(", ") });
        }
        let me = MemberId(config.me);
        let raft = Raft::new(Options::default(), me, hard_state.clone(), PhysicalOffset(0), now, seed);
        let mut quorum = ReplicatedLog::new(epoch_log_for(newest.position));
        quorum.member = Some(Member::new(raft, me, &config.group, now));
        Ok(Log {
            groups,
            outbox: Vec::new(),
            appends: AppendStats::default(),
            disk_error: None,
            file_bytes: file.map_or(0, <[u8]>::len),
            quorum,
            effects: Vec::new(),
            now,
            saved: (hard_state.clone(), newest.position),
            newest,
            hard_state,
            writing: None,
            followers: BTreeMap::new(),
            uncommitted: Vec::new(),
            last_leader_contact: now,
            peers_last_leader_contact: now,
            inherited_lease_start: now,
        })
    }

    pub(super) fn member(&self) -> &Member {
        self.quorum.member.as_ref().unwrap_or_else(|| unreachable!("it was opened with a member"))
    }

    /// The term in which it leads.
    pub(super) fn leader_term(&self) -> Option<Term> {
        self.member().is_leader().then(|| self.member().term())
    }

    /// Index of the newest entry.
    pub(super) fn end(&self) -> PhysicalOffset {
        self.newest.position.end
    }

    pub(super) fn entry_bytes(&self) -> usize {
        self.newest.bytes.len()
    }

    /// No lease of an earlier leader began after it.
    pub(super) fn inherited_lease_start(&self) -> Moment {
        self.inherited_lease_start
    }

    /// From when a lease counts that is granted now; none unless this one is sure to be the only leader.
    pub(super) fn confirmed_at(&self) -> Option<Moment> {
        let (me, raft) = (self.member().me(), self.member().raft());
        let last_ack = |member| match member == me {
            true => Some(self.now),
            false => raft.progress().find(|(other, _)| *other == member)?.1.acked_heartbeat,
        };
        raft.membership().quorum_value(last_ack).flatten().filter(|_| self.member().has_leader_lease())
    }

    pub(super) fn next_deadline(&self) -> Moment {
        let retry = self.disk_error.as_ref().map(|(_, at)| *at).filter(|at| *at > self.now);
        self.member().raft().next_deadline().min(retry.unwrap_or(Moment(i64::MAX)))
    }

    /// Everything that follows happens then.
    pub(super) fn set_time(&mut self, now: Moment) {
        self.now = now;
        self.quorum.set_time(now);
        if self.member().is_leader() {
            self.last_leader_contact = now;
        }
    }

    /// What time has brought. A leader whose disk fails goes on while the others are a majority.
    pub(super) fn tick(&mut self) {
        self.quorum.tick(self.extent(), &mut self.effects);
        self.apply_effects();
    }

    /// The groups as they are now become an entry.
    pub(super) fn append(&mut self) {
        let at = LogEnd { epoch: self.member().term(), end: self.end() + 1 };
        self.set_newest(Snapshot::new(at, &self.groups));
        self.uncommitted.push((at.end, self.now));
        for follower in self.followers.keys().copied().collect::<Vec<_>>() {
            self.replicate(follower);
        }
    }

    pub(super) fn on_peer_message(&mut self, message: PeerMessage) -> Result<(), Error> {
        let PeerMessage { from, saved, leaderless_millis, payload } = message;
        self.peers_last_leader_contact = self.peers_last_leader_contact.max(self.now.plus(-leaderless_millis));
        match payload {
            Payload::Raft(message) => {
                if matches!(message, Message::Heartbeat { .. }) {
                    self.last_leader_contact = self.now;
                }
                self.handle_event(Event::Message { from, message });
            }
            Payload::Snapshot(bytes) => {
                let (snapshot, groups) = Snapshot::decode(&bytes).map_err(Error::Invalid)?;
                // The term need not be on disk yet: it gets there with the entry, or before it.
                let raft = self.member().raft();
                let is_from_leader = raft.leader() == Some(from) && raft.term() == snapshot.position.epoch;
                if is_from_leader && self.hard_state.term == raft.term() && snapshot.position > self.newest.position {
                    self.groups = groups;
                    self.set_newest(snapshot);
                }
            }
            Payload::Saved => {}
        }
        match self.leader_term() {
            Some(term) => self.on_follower_saved(from, term, saved),
            None => self.report_saved_entry(),
        }
        Ok(())
    }

    pub(super) fn handle_event(&mut self, event: Event) {
        self.quorum.handle_event(self.extent(), event, &mut self.effects);
        self.apply_effects();
    }

    /// What the file is to hold, if it holds something else; one write at a time.
    pub(super) fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        let is_saved = self.saved.0 == self.hard_state && self.saved.1 == self.newest.position;
        if is_saved || self.writing.is_some() || self.disk_error.as_ref().is_some_and(|(_, at)| self.now < *at) {
            return None;
        }
        self.writing = Some((self.hard_state.clone(), self.newest.position));
        let content = self.newest.to_file(&self.hard_state);
        self.file_bytes = content.len();
        Some(content)
    }

    pub(super) fn on_write_finished(&mut self, result: Result<(), String>) {
        let Some(written) = self.writing.take() else { return };
        if let (Err(reason), None) = (&result, &self.disk_error) {
            tracing::error!(reason, "the Controller cannot write to controllerStorePath, and keeps trying");
        }
        self.disk_error = result.err().map(|reason| (reason, self.now.plus(RETRY_MILLIS)));
        if self.disk_error.is_some() {
            return;
        }
        self.saved = written;
        self.handle_event(Event::Saved { hard_state: self.saved.0.clone() });
        self.report_saved_entry();
        if let Some(leader) = self.member().raft().leader().filter(|_| self.member().is_follower()) {
            self.send(leader, Payload::Saved);
        }
    }

    fn on_follower_saved(&mut self, member: MemberId, term: Term, saved: LogEnd) {
        let before = std::mem::replace(&mut self.followers.entry(member).or_default().saved, saved);
        if saved < before {
            // It may have lost its disk.
            self.handle_event(Event::LinkOpened { member, term });
        }
        if saved.epoch == term && saved <= self.newest.position {
            self.handle_event(Event::Matched { member, term, end: saved.end });
        }
        self.replicate(member);
    }

    /// One entry is on its way at a time; those that were made meanwhile are passed over.
    fn replicate(&mut self, member: MemberId) {
        let Some(follower) = self.followers.get_mut(&member) else { return };
        let is_awaiting_ack = follower
            .in_flight
            .is_some_and(|(in_flight, at)| follower.saved < in_flight && self.now.since(at) < RETRY_MILLIS);
        if follower.saved < self.newest.position && !is_awaiting_ack {
            follower.in_flight = Some((self.newest.position, self.now));
            self.send(member, Payload::Snapshot(self.newest.bytes.clone()));
        }
    }

    /// With any entry of its leader's term a follower has all that the leader had when it sent that.
    fn report_saved_entry(&mut self) {
        let LogEnd { epoch: term, end } = self.saved.1;
        if self.member().is_following_in(term) {
            self.handle_event(Event::Following { term, end });
            self.handle_event(Event::Matched { member: self.member().me(), term, end });
        }
    }

    fn apply_effects(&mut self) {
        while !self.effects.is_empty() {
            match self.effects.remove(0) {
                Effect::Save { hard_state } => self.hard_state = hard_state,
                Effect::Send { to, message } => self.send(to, Payload::Raft(message)),
                Effect::Elected { .. } => {
                    self.inherited_lease_start = self.last_leader_contact.max(self.peers_last_leader_contact);
                    self.last_leader_contact = self.now;
                    self.quorum.on_promoted(self.end());
                    self.quorum.epoch_log = epoch_log_for(self.newest.position);
                    self.quorum.tick(self.extent(), &mut self.effects);
                }
                Effect::Mark { term, .. } => {
                    self.append();
                    self.quorum.on_marker_appended(self.extent(), term, Ok(self.end()), &mut self.effects);
                }
                Effect::Commit { end } => {
                    let committed = self.uncommitted.partition_point(|(index, _)| *index <= end);
                    self.uncommitted.drain(..committed).for_each(|(_, at)| self.appends.committed(self.now.since(at)));
                }
                Effect::StepsDown { term, .. } => {
                    tracing::info!(%term, "this Controller leads no more");
                    self.appends.abandoned += std::mem::take(&mut self.uncommitted).len() as u64;
                    self.followers.clear();
                }
                Effect::Leads { term } => tracing::info!(%term, "this Controller leads"),
                Effect::Follows { term, leader: Some(leader) } => {
                    tracing::info!(%term, %leader, "this Controller follows")
                }
                Effect::Fail { reason } => tracing::error!(reason, "this Controller takes no part in its group"),
                Effect::Follows { .. } | Effect::Members { .. } => {}
            }
        }
    }

    fn set_newest(&mut self, snapshot: Snapshot) {
        self.quorum.epoch_log = epoch_log_for(snapshot.position);
        self.newest = snapshot;
    }

    fn send(&mut self, to: MemberId, payload: Payload) {
        let (from, leaderless_millis) = (self.member().me(), self.now.since(self.last_leader_contact));
        self.outbox.push((to, PeerMessage { from, saved: self.saved.1, leaderless_millis, payload }));
    }

    fn extent(&self) -> LogExtent {
        // An entry of another term may be of another history, whatever its index.
        let durable =
            if self.saved.1.epoch == self.newest.position.epoch { self.saved.1.end } else { PhysicalOffset(0) };
        LogExtent { end: self.end(), durable, has_disk_space: true }
    }
}

/// Of a Controller without a file; it may have been a member before, with another disk.
pub(super) fn initial_hard_state(config: &config::Controller) -> HardState {
    let membership = Membership::initial(config.peers.iter().map(|peer| MemberId(peer.member)));
    HardState { membership, suspected_log_loss: Some(SuspectedLogLoss::Unknown), ..HardState::default() }
}

/// An entry names its term, so its epoch needs no write of its own.
fn epoch_log_for(entry: LogEnd) -> EpochLog {
    let epoch = (entry.end.0 > 0).then(|| Epoch { number: entry.epoch.0, start: PhysicalOffset(entry.end.0 - 1) });
    EpochLog::new(Epochs::new(epoch), EpochSeed::default())
}
