//! Leader behaviour: heartbeats, follower progress and commits.
//!
//! `hard_state` is the member's current term, vote and membership, and may not be on disk yet. `saved_hard_state` is
//! the version on disk. A replication link is the connection that carries log bytes to a follower. A transfer hands
//! leadership over to another member.

use std::collections::{BTreeMap, BTreeSet};

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::commit::{advance_commit, majority_matched};
use super::core::State;
use super::transfer::Transfer;
use super::{LogEnd, MEMBERS_MAX, MemberId, MembershipId, Message, Raft, Term};

/// What a leader knows of another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The offset up to which the member has the leader's log (Raft's `matchIndex`). It is 0 until the member's
    /// replication link reports an offset in this term.
    pub matched: PhysicalOffset,
    /// Send time of the newest heartbeat that the member has acknowledged.
    pub acked_heartbeat_sent_at: Option<Moment>,
    /// Id of the membership that the member has on disk.
    pub membership: MembershipId,
    /// Whether the member's disk had space for messages at its last response.
    pub has_disk_space: bool,
}

/// Where a leader's term begins in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TermStart {
    /// The end offset of the marker, which is the first record of the term.
    pub(super) marker_end: PhysicalOffset,
}

/// State that exists only while the member is the leader.
#[derive(Debug)]
pub(super) struct LeaderState {
    /// When the leader was elected.
    pub(super) elected_at: Moment,
    /// When the current set of voters took effect. It serves as the last response time of a voter that has not
    /// responded yet. New voters thus have one election timeout to respond before the leader steps down for lack of a
    /// majority.
    pub(super) membership_effective_at: Moment,
    /// `None` until the term's marker has been appended.
    pub(super) term_start: Option<TermStart>,
    /// Durable offset of the leader's own log, as reported in this term.
    pub(super) durable: PhysicalOffset,
    pub(super) progress: BTreeMap<MemberId, Progress>,
    /// Removed members that have not yet confirmed their removal. They still get heartbeats.
    pub(super) leaving: BTreeSet<MemberId>,
    pub(super) next_heartbeat_at: Moment,
    pub(super) transfer: Option<Transfer>,
}

impl Raft {
    /// Becomes the leader of the current term.
    pub(super) fn become_leader(&mut self, now: Moment) {
        assert!(
            self.saved_hard_state.term == self.hard_state.term && self.saved_hard_state.voted_for == Some(self.me),
            "elected before its own vote was saved"
        );
        assert_eq!(
            self.saved_hard_state.membership, self.hard_state.membership,
            "elected while a membership change was unsaved"
        );
        self.leader = None;
        self.last_leader_contact = None;
        self.extra_vote_wait_millis = 0;
        self.hard_state.membership.id.term = self.hard_state.term;
        // The leader's log is now authoritative for the group, so any suspicion that it has lost data no longer
        // matters.
        self.hard_state.suspected_log_loss = None;
        self.recovery.has_caught_up = true;
        self.state = State::Leader(LeaderState {
            elected_at: now,
            membership_effective_at: now,
            term_start: None,
            durable: PhysicalOffset(0),
            progress: BTreeMap::new(),
            leaving: BTreeSet::new(),
            next_heartbeat_at: now,
            transfer: None,
        });
        self.send_heartbeats(now);
    }

    /// Steps down to follower without changing the term.
    pub(super) fn step_down(&mut self, now: Moment) {
        assert!(matches!(self.state, State::Leader(_)), "only a leader can step down");
        self.become_follower(now, None);
    }

