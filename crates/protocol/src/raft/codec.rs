//! Big-endian encoding of Raft messages. A message carries no format version, because the stream's handshake states it.
//! Each line below gives a message, its first byte and its fields. A message whose name ends in `Answer` is a response,
//! and `TakeOver` starts a leadership transfer. `sent` is the leader's send time, `committed` is its commit offset,
//! `log` is the end of the sender's log, and `id` identifies a membership by its term and version.
//!
//! ```text
//! PreVote 1          term i32 | log | membership
//! PreVoteAnswer 2    term i32 | requested term i32 | granted u8 | membership
//! Vote 3             term i32 | log | leadership transfer u8 | membership
//! VoteAnswer 4       term i32 | granted u8
//! Heartbeat 5        term i32 | sent i64 | committed i64 | membership
//! HeartbeatAnswer 6  term i32 | sent i64 | id | has disk space u8
//! TakeOver 7         term i32
//! log = epoch i32 | end i64      id = term i32 | version u64
//! membership = id | voter count u8 | learner count u8 | voter ids (u32 each) | learner ids (u32 each)
//! ```
//!
//! Member lists must be in ascending order and booleans must be 0 or 1, so that each message has exactly one encoding.

use std::collections::BTreeSet;

use super::{LogEnd, MEMBERS_MAX, MemberId, Membership, MembershipId, Message, Term};
use crate::ids::{Moment, PhysicalOffset};

/// An error in decoding a Raft message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The bytes end before the message does.
    #[error("the Raft message is truncated")]
    Short,
    /// This many bytes are left over after the message.
    #[error("{0} bytes follow a message")]
    Long(usize),
    /// The first byte is not a known message kind.
    #[error("unknown Raft message kind {0}")]
    Kind(u8),
    /// The membership has more than [`MEMBERS_MAX`] members, is not in ascending order, or lists a member as both voter
    /// and learner.
    #[error("invalid member list")]
    Members,
    /// The byte of a boolean (a truth value) is neither 0 nor 1.
    #[error("{0} is neither true nor false")]
    Truth(u8),
    /// A term or a log offset is negative.
    #[error("a term or a position is below zero")]
    Negative,
}

impl Message {
    /// Appends the encoded message to `out`.
    ///
    /// # Panics
    /// If the membership has more than [`MEMBERS_MAX`] members, which the Raft state never allows.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.kind());
        put_term(self.term(), out);
        match self {
            Message::PreVote { log, membership, .. } => {
                put_log_end(*log, out);
                put_membership(membership, out);
            }
            Message::PreVoteAnswer { asked: requested_term, granted, membership, .. } => {
                put_term(*requested_term, out);
                out.push(u8::from(*granted));
                put_membership(membership, out);
            }
            Message::Vote { log, membership, takes_over: is_transfer, .. } => {
                put_log_end(*log, out);
                out.push(u8::from(*is_transfer));
                put_membership(membership, out);
            }
            Message::VoteAnswer { granted, .. } => out.push(u8::from(*granted)),
            Message::Heartbeat { sent, committed, membership, .. } => {
                out.extend_from_slice(&sent.0.to_be_bytes());
                out.extend_from_slice(&committed.0.to_be_bytes());
                put_membership(membership, out);
            }
            Message::HeartbeatAnswer { sent, membership, has_room: has_disk_space, .. } => {
                out.extend_from_slice(&sent.0.to_be_bytes());
                put_membership_id(*membership, out);
                out.push(u8::from(*has_disk_space));
            }
            Message::TakeOver { .. } => {}
        }
    }

    /// Decodes `bytes`, which must hold exactly one message.
    ///
    /// # Errors
    /// [`MessageError`].
    pub fn decode(bytes: &[u8]) -> Result<Message, MessageError> {
        let mut reader = Reader(bytes);
        let kind = reader.u8()?;
        let term = reader.term()?;
        let message = match kind {
            1 => Message::PreVote { term, log: reader.log_end()?, membership: reader.membership()? },
            2 => {
                let (requested_term, granted) = (reader.term()?, reader.bool()?);
                Message::PreVoteAnswer { term, asked: requested_term, granted, membership: reader.membership()? }
            }
            3 => {
                let (log, is_transfer) = (reader.log_end()?, reader.bool()?);
                Message::Vote { term, log, membership: reader.membership()?, takes_over: is_transfer }
            }
            4 => Message::VoteAnswer { term, granted: reader.bool()? },
            5 => {
                let (sent, committed) = (Moment(reader.i64()?), reader.physical_offset()?);
                Message::Heartbeat { term, sent, committed, membership: reader.membership()? }
            }
            6 => {
                let (sent, membership) = (Moment(reader.i64()?), reader.membership_id()?);
                Message::HeartbeatAnswer { term, sent, membership, has_room: reader.bool()? }
            }
            7 => Message::TakeOver { term },
            other => return Err(MessageError::Kind(other)),
        };
        match reader.0.len() {
            0 => Ok(message),
            trailing_bytes => Err(MessageError::Long(trailing_bytes)),
        }
    }

    /// Returns the first byte of the encoding, which identifies the variant.
    fn kind(&self) -> u8 {
        match self {
            Message::PreVote { .. } => 1,
            Message::PreVoteAnswer { .. } => 2,
            Message::Vote { .. } => 3,
            Message::VoteAnswer { .. } => 4,
            Message::Heartbeat { .. } => 5,
            Message::HeartbeatAnswer { .. } => 6,
            Message::TakeOver { .. } => 7,
        }
    }
}

