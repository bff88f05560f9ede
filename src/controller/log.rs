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
use super::status::Appends;
use crate::config;
use crate::protocol::ha::Epoch;
use crate::protocol::ids::{Moment, PhysicalOffset};
use crate::protocol::raft::{LogEnd, MemberId, Membership, Message, Term};
use crate::quorum::epoch_log::EpochLog;
use crate::quorum::{Effect, Extent, Member, ReplicatedLog};
use crate::raft::{Doubt, Event, HardState, Options, Raft};
use crate::replication::epochs::{Birth, Epochs};

/// An entry that a follower has not confirmed is sent again after this long, and a write that failed is tried again.
const RETRY_MILLIS: i64 = 300;

/// What a leader knows of a follower's log.
#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    saved: LogEnd,
    /// The entry that is on its way, and since when.
    sent: Option<(LogEnd, Moment)>,
}

/// One Controller's copy.
#[derive(Debug)]
pub(super) struct Log {
    /// As of the newest entry, which may not be committed. A leader changes them and calls [`Log::append`].
    pub(super) groups: Groups,
    /// To be sent.
    pub(super) outbox: Vec<(MemberId, PeerMessage)>,
    pub(super) appends: Appends,
    /// Why the last write failed, and when the next is due.
    pub(super) disk_trouble: Option<(String, Moment)>,
    pub(super) file_bytes: usize,
    quorum: ReplicatedLog,
    effects: Vec<Effect>,
    now: Moment,
    newest: Snapshot,
    hard: HardState,
    writing: Option<(HardState, LogEnd)>,
    saved: (HardState, LogEnd),
    followers: BTreeMap<MemberId, Follower>,
    /// Own entries that are not committed, with their times.
    uncommitted: Vec<(PhysicalOffset, Moment)>,
    /// When this one last heard a leader or was one; it may have just before it started.
    heard_leader: Moment,
    /// The latest such moment that another one has told of.
    others_heard_leader: Moment,
    /// No lease of an earlier leader began after it.
    inherited: Moment,
}

impl Log {
    pub(super) fn open(
        config: &config::Controller,
        file: Option<&[u8]>,
        now: Moment,
        seed: u64,
    ) -> Result<Log, OpenError> {
        let first = first_hard_state(config);
        let (hard, newest, groups) = match file {
            Some(file) => {
                Snapshot::from_file(file).map_err(|reason| OpenError::Damaged { path: config.file(), reason })?
            }
            None => (first.clone(), Snapshot::new(LogEnd::default(), &Groups::new()), Groups::new()),
        };
        if hard.membership.voters != first.membership.voters {
            let members: Vec<String> = hard.membership.voters.iter().map(ToString::to_string).collect();
            return Err(OpenError::OtherMembers { path: config.file(), members: members.join(", ") });
        }
        let me = MemberId(config.me);
        let raft = Raft::new(Options::default(), me, hard.clone(), PhysicalOffset(0), now, seed);
        let mut quorum = ReplicatedLog::new(epochs_of(newest.at));
        quorum.member = Some(Member::new(raft, me, &config.group, now));
        Ok(Log {
            groups,
            outbox: Vec::new(),
            appends: Appends::default(),
            disk_trouble: None,
            file_bytes: file.map_or(0, <[u8]>::len),
            quorum,
            effects: Vec::new(),
            now,
            saved: (hard.clone(), newest.at),
            newest,
            hard,
            writing: None,
            followers: BTreeMap::new(),
            uncommitted: Vec::new(),
            heard_leader: now,
            others_heard_leader: now,
            inherited: now,
        })
    }

    pub(super) fn member(&self) -> &Member {
        self.quorum.member.as_ref().unwrap_or_else(|| unreachable!("it was opened with a member"))
    }

    /// The term in which it leads.
    pub(super) fn leads_in(&self) -> Option<Term> {
        self.member().leads().then(|| self.member().term())
    }

    /// Index of the newest entry.
    pub(super) fn end(&self) -> PhysicalOffset {
        self.newest.at.end
    }

