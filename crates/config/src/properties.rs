//! Java properties: `.conf` files and the body of UPDATE_BROKER_CONFIG (the format of `java.util.Properties.load`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use mqcontainer_protocol::properties_text::{self, Entry, lines};

use super::error::SourceLocation;
use super::raw::{PropertiesEntryInfo, RawEntry, RawTable, RawValue};

/// Formats `key=value` lines for the responses to GET_BROKER_CONFIG (26) and GET_NAMESRV_CONFIG (319).
#[must_use]
pub fn properties_text(values: &BTreeMap<String, String>) -> String {
    values.iter().map(|(key, value)| format!("{}={}\n", escape_key(key), escape_value(value))).collect()
}

/// Parses a properties file. Parsing never fails: a line with only a key has an empty value, and an invalid `\u` escape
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

/// Returns `text` with `key` set to `value`, by replacing the last line that sets it or appending a line. All other
/// lines are preserved, whereas Java rewrites the whole file and loses its comments.
#[must_use]
pub fn with_value(text: &str, key: &str, value: &str) -> String {
    let ending = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let line = format!("{key}={}{ending}", escape_non_ascii(&escape_value(value)));
    let existing = entries(text).filter(|entry| unescape(&entry.key) == key).last();
    let mut lines: Vec<String> = lines(text).map(|line| format!("{line}{ending}")).collect();
    match existing {
        Some(existing) if unescape(&existing.value).trim() == value => return text.to_owned(),
        Some(existing) => drop(lines.splice(existing.first_line - 1..existing.last_line, [line])),
        // A backslash at the end of the text would continue the last value onto the new line, so insert an empty line
        // between them.
        None if text.trim_end_matches(['\r', '\n']).ends_with('\\') => lines.extend([ending.to_owned(), line]),
        None => lines.push(line),
    }
    lines.concat()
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
            assert_eq!(with_value(text, key, "X"), expected);
        }
    }

    #[test]
    fn a_written_value_round_trips() {
        let value = "C:\\store\n=#!: x\u{e9}\u{1F600}";
        let text = with_value("", "regionId", value);
        assert_entries(&text, &[("regionId", value, 1)]);
    }
}
