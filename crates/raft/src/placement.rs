//! Which member should lead next. This affects only who starts an election first and who is asked to take over. The
//! rules for votes stay the same, so wrong or outdated values cannot make an election unsafe.

use mqcontainer_protocol::ids::Moment;

use super::{MemberId, Raft, Term};

/// What a container wants for the leadership of one of its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// Whether this replica should lead only if no other can.
    pub is_in_maintenance: bool,
    /// The member that should follow the current leader.
    pub successor: Option<MemberId>,
}

impl Raft {
    /// Returns the leadership preferences that were last set.
    pub fn placement(&self) -> Placement {
        self.placement
    }

    /// Replaces the leadership preferences. The call itself starts no election or transfer.
    pub fn set_placement(&mut self, placement: Placement) {
        self.placement = placement;
    }

    /// Leaves the first election of a new group to the intended leader, once, and returns whether it has done so. All
    /// members are waiting for the last one to start, so their election timers do not order them.
    pub(super) fn yield_first_election(&mut self, now: Moment) -> bool {
        let is_for_other = self.placement.successor.is_some_and(|successor| successor != self.me);
        if self.hard_state.term != Term(0) || !is_for_other || self.has_yielded_first_election {
            return false;
        }
        self.has_yielded_first_election = true;
        self.become_follower(now, None);
        true
    }

    /// Draws the delay of an election: from the first third of the range for the intended successor, from the last third
    /// for the other members, and from beyond the range for a member that is in maintenance or otherwise unfit to lead.
    pub(super) fn draw_election_delay(&mut self, min: i64, max: i64) -> i64 {
        let third = (max - min) / 3;
        match self.placement.successor {
            _ if self.placement.is_in_maintenance || !self.has_disk_space => {
                self.rng.between(max + third, max + 2 * third)
            }
            Some(successor) if successor == self.me => self.rng.between(min, min + third),
            Some(_) => self.rng.between(max - third, max),
            None => self.rng.between(min, max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HardState, Options};
    use mqcontainer_protocol::ids::PhysicalOffset;

    #[test]
    fn the_successor_starts_an_election_first_and_a_member_in_maintenance_last() {
        let mut raft =
            Raft::new(Options::default(), MemberId(0), HardState::default(), PhysicalOffset(0), Moment(0), 1);
        let mut draw = |successor, is_in_maintenance| {
            raft.set_placement(Placement { is_in_maintenance, successor: Some(MemberId(successor)) });
            raft.draw_election_delay(1_000, 2_000)
        };
        for _ in 0..100 {
            let delays = [1_000, draw(0, false), draw(1, false), 2_000, draw(0, true)];
            assert!(delays.is_sorted(), "{delays:?}");
        }
    }
}
