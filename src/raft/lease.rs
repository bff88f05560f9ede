//! Leader lease: how long a leader may assume that it is the only one, and when it must step down.
//!
//! ```text
//! leader sends a heartbeat, which a majority acknowledges
//!   |<-- lease (0.9 election timeouts): accepts writes -->|
//!   |<-- election timeout: steps down at its end ------------->|
//! voter receives the heartbeat
//!     |<-- election timeout: refuses to vote ------------------->|
//! ```

use super::leader::LeaderState;
use super::{MemberId, Raft};
use crate::protocol::ids::Moment;

impl Raft {
    /// Returns the latest send time such that a majority has acknowledged a heartbeat sent then or later. `acked_at`
    /// gives the send time of the newest heartbeat that a member has acknowledged.
    fn quorum_acked_at(&self, now: Moment, acked_at: impl Fn(MemberId) -> Option<Moment>) -> Option<Moment> {
        self.saved_hard_state
            .membership
            .quorum_value(|member| if member == self.me { Some(now) } else { acked_at(member) })
            .flatten()
    }

    /// Returns whether the leader's lease is valid, so that no other member can have been elected.
    pub(super) fn holds_lease(&self, now: Moment, leader_state: &LeaderState) -> bool {
        let acked_at =
            |member: MemberId| leader_state.progress.get(&member).and_then(|progress| progress.acked_heartbeat_sent_at);
        self.quorum_acked_at(now, acked_at).is_some_and(|since| now.since(since) < self.options.lease_millis())
    }

    /// Returns when the leader must step down if it gets no further acknowledgements. Every voter is treated as having
    /// acknowledged at `voters_since`, the time of the election or of the last membership change. This gives new voters
    /// a full election timeout to respond.
    pub(super) fn step_down_deadline(&self, now: Moment, leader_state: &LeaderState) -> Moment {
        let acked_at = |member: MemberId| {
            let acked_at = leader_state.progress.get(&member).and_then(|progress| progress.acked_heartbeat_sent_at);
            Some(acked_at.map_or(leader_state.voters_since, |acked_at| acked_at.max(leader_state.voters_since)))
        };
        self.quorum_acked_at(now, acked_at).unwrap_or(leader_state.voters_since).plus(self.options.election_min_millis)
    }

    /// Returns whether this voter has received a leader's heartbeat so recently that it must still refuse to vote.
    pub(super) fn has_recent_leader_contact(&self, now: Moment) -> bool {
        self.last_leader_contact.is_some_and(|contact| now.since(contact) < self.options.election_min_millis)
    }
}
