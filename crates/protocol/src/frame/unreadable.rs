//! Recovery from a frame whose lengths are valid but whose header cannot be decoded. The next frame starts at a known
//! position, so only this frame's request has to fail. The envelope is the part of a header that suffices to respond:
//! the request id (`opaque`), the flags and the sender's version.

use bytes::{Buf, BytesMut};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{FrameError, PREFIX_BYTES, binary, frame_length, word_at};
use crate::command::{Command, Serialization};
use crate::json;

/// The maximum length of [`UnreadableFrame::reason`]. A JSON error may quote a value of any length.
const REASON_CHARS_MAX: usize = 200;

/// A frame that was skipped.
#[derive(Debug, PartialEq, Eq)]
pub struct UnreadableFrame {
    /// A command with only the frame's envelope and serialization. It is `None` if the request id is invalid, so that
    /// no response is possible.
    pub envelope: Option<Command>,
    /// Why the header cannot be decoded.
    pub reason: String,
}

/// Removes the first frame from `input`, after [`decode`](super::decode) has failed on it with `error`.
///
/// # Errors
/// Fails and leaves `input` unchanged if the bytes are not a remoting frame at all: the lengths or the serialize type
/// are invalid, a binary header is too short for the envelope, or a JSON header is not an object and no request id can
/// be found in it.
#[cold]
pub fn skip_unreadable(input: &mut BytesMut, error: FrameError) -> Result<UnreadableFrame, FrameError> {
    let Some((serialize_type, header, frame_bytes)) = split_frame(input) else { return Err(error) };
    // Serialize type 0 is JSON, and 1 is RocketMQ's binary format.
    let envelope = match serialize_type {
        0 => match json_envelope(header) {
            None if !is_json_object(header) => return Err(error),
            envelope => envelope,
        },
        1 => Some(Command { serialization: Serialization::Binary, ..binary::decode_envelope(header)? }),
        _ => return Err(error),
    };
    input.advance(frame_bytes);
    Ok(UnreadableFrame { envelope, reason: error.to_string().chars().take(REASON_CHARS_MAX).collect() })
}

/// Returns the serialize type, the header and the total length of the first frame, if it is complete.
fn split_frame(input: &[u8]) -> Option<(u8, &[u8], usize)> {
    let frame = input.get(..4 + frame_length(input).ok()??)?;
    let [serialize_type, high, middle, low] = word_at(frame, 4)?;
    let header = frame.get(PREFIX_BYTES..)?.get(..u32::from_be_bytes([0, high, middle, low]) as usize)?;
    Some((serialize_type, header, frame.len()))
}

fn is_json_object(header: &[u8]) -> bool {
    header.trim_ascii_start().starts_with(b"{") && json::from_request::<IgnoredAny>(header).is_ok()
}

/// Reads the envelope from a JSON header. If the header cannot be parsed, its text is searched for the fields instead.
fn json_envelope(header: &[u8]) -> Option<Command> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Envelope {
        opaque: i32,
        flag: i32,
        version: i32,
    }
    let Envelope { opaque, flag, version } = json::from_request(header).ok().or_else(|| {
        Some(Envelope {
            opaque: search_number(header, b"\"opaque\"")?,
            flag: search_number(header, b"\"flag\"").unwrap_or(0),
            version: search_number(header, b"\"version\"").unwrap_or(0),
        })
    })?;
    Some(Command { opaque, flag, version, ..Command::default() })
}

/// Searches `text`, which may be invalid JSON, for `quoted_key` followed by a colon and an unquoted number. Returns the
/// number of the last match. Entries of `extFields` with the same key normally do not match, because clients quote
/// their values.
fn search_number(text: &[u8], quoted_key: &[u8]) -> Option<i32> {
    (0..text.len()).rev().find_map(|start| {
        let (key, rest) = text[start..].split_at_checked(quoted_key.len())?;
        let rest = key.eq_ignore_ascii_case(quoted_key).then_some(rest)?;
        let value = rest.trim_ascii_start().strip_prefix(b":")?.trim_ascii_start();
        let length = value.iter().position(|byte| !matches!(byte, b'-' | b'0'..=b'9'))?;
        str::from_utf8(&value[..length]).ok()?.parse().ok()
    })
}
