//! Leader election: pre-votes, candidacy and voting.
//!
//! The election timeout is how long a follower waits for a leader, and the vote timeout is how long a candidate waits
//! for votes. The vote timeout is short, so that split votes cost little. However, a vote needs two disk writes, first
//! the candidate's and then the voter's, and disks may be slow. A candidate's timeout therefore starts when its own
//! vote is on disk, and is extended if that write was slow or if its previous vote requests got no response.
//!
//! A vote is trusted unless the voter may have lost log data. In that case it is conditional: it counts only if all
//! voters agree, or if the candidate has never known a leader (see `is_elected_by`). The messages have no flag for
//! this, so a conditional grant is sent as a `PreVoteAnswer` with a special value in `asked`, the field that otherwise
//! repeats the requested term. For a conditional pre-vote, `asked` is 0. For a conditional vote, it equals the
//! message's `term` field.
//!
//! `hard_state` is the member's current term, vote and membership, and may not be on disk yet. `saved_hard_state` is
//! the version on disk.

use std::collections::BTreeSet;

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::core::State;
use super::{LogEnd, MemberId, Membership, Message, Raft, Term};

/// Maximum extension of the vote timeout, as a multiple of `election_max_millis`. A voter that lost its disk has
/// forgotten its vote, so it ignores leaders for a while after its restart (`log_loss.rs`). Any election in which it
/// voted must end well within that time.
const VOTE_EXTENSION_FACTOR_MAX: i64 = 2;

/// The votes collected in one election or pre-vote round.
#[derive(Debug)]
pub(super) struct VoteTally {
    /// Members that granted a trusted vote.
    pub(super) trusted: BTreeSet<MemberId>,
    /// Members that granted their vote but may have lost log data. `is_elected_by` says when their votes count.
    pub(super) conditional: BTreeSet<MemberId>,
    /// When requests are resent to the members that have not granted a vote, so that a lost message does not cost an
    /// election timeout.
    pub(super) resend_at: Moment,
    /// Whether the previous leader requested this election to transfer leadership. `Message::Vote` carries this flag as
    /// `takes_over`.
    is_transfer: bool,
    started_at: Moment,
    /// Whether a voter has refused its vote. If so, a failed election is not blamed on slow disks, and the next vote
    /// timeout is not extended.
    has_rejection: bool,
}

impl VoteTally {
    fn record_vote(&mut self, member: MemberId, is_trusted: bool) {
        let votes = if is_trusted { &mut self.trusted } else { &mut self.conditional };
        votes.insert(member);
    }

    fn has_vote_from(&self, member: MemberId) -> bool {
        self.trusted.contains(&member) || self.conditional.contains(&member)
    }

    fn is_unanimous(&self, membership: &Membership) -> bool {
        membership.voters.iter().all(|voter| self.has_vote_from(*voter))
    }
}

/// What a member states when it asks for a vote or a pre-vote.
pub(super) struct Candidacy {
    pub(super) from: MemberId,
    pub(super) term: Term,
    pub(super) log: LogEnd,
    pub(super) membership: Membership,
}

/// The content of a [`Message::PreVoteAnswer`], and its sender.
pub(super) struct PreVoteResponse {
    pub(super) from: MemberId,
    pub(super) term: Term,
    pub(super) requested_term: Term,
    pub(super) granted: bool,
    pub(super) membership: Membership,
}

impl Raft {
    /// Returns whether this member knows of no election in its group. Only a leader creates a membership of a later term.
    #[must_use]
    pub fn is_founding(&self) -> bool {
        self.hard_state.membership.id.term == Term(0)
    }

    /// Sets whether this member may stand in the first election. Votes alone cannot show that a log exists outside the
    /// group, so the caller has to look for one.
    pub fn set_may_found(&mut self, may_found: bool) {
        self.may_found = may_found;
    }

    fn must_not_stand(&self) -> bool {
        self.is_founding() && !self.may_found
    }

