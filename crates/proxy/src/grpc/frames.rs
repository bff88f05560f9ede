//! gRPC message framing: a one-byte compression flag, a four-byte length, then the message. This module does no I/O.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};

/// The size of the prefix (compression flag and length) before each message.
const PREFIX_BYTES: usize = 5;

/// The reason why a frame was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The message is compressed with an algorithm other than gzip.
    #[error("the only supported compression of calls is gzip")]
    UnsupportedCompression,
    /// The message is too long. The fields are its length and the limit, in bytes.
    #[error("the request has {0} bytes, the limit is {1}")]
    TooLong(usize, usize),
}

/// Splits a byte stream into gRPC messages.
#[derive(Default)]
pub struct FrameDecoder {
    /// The buffered bytes while they are one contiguous chunk, which is kept without copying.
    chunk: Bytes,
    /// The buffered bytes if several chunks had to be copied together. At most one of the two fields is non-empty.
    joined_chunks: BytesMut,
}

impl FrameDecoder {
    /// Appends the next chunk of the stream.
    pub fn push(&mut self, chunk: Bytes) {
        if self.is_empty() {
            self.chunk = chunk;
        } else {
            self.joined_chunks.extend_from_slice(&std::mem::take(&mut self.chunk));
            self.joined_chunks.extend_from_slice(&chunk);
        }
    }

    /// Returns whether no bytes are buffered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.chunk.is_empty() && self.joined_chunks.is_empty()
    }

    /// Returns whether the next message has the compression flag.
    #[must_use]
    pub(crate) fn is_next_compressed(&self) -> bool {
        self.buffered().first() == Some(&1)
    }

    fn buffered(&self) -> &[u8] {
        if self.joined_chunks.is_empty() { &self.chunk } else { &self.joined_chunks }
    }

    /// Removes and returns the next message, if it has arrived completely. A compressed message stays compressed.
    ///
    /// # Errors
    /// Fails as soon as the prefix shows an unknown compression flag or a length above `limit`.
    pub fn pop(&mut self, limit: usize) -> Result<Option<Bytes>, FrameError> {
        let mut bytes = self.buffered();
        if bytes.len() < PREFIX_BYTES {
            return Ok(None);
        }
        // The compression flag is 0 for an uncompressed message and 1 for a compressed one.
        match (bytes.get_u8(), bytes.get_u32() as usize) {
            (2.., _) => Err(FrameError::UnsupportedCompression),
            (_, length) if length > limit => Err(FrameError::TooLong(length, limit)),
            (_, length) if length > bytes.len() => Ok(None),
            (_, length) => {
                if !self.joined_chunks.is_empty() {
                    self.chunk = std::mem::take(&mut self.joined_chunks).freeze();
                }
                Ok(Some(self.chunk.split_to(PREFIX_BYTES + length).split_off(PREFIX_BYTES)))
            }
        }
    }
}

/// Encodes a message with its gRPC prefix.
pub fn encode_frame(message: &impl Message) -> Vec<u8> {
    let mut out = Vec::new();
    append_frame(message, &mut out);
    out
}

/// Appends a message with its gRPC prefix to `out`.
pub(crate) fn append_frame(message: &impl Message, out: &mut Vec<u8>) {
    let length = message.encoded_len();
    out.reserve(PREFIX_BYTES + length);
    out.push(0); // The compression flag: not compressed.
    out.extend_from_slice(&(length as u32).to_be_bytes());
    message.encode_raw(out);
}

/// Iterates over the contents of the length-delimited fields (strings, bytes or messages) numbered `field_number` in an
/// encoded protobuf message. Stops at the first malformed field.
pub fn length_delimited_fields(mut message: &[u8], field_number: u32) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            let (tag, kind) = decode_key(&mut message).ok()?;
            let mut field = message;
            skip_field(kind, tag, &mut message, DecodeContext::default()).ok()?;
            if (tag, kind) == (field_number, WireType::LengthDelimited) {
                let length = prost::decode_length_delimiter(&mut field).ok()?;
                return field.get(..length);
            }
        }
    })
}

/// Parses the value of the `grpc-timeout` header.
#[must_use]
pub fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}
