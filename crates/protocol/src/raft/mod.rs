//! Raft messages between the members of a DLedger group, and their encoding. The module does no I/O.
//!
//! ```text
//! GREETING i32 | version u16 | flags u16 | container u128   the handshake, once in each direction
//! length u32 | 0xFFFF u16 | count u16 | count x member      the roster (roster.rs): after the handshake, and on change
//! length u32 | 0xFFFE u16 | count u16 | count x parcel      a batch of messages for the other container (parcels.rs)
//! length u32 | 0 u16                                        a keepalive
//! ```
//!
//! A container is one mqcontainer process, and one connection carries the messages of all groups between two
//! containers. The roster lists the members that the sender hosts. A parcel is one message (codec.rs) with its group,
//! sender, recipient and gossip. `GREETING` is a magic number.
//!
//! The types are defined here because they are sent over the wire; the top-level `raft` module documents the algorithm.
//! Invariants: `decode(encode(x)) == x`; no input causes a panic or an allocation out of proportion to the input's
//! size.

mod codec;
mod framing;
mod membership;
mod message;
mod parcels;
mod roster;

#[cfg(test)]
mod tests;

use std::fmt;

use super::ids::PhysicalOffset;

pub use codec::MessageError;
pub use framing::{
    FRAME_BYTES_MAX, FRAME_HEAD_BYTES, Frame, FramingError, GREETING, GREETING_BYTES, GROUP_BYTES_MAX, Greeting,
    KEEPALIVE, VERSION, frame_length,
};
pub use membership::{ChangeRefused, MEMBERS_MAX, MemberChange, Membership, MembershipId};
pub use message::Message;
pub use parcels::{ConfiguredMembers, Content, Gossip, HighWaterMark, HighWaterMarks, PARCELS_MAX, Parcel};
pub use roster::{Incarnation, ROSTER_MAX, Roster};

/// A Raft term (`currentTerm`). It is also the number of the [`super::ha::Epoch`], the section of the commit log that
/// the term's leader writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub i32);

impl Term {
    /// Returns the next term.
    ///
    /// # Panics
    /// After two billion elections.
    #[must_use]
    pub fn next(self) -> Term {
        assert!(self.0 < i32::MAX, "the terms of this group are used up");
        Term(self.0 + 1)
    }
}

/// The id of a member within its group. It is the number in `dLegerSelfId`, so `n0` is 0. Java's `DLedgerCommitLog`
/// parses the same number, and adds 1 to get the broker id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u32);

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for MemberId {
    /// Formats the id as in `dLegerPeers`, such as `n0`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// The end of a log as an election compares it: first by term, then by offset, like Raft's (lastLogTerm, lastLogIndex).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogEnd {
    /// The term in which the log's last byte was written; 0 for an empty log.
    pub epoch: Term,
    /// The offset up to which the log has been written.
    pub end: PhysicalOffset,
}
