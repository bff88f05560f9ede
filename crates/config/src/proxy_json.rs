//! Parsing of `rmq-proxy.json` in the dialect of fastjson, with which Java reads it. That dialect allows comments,
//! single quotes and extra commas, and converts each value to the type of its key.

use std::path::Path;
use std::sync::Arc;

use mqcontainer_env::check_decoded;
use mqcontainer_protocol::json;
use serde_json::{Map, Value as Json};

use super::error::{Error, Errors, SourceLocation};
use super::host_env::HostEnv;
use super::keys::{Key, Kind, Section};
use super::pasted_text::{advice_on_json_quotes, plain_json};
use super::raw::{PropertiesEntryInfo, RawEntry, RawTable, RawValue, line_number_at};
use super::variables;

/// Parses the decoded text of an `rmq-proxy.json`, and expands its variables.
pub(super) fn read_json(file: &Arc<Path>, text: &str, host_env: &HostEnv, errors: &mut Errors) -> Option<RawTable> {
    Some(variables::expand(parse_json(file, text).map_err(|error| errors.push(error)).ok()?, host_env))
}

/// Like [`read_json`], without the variables. Only comments may have bytes that are not UTF-8.
pub(super) fn parse_json(file: &Arc<Path>, text: &str) -> Result<RawTable, Error> {
    let location = |line: usize| SourceLocation { file: Arc::clone(file), line: line.max(1) };
    let text = plain_json(&without_comments(text)).into_owned();
    check_decoded(&text, 1).map_err(|error| Error::not_text(file, error))?;
    if let Some(index) = text.lines().position(|line| line.starts_with("```")) {
        let message = "remove this line, which is Markdown".to_owned();
        return Err(Error::Syntax { place: location(index + 1), message });
    }
    // If both parsers fail, the error of the strict one is reported, because it has the line.
    let object = serde_json::from_str(&text).or_else(|error| json::from_request(text.as_bytes()).map_err(|_| error));
    let object: Map<String, Json> = object.map_err(|error| Error::Syntax {
        place: location(error.line()),
        message: format!("{error}{}", advice_on_json_quotes(&text)),
    })?;
    let entries = object.iter().filter_map(|(written, value)| {
        let key = find_key(written);
        let name = key.map_or(written.as_str(), |key| key.name);
        // As in Java 5.5.0, another spelling never overrides the exact one, which may switch on access control.
        if name != written && object.get(name).is_some_and(|exact| raw_value(key, exact).is_some()) {
            return None;
        }
        let position = ['"', '\''].iter().find_map(|quote| text.find(&format!("{quote}{written}{quote}")));
        Some(RawEntry {
            key: name.to_owned(),
            value: raw_value(key, value)?,
            location: location(line_number_at(text.as_bytes(), position.unwrap_or(0))),
            properties_info: Some(PropertiesEntryInfo::default()),
        })
    });
    Ok(RawTable { location: location(1), entries: entries.collect() })
}

/// Finds a key of the Proxy. Java's JSON parser has long ignored case, dashes and underscores in keys, and Java's
/// manual writes `nameSrvAddr`.
fn find_key(written: &str) -> Option<&'static Key> {
    Section::Proxy.keys().find(|key| json::is_same_name(key.name, written))
}

/// Converts a value to the type of its key. Returns `None` for a value that leaves the key unset.
fn raw_value(key: Option<&Key>, value: &Json) -> Option<RawValue> {
    let text = match value {
        Json::Null => return None,
        Json::String(text) if text.is_empty() => return None,
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    Some(match (key.map(|key| key.kind), value) {
        (Some(Kind::Bool), _) if matches!(text.as_str(), "1" | "Y") => RawValue::Bool(true),
        (Some(Kind::Bool), _) if matches!(text.as_str(), "0" | "N") => RawValue::Bool(false),
        // Java expects credentials as JSON within a string. A plain object is accepted too, because that is the
        // obvious way to write them.
        (Some(Kind::Secret), Json::Object(_))
        | (Some(Kind::Secret | Kind::Text | Kind::Name), Json::Number(_))
        | (_, Json::String(_)) => RawValue::Text(text),
        (_, Json::Bool(value)) => RawValue::Bool(*value),
        _ => text.strip_suffix(".0").unwrap_or(&text).parse().map_or(RawValue::Other(text), RawValue::Int),
    })
}

/// Replaces each comment with a space and its line breaks, so that line numbers stay valid. An unterminated comment is
/// kept, and so becomes a syntax error.
fn without_comments(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find(['"', '\'', '/']) {
        out.push_str(&rest[..start]);
        rest = &rest[start..];
        let token_len = if rest.starts_with("//") {
            rest.find('\n').or(Some(rest.len()))
        } else if let Some(comment) = rest.strip_prefix("/*") {
            comment.find("*/").map(|len| len + "/**/".len())
        } else {
            string_len(rest)
        };
        let Some(token_len) = token_len else { break };
        let token = &rest[..token_len];
        if token.starts_with('/') {
            out.push(' ');
            out.extend(token.matches('\n'));
        } else {
            out.push_str(token);
        }
        rest = &rest[token_len..];
    }
    out + rest
}

/// Returns the length of the string at the start of `text`, including its quotes, or `None` if there is no whole one.
fn string_len(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate();
    let (_, quote) = bytes.next().filter(|(_, byte)| matches!(byte, b'"' | b'\''))?;
    while let Some((index, byte)) = bytes.next() {
        if byte == quote {
            return Some(index + 1);
        } else if byte == b'\\' {
            bytes.next();
        }
    }
    None
}
