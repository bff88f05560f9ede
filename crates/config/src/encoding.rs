//! Decoding of configuration files: byte order marks, UTF-16 and all kinds of line endings.

use std::borrow::Cow;

/// U+FEFF in UTF-8, which some editors write at the start of a file.
pub const UTF8_BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Decodes UTF-8 or UTF-16, with or without a byte order mark. A lone carriage return ends a line, as in Java.
///
/// # Errors
/// Returns the length of the valid prefix if the content is invalid UTF-8.
pub fn decode(content: &[u8]) -> Result<Cow<'_, str>, usize> {
    let text = match content {
        [0xef, 0xbb, 0xbf, rest @ ..] => decode_utf8(rest)?,
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        // Without a byte order mark, UTF-16 is recognized by the zero byte next to an ASCII character.
        [first, 0, ..] if *first != 0 => decode_utf16(content, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => decode_utf16(content, u16::from_be_bytes),
        _ => decode_utf8(content)?,
    };
    Ok(normalize_line_endings(text))
}

/// Decodes a properties file. Content that is not valid Unicode is read as Latin-1, as in Java, so comments may contain
/// any bytes.
#[must_use]
pub fn decode_properties_text(content: &[u8]) -> Cow<'_, str> {
    decode(content).unwrap_or_else(|_| {
        let bytes = content.strip_prefix(UTF8_BYTE_ORDER_MARK).unwrap_or(content);
        normalize_line_endings(bytes.iter().copied().map(char::from).collect::<String>().into())
    })
}

/// Decodes a YAML file. Bytes that are not valid UTF-8, as in a comment in a legacy encoding, are replaced.
pub fn decode_yaml_text(content: &[u8]) -> Cow<'_, str> {
    decode(content)
        .unwrap_or_else(|_| String::from_utf8_lossy(content.strip_prefix(UTF8_BYTE_ORDER_MARK).unwrap_or(content)))
}

fn decode_utf8(content: &[u8]) -> Result<Cow<'_, str>, usize> {
    str::from_utf8(content).map(Cow::from).map_err(|error| error.valid_up_to())
}

fn decode_utf16(content: &[u8], unit_from_bytes: fn([u8; 2]) -> u16) -> Cow<'static, str> {
    let units = content.chunks_exact(2).map(|bytes| unit_from_bytes([bytes[0], bytes[1]]));
    char::decode_utf16(units).map(|decoded| decoded.unwrap_or(char::REPLACEMENT_CHARACTER)).collect::<String>().into()
}

/// Converts all line endings to `\n` if the text has a lone carriage return. Any other text is returned unchanged.
fn normalize_line_endings(text: Cow<'_, str>) -> Cow<'_, str> {
    let is_lone_carriage_return = |(at, _): (usize, &str)| !text[at + 1..].starts_with('\n');
    match text.match_indices('\r').any(is_lone_carriage_return) {
        true => text.replace("\r\n", "\n").replace('\r', "\n").into(),
        false => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_decodes_to(content: &[u8], expected: &str) {
        assert_eq!(decode_properties_text(content), expected, "{content:?}");
    }

    #[test]
    fn all_encodings_and_line_endings_are_decoded() {
        let text = "# \u{4e2d}\na=b\n";
        let utf16 =
            |text: &str, to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>();
        assert_decodes_to(text.as_bytes(), text);
        assert_decodes_to(format!("\u{feff}{text}").as_bytes(), text);
        assert_decodes_to(&utf16(&format!("\u{feff}{text}"), u16::to_le_bytes), text);
        assert_decodes_to(&utf16(&format!("\u{feff}{text}"), u16::to_be_bytes), text);
        assert_decodes_to(&utf16(text, u16::to_le_bytes), text);
        assert_decodes_to(&utf16(text, u16::to_be_bytes), text);
        assert_decodes_to(text.replace('\n', "\r").as_bytes(), text);
        assert_decodes_to(text.replace('\n', "\r\n").as_bytes(), &text.replace('\n', "\r\n"));
    }

    #[test]
    fn invalid_unicode_falls_back_to_latin_1() {
        assert_decodes_to(b"# \xd6\nbrokerName=a", "# \u{d6}\nbrokerName=a");
        assert_eq!(decode(b"a\n# \xd6\n"), Err(4));
        assert_decodes_to(b"", "");
        assert_decodes_to(b"\0\0", "\0\0");
    }
}
