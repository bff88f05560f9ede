//! Envelopes, which multiplex the Raft messages of several groups on the single connection (the "stream") between two
//! containers, that is, two mqcontainer processes. An envelope is one message with its group, sender and recipient, and
//! one frame holds many envelopes. "Greeting" means the handshake of the stream.

use std::sync::Arc;

use super::codec::Reader;
use super::{MemberId, Message, MessageError};

/// The magic number that starts a stream of Raft messages. The stream shares the HA port with replication, so the
/// number must differ from the first bytes that a slave sends. It is negative so that it cannot be mistaken for the
/// offset that a Java slave sends first. An mqcontainer slave first sends another magic number,
/// [`crate::ha::GREETING`].
pub const GREETING: i32 = i32::from_be_bytes([0x8D, b'Q', b'M', b'B']);

/// The protocol version, which covers the handshake, the frames and the messages.
pub const VERSION: u16 = 1;

/// Size of the handshake in bytes: `magic number i32 | version u16 | flags u16 | container id u128`.
pub const GREETING_BYTES: usize = 24;

/// Size of a frame header: `length u32 | number of envelopes u16`. The length excludes its own four bytes.
pub const FRAME_HEAD_BYTES: usize = 6;

/// Maximum size of a frame in bytes, including its length field.
pub const FRAME_BYTES_MAX: usize = 1 << 20;

/// Maximum number of envelopes in a frame.
pub const ENVELOPES_MAX: usize = 1_024;

/// Maximum length of a Raft group's name in bytes.
pub const GROUP_BYTES_MAX: usize = 255;

/// A Raft message with its group, sender and recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The name of the Raft group (`dLegerGroup`).
    pub group: Arc<str>,
    /// The sender.
    pub from: MemberId,
    /// The recipient.
    pub to: MemberId,
    /// The Raft message.
    pub message: Message,
}

/// The handshake that each side sends first on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// A random id that the container chooses at startup. It lets a container detect that it has connected to itself,
    /// or that its peer has restarted.
    pub container: u128,
}

/// An error in decoding a handshake or a frame of envelopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The stream does not start with the magic number.
    #[error("invalid handshake on a Raft connection")]
    Greeting,
    /// The peer uses an unsupported protocol version.
    #[error("the peer uses version {0} of the Raft message protocol; this container supports version {VERSION}")]
    Version(u16),
    /// A frame is longer than [`FRAME_BYTES_MAX`] or shorter than its header.
    #[error("a Raft frame has the invalid length of {0} bytes")]
    Length(u32),
    /// More envelopes than [`ENVELOPES_MAX`].
    #[error("a Raft frame has too many entries: {0}")]
    Count(u16),
    /// The name of a group is empty, too long or not UTF-8.
    #[error("invalid group name")]
    Group,
    /// An envelope holds an invalid message.
    #[error(transparent)]
    Message(#[from] MessageError),
}

impl Greeting {
    /// Encodes the handshake.
    #[must_use]
    pub fn encode(self) -> [u8; GREETING_BYTES] {
        let mut bytes = [0; GREETING_BYTES];
        bytes[..4].copy_from_slice(&GREETING.to_be_bytes());
        bytes[4..6].copy_from_slice(&VERSION.to_be_bytes());
        bytes[8..].copy_from_slice(&self.container.to_be_bytes());
        bytes
    }

