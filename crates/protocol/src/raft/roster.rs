//! The roster, which lists the Raft members that a container (one mqcontainer process) hosts. A container sends its
//! roster to every peer after the connection's handshake, and again in full whenever the roster changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::MemberId;
use super::codec::Reader;
use super::framing::{FRAME_HEAD_BYTES, FramingError, put_group, read_group};

/// The kind of a roster frame.
pub(super) const ROSTER_MARKER: u16 = u16::MAX;

/// Maximum number of members in a roster.
pub const ROSTER_MAX: usize = 1_024;

/// The members in one container: the incarnation of each, by group name and member id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster(pub BTreeMap<(Arc<str>, MemberId), Incarnation>);

/// The incarnation of a member, which increases whenever the container restarts the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation(pub u32);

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

    /// Decodes what follows the header of a roster frame.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Roster, FramingError> {
        let count = reader.u16()?;
        if usize::from(count) > ROSTER_MAX {
            return Err(FramingError::Count(count));
        }
        let mut roster = Roster::default();
        for _ in 0..count {
            let (group, member) = (read_group(reader)?, reader.member()?);
            roster.0.insert((group.into(), member), Incarnation(reader.take().map(u32::from_be_bytes)?));
        }
        Ok(roster)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Frame, frame_length};
    use super::*;

    /// Builds a roster from (group, member id, incarnation) tuples.
    fn roster(members: &[(&str, u32, u32)]) -> Roster {
        let entry = |(group, member, incarnation): &(&str, u32, u32)| {
            (((*group).into(), MemberId(*member)), Incarnation(*incarnation))
        };
        Roster(members.iter().map(entry).collect())
    }

    #[test]
    fn rosters_round_trip() {
        for roster in [Roster::default(), roster(&[("g", 0, 1), ("g", 2, u32::MAX), ("other group", 1, 7)])] {
            let mut bytes = Vec::new();
            roster.encode(&mut bytes);
            assert_eq!(frame_length(&bytes), Ok(Some(bytes.len())));
            assert_eq!(Frame::decode(&bytes), Ok(Frame::Roster(roster)));
        }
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
        assert_eq!(Frame::decode(&[&bytes[..], &[0]].concat()), Err(FramingError::Length(26)));
        bytes[6..8].copy_from_slice(&u16::try_from(ROSTER_MAX + 1).unwrap().to_be_bytes());
        assert_eq!(Frame::decode(&bytes), Err(FramingError::Count(1_025)));
    }
}
