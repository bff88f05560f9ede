//! The roster, which lists the Raft members that a container (one mqcontainer process) hosts. A container sends its
//! roster to every peer after the connection's handshake, and again in full whenever the roster changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::codec::Reader;
use super::envelopes::{EnvelopeError, FRAME_HEAD_BYTES, put_group, read_group};
use super::{Envelope, MemberId, decode_frame};

/// Marks a roster frame. Other frames have their envelope count in this position, and that is at most
/// [`super::ENVELOPES_MAX`].
const ROSTER_MARKER: u16 = u16::MAX;

/// Maximum number of members in a roster.
pub const ROSTER_MAX: usize = 1_024;

/// The members in one container: the incarnation of each, by group name and member id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster(pub BTreeMap<(Arc<str>, MemberId), Incarnation>);

/// The incarnation of a member, which increases whenever the container restarts the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation(pub u32);

/// A frame that follows the handshake on a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A batch of envelopes, each of which holds one Raft message with its group, sender and recipient. "Letter" is the
    /// former name of an envelope. An empty batch is a keepalive.
    Letters(Vec<Envelope>),
    /// The members that the sending container hosts now.
    Roster(Roster),
}

impl Roster {
    /// Appends the roster as one frame: `length u32 | 0xFFFF u16 | count u16 | count x (group u16 + UTF-8, member u32,
    /// incarnation u32)`. Groups with an invalid name and members beyond [`ROSTER_MAX`] are omitted.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; FRAME_HEAD_BYTES + 2]);
        let mut count = 0_u16;
        for ((group, member), incarnation) in &self.0 {
            if usize::from(count) == ROSTER_MAX || !put_group(group, out) {
                continue;
            }
            out.extend_from_slice(&member.0.to_be_bytes());
            out.extend_from_slice(&incarnation.0.to_be_bytes());
            count += 1;
        }
        // The length is at most `ROSTER_MAX` times about 300 bytes, so it fits in a `u32`.
        let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        out[start + 4..start + 6].copy_from_slice(&ROSTER_MARKER.to_be_bytes());
        out[start + 6..start + 8].copy_from_slice(&count.to_be_bytes());
    }
}

impl Frame {
    /// Decodes one complete frame, whose length [`super::frame_length`] returned.
    ///
    /// # Errors
    /// Returns an [`EnvelopeError`] if the frame is malformed. The rest of the stream then cannot be trusted.
    pub fn decode(frame: &[u8]) -> Result<Frame, EnvelopeError> {
        let mut reader = Reader(frame);
        let length: u32 = reader.take().map(u32::from_be_bytes)?;
        if reader.u16()? != ROSTER_MARKER {
            return decode_frame(frame).map(Frame::Letters);
        }
        let count = reader.u16()?;
        if usize::from(count) > ROSTER_MAX {
            return Err(EnvelopeError::Count(count));
        }
        let mut roster = Roster::default();
        for _ in 0..count {
            let (group, member) = (read_group(&mut reader)?, reader.member()?);
            roster.0.insert((group.into(), member), Incarnation(reader.take().map(u32::from_be_bytes)?));
        }
        if reader.0.is_empty() { Ok(Frame::Roster(roster)) } else { Err(EnvelopeError::Length(length)) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Message, Term, encode_frame, frame_length};
    use super::*;

    /// Builds a roster from (group, member id, incarnation) tuples.
    fn roster(members: &[(&str, u32, u32)]) -> Roster {
        let entry = |(group, member, incarnation): &(&str, u32, u32)| {
            (((*group).into(), MemberId(*member)), Incarnation(*incarnation))
        };
        Roster(members.iter().map(entry).collect())
    }

    #[test]
    fn roster_and_envelope_frames_round_trip() {
        let check = |frame: Frame| {
            let mut bytes = Vec::new();
            match &frame {
                Frame::Roster(roster) => roster.encode(&mut bytes),
                Frame::Letters(envelopes) => assert_eq!(encode_frame(envelopes, &mut bytes), envelopes.len()),
            }
            assert_eq!(frame_length(&bytes), Ok(Some(bytes.len())));
            assert_eq!(Frame::decode(&bytes), Ok(frame));
        };
        check(Frame::Roster(Roster::default()));
        check(Frame::Roster(roster(&[("g", 0, 1), ("g", 2, u32::MAX), ("other group", 1, 7)])));
        let message = Message::TakeOver { term: Term(7) };
        check(Frame::Letters(vec![Envelope { group: "g".into(), from: MemberId(1), to: MemberId(0), message }]));
        check(Frame::Letters(vec![]));
    }

    #[test]
    fn malformed_rosters_are_rejected_without_panic() {
        let mut bytes = Vec::new();
        roster(&[("g", 0, 1), ("h", 1, 1)]).encode(&mut bytes);
        for at in 0..bytes.len() {
            assert!(Frame::decode(&bytes[..at]).is_err(), "a roster truncated to {at} bytes must be rejected");
            for value in [0, 1, 0x7F, 0xFF] {
                let mut corrupted = bytes.clone();
                corrupted[at] = value;
                let _any_result = Frame::decode(&corrupted);
            }
        }
        assert_eq!(Frame::decode(&[&bytes[..], &[0]].concat()), Err(EnvelopeError::Length(26)));
        bytes[6..8].copy_from_slice(&u16::try_from(ROSTER_MAX + 1).unwrap().to_be_bytes());
        assert_eq!(Frame::decode(&bytes), Err(EnvelopeError::Count(1_025)));
    }
}
