//! Standing and voting.
//!
//! A canvass is short, so that split votes cost little. But a vote takes two writes, the candidate's and then the voter's, and disks may be slow. So a
//! candidate's time runs from when its own vote is on disk, and is longer if that took long or if its last canvass went unanswered.

use std::collections::BTreeSet;

use super::core::State;
use super::{LogEnd, MemberId, Membership, Message, Raft, Term};
use crate::protocol::ids::{Moment, PhysicalOffset};

/// So many of the longest election times a canvass is extended at most. It must end well before a voter that has lost its disk speaks again (`doubt.rs`).
const EXTENSION_MAX: i64 = 2;

/// Votes that are being collected.
#[derive(Debug)]
pub(super) struct Canvass {
    /// Who has said yes.
    pub(super) granted: BTreeSet<MemberId>,
    /// Who has said yes and may lack bytes: that counts when all voters have said so.
    pub(super) with_all: BTreeSet<MemberId>,
    /// When those that have not said yes are asked again: a lost message need not cost an election time.
    pub(super) repeat_at: Moment,
    /// The old leader wants it so.
    takes_over: bool,
    began: Moment,
    /// Somebody has said no: more time would not have helped.
    is_refused: bool,
}

impl Canvass {
    fn says_yes(&mut self, member: MemberId, is_sure: bool) {
        let list = if is_sure { &mut self.granted } else { &mut self.with_all };
        list.insert(member);
    }

    fn has_yes_of(&self, member: MemberId) -> bool {
        self.granted.contains(&member) || self.with_all.contains(&member)
    }

    fn is_everybody(&self, membership: &Membership) -> bool {
        membership.voters.iter().all(|voter| self.has_yes_of(*voter))
    }
}

impl Raft {
    /// An election time without a leader, or a canvass that must be repeated or given up.
    pub(super) fn keep_canvassing(&mut self, now: Moment, log: LogEnd) {
        if !self.is_voter() {
            return;
        }
        if self.is_time_up(now) {
            if matches!(&self.state, State::Candidate(canvass) if !canvass.is_refused) {
                self.extend_canvasses((2 * self.extension_millis).max(self.options.heartbeat_millis));
            }
            return self.stand_before(now, log);
        }
        let repeat = now.plus(self.repeat_millis());
        let (State::PreCandidate(canvass) | State::Candidate(canvass)) = &mut self.state else { return };
        if canvass.repeat_at <= now {
            canvass.repeat_at = repeat;
            self.ask(log);
        }
    }

    /// A canvass is extended for voters that are slow, not for a candidate that has asked them and then stood still.
    fn is_time_up(&self, now: Moment) -> bool {
        let stood_still = |canvass: &Canvass| {
            canvass.has_yes_of(self.me) && now.since(canvass.repeat_at) > 3 * self.options.heartbeat_millis
        };
        self.election_at <= now || matches!(&self.state, State::Candidate(canvass) if stood_still(canvass))
    }

    fn repeat_millis(&self) -> i64 {
        (self.options.heartbeat_millis / 2).max(1)
    }

    /// Far below an election time: when votes are split, the next try is soon, and not at the same time.
    fn canvass_millis(&mut self) -> i64 {
        self.chance.between(self.options.heartbeat_millis, 3 * self.options.heartbeat_millis)
    }

    fn extend_canvasses(&mut self, millis: i64) {
        self.extension_millis = self.extension_millis.max(millis).min(EXTENSION_MAX * self.options.election_max_millis);
    }

    fn begin_canvass(&self, now: Moment, takes_over: bool) -> Canvass {
        let (granted, with_all) = Default::default();
        Canvass {
            granted,
            with_all,
            repeat_at: now.plus(self.repeat_millis()),
            takes_over,
            began: now,
            is_refused: false,
        }
    }

    /// Asks whether it would be elected. Its term stays, so that one that was cut off disturbs nobody when it is back.
    fn stand_before(&mut self, now: Moment, log: LogEnd) {
        self.leader = None;
        self.election_at = now.plus(self.canvass_millis());
        let mut canvass = self.begin_canvass(now, false);
        canvass.says_yes(self.me, self.is_sure(now));
        self.state = State::PreCandidate(canvass);
        if !self.stand_if_it_would_win(now, log) {
            self.ask(log);
        }
    }

