//! One request or response: Java's `RemotingCommand` after decoding and before encoding.

use std::fmt::Write as _;
use std::num::NonZeroU32;
use std::ops::Range;

use bytes::Bytes;

/// The encoding of a frame's header, given by the byte that follows the frame length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Serialization {
    /// `SerializeType.JSON`, 0.
    #[default]
    Json,
    /// `SerializeType.ROCKETMQ`, 1.
    Binary,
}

/// Bit 0 of `flag`: the frame is a response.
pub const FLAG_RESPONSE: i32 = 1;
/// Bit 1 of `flag`: the request is one-way, so no response may be sent.
pub const FLAG_ONEWAY: i32 = 2;
/// Bit 2 of `flag`: the request comes over a connection that a Proxy shares between its clients. Only mqcontainer uses
/// this bit, and Java ignores it.
pub const FLAG_FROM_PROXY: i32 = 4;

/// A decoded request or response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// Request code or response code (`protocol::codes`).
    pub code: i32,
    /// Number of the sender's language in Java's `LanguageCode` (JAVA 0 ... RUST 12).
    pub language: u8,
    /// Ordinal of the sender's version in Java's `MQVersion`.
    pub version: i32,
    /// Request id; a response repeats the request's.
    pub opaque: i32,
    /// A bit set of [`FLAG_RESPONSE`], [`FLAG_ONEWAY`] and `FLAG_FROM_PROXY`.
    pub flag: i32,
    /// An optional human-readable remark.
    pub remark: Option<String>,
    /// The header fields by Java field name (Java: `extFields`).
    pub ext: ExtFields,
    /// The body.
    pub body: Body,
    /// The header encoding with which this command was received or will be sent.
    pub serialization: Serialization,
}

impl Command {
    /// Returns whether this is a response.
    #[must_use]
    pub fn is_response(&self) -> bool {
        self.flag & FLAG_RESPONSE != 0
    }

    /// Returns whether this is a one-way request, which gets no response.
    #[must_use]
    pub fn is_oneway(&self) -> bool {
        self.flag & FLAG_ONEWAY != 0
    }
}

/// A body made of pieces that are written consecutively. For example, the pieces of a pull response are slices of the
/// commit log.
#[derive(Clone, Debug, Default)]
pub enum Body {
    /// No body.
    #[default]
    Empty,
    /// One piece.
    One(Bytes),
    /// Several pieces, sent in order without being joined.
    Many(Vec<Bytes>),
}

impl Body {
    /// Length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Body::Empty => 0,
            Body::One(bytes) => bytes.len(),
            Body::Many(pieces) => pieces.iter().map(Bytes::len).sum(),
        }
    }

    /// Returns whether the body is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The pieces in order.
    #[must_use]
    pub fn pieces(&self) -> &[Bytes] {
        match self {
            Body::Empty => &[],
            Body::One(bytes) => std::slice::from_ref(bytes),
            Body::Many(pieces) => pieces,
        }
    }

    /// The body as one piece; copies only when there are several.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        match self {
            Body::Empty => Bytes::new(),
            Body::One(bytes) => bytes.clone(),
            Body::Many(pieces) => pieces.concat().into(),
        }
    }
}

