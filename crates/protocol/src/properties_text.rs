//! The text format of `java.util.Properties`, used in Java's `.conf` files and in the requests that read or update the
//! configuration of a broker or NameServer.
//!
//! Comments start with `#` or `!`. A key ends at the first unescaped `=`, `:` or whitespace. A backslash escapes the
//! next character, and continues the entry if it ends a line. `\uXXXX` is a UTF-16 code unit. Non-ASCII characters are
//! kept as they are, whereas Java decodes the bytes as Latin-1.

/// A `\u` that is not followed by four hex digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: \\u is not followed by four hex digits")]
pub struct MalformedEscape {
    /// The line on which the entry starts, counted from 1.
    pub line: usize,
}

/// Returns all key-value pairs in the order of the text. If a key occurs twice, the caller should use the last value.
///
/// # Errors
/// A `\u` escape is malformed.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, MalformedEscape> {
    let pairs = entries(text, |character| matches!(character, ' ' | '\t' | '\u{c}')).map(|entry| {
        match (unescape(&entry.key), unescape(&entry.value)) {
            ((key, true), (value, true)) => Ok((key, value)),
            _ => Err(MalformedEscape { line: entry.first_line }),
        }
    });
    pairs.collect()
}

/// A key and its value, both still escaped, with the first and last line of the entry (counted from 1).
pub struct Entry {
    /// The text before the separator, still escaped.
    pub key: String,
    /// The text after the separator, still escaped, with continuation lines joined.
    pub value: String,
    /// The line on which the entry starts, counted from 1.
    pub first_line: usize,
    /// The line on which the entry ends. It equals `first_line` unless the entry is continued.
    pub last_line: usize,
}

/// Splits a text into lines, which end with `\n`, `\r` or both.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r'))
}

/// Iterates over the entries, skipping comments and empty lines. Characters that satisfy `is_blank` are dropped before
/// a key and before a value.
pub fn entries(text: &str, is_blank: fn(char) -> bool) -> impl Iterator<Item = Entry> {
    let mut lines = (1..).zip(lines(text).map(move |line| line.trim_start_matches(is_blank)));
    std::iter::from_fn(move || {
        let (first_line, first) = lines.find(|(_, line)| !line.is_empty() && !line.starts_with(['#', '!']))?;
        let (mut joined, mut last_line) = (first.to_owned(), first_line);
        // An odd number of trailing backslashes continues the entry on the next line.
        while joined.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            joined.pop();
            let Some((number, next)) = lines.next() else { break };
            joined.push_str(next);
            last_line = number;
        }
        let (key, rest) = joined.split_at(key_end(&joined));
        let rest = rest.trim_start_matches(is_blank);
        let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(is_blank);
        Some(Entry { key: key.to_owned(), value: value.to_owned(), first_line, last_line })
    })
}

/// Returns the byte index of the first unescaped `=`, `:` or whitespace, or the length of the line if it has none.
fn key_end(line: &str) -> usize {
    let mut is_escaped = false;
    let end = line.find(|character| {
        let ends_key = !is_escaped && matches!(character, '=' | ':' | ' ' | '\t' | '\u{c}');
        is_escaped = !is_escaped && character == '\\';
        ends_key
    });
    end.unwrap_or(line.len())
}

/// Returns the unescaped text and whether all escapes were valid. Invalid escapes and unpaired surrogates become
/// U+FFFD.
pub fn unescape(text: &str) -> (String, bool) {
    // Collect UTF-16 code units, because two `\u` escapes can form one surrogate pair.
    let (mut units, mut is_valid, mut characters) = (Vec::with_capacity(text.len()), true, text.chars());
    while let Some(character) = characters.next() {
        let unescaped = match (character == '\\').then(|| characters.next()).flatten() {
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\u{c}',
            Some('u') => {
                let digits: Vec<_> = characters.by_ref().take(4).filter_map(|digit| digit.to_digit(16)).collect();
                let unit = (digits.len() == 4).then(|| digits.iter().fold(0, |unit, digit| unit << 4 | *digit as u16));
                is_valid &= unit.is_some();
                units.push(unit.unwrap_or(0xfffd));
                continue;
            }
            other => other.unwrap_or(character),
        };
        units.extend_from_slice(unescaped.encode_utf16(&mut [0; 2]));
    }
    (String::from_utf16_lossy(&units), is_valid)
}

/// Writes one `key=value` line per pair.
///
/// Only characters that a parser would misread are escaped. This keeps the text readable, and close to that of a Java
/// broker, which escapes nothing.
#[must_use]
pub fn write<'p>(pairs: impl IntoIterator<Item = (&'p str, &'p str)>) -> String {
    let mut text = String::new();
    for (key, value) in pairs {
        for (position, character) in key.chars().enumerate() {
            let starts_comment = position == 0 && matches!(character, '#' | '!');
            escape(character, starts_comment || matches!(character, '=' | ':' | ' '), &mut text);
        }
        text.push('=');
        let mut is_leading_space = true;
        for character in value.chars() {
            is_leading_space = is_leading_space && character == ' ';
            escape(character, is_leading_space, &mut text);
        }
        text.push('\n');
    }
    text
}

fn escape(character: char, needs_backslash: bool, text: &mut String) {
    match character {
        '\\' => text.push_str("\\\\"),
        '\n' => text.push_str("\\n"),
        '\r' => text.push_str("\\r"),
        '\t' => text.push_str("\\t"),
        '\u{c}' => text.push_str("\\f"),
        _ => {
            if needs_backslash {
                text.push('\\');
            }
            text.push(character);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn assert_parses(text: &str, expected: &[(&str, &str)]) {
        let expected: Vec<_> = expected.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        assert_eq!(parse(text), Ok(expected), "{text:?}");
    }

    #[test]
    fn parsing_matches_java() {
        assert_parses("", &[]);
        assert_parses("# a=b\n  ! c=d\n\n \t\n", &[]);
        assert_parses("a=b\r\nc:d\ne f", &[("a", "b"), ("c", "d"), ("e", "f")]);
        assert_parses("  a \t= : b ", &[("a", ": b ")]);
        assert_parses("key\nnone=\n=v", &[("key", ""), ("none", ""), ("", "v")]);
        assert_parses("a=b,\\\n   c,\\\r\n   d\ne=\\\\\nf=g\\", &[("a", "b,c,d"), ("e", "\\"), ("f", "g")]);
        assert_parses("a\\=\\:\\ b=c\\td\\u0041\\uD83D\\uDE00\\x", &[("a=: b", "c\tdA\u{1F600}x")]);
        assert_parses("größe=1 # no comment", &[("größe", "1 # no comment")]);
        assert_eq!(parse("a=b\nc=\\u12x4"), Err(MalformedEscape { line: 2 }));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn pairs_round_trip(pairs in proptest::collection::vec(("\\PC{1,6}|[ =:#!\\\\\t\n]{1,4}", "\\PC{0,6}|[ =:#!\\\\\t\n\r]{0,4}"), 0..5)) {
            let text = write(pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())));
            prop_assert_eq!(parse(&text), Ok(pairs));
        }
    }
}
