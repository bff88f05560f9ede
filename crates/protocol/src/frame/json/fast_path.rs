//! Single-pass parser for JSON headers in the form that the official RocketMQ clients write.
//!
//! It accepts known keys in any order, integers, strings, `extFields` as an object of strings, and no whitespace. For
//! anything else, valid or not, it returns `None`, and the slower fallback parser (`tolerant.rs`) decides whether the
//! header is an error.

use std::ops::Range;

use super::super::MAX_EXT_FIELDS;
use crate::codes::language;
use crate::command::{Command, ExtFields};
use crate::scan;

/// The initial capacity of `extFields`, in fields: enough for a send request, with some to spare.
const EXPECTED_FIELDS: usize = 16;

pub(super) fn decode(header: &[u8]) -> Option<Command> {
    let mut cursor = Cursor { text: std::str::from_utf8(header).ok()?, position: 0 };
    let mut command = Command::default();
    cursor.expect(b'{')?;
    if cursor.take_if(b'}') {
        return cursor.is_at_end().then_some(command);
    }
    loop {
        if cursor.take_key(b"\"code\":") {
            command.code = cursor.read_number()?;
        } else if cursor.take_key(b"\"flag\":") {
            command.flag = cursor.read_number()?;
        } else if cursor.take_key(b"\"language\":") {
            command.language = language::number(&cursor.text[cursor.read_plain_string()?]);
        } else if cursor.take_key(b"\"opaque\":") {
            command.opaque = cursor.read_number()?;
        } else if cursor.take_key(b"\"serializeTypeCurrentRPC\":") {
            cursor.read_plain_string()?;
        } else if cursor.take_key(b"\"version\":") {
            command.version = cursor.read_number()?;
        } else if cursor.take_key(b"\"remark\":") {
            let mut remark = String::new();
            cursor.expect(b'"')?;
            cursor.read_rest_of_string(&mut remark)?;
            command.remark = Some(remark);
        } else if command.ext.is_empty() && cursor.take_key(b"\"extFields\":") {
            // If a second `extFields` follows a non-empty one, the header is left to the fallback parser.
            command.ext = cursor.read_fields()?;
        } else {
            return None;
        }
        if !cursor.take_if(b',') {
            break;
        }
    }
    cursor.expect(b'}')?;
    cursor.is_at_end().then_some(command)
}

struct Cursor<'h> {
    text: &'h str,
    /// The index of the next byte to read.
    position: usize,
}

