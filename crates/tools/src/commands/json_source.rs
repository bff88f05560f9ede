//! JSON values as they were written. Parsing and printing one again would sort its keys and round its numbers.

use serde::de::IgnoredAny;
use serde_json::Deserializer;

/// The text of one valid JSON value, without surrounding whitespace.
#[derive(Clone, Copy)]
pub(super) struct JsonSource<'a>(&'a str);

impl<'a> JsonSource<'a> {
    pub fn parse(text: &'a str) -> Result<JsonSource<'a>, serde_json::Error> {
        serde_json::from_str(text).map(|IgnoredAny| JsonSource(text.trim()))
    }

    /// Returns the content of a string, `None` for `null`, and any other value as it was written.
    pub fn text(self) -> Result<Option<String>, serde_json::Error> {
        if self.0.starts_with('"') || self.0 == "null" {
            serde_json::from_str(self.0)
        } else {
            Ok(Some(self.0.to_owned()))
        }
    }

    /// Returns the items of an array. Any other value counts as an array of itself.
    pub fn items(self) -> Vec<JsonSource<'a>> {
        self.0.strip_prefix('[').map_or_else(|| vec![self], |content| values(content).collect())
    }

    /// Returns the names and values of an object. Any other value has none.
    pub fn members(self) -> impl Iterator<Item = (String, JsonSource<'a>)> {
        let mut values = values(self.0.strip_prefix('{').unwrap_or_default());
        std::iter::from_fn(move || Some((values.next()?.text().ok()??, values.next()?)))
    }
}

/// Splits the content of a valid array or object, up to its closing bracket.
fn values(mut content: &str) -> impl Iterator<Item = JsonSource<'_>> {
    std::iter::from_fn(move || {
        content = content.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == ',' || c == ':');
        let mut stream = Deserializer::from_str(content).into_iter::<IgnoredAny>();
        stream.next()?.ok()?;
        let (value, rest) = content.split_at(stream.byte_offset());
        content = rest;
        Some(JsonSource(value))
    })
}
