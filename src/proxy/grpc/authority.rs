//! A client that is given several Proxies writes them all into `:authority`, as `10.0.0.1:8081,10.0.0.2:8081`. That is no part of a URI, and
//! `h2` would reset every call. The Proxy has no use for the field, so its value is overwritten before `h2` reads it.
//!
//! No length on the wire changes. Decoded, the value is no longer than before, so HPACK's table keeps all that the client thinks it has.

use super::head::Heads;
use super::sieve::{self, HEAD_BYTES, HEADERS, PADDED, PRIORITY, PRIORITY_BYTES};

// RFC 9113.
const PREFACE_BYTES: usize = 24;
const CONTINUATION: u8 = 9;

const NAME: &[u8] = b":authority";

/// Follows the frames of a client, however they are cut. Pure; what is malformed is left to `h2`.
pub struct Mask {
    head: [u8; HEAD_BYTES],
    filled: usize,
    /// Bytes until the next frame.
    left: usize,
    next: Next,
    /// The last frame ended with padding, so `next` says nothing of a block that goes on.
    was_padded: bool,
}

/// What the next byte of a block of headers is (RFC 7541, sections 5 and 6).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Field,
    RestOfIndex { has_value: bool },
    Length(Text),
    RestOfLength { of: Text, sum: u32, shift: u8 },
    Bytes { of: Text, left: u32 },
    OfNoInterest,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Text {
    /// As far as it is read, it is [`NAME`].
    Name,
    OtherName,
    Authority,
    OtherValue,
}

impl Default for Mask {
    fn default() -> Mask {
        Mask { head: [0; HEAD_BYTES], filled: 0, left: PREFACE_BYTES, next: Next::OfNoInterest, was_padded: false }
    }
}

impl Mask {
    /// Like [`Mask::apply`], but also removes headers, and stores those that the Proxy reads in `heads`. Returns how many
    /// bytes are left, which is never 0 unless `bytes` is empty.
    pub fn sift(&mut self, bytes: &mut [u8], heads: &mut Heads) -> usize {
        let (mut read, mut kept) = (0, 0);
        while let rest @ [_, ..] = &mut bytes[read..] {
            let piece = rest.len().min(if self.left > 0 { self.left } else { HEAD_BYTES - self.filled });
            let sifted = if self.left == 0 && self.filled == 0 { sieve::sift(rest, heads) } else { None };
            let (before, after) = sifted.unwrap_or((piece, piece));
            self.apply(&mut rest[..after]);
            if kept < read {
                bytes.copy_within(read..read + after, kept);
            }
            (read, kept) = (read + before, kept + after);
        }
        kept
    }

    /// Takes the next bytes of the connection.
    pub fn apply(&mut self, mut bytes: &mut [u8]) {
        while let Some(byte) = bytes.first_mut() {
            let mut taken = 1;
            if self.left == 0 {
                taken = bytes.len().min(HEAD_BYTES - self.filled);
                self.add_to_head(&bytes[..taken]);
            } else {
                match self.next {
                    Next::OfNoInterest => taken = self.left.min(bytes.len()),
                    Next::Bytes { of: of @ (Text::OtherName | Text::OtherValue), left } => {
                        taken = self.left.min(bytes.len()).min(left as usize);
                        self.next = of.with(left - taken as u32);
                    }
                    next => self.next = next.after(byte),
                }
                self.left -= taken;
            }
            bytes = &mut bytes[taken..];
        }
    }

    fn add_to_head(&mut self, bytes: &[u8]) {
        self.head[self.filled..][..bytes.len()].copy_from_slice(bytes);
        self.filled = (self.filled + bytes.len()) % HEAD_BYTES;
        if self.filled == 0 {
            let [high, middle, low, kind, flags, ..] = self.head;
            let before_fields =
                u32::from(flags & PADDED != 0) + u32::from(PRIORITY_BYTES) * u32::from(flags & PRIORITY != 0);
            self.left = u32::from_be_bytes([0, high, middle, low]) as usize;
            self.next = match kind {
                HEADERS => Text::OtherValue.with(before_fields),
                CONTINUATION if !self.was_padded => self.next,
                _ => Next::OfNoInterest,
            };
            self.was_padded = flags & PADDED != 0;
        }
    }
}

impl Next {
    fn after(self, byte: &mut u8) -> Next {
        let (high_bit, number) = (*byte & 0x80 != 0, u32::from(*byte & 0x7f));
        match self {
            Next::Field => match *byte {
                0x00 | 0x10 | 0x40 => Next::Length(Text::Name),
                0x01 | 0x11 | 0x41 => Next::Length(Text::Authority),
                0x0f | 0x1f | 0x7f => Next::RestOfIndex { has_value: true },
                0x3f | 0xff => Next::RestOfIndex { has_value: false },
                0x20..0x3f | 0x80..0xff => Next::Field,
                _ => Next::Length(Text::OtherValue),
            },
            Next::RestOfIndex { .. } if high_bit => self,
            Next::RestOfIndex { has_value: true } => Next::Length(Text::OtherValue),
            Next::RestOfIndex { has_value: false } => Next::Field,
            Next::Length(mut of) => {
                match of {
                    Text::Name if usize::from(*byte) != NAME.len() => of = Text::OtherName,
                    // Not in Huffman's code any more.
                    Text::Authority => *byte &= 0x7f,
                    _ => {}
                }
                if number < 0x7f { of.with(number) } else { Next::RestOfLength { of, sum: number, shift: 0 } }
            }
            Next::RestOfLength { shift: 21.., .. } | Next::OfNoInterest => Next::OfNoInterest,
            Next::RestOfLength { of, sum, shift } => {
                let sum = sum + (number << shift);
                if high_bit { Next::RestOfLength { of, sum, shift: shift + 7 } } else { of.with(sum) }
            }
            Next::Bytes { mut of, left } => {
                match of {
                    Text::Name if *byte != NAME[NAME.len() - left as usize] => of = Text::OtherName,
                    Text::Authority => *byte = b'x',
                    _ => {}
                }
                of.with(left - 1)
            }
        }
    }
}

impl Text {
    /// What comes next when so many of its bytes are left.
    fn with(self, left: u32) -> Next {
        match self {
            of if left > 0 => Next::Bytes { of, left },
            Text::Name => Next::Length(Text::Authority),
            Text::OtherName => Next::Length(Text::OtherValue),
            Text::Authority => Next::OfNoInterest,
            Text::OtherValue => Next::Field,
        }
    }
}
