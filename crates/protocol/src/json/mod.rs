//! Reading and writing of JSON bodies in the dialect of fastjson, the JSON library that RocketMQ's Java code uses.
//!
//! Unlike standard JSON, fastjson allows numbers and even objects as map keys: `{0:"x"}`, `{{"brokerName":"b",...}:5}`.
//! A body is first read as standard JSON, which nearly always succeeds. Otherwise it is rewritten once: unquoted keys
//! are quoted, keys that are objects become strings that contain JSON, and null members are dropped (Java treats them
//! as absent). If a member occurs twice, the last one wins. Names match in any letter case, and values whose type
//! differs from the field's are converted as fastjson does (see `lenient`). Non-standard quotes and escapes are
//! converted (see `strings`). Unescaped control characters and invalid UTF-8 are repaired only in requests
//! (`from_request`).
//!
//! Output has no whitespace, because Go clients parse some bodies as plain text. Number keys are quoted, which all
//! clients accept. Keys that are objects are written without quotes, which is the only form that Java accepts. The
//! nesting depth is limited both here and in serde_json.

mod lenient;
mod strings;

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter, Serializer};

pub use lenient::is_same_name;
pub(crate) use lenient::{Coerced, enum_or_default};
use strings::InvalidText;

/// Deepest nesting that is read; serde_json has the same limit.
const DEPTH_MAX: usize = 128;

/// The largest body in which duplicate members are accepted. Removing them needs a parse tree of about ten times the
/// body's size. For comparison, a heartbeat body has a few KiB.
const DEDUP_BODY_BYTES_MAX: usize = 1 << 20;

/// The largest header or body in which invalid text is repaired. A repair can multiply the size by six, because one
/// byte may become a `\u00XX` escape.
pub(super) const REPAIR_BYTES_MAX: usize = 1 << 20;

/// An error in decoding a JSON body.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// The body is not JSON, even with fastjson's extensions.
    #[error("JSON body: {expected} expected at byte {position}")]
    Syntax {
        /// The token that was expected.
        expected: &'static str,
        /// The byte position of the error.
        position: usize,
    },
    /// The body is valid JSON but does not match the expected type.
    #[error("JSON body: {0}")]
    Data(#[from] serde_json::Error),
}

/// Decodes a JSON body, accepting fastjson's extensions.
///
/// # Errors
/// The text is not JSON even with those extensions, is nested too deeply, or does not match the type.
pub fn from_java<T: DeserializeOwned>(body: &[u8]) -> Result<T, JsonError> {
    decode(body, InvalidText::Reject)
}

/// Like [`from_java`], but also accepts strings with unescaped control characters or with bytes that are not UTF-8.
/// Clients send such strings, whereas in a file they indicate corruption. A body larger than `REPAIR_BYTES_MAX` (1 MiB)
/// is read as by `from_java`.
///
/// # Errors
/// As for [`from_java`].
pub fn from_request<T: DeserializeOwned>(body: &[u8]) -> Result<T, JsonError> {
    decode(body, InvalidText::for_request(body))
}

/// Rewrites the JSON of a request as standard JSON.
pub(super) fn standardize_request(json: &[u8]) -> Result<Vec<u8>, JsonError> {
    Rewriter::rewrite(json, InvalidText::for_request(json))
}

fn decode<T: DeserializeOwned>(body: &[u8], invalid_text: InvalidText) -> Result<T, JsonError> {
    if let Ok(value) = lenient::read(body) {
        return Ok(value);
    }
    let standard = Rewriter::rewrite(body, invalid_text)?;
    let result = lenient::read(&standard);
    if result.is_err()
        && let Some(deduplicated) = dedup_members(&standard)
        && let Ok(value) = lenient::read(&deduplicated)
    {
        return Ok(value);
    }
    // Report the error from before deduplication. Deduplication reorders the members, so the position in a later error
    // would not help to find the fault in the received body.
    Ok(result?)
}

/// Returns the JSON with only the last of each set of duplicate members, or `None` if it is too large or invalid.
fn dedup_members(standard: &[u8]) -> Option<Vec<u8>> {
    if standard.len() > DEDUP_BODY_BYTES_MAX {
        return None;
    }
    let tree: serde_json::Value = serde_json::from_slice(standard).ok()?;
    serde_json::to_vec(&tree).ok()
}