fn put_term(term: Term, out: &mut Vec<u8>) {
    out.extend_from_slice(&term.0.to_be_bytes());
}

fn put_log_end(log: LogEnd, out: &mut Vec<u8>) {
    put_term(log.epoch, out);
    out.extend_from_slice(&log.end.0.to_be_bytes());
}

fn put_membership_id(id: MembershipId, out: &mut Vec<u8>) {
    put_term(id.term, out);
    out.extend_from_slice(&id.version.to_be_bytes());
}

fn put_membership(membership: &Membership, out: &mut Vec<u8>) {
    let Membership { id, voters, learners } = membership;
    assert!(voters.len() + learners.len() <= MEMBERS_MAX, "a group has at most {MEMBERS_MAX} members");
    put_membership_id(*id, out);
    for list in [voters, learners] {
        // The length is at most `MEMBERS_MAX`, so it fits.
        out.push(u8::try_from(list.len()).unwrap_or(u8::MAX));
    }
    for member in voters.iter().chain(learners) {
        out.extend_from_slice(&member.0.to_be_bytes());
    }
}

/// A cursor over the bytes that have not been read yet.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take<const N: usize>(&mut self) -> Result<[u8; N], MessageError> {
        let (first, rest) = self.0.split_first_chunk().ok_or(MessageError::Short)?;
        self.0 = rest;
        Ok(*first)
    }

    pub(super) fn slice(&mut self, length: usize) -> Result<&'a [u8], MessageError> {
        let (first, rest) = self.0.split_at_checked(length).ok_or(MessageError::Short)?;
        self.0 = rest;
        Ok(first)
    }

    pub(super) fn u8(&mut self) -> Result<u8, MessageError> {
        self.take().map(|[byte]| byte)
    }

    pub(super) fn u16(&mut self) -> Result<u16, MessageError> {
        self.take().map(u16::from_be_bytes)
    }

    pub(super) fn member(&mut self) -> Result<MemberId, MessageError> {
        self.take().map(|bytes| MemberId(u32::from_be_bytes(bytes)))
    }

    fn i64(&mut self) -> Result<i64, MessageError> {
        self.take().map(i64::from_be_bytes)
    }

    pub(super) fn physical_offset(&mut self) -> Result<PhysicalOffset, MessageError> {
        match self.i64()? {
            negative if negative < 0 => Err(MessageError::Negative),
            offset => Ok(PhysicalOffset(offset)),
        }
    }

    fn term(&mut self) -> Result<Term, MessageError> {
        match self.take().map(i32::from_be_bytes)? {
            negative if negative < 0 => Err(MessageError::Negative),
            term => Ok(Term(term)),
        }
    }

    fn bool(&mut self) -> Result<bool, MessageError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            // `Truth` is the error for an invalid boolean.
            other => Err(MessageError::Truth(other)),
        }
    }

    fn log_end(&mut self) -> Result<LogEnd, MessageError> {
        Ok(LogEnd { epoch: self.term()?, end: self.physical_offset()? })
    }

    fn membership_id(&mut self) -> Result<MembershipId, MessageError> {
        Ok(MembershipId { term: self.term()?, version: self.take().map(u64::from_be_bytes)? })
    }

    fn membership(&mut self) -> Result<Membership, MessageError> {
        let id = self.membership_id()?;
        let (voter_count, learner_count) = (usize::from(self.u8()?), usize::from(self.u8()?));
        if voter_count + learner_count > MEMBERS_MAX {
            return Err(MessageError::Members);
        }
        let membership = Membership { id, voters: self.members(voter_count)?, learners: self.members(learner_count)? };
        match membership.voters.is_disjoint(&membership.learners) {
            true => Ok(membership),
            false => Err(MessageError::Members),
        }
    }

    /// Reads `count` member ids, which must be in strictly ascending order.
    pub(super) fn members(&mut self, count: usize) -> Result<BTreeSet<MemberId>, MessageError> {
        let mut members = BTreeSet::new();
        for _ in 0..count {
            let member = self.member()?;
            if members.last().is_some_and(|last| *last >= member) {
                return Err(MessageError::Members);
            }
            members.insert(member);
        }
        Ok(members)
    }
}
