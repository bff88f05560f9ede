//! Java properties: `.conf` files and the body of UPDATE_BROKER_CONFIG (the format of `java.util.Properties.load`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use mqcontainer_env::{TextError, check_decoded, decode_exact_text, decode_text, split_utf8_mark};
use mqcontainer_protocol::properties_text::{self, Entry};

use super::error::{Error, SourceLocation};
use super::raw::{PropertiesEntryInfo, RawEntry, RawTable, RawValue};

/// Formats `key=value` lines for the responses to GET_BROKER_CONFIG (26) and GET_NAMESRV_CONFIG (319).
#[must_use]
pub fn properties_text(values: &BTreeMap<String, String>) -> String {
    values.iter().map(|(key, value)| format!("{}={}\n", escape_key(key), escape_value(value))).collect()
}

/// Parses a properties file. Only comments may have bytes that are not UTF-8, and then the rest must be ASCII, which is
/// the same in either encoding.
pub(crate) fn parse_properties_file(file: &Arc<Path>, content: &[u8]) -> Result<RawTable, Error> {
    // Converting from the file's real encoding, such as GBK, would change the directory that a path names.
    const NOT_UTF_8: &str = "not UTF-8; to keep the paths and passwords that Java reads, convert the file with `iconv \
                             -f latin1 -t utf8`, or write each byte above 127 as \\u00XX";
    let (text, mut is_ascii) = (decode_text(content), true);
    for Entry { key, value, first_line, .. } in entries(&text) {
        let written = key + &value;
        is_ascii &= written.is_ascii();
        if let Err(error) = check_decoded(&written, first_line) {
            let reason = if written.contains('\0') { error.reason } else { NOT_UTF_8 };
            return Err(Error::not_text(file, TextError { reason, ..error }));
        }
    }
    if !is_ascii && let Err(error) = decode_exact_text(content) {
        return Err(Error::not_text(file, TextError { reason: NOT_UTF_8, ..error }));
    }
    Ok(read_properties(file, &text))
}

/// Parses properties. Parsing never fails: a line with only a key has an empty value, and an invalid `\u` escape
/// becomes U+FFFD. All values are trimmed at both ends, whereas Java trims string values but not numbers or booleans.
pub(crate) fn read_properties(file: &Arc<Path>, text: &str) -> RawTable {
    let location = |line| SourceLocation { file: file.clone(), line };
    let entries = entries(text).map(|entry| RawEntry {
        key: unescape(&entry.key),
        value: RawValue::Text(unescape(&entry.value).trim().to_owned()),
        location: location(entry.first_line),
        properties_info: Some(PropertiesEntryInfo {
            lost_backslash: loses_backslash(&entry.value) || !properties_text::unescape(&entry.value).1,
            has_unescaped_non_ascii: !entry.value.is_ascii(),
        }),
    });
    RawTable { location: location(1), entries: entries.collect() }
}

/// Returns the file `content` with `key` set to `value`, by replacing the last line that sets it or appending a line.
/// All other lines keep their bytes, so comments in any encoding survive, whereas Java rewrites the whole file without
/// them. A file in UTF-16, which Java cannot read, is converted to UTF-8.
pub(crate) fn with_value(content: &[u8], key: &str, value: &str) -> Vec<u8> {
    let text = decode_text(content);
    let existing = entries(&text).filter(|entry| unescape(&entry.key) == key).last();
    if existing.as_ref().is_some_and(|existing| unescape(&existing.value).trim() == value) {
        return content.to_owned();
    }
    let (mark, body) = split_utf8_mark(content).unwrap_or((b"".as_slice(), text.as_bytes()));
    let mut lines = lines_with_endings(body);
    let ending = lines.first().copied().and_then(ending_of).unwrap_or("\n");
    let keeps_last_line = existing.as_ref().is_none_or(|existing| existing.last_line < lines.len());
    if keeps_last_line && lines.last().is_some_and(|line| ending_of(line).is_none()) {
        lines.push(ending.as_bytes());
    }
    let line = format!("{key}={}{ending}", escape_non_ascii(&escape_value(value)));
    match existing {
        Some(existing) => drop(lines.splice(existing.first_line - 1..existing.last_line, [line.as_bytes()])),
        // A backslash at the end of the text would continue the last value onto the new line, so insert an empty line
        // between them.
        None if text.trim_end_matches('\n').ends_with('\\') => lines.extend([ending.as_bytes(), line.as_bytes()]),
        None => lines.push(line.as_bytes()),
    }
    [mark, lines.concat().as_slice()].concat()
}

/// Splits `content` into the lines that its decoded text has.
fn lines_with_endings(content: &[u8]) -> Vec<&[u8]> {
    content.chunk_by(|byte, next| *byte != b'\n' && (*byte != b'\r' || *next == b'\n')).collect()
}

fn ending_of(line: &[u8]) -> Option<&'static str> {
    ["\r\n", "\n", "\r"].into_iter().find(|ending| line.ends_with(ending.as_bytes()))
}

/// Splits `text` into entries. Any Unicode whitespace before a key or a value is dropped, because text copied from a
/// website may contain spaces that Java does not recognize.
fn entries(text: &str) -> impl Iterator<Item = Entry> {
    properties_text::entries(text, char::is_whitespace)
}