impl<'h> Cursor<'h> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }

    fn take_if(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.position += usize::from(found);
        found
    }

    fn expect(&mut self, byte: u8) -> Option<()> {
        self.take_if(byte).then_some(())
    }

    fn is_at_end(&self) -> bool {
        self.position == self.text.len()
    }

    /// Consumes `key` if it comes next, and returns whether it did. `key` includes its two quotes and the colon.
    #[inline]
    fn take_key<const N: usize>(&mut self, key: &[u8; N]) -> bool {
        let found = self.text.as_bytes()[self.position..].first_chunk() == Some(key);
        self.position += if found { N } else { 0 };
        found
    }

    fn read_number(&mut self) -> Option<i32> {
        let is_negative = self.take_if(b'-');
        let start = self.position;
        let mut number = 0_i64;
        while let Some(digit @ b'0'..=b'9') = self.peek() {
            number = number.checked_mul(10)?.checked_add(i64::from(digit - b'0'))?;
            self.position += 1;
        }
        let digits = self.position - start;
        // JSON forbids leading zeros, and the fallback parser does not read -0 as an integer.
        if digits == 0 || self.text.as_bytes()[start] == b'0' && (digits > 1 || is_negative) {
            return None;
        }
        i32::try_from(if is_negative { -number } else { number }).ok()
    }

    /// Consumes a string without escapes and returns its range. One-character strings have a shortcut, because most
    /// names and many values of a send request are that short.
    #[inline(always)]
    fn read_plain_string(&mut self) -> Option<Range<usize>> {
        if let Some([b'"', b'0'..=b'9' | b'a'..=b'z', b'"']) = self.text.as_bytes()[self.position..].first_chunk() {
            self.position += 3;
            return Some(self.position - 2..self.position - 1);
        }
        self.read_plain_string_slow()
    }

    fn read_plain_string_slow(&mut self) -> Option<Range<usize>> {
        self.expect(b'"')?;
        let text = self.read_literal_run()?;
        self.expect(b'"')?;
        Some(text)
    }

    /// Consumes the bytes up to the next quote, backslash or control character.
    #[inline(always)]
    fn read_literal_run(&mut self) -> Option<Range<usize>> {
        let start = self.position;
        self.position = scan::position(self.text.as_bytes(), start, special_byte_mask)?;
        Some(start..self.position)
    }

    /// Consumes the rest of a string and appends it to `out`, unescaped.
    fn read_rest_of_string(&mut self, out: &mut String) -> Option<()> {
        loop {
            let run = self.read_literal_run()?;
            out.push_str(&self.text[run]);
            if self.take_if(b'"') {
                return Some(());
            }
            self.expect(b'\\')?;
            out.push(self.read_escaped_char()?);
        }
    }

    /// Decodes the escape sequence that follows a backslash.
    fn read_escaped_char(&mut self) -> Option<char> {
        let hex = |digit: u8| char::from(digit).to_digit(16);
        let (character, length) = match self.text.as_bytes().get(self.position..)? {
            // Shortcut for `\u0001` and `\u0002`, which separate message properties and so occur in every send.
            [b'u', b'0', b'0', b'0', digit @ b'0'..=b'9', ..] => (char::from(digit - b'0'), 5),
            // A surrogate is not a `char`, so surrogate pairs are left to the fallback parser.
            [b'u', a, b, c, d, ..] => (char::from_u32(hex(*a)? << 12 | hex(*b)? << 8 | hex(*c)? << 4 | hex(*d)?)?, 5),
            [b'n', ..] => ('\n', 1),
            [b't', ..] => ('\t', 1),
            [b'r', ..] => ('\r', 1),
            [b'b', ..] => ('\u{8}', 1),
            [b'f', ..] => ('\u{c}', 1),
            [literal @ (b'"' | b'\\' | b'/'), ..] => (char::from(*literal), 1),
            _ => return None,
        };
        self.position += length;
        Some(character)
    }

    fn read_fields(&mut self) -> Option<ExtFields> {
        let start = self.position;
        self.expect(b'{')?;
        if self.take_if(b'}') {
            return Some(ExtFields::default());
        }
        let mut ext = ExtFields::with_header_text(self.text, EXPECTED_FIELDS);
        let mut entry_count = 0;
        loop {
            let name = self.read_plain_string()?;
            self.expect(b':')?;
            let value = self.read_value(&mut ext)?;
            ext.set_span(name, value);
            entry_count += 1;
            if ext.len() > MAX_EXT_FIELDS {
                return None;
            }
            if !self.take_if(b',') {
                self.expect(b'}')?;
                // A repeated name must not be forwarded: the next parser might use a value that was never checked.
                if entry_count == ext.len() {
                    ext.set_received_json(start..self.position);
                }
                return Some(ext);
            }
        }
    }

    /// Consumes a field value and returns its range in the text buffer of `ext`, which starts with a copy of the
    /// header. A value with escapes is unescaped and appended to that buffer.
    fn read_value(&mut self, ext: &mut ExtFields) -> Option<Range<usize>> {
        let start = self.position;
        if let Some(range) = self.read_plain_string() {
            return Some(range);
        }
        self.position = start;
        self.expect(b'"')?;
        let unescaped_start = ext.text().len();
        self.read_rest_of_string(ext.text_mut())?;
        Some(unescaped_start..ext.text().len())
    }
}

/// Takes eight bytes as one `word`, and sets the high bit of those that end a run of literal characters: quotes,
/// backslashes and control characters. Only the lowest set bit is reliable.
#[inline]
fn special_byte_mask(word: u64) -> u64 {
    scan::mask_below(word, 0x20) | scan::mask_equal(word, b'"') | scan::mask_equal(word, b'\\')
}