/// Writes a body for Java to read.
///
/// Object members come in the order of the struct's fields, which are declared alphabetically like fastjson's output.
#[must_use]
pub fn to_java<T: Serialize>(value: &T) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    let mut serializer = Serializer::with_formatter(&mut out, JavaFormatter::default());
    let result = value.serialize(&mut serializer);
    debug_assert!(result.is_ok(), "serializing string and number keys into memory must not fail: {result:?}");
    out
}

/// Rewrites fastjson's output as standard JSON in one pass, using an explicit stack instead of recursion.
struct Rewriter<'b> {
    input: &'b [u8],
    position: usize,
    out: Vec<u8>,
    open_containers: Vec<OpenContainer>,
    invalid_text: InvalidText,
}

/// A JSON object or array whose closing bracket has not been read yet.
#[derive(Clone, Copy)]
struct OpenContainer {
    closing_byte: u8,
    /// Whether a member has been written, so that the next one needs a comma.
    has_members: bool,
}

impl<'b> Rewriter<'b> {
    fn rewrite(input: &'b [u8], invalid_text: InvalidText) -> Result<Vec<u8>, JsonError> {
        let mut rewriter = Rewriter {
            input,
            position: 0,
            out: Vec::with_capacity(input.len() + 64),
            open_containers: Vec::new(),
            invalid_text,
        };
        rewriter.rewrite_value()?;
        while let Some(open) = rewriter.open_containers.last().copied() {
            rewriter.rewrite_member(open)?;
        }
        match rewriter.peek() {
            None => Ok(rewriter.out),
            Some(_) => Err(rewriter.syntax_error("the end")),
        }
    }

    /// Writes a scalar, or opens an object or array.
    fn rewrite_value(&mut self) -> Result<(), JsonError> {
        match self.peek() {
            Some(b'{') => self.open_container(b'{', b'}'),
            Some(b'[') => self.open_container(b'[', b']'),
            Some(b'"' | b'\'') => self.copy_string(),
            Some(_) => {
                let scalar = self.take_unquoted_token()?;
                self.out.extend_from_slice(scalar);
                Ok(())
            }
            None => Err(self.syntax_error("a value")),
        }
    }

    /// Consumes and writes the opening bracket of an object or array.
    fn open_container(&mut self, opening_byte: u8, closing_byte: u8) -> Result<(), JsonError> {
        if self.open_containers.len() == DEPTH_MAX {
            return Err(self.syntax_error("less nesting"));
        }
        self.position += 1;
        self.out.push(opening_byte);
        self.open_containers.push(OpenContainer { closing_byte, has_members: false });
        Ok(())
    }

    /// Rewrites the next member of the innermost object or array, or closes it.
    fn rewrite_member(&mut self, open: OpenContainer) -> Result<(), JsonError> {
        // Commas are generated instead of copied, because null members are dropped and fastjson allows extra commas.
        while self.peek() == Some(b',') {
            self.position += 1;
        }
        if self.peek() == Some(open.closing_byte) {
            self.position += 1;
            self.out.push(open.closing_byte);
            self.open_containers.pop();
            return Ok(());
        }
        let rollback_len = self.out.len();
        if open.has_members {
            self.out.push(b',');
        }
        if open.closing_byte == b'}' {
            self.rewrite_key()?;
            self.expect_byte(b':', "a colon")?;
            self.out.push(b':');
            if self.is_null_next() {
                self.position += b"null".len();
                self.out.truncate(rollback_len);
                return Ok(());
            }
        }
        if let Some(innermost) = self.open_containers.last_mut() {
            innermost.has_members = true;
        }
        self.rewrite_value()
    }

    fn rewrite_key(&mut self) -> Result<(), JsonError> {
        match self.peek() {
            Some(b'"' | b'\'') => self.copy_string(),
            Some(b'{') => {
                let object = self.take_object_key()?;
                self.write_quoted(object);
                Ok(())
            }
            _ => {
                let unquoted_key = self.take_unquoted_token()?;
                self.write_quoted(unquoted_key);
                Ok(())
            }
        }
    }

