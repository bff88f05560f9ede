//! The handshake ("greeting") and the frames of the single connection (the "stream") between two containers, that is,
//! two mqcontainer processes.

use super::codec::Reader;
use super::parcels::PARCELS_MARKER;
use super::roster::ROSTER_MARKER;
use super::{MessageError, Parcel, Roster};

/// The magic number that starts a stream of Raft messages. The stream shares the HA port with replication, so the
/// number must differ from the first bytes that a slave sends. It is negative so that it cannot be mistaken for the
/// offset that a Java slave sends first. An mqcontainer slave first sends another magic number,
/// [`crate::ha::GREETING`].
pub const GREETING: i32 = i32::from_be_bytes([0x8D, b'Q', b'M', b'B']);

/// The protocol version, which covers the handshake, the frames and the messages.
pub const VERSION: u16 = 1;

/// Size of the handshake in bytes: `magic number i32 | version u16 | flags u16 | container id u128`.
pub const GREETING_BYTES: usize = 24;

/// The position of the handshake's flags.
const FLAGS_AT: usize = 7;

/// The flags that announce parcels of all kinds. Release 0.1.5 sends a format that we do not read to a peer without them.
const ACCEPTS_PARCELS: u8 = 0b11;

const OFFERS_CLUSTER_ID: u8 = 0x80;

/// Size of a frame header: `length u32 | kind u16`. The length excludes its own four bytes.
pub const FRAME_HEAD_BYTES: usize = 6;

/// The frame that an idle stream sends.
pub const KEEPALIVE: [u8; FRAME_HEAD_BYTES] = [0, 0, 0, 2, 0, 0];

/// Maximum size of a frame in bytes, including its length field.
pub const FRAME_BYTES_MAX: usize = 1 << 20;

/// Maximum length of a Raft group's name in bytes.
pub const GROUP_BYTES_MAX: usize = 255;

/// A frame that follows the handshake on a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A sign of life.
    KeepAlive,
    /// The members that the sending container hosts now.
    Roster(Roster),
    /// A batch of Raft messages.
    Parcels(Vec<Parcel>),
}

/// The handshake that each side sends first on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// A random id that the container chooses at startup. It lets a container detect that it has connected to itself,
    /// or that its peer has restarted.
    pub container: u128,
}

/// An error in decoding a handshake or a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// The stream does not start with the magic number.
    #[error("invalid handshake on a Raft connection")]
    Greeting,
    /// The peer uses an unsupported protocol version.
    #[error("the peer uses version {0} of the Raft message protocol; this container supports version {VERSION}")]
    Version(u16),
    /// The peer does not announce parcels.
    #[error("the peer runs a release that is too old for a rolling upgrade; upgrade it to 0.1.5 first, or stop it")]
    Outdated,
    /// A frame is of an unknown kind.
    #[error("a Raft frame has the unknown kind {0}")]
    Kind(u16),
    /// A frame is longer than [`FRAME_BYTES_MAX`] or shorter than its header.
    #[error("a Raft frame has the invalid length of {0} bytes")]
    Length(u32),
    /// A frame has more members or parcels than its limit.
    #[error("a Raft frame has too many entries: {0}")]
    Count(u16),
    /// The name of a group is empty, too long or not UTF-8.
    #[error("invalid group name")]
    Group,
    /// A parcel holds an invalid message.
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
        bytes[FLAGS_AT] = ACCEPTS_PARCELS;
        bytes[8..].copy_from_slice(&self.container.to_be_bytes());
        bytes
    }

    /// Decodes the handshake.
    ///
    /// # Errors
    /// [`FramingError::Greeting`], [`FramingError::Version`] or [`FramingError::Outdated`].
    pub fn decode(bytes: &[u8; GREETING_BYTES]) -> Result<Greeting, FramingError> {
        let mut reader = Reader(bytes);
        if reader.take().map(i32::from_be_bytes)? != GREETING {
            return Err(FramingError::Greeting);
        }
        let (version, _flags) = (reader.u16()?, reader.u16()?);
        match version {
            VERSION if bytes[FLAGS_AT] & ACCEPTS_PARCELS != ACCEPTS_PARCELS => Err(FramingError::Outdated),
            VERSION => Ok(Greeting { container: reader.take().map(u128::from_be_bytes)? }),
            other => Err(FramingError::Version(other)),
        }
    }

    /// Marks an encoded handshake as that of a container which sends its cluster id on request.
    pub fn offer_cluster_id(bytes: &mut [u8; GREETING_BYTES]) {
        bytes[FLAGS_AT] |= OFFERS_CLUSTER_ID;
    }

    /// Returns whether the sender of this handshake sends its cluster id on request.
    pub fn offers_cluster_id(bytes: &[u8; GREETING_BYTES]) -> bool {
        bytes[FLAGS_AT] & OFFERS_CLUSTER_ID != 0
    }
}

impl Frame {
    /// Decodes one complete frame, whose length [`frame_length`] returned.
    ///
    /// # Errors
    /// Returns an [`FramingError`] if the frame is malformed. The rest of the stream then cannot be trusted.
    pub fn decode(bytes: &[u8]) -> Result<Frame, FramingError> {
        let mut reader = Reader(bytes);
        let length: u32 = reader.take().map(u32::from_be_bytes)?;
        if usize::try_from(length).ok() != Some(reader.0.len()) {
            return Err(FramingError::Length(length));
        }
        let frame = match reader.u16()? {
            0 => Frame::KeepAlive,
            ROSTER_MARKER => Frame::Roster(Roster::decode(&mut reader)?),
            PARCELS_MARKER => Frame::Parcels(Parcel::decode_batch(&mut reader)?),
            other => return Err(FramingError::Kind(other)),
        };
        match reader.0.len() {
            0 => Ok(frame),
            trailing_bytes => Err(MessageError::Long(trailing_bytes).into()),
        }
    }
}

/// Returns the length of the frame at the start of `bytes`, including its four-byte length field, or `None` if that
/// field is incomplete.
///
/// # Errors
/// [`FramingError::Length`].
pub fn frame_length(bytes: &[u8]) -> Result<Option<usize>, FramingError> {
    let Some(length_field) = bytes.first_chunk() else { return Ok(None) };
    let declared_length = u32::from_be_bytes(*length_field);
    match usize::try_from(declared_length) {
        Ok(length) if (FRAME_HEAD_BYTES - 4..=FRAME_BYTES_MAX - 4).contains(&length) => Ok(Some(length + 4)),
        _ => Err(FramingError::Length(declared_length)),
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
pub(super) fn read_group<'b>(reader: &mut Reader<'b>) -> Result<&'b str, FramingError> {
    let length = usize::from(reader.u16()?);
    if !(1..=GROUP_BYTES_MAX).contains(&length) {
        return Err(FramingError::Group);
    }
    std::str::from_utf8(reader.slice(length)?).map_err(|_| FramingError::Group)
}