    /// Explains to an operator why this member has just stopped leading `term` without a handover.
    pub fn step_down_reason(&self, term: Term) -> &'static str {
        if self.has_disk_failed {
            "its disk has failed"
        } else if !self.is_voter() {
            "it is no longer a voter"
        } else if self.hard_state.term > term {
            "another member has begun a newer term; check the network and the CPU load"
        } else {
            "no majority confirmed its heartbeats in time; check the other members, the network and the CPU load, or \
             raise raft.election_timeout_millis"
        }
    }

    pub(super) fn next_leader_deadline(&self, leader_state: &LeaderState) -> Moment {
        let transfer_deadline = leader_state.transfer.map_or(Moment(i64::MAX), |transfer| transfer.deadline);
        // In `step_down_deadline`, the leader counts towards the majority as if it had acknowledged its own heartbeat
        // at the time passed in. Passing a time far in the future makes the deadline depend only on the followers.
        leader_state
            .next_heartbeat_at
            .min(self.step_down_deadline(Moment(i64::MAX / 2), leader_state))
            .min(transfer_deadline)
    }

    /// Runs the leader's timers: stepping down, abandoning a transfer and sending heartbeats.
    pub(super) fn tick_leader(&mut self, now: Moment) {
        let State::Leader(leader_state) = &self.state else { return };
        let (heartbeat_at, step_down_at) = (leader_state.next_heartbeat_at, self.step_down_deadline(now, leader_state));
        if step_down_at <= now {
            return self.step_down(now);
        }
        self.tick_transfer(now);
        if heartbeat_at <= now && matches!(self.state, State::Leader(_)) {
            self.send_heartbeats(now);
        }
    }

    fn send_heartbeats(&mut self, now: Moment) {
        let next_heartbeat_at = self.next_period(now, self.options.heartbeat_millis);
        let State::Leader(leader_state) = &mut self.state else { return };
        leader_state.next_heartbeat_at = next_heartbeat_at;
        let membership = self.saved_hard_state.membership.clone();
        let mut others: BTreeSet<MemberId> = membership.members().chain(leader_state.leaving.iter().copied()).collect();
        others.remove(&self.me);
        let message =
            Message::Heartbeat { term: self.hard_state.term, sent: now, committed: self.committed, membership };
        for member in others {
            self.send(member, message.clone());
        }
        self.send_take_over();
    }

    /// Handles [`Message::HeartbeatAnswer`].
    pub(super) fn on_heartbeat_response(
        &mut self,
        now: Moment,
        from: MemberId,
        term: Term,
        sent_at: Moment,
        membership: MembershipId,
        has_disk_space: bool,
    ) {
        if term > self.hard_state.term {
            return self.adopt_term(now, term);
        }
        let State::Leader(leader_state) = &mut self.state else { return };
        // A heartbeat with a send time before the election or in the future did not come from this leader.
        if term < self.hard_state.term || sent_at < leader_state.elected_at || sent_at > now {
            return;
        }
        if leader_state.leaving.contains(&from) {
            if membership >= self.saved_hard_state.membership.id {
                leader_state.leaving.remove(&from);
            }
        } else if let Some(progress) = progress_entry(leader_state, from) {
            if progress.acked_heartbeat_sent_at <= Some(sent_at) {
                (progress.acked_heartbeat_sent_at, progress.has_disk_space) = (Some(sent_at), has_disk_space);
            }
            progress.membership = progress.membership.max(membership);
        }
    }

    /// Records that the marker, the first record of the term, is in the log.
    pub(super) fn on_marker_appended(&mut self, term: Term, start: PhysicalOffset, end: PhysicalOffset) {
        if let State::Leader(leader_state) = &mut self.state
            && term == self.hard_state.term
        {
            assert!(start < end, "the marker at {start} ends at {end}");
            leader_state.term_start = Some(TermStart { marker_end: end });
        }
    }

    /// Handles [`super::Event::Matched`]: up to `end`, `member` has the same log as the leader of `term`.
    pub(super) fn on_matched(&mut self, member: MemberId, term: Term, end: PhysicalOffset) {
        let State::Leader(leader_state) = &mut self.state else {
            // On a follower, the event reports how far its own log matches the leader's.
            if member == self.me {
                self.on_log_verified(term, end);
            }
            return;
        };
        if term == self.hard_state.term
            && member != self.me
            && let Some(progress) = progress_entry(leader_state, member)
        {
            // A follower's log does not shrink within a term, so a late report from a closed link must not lower the
            // offset.
            progress.matched = progress.matched.max(end);
        }
    }

    /// Returns the offset up to which a majority of the voters has the leader's log.
    pub(super) fn majority_matched_offset(&self, leader_state: &LeaderState) -> PhysicalOffset {
        let matched = |member: MemberId| leader_state.progress.get(&member).map(|progress| progress.matched);
        majority_matched(&self.saved_hard_state.membership, self.me, leader_state.durable, matched)
    }

    /// Returns whether the saved membership's id carries the current term and a majority of the voters has that
    /// membership on disk.
    pub(super) fn is_membership_saved_by_majority(&self, leader_state: &LeaderState) -> bool {
        let id = self.saved_hard_state.membership.id;
        let has_membership = |member: &MemberId| match *member == self.me {
            true => true,
            false => leader_state.progress.get(member).is_some_and(|progress| progress.membership == id),
        };
        let voters = self.saved_hard_state.membership.voters.iter().copied();
        id.term == self.hard_state.term && self.is_quorum(&voters.filter(has_membership).collect())
    }

    /// Advances the commit offset and any leadership transfer. Runs on a leader after every event.
    pub(super) fn advance_leader(&mut self, now: Moment, log: LogEnd) {
        let State::Leader(leader_state) = &self.state else { return };
        let marker_end = leader_state.term_start.map(|start| start.marker_end);
        let committed = advance_commit(self.committed, self.majority_matched_offset(leader_state), marker_end, log);
        self.commit(committed);
        self.advance_transfer(now, log);
    }
}

/// Returns a member's progress entry, creating it if needed. Returns `None` if that would exceed the maximum group
/// size.
fn progress_entry(leader_state: &mut LeaderState, member: MemberId) -> Option<&mut Progress> {
    let has_capacity = leader_state.progress.len() < MEMBERS_MAX;
    if !has_capacity && !leader_state.progress.contains_key(&member) {
        return None;
    }
    Some(leader_state.progress.entry(member).or_default())
}
