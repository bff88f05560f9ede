//! Turns the bytes of a file that a person has written into text, whatever its format.
//!
//! The file is in UTF-8 unless a byte order mark announces UTF-16. Nothing is guessed: a path or a password in a wrongly
//! guessed encoding would silently be another one.

use encoding_rs::{Encoding, UTF_8};

/// The length of the longest byte order mark.
pub const MARK_BYTES_MAX: usize = 3;

/// A line that is not text. The message does not quote it, because it may hold a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct TextError {
    /// Counted from 1.
    pub line: usize,
    /// The cause and its remedy.
    pub reason: &'static str,
}

const ZERO_BYTE: &str = "has a zero byte, as UTF-16 without a byte order mark does; save the file as UTF-8";
const NOT_UTF_8: &str = "not UTF-8; save the file as UTF-8";

/// Returns the text with `\n` as its only line ending, and whether it had invalid bytes.
fn decode(content: &[u8]) -> (String, bool) {
    let (text, _, has_invalid_bytes) = UTF_8.decode(content);
    let text = if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text.into_owned() };
    (text, has_invalid_bytes)
}

/// Decodes a file whose comments may be in any encoding, as in Java's formats. Invalid bytes become U+FFFD, so the
/// parser must pass what it uses to [`check_decoded`].
#[must_use]
pub fn decode_text(content: &[u8]) -> String {
    decode(content).0
}

/// Decodes a file that must be text throughout.
///
/// # Errors
/// It has an invalid byte or a zero byte.
pub fn decode_exact_text(content: &[u8]) -> Result<String, TextError> {
    let (text, has_invalid_bytes) = decode(content);
    if has_invalid_bytes || text.contains('\0') {
        check_decoded(&text, 1)?;
    }
    Ok(text)
}

/// Decodes a PEM file, without the indentation and the no-break spaces that it has in a web page.
#[must_use]
pub fn decode_pem(content: &[u8]) -> String {
    decode_text(content).lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ") + "\n").collect()
}

/// Checks a part of a decoded file, which begins at `first_line`.
///
/// # Errors
/// It has a zero byte, or U+FFFD in place of bytes that could not be decoded.
pub fn check_decoded(part: &str, first_line: usize) -> Result<(), TextError> {
    for (character, reason) in [('\0', ZERO_BYTE), (char::REPLACEMENT_CHARACTER, NOT_UTF_8)] {
        if let Some((before, _)) = part.split_once(character) {
            return Err(TextError { line: first_line + before.matches('\n').count(), reason });
        }
    }
    Ok(())
}

/// Splits `content` after its byte order mark, which may be empty, for a caller that must keep the bytes of each line.
/// Returns `None` for UTF-16, whose lines do not end with a single byte.
#[must_use]
pub fn split_utf8_mark(content: &[u8]) -> Option<(&[u8], &[u8])> {
    let (encoding, mark_bytes) = Encoding::for_bom(content).unwrap_or((UTF_8, 0));
    (encoding == UTF_8).then(|| content.split_at(mark_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# \u{4e2d}\na=\u{fffd}\n";

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn marks_and_line_endings_do_not_change_the_text() {
        for ending in ["\n", "\r\n", "\r"] {
            let plain = TEXT.replace('\n', ending);
            let marked = format!("\u{feff}{plain}");
            let (little, big) = (utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes));
            for content in [plain.into_bytes(), marked.into_bytes(), little, big] {
                assert_eq!(decode_exact_text(&content).unwrap(), TEXT, "{content:?}");
            }
        }
    }

    #[test]
    fn no_encoding_is_guessed() {
        assert_eq!(decode_text(b"\xef\xbb\xbfa\r# \xd6\r"), "a\n# \u{fffd}\n");
        assert_eq!(decode_exact_text(b"a\r# \xd6\r"), Err(TextError { line: 2, reason: NOT_UTF_8 }));
        let unmarked = utf16("\u{e9}=1", u16::to_le_bytes);
        assert_eq!(decode_exact_text(&unmarked), Err(TextError { line: 1, reason: ZERO_BYTE }));
    }
}
