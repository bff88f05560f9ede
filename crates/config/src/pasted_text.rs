//! Text that was copied from a web page or a word processor. It may have no-break and similar spaces, which look like
//! ordinary ones but which TOML, JSON and YAML refuse. Strings always stay as they are, because they may be passwords
//! or message bodies.

use std::borrow::Cow;
use std::ops::Range;

use mqcontainer_env::decode_text;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

const CURLY_QUOTES: [char; 4] = ['“', '”', '‘', '’'];

/// Returns whether `character` is a space outside ASCII, including those without width.
pub fn is_special_space(character: char) -> bool {
    !character.is_ascii() && (character.is_whitespace() || matches!(character, '\u{200b}' | '\u{2060}' | '\u{feff}'))
}

/// Replaces the special spaces outside strings with ordinary ones. Call `check_toml_memory` first.
pub fn plain_toml(text: &str) -> Cow<'_, str> {
    if !text.contains(is_special_space) {
        return text.into();
    }
    // Replace all of them without changing any offset, let the parser find the strings, and put those back.
    let mut plain = String::with_capacity(text.len());
    for character in text.chars() {
        match is_special_space(character) {
            true => plain.extend(std::iter::repeat_n(' ', character.len_utf8())),
            false => plain.push(character),
        }
    }
    let mut strings = Vec::new();
    if let Ok(root) = DeTable::parse(&plain) {
        find_strings_in_table(root.get_ref(), &mut strings);
    }
    for span in strings {
        plain.replace_range(span.clone(), &text[span]);
    }
    plain.into()
}

fn find_strings_in_table(table: &DeTable<'_>, spans: &mut Vec<Range<usize>>) {
    for (key, value) in table {
        spans.push(key.span());
        find_strings(value, spans);
    }
}

fn find_strings(value: &Spanned<DeValue<'_>>, spans: &mut Vec<Range<usize>>) {
    match value.get_ref() {
        DeValue::String(_) => spans.push(value.span()),
        DeValue::Array(items) => items.iter().for_each(|item| find_strings(item, spans)),
        DeValue::Table(table) => find_strings_in_table(table, spans),
        _ => {}
    }
}

/// Replaces the special spaces outside strings with ordinary ones. As in Java, a string may have single quotes.
pub fn plain_json(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return text.into();
    }
    let mut open_quote = None;
    let mut is_escaped = false;
    let replace = |character| {
        match open_quote {
            None if is_special_space(character) => return ' ',
            None if matches!(character, '"' | '\'') => open_quote = Some(character),
            Some(quote) if character == quote && !is_escaped => open_quote = None,
            _ => {}
        }
        is_escaped = character == '\\' && !is_escaped;
        character
    };
    text.chars().map(replace).collect()
}

/// Decodes a YAML file, and replaces the special spaces where YAML requires ordinary ones: in the indentation, after a
/// list's dash, and around the first colon of a line.
pub fn yaml_text(content: &[u8]) -> String {
    let mut plain = String::with_capacity(content.len());
    for line in decode_text(content).split_inclusive('\n') {
        let rest = line.trim_start_matches(|it| it == ' ' || it == '-' || is_special_space(it));
        // A space without width does not indent.
        let indentation = line[..line.len() - rest.len()].chars().filter(|it| it.is_ascii() || it.is_whitespace());
        plain.extend(indentation.map(|it| if it.is_ascii() { it } else { ' ' }));
        let has_special_space =
            |(key, value): &(&str, &str)| key.ends_with(is_special_space) || value.starts_with(is_special_space);
        match rest.split_once(':').filter(has_special_space) {
            Some((key, value)) => {
                plain.extend([
                    key.trim_end_matches(is_special_space),
                    ": ",
                    value.trim_start_matches(is_special_space),
                ]);
            }
            None => plain.push_str(rest),
        }
    }
    plain
}

/// Returns the message of a syntax error in `text`, with the accepted form if the mistake is a common one. It never
/// quotes the line, which may hold a password.
pub fn explain_toml_error(text: &str, error: &toml::de::Error) -> String {
    let before = text.get(..error.span().map_or(0, |span| span.start)).unwrap_or_default();
    let line = text[before.rfind('\n').map_or(0, |at| at + 1)..].lines().next().unwrap_or_default();
    let line = line.split('#').next().unwrap_or_default().trim();
    let is_unquoted = |value: &str| !value.contains(['"', '\'', '[', '{']) && DeValue::parse(value.trim()).is_err();
    let advice = if line.starts_with("```") {
        "; remove this line, which is Markdown"
    } else if line.starts_with("//") {
        "; remove this comment, because JSON has none, and those of TOML begin with #"
    } else if line.contains(CURLY_QUOTES) {
        "; use straight quotes, as in key = \"text\""
    } else if line.split_once('=').is_some_and(|(_, value)| is_unquoted(value)) {
        "; write a value like 10, true, \"72h\" or \"text\""
    } else {
        ""
    };
    format!("{}{advice}", error.message())
}

/// Returns the advice to append to an error about the JSON `text`, if its first syntax error is on a line with curly quotes.
pub fn advice_on_json_quotes(text: &str) -> String {
    let line = serde_json::from_str::<serde_json::Value>(text).err().map(|error| error.line());
    let has_curly_quotes =
        |line: &usize| text.lines().nth(line.saturating_sub(1)).is_some_and(|it| it.contains(CURLY_QUOTES));
    line.filter(has_curly_quotes).map(|line| format!("; use straight quotes in line {line}")).unwrap_or_default()
}
