//! Reachability in one direction only: a member's address accepts no connections from another member, as with a stale
//! DNS cache. Raft messages still flow both ways, over the connection that the unreachable member opens.

use mqcontainer_broker::messages::event::Event;
use mqcontainer_raft::{self as raft, MemberId};

use super::World;
use super::copies::member_id;

/// A leader may rely on a successful probe for this long, with a margin for slow clocks and delayed turns.
const PROBE_VALID_MILLIS: i64 = 2_200;

impl World {
    /// Keeps `other`, and sometimes all members, from connecting to `member`. Open links are not affected.
    pub(super) fn hide_address(&mut self, member: usize, other: usize) {
        let affects_all = self.fault_rng.percent(50);
        let dialers = (0..self.members.len()).filter(|from| affects_all || *from == other);
        self.network.undialable.extend(dialers.map(|from| ((from, member), i64::MAX)));
        self.coverage.record("addresses made unreachable");
    }

    /// Carries out a member's attempt to connect to a possible successor of the leader.
    pub(super) fn probe(&mut self, member: usize, target: MemberId) {
        let to = target.0 as usize;
        if !self.can_connect(member, to) || self.members[to].running.is_none() {
            return self.coverage.record("probes of successors failed");
        }
        self.push_event_after(member, 1, Event::Raft(raft::Event::Reached { member: target }));
        self.mode.last_probe_success.insert((member, to), self.now);
    }

    pub(super) fn transfer_leadership(&mut self, leader: usize, successor: usize) {
        let to = member_id(successor);
        self.probe(leader, to);
        self.push_event(leader, Event::Raft(raft::Event::TransferLeadership { to }));
    }

    /// Checks that a leader that has just begun a planned transfer could connect to its successor.
    pub(super) fn check_successor_was_reached(&self, leader: usize, successor: MemberId) -> Result<(), String> {
        // The result of a probe waits while the leader is suspended.
        let resumed_at = self.processes[leader].resumed_at;
        let reached_at = self.mode.last_probe_success.get(&(leader, successor.0 as usize));
        match reached_at.is_some_and(|at| self.now - resumed_at.max(*at) <= PROBE_VALID_MILLIS) {
            true => Ok(()),
            false => Err(format!("n{leader} transfers leadership to {successor} without having reached it")),
        }
    }
}
