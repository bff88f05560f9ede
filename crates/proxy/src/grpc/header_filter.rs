//! Removal of unused request headers. The standard clients send twenty headers with each call, and the Proxy uses a
//! few. Decoding and storing them all would be a quarter of the Proxy's work, so this filter extracts the used headers
//! and removes the others before `h2` sees them. This module does no I/O.
//!
//! Only fields that never enter the HPACK dynamic table are removed, so both ends keep the same table. Anything unusual
//! is left unchanged for `h2` to validate.

use super::metadata::{CallMetadata, PendingMetadata};

/// The maximum length in bytes of a header value that is extracted here. Longer values go through `h2`.
const VALUE_BYTES_MAX: usize = 128;

// Protocol constants from RFC 9113 (HTTP/2).
pub(super) const FRAME_HEADER_BYTES: usize = 9;
pub(super) const HEADERS: u8 = 1;
pub(super) const PADDED: u8 = 0x08;
pub(super) const PRIORITY: u8 = 0x20;
pub(super) const PRIORITY_BYTES: u8 = 5;

/// The index of the name `authorization` in the HPACK static table.
const AUTHORIZATION_INDEX: usize = 23;

/// The action that the filter takes for one header field.
enum FieldAction<'b> {
    Keep,
    Discard,
    Extract { name: &'b [u8], value: &'b [u8] },
}

/// Filters the frame at the start of `bytes` in place, if it is a complete HEADERS frame without padding. Stores the
/// extracted headers in `pending`, and returns the frame's length before and after filtering.
pub(super) fn filter_frame(bytes: &mut [u8], pending: &mut PendingMetadata) -> Option<(usize, usize)> {
    let &[length_high, length_middle, length_low, kind, flags, stream @ ..] =
        bytes.first_chunk::<FRAME_HEADER_BYTES>()?;
    if kind != HEADERS || flags & PADDED != 0 {
        return None;
    }
    let frame = bytes
        .get_mut(..FRAME_HEADER_BYTES + u32::from_be_bytes([0, length_high, length_middle, length_low]) as usize)?;
    let block_start = FRAME_HEADER_BYTES + if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES.into() };
    // The highest bit of the stream id is reserved.
    let mut metadata = pending.begin(u32::from_be_bytes(stream) & u32::MAX >> 1);
    let (mut read_position, mut write_position) = (block_start, block_start);
    while let mut rest @ [_, ..] = frame.get(read_position..)? {
        let field = take_field(&mut rest);
        // An incomplete field is kept unchanged, together with the rest of the frame.
        let field_end = frame.len() - if field.is_some() { rest.len() } else { 0 };
        match (field, &mut metadata) {
            (Some(FieldAction::Discard), _) => {}
            (Some(FieldAction::Extract { name, value }), Some(metadata)) => metadata.add_header(name, value),
            _ => {
                frame.copy_within(read_position..field_end, write_position);
                write_position += field_end - read_position;
            }
        }
        read_position = field_end;
    }
    // Update the 24-bit payload length in the frame header.
    frame[..3].copy_from_slice(&((write_position - FRAME_HEADER_BYTES) as u32).to_be_bytes()[1..]);
    Some((read_position, write_position))
}

/// Consumes one header field and classifies it (RFC 7541, section 6). Returns `None` if the field is incomplete.
fn take_field<'b>(rest: &mut &'b [u8]) -> Option<FieldAction<'b>> {
    // The first byte gives the representation. In the order of the arms: an indexed field, a literal with indexing, a
    // dynamic table size update, and a literal without indexing.
    let enters_dynamic_table = match rest.first()? {
        0x80.. => return take_integer(rest, 0x7f).map(|_index| FieldAction::Keep),
        0x40.. => true,
        0x20.. => return take_integer(rest, 0x1f).map(|_size_of_table| FieldAction::Keep),
        _ => false,
    };
    let index = take_integer(rest, if enters_dynamic_table { 0x3f } else { 0x0f })?;
    // Index 0 means that the name follows as a string. Any other index refers to a name in an HPACK table.
    let name = if index == 0 { take_string(rest)? } else { None };
    let value = take_string(rest)?;
    Some(match (index, name) {
        _ if enters_dynamic_table => FieldAction::Keep,
        (_, Some(name)) if CallMetadata::is_used_header(name) => value
            .filter(|value| is_short_ascii(value))
            .map_or(FieldAction::Keep, |value| FieldAction::Extract { name, value }),
        (_, Some(name)) if !name.starts_with(b":") => FieldAction::Discard,
        (AUTHORIZATION_INDEX, _) => FieldAction::Keep,
        // In the HPACK static table, index 1 is `:authority`, and 15 to 61 are the ordinary HTTP header names.
        (1 | 15..=61, _) => FieldAction::Discard,
        _ => FieldAction::Keep,
    })
}

fn is_short_ascii(value: &[u8]) -> bool {
    // `fold` has no early exit, which lets the compiler vectorize the loop.
    value.len() <= VALUE_BYTES_MAX && value.iter().fold(true, |all, byte| all & byte.is_ascii_graphic())
}

/// Consumes an HPACK string literal. The outer `Option` is `None` if the literal is incomplete, and the inner one if it
/// is Huffman-encoded.
fn take_string<'b>(rest: &mut &'b [u8]) -> Option<Option<&'b [u8]>> {
    let (is_huffman, length) = (rest.first()? & 0x80 != 0, take_integer(rest, 0x7f)?);
    rest.split_off(..length).map(|text| (!is_huffman).then_some(text))
}

/// Consumes an HPACK integer that starts in the bits of the next byte selected by the mask `prefix`. Integers longer
/// than three bytes are rejected, because no frame is large enough to need them.
fn take_integer(rest: &mut &[u8], prefix: u8) -> Option<usize> {
    let mut number = usize::from(rest.split_off_first()? & prefix);
    if number < prefix.into() {
        return Some(number);
    }
    for shift in [0, 7] {
        let byte = rest.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}