    fn stand_if_it_would_win(&mut self, now: Moment, log: LogEnd) -> bool {
        // With a newer membership on its way to the disk it would stand among the wrong voters; the next try has the right ones.
        let is_settled = self.hard.membership == self.saved.membership;
        let wins = matches!(&self.state, State::PreCandidate(canvass) if self.would_win(now, canvass, log));
        if wins && is_settled {
            self.stand(now, false, log);
        }
        wins && is_settled
    }

    /// Two empty voters are a majority beside the converted log of a master, and would cut it away; nobody else knows that there is one.
    fn would_win(&self, now: Moment, canvass: &Canvass, log: LogEnd) -> bool {
        let founds = log.end == PhysicalOffset(0) && now < self.founding_until;
        self.is_elected_by(canvass) && (!founds || canvass.is_everybody(&self.saved.membership))
    }

    /// Whether a majority would vote for it of which some may lack what they have acknowledged: it leads when all voters are back.
    #[must_use]
    pub fn needs_everybody(&self) -> bool {
        let (State::PreCandidate(canvass) | State::Candidate(canvass)) = &self.state else { return false };
        let said_yes = canvass.granted.union(&canvass.with_all).copied().collect();
        self.is_quorum(&said_yes) && !self.is_elected_by(canvass)
    }

    /// Raft's majority, of voters that lack nothing; or else everybody, and then there is no better log anywhere.
    fn is_elected_by(&self, canvass: &Canvass) -> bool {
        let said_yes = || canvass.granted.union(&canvass.with_all).copied().collect();
        self.is_quorum(&canvass.granted)
            || canvass.is_everybody(&self.saved.membership)
            || self.founds() && self.is_quorum(&said_yes())
    }

    /// Stands in a new term. Nobody is asked, and its own vote does not count, before both are on disk.
    pub(super) fn stand(&mut self, now: Moment, takes_over: bool, log: LogEnd) {
        assert!(self.is_voter() && !self.broken, "{} must not stand", self.me);
        let term = self.hard.term.next();
        self.adopt_term(now, term);
        self.hard.voted_for = Some(self.me);
        self.election_at = Moment(i64::MAX);
        self.state = State::Candidate(self.begin_canvass(now, takes_over));
        self.ask(log);
    }

    /// Asks those that have not said yes.
    fn ask(&mut self, log: LogEnd) {
        let membership = self.saved.membership.clone();
        let (canvass, message) = match &self.state {
            State::PreCandidate(canvass) => {
                let term = self.hard.term.next();
                (canvass, Message::PreVote { term, log, membership })
            }
            State::Candidate(canvass) => {
                (canvass, Message::Vote { term: self.hard.term, log, membership, takes_over: canvass.takes_over })
            }
            State::Follower | State::Leader(_) => return,
        };
        let voters = self.saved.membership.voters.iter().copied();
        let silent: Vec<MemberId> = voters.filter(|voter| *voter != self.me && !canvass.has_yes_of(*voter)).collect();
        for voter in silent {
            self.promise(voter, message.clone());
        }
    }

    /// Whether a member with that log and those members may lead: Raft 5.4.1, and the rule of the logless membership.
    fn may_lead(&self, from: MemberId, (other, own): (LogEnd, LogEnd), membership: &Membership) -> bool {
        let mine = &self.hard.membership;
        // The same age and another content: the members were given different `dLegerPeers`, and no majority means anything.
        let is_known = membership.id > mine.id || membership == mine;
        let both_vote = membership.voters.contains(&self.me) && membership.voters.contains(&from);
        other >= own && is_known && both_vote
    }

    /// [`Message::PreVote`] comes.
    pub(super) fn asked_before(
        &mut self,
        now: Moment,
        from: MemberId,
        term: Term,
        logs: (LogEnd, LogEnd),
        membership: Membership,
    ) {
        let leads = matches!(self.state, State::Leader(_));
        let granted = term > self.hard.term && !leads && !self.is_bound(now) && self.may_lead(from, logs, &membership);
        let asked = if granted && !self.is_sure(now) { Term(0) } else { term };
        self.learn_membership(now, membership);
        let membership = self.hard.membership.clone();
        self.say(from, Message::PreVoteAnswer { term: self.hard.term, asked, granted, membership });
    }