impl PartialEq for Body {
    fn eq(&self, other: &Self) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl Eq for Body {}

impl From<Vec<u8>> for Body {
    fn from(bytes: Vec<u8>) -> Self {
        if bytes.is_empty() { Body::Empty } else { Body::One(bytes.into()) }
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        if bytes.is_empty() { Body::Empty } else { Body::One(bytes) }
    }
}

/// Header fields, stored as spans into one string, so that a request costs two allocations instead of two per field.
///
/// Names are unique: a later value of the same name replaces the earlier one.
#[derive(Clone, Default)]
pub struct ExtFields {
    /// The names and values. After decoding, it also holds the rest of the header text around them.
    text: String,
    spans: Vec<Span>,
    /// A 64-bit Bloom filter of the names, see [`name_bit`]. If a name's bit is not set, no field has that name, so
    /// `spans` need not be searched.
    name_bits: u64,
    /// The range of `text` that holds the JSON object from which the fields were decoded. Any change discards it.
    received_json: Option<(u32, NonZeroU32)>,
}

/// The byte ranges, as (start, end), of a field's name and value in `ExtFields::text`.
#[derive(Clone, Copy)]
struct Span {
    name: (u32, u32),
    value: (u32, u32),
}

/// Hashes a name to a 64-bit mask in which one bit is set. The one-letter field names of send requests all get
/// different bits.
const fn name_bit(name: &[u8]) -> u64 {
    let (first, last) = match name {
        [] => (0, 0),
        [only] => (*only, *only),
        [first, .., last] => (*first, *last),
    };
    1 << ((first as usize + 2 * last as usize + 5 * name.len()) % 64)
}

impl ExtFields {
    /// Creates an empty set with capacity for `fields` fields and `bytes` bytes of text.
    #[must_use]
    pub fn with_capacity(fields: usize, bytes: usize) -> Self {
        ExtFields { text: String::with_capacity(bytes), spans: Vec::with_capacity(fields), ..ExtFields::default() }
    }

    /// Creates an empty set that holds a copy of the whole header, so that `set_span` can refer to names and values
    /// without copying each. It reserves capacity for `fields` fields. The text buffer gets twice the header's length,
    /// because the parser appends unescaped values after the header.
    pub(super) fn with_header_text(header: &str, fields: usize) -> Self {
        let mut ext = ExtFields::with_capacity(fields, 2 * header.len());
        ext.text.push_str(header);
        ext
    }

    /// Sets the field whose name and value are at these ranges of the [text](ExtFields::text), replacing any field of
    /// the same name.
    #[inline]
    pub(super) fn set_span(&mut self, name: Range<usize>, value: Range<usize>) {
        let name_bit = name_bit(&self.text.as_bytes()[name.clone()]);
        let span = Span { name: narrow_range(name), value: narrow_range(value) };
        if self.name_bits & name_bit != 0 {
            self.remove_duplicate(span);
        }
        self.name_bits |= name_bit;
        self.spans.push(span);
        self.received_json = None;
    }

    /// Records that this range of the [text](ExtFields::text) is a JSON object with exactly the current fields.
    pub(super) fn set_received_json(&mut self, object: Range<usize>) {
        let (start, end) = narrow_range(object);
        self.received_json = NonZeroU32::new(end).map(|end| (start, end));
    }

    /// Returns the JSON object from which the fields were decoded, unless they have changed since.
    pub(super) fn received_json(&self) -> Option<&[u8]> {
        self.received_json.map(|(start, end)| self.bytes((start, end.get())))
    }

    #[cold]
    fn remove_duplicate(&mut self, new_span: Span) {
        let name = self.bytes(new_span.name);
        if let Some(duplicate) = self.spans.iter().position(|span| self.bytes(span.name) == name) {
            self.spans.remove(duplicate);
        }
    }

    /// Returns the buffer that holds all names and values.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the buffer, so that the parser can append unescaped values after the header.
    pub(super) fn text_mut(&mut self) -> &mut String {
        &mut self.text
    }

    /// Removes all fields and keeps the memory, so that a response can reuse its request's buffers.
    pub fn clear(&mut self) {
        self.text.clear();
        self.spans.clear();
        self.name_bits = 0;
        self.received_json = None;
    }

    /// Sets `name` to `value`.
    pub fn set(&mut self, name: &str, value: impl std::fmt::Display) {
        self.begin_field(name);
        self.finish_field(value);
    }

    /// Sets `name` to a string. This is faster than `set`, which formats its value.
    pub fn set_text(&mut self, name: &str, value: &str) {
        let start = self.text.len();
        self.text.push_str(name);
        self.text.push_str(value);
        self.set_span(start..start + name.len(), start + name.len()..self.text.len());
    }

