//! Masking of the HTTP/2 `:authority` header. A client configured with several Proxies lists them all in this header,
//! as in `10.0.0.1:8081,10.0.0.2:8081`. That is not a valid URI authority, so `h2` would reset every call. The Proxy
//! does not need the header, so it overwrites the value before `h2` reads it.
//!
//! Masking changes no length on the wire. It must also keep HPACK's dynamic table usable, which holds earlier headers
//! that the client refers to by index. The masked value is at most as long as the decoded original, so it needs no more
//! space in that table. `h2` therefore never evicts an entry to which the client can still refer.

use super::header_filter::{self, FRAME_HEADER_BYTES, HEADERS, PADDED, PRIORITY, PRIORITY_BYTES};
use super::metadata::PendingMetadata;

// Protocol constants from RFC 9113 (HTTP/2).
const PREFACE_BYTES: usize = 24;
const CONTINUATION: u8 = 9;

const AUTHORITY_NAME: &[u8] = b":authority";

/// An incremental parser of a client's HTTP/2 frames that overwrites the `:authority` value with `x` characters. The
/// input may be split at any byte. It does no I/O, and leaves malformed input for `h2` to reject.
pub struct HeaderRewriter {
    frame_header: [u8; FRAME_HEADER_BYTES],
    /// The number of bytes of `frame_header` that have been received.
    header_filled: usize,
    /// The number of bytes left before the next frame starts.
    frame_remaining: usize,
    state: HpackState,
    /// Whether the previous frame ended with padding. The parser reads padding as if it were header data, so `state` is
    /// then not valid for a CONTINUATION frame that follows.
    was_padded: bool,
}

/// The meaning of the next byte in an HPACK header block (RFC 7541, sections 5 and 6).
///
/// `RestOfIndex` and `RestOfLength` are the continuation bytes of an integer. `Ignored` skips the rest of the frame.
/// The pad length and priority fields before a header block have no state of their own: they are skipped as `Bytes` of
/// the kind `OtherValue`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HpackState {
    FieldStart,
    RestOfIndex { has_value: bool },
    Length(LiteralKind),
    RestOfLength { kind: LiteralKind, length: u32, shift: u8 },
    Bytes { kind: LiteralKind, remaining: u32 },
    Ignored,
}

/// The kind of string literal, a header name or a header value, that the parser is reading.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LiteralKind {
    /// A header name that matches [`AUTHORITY_NAME`] so far.
    AuthorityName,
    OtherName,
    AuthorityValue,
    OtherValue,
}

impl Default for HeaderRewriter {
    fn default() -> HeaderRewriter {
        HeaderRewriter {
            frame_header: [0; FRAME_HEADER_BYTES],
            header_filled: 0,
            frame_remaining: PREFACE_BYTES,
            state: HpackState::Ignored,
            was_padded: false,
        }
    }
}

impl HeaderRewriter {
    /// Like [`HeaderRewriter::apply`], but also removes the headers that `h2` need not decode. If the Proxy uses a
    /// removed header, its value is stored in `pending`. The remaining bytes move to the front of `bytes`. Returns
    /// their number, which is 0 only if `bytes` is empty.
    pub fn filter_headers(&mut self, bytes: &mut [u8], pending: &mut PendingMetadata) -> usize {
        let (mut read_position, mut write_position) = (0, 0);
        while let rest @ [_, ..] = &mut bytes[read_position..] {
            let chunk_len = rest.len().min(if self.frame_remaining > 0 {
                self.frame_remaining
            } else {
                FRAME_HEADER_BYTES - self.header_filled
            });
            let lengths_before_and_after = if self.frame_remaining == 0 && self.header_filled == 0 {
                header_filter::filter_frame(rest, pending)
            } else {
                None
            };
            let (consumed, retained) = lengths_before_and_after.unwrap_or((chunk_len, chunk_len));
            self.apply(&mut rest[..retained]);
            if write_position < read_position {
                bytes.copy_within(read_position..read_position + retained, write_position);
            }
            (read_position, write_position) = (read_position + consumed, write_position + retained);
        }
        write_position
    }

    /// Processes the connection's next bytes, masking any `:authority` value in place.
    pub fn apply(&mut self, mut bytes: &mut [u8]) {
        while let Some(byte) = bytes.first_mut() {
            let mut consumed = 1;
            if self.frame_remaining == 0 {
                consumed = bytes.len().min(FRAME_HEADER_BYTES - self.header_filled);
                self.extend_frame_header(&bytes[..consumed]);
            } else {
                match self.state {
                    HpackState::Ignored => consumed = self.frame_remaining.min(bytes.len()),
                    HpackState::Bytes {
                        kind: kind @ (LiteralKind::OtherName | LiteralKind::OtherValue),
                        remaining,
                    } => {
                        consumed = self.frame_remaining.min(bytes.len()).min(remaining as usize);
                        self.state = kind.state_with_remaining(remaining - consumed as u32);
                    }
                    state => self.state = state.advance(byte),
                }
                self.frame_remaining -= consumed;
            }
            bytes = &mut bytes[consumed..];
        }
    }

