//! Handling of suspected log loss: how a member that may have lost acknowledged data votes until it has recovered.
//!
//! ```text
//! power loss before fsync, corruption, or an empty, copied or restored directory (marks.rs)
//!   --> log loss suspected: the member's vote counts only if all voters agree
//!         --> recovered, once it is elected or has all that the leader's log held when the replication link opened
//! ```
//!
//! Raft is safe because the majority that committed a byte and the majority that elects the next leader have at least
//! one voter in common. That voter has the byte and votes for no candidate that lacks it. A member with suspected log
//! loss cannot give this guarantee, so a candidate needs either a majority that does not count such members, or the
//! votes of all voters. A unanimous election is safe because only the most up-to-date remaining log can win it. It lets
//! a group recover by itself after all its members have lost power.
//!
//! A leader elected under these rules has every committed byte that still exists. A member never follows a leader of an
//! older term than its own, so its leader is at least as recent as every leader to which it has acknowledged data. The
//! member therefore regains all committed data that it had acknowledged by copying its leader's log. It copies up to
//! the end that this log had when the replication link opened, which is after the member's restart. (The recovery
//! protocol of Viewstamped Replication Revisited, 4.3, is similar, but assumes that more state is lost.)
//!
//! While the member catches up, the offsets that it reports are accurate and count towards commits. Offsets that it
//! reported before the restart do not ([`super::Event::FollowerLinkOpened`]).

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::core::State;
use super::{LogEnd, MemberId, Membership, Raft, Term};

/// For this many election timeouts (`election_max_millis`) after startup, the vote of a member with `Tail` loss counts
/// only in a unanimous election. Afterwards it counts normally, because a machine that never returns would otherwise
/// block elections forever. The newest messages may then be lost. However, a group that has no leader for so long must
/// have lost power on a majority, and ASYNC_FLUSH permits the loss in that case. SYNC_FLUSH does not
/// ([`Raft::without_tail_loss_timeout`]).
const TAIL_LOSS_ELECTION_TIMEOUTS: i64 = 20;

/// The extent of the acknowledged data that a member may have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuspectedLogLoss {
    /// The newest bytes may be lost, because power failed before they were fsynced, or the log's end is damaged.
    Tail,
    /// Any data may be lost: the directory is new, emptied, restored or corrupt, or the log was discarded. The member
    /// may also have forgotten for whom it voted.
    AnyData,
    /// The whole log will be discarded at the next start, because the leader has already deleted the data that this
    /// member would have to replicate next.
    DiscardPending,
}

/// Recovery progress of a member with suspected log loss.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogLossRecovery {
    /// Until this time, the vote of a member that lost at most its log's tail counts only in a unanimous election.
    needs_all_voters_until: Moment,
    /// Until this time, a member that lost its hard state (its saved term, vote and membership) follows no leader. A
    /// leader steps down unless a majority has recently responded to its heartbeats. By this time, the responses that
    /// the member sent before its restart are too old to keep a deposed leader from stepping down.
    ignore_leaders_until: Option<Moment>,
    /// The leader's term, and the end offset of its log when the replication link opened.
    catch_up_target: Option<(Term, PhysicalOffset)>,
    /// Durable offset of the local log.
    durable: PhysicalOffset,
    /// Whether the member has caught up with a leader or been elected since its start. It is tracked even if no loss
    /// is suspected, because the group may report one later.
    pub(super) has_caught_up: bool,
}

impl LogLossRecovery {
    pub(super) fn new(now: Moment, election_max_millis: i64, ignore_leaders_until: Option<Moment>) -> LogLossRecovery {
        LogLossRecovery {
            needs_all_voters_until: now.plus(TAIL_LOSS_ELECTION_TIMEOUTS * election_max_millis),
            ignore_leaders_until,
            catch_up_target: None,
            durable: PhysicalOffset(0),
            has_caught_up: false,
        }
    }
}

impl Raft {
    /// Makes a member with `Tail` loss wait for all voters however long that takes. This is for a member that
    /// acknowledges only what is on its disk, whose group has therefore accepted no loss.
    #[must_use]
    pub fn without_tail_loss_timeout(mut self) -> Raft {
        self.recovery.needs_all_voters_until = Moment(i64::MAX);
        self
    }

    /// Returns the suspected log loss that is recorded on disk, if any.
    #[must_use]
    pub fn suspected_log_loss(&self) -> Option<SuspectedLogLoss> {
        self.saved_hard_state.suspected_log_loss
    }