    /// Decodes the handshake.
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

/// Appends one frame to `out` with as many of the leading envelopes as fit, and returns how many were consumed.
///
/// An envelope with an invalid group name is dropped and counts as consumed.
pub fn encode_frame(envelopes: &[Envelope], out: &mut Vec<u8>) -> usize {
    let frame_start = out.len();
    out.extend_from_slice(&[0; FRAME_HEAD_BYTES]);
    let (mut consumed, mut encoded_count) = (0, 0_u16);
    for envelope in envelopes.iter().take(ENVELOPES_MAX) {
        let envelope_start = out.len();
        let is_valid = put_envelope(envelope, out);
        if out.len() - frame_start > FRAME_BYTES_MAX {
            out.truncate(envelope_start);
            break;
        }
        consumed += 1;
        encoded_count += u16::from(is_valid);
    }
    // The length is at most `FRAME_BYTES_MAX`, so it fits.
    let length = u32::try_from(out.len() - frame_start - 4).unwrap_or(u32::MAX);
    out[frame_start..frame_start + 4].copy_from_slice(&length.to_be_bytes());
    out[frame_start + 4..frame_start + 6].copy_from_slice(&encoded_count.to_be_bytes());
    consumed
}

/// Appends `group length u16 | group | from u32 | to u32 | message length u16 | message`. Appends nothing and returns
/// `false` if the group name is invalid.
fn put_envelope(envelope: &Envelope, out: &mut Vec<u8>) -> bool {
    let Envelope { group, from, to, message } = envelope;
    if !put_group(group, out) {
        return false;
    }
    out.extend_from_slice(&from.0.to_be_bytes());
    out.extend_from_slice(&to.0.to_be_bytes());
    put_message(message, out);
    true
}

/// Appends `message length u16 | message`.
pub(super) fn put_message(message: &Message, out: &mut Vec<u8>) {
    let length_position = out.len();
    out.extend_from_slice(&[0; 2]);
    message.encode(out);
    // A group has at most `MEMBERS_MAX` members, which limits a message to about 200 bytes. The length therefore fits.
    let length = u16::try_from(out.len() - length_position - 2).unwrap_or(u16::MAX);
    out[length_position..length_position + 2].copy_from_slice(&length.to_be_bytes());
}

/// Returns the length of the frame at the start of `bytes`, including its four-byte length field, or `None` if that
/// field is incomplete.
///
/// # Errors
/// [`EnvelopeError::Length`].
pub fn frame_length(bytes: &[u8]) -> Result<Option<usize>, EnvelopeError> {
    let Some(length_field) = bytes.first_chunk() else { return Ok(None) };
    let declared_length = u32::from_be_bytes(*length_field);
    match usize::try_from(declared_length) {
        Ok(length) if (FRAME_HEAD_BYTES - 4..=FRAME_BYTES_MAX - 4).contains(&length) => Ok(Some(length + 4)),
        _ => Err(EnvelopeError::Length(declared_length)),
    }
}

/// Decodes the envelopes of one complete frame. `frame` includes the length field.
///
/// # Errors
/// [`EnvelopeError`]; the caller must then close the stream.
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
        envelopes.push(read_envelope(&mut reader)?);
    }
    match reader.0.len() {
        0 => Ok(envelopes),
        trailing_bytes => Err(MessageError::Long(trailing_bytes).into()),
    }
}

/// Appends a group name as `length u16 | UTF-8`. Appends nothing and returns `false` if the name is empty or too long.
pub(super) fn put_group(group: &str, out: &mut Vec<u8>) -> bool {
    let valid_length = u16::try_from(group.len()).ok().filter(|_| (1..=GROUP_BYTES_MAX).contains(&group.len()));
    let Some(length) = valid_length else { return false };
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(group.as_bytes());
    true
}

/// Reads a group name that `put_group` has written.
pub(super) fn read_group<'b>(reader: &mut Reader<'b>) -> Result<&'b str, EnvelopeError> {
    let length = usize::from(reader.u16()?);
    if !(1..=GROUP_BYTES_MAX).contains(&length) {
        return Err(EnvelopeError::Group);
    }
    std::str::from_utf8(reader.slice(length)?).map_err(|_| EnvelopeError::Group)
}

fn read_envelope(reader: &mut Reader<'_>) -> Result<Envelope, EnvelopeError> {
    let group = read_group(reader)?;
    let (from, to) = (reader.member()?, reader.member()?);
    let length = usize::from(reader.u16()?);
    Ok(Envelope { group: group.into(), from, to, message: Message::decode(reader.slice(length)?)? })
}
