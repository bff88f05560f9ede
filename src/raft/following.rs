//! A follower and its leader.

use super::core::State;
use super::{LogEnd, MemberId, Membership, Message, Raft, Term};
use crate::protocol::ids::{Moment, PhysicalOffset};

impl Raft {
    /// [`Message::Heartbeat`] comes.
    pub(super) fn heartbeat(
        &mut self,
        now: Moment,
        from: MemberId,
        (term, sent, committed): (Term, Moment, PhysicalOffset),
        membership: Membership,
    ) {
        if self.is_deaf(now, term, &membership) {
            return;
        }
        if term < self.hard.term {
            // It leads no more, which it learns from the term.
            return self.answer_heartbeat(from, sent);
        }
        if term > self.hard.term {
            self.adopt_term(now, term);
        }
        // A second leader of one term is another group under the same name: it gets no answer, and the first keeps its members.
        let is_second = matches!(self.state, State::Leader(_)) || self.leader.is_some_and(|leader| leader != from);
        if is_second {
            return;
        }
        self.follow(now, Some(from));
        self.heard_at = Some(now);
        self.extension_millis = 0;
        self.put_off_election(now);
        self.learn_membership(now, membership);
        self.leader_committed = self.leader_committed.max(committed);
        self.answer_heartbeat(from, sent);
    }

    fn answer_heartbeat(&mut self, to: MemberId, sent: Moment) {
        let (term, membership, has_room) = (self.hard.term, self.hard.membership.id, self.has_room);
        if self.saved.term == term && self.saved != self.hard {
            // Its leader would step down over a slow write that the lease does not rest on. Until that ends, this one is no successor.
            self.say(
                to,
                Message::HeartbeatAnswer { term, sent, membership: self.saved.membership.id, has_room: false },
            );
        }
        self.promise(to, Message::HeartbeatAnswer { term, sent, membership, has_room });
    }

    /// The own log is as its leader's up to here.
    pub(super) fn verified(&mut self, term: Term, end: PhysicalOffset) {
        if term == self.hard.term && self.leader.is_some() {
            self.verified = end;
        }
    }

    /// A member's process has ended. If it led, its lease has ended with it; who stands first is left to chance.
    pub(super) fn gone(&mut self, now: Moment, member: MemberId) {
        if self.leader != Some(member) || !matches!(self.state, State::Follower) {
            return;
        }
        self.leader = None;
        self.heard_at = None;
        let wait = self.chance.between(0, self.options.heartbeat_millis);
        self.election_at = self.election_at.min(now.plus(wait));
    }

    /// [`Message::TakeOver`] comes: its leader has closed, waited until it holds everything, and leads no more in this term.
    pub(super) fn take_over(&mut self, now: Moment, from: MemberId, term: Term, log: LogEnd) {
        let is_settled = self.hard == self.saved;
        let is_its_leader =
            term == self.hard.term && self.leader == Some(from) && matches!(self.state, State::Follower);
        if is_its_leader && is_settled && self.is_voter() && self.hard.doubt.is_none() {
            self.stand(now, true, log);
        }
    }
}