    /// Starts a pre-vote when the election timer expires, and resends vote requests when due.
    pub(super) fn tick_election(&mut self, now: Moment, log: LogEnd) {
        if !self.is_voter() {
            return;
        }
        if self.is_election_timed_out(now) {
            if self.must_not_stand() {
                self.state = State::Follower;
                self.election_at = now.plus(self.rng.between(1, self.resend_interval_millis() + 1));
                return;
            }
            if matches!(&self.state, State::Candidate(tally) if !tally.has_rejection) {
                self.extend_vote_timeout((2 * self.extra_vote_wait_millis).max(self.options.heartbeat_millis));
            }
            return self.start_pre_vote(now, log);
        }
        let next_resend = now.plus(self.resend_interval_millis());
        let (State::PreCandidate(tally) | State::Candidate(tally)) = &mut self.state else { return };
        if tally.resend_at <= now {
            tally.resend_at = next_resend;
            self.request_votes(log);
        }
    }

    /// Returns whether the election has timed out. A candidate also times out if the resend of its vote requests is
    /// long overdue, which means that its own process has stalled. This applies even if the vote timeout was extended,
    /// because the extension is only meant for slow voters.
    fn is_election_timed_out(&self, now: Moment) -> bool {
        let has_stalled = |tally: &VoteTally| {
            tally.has_vote_from(self.me) && now.since(tally.resend_at) > 3 * self.options.heartbeat_millis
        };
        self.election_at <= now || matches!(&self.state, State::Candidate(tally) if has_stalled(tally))
    }

    fn resend_interval_millis(&self) -> i64 {
        (self.options.heartbeat_millis / 2).max(1)
    }

    /// Returns a random timeout far below the election timeout, so that after a split vote the candidates retry soon
    /// and at different times.
    fn draw_vote_timeout_millis(&mut self) -> i64 {
        self.rng.between(self.options.heartbeat_millis, 3 * self.options.heartbeat_millis)
    }

    /// Raises the extra time that a candidate waits for votes to `millis`, within `VOTE_EXTENSION_FACTOR_MAX`.
    fn extend_vote_timeout(&mut self, millis: i64) {
        self.extra_vote_wait_millis =
            self.extra_vote_wait_millis.max(millis).min(VOTE_EXTENSION_FACTOR_MAX * self.options.election_max_millis);
    }

    fn new_tally(&self, now: Moment, is_transfer: bool) -> VoteTally {
        let (trusted, conditional) = Default::default();
        VoteTally {
            trusted,
            conditional,
            resend_at: now.plus(self.resend_interval_millis()),
            is_transfer,
            started_at: now,
            has_rejection: false,
        }
    }

    /// Asks the voters whether they would elect this member. The term is not raised, so a partitioned member does not
    /// disrupt the group when it returns.
    fn start_pre_vote(&mut self, now: Moment, log: LogEnd) {
        self.leader = None;
        self.election_at = now.plus(self.draw_vote_timeout_millis());
        let is_transfer = false;
        let mut tally = self.new_tally(now, is_transfer);
        tally.record_vote(self.me, self.is_vote_trusted(now));
        self.state = State::PreCandidate(tally);
        if !self.start_election_if_pre_vote_won(now, log) {
            self.request_votes(log);
        }
    }

    /// Starts an election if this member has won its pre-vote. Returns whether the pre-vote is over.
    fn start_election_if_pre_vote_won(&mut self, now: Moment, log: LogEnd) -> bool {
        // Votes are counted against the saved membership, so no election starts while a newer one is being saved. A
        // later pre-vote starts it instead.
        let is_membership_saved = self.hard_state.membership == self.saved_hard_state.membership;
        let has_won = matches!(&self.state, State::PreCandidate(tally) if self.has_won_pre_vote(now, tally, log));
        if has_won && is_membership_saved && !self.yield_first_election(now) {
            let is_transfer = false;
            self.start_election(now, is_transfer, log);
        }
        has_won && is_membership_saved
    }

    /// Returns whether the pre-vote succeeded. Until `bootstrap_until`, shortly after its start, a member with an empty
    /// log needs the pre-votes of all voters, even if `is_elected_by` accepts a majority. This protects a master-slave
    /// group that is being converted to Raft, in which only one voter may hold the former master's log. Two empty
    /// voters could otherwise elect one of themselves, and that log would be truncated.
    fn has_won_pre_vote(&self, now: Moment, tally: &VoteTally, log: LogEnd) -> bool {
        let needs_unanimity = log.end == PhysicalOffset(0) && now < self.bootstrap_until;
        !self.must_not_stand()
            && self.is_elected_by(tally)
            && (!needs_unanimity || tally.is_unanimous(&self.saved_hard_state.membership))
    }

