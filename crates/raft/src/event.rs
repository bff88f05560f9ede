//! Options, input events and output actions of the Raft state machine.
//!
//! The marker is the first record of a leader's term (Raft's no-op entry). An epoch is the range of the log written in
//! one term. The lease is the period in which a leader knows that no other member can be elected. A replication link is
//! the connection that carries log bytes from the leader to a follower.

use std::collections::BTreeSet;

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::raft::Content;

use super::{Gossip, HardState, MemberChange, MemberId, Membership, Message, Term};

/// Timing options of a group. All members should use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Milliseconds from one heartbeat of the leader to the next.
    pub heartbeat_millis: i64,
    /// Minimum election timeout. A follower that hears from no leader for this long, plus a random delay, starts an
    /// election. A follower that has heard from a leader within this time refuses to vote.
    pub election_min_millis: i64,
    /// Maximum election timeout.
    pub election_max_millis: i64,
    /// In a leadership transfer, how long the successor may take to catch up and be elected. Writes are refused
    /// meanwhile.
    pub transfer_timeout_millis: i64,
}

impl Default for Options {
    /// Returns a 200 ms heartbeat, an election timeout of 1 to 2 s, and a 1 s transfer timeout.
    fn default() -> Options {
        Options {
            heartbeat_millis: 200,
            election_min_millis: 1_000,
            election_max_millis: 2_000,
            transfer_timeout_millis: 1_000,
        }
    }
}

impl Options {
    /// Returns the duration of the leader's lease, counted from the sending of a heartbeat that a majority
    /// acknowledged.
    ///
    /// After a heartbeat, a follower refuses to vote until `election_min_millis` have passed on its own clock. The
    /// lease is a tenth shorter, which allows one machine's clock to run 5 % slow and another's 5 % fast.
    #[must_use]
    pub(crate) fn lease_millis(&self) -> i64 {
        self.election_min_millis - self.election_min_millis / 10
    }
}

/// An input to a Raft member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A message has arrived from another member.
    Message {
        /// The sender, as established by the transport.
        from: MemberId,
        /// The message.
        message: Message,
    },
    /// What the sender of the next [`Event::Message`] attached to it ([`super::Raft::gossip`]). If this event is
    /// dropped, that message must be dropped too.
    Gossip {
        /// The sender.
        from: MemberId,
        /// What the sender knows.
        gossip: Gossip,
    },
    /// Another member drops this member's messages, because another running process has this member's id.
    Refused {
        /// The member that drops the messages.
        by: MemberId,
    },
    /// On a leader: asks the voters to find out whether they can connect to these members. Repeat it until
    /// `super::Raft::is_reachable_by_voters` holds for one of them.
    ProbeSuccessors {
        /// The possible successors.
        members: BTreeSet<MemberId>,
    },
    /// The connection attempt of an [`Action::Probe`] has succeeded.
    Reached {
        /// The member that accepted the connection.
        member: MemberId,
    },
    /// A member's process has certainly ended: its connection closed and a new one was refused, or the member ran in
    /// this container and has stopped. The event must be delivered in order with that member's messages, before any
    /// message of its next incarnation. If the member was the leader, its lease is void and an election starts without
    /// waiting for the election timeout.
    ProcessEnded {
        /// The member whose process ended.
        member: MemberId,
    },
    /// The state passed in [`Action::Save`] is fsynced and will survive a crash.
    Saved {
        /// The state that was saved.
        hard_state: HardState,
    },
    /// A save failed, so the state may or may not be on disk. The save is retried later. No message that depends on it
    /// has been sent.
    SaveFailed {
        /// The error, for logging.
        reason: String,
    },
    /// The leader's marker for this term is in the log, so the leader may now accept writes.
    MarkerAppended {
        /// The term given in [`Action::Lead`].
        term: Term,
        /// The log offset at which the term's epoch begins.
        start: PhysicalOffset,
        /// End offset of the marker; greater than `start`.
        end: PhysicalOffset,
    },
    /// On a leader: `member` has a copy of the leader's log up to `end`, written or fsynced as its flush mode requires
    /// (Raft's `matchIndex[member]`).
    ///
    /// On a follower: `member` is the follower itself. Replication has truncated any divergent tail, and the local log
    /// matches the leader's up to `end`.
    ///
    /// A leader keeps the largest `end` that a member reports in the term. `end` must be a record boundary, because a
    /// member that restarts discards a partial record and would then have less than it reported.
    Matched {
        /// The member whose log matches.
        member: MemberId,
        /// Term of the replication link. The event is ignored unless this is the current term.
        term: Term,
        /// End offset of the matching part.
        end: PhysicalOffset,
    },
    /// On a leader: a member has opened a new replication link, which will report its own offset. Offsets from the
    /// member's older links no longer count, because the member may have lost that data. The caller must not pass on
    /// further reports from those links.
    FollowerLinkOpened {
        /// The member that opened the link.
        member: MemberId,
        /// Term of the replication link.
        term: Term,
    },
    /// On a follower: the replication link is established and the logs have been compared.
    LeaderLinkEstablished {
        /// Term of the replication link.
        term: Term,
        /// End offset of the leader's log when it accepted the link.
        end: PhysicalOffset,
    },
    /// On a follower: the leader has deleted the data that this log needs next. The follower discards its log at its
    /// next start.
    LogGap {
        /// Term of the replication link.
        term: Term,
        /// Where the leader's log begins.
        leader_start: PhysicalOffset,
    },
    /// The local log is durable, as its flush mode defines it, up to `end`.
    ///
    /// A leader counts only the `Durable` events that follow its [`Action::Lead`]. The caller must therefore send one
    /// together with [`Event::MarkerAppended`], even if the offset has not changed.
    ///
    /// A follower needs these events only if it may have lost data that it had acknowledged. The events then show when
    /// the follower has caught up again.
    Durable {
        /// The durable offset.
        end: PhysicalOffset,
    },
    /// The log's disk has failed. Until it restarts, the member no longer leads, responds, votes or starts elections.
    DiskFailed {
        /// The error, for logging.
        reason: String,
    },
    /// The disk has filled up or has space again. This triggers nothing by itself: members report their disk state to
    /// the leader, which considers it when choosing a successor.
    DiskSpace {
        /// Whether the disk has space for messages.
        has_disk_space: bool,
    },
    /// Requests a leadership transfer. This happens on an operator's request, when `preferredLeaderId` names another
    /// member, or when the leader's disk is full. Call [`super::Raft::check_transfer`] first, because a refused request
    /// is silently ignored.
    TransferLeadership {
        /// The intended successor.
        to: MemberId,
    },
    /// Requests a membership change on the leader. Call [`super::Raft::check_change`] first, because a refused request
    /// is silently ignored.
    ChangeMembership {
        /// The change to apply.
        change: MemberChange,
    },
}

