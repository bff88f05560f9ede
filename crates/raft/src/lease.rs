//! Leader lease: how long a leader may assume that it is the only one, and when it must step down.
//!
//! ```text
//! leader sends a heartbeat, which a majority acknowledges
//!   |<-- lease (0.9 election timeouts): accepts writes -->|
//!   |<-- election timeout: steps down at its end ------------->|
//! voter receives the heartbeat
//!     |<-- election timeout: refuses to vote ------------------->|
//! ```

use mqcontainer_protocol::ids::Moment;

use super::leader::LeaderState;
use super::{MemberId, Raft};

impl Raft {
    /// Returns when the leader sent the newest heartbeat that a majority has acknowledged. A member's acknowledgement
    /// also covers all earlier heartbeats. `acked_send_time` returns when the leader sent the newest heartbeat that one
    /// member has acknowledged. The leader counts as having acknowledged a heartbeat sent at `now`.
    fn quorum_acked_send_time(
        &self,
        now: Moment,
        acked_send_time: impl Fn(MemberId) -> Option<Moment>,
    ) -> Option<Moment> {
        self.saved_hard_state
            .membership
            .quorum_value(|member| if member == self.me { Some(now) } else { acked_send_time(member) })
            .flatten()
    }

    /// Returns whether the leader's lease is valid, so that no other member can have been elected.
    pub(super) fn holds_lease(&self, now: Moment, leader_state: &LeaderState) -> bool {
        let acked_send_time =
            |member: MemberId| leader_state.progress.get(&member).and_then(|progress| progress.acked_heartbeat_sent_at);
        self.quorum_acked_send_time(now, acked_send_time)
            .is_some_and(|sent_at| now.since(sent_at) < self.options.lease_millis())
    }

    /// Returns when the leader must step down if it gets no further acknowledgements. Every voter is treated as having
    /// acknowledged at `membership_effective_at`, which is the time of the election or of the last membership change.
    /// This gives new voters a full election timeout to respond.
    pub(super) fn step_down_deadline(&self, now: Moment, leader_state: &LeaderState) -> Moment {
        let acked_send_time = |member: MemberId| {
            let sent_at = leader_state.progress.get(&member).and_then(|progress| progress.acked_heartbeat_sent_at);
            Some(sent_at.map_or(leader_state.membership_effective_at, |sent_at| {
                sent_at.max(leader_state.membership_effective_at)
            }))
        };
        self.quorum_acked_send_time(now, acked_send_time)
            .unwrap_or(leader_state.membership_effective_at)
            .plus(self.options.election_min_millis)
    }

    /// Returns whether this voter has received a leader's heartbeat so recently that it must still refuse to vote.
    pub(super) fn has_recent_leader_contact(&self, now: Moment) -> bool {
        self.last_leader_contact.is_some_and(|contact| now.since(contact) < self.options.election_min_millis)
    }
}
