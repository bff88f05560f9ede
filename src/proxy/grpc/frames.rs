//! gRPC's framing of messages: a byte that says "compressed", four of length, the message. Pure.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};

/// Bytes before each message.
const PREFIX_BYTES: usize = 5;

/// Why bytes are no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// No client of RocketMQ compresses its calls.
    #[error("compressed calls are not supported")]
    Compressed,
    /// Its length and the limit.
    #[error("the request has {0} bytes, the limit is {1}")]
    TooLong(usize, usize),
}

/// Cuts the bytes of a stream into messages.
#[derive(Default)]
pub struct FrameDecoder {
    /// The last piece, as long as it was not necessary to copy it.
    chunk: Bytes,
    buffer: BytesMut,
}

impl FrameDecoder {
    /// Adds the next bytes.
    pub fn push(&mut self, chunk: Bytes) {
        if self.is_empty() {
            self.chunk = chunk;
        } else {
            self.buffer.extend_from_slice(&std::mem::take(&mut self.chunk));
            self.buffer.extend_from_slice(&chunk);
        }
    }

    /// Whether no message has begun.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.chunk.is_empty() && self.buffer.is_empty()
    }

    /// The next message, if all of it is there.
    ///
    /// # Errors
    /// As soon as its head shows that it is compressed or longer than `limit`.
    pub fn pop(&mut self, limit: usize) -> Result<Option<Bytes>, FrameError> {
        let mut bytes: &[u8] = if self.buffer.is_empty() { &self.chunk } else { &self.buffer };
        if bytes.len() < PREFIX_BYTES {
            return Ok(None);
        }
        match (bytes.get_u8(), bytes.get_u32() as usize) {
            (1.., _) => Err(FrameError::Compressed),
            (0, length) if length > limit => Err(FrameError::TooLong(length, limit)),
            (0, length) if length > bytes.len() => Ok(None),
            (0, length) => {
                if !self.buffer.is_empty() {
                    self.chunk = std::mem::take(&mut self.buffer).freeze();
                }
                Ok(Some(self.chunk.split_to(PREFIX_BYTES + length).split_off(PREFIX_BYTES)))
            }
        }
    }
}

/// A message with its head.
pub fn encode_frame(message: &impl Message) -> Vec<u8> {
    let mut out = Vec::new();
    append_frame(message, &mut out);
    out
}

/// The same behind what `out` has.
pub fn append_frame(message: &impl Message, out: &mut Vec<u8>) {
    let length = message.encoded_len();
    out.reserve(PREFIX_BYTES + length);
    out.push(0);
    out.extend_from_slice(&(length as u32).to_be_bytes());
    message.encode_raw(out);
}

/// The contents of the fields `number` of an encoded message that are texts, bytes or messages, as far as it can be read.
pub fn fields(mut message: &[u8], field_number: u32) -> impl Iterator<Item = &[u8]> {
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

/// The value of the header `grpc-timeout`.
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
