//! Repair of JSON strings that fastjson accepts and standard JSON forbids. A repaired string has the value that a Java
//! broker would read, so Java and mqcontainer store the same text and compute the same request signatures.
//!
//! ```text
//!   given                           read as
//!   half a surrogate pair, \ud83d   a question mark
//!   \', or " within single quotes   that character
//!   an unescaped control character  that character   only in requests
//!   bytes that are not UTF-8        U+FFFD           only in requests
//! ```
//!
//! The last two repairs apply only to a request header or body of at most `REPAIR_BYTES_MAX` bytes.

use std::borrow::Cow;

use super::REPAIR_BYTES_MAX;

/// The length of an escape such as `\u00e9`.
const UNICODE_ESCAPE_BYTES: usize = 6;

/// What happens to unescaped control characters and to bytes that are not UTF-8.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InvalidText {
    Repair,
    /// They are left in place for the JSON parser to reject.
    Reject,
}

impl InvalidText {
    pub(super) fn for_request(json: &[u8]) -> InvalidText {
        if json.len() <= REPAIR_BYTES_MAX { InvalidText::Repair } else { InvalidText::Reject }
    }
}

/// Appends a standard JSON string to `out`. `content` is the text between the quotes of the original.
pub(super) fn write_standard(content: &[u8], invalid_text: InvalidText, out: &mut Vec<u8>) {
    let repaired: Option<Cow<'_, str>> =
        (invalid_text == InvalidText::Repair).then(|| String::from_utf8_lossy(content));
    let mut rest = repaired.as_deref().map_or(content, str::as_bytes);
    out.push(b'"');
    while let [first, ..] = rest {
        let mut consumed = 1;
        match first {
            b'\\' => consumed = write_escape(rest, out),
            b'"' => out.extend_from_slice(b"\\\""),
            0..0x20 if repaired.is_some() => out.extend_from_slice(format!("\\u{first:04x}").as_bytes()),
            _ => out.push(*first),
        }
        rest = &rest[consumed..];
    }
    out.push(b'"');
}

/// Appends the escape sequence at the start of `text`, or its replacement. Returns the number of bytes consumed.
fn write_escape(text: &[u8], out: &mut Vec<u8>) -> usize {
    let next_unit = || text.get(UNICODE_ESCAPE_BYTES..).and_then(code_unit);
    let (replacement, consumed): (&[u8], usize) = match code_unit(text) {
        // A high surrogate followed by a low surrogate is a valid pair.
        Some(0xd800..0xdc00) if matches!(next_unit(), Some(0xdc00..0xe000)) => {
            (&text[..2 * UNICODE_ESCAPE_BYTES], 2 * UNICODE_ESCAPE_BYTES)
        }
        // Any other surrogate is unpaired.
        Some(0xd800..0xe000) => (b"?", UNICODE_ESCAPE_BYTES),
        _ if text.starts_with(b"\\'") => (b"'", 2),
        _ => (&text[..text.len().min(2)], text.len().min(2)),
    };
    out.extend_from_slice(replacement);
    consumed
}

/// Returns the UTF-16 code unit of the `\uXXXX` escape at the start of `text`.
fn code_unit(text: &[u8]) -> Option<u32> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)?))
}
