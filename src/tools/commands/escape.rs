//! Escaping of untrusted text, such as message bodies, names and server responses, so that it cannot control the
//! terminal or appear as an extra line of output.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, Write};

/// Returns whether a character moves the cursor, starts an escape sequence or reorders the text around it.
fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces unsafe characters with escapes such as `\n` or `\u{1b}`, and bytes that are not UTF-8 with escapes such as
/// `\xff`. Backslashes stay as they are, so that a body of JSON remains valid.
pub fn escape(text: &(impl AsRef<[u8]> + ?Sized)) -> Cow<'_, str> {
    let bytes = text.as_ref();
    if let Some(text) = str::from_utf8(bytes).ok().filter(|text| !text.contains(is_unsafe)) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(bytes.len() + 16);
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_unsafe(character) { escaped.extend(character.escape_default()) } else { escaped.push(character) }
        }
        for byte in chunk.invalid() {
            let _write_result = write!(escaped, "\\x{byte:02x}");
        }
    }
    Cow::Owned(escaped)
}

/// A formatter for compact JSON. It also escapes those unsafe characters (see `is_unsafe`) that JSON would allow
/// unescaped in strings.
pub(super) struct SafeJson;

impl serde_json::ser::Formatter for SafeJson {
    fn write_string_fragment<W: Write + ?Sized>(&mut self, writer: &mut W, fragment: &str) -> io::Result<()> {
        let mut written = 0;
        for (at, character) in fragment.char_indices().filter(|(_, character)| is_unsafe(*character)) {
            write!(writer, "{}\\u{:04x}", &fragment[written..at], u32::from(character))?;
            written = at + character.len_utf8();
        }
        writer.write_all(&fragment.as_bytes()[written..])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde::Serialize;

    use super::*;

    #[test]
    fn only_unsafe_characters_and_invalid_bytes_are_escaped() {
        assert_eq!(escape("größe \\ \"中\""), "größe \\ \"中\"");
        assert_eq!(escape("a\n\x1b[2J\u{9b}\u{202e}\x7f"), r"a\n\u{1b}[2J\u{9b}\u{202e}\u{7f}");
        assert_eq!(escape(b"a\xff\x9b"), r"a\xff\x9b");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn escaped_bytes_are_safe(bytes: Vec<u8>) {
            prop_assert!(!escape(&bytes).contains(is_unsafe));
        }

        #[test]
        fn json_has_no_unsafe_characters_and_round_trips(text in "[\\x00-\\xff\u{2026}-\u{2070}]*") {
            let mut json = Vec::new();
            text.serialize(&mut serde_json::Serializer::with_formatter(&mut json, SafeJson)).unwrap();
            prop_assert!(!str::from_utf8(&json).unwrap().contains(is_unsafe));
            prop_assert_eq!(serde_json::from_slice::<String>(&json).unwrap(), text);
        }
    }
}