    /// [`Message::PreVoteAnswer`] comes.
    pub(super) fn answered_before(
        &mut self,
        now: Moment,
        from: MemberId,
        (term, asked, granted): (Term, Term, bool),
        membership: Membership,
        log: LogEnd,
    ) {
        if term > self.hard.term {
            self.adopt_term(now, term);
            self.election_at = self.election_at.min(now.plus(self.repeat_millis()));
        }
        self.learn_membership(now, membership);
        let (is_sure, with_all) = (asked == self.hard.term.next(), asked == Term(0));
        match &mut self.state {
            State::PreCandidate(canvass) if granted && (is_sure || with_all) => {
                canvass.says_yes(from, is_sure);
                self.stand_if_it_would_win(now, log);
            }
            State::Candidate(_) if granted && asked == self.hard.term && asked == term => self.count(now, from, false),
            _ => {}
        }
    }

    /// [`Message::Vote`] comes.
    pub(super) fn asked(
        &mut self,
        now: Moment,
        from: MemberId,
        (term, takes_over): (Term, bool),
        logs: (LogEnd, LogEnd),
        membership: Membership,
    ) {
        if term < self.hard.term {
            return self.say(from, Message::VoteAnswer { term: self.hard.term, granted: false });
        }
        let is_repeated = term == self.hard.term && self.hard.voted_for == Some(from);
        let is_held = self.is_bound(now) || matches!(self.state, State::Leader(_));
        if is_held && !takes_over && !is_repeated {
            // Some leader lives. Taking over the term would already disturb it (thesis 4.2.3).
            return;
        }
        if term > self.hard.term {
            self.adopt_term(now, term);
        }
        let is_free = self.leader.is_none() && self.hard.voted_for.is_none_or(|voted| voted == from);
        let granted = is_free && self.may_lead(from, logs, &membership);
        let is_sure = self.is_sure(now);
        self.learn_membership(now, membership);
        if granted {
            self.hard.voted_for = Some(from);
            // A canvass of its own would depose the one that it has just voted for.
            self.state = State::Follower;
            self.put_off_election(now);
        }
        self.promise(
            from,
            match granted && !is_sure {
                false => Message::VoteAnswer { term, granted },
                true => Message::PreVoteAnswer { term, asked: term, granted, membership: self.hard.membership.clone() },
            },
        );
    }

    /// [`Message::VoteAnswer`] comes.
    pub(super) fn answered(&mut self, now: Moment, from: MemberId, term: Term, granted: bool) {
        if term > self.hard.term {
            return self.adopt_term(now, term);
        }
        match &mut self.state {
            State::Candidate(_) if term == self.hard.term && granted => self.count(now, from, true),
            State::Candidate(canvass) if term == self.hard.term => canvass.is_refused = true,
            _ => {}
        }
    }

    /// Something is on disk; perhaps the own vote.
    pub(super) fn own_vote(&mut self, now: Moment) {
        let repeat_at = now.plus(self.repeat_millis());
        let State::Candidate(canvass) = &mut self.state else { return };
        let is_saved = self.saved.term == self.hard.term && self.saved.voted_for == Some(self.me);
        if is_saved && !canvass.has_yes_of(self.me) {
            canvass.repeat_at = repeat_at;
            let took = now.since(canvass.began);
            // A voter may have to write the term first, and then its vote.
            self.extend_canvasses(2 * took);
            self.election_at = now.plus(self.canvass_millis() + self.extension_millis);
            self.count(now, self.me, self.is_sure(now));
        }
    }

    /// Votes that come after the canvass has ended elect nobody: a process that was stopped for long would lead where another does since.
    fn count(&mut self, now: Moment, from: MemberId, is_sure: bool) {
        if self.is_time_up(now) {
            return;
        }
        let State::Candidate(canvass) = &mut self.state else { return };
        canvass.says_yes(from, is_sure);
        let has_won = matches!(&self.state, State::Candidate(canvass) if self.is_elected_by(canvass));
        if has_won {
            self.lead(now);
        }
    }
}
