//! Reachability in one direction only: a member's address accepts no connections from another member, as with a stale
//! DNS cache. Raft messages still flow both ways, over the connection that the unreachable member opens.

use mqcontainer::broker::engine::machine::Input;
use mqcontainer::broker::messages::event::Event;
use mqcontainer::raft::{self, MemberId};

use super::{SimEvent, World};

/// A leader may rely on a successful probe for this long, with a margin for slow clocks and delayed turns.
const PROBE_VALID_MILLIS: i64 = 2_200;

impl World {
    /// Keeps `other`, and sometimes all members, from connecting to `member`. Open links are not affected.
    pub(super) fn hide_address(&mut self, member: usize, other: usize) {
        let affects_all = self.fault_rng.percent(50);
        self.undialable
            .extend((0..self.nodes.len()).filter(|from| affects_all || *from == other).map(|from| (from, member)));
        self.coverage.record("addresses made unreachable");
    }

    /// Returns whether `from` can open a connection to the address of `to`.
    pub(super) fn can_connect(&self, from: usize, to: usize) -> bool {
        let is_partitioned = self.partitioned.contains(&(from, to)) || self.partitioned.contains(&(to, from));
        !is_partitioned && !self.undialable.contains(&(from, to))
    }

    /// Carries out a member's attempt to connect to a possible successor of the leader.
    pub(super) fn probe(&mut self, member: usize, incarnation: u64, target: MemberId) {
        let to = target.0 as usize;
        if !self.can_connect(member, to) || self.nodes[to].running.is_none() {
            return self.coverage.record("probes of successors failed");
        }
        let input = Input::Event(Event::Raft(raft::Event::Reached { member: target }));
        self.schedule(1, SimEvent::Input { member, incarnation, input });
        self.last_probe_success.insert((member, to), self.now);
    }

    /// Checks that a leader that has just begun a planned transfer could connect to its successor.
    pub(super) fn check_successor_was_reached(&self, leader: usize, successor: MemberId) -> Result<(), String> {
        // The result of a probe waits while the leader is suspended.
        let resumed_at = self.nodes[leader].suspended_until;
        let reached_at = self.last_probe_success.get(&(leader, successor.0 as usize));
        match reached_at.is_some_and(|at| self.now - resumed_at.max(*at) <= PROBE_VALID_MILLIS) {
            true => Ok(()),
            false => Err(format!("n{leader} transfers leadership to {successor} without having reached it")),
        }
    }
}