    fn write_quoted(&mut self, text: &[u8]) {
        self.out.push(b'"');
        for byte in text {
            if matches!(byte, b'"' | b'\\') {
                self.out.push(b'\\');
            }
            self.out.push(*byte);
        }
        self.out.push(b'"');
    }

    /// Consumes a flat object that is used as a key, and returns its text.
    fn take_object_key(&mut self) -> Result<&'b [u8], JsonError> {
        let start = self.position;
        self.position += 1;
        loop {
            match self.input.get(self.position) {
                Some(b'"') => {
                    self.take_string()?;
                }
                Some(b'}') => {
                    self.position += 1;
                    return Ok(&self.input[start..self.position]);
                }
                Some(b'{' | b'[') | None => return Err(self.syntax_error("the end of an object key")),
                Some(_) => self.position += 1,
            }
        }
    }

    fn copy_string(&mut self) -> Result<(), JsonError> {
        let content = self.take_string()?;
        strings::write_standard(content, self.invalid_text, &mut self.out);
        Ok(())
    }

    /// Consumes a string in double or single quotes, and returns the text between them.
    fn take_string(&mut self) -> Result<&'b [u8], JsonError> {
        let (quote, start) = (self.input[self.position], self.position + 1);
        self.position = start;
        loop {
            match self.input.get(self.position) {
                Some(b'\\') => self.position += 2,
                Some(byte) if *byte == quote => {
                    self.position += 1;
                    return Ok(&self.input[start..self.position - 1]);
                }
                Some(_) => self.position += 1,
                None => return Err(self.syntax_error("the end of a string")),
            }
        }
    }

    /// Consumes and returns a number, a literal or an unquoted key.
    fn take_unquoted_token(&mut self) -> Result<&'b [u8], JsonError> {
        let start = self.position;
        while let Some(byte) = self.input.get(self.position)
            && !byte.is_ascii_whitespace()
            && !matches!(byte, b':' | b',' | b'{' | b'}' | b'[' | b']' | b'"')
        {
            self.position += 1;
        }
        if start == self.position {
            return Err(self.syntax_error("a value or key"));
        }
        Ok(&self.input[start..self.position])
    }

    fn expect_byte(&mut self, byte: u8, expected: &'static str) -> Result<(), JsonError> {
        if self.peek() != Some(byte) {
            return Err(self.syntax_error(expected));
        }
        self.position += 1;
        Ok(())
    }

    fn is_null_next(&mut self) -> bool {
        // `peek` is called only to skip whitespace.
        self.peek();
        let rest = self.input.get(self.position..).unwrap_or_default();
        rest.strip_prefix(b"null").is_some_and(|after| after.first().is_none_or(|byte| !byte.is_ascii_alphanumeric()))
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn peek(&mut self) -> Option<u8> {
        while let Some(byte) = self.input.get(self.position) {
            if !byte.is_ascii_whitespace() {
                return Some(*byte);
            }
            self.position += 1;
        }
        None
    }

    fn syntax_error(&self, expected: &'static str) -> JsonError {
        JsonError::Syntax { expected, position: self.position.min(self.input.len()) }
    }
}

/// Prefix that marks a key as an object, to be written without quotes. No RocketMQ name can contain this character.
const RAW_KEY_MARKER: char = '\u{1}';

/// Writes compact JSON, except for raw keys. A raw key starts with [`RAW_KEY_MARKER`], and is written without quotes
/// and escapes.
///
/// A key's opening quote is deferred until its first character, which shows whether the key is raw. Only `i32` and
/// `i64` are supported as number keys, because bodies use no other widths.
#[derive(Default)]
struct JavaFormatter {
    key: KeyState,
}

#[derive(Default, PartialEq)]
enum KeyState {
    /// Not in a key.
    #[default]
    None,
    /// In a key, before its first character.
    Opening,
    /// In an ordinary key, after its opening quote.
    Quoted,
    /// In a key that is an object, which is written without quotes.
    Raw,
}

impl JavaFormatter {
    /// Writes a key's deferred opening quote, unless it has been written already.
    fn write_deferred_quote<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        if self.key == KeyState::Opening {
            self.key = KeyState::Quoted;
            writer.write_all(b"\"")?;
        }
        Ok(())
    }
}