    /// Returns whether a majority would vote for this member, but some of those voters may have lost acknowledged data.
    /// The election then succeeds only when all voters are back.
    #[must_use]
    pub fn needs_all_voters(&self) -> bool {
        let (State::PreCandidate(tally) | State::Candidate(tally)) = &self.state else { return false };
        let all_votes = tally.trusted.union(&tally.conditional).copied().collect();
        self.is_quorum(&all_votes) && !self.is_elected_by(tally)
    }

    /// Returns whether the votes elect this member. That takes a majority of voters without suspected log loss, or all
    /// voters, because a unanimous vote shows that no voter has a more complete log. If this member has never known a
    /// leader, conditional votes also count towards the majority, because every member of a new group starts with
    /// suspected log loss. `has_won_pre_vote` adds a stricter rule for pre-votes.
    fn is_elected_by(&self, tally: &VoteTally) -> bool {
        let all_votes = || tally.trusted.union(&tally.conditional).copied().collect();
        self.is_quorum(&tally.trusted)
            || tally.is_unanimous(&self.saved_hard_state.membership)
            || self.has_never_known_leader() && self.is_quorum(&all_votes())
    }

    /// Becomes a candidate in a new term. No vote is requested, and its own vote does not count, until the term and
    /// that vote are on disk.
    pub(super) fn start_election(&mut self, now: Moment, is_transfer: bool, log: LogEnd) {
        assert!(self.is_voter() && !self.has_disk_failed, "{} must not become a candidate", self.me);
        let term = self.hard_state.term.next();
        self.adopt_term(now, term);
        self.hard_state.voted_for = Some(self.me);
        self.election_at = Moment(i64::MAX);
        self.state = State::Candidate(self.new_tally(now, is_transfer));
        self.request_votes(log);
    }

    /// Sends vote or pre-vote requests to the voters that have not granted one.
    fn request_votes(&mut self, log: LogEnd) {
        let membership = self.saved_hard_state.membership.clone();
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
        let voters = self.saved_hard_state.membership.voters.iter().copied();
        let remaining_voters: Vec<MemberId> =
            voters.filter(|voter| *voter != self.me && !tally.has_vote_from(*voter)).collect();
        for voter in remaining_voters {
            self.send_after_save(voter, message.clone());
        }
    }

    /// Returns whether a candidate may become leader. Its log must be at least as up to date as this member's (Raft
    /// 5.4.1), and its membership must be at least as new. The candidate and this member must both be voters in that
    /// membership.
    fn is_eligible_candidate(
        &self,
        from: MemberId,
        (candidate_log, own_log): (LogEnd, LogEnd),
        membership: &Membership,
    ) -> bool {
        let own_membership = &self.hard_state.membership;
        // If two memberships have the same id but differ, the members were configured with different `dLegerPeers`.
        // They then disagree on what a majority is, so the candidate is refused.
        let is_membership_current = membership.id > own_membership.id || membership == own_membership;
        let both_are_voters = membership.voters.contains(&self.me) && membership.voters.contains(&from);
        candidate_log >= own_log && is_membership_current && both_are_voters
    }

    /// Handles [`Message::PreVote`].
    pub(super) fn on_pre_vote(&mut self, now: Moment, candidacy: Candidacy, own_log: LogEnd) {
        let Candidacy { from, term, log: candidate_log, membership } = candidacy;
        let is_leader = matches!(self.state, State::Leader(_));
        let granted = term > self.hard_state.term
            && !is_leader
            && !self.has_recent_leader_contact(now)
            && self.is_eligible_candidate(from, (candidate_log, own_log), &membership);
        // Term 0 marks the grant as conditional (see the module comment).
        let requested_term = if granted && !self.is_vote_trusted(now) { Term(0) } else { term };
        self.adopt_membership(now, membership);
        let membership = self.hard_state.membership.clone();
        self.send(
            from,
            Message::PreVoteAnswer { term: self.hard_state.term, asked: requested_term, granted, membership },
        );
    }