impl Event {
    /// Returns the events for what `from` has sent, in the order in which they must be handled.
    pub fn received(from: MemberId, content: Content) -> impl Iterator<Item = Event> {
        let (gossip, event) = match content {
            Content::Message { message, gossip } => (gossip, Event::Message { from, message }),
            Content::Refusal => (None, Event::Refused { by: from }),
        };
        gossip.map(|gossip| Event::Gossip { from, gossip }).into_iter().chain([event])
    }
}

/// An action for the caller. Actions must be carried out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Become the leader of this term: start the epoch at the end of the log, append the marker, then report
    /// [`Event::MarkerAppended`] and [`Event::Durable`].
    Lead {
        /// The term, which is also the number of the new epoch.
        term: Term,
    },
    /// Become a follower: close the incoming and outgoing replication links of other terms or members, and connect to
    /// `leader`. `leader` is `None` if no leader is known or if its term is not on disk yet; no link of a term may be
    /// opened before the term is saved.
    Follow {
        /// The current term.
        term: Term,
        /// The leader of the term.
        leader: Option<MemberId>,
    },
    /// The membership has changed and is on disk.
    MembershipChanged {
        /// The new membership.
        membership: Membership,
    },
    /// Write the hard state to disk, then report [`Event::Saved`] or [`Event::SaveFailed`]. Only one save is in
    /// progress at a time.
    Save {
        /// The complete state to write.
        hard_state: HardState,
    },
    /// Send a message to another member. It may be lost, duplicated, delayed or reordered.
    Send {
        /// The recipient, which is never this member.
        to: MemberId,
        /// The message.
        message: Message,
    },
    /// Try to connect to a member as a follower would, and report success as [`Event::Reached`].
    Probe {
        /// The member, which is never this one.
        member: MemberId,
    },
    /// Everything below `end` is committed and will be in the log of every later leader. The offset never decreases.
    Commit {
        /// Raft's `commitIndex`.
        end: PhysicalOffset,
    },
}

/// Raft's three roles, plus the pre-vote phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Checks whether it would win an election, without raising its term.
    PreCandidate,
    /// Requests votes in a new term.
    Candidate,
    /// Has won the election of the current term.
    Leader,
}
