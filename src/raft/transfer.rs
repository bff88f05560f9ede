//! Handing over: writes are closed, the successor catches up, then it is told to stand.

use super::core::State;
use super::{LogEnd, MemberId, Message, Progress, Raft};
use crate::protocol::ids::{Moment, PhysicalOffset};

/// A transfer that is under way. While there is one no write is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Transfer {
    pub(super) to: MemberId,
    pub(super) deadline: Moment,
    /// It was told to stand, and voters will not look at this leader's lease: this leader never takes a write again in its term.
    pub(super) is_take_over_sent: bool,
}

/// Why leadership cannot be handed over now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferRefused {
    /// Ask the leader.
    #[error("this member does not lead")]
    NotLeader,
    /// It is under way.
    #[error("the leader hands over already")]
    Transferring,
    /// To itself.
    #[error("that member leads already")]
    AlreadyLeader,
    /// A learner or a stranger.
    #[error("that member does not vote")]
    NotVoter,
    /// It has answered no heartbeat for the time of a lease.
    #[error("that member does not answer")]
    Unresponsive,
}

impl Raft {
    /// Whether leadership may be handed to that member now.
    ///
    /// # Errors
    /// [`TransferRefused`].
    pub fn check_transfer(&self, now: Moment, to: MemberId) -> Result<(), TransferRefused> {
        let State::Leader(leader_state) = &self.state else { return Err(TransferRefused::NotLeader) };
        if leader_state.transfer.is_some() {
            return Err(TransferRefused::Transferring);
        }
        if to == self.me {
            return Err(TransferRefused::AlreadyLeader);
        }
        if !self.saved.membership.voters.contains(&to) {
            return Err(TransferRefused::NotVoter);
        }
        match leader_state.progress.get(&to).is_some_and(|progress| self.is_responsive(now, *progress)) {
            true => Ok(()),
            false => Err(TransferRefused::Unresponsive),
        }
    }

    fn is_responsive(&self, now: Moment, progress: Progress) -> bool {
        progress.acked_heartbeat.is_some_and(|acked_at| now.since(acked_at) < self.options.lease_millis())
    }

    /// Whether a member that answers this leader lacks something below `end`. One that has only begun to copy elects nobody when the leader is gone.
    #[must_use]
    pub fn has_lagging_follower(&self, now: Moment, end: PhysicalOffset) -> bool {
        self.progress().any(|(_, progress)| progress.matched < end && self.is_responsive(now, progress))
    }

    /// [`super::Event::Transfer`].
    pub(super) fn begin_transfer(&mut self, now: Moment, to: MemberId) {
        if self.check_transfer(now, to).is_ok() {
            self.set_transfer(now, to);
        }
    }

    fn set_transfer(&mut self, now: Moment, to: MemberId) {
        let deadline = now.plus(self.options.transfer_millis);
        if let State::Leader(leader_state) = &mut self.state {
            leader_state.transfer = Some(Transfer { to, deadline, is_take_over_sent: false });
        }
    }

    /// A successor that has everything is told to stand. A leader that is no voter any more looks for one.
    pub(super) fn advance_transfer(&mut self, now: Moment, log: LogEnd) {
        let State::Leader(leader_state) = &self.state else { return };
        if leader_state.transfer.is_none() && !self.is_voter() && self.is_membership_installed(leader_state) {
            match self.most_advanced_voter() {
                Some(to) => self.set_transfer(now, to),
                None => return self.step_down(now),
            }
        }
        let State::Leader(leader_state) = &mut self.state else { return };
        let Some(transfer) = &mut leader_state.transfer else { return };
        let matched = leader_state.progress.get(&transfer.to).map(|progress| progress.matched);
        if !transfer.is_take_over_sent && matched.is_some_and(|matched| matched >= log.end) {
            transfer.is_take_over_sent = true;
            self.send_take_over();
        }
    }

    /// The time limit: a successor that did not catch up is given up. One that was told to stand may win yet, so this leader takes no
    /// more writes and follows whoever is elected.
    pub(super) fn tick_transfer(&mut self, now: Moment) {
        let is_voter = self.is_voter();
        let State::Leader(leader_state) = &mut self.state else { return };
        let Some(transfer) = leader_state.transfer.filter(|transfer| transfer.deadline <= now) else { return };
        if transfer.is_take_over_sent || !is_voter {
            return self.step_down(now);
        }
        leader_state.transfer = None;
    }

    /// A lost word costs a heartbeat.
    pub(super) fn send_take_over(&mut self) {
        let State::Leader(leader_state) = &self.state else { return };
        if let Some(Transfer { to, is_take_over_sent: true, .. }) = leader_state.transfer {
            self.send(to, Message::TakeOver { term: self.hard_state.term });
        }
    }

    /// Without waiting for anything: the disk is broken.
    pub(super) fn transfer_immediately(&mut self) {
        if matches!(self.state, State::Leader(_))
            && let Some(to) = self.most_advanced_voter()
        {
            self.send(to, Message::TakeOver { term: self.hard_state.term });
        }
    }

    /// The other voter that has most.
    fn most_advanced_voter(&self) -> Option<MemberId> {
        let State::Leader(leader_state) = &self.state else { return None };
        let voters = &self.saved.membership.voters;
        let others = leader_state.progress.iter().filter(|(member, _)| **member != self.me && voters.contains(member));
        others.max_by_key(|(_, progress)| (progress.matched, progress.acked_heartbeat)).map(|(member, _)| *member)
    }
}