    /// Sets `name` to a whole number.
    pub fn set_number(&mut self, name: &str, value: impl itoa::Integer) {
        self.set_text(name, itoa::Buffer::new().format(value));
    }

    /// Starts a field with its name; [`ExtFields::finish_field`] supplies the value.
    ///
    /// The two steps are needed for parsing JSON with serde, where the borrowed name is no longer valid when the value
    /// is read.
    pub(super) fn begin_field(&mut self, name: &str) {
        let start = self.text.len();
        self.text.push_str(name);
        self.spans.push(Span { name: narrow_range(start..self.text.len()), value: (0, 0) });
    }

    /// Completes the most recently started field with this value.
    pub(super) fn finish_field(&mut self, value: impl std::fmt::Display) {
        let start = self.text.len();
        let result = write!(self.text, "{value}");
        debug_assert!(result.is_ok(), "writing into a String does not fail");
        if let Some(started) = self.spans.pop() {
            self.set_span(started.name.0 as usize..started.name.1 as usize, start..self.text.len());
        }
    }

    /// Discards the field started by `begin_field`, which has no value yet.
    pub(super) fn abandon_field(&mut self) {
        if let Some(last) = self.spans.pop() {
            self.text.truncate(last.name.0 as usize);
        }
    }

    /// Sets `name` if `value` is `Some`, and otherwise does nothing, because Java does not send null fields.
    pub fn set_some(&mut self, name: &str, value: Option<impl std::fmt::Display>) {
        if let Some(value) = value {
            self.set(name, value);
        }
    }

    /// Removes the field `name`, if there is one.
    pub fn remove(&mut self, name: &str) {
        if let Some(position) = self.position(name) {
            self.spans.remove(position);
            self.received_json = None;
        }
    }

    /// The value of `name`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.position(name).map(|position| self.slice(self.spans[position].value))
    }

    fn position(&self, name: &str) -> Option<usize> {
        let may_be_present = self.name_bits & name_bit(name.as_bytes()) != 0;
        may_be_present.then(|| self.spans.iter().position(|span| self.bytes(span.name) == name.as_bytes())).flatten()
    }

    /// All fields in the order they were set.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.spans.iter().map(|span| (self.slice(span.name), self.slice(span.value)))
    }

    /// Iterates over the fields, each with the hash bit of its name, which makes comparing it with many names fast.
    pub(super) fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        self.iter().map(|(name, value)| Field { name, value, name_bit: name_bit(name.as_bytes()) })
    }

    /// Number of fields.
    #[must_use]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Returns the allocated memory in bytes. For a send response, this includes the buffers reused from the request.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.text.capacity() + self.spans.capacity() * size_of::<Span>()
    }

    /// Whether there is no field.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    fn bytes(&self, (start, end): (u32, u32)) -> &[u8] {
        &self.text.as_bytes()[start as usize..end as usize]
    }

    fn slice(&self, (start, end): (u32, u32)) -> &str {
        &self.text[start as usize..end as usize]
    }
}

/// A field with the hash bit of its name. Names are compared byte by byte only if their bits match.
pub(super) struct Field<'e> {
    name: &'e str,
    pub(super) value: &'e str,
    name_bit: u64,
}

impl Field<'_> {
    /// Returns whether the field has this name. It is inlined so that the hash bit of a literal is a constant.
    #[inline(always)]
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name_bit == name_bit(name.as_bytes()) && self.name == name
    }
}

/// Converts a range to 32-bit positions. They fit because a frame is at most 16 MiB.
fn narrow_range(range: Range<usize>) -> (u32, u32) {
    debug_assert!(range.end <= u32::MAX as usize, "the header range {range:?} does not fit into 32 bits");
    (range.start as u32, range.end as u32)
}

impl PartialEq for ExtFields {
    /// Compares the fields as maps, ignoring their order.
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().all(|(name, value)| other.get(name) == Some(value))
    }
}

impl Eq for ExtFields {}

impl std::fmt::Debug for ExtFields {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
