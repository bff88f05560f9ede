//! Standing and voting.
//!
//! A canvass is short, so that split votes cost little. But a vote takes two writes, the candidate's and then the voter's, and disks may be slow. So a
//! candidate's time runs from when its own vote is on disk, and is longer if that took long or if its last canvass went unanswered.

use std::collections::BTreeSet;

use super::core::State;
use super::{LogEnd, MemberId, Membership, Message, Raft, Term};
use crate::protocol::ids::{Moment, PhysicalOffset};

/// So many of the longest election times a canvass is extended at most. It must end well before a voter that has lost its disk speaks again (`doubt.rs`).
const VOTE_EXTENSION_TIMEOUTS_MAX: i64 = 2;

/// Votes that are being collected.
#[derive(Debug)]
pub(super) struct VoteTally {
    /// Who has said yes.
    pub(super) granted: BTreeSet<MemberId>,
    /// Who has said yes and may lack bytes: that counts when all voters have said so.
    pub(super) conditional: BTreeSet<MemberId>,
    /// When those that have not said yes are asked again: a lost message need not cost an election time.
    pub(super) resend_at: Moment,
    /// The old leader wants it so.
    is_transfer: bool,
    started_at: Moment,
    /// Somebody has said no: more time would not have helped.
    has_rejection: bool,
}

impl VoteTally {
    fn record_vote(&mut self, member: MemberId, is_trusted: bool) {
        let list = if is_trusted { &mut self.granted } else { &mut self.conditional };
        list.insert(member);
    }

    fn has_vote_from(&self, member: MemberId) -> bool {
        self.granted.contains(&member) || self.conditional.contains(&member)
    }

    fn is_unanimous(&self, membership: &Membership) -> bool {
        membership.voters.iter().all(|voter| self.has_vote_from(*voter))
    }
}

impl Raft {
    /// An election time without a leader, or a canvass that must be repeated or given up.
    pub(super) fn tick_election(&mut self, now: Moment, log: LogEnd) {
        if !self.is_voter() {
            return;
        }
        if self.is_election_timed_out(now) {
            if matches!(&self.state, State::Candidate(canvass) if !canvass.has_rejection) {
                self.extend_vote_timeout((2 * self.vote_extension_millis).max(self.options.heartbeat_millis));
            }
            return self.start_pre_vote(now, log);
        }
        let next_resend = now.plus(self.resend_millis());
        let (State::PreCandidate(tally) | State::Candidate(tally)) = &mut self.state else { return };
        if tally.resend_at <= now {
            tally.resend_at = next_resend;
            self.request_votes(log);
        }
    }

    /// A canvass is extended for voters that are slow, not for a candidate that has asked them and then stood still.
    fn is_election_timed_out(&self, now: Moment) -> bool {
        let has_stalled = |tally: &VoteTally| {
            tally.has_vote_from(self.me) && now.since(tally.resend_at) > 3 * self.options.heartbeat_millis
        };
        self.election_at <= now || matches!(&self.state, State::Candidate(canvass) if has_stalled(canvass))
    }

    fn resend_millis(&self) -> i64 {
        (self.options.heartbeat_millis / 2).max(1)
    }

    /// Far below an election time: when votes are split, the next try is soon, and not at the same time.
    fn vote_timeout_millis(&mut self) -> i64 {
        self.rng.between(self.options.heartbeat_millis, 3 * self.options.heartbeat_millis)
    }

    fn extend_vote_timeout(&mut self, millis: i64) {
        self.vote_extension_millis =
            self.vote_extension_millis.max(millis).min(VOTE_EXTENSION_TIMEOUTS_MAX * self.options.election_max_millis);
    }

    fn new_tally(&self, now: Moment, is_transfer: bool) -> VoteTally {
        let (granted, conditional) = Default::default();
        VoteTally {
            granted,
            conditional,
            resend_at: now.plus(self.resend_millis()),
            is_transfer,
            started_at: now,
            has_rejection: false,
        }
    }

    /// Asks whether it would be elected. Its term stays, so that one that was cut off disturbs nobody when it is back.
    fn start_pre_vote(&mut self, now: Moment, log: LogEnd) {
        self.leader = None;
        self.election_at = now.plus(self.vote_timeout_millis());
        let mut tally = self.new_tally(now, false);
        tally.record_vote(self.me, self.is_vote_trusted(now));
        self.state = State::PreCandidate(tally);
        if !self.start_election_if_pre_vote_won(now, log) {
            self.request_votes(log);
        }
    }