    /// Handles [`Message::PreVoteAnswer`].
    pub(super) fn on_pre_vote_response(&mut self, now: Moment, response: PreVoteResponse, log: LogEnd) {
        let PreVoteResponse { from, term, requested_term, granted, membership } = response;
        if term > self.hard_state.term {
            self.adopt_term(now, term);
            self.election_at = self.election_at.min(now.plus(self.resend_interval_millis()));
        }
        self.adopt_membership(now, membership);
        let (is_trusted, is_conditional) = (requested_term == self.hard_state.term.next(), requested_term == Term(0));
        match &mut self.state {
            State::PreCandidate(tally) if granted && (is_trusted || is_conditional) => {
                tally.record_vote(from, is_trusted);
                self.start_election_if_pre_vote_won(now, log);
            }
            State::Candidate(_) if granted && requested_term == self.hard_state.term && requested_term == term => {
                // This is a conditional vote (see the module comment), so it is not trusted.
                self.count_vote(now, from, false)
            }
            _ => {}
        }
    }

    /// Handles [`Message::Vote`].
    pub(super) fn on_vote_request(&mut self, now: Moment, candidacy: Candidacy, is_transfer: bool, own_log: LogEnd) {
        let Candidacy { from, term, log: candidate_log, membership } = candidacy;
        if term < self.hard_state.term {
            return self.send(from, Message::VoteAnswer { term: self.hard_state.term, granted: false });
        }
        let is_repeated = term == self.hard_state.term && self.hard_state.voted_for == Some(from);
        let has_live_leader = self.has_recent_leader_contact(now) || matches!(self.state, State::Leader(_));
        if has_live_leader && !is_transfer && !is_repeated {
            // A leader is alive, and even adopting the candidate's term would disrupt it (Raft thesis 4.2.3).
            return;
        }
        if term > self.hard_state.term {
            self.adopt_term(now, term);
        }
        let can_vote = self.leader.is_none() && self.hard_state.voted_for.is_none_or(|voted| voted == from);
        let granted = can_vote && self.is_eligible_candidate(from, (candidate_log, own_log), &membership);
        let is_trusted = self.is_vote_trusted(now);
        self.adopt_membership(now, membership);
        if granted {
            self.hard_state.voted_for = Some(from);
            // Abandon this member's own election, which would depose the candidate that it has just voted for.
            self.state = State::Follower;
            self.reset_election_timer(now);
        }
        self.send_after_save(
            from,
            // A conditional vote is sent as a `PreVoteAnswer` (see the module comment).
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

    /// Handles [`Message::VoteAnswer`].
    pub(super) fn on_vote_response(&mut self, now: Moment, from: MemberId, term: Term, granted: bool) {
        if term > self.hard_state.term {
            return self.adopt_term(now, term);
        }
        match &mut self.state {
            State::Candidate(_) if term == self.hard_state.term && granted => {
                let is_trusted = true;
                self.count_vote(now, from, is_trusted);
            }
            State::Candidate(tally) if term == self.hard_state.term => tally.has_rejection = true,
            _ => {}
        }
    }

    /// Counts a candidate's own vote once it is on disk. Called after every save.
    pub(super) fn count_own_vote(&mut self, now: Moment) {
        let resend_at = now.plus(self.resend_interval_millis());
        let State::Candidate(tally) = &mut self.state else { return };
        let is_saved =
            self.saved_hard_state.term == self.hard_state.term && self.saved_hard_state.voted_for == Some(self.me);
        if is_saved && !tally.has_vote_from(self.me) {
            tally.resend_at = resend_at;
            let save_millis = now.since(tally.started_at);
            // Allow for two writes: a voter may have to save the term first and then its vote.
            self.extend_vote_timeout(2 * save_millis);
            self.election_at = now.plus(self.draw_vote_timeout_millis() + self.extra_vote_wait_millis);
            self.count_vote(now, self.me, self.is_vote_trusted(now));
        }
    }

    /// Counts a vote. Votes that arrive after the timeout are ignored; otherwise a process that was paused for long
    /// could win with old votes although another member has been elected since.
    fn count_vote(&mut self, now: Moment, from: MemberId, is_trusted: bool) {
        if self.is_election_timed_out(now) {
            return;
        }
        let State::Candidate(tally) = &mut self.state else { return };
        tally.record_vote(from, is_trusted);
        let has_won = matches!(&self.state, State::Candidate(tally) if self.is_elected_by(tally));
        if has_won {
            self.become_leader(now);
        }
    }
}