    /// Returns whether the member has caught up with a leader or been elected since its start. Until then, it needs
    /// [`super::Event::Durable`].
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.recovery.has_caught_up
    }

    /// Returns whether the member may have lost any of its data, even if that is not saved yet.
    #[must_use]
    pub fn suspects_loss_of_any_data(&self) -> bool {
        !matches!(self.hard_state.suspected_log_loss, None | Some(SuspectedLogLoss::Tail))
    }

    /// Starts to suspect log loss on a running member. Withdraws its trusted votes that have not been sent, and its
    /// candidacy, in which it has counted its own vote as trusted.
    pub(super) fn suspect_loss_of_any_data(&mut self, now: Moment) {
        if !self.suspects_loss_of_any_data() {
            self.hard_state.suspect_loss_of_any_data();
            self.awaiting_save.clear();
            self.become_follower(now, self.leader);
        }
    }

    /// Handles [`super::Event::Refused`]. The other process may acknowledge data and vote in this member's name, so
    /// this one can no longer vouch for either. That does not apply if the leader has accepted this process.
    pub(super) fn on_refused(&mut self, now: Moment) {
        if self.leader().is_none() {
            self.recovery.has_caught_up = false;
            self.recovery.catch_up_target = None;
            self.suspect_loss_of_any_data(now);
        }
    }

    /// Returns whether this member's vote counts towards a majority, rather than only in a unanimous election.
    pub(super) fn is_vote_trusted(&self, now: Moment) -> bool {
        match self.hard_state.suspected_log_loss {
            None => true,
            Some(SuspectedLogLoss::Tail) => now >= self.recovery.needs_all_voters_until,
            Some(SuspectedLogLoss::AnyData | SuspectedLogLoss::DiscardPending) => false,
        }
    }

    /// Returns whether this member has no record of any leader: its membership (the list of voters) is still from term
    /// 0.
    ///
    /// Any majority may elect such a member, even one whose voters suspect log loss, as all members of a new group do.
    /// This is safe because a voter that has known a leader has a newer membership and refuses this candidate. If a
    /// majority votes for it, the group never had a leader and has no data to lose.
    pub(super) fn has_never_known_leader(&self) -> bool {
        self.hard_state.suspected_log_loss == Some(SuspectedLogLoss::AnyData)
            && self.saved_hard_state.membership.id.term == Term(0)
    }

    /// Returns whether to ignore a leader's heartbeat. A member that lost its state may have forgotten voting for a
    /// newer leader. For a while after its start it therefore acknowledges no leader, so that a deposed one steps down
    /// for lack of a majority. The rule does not apply once the member has voted in `term`. Nor does it apply if the
    /// other voters are too few to form a majority, since they cannot have elected another leader.
    pub(super) fn should_ignore_leader(&self, now: Moment, term: Term, membership: &Membership) -> bool {
        let has_voted = term == self.hard_state.term && self.hard_state.voted_for.is_some();
        let others_form_quorum = membership.voters.len() > 2 && membership.voters.contains(&self.me);
        let has_lost_state = self.hard_state.suspected_log_loss == Some(SuspectedLogLoss::AnyData);
        has_lost_state
            && others_form_quorum
            && !has_voted
            && self.recovery.ignore_leaders_until.is_some_and(|until| now < until)
    }

    /// Handles [`super::Event::LeaderLinkEstablished`]: records the end of the leader's log as the offset to catch up
    /// to.
    pub(super) fn on_leader_link_established(&mut self, term: Term, end: PhysicalOffset) {
        if term == self.hard_state.term {
            self.recovery.catch_up_target = Some((term, end));
        }
    }

    /// Handles [`super::Event::LogGap`].
    pub(super) fn on_log_gap(&mut self, term: Term, leader_start: PhysicalOffset) {
        // A gap means that the leader has deleted the data that this log needs next. The leader's log starts at
        // `leader_start`, so there can be no gap if this member has committed data beyond that offset. A leader that
        // reports a gap nevertheless must belong to another group, and its report is ignored.
        if term == self.hard_state.term && self.leader.is_some() && self.committed <= leader_start {
            self.hard_state.suspected_log_loss = Some(SuspectedLogLoss::DiscardPending);
        }
    }

    /// Handles [`super::Event::Durable`] on a member that is not the leader.
    pub(super) fn on_follower_durable(&mut self, end: PhysicalOffset) {
        self.recovery.durable = end;
    }

    /// Clears the suspected log loss once the member durably holds everything that the leader had when the replication
    /// link opened.
    pub(super) fn clear_log_loss_if_caught_up(&mut self, log: LogEnd) {
        if self.hard_state.suspected_log_loss == Some(SuspectedLogLoss::DiscardPending)
            || matches!(self.state, State::Leader(_))
            || self.leader.is_none()
        {
            return;
        }
        // `verified_end` is the offset up to which the local log is known to match the leader's.
        let recovered_end = self.verified_end.min(self.recovery.durable).min(log.end);
        if self
            .recovery
            .catch_up_target
            .is_some_and(|(term, catch_up_target)| term == self.hard_state.term && recovered_end >= catch_up_target)
        {
            self.hard_state.suspected_log_loss = None;
            self.recovery.has_caught_up = true;
        }
    }

    /// Handles [`super::Event::FollowerLinkOpened`] by forgetting the offset that the member's older links reported.
    pub(super) fn on_follower_link_opened(&mut self, member: MemberId, term: Term) {
        if let State::Leader(leader_state) = &mut self.state
            && term == self.hard_state.term
            && let Some(progress) = leader_state.progress.get_mut(&member)
        {
            progress.matched = PhysicalOffset(0);
        }
    }
}