    fn extend_frame_header(&mut self, bytes: &[u8]) {
        self.frame_header[self.header_filled..][..bytes.len()].copy_from_slice(bytes);
        self.header_filled = (self.header_filled + bytes.len()) % FRAME_HEADER_BYTES;
        if self.header_filled == 0 {
            let [high, middle, low, kind, flags, ..] = self.frame_header;
            let bytes_before_block =
                u32::from(flags & PADDED != 0) + u32::from(PRIORITY_BYTES) * u32::from(flags & PRIORITY != 0);
            self.frame_remaining = u32::from_be_bytes([0, high, middle, low]) as usize;
            self.state = match kind {
                HEADERS => LiteralKind::OtherValue.state_with_remaining(bytes_before_block),
                CONTINUATION if !self.was_padded => self.state,
                _ => HpackState::Ignored,
            };
            self.was_padded = flags & PADDED != 0;
        }
    }
}

impl HpackState {
    /// Returns the state after `byte`, and overwrites the byte if it belongs to the `:authority` value.
    fn advance(self, byte: &mut u8) -> HpackState {
        let (high_bit, number) = (*byte & 0x80 != 0, u32::from(*byte & 0x7f));
        match self {
            HpackState::FieldStart => match *byte {
                // The first byte gives the field's encoding and the table index of its name. Index 0 means that a
                // literal name follows, and index 1 is `:authority`. An index with all bits set continues in the next
                // byte.
                0x00 | 0x10 | 0x40 => HpackState::Length(LiteralKind::AuthorityName),
                0x01 | 0x11 | 0x41 => HpackState::Length(LiteralKind::AuthorityValue),
                0x0f | 0x1f | 0x7f => HpackState::RestOfIndex { has_value: true },
                0x3f | 0xff => HpackState::RestOfIndex { has_value: false },
                // A table size update or a fully indexed field consists of this byte alone.
                0x20..0x3f | 0x80..0xff => HpackState::FieldStart,
                _ => HpackState::Length(LiteralKind::OtherValue),
            },
            HpackState::RestOfIndex { .. } if high_bit => self,
            HpackState::RestOfIndex { has_value: true } => HpackState::Length(LiteralKind::OtherValue),
            HpackState::RestOfIndex { has_value: false } => HpackState::FieldStart,
            HpackState::Length(mut kind) => {
                match kind {
                    LiteralKind::AuthorityName if usize::from(*byte) != AUTHORITY_NAME.len() => {
                        kind = LiteralKind::OtherName
                    }
                    // Clear the Huffman flag, because the replacement value is plain text.
                    LiteralKind::AuthorityValue => *byte &= 0x7f,
                    _ => {}
                }
                if number < 0x7f {
                    kind.state_with_remaining(number)
                } else {
                    HpackState::RestOfLength { kind, length: number, shift: 0 }
                }
            }
            // Stop parsing if a length has more than three continuation bytes, so that it cannot overflow.
            HpackState::RestOfLength { shift: 21.., .. } | HpackState::Ignored => HpackState::Ignored,
            HpackState::RestOfLength { kind, length, shift } => {
                let length = length + (number << shift);
                if high_bit {
                    HpackState::RestOfLength { kind, length, shift: shift + 7 }
                } else {
                    kind.state_with_remaining(length)
                }
            }
            HpackState::Bytes { mut kind, remaining } => {
                match kind {
                    LiteralKind::AuthorityName
                        if *byte != AUTHORITY_NAME[AUTHORITY_NAME.len() - remaining as usize] =>
                    {
                        kind = LiteralKind::OtherName
                    }
                    LiteralKind::AuthorityValue => *byte = b'x',
                    _ => {}
                }
                kind.state_with_remaining(remaining - 1)
            }
        }
    }
}

impl LiteralKind {
    /// Returns the parser state when `remaining` bytes of this literal are still to be read.
    fn state_with_remaining(self, remaining: u32) -> HpackState {
        match self {
            kind if remaining > 0 => HpackState::Bytes { kind, remaining },
            LiteralKind::AuthorityName => HpackState::Length(LiteralKind::AuthorityValue),
            LiteralKind::OtherName => HpackState::Length(LiteralKind::OtherValue),
            // A header block has only one `:authority`, so the rest of the frame need not be parsed.
            LiteralKind::AuthorityValue => HpackState::Ignored,
            LiteralKind::OtherValue => HpackState::FieldStart,
        }
    }
}
