//! A follower and its leader.

use super::core::State;
use super::{LogEnd, MemberId, Membership, Message, Raft, Term};
use crate::protocol::ids::{Moment, PhysicalOffset};

impl Raft {
    /// [`Message::Heartbeat`] comes.
    pub(super) fn on_heartbeat(
        &mut self,
        now: Moment,
        from: MemberId,
        (term, sent, committed): (Term, Moment, PhysicalOffset),
        membership: Membership,
    ) {
        if self.should_ignore_leader(now, term, &membership) {
            return;
        }
        if term < self.hard_state.term {
            // It leads no more, which it learns from the term.
            return self.respond_to_heartbeat(from, sent);
        }
        if term > self.hard_state.term {
            self.adopt_term(now, term);
        }
        // A second leader of one term is another group under the same name: it gets no answer, and the first keeps its members.
        let is_second_leader =
            matches!(self.state, State::Leader(_)) || self.leader.is_some_and(|leader| leader != from);
        if is_second_leader {
            return;
        }
        self.become_follower(now, Some(from));
        self.last_leader_contact = Some(now);
        self.vote_extension_millis = 0;
        self.reset_election_timer(now);
        self.adopt_membership(now, membership);
        self.leader_committed = self.leader_committed.max(committed);
        self.respond_to_heartbeat(from, sent);
    }

    fn respond_to_heartbeat(&mut self, to: MemberId, sent: Moment) {
        let (term, membership, has_disk_space) =
            (self.hard_state.term, self.hard_state.membership.id, self.has_disk_space);
        if self.saved.term == term && self.saved != self.hard_state {
            // Its leader would step down over a slow write that the lease does not rest on. Until that ends, this one is no successor.
            self.send(
                to,
                Message::HeartbeatAnswer { term, sent, membership: self.saved.membership.id, has_room: false },
            );
        }
        self.send_after_save(to, Message::HeartbeatAnswer { term, sent, membership, has_room: has_disk_space });
    }

    /// The own log is as its leader's up to here.
    pub(super) fn on_log_verified(&mut self, term: Term, end: PhysicalOffset) {
        if term == self.hard_state.term && self.leader.is_some() {
            self.verified_end = end;
        }
    }

    /// A member's process has ended. If it led, its lease has ended with it; who stands first is left to chance.
    pub(super) fn on_process_ended(&mut self, now: Moment, member: MemberId) {
        if self.leader != Some(member) || !matches!(self.state, State::Follower) {
            return;
        }
        self.leader = None;
        self.last_leader_contact = None;
        let wait = self.rng.between(0, self.options.heartbeat_millis);
        self.election_at = self.election_at.min(now.plus(wait));
    }

    /// [`Message::TakeOver`] comes: its leader has closed, waited until it holds everything, and leads no more in this term.
    pub(super) fn on_take_over(&mut self, now: Moment, from: MemberId, term: Term, log: LogEnd) {
        let is_saved = self.hard_state == self.saved;
        let is_from_leader =
            term == self.hard_state.term && self.leader == Some(from) && matches!(self.state, State::Follower);
        if is_from_leader && is_saved && self.is_voter() && self.hard_state.suspected_log_loss.is_none() {
            self.start_election(now, true, log);
        }
    }
}
