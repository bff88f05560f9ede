//! Escaping of untrusted text, such as message bodies, names and server responses, so that it cannot control the
//! terminal or appear as an extra line of output.

use std::borrow::Cow;
use std::fmt::Write as _;

use mqcontainer_protocol::safe_text::is_unsafe;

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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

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
    }
}