    fn start_election_if_pre_vote_won(&mut self, now: Moment, log: LogEnd) -> bool {
        // With a newer membership on its way to the disk it would stand among the wrong voters; the next try has the right ones.
        let is_membership_saved = self.hard_state.membership == self.saved.membership;
        let wins = matches!(&self.state, State::PreCandidate(canvass) if self.would_win(now, canvass, log));
        if wins && is_membership_saved {
            self.start_election(now, false, log);
        }
        wins && is_membership_saved
    }

    /// Two empty voters are a majority beside the converted log of a master, and would cut it away; nobody else knows that there is one.
    fn would_win(&self, now: Moment, tally: &VoteTally, log: LogEnd) -> bool {
        let is_bootstrapping = log.end == PhysicalOffset(0) && now < self.bootstrap_until;
        self.is_elected_by(tally) && (!is_bootstrapping || tally.is_unanimous(&self.saved.membership))
    }

    /// Whether a majority would vote for it of which some may lack what they have acknowledged: it leads when all voters are back.
    #[must_use]
    pub fn needs_all_voters(&self) -> bool {
        let (State::PreCandidate(tally) | State::Candidate(tally)) = &self.state else { return false };
        let all_votes = tally.granted.union(&tally.conditional).copied().collect();
        self.is_quorum(&all_votes) && !self.is_elected_by(tally)
    }

    /// Raft's majority, of voters that lack nothing; or else everybody, and then there is no better log anywhere.
    fn is_elected_by(&self, tally: &VoteTally) -> bool {
        let all_votes = || tally.granted.union(&tally.conditional).copied().collect();
        self.is_quorum(&tally.granted)
            || tally.is_unanimous(&self.saved.membership)
            || self.is_bootstrapping() && self.is_quorum(&all_votes())
    }

    /// Stands in a new term. Nobody is asked, and its own vote does not count, before both are on disk.
    pub(super) fn start_election(&mut self, now: Moment, is_transfer: bool, log: LogEnd) {
        assert!(self.is_voter() && !self.broken, "{} must not stand", self.me);
        let term = self.hard_state.term.next();
        self.adopt_term(now, term);
        self.hard_state.voted_for = Some(self.me);
        self.election_at = Moment(i64::MAX);
        self.state = State::Candidate(self.new_tally(now, is_transfer));
        self.request_votes(log);
    }

    /// Asks those that have not said yes.
    fn request_votes(&mut self, log: LogEnd) {
        let membership = self.saved.membership.clone();
        let (tally, message) = match &self.state {
            State::PreCandidate(tally) => {
                let term = self.hard_state.term.next();
                (tally, Message::PreVote { term, log, membership })
            }
            State::Candidate(tally) => {
                (tally, Message::Vote { term: self.hard_state.term, log, membership, takes_over: tally.is_transfer })
            }
            State::Follower | State::Leader(_) => return,
        };
        let voters = self.saved.membership.voters.iter().copied();
        let pending: Vec<MemberId> = voters.filter(|voter| *voter != self.me && !tally.has_vote_from(*voter)).collect();
        for voter in pending {
            self.send_after_save(voter, message.clone());
        }
    }

    /// Whether a member with that log and those members may lead: Raft 5.4.1, and the rule of the logless membership.
    fn is_eligible_candidate(&self, from: MemberId, (other, own): (LogEnd, LogEnd), membership: &Membership) -> bool {
        let own_membership = &self.hard_state.membership;
        // The same age and another content: the members were given different `dLegerPeers`, and no majority means anything.
        let is_known = membership.id > own_membership.id || membership == own_membership;
        let both_vote = membership.voters.contains(&self.me) && membership.voters.contains(&from);
        other >= own && is_known && both_vote
    }

    /// [`Message::PreVote`] comes.
    pub(super) fn on_pre_vote(
        &mut self,
        now: Moment,
        from: MemberId,
        term: Term,
        logs: (LogEnd, LogEnd),
        membership: Membership,
    ) {
        let is_leader = matches!(self.state, State::Leader(_));
        let granted = term > self.hard_state.term
            && !is_leader
            && !self.is_in_leader_lease(now)
            && self.is_eligible_candidate(from, logs, &membership);
        let requested_term = if granted && !self.is_vote_trusted(now) { Term(0) } else { term };
        self.adopt_membership(now, membership);
        let membership = self.hard_state.membership.clone();
        self.send(
            from,
            Message::PreVoteAnswer { term: self.hard_state.term, asked: requested_term, granted, membership },
        );
    }

