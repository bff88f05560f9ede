//! Raft messages between the members of a group.

use super::{LogEnd, Membership, MembershipId, Term};
use crate::ids::{Moment, PhysicalOffset};

/// A message from one member to another. Messages may be lost, duplicated, delayed or reordered.
///
/// Raft's AppendEntries is not among them: the log is replicated over the HA connection (`protocol::ha`), and
/// [`Message::Heartbeat`] carries the other fields of AppendEntries, the term and the commit offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Asks whether the recipient would vote for the sender (Ongaro's thesis, 9.6), without changing the term or vote
    /// of either.
    PreVote {
        /// The term in which the sender would be a candidate.
        term: Term,
        /// The end of the sender's log.
        log: LogEnd,
        /// The membership known to the sender.
        membership: Membership,
    },
    /// The response to [`Message::PreVote`].
    PreVoteAnswer {
        /// The responder's term.
        term: Term,
        /// The term for which the pre-vote was requested.
        ///
        /// The field has a second use. A member that may have lost acknowledged data cannot compare logs reliably, so
        /// it grants its vote conditionally: the vote counts only if all other voters grant theirs too. The member
        /// always sends a conditional grant as a `PreVoteAnswer`, even for a real vote, and marks it by setting this
        /// field:
        ///
        /// - to 0, if it responds to a pre-vote;
        /// - to its own term ([`Message::PreVoteAnswer::term`]), if it responds to a real vote.
        ///
        asked: Term,
        /// Whether the responder would grant its vote.
        granted: bool,
        /// The membership known to the responder. A candidate with an older membership learns the newer one from it.
        /// Otherwise, if one member had the longer log and another the newer membership, each could refuse to vote for
        /// the other forever.
        membership: Membership,
    },
    /// Raft's RequestVote.
    Vote {
        /// RequestVote's `term`.
        term: Term,
        /// RequestVote's `lastLogTerm` and `lastLogIndex`; its `candidateId` is the sender.
        log: LogEnd,
        /// The membership known to the candidate.
        membership: Membership,
        /// Whether this election is a leadership transfer ([`Message::TakeOver`]). Voters then vote even if they have
        /// recently received a heartbeat from the old leader.
        takes_over: bool,
    },
    /// The response to [`Message::Vote`]. A granted vote is persisted before it is sent.
    VoteAnswer {
        /// The responder's term.
        term: Term,
        /// Whether the vote is granted (Raft's `voteGranted`).
        granted: bool,
    },
    /// The leader's heartbeat, which is Raft's empty AppendEntries.
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The send time by the leader's monotonic clock. Followers only echo it in their response.
        sent: Moment,
        /// The commit log offset up to which the log is committed (Raft's `leaderCommit`).
        committed: PhysicalOffset,
        /// The membership that the leader has persisted.
        membership: Membership,
    },
    /// The response to [`Message::Heartbeat`]. It confirms that the follower has persisted the term and membership, and
    /// will vote for no other member during the minimum election timeout (`election_min_millis`).
    HeartbeatAnswer {
        /// The responder's term. If it is above the leader's term, the leader steps down.
        term: Term,
        /// The send time, echoed from the heartbeat.
        sent: Moment,
        /// The version of the membership that the responder has persisted.
        membership: MembershipId,
        /// Whether the responder has disk space for more log data. A member without space should not become leader.
        has_room: bool,
    },
    /// Leadership transfer: the leader asks its successor to start an election at once (TimeoutNow in Ongaro's thesis,
    /// 3.10).
    TakeOver {
        /// The leader's term.
        term: Term,
    },
}

impl Message {
    /// Returns the term that the message carries.
    #[must_use]
    pub fn term(&self) -> Term {
        match self {
            Message::PreVote { term, .. }
            | Message::PreVoteAnswer { term, .. }
            | Message::Vote { term, .. }
            | Message::VoteAnswer { term, .. }
            | Message::Heartbeat { term, .. }
            | Message::HeartbeatAnswer { term, .. }
            | Message::TakeOver { term } => *term,
        }
    }
}
