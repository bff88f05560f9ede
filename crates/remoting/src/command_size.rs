//! The size of a command: the bytes that are charged to the memory budgets while it is queued, and whether it fits into
//! one frame.

use bytes::BytesMut;
use mqcontainer_protocol::codes::response;
use mqcontainer_protocol::command::{Command, FLAG_RESPONSE, Serialization};
use mqcontainer_protocol::frame;

/// The bytes charged for a command without header fields, remark and body.
pub(super) const BASE_CHARGED_BYTES: usize = 160;

/// Room for the header's numbers and language, which may be set after the length has been checked.
const LATE_HEADER_BYTES: usize = 64;

/// Returns an upper bound on the length of a command's frame. The header is encoded only if a rough bound would refuse
/// the command, because a refused message blocks its queue.
pub(super) fn frame_length_upper_bound(command: &Command) -> usize {
    let body = command.body.len();
    // JSON escaping may expand one byte of text to six.
    let head_bound = (charged_bytes(command) - body).saturating_mul(6);
    if body + head_bound <= frame::MAX_FRAME || head_bound >= frame::MAX_FRAME {
        return body + head_bound;
    }
    // JSON is the longer of the two formats.
    let mut head = BytesMut::new();
    frame::encode_head(&Command { serialization: Serialization::Json, ..command.clone() }, &mut head);
    body + head.len() + LATE_HEADER_BYTES
}

/// Returns the bytes charged to budgets while the command is queued. This is the memory that it holds, which is usually
/// more than the length of its frame.
pub(super) fn charged_bytes(command: &Command) -> usize {
    BASE_CHARGED_BYTES + command.ext.held_bytes() + command.remark.as_ref().map_or(0, String::len) + command.body.len()
}

/// Returns the response, or an error response if the upper bound on its length exceeds the maximum frame length.
pub(super) fn replace_with_error_if_too_long(response: Command) -> Command {
    let length = frame_length_upper_bound(&response);
    if length <= frame::MAX_FRAME {
        return response;
    }
    Command {
        code: response::SYSTEM_ERROR,
        language: response.language,
        version: response.version,
        opaque: response.opaque,
        flag: FLAG_RESPONSE,
        remark: Some(format!(
            "the response of {length} bytes exceeds the maximum frame length ({} bytes); request less data",
            frame::MAX_FRAME
        )),
        serialization: response.serialization,
        ..Command::default()
    }
}