/// Returns whether unescaping drops a backslash that was probably meant literally: one before a letter that needs no
/// escape, or one in a Windows path such as `D:\store`.
fn loses_backslash(text: &str) -> bool {
    let mut chars = text.chars().peekable();
    let mut is_windows_path = false;
    let mut previous = ' ';
    while let Some(c) = chars.next() {
        if c == '\\' {
            let Some(next) = chars.next() else { return false };
            is_windows_path |= previous == ':';
            if next.is_ascii_alphanumeric() && (is_windows_path || !"tnrfu".contains(next)) {
                return true;
            }
        }
        previous = c;
    }
    false
}

fn unescape(text: &str) -> String {
    properties_text::unescape(text).0
}

/// Escapes every character that could end a key or start a comment, so that the key is read back as one key.
fn escape_key(key: &str) -> String {
    let escape_character = |character: char| match character {
        '=' | ':' | '#' | '!' | '\\' | '\0'..=' ' => format!("\\u{:04X}", u32::from(character)),
        other => other.to_string(),
    };
    key.chars().map(escape_character).collect()
}

fn escape_value(value: &str) -> String {
    value.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r")
}

/// Writes non-ASCII characters as `\uXXXX`, so that Java reads them correctly whatever the file's encoding.
fn escape_non_ascii(text: &str) -> String {
    let escape_unit = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04X}"),
    };
    text.encode_utf16().map(escape_unit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `text` and compares its entries, each given as (key, value, line number).
    fn assert_entries(text: &str, expected: &[(&str, &str, usize)]) {
        let table = read_properties(&Path::new("x.conf").into(), text);
        let actual: Vec<_> = table
            .entries
            .iter()
            .map(|entry| match &entry.value {
                RawValue::Text(value) => (entry.key.as_str(), value.as_str(), entry.location.line),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(actual, expected);
    }

    #[test]
    fn parses_java_properties_syntax() {
        assert_entries(
            "# comment\n! comment\n\nbrokerName = broker-a \n  brokerId: 0\nbrokerRole SYNC_MASTER\n",
            &[("brokerName", "broker-a", 4), ("brokerId", "0", 5), ("brokerRole", "SYNC_MASTER", 6)],
        );
        assert_entries(
            "namesrvAddr=a:9876;\\\n   b:9876\r\nempty=\nlone\n",
            &[("namesrvAddr", "a:9876;b:9876", 1), ("empty", "", 3), ("lone", "", 4)],
        );
        assert_entries(
            "a\\ b=c\\:\\\\d\nunicode=\\u00e9\\uZZZZ\nlast=\\",
            &[("a b", "c:\\d", 1), ("unicode", "\u{e9}\u{fffd}", 2), ("last", "", 3)],
        );
    }

    #[test]
    fn surrogate_pairs_and_carriage_returns_are_parsed() {
        assert_entries("a=\\uD83D\\uDE00\r\u{a0}b=c", &[("a", "\u{1F600}", 1), ("b", "c", 2)]);
    }

    #[test]
    fn detects_unescaped_backslashes() {
        let check = |value: &str, expected: bool| assert_eq!(loses_backslash(value), expected, "{value}");
        check("D:\\rocketmq\\store", true);
        check("D:\\new", true);
        check("data\\store", true);
        check("D:\\\\rocketmq\\\\store", false);
        check("caf\\u00e9 a\\=b c\\:d \\t", false);
        check("/data/store\\", false);
    }

    #[test]
    fn a_value_is_replaced_in_place() {
        let text = "# keep me\ndeleteWhen=04\nnamesrvAddr=a;\\\n  b\nbrokerId=0";
        let cases = [
            ("deleteWhen", "# keep me\ndeleteWhen=X\nnamesrvAddr=a;\\\n  b\nbrokerId=0\n"),
            ("namesrvAddr", "# keep me\ndeleteWhen=04\nnamesrvAddr=X\nbrokerId=0\n"),
            ("regionId", "# keep me\ndeleteWhen=04\nnamesrvAddr=a;\\\n  b\nbrokerId=0\nregionId=X\n"),
        ];
        for (key, expected) in cases {
            assert_eq!(with_value(text.as_bytes(), key, "X"), expected.as_bytes());
        }
    }

    #[test]
    fn other_lines_keep_their_bytes() {
        let check = |before: &[u8], after: &[u8]| assert_eq!(with_value(before, "a", "X"), after, "{before:?}");
        check(b"# \xd6\xd0\xce\xc4\r\na=1\r\n# \xe9\n", b"# \xd6\xd0\xce\xc4\r\na=X\r\n# \xe9\n");
        check(b"\xef\xbb\xbfa=1\r# \xd6\r", b"\xef\xbb\xbfa=X\r# \xd6\r");
        check(b"b=1\r\nc=2", b"b=1\r\nc=2\r\na=X\r\n");
        check(b"b=1\\\r", b"b=1\\\r\ra=X\r");
        check(b"b=1\\\n", b"b=1\\\n\na=X\n");
    }

    #[test]
    fn utf_16_is_saved_as_utf_8() {
        assert_eq!(with_value(b"\xff\xfe#\0\x2d\x4e\n\0", "a", "X"), "#\u{4e2d}\na=X\n".as_bytes());
    }

    #[test]
    fn a_written_value_round_trips() {
        let value = "C:\\store\n=#!: x\u{e9}\u{1F600}";
        let text = decode_text(&with_value(b"", "regionId", value));
        assert_entries(&text, &[("regionId", value, 1)]);
    }
}
