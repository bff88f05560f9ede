//! For how long a leader may believe that it is the only one, and when it must stop to lead.
//!
//! ```text
//! leader   sends -------- answered by a majority
//!          |<-- lease: 0.9 of an election time -->|   takes writes
//!          |<-- election time ---------------------->| then it is a follower
//! voter        hears |<-- election time: votes for nobody -->|
//! ```

use super::leader::LeaderState;
use super::{MemberId, Raft};
use crate::protocol::ids::Moment;

impl Raft {
    /// Since when a majority is known to stand by the leader: the oldest of the newest heartbeats that a majority has answered, by when they were
    /// sent.
    fn quorum_acked_at(&self, now: Moment, acked_at: impl Fn(MemberId) -> Option<Moment>) -> Option<Moment> {
        self.saved
            .membership
            .quorum_value(|member| if member == self.me { Some(now) } else { acked_at(member) })
            .flatten()
    }

    /// Whether no other member can have been elected.
    pub(super) fn holds_lease(&self, now: Moment, leader_state: &LeaderState) -> bool {
        let acked_at =
            |member: MemberId| leader_state.progress.get(&member).and_then(|progress| progress.acked_heartbeat);
        self.quorum_acked_at(now, acked_at).is_some_and(|since| now.since(since) < self.options.lease_millis())
    }

    /// When a leader that hears nothing more must have stopped. The votes it was elected by count as an answer, and so does a new membership.
    pub(super) fn step_down_deadline(&self, now: Moment, leader_state: &LeaderState) -> Moment {
        let acked_at = |member: MemberId| {
            let acked_at = leader_state.progress.get(&member).and_then(|progress| progress.acked_heartbeat);
            Some(acked_at.map_or(leader_state.voters_since, |acked_at| acked_at.max(leader_state.voters_since)))
        };
        self.quorum_acked_at(now, acked_at).unwrap_or(leader_state.voters_since).plus(self.options.election_min_millis)
    }

    /// Whether a voter has promised some leader to vote for nobody yet.
    pub(super) fn is_in_leader_lease(&self, now: Moment) -> bool {
        self.last_leader_contact.is_some_and(|contact| now.since(contact) < self.options.election_min_millis)
    }
}
