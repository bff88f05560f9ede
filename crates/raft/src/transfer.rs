//! Leadership transfer: the leader stops accepting writes, waits for the successor to catch up, and tells it to start
//! an election by sending `TakeOver` (Raft's TimeoutNow).
//!
//! The leader's lease is the period after a heartbeat in which the voters refuse to elect another leader.

use mqcontainer_protocol::ids::{Moment, PhysicalOffset};

use super::core::State;
use super::{LogEnd, MemberId, Message, Progress, Raft};

/// A leadership transfer in progress. No write is accepted meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Transfer {
    pub(super) to: MemberId,
    pub(super) deadline: Moment,
    /// Whether the successor has been told to start an election. Voters then disregard this leader's lease, so this
    /// leader must not accept another write in its term.
    pub(super) is_take_over_sent: bool,
}

/// The reason why a leadership transfer is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferRefused {
    /// Only the leader can transfer leadership.
    #[error("this member is not the leader")]
    NotLeader,
    /// Another transfer is in progress.
    #[error("a leadership transfer is already in progress")]
    Transferring,
    /// The target is the leader itself.
    #[error("that member is already the leader")]
    AlreadyLeader,
    /// The target is a learner or is not a member.
    #[error("that member is not a voter")]
    NotVoter,
    /// The target has acknowledged no heartbeat within the lease duration.
    #[error("that member does not respond")]
    Unresponsive,
}

impl Raft {
    /// Checks whether leadership may be transferred to `to` now.
    ///
    /// # Errors
    /// Returns [`TransferRefused`] if it may not.
    pub fn check_transfer(&self, now: Moment, to: MemberId) -> Result<(), TransferRefused> {
        let State::Leader(leader_state) = &self.state else { return Err(TransferRefused::NotLeader) };
        if leader_state.transfer.is_some() {
            return Err(TransferRefused::Transferring);
        }
        if to == self.me {
            return Err(TransferRefused::AlreadyLeader);
        }
        if !self.saved_hard_state.membership.voters.contains(&to) {
            return Err(TransferRefused::NotVoter);
        }
        match leader_state.progress.get(&to).is_some_and(|progress| self.is_responsive(now, *progress)) {
            true => Ok(()),
            false => Err(TransferRefused::Unresponsive),
        }
    }

    pub(super) fn is_responsive(&self, now: Moment, progress: Progress) -> bool {
        progress.acked_heartbeat_sent_at.is_some_and(|sent_at| now.since(sent_at) < self.options.lease_millis())
    }

    /// Returns whether a responsive follower lacks data below `end`. A leader that is shutting down waits for such a
    /// follower, which may be unable to help elect the next leader until it has caught up.
    #[must_use]
    pub fn has_lagging_follower(&self, now: Moment, end: PhysicalOffset) -> bool {
        self.progress().any(|(_, progress)| progress.matched < end && self.is_responsive(now, progress))
    }

    /// Handles [`super::Event::TransferLeadership`].
    pub(super) fn begin_transfer_if_allowed(&mut self, now: Moment, to: MemberId) {
        if self.check_transfer(now, to).is_ok() {
            self.begin_transfer(now, to);
        }
    }

    fn begin_transfer(&mut self, now: Moment, to: MemberId) {
        let deadline = now.plus(self.options.transfer_timeout_millis);
        if let State::Leader(leader_state) = &mut self.state {
            leader_state.transfer = Some(Transfer { to, deadline, is_take_over_sent: false });
        }
    }

    /// Sets whether `TakeOver` may be sent to a successor that has caught up.
    pub fn set_ready_for_take_over(&mut self, is_ready: bool) {
        self.is_ready_for_take_over = is_ready;
    }

    /// Tells a successor that has caught up to start an election. A leader that is no longer a voter first chooses a
    /// successor.
    pub(super) fn advance_transfer(&mut self, now: Moment, log: LogEnd) {
        let State::Leader(leader_state) = &self.state else { return };
        if leader_state.transfer.is_none() && !self.is_voter() && self.is_membership_saved_by_majority(leader_state) {
            match self.most_advanced_voter() {
                Some(to) => self.begin_transfer(now, to),
                None => return self.step_down(now),
            }
        }
        let State::Leader(leader_state) = &mut self.state else { return };
        let Some(transfer) = &mut leader_state.transfer else { return };
        let matched = leader_state.progress.get(&transfer.to).map(|progress| progress.matched);
        if !transfer.is_take_over_sent
            && self.is_ready_for_take_over
            && matched.is_some_and(|matched| matched >= log.end)
        {
            transfer.is_take_over_sent = true;
            self.send_take_over();
        }
    }

    /// Enforces the transfer's deadline. If the leader has already sent `TakeOver`, it steps down, because the
    /// successor may still win its election. It also steps down if it is no longer a voter. Otherwise the leader
    /// abandons the transfer and keeps leading.
    pub(super) fn tick_transfer(&mut self, now: Moment) {
        let is_voter = self.is_voter();
        let State::Leader(leader_state) = &mut self.state else { return };
        let Some(transfer) = leader_state.transfer.filter(|transfer| transfer.deadline <= now) else { return };
        if transfer.is_take_over_sent || !is_voter {
            return self.step_down(now);
        }
        leader_state.transfer = None;
    }

    /// Sends `TakeOver` if `advance_transfer` has found that the successor has caught up. The message is repeated with
    /// every heartbeat, so its loss delays the transfer by only one heartbeat interval.
    pub(super) fn send_take_over(&mut self) {
        let State::Leader(leader_state) = &self.state else { return };
        if let Some(Transfer { to, is_take_over_sent: true, .. }) = leader_state.transfer {
            self.send(to, Message::TakeOver { term: self.hard_state.term });
        }
    }

    /// Tells the voter that has replicated the most to take over, without waiting for it to catch up. Used when the
    /// leader's disk has failed.
    pub(super) fn transfer_immediately(&mut self) {
        if matches!(self.state, State::Leader(_))
            && let Some(to) = self.most_advanced_voter()
        {
            self.send(to, Message::TakeOver { term: self.hard_state.term });
        }
    }

    /// Returns the other voter that has replicated the most. Among equals, it prefers one that is fit to lead, and then
    /// the intended successor.
    fn most_advanced_voter(&self) -> Option<MemberId> {
        let State::Leader(leader_state) = &self.state else { return None };
        let voters = &self.saved_hard_state.membership.voters;
        let others = leader_state.progress.iter().filter(|(member, _)| **member != self.me && voters.contains(member));
        others
            .max_by_key(|(member, progress)| {
                let is_intended = self.placement.successor == Some(**member);
                (progress.matched, progress.acked_heartbeat_sent_at, progress.has_disk_space, is_intended)
            })
            .map(|(member, _)| *member)
    }
}
