//! A member that may lack bytes which it has acknowledged: what its word is worth until it has them again.
//!
//! ```text
//! power gone before a sync, damage, an empty directory --> in doubt --its leader's log up to where that ended when the link began--> whole
//!                                                             |  '------------------------- elected --------------------------------^
//!                                                             '--> its vote counts only together with those of all voters
//! ```
//!
//! Raft rests on one voter that is in the majority which committed a byte and in the one that elects: it has the byte and votes for nobody without it.
//! A member in doubt is not that voter. So an election needs a majority of the others, or everybody: then the best log that there is wins, and a group that
//! lost its power as a whole comes back by itself. A leader that was elected so has every committed byte that is left; whoever has all that its log held
//! after the member came back lacks nothing of what it ever acknowledged, since a member acknowledges to no leader of a term before its own.
//! (Viewstamped Replication Revisited, 4.3, asks the others likewise, but forgets more.)
//!
//! While it catches up it says truly what it has, and that counts: what it said before it came back does not ([`super::Event::LinkOpened`]).

use super::core::State;
use super::{LogEnd, MemberId, Membership, Raft, Term};
use crate::protocol::ids::{Moment, PhysicalOffset};

/// So many of the longest election times a member that lost no more than a tail insists on everybody. Then a majority has been without power, which
/// ASYNC_FLUSH does not promise to survive, and one of its machines may never come back.
const TAIL_LOSS_ELECTION_TIMEOUTS: i64 = 20;

/// What a member may lack of what it has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuspectedLogLoss {
    /// The newest bytes: the power went before they were synced.
    Tail,
    /// Any: the directory is new, emptied or damaged, or the log began anew. Its promises may be forgotten too.
    Unknown,
    /// All: its group has deleted what comes next, so its log is given up at the next start.
    WholeLog,
}

/// What a member in doubt knows of its way out.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogLossRecovery {
    /// Until then it insists on all voters, if it lost no more than a tail.
    needs_all_voters_until: Moment,
    /// It has forgotten what it promised, and follows nobody before: by then whoever leads does so without any word of its former life.
    ignore_leaders_until: Option<Moment>,
    /// Where the log of this term's leader ended when the link to it began.
    catch_up_target: Option<(Term, PhysicalOffset)>,
    /// How much of the own log is safe.
    durable: PhysicalOffset,
}

impl LogLossRecovery {
    pub(super) fn new(now: Moment, election_max_millis: i64, ignore_leaders_until: Option<Moment>) -> LogLossRecovery {
        LogLossRecovery {
            needs_all_voters_until: now.plus(TAIL_LOSS_ELECTION_TIMEOUTS * election_max_millis),
            ignore_leaders_until,
            catch_up_target: None,
            durable: PhysicalOffset(0),
        }
    }
}

impl Raft {
    /// Whether it may lack bytes that it has acknowledged, as it is on disk.
    #[must_use]
    pub fn suspected_log_loss(&self) -> Option<SuspectedLogLoss> {
        self.saved.suspected_log_loss
    }

    /// Whether its yes counts by itself, and not only with everybody's.
    pub(super) fn is_vote_trusted(&self, now: Moment) -> bool {
        match self.hard_state.suspected_log_loss {
            None => true,
            Some(SuspectedLogLoss::Tail) => now >= self.recovery.needs_all_voters_until,
            Some(SuspectedLogLoss::Unknown | SuspectedLogLoss::WholeLog) => false,
        }
    }

    /// Whether it has never heard of a leader. Then neither has whoever votes for it, and a group that had none has nothing to lose.
    pub(super) fn is_bootstrapping(&self) -> bool {
        self.hard_state.suspected_log_loss == Some(SuspectedLogLoss::Unknown)
            && self.saved.membership.id.term == Term(0)
    }

    /// Whether a heartbeat may be of a leader that was deposed with a vote which this member has forgotten. It answers none, so that such a leader stops
    /// for want of a majority. Where the others are none, they cannot have elected anybody either.
    pub(super) fn should_ignore_leader(&self, now: Moment, term: Term, membership: &Membership) -> bool {
        let has_voted = term == self.hard_state.term && self.hard_state.voted_for.is_some();
        let others_form_quorum = membership.voters.len() > 2 && membership.voters.contains(&self.me);
        let has_lost_state = self.hard_state.suspected_log_loss == Some(SuspectedLogLoss::Unknown);
        has_lost_state
            && others_form_quorum
            && !has_voted
            && self.recovery.ignore_leaders_until.is_some_and(|until| now < until)
    }

    /// [`super::Event::Following`].
    pub(super) fn on_following(&mut self, term: Term, end: PhysicalOffset) {
        if term == self.hard_state.term {
            self.recovery.catch_up_target = Some((term, end));
        }
    }

    /// [`super::Event::LogGap`].
    pub(super) fn on_log_gap(&mut self, term: Term, leader_start: PhysicalOffset) {
        // What is committed here is in the leader's log, or was before it: a leader that denies it is none of this group.
        if term == self.hard_state.term && self.leader.is_some() && self.committed <= leader_start {
            self.hard_state.suspected_log_loss = Some(SuspectedLogLoss::WholeLog);
        }
    }

    /// [`super::Event::Durable`], to a member that does not lead.
    pub(super) fn on_follower_durable(&mut self, end: PhysicalOffset) {
        self.recovery.durable = end;
    }

    /// It has what its leader had after it came back.
    pub(super) fn clear_log_loss_if_caught_up(&mut self, log: LogEnd) {
        if matches!(self.hard_state.suspected_log_loss, None | Some(SuspectedLogLoss::WholeLog))
            || matches!(self.state, State::Leader(_))
            || self.leader.is_none()
        {
            return;
        }
        let recovered_end = self.verified_end.min(self.recovery.durable).min(log.end);
        if self
            .recovery
            .catch_up_target
            .is_some_and(|(term, catch_up_target)| term == self.hard_state.term && recovered_end >= catch_up_target)
        {
            self.hard_state.suspected_log_loss = None;
        }
    }

    /// [`super::Event::LinkOpened`]: of its older links nothing counts any more.
    pub(super) fn on_link_opened(&mut self, member: MemberId, term: Term) {
        if let State::Leader(leader_state) = &mut self.state
            && term == self.hard_state.term
            && let Some(progress) = leader_state.progress.get_mut(&member)
        {
            progress.matched = PhysicalOffset(0);
        }
    }
}
