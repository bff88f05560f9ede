//! The weight of a command (the bytes charged to budgets while it is queued), and the frame length check.

use crate::protocol::codes::response;
use crate::protocol::command::{Command, FLAG_RESPONSE};
use crate::protocol::frame;

/// What a command weighs without fields, remark and body.
pub(super) const BASE_WEIGHT: usize = 160;

/// Upper bound of a command's frame: JSON may write one byte of text as six.
pub(super) fn frame_length_max(command: &Command) -> usize {
    let body = command.body.len();
    body + (weight(command) - body).saturating_mul(6)
}

/// Bytes a command counts for while it waits: what it holds, which is more than its frame has.
pub(super) fn weight(command: &Command) -> usize {
    BASE_WEIGHT + command.ext.held_bytes() + command.remark.as_ref().map_or(0, String::len) + command.body.len()
}

/// Returns the response, or an error response if it exceeds the maximum frame length.
pub(super) fn or_too_long_error(response: Command) -> Command {
    let length = frame_length_max(&response);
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
