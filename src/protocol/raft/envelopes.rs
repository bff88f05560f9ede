//! Envelopes: messages of several groups on the one stream between two containers, many in one frame.

use std::sync::Arc;

use super::codec::Reader;
use super::{MemberId, Message, MessageError};

/// The first four bytes of a stream of members; as the beginning of an offset negative, and none of [`crate::protocol::ha::GREETING`].
pub const GREETING: i32 = i32::from_be_bytes([0x8D, b'Q', b'M', b'B']);

/// Version of everything on the stream.
pub const VERSION: u16 = 1;

/// Bytes of a greeting.
pub const GREETING_BYTES: usize = 24;

/// Bytes before the envelopes of a frame: how many follow, how many envelopes.
pub const FRAME_HEAD_BYTES: usize = 6;

/// Bytes of a frame at most, its length included.
pub const FRAME_BYTES_MAX: usize = 1 << 20;

/// Envelopes of one frame at most.
pub const ENVELOPES_MAX: usize = 1_024;

/// Bytes of a group's name at most (Java's topic and group names have 255 at most).
pub const GROUP_BYTES_MAX: usize = 255;

/// A message of one group on its way between two containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// `dLegerGroup`.
    pub group: Arc<str>,
    /// Who says it.
    pub from: MemberId,
    /// To whom.
    pub to: MemberId,
    /// What.
    pub message: Message,
}

/// What each side of a stream says first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The container's process: drawn at its start, so that a stream to oneself and a new life are noticed.
    pub container: u128,
}

/// Bytes that are no frame of envelopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// Another beginning.
    #[error("not the greeting of a member")]
    Greeting,
    /// A later version.
    #[error("the other side speaks version {0} of the members' protocol, this program version {VERSION}")]
    Version(u16),
    /// A frame is longer than [`FRAME_BYTES_MAX`] or shorter than its head.
    #[error("a frame of members announces {0} bytes")]
    Length(u32),
    /// More envelopes than [`ENVELOPES_MAX`].
    #[error("a frame of members announces {0} envelopes")]
    Count(u16),
    /// The name of a group is empty, too long or not UTF-8.
    #[error("not the name of a group")]
    Group,
    /// An envelope holds no message.
    #[error(transparent)]
    Message(#[from] MessageError),
}

impl Greeting {
    /// As bytes.
    #[must_use]
    pub fn encode(self) -> [u8; GREETING_BYTES] {
        let mut bytes = [0; GREETING_BYTES];
        bytes[..4].copy_from_slice(&GREETING.to_be_bytes());
        bytes[4..6].copy_from_slice(&VERSION.to_be_bytes());
        bytes[8..].copy_from_slice(&self.container.to_be_bytes());
        bytes
    }

    /// From bytes.
    ///
    /// # Errors
    /// [`EnvelopeError::Greeting`] or [`EnvelopeError::Version`].
    pub fn decode(bytes: &[u8; GREETING_BYTES]) -> Result<Greeting, EnvelopeError> {
        let mut reader = Reader(bytes);
        if reader.take().map(i32::from_be_bytes)? != GREETING {
            return Err(EnvelopeError::Greeting);
        }
        let (version, _flags) = (reader.u16()?, reader.u16()?);
        match version {
            VERSION => Ok(Greeting { container: reader.take().map(u128::from_be_bytes)? }),
            other => Err(EnvelopeError::Version(other)),
        }
    }
}

/// Appends one frame to `out` with as many of the envelopes as it may hold, from the first on: how many that were.
///
/// An envelope whose group has no lawful name is left out and counts as taken.
pub fn encode_frame(envelopes: &[Envelope], out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME_HEAD_BYTES]);
    let (mut taken, mut count) = (0, 0_u16);
    for envelope in envelopes.iter().take(ENVELOPES_MAX) {
        let before = out.len();
        let is_valid = put_envelope(envelope, out);
        if out.len() - start > FRAME_BYTES_MAX {
            out.truncate(before);
            break;
        }
        taken += 1;
        count += u16::from(is_valid);
    }
    // At most FRAME_BYTES_MAX.
    let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    out[start + 4..start + 6].copy_from_slice(&count.to_be_bytes());
    taken
}

/// `group length u16 | group | from u32 | to u32 | message length u16 | message`.
fn put_envelope(envelope: &Envelope, out: &mut Vec<u8>) -> bool {
    let Envelope { group, from, to, message } = envelope;
    if !put_group(group, out) {
        return false;
    }
    out.extend_from_slice(&from.0.to_be_bytes());
    out.extend_from_slice(&to.0.to_be_bytes());
    let at = out.len();
    out.extend_from_slice(&[0; 2]);
    message.encode(out);
    // MEMBERS_MAX bounds it to some 200 bytes.
    let length = u16::try_from(out.len() - at - 2).unwrap_or(u16::MAX);
    out[at..at + 2].copy_from_slice(&length.to_be_bytes());
    true
}

/// The length of the frame that `bytes` begin with, its first four bytes included; `None` while those are not all there.
///
/// # Errors
/// [`EnvelopeError::Length`].
pub fn frame_length(bytes: &[u8]) -> Result<Option<usize>, EnvelopeError> {
    let Some(first) = bytes.first_chunk() else { return Ok(None) };
    let declared_length = u32::from_be_bytes(*first);
    match usize::try_from(declared_length) {
        Ok(length) if (FRAME_HEAD_BYTES - 4..=FRAME_BYTES_MAX - 4).contains(&length) => Ok(Some(length + 4)),
        _ => Err(EnvelopeError::Length(declared_length)),
    }
}

/// The envelopes of one whole frame, its length included.
///
/// # Errors
/// [`EnvelopeError`]; the stream cannot be trusted any more.
pub fn decode_frame(frame: &[u8]) -> Result<Vec<Envelope>, EnvelopeError> {
    let mut reader = Reader(frame);
    let declared_length: u32 = reader.take().map(u32::from_be_bytes)?;
    if usize::try_from(declared_length).ok() != Some(reader.0.len()) {
        return Err(EnvelopeError::Length(declared_length));
    }
    let count = reader.u16()?;
    if usize::from(count) > ENVELOPES_MAX {
        return Err(EnvelopeError::Count(count));
    }
    let mut envelopes = Vec::new();
    for _ in 0..count {
        envelopes.push(envelope(&mut reader)?);
    }
    match reader.0.len() {
        0 => Ok(envelopes),
        left => Err(MessageError::Long(left).into()),
    }
}

/// `length u16 | UTF-8`; nothing, and `false`, when the name is not lawful.
pub(super) fn put_group(group: &str, out: &mut Vec<u8>) -> bool {
    let valid_length = u16::try_from(group.len()).ok().filter(|_| (1..=GROUP_BYTES_MAX).contains(&group.len()));
    let Some(length) = valid_length else { return false };
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(group.as_bytes());
    true
}

pub(super) fn group<'b>(reader: &mut Reader<'b>) -> Result<&'b str, EnvelopeError> {
    let length = usize::from(reader.u16()?);
    if !(1..=GROUP_BYTES_MAX).contains(&length) {
        return Err(EnvelopeError::Group);
    }
    std::str::from_utf8(reader.slice(length)?).map_err(|_| EnvelopeError::Group)
}

fn envelope(reader: &mut Reader<'_>) -> Result<Envelope, EnvelopeError> {
    let group = group(reader)?;
    let (from, to) = (reader.member()?, reader.member()?);
    let length = usize::from(reader.u16()?);
    Ok(Envelope { group: group.into(), from, to, message: Message::decode(reader.slice(length)?)? })
}
