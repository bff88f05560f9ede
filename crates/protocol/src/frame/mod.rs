//! Incremental decoding and encoding of remoting frames.
//!
//! ```text
//! | length i32 | header word i32               | header        | body ...  |
//! |            | serialize type u8, length u24 | JSON / binary | raw bytes |
//! ```
//!
//! The first field, the "length word", counts the bytes that follow it. The second, the "header word", holds the
//! header's encoding and length. The format follows Java's `NettyDecoder` and `RemotingCommand`.
//!
//! Invariants: the body is not copied out of the read buffer; the length word and the header word are each checked as
//! soon as they have arrived, so a hostile length is rejected after four bytes and never allocated. The module does not
//! interpret request codes, except to restore those that the binary header has truncated to 16 bits.

mod binary;
mod json;
mod unreadable;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::command::{Body, Command, Serialization};

pub use unreadable::{UnreadableFrame, skip_unreadable};

/// Maximum size of a frame in bytes, including its length field. It matches Java's
/// `com.rocketmq.remoting.frameMaxLength`.
pub const MAX_FRAME: usize = 16_777_216;

/// Maximum number of header fields in a frame. Java has no limit; the official clients send about twenty.
pub const MAX_EXT_FIELDS: usize = 1024;

/// Bytes before the header: length and header word.
const PREFIX_BYTES: usize = 8;

/// An error in decoding a frame. The connection must be closed unless [`skip_unreadable`] can skip the frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The first bytes are a TLS ClientHello.
    #[error("the peer speaks TLS, this port expects plain frames")]
    Tls,
    /// The first bytes are an HTTP request line or a PROXY protocol header.
    #[error("the peer starts with {first:?}, which is not a frame")]
    OtherProtocol {
        /// The first four bytes as text.
        first: String,
    },
    /// The length word is less than 4, the size of the header word, or the frame would exceed [`MAX_FRAME`].
    #[error("a frame of {length} bytes is outside 4..={} bytes", MAX_FRAME - 4)]
    Length {
        /// The length word.
        length: i32,
    },
    /// The header does not end within its frame.
    #[error("a header of {header} bytes does not fit in a frame of {frame} bytes")]
    HeaderLength {
        /// Bytes of the header.
        header: usize,
        /// Bytes after the header word.
        frame: usize,
    },
    /// The serialize type is neither JSON (0) nor binary (1).
    #[error("serialize type {0} is neither JSON (0) nor ROCKETMQ (1)")]
    SerializeType(u8),
    /// The JSON header cannot be read.
    #[error("JSON header: {0}")]
    Json(String),
    /// A length inside the binary header points outside of it.
    #[error("binary header: {field} of {length} bytes with {left} bytes left")]
    BinaryLength {
        /// The name of the field whose length is invalid.
        field: &'static str,
        /// The length as read.
        length: i32,
        /// Bytes left in the header, or in its list of fields.
        left: usize,
    },
    /// Text of the binary header is not UTF-8. Invalid bytes are normally replaced with U+FFFD, but not in a header of
    /// more than 1 MiB (`REPAIR_BYTES_MAX`).
    #[error("binary header: {field} is not UTF-8")]
    NotUtf8 {
        /// The name of the field that is not UTF-8.
        field: &'static str,
    },
    /// More than [`MAX_EXT_FIELDS`] header fields.
    #[error("more than {MAX_EXT_FIELDS} header fields")]
    TooManyFields,
}

/// Removes the first frame from `input` and decodes it, or returns `None` if the frame is incomplete.
///
/// The body shares the buffer of `input`. After an error `input` is unchanged.
///
/// # Errors
/// [`FrameError`] if the bytes are not the start of a valid frame.
pub fn decode(input: &mut BytesMut) -> Result<Option<Command>, FrameError> {
    let Some(length) = frame_length(input)? else {
        return Ok(None);
    };
    let Some(word) = word_at(input, 4) else {
        return Ok(None);
    };
    let [serialize_type, high, middle, low] = word;
    let serialization = match serialize_type {
        0 => Serialization::Json,
        1 => Serialization::Binary,
        other => return Err(FrameError::SerializeType(other)),
    };
    let header_length = u32::from_be_bytes([0, high, middle, low]) as usize;
    if header_length > length - 4 {
        return Err(FrameError::HeaderLength { header: header_length, frame: length - 4 });
    }
    let Some(header) = input.get(PREFIX_BYTES..PREFIX_BYTES + header_length) else {
        return Ok(None);
    };
    let end = 4 + length;
    if input.len() < end {
        return Ok(None);
    }
    let mut command = match serialization {
        Serialization::Json => json::decode(header)?,
        Serialization::Binary => binary::decode(header)?,
    };
    command.serialization = serialization;
    command.body = take_body(input, PREFIX_BYTES + header_length, end);
    Ok(Some(command))
}

