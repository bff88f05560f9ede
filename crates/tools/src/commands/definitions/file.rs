//! Reading and printing a file of definitions.

use std::io::{self, Read};
use std::path::Path;

use mqcontainer_admin::definitions::Document;
use mqcontainer_env::{Disk, SystemDisk, decode_exact_text};
use mqcontainer_observe::logs;
use mqcontainer_protocol::safe_text::SafeJson;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::commands::{Error, Output, escape};

/// Maximum size of a document on stdin. `Disk::read` has the same limit for a file.
const STDIN_BYTES_MAX: u64 = 256 << 20;

/// The fields that identify an entry, which are printed first.
const LEADING_FIELDS: [&str; 5] = ["name", "user", "group", "topic", "resource"];

/// Reads and parses a file of definitions, or stdin if `path` is `-`.
pub fn read(path: &Path) -> Result<Document, Error> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "stdin".to_owned() } else { path.display().to_string() };
    let invalid = |reason: &str| Error::Failed(format!("cannot read {name}: {reason}"));
    let content = if is_stdin { read_stdin() } else { SystemDisk.read(path) };
    let content = content.map_err(|error| invalid(&error.to_string()))?;
    let text = decode_exact_text(&content).map_err(|error| invalid(&error.to_string()))?;
    let document = Document::parse(&text).map_err(|reason| invalid(&reason))?;
    // This is also what a failed export leaves in a pipe or a file.
    if document.kinds.is_empty() {
        return Err(invalid("it has no definitions"));
    }
    for user in document.users_with_placeholders() {
        let warning = format!("{name}: the password of {user} looks like a placeholder, but is used as it is written");
        logs::print_warning(&escape(&warning));
    }
    Ok(document)
}

fn read_stdin() -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if io::stdin().take(STDIN_BYTES_MAX + 1).read_to_end(&mut content)? as u64 > STDIN_BYTES_MAX {
        return Err(io::Error::other(format!("it is longer than {STDIN_BYTES_MAX} bytes")));
    }
    Ok(content)
}

/// Prints the document as TOML or JSON. Equal documents give equal output, so that it can be kept in version control.
pub(super) fn print(document: &Document, out: &mut Output) -> Result<(), Error> {
    if out.is_json() {
        let lists = document.kinds.iter().map(|kind| (kind.name().to_owned(), json!(document.entries(*kind))));
        return out.json(&lists.collect::<Map<_, _>>());
    }
    out.line(format!("kinds = {}", inline_toml(&json!(document.kinds))?))?;
    for kind in &document.kinds {
        for entry in document.entries(*kind) {
            out.line("")?;
            out.line(format!("[[{}]]", kind.name()))?;
            let mut fields = Vec::from_iter(entry);
            fields.sort_by_key(|(field, _)| LEADING_FIELDS.iter().position(|name| name == field).unwrap_or(usize::MAX));
            for (field, value) in fields {
                out.line(format!("{field} = {}", inline_toml(&value)?))?;
            }
        }
    }
    Ok(())
}

/// Formats a value as one line of TOML. The `toml` crate would leave characters in a string that can control a
/// terminal. The numbers, booleans and strings that `SafeJson` writes are valid TOML, and have those escaped.
fn inline_toml(value: &Value) -> Result<String, Error> {
    match value {
        Value::Array(items) => {
            Ok(format!("[{}]", items.iter().map(inline_toml).collect::<Result<Vec<_>, _>>()?.join(", ")))
        }
        Value::Object(fields) => {
            let pairs = fields.iter().map(|(key, value)| {
                let is_bare = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
                let key = if is_bare { key.clone() } else { inline_toml(&json!(key))? };
                Ok(format!("{key} = {}", inline_toml(value)?))
            });
            Ok(format!("{{ {} }}", pairs.collect::<Result<Vec<_>, Error>>()?.join(", ")))
        }
        scalar => {
            let mut text = Vec::new();
            let written = scalar.serialize(&mut serde_json::Serializer::with_formatter(&mut text, SafeJson));
            written.map_err(|error| Error::Output(error.into()))?;
            Ok(String::from_utf8_lossy(&text).into_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_value_survives_printing_and_parsing() {
        let text = "\"'\\\n\u{1b}\u{7f}\u{9b}\u{202e}ü😀";
        let value = json!([{ text: text, "a.b": -1, "": true, "bare_key": [] }]);
        let line = format!("value = {}", inline_toml(&value).unwrap());
        assert_eq!(escape(&line), line);
        assert_eq!(toml::from_str::<Value>(&line).unwrap()["value"], value);
    }
}
