//! Follower behaviour: handling of the leader's heartbeats, of leadership transfer requests, and of the end of the
//! leader's process.
//!
//! `hard_state` is the member's current term, vote and membership, and may not be on disk yet. A leader's lease is the
//! period after a heartbeat in which its followers refuse to vote.

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::core::State;
use super::{LogEnd, MemberId, Membership, Message, Raft, Term};

impl Raft {
    /// Handles [`Message::Heartbeat`]. `sent` is the time at which the leader sent it, which the response echoes.
    /// `committed` is the offset up to which the leader has committed the log.
    pub(super) fn on_heartbeat(
        &mut self,
        now: Moment,
        from: MemberId,
        term: Term,
        sent: Moment,
        committed: PhysicalOffset,
        membership: Membership,
    ) {
        // A member that lost its saved state may have forgotten that it voted for a newer leader. Its responses could
        // then let the old leader keep a majority, so the member ignores heartbeats for a while after it starts.
        if self.should_ignore_leader(now, term, &membership) {
            return;
        }
        if term < self.hard_state.term {
            // The term in the response tells the sender that it is no longer the leader.
            return self.respond_to_heartbeat(from, sent);
        }
        if term > self.hard_state.term {
            self.adopt_term(now, term);
        }
        // Raft elects one leader per term, so a second leader must belong to another group that has the same name.
        // Ignore its heartbeats, so that this member keeps following its own group's leader.
        let is_second_leader =
            matches!(self.state, State::Leader(_)) || self.leader.is_some_and(|leader| leader != from);
        if is_second_leader {
            return;
        }
        self.become_follower(now, Some(from));
        self.last_leader_contact = Some(now);
        self.extra_vote_wait_millis = 0;
        self.reset_election_timer(now);
        self.adopt_membership(now, membership);
        self.leader_committed = self.leader_committed.max(committed);
        self.respond_to_heartbeat(from, sent);
    }

    fn respond_to_heartbeat(&mut self, to: MemberId, sent: Moment) {
        let (term, membership, has_disk_space) =
            (self.hard_state.term, self.hard_state.membership.id, self.has_disk_space);
        if self.saved_hard_state.term == term && !self.are_promises_saved() {
            // The term is on disk, but another change is still being saved. Respond at once with the saved membership,
            // or the leader could step down while it waits for this member's slow disk.
            //
            // This early response claims that the disk is full (`has_room: false`), so that the leader does not
            // transfer leadership to this member during the write. The second response, below, reports the real value
            // once the write has finished.
            self.send(
                to,
                Message::HeartbeatAnswer {
                    term,
                    sent,
                    membership: self.saved_hard_state.membership.id,
                    has_room: false,
                },
            );
        }
        self.send_after_save(to, Message::HeartbeatAnswer { term, sent, membership, has_room: has_disk_space });
    }

    /// Records that the local log matches the leader's up to `end`.
    pub(super) fn on_log_verified(&mut self, term: Term, end: PhysicalOffset) {
        if term == self.hard_state.term && self.leader.is_some() {
            self.verified_end = end;
        }
    }

    /// Handles the exit of another member's process. If that member was the leader, its lease no longer applies, and an
    /// election starts after a short random delay.
    pub(super) fn on_process_ended(&mut self, now: Moment, member: MemberId) {
        if self.leader != Some(member) || !matches!(self.state, State::Follower) {
            return;
        }
        self.leader = None;
        self.last_leader_contact = None;
        let wait = self.draw_election_delay(0, self.options.heartbeat_millis);
        self.election_at = self.election_at.min(now.plus(wait));
    }

    /// Handles [`Message::TakeOver`], with which the leader asks this member to start an election at once. The leader
    /// has stopped writing for the rest of its term and has waited for this member to catch up.
    pub(super) fn on_take_over(&mut self, now: Moment, from: MemberId, term: Term, log: LogEnd) {
        let is_saved = self.are_promises_saved();
        let is_from_leader =
            term == self.hard_state.term && self.leader == Some(from) && matches!(self.state, State::Follower);
        if is_from_leader && is_saved && self.is_voter() && self.hard_state.suspected_log_loss.is_none() {
            // In a leadership transfer, voters disregard the leader's lease.
            let is_transfer = true;
            self.start_election(now, is_transfer, log);
        }
    }
}