/// Reads and validates the length word, which counts the bytes after it and must at least cover the header word.
fn frame_length(input: &[u8]) -> Result<Option<usize>, FrameError> {
    let Some(first) = word_at(input, 0) else {
        return Ok(None);
    };
    let length = i32::from_be_bytes(first);
    match usize::try_from(length) {
        Ok(length) if (4..=MAX_FRAME - 4).contains(&length) => Ok(Some(length)),
        _ => Err(classify_invalid_length(first)),
    }
}

/// Turns an out-of-range length into a specific error. The first bytes of TLS, HTTP and the PROXY protocol all read as
/// such a length.
fn classify_invalid_length(first: [u8; 4]) -> FrameError {
    const OTHER_PROTOCOL_PREFIXES: [&[u8; 4]; 10] =
        [b"GET ", b"POST", b"PUT ", b"HEAD", b"DELE", b"OPTI", b"CONN", b"PRI ", b"PROX", b"\r\n\r\n"];
    match first {
        // A TLS record of type handshake (0x16) with major version 3.
        [0x16, 0x03, ..] => FrameError::Tls,
        _ if OTHER_PROTOCOL_PREFIXES.contains(&&first) => {
            FrameError::OtherProtocol { first: String::from_utf8_lossy(&first).into_owned() }
        }
        _ => FrameError::Length { length: i32::from_be_bytes(first) },
    }
}

fn word_at(input: &[u8], position: usize) -> Option<[u8; 4]> {
    input.get(position..)?.first_chunk().copied()
}

/// Removes a frame of `end` bytes from `input` and returns its body, which begins at `start`.
fn take_body(input: &mut BytesMut, start: usize, end: usize) -> Body {
    if start == end {
        input.advance(end);
        return Body::Empty;
    }
    let mut frame = input.split_to(end).freeze();
    frame.advance(start);
    Body::One(frame)
}

/// Appends the head of a frame, which is everything before the body: the length word, the header word and the header of
/// `command`. The pieces of the body can then follow in the same vectored write without being copied.
///
/// The length word includes the body. The caller must keep the frame within [`MAX_FRAME`], because the peer would
/// reject a longer one. A broker's transfer limits keep its responses within that size. This function panics if the
/// header's length needs more than 24 bits, so the caller must also limit the length of the remark.
pub fn encode_head(command: &Command, out: &mut BytesMut) {
    let start = out.len();
    // Reserve space for the length word and the header word, which are filled in below.
    out.put_u64(0);
    match command.serialization {
        Serialization::Json => json::encode(command, out),
        Serialization::Binary => binary::encode(command, out),
    }
    let header_length = out.len() - start - PREFIX_BYTES;
    assert!(header_length < 1 << 24, "a header of {header_length} bytes");
    let serialize_type: u32 = match command.serialization {
        Serialization::Json => 0,
        Serialization::Binary => 1,
    };
    let length = u32::try_from(4 + header_length + command.body.len()).unwrap_or(u32::MAX);
    let header_word = serialize_type << 24 | header_length as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    out[start + 4..start + PREFIX_BYTES].copy_from_slice(&header_word.to_be_bytes());
}

/// Appends the whole frame, including a copy of the body. Clients and tests use it to send a frame as one buffer.
pub fn encode(command: &Command, out: &mut BytesMut) {
    encode_head(command, out);
    for piece in command.body.pieces() {
        out.extend_from_slice(piece);
    }
}

/// Encodes the whole frame into a new buffer.
#[must_use]
pub fn encode_to_bytes(command: &Command) -> Bytes {
    let mut out = BytesMut::new();
    encode(command, &mut out);
    out.freeze()
}

#[cfg(test)]
mod tests;