    pub(super) fn entry_bytes(&self) -> usize {
        self.newest.bytes.len()
    }

    /// No lease of an earlier leader began after it.
    pub(super) fn inherited(&self) -> Moment {
        self.inherited
    }

    /// From when a lease counts that is granted now; none unless this one is sure to be the only leader.
    pub(super) fn confirmed_at(&self) -> Option<Moment> {
        let (me, raft) = (self.member().me(), self.member().raft());
        let answered = |member| match member == me {
            true => Some(self.now),
            false => raft.progress().find(|(other, _)| *other == member)?.1.answered,
        };
        raft.membership().reached(answered).flatten().filter(|_| self.member().is_sure_to_lead())
    }

    pub(super) fn next_deadline(&self) -> Moment {
        let retry = self.disk_trouble.as_ref().map(|(_, at)| *at).filter(|at| *at > self.now);
        self.member().raft().next_deadline().min(retry.unwrap_or(Moment(i64::MAX)))
    }

    /// Everything that follows happens then.
    pub(super) fn elapse(&mut self, now: Moment) {
        self.now = now;
        self.quorum.elapse(now);
        if self.member().leads() {
            self.heard_leader = now;
        }
    }

    /// What time has brought. A leader whose disk fails goes on while the others are a majority.
    pub(super) fn upkeep(&mut self) {
        self.quorum.upkeep(self.extent(), &mut self.effects);
        self.obey();
    }

    /// The groups as they are now become an entry.
    pub(super) fn append(&mut self) {
        let at = LogEnd { epoch: self.member().term(), end: self.end() + 1 };
        self.keep(Snapshot::new(at, &self.groups));
        self.uncommitted.push((at.end, self.now));
        for follower in self.followers.keys().copied().collect::<Vec<_>>() {
            self.replicate(follower);
        }
    }

    pub(super) fn hear(&mut self, message: PeerMessage) -> Result<(), Error> {
        let PeerMessage { from, saved, leaderless_millis, payload } = message;
        self.others_heard_leader = self.others_heard_leader.max(self.now.plus(-leaderless_millis));
        match payload {
            Payload::Raft(message) => {
                if matches!(message, Message::Heartbeat { .. }) {
                    self.heard_leader = self.now;
                }
                self.tell(Event::Message { from, message });
            }
            Payload::Snapshot(bytes) => {
                let (snapshot, groups) = Snapshot::decode(&bytes).map_err(Error::Invalid)?;
                // The term need not be on disk yet: it gets there with the entry, or before it.
                let raft = self.member().raft();
                let is_of_leader = raft.leader() == Some(from) && raft.term() == snapshot.at.epoch;
                if is_of_leader && self.hard.term == raft.term() && snapshot.at > self.newest.at {
                    self.groups = groups;
                    self.keep(snapshot);
                }
            }
            Payload::Saved => {}
        }
        match self.leads_in() {
            Some(term) => self.follower_has(from, term, saved),
            None => self.count_own_entry(),
        }
        Ok(())
    }

    pub(super) fn tell(&mut self, event: Event) {
        self.quorum.hear(self.extent(), event, &mut self.effects);
        self.obey();
    }

