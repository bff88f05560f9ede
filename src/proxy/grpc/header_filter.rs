//! Stock clients send twenty headers with each call, and the Proxy reads three. To decode and keep them would be a quarter of its work,
//! so they are taken out before `h2` sees them, and the three are read here. Pure.
//!
//! Only fields go that HPACK's table never holds, so both ends keep the same table. Whatever is unusual stays as it is, for `h2` to judge.

use super::metadata::{CallMetadata, PendingMetadata};

/// Bytes of a value that is read here.
const VALUE_BYTES_MAX: usize = 128;

// RFC 9113.
pub(super) const FRAME_HEADER_BYTES: usize = 9;
pub(super) const HEADERS: u8 = 1;
pub(super) const PADDED: u8 = 0x08;
pub(super) const PRIORITY: u8 = 0x20;
pub(super) const PRIORITY_BYTES: u8 = 5;

/// What a field is to the Proxy.
enum FieldAction<'b> {
    Keep,
    Discard,
    Extract { name: &'b [u8], value: &'b [u8] },
}

/// Shortens the frame that `bytes` begin with, if it is one of headers and all there. Returns its bytes before and after.
pub(super) fn filter_frame(bytes: &mut [u8], pending: &mut PendingMetadata) -> Option<(usize, usize)> {
    let &[high, middle, low, kind, flags, stream @ ..] = bytes.first_chunk::<FRAME_HEADER_BYTES>()?;
    if kind != HEADERS || flags & PADDED != 0 {
        return None;
    }
    let frame = bytes.get_mut(..FRAME_HEADER_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize)?;
    let first = FRAME_HEADER_BYTES + if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES.into() };
    // The first bit is reserved.
    let mut metadata = pending.begin(u32::from_be_bytes(stream) & u32::MAX >> 1);
    let (mut read, mut kept) = (first, first);
    while let mut rest @ [_, ..] = frame.get(read..)? {
        let field = take_field(&mut rest);
        let end = frame.len() - if field.is_some() { rest.len() } else { 0 };
        match (field, &mut metadata) {
            (Some(FieldAction::Discard), _) => {}
            (Some(FieldAction::Extract { name, value }), Some(metadata)) => metadata.add_header(name, value),
            _ => {
                frame.copy_within(read..end, kept);
                kept += end - read;
            }
        }
        read = end;
    }
    frame[..3].copy_from_slice(&((kept - FRAME_HEADER_BYTES) as u32).to_be_bytes()[1..]);
    Some((read, kept))
}

/// Passes one field; none when it does not end here (RFC 7541, section 6).
fn take_field<'b>(rest: &mut &'b [u8]) -> Option<FieldAction<'b>> {
    let is_indexed = match rest.first()? {
        0x80.. => return take_integer(rest, 0x7f).map(|_index| FieldAction::Keep),
        0x40.. => true,
        0x20.. => return take_integer(rest, 0x1f).map(|_size_of_table| FieldAction::Keep),
        _ => false,
    };
    let index = take_integer(rest, if is_indexed { 0x3f } else { 0x0f })?;
    let name = if index == 0 { take_string(rest)? } else { None };
    let value = take_string(rest)?;
    Some(match (index, name) {
        _ if is_indexed => FieldAction::Keep,
        (_, Some(name)) if CallMetadata::is_used_header(name) => value
            .filter(|value| is_short_ascii(value))
            .map_or(FieldAction::Keep, |value| FieldAction::Extract { name, value }),
        (_, Some(name)) if !name.starts_with(b":") => FieldAction::Discard,
        // In the static table: `:authority`, and the names of ordinary HTTP.
        (1 | 15..=61, _) => FieldAction::Discard,
        _ => FieldAction::Keep,
    })
}

fn is_short_ascii(value: &[u8]) -> bool {
    // Without a way out of the loop, many bytes are looked at in one step.
    value.len() <= VALUE_BYTES_MAX && value.iter().fold(true, |all, byte| all & byte.is_ascii_graphic())
}

/// Passes a text, and returns it unless it is in Huffman's code.
fn take_string<'b>(rest: &mut &'b [u8]) -> Option<Option<&'b [u8]>> {
    let (is_huffman, length) = (rest.first()? & 0x80 != 0, take_integer(rest, 0x7f)?);
    rest.split_off(..length).map(|text| (!is_huffman).then_some(text))
}

/// A number that begins in the bits `prefix` of the next byte. No frame has room for one of more than three bytes.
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
