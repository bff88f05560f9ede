//! Headers as stock clients write them, in one pass over their bytes.
//!
//! Known keys in any order, whole numbers, texts, `extFields` an object of texts, no spaces. `None` for anything else, right or
//! wrong: what a hot request costs is decided here, what is an error is decided by the tolerant reader.

use std::ops::Range;

use super::super::MAX_EXT_FIELDS;
use crate::protocol::codes::language;
use crate::protocol::command::{Command, ExtFields};
use crate::protocol::scan;

/// Fields of a send with some room.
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
            command.code = cursor.number()?;
        } else if cursor.take_key(b"\"flag\":") {
            command.flag = cursor.number()?;
        } else if cursor.take_key(b"\"language\":") {
            command.language = language::number(&cursor.text[cursor.simple_string()?]);
        } else if cursor.take_key(b"\"opaque\":") {
            command.opaque = cursor.number()?;
        } else if cursor.take_key(b"\"serializeTypeCurrentRPC\":") {
            cursor.simple_string()?;
        } else if cursor.take_key(b"\"version\":") {
            command.version = cursor.number()?;
        } else if cursor.take_key(b"\"remark\":") {
            let mut remark = String::new();
            cursor.expect(b'"')?;
            cursor.unescape(&mut remark)?;
            command.remark = Some(remark);
        } else if command.ext.is_empty() && cursor.take_key(b"\"extFields\":") {
            command.ext = cursor.fields()?;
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
    /// What is read next.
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

    /// A known key is compared as a whole, with its two quotes and the colon.
    #[inline]
    fn take_key<const N: usize>(&mut self, key: &[u8; N]) -> bool {
        let found = self.text.as_bytes()[self.position..].first_chunk() == Some(key);
        self.position += if found { N } else { 0 };
        found
    }

    fn number(&mut self) -> Option<i32> {
        let is_negative = self.take_if(b'-');
        let start = self.position;
        let mut number = 0_i64;
        while let Some(digit @ b'0'..=b'9') = self.peek() {
            number = number.checked_mul(10)? + i64::from(digit - b'0');
            self.position += 1;
        }
        let digits = self.position - start;
        // JSON knows no leading zeros, and -0 is not a whole number to it.
        if digits == 0 || self.text.as_bytes()[start] == b'0' && (digits > 1 || is_negative) {
            return None;
        }
        i32::try_from(if is_negative { -number } else { number }).ok()
    }

    /// Where a text without an escape stands. Most names and many values of a send have one letter, which is seen at a glance.
    #[inline(always)]
    fn simple_string(&mut self) -> Option<Range<usize>> {
        if let Some([b'"', b'0'..=b'9' | b'a'..=b'z', b'"']) = self.text.as_bytes()[self.position..].first_chunk() {
            self.position += 3;
            return Some(self.position - 2..self.position - 1);
        }
        self.simple_string_slow()
    }

    fn simple_string_slow(&mut self) -> Option<Range<usize>> {
        self.expect(b'"')?;
        let text = self.literal_run()?;
        self.expect(b'"')?;
        Some(text)
    }

    /// Bytes up to a quote, an escape or what may not be in a text.
    #[inline(always)]
    fn literal_run(&mut self) -> Option<Range<usize>> {
        let start = self.position;
        self.position = scan::position(self.text.as_bytes(), start, special_byte_mask)?;
        Some(start..self.position)
    }

    /// The rest of a text, without its escapes.
    fn unescape(&mut self, out: &mut String) -> Option<()> {
        loop {
            let run = self.literal_run()?;
            out.push_str(&self.text[run]);
            if self.take_if(b'"') {
                return Some(());
            }
            self.expect(b'\\')?;
            out.push(self.escaped_char()?);
        }
    }

    /// The character that stands behind a backslash.
    fn escaped_char(&mut self) -> Option<char> {
        let hex = |digit: u8| char::from(digit).to_digit(16);
        let (character, length) = match self.text.as_bytes().get(self.position..)? {
            // So the separators of properties are written.
            [b'u', b'0', b'0', b'0', digit @ b'0'..=b'9', ..] => (char::from(digit - b'0'), 5),
            // Half of a surrogate pair is no character; the other reader puts the halves together.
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

    fn fields(&mut self) -> Option<ExtFields> {
        self.expect(b'{')?;
        if self.take_if(b'}') {
            return Some(ExtFields::default());
        }
        let mut ext = ExtFields::with_header_text(self.text, EXPECTED_FIELDS);
        loop {
            let name = self.simple_string()?;
            self.expect(b':')?;
            let value = self.value(&mut ext)?;
            ext.set_span(name, value);
            if ext.len() > MAX_EXT_FIELDS {
                return None;
            }
            if !self.take_if(b',') {
                self.expect(b'}')?;
                return Some(ext);
            }
        }
    }

    /// Where the value stands in the text of the fields: as in the header, or behind it when it holds escapes.
    fn value(&mut self, ext: &mut ExtFields) -> Option<Range<usize>> {
        let start = self.position;
        if let Some(range) = self.simple_string() {
            return Some(range);
        }
        self.position = start;
        self.expect(b'"')?;
        let from = ext.text().len();
        self.unescape(ext.text_mut())?;
        Some(from..ext.text().len())
    }
}

/// Marks what ends a run of characters that mean themselves: a quote, a backslash or a control character.
#[inline]
fn special_byte_mask(word: u64) -> u64 {
    scan::mask_below(word, 0x20) | scan::mask_equal(word, b'"') | scan::mask_equal(word, b'\\')
}