    /// What the file is to hold, if it holds something else; one write at a time.
    pub(super) fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        let is_saved = self.saved.0 == self.hard && self.saved.1 == self.newest.at;
        if is_saved || self.writing.is_some() || self.disk_trouble.as_ref().is_some_and(|(_, at)| self.now < *at) {
            return None;
        }
        self.writing = Some((self.hard.clone(), self.newest.at));
        let content = self.newest.to_file(&self.hard);
        self.file_bytes = content.len();
        Some(content)
    }

    pub(super) fn written(&mut self, result: Result<(), String>) {
        let Some(written) = self.writing.take() else { return };
        if let (Err(reason), None) = (&result, &self.disk_trouble) {
            tracing::error!(reason, "the Controller cannot write to controllerStorePath, and keeps trying");
        }
        self.disk_trouble = result.err().map(|reason| (reason, self.now.plus(RETRY_MILLIS)));
        if self.disk_trouble.is_some() {
            return;
        }
        self.saved = written;
        self.tell(Event::Saved { hard: self.saved.0.clone() });
        self.count_own_entry();
        if let Some(leader) = self.member().raft().leader().filter(|_| self.member().is_follower()) {
            self.say(leader, Payload::Saved);
        }
    }

    fn follower_has(&mut self, member: MemberId, term: Term, saved: LogEnd) {
        let before = std::mem::replace(&mut self.followers.entry(member).or_default().saved, saved);
        if saved < before {
            // It may have lost its disk.
            self.tell(Event::Linked { member, term });
        }
        if saved.epoch == term && saved <= self.newest.at {
            self.tell(Event::Matched { member, term, end: saved.end });
        }
        self.replicate(member);
    }

    /// One entry is on its way at a time; those that were made meanwhile are passed over.
    fn replicate(&mut self, member: MemberId) {
        let Some(follower) = self.followers.get_mut(&member) else { return };
        let waits = follower.sent.is_some_and(|(sent, at)| follower.saved < sent && self.now.since(at) < RETRY_MILLIS);
        if follower.saved < self.newest.at && !waits {
            follower.sent = Some((self.newest.at, self.now));
            self.say(member, Payload::Snapshot(self.newest.bytes.clone()));
        }
    }

    /// With any entry of its leader's term a follower has all that the leader had when it sent that.
    fn count_own_entry(&mut self) {
        let LogEnd { epoch: term, end } = self.saved.1;
        if self.member().follows_in(term) {
            self.tell(Event::Following { term, end });
            self.tell(Event::Matched { member: self.member().me(), term, end });
        }
    }

    fn obey(&mut self) {
        while !self.effects.is_empty() {
            match self.effects.remove(0) {
                Effect::Save { hard } => self.hard = hard,
                Effect::Send { to, message } => self.say(to, Payload::Raft(message)),
                Effect::Elected { .. } => {
                    self.inherited = self.heard_leader.max(self.others_heard_leader);
                    self.heard_leader = self.now;
                    self.quorum.led(self.end());
                    self.quorum.epoch_log = epochs_of(self.newest.at);
                    self.quorum.upkeep(self.extent(), &mut self.effects);
                }
                Effect::Mark { term, .. } => {
                    self.append();
                    self.quorum.marked(self.extent(), term, Ok(self.end()), &mut self.effects);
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

    fn keep(&mut self, snapshot: Snapshot) {
        self.quorum.epoch_log = epochs_of(snapshot.at);
        self.newest = snapshot;
    }

    fn say(&mut self, to: MemberId, payload: Payload) {
        let (from, leaderless_millis) = (self.member().me(), self.now.since(self.heard_leader));
        self.outbox.push((to, PeerMessage { from, saved: self.saved.1, leaderless_millis, payload }));
    }

    fn extent(&self) -> Extent {
        // An entry of another term may be of another history, whatever its index.
        let durable = if self.saved.1.epoch == self.newest.at.epoch { self.saved.1.end } else { PhysicalOffset(0) };
        Extent { end: self.end(), durable, has_room: true }
    }
}

/// Of a Controller without a file; it may have been a member before, with another disk.
pub(super) fn first_hard_state(config: &config::Controller) -> HardState {
    let membership = Membership::first(config.peers.iter().map(|peer| MemberId(peer.member)));
    HardState { membership, doubt: Some(Doubt::Anything), ..HardState::default() }
}

/// An entry names its term, so its epoch needs no write of its own.
fn epochs_of(entry: LogEnd) -> EpochLog {
    let epoch = (entry.end.0 > 0).then(|| Epoch { number: entry.epoch.0, start: PhysicalOffset(entry.end.0 - 1) });
    EpochLog::new(Epochs::new(epoch), Birth::default())
}