impl Formatter for JavaFormatter {
    fn begin_object_key<W: ?Sized + io::Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        self.key = KeyState::Opening;
        CompactFormatter.begin_object_key(writer, first)
    }

    fn begin_string<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        match self.key {
            KeyState::None => writer.write_all(b"\""),
            _ => Ok(()),
        }
    }

    fn write_string_fragment<W: ?Sized + io::Write>(&mut self, writer: &mut W, fragment: &str) -> io::Result<()> {
        self.write_deferred_quote(writer)?;
        writer.write_all(fragment.as_bytes())
    }

    fn write_char_escape<W: ?Sized + io::Write>(&mut self, writer: &mut W, escape: CharEscape) -> io::Result<()> {
        match (&self.key, &escape) {
            // The key starts with `RAW_KEY_MARKER`, which is not written.
            (KeyState::Opening, CharEscape::AsciiControl(1)) => {
                self.key = KeyState::Raw;
                Ok(())
            }
            // The key is already JSON, so undo the second level of escaping of its quotes and backslashes.
            (KeyState::Raw, CharEscape::Quote) => writer.write_all(b"\""),
            (KeyState::Raw, CharEscape::ReverseSolidus) => writer.write_all(b"\\"),
            _ => {
                self.write_deferred_quote(writer)?;
                CompactFormatter.write_char_escape(writer, escape)
            }
        }
    }

    fn end_string<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.write_deferred_quote(writer)?;
        let key = std::mem::take(&mut self.key);
        if key == KeyState::Raw { Ok(()) } else { writer.write_all(b"\"") }
    }

    fn write_i32<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: i32) -> io::Result<()> {
        self.write_deferred_quote(writer)?;
        CompactFormatter.write_i32(writer, value)
    }

    fn write_i64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: i64) -> io::Result<()> {
        self.write_deferred_quote(writer)?;
        CompactFormatter.write_i64(writer, value)
    }
}

/// Serde adapter (`#[serde(with = "object_keys")]`) for a map whose keys are objects, in fastjson's form.
pub mod object_keys {
    use std::collections::BTreeMap;
    use std::fmt;
    use std::marker::PhantomData;

    use serde::de::{DeserializeOwned, Deserializer, Error as _, MapAccess, Visitor};
    use serde::ser::{Error as _, SerializeMap, Serializer};
    use serde::{Deserialize, Serialize};

    use super::{RAW_KEY_MARKER, lenient};

    /// Serializes the map with marked keys. Only [`to_java`](super::to_java) removes the markers and writes the keys as
    /// objects.
    ///
    /// # Errors
    /// The serializer fails.
    pub fn serialize<K, V, S>(map: &BTreeMap<K, V>, serializer: S) -> Result<S::Ok, S::Error>
    where
        K: Serialize,
        V: Serialize,
        S: Serializer,
    {
        let mut out = serializer.serialize_map(Some(map.len()))?;
        for (key, value) in map {
            let key = serde_json::to_string(key).map_err(S::Error::custom)?;
            out.serialize_entry(&format!("{RAW_KEY_MARKER}{key}"), value)?;
        }
        out.end()
    }

    /// Deserializes the map. Each key arrives as a string that contains a JSON object.
    ///
    /// # Errors
    /// A key cannot be decoded as the key type.
    pub fn deserialize<'de, K, V, D>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
    where
        K: DeserializeOwned + Ord,
        V: Deserialize<'de>,
        D: Deserializer<'de>,
    {
        struct MapVisitor<K, V>(PhantomData<(K, V)>);
        impl<'de, K: DeserializeOwned + Ord, V: Deserialize<'de>> Visitor<'de> for MapVisitor<K, V> {
            type Value = BTreeMap<K, V>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map with objects as keys")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
                let mut map = BTreeMap::new();
                while let Some((key, value)) = access.next_entry::<String, V>()? {
                    let key = lenient::read(key.as_bytes()).map_err(A::Error::custom)?;
                    map.insert(key, value);
                }
                Ok(map)
            }
        }
        deserializer.deserialize_map(MapVisitor(PhantomData))
    }
}

#[cfg(test)]
mod tests;