    /// [`Message::PreVoteAnswer`] comes.
    pub(super) fn on_pre_vote_response(
        &mut self,
        now: Moment,
        from: MemberId,
        (term, requested_term, granted): (Term, Term, bool),
        membership: Membership,
        log: LogEnd,
    ) {
        if term > self.hard_state.term {
            self.adopt_term(now, term);
            self.election_at = self.election_at.min(now.plus(self.resend_millis()));
        }
        self.adopt_membership(now, membership);
        let (is_trusted, is_conditional) = (requested_term == self.hard_state.term.next(), requested_term == Term(0));
        match &mut self.state {
            State::PreCandidate(tally) if granted && (is_trusted || is_conditional) => {
                tally.record_vote(from, is_trusted);
                self.start_election_if_pre_vote_won(now, log);
            }
            State::Candidate(_) if granted && requested_term == self.hard_state.term && requested_term == term => {
                self.count_vote(now, from, false)
            }
            _ => {}
        }
    }

    /// [`Message::Vote`] comes.
    pub(super) fn on_vote_request(
        &mut self,
        now: Moment,
        from: MemberId,
        (term, is_transfer): (Term, bool),
        logs: (LogEnd, LogEnd),
        membership: Membership,
    ) {
        if term < self.hard_state.term {
            return self.send(from, Message::VoteAnswer { term: self.hard_state.term, granted: false });
        }
        let is_repeated = term == self.hard_state.term && self.hard_state.voted_for == Some(from);
        let has_live_leader = self.is_in_leader_lease(now) || matches!(self.state, State::Leader(_));
        if has_live_leader && !is_transfer && !is_repeated {
            // Some leader lives. Taking over the term would already disturb it (thesis 4.2.3).
            return;
        }
        if term > self.hard_state.term {
            self.adopt_term(now, term);
        }
        let can_vote = self.leader.is_none() && self.hard_state.voted_for.is_none_or(|voted| voted == from);
        let granted = can_vote && self.is_eligible_candidate(from, logs, &membership);
        let is_trusted = self.is_vote_trusted(now);
        self.adopt_membership(now, membership);
        if granted {
            self.hard_state.voted_for = Some(from);
            // A canvass of its own would depose the one that it has just voted for.
            self.state = State::Follower;
            self.reset_election_timer(now);
        }
        self.send_after_save(
            from,
            match granted && !is_trusted {
                false => Message::VoteAnswer { term, granted },
                true => Message::PreVoteAnswer {
                    term,
                    asked: term,
                    granted,
                    membership: self.hard_state.membership.clone(),
                },
            },
        );
    }

    /// [`Message::VoteAnswer`] comes.
    pub(super) fn on_vote_response(&mut self, now: Moment, from: MemberId, term: Term, granted: bool) {
        if term > self.hard_state.term {
            return self.adopt_term(now, term);
        }
        match &mut self.state {
            State::Candidate(_) if term == self.hard_state.term && granted => self.count_vote(now, from, true),
            State::Candidate(tally) if term == self.hard_state.term => tally.has_rejection = true,
            _ => {}
        }
    }

    /// Something is on disk; perhaps the own vote.
    pub(super) fn count_own_vote(&mut self, now: Moment) {
        let resend_at = now.plus(self.resend_millis());
        let State::Candidate(tally) = &mut self.state else { return };
        let is_saved = self.saved.term == self.hard_state.term && self.saved.voted_for == Some(self.me);
        if is_saved && !tally.has_vote_from(self.me) {
            tally.resend_at = resend_at;
            let took = now.since(tally.started_at);
            // A voter may have to write the term first, and then its vote.
            self.extend_vote_timeout(2 * took);
            self.election_at = now.plus(self.vote_timeout_millis() + self.vote_extension_millis);
            self.count_vote(now, self.me, self.is_vote_trusted(now));
        }
    }

    /// Votes that come after the canvass has ended elect nobody: a process that was stopped for long would lead where another does since.
    fn count_vote(&mut self, now: Moment, from: MemberId, is_trusted: bool) {
        if self.is_election_timed_out(now) {
            return;
        }
        let State::Candidate(tally) = &mut self.state else { return };
        tally.record_vote(from, is_trusted);
        let has_won = matches!(&self.state, State::Candidate(canvass) if self.is_elected_by(canvass));
        if has_won {
            self.become_leader(now);
        }
    }
}
