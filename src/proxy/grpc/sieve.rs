//! Stock clients send twenty headers with each call, and the Proxy reads three. To decode and keep them would be a quarter of its work,
//! so they are taken out before `h2` sees them, and the three are read here. Pure.
//!
//! Only fields go that HPACK's table never holds, so both ends keep the same table. Whatever is unusual stays as it is, for `h2` to judge.

use super::head::{Head, Heads};

/// Bytes of a value that is read here.
const VALUE_MAX: usize = 128;

// RFC 9113.
pub(super) const HEAD_BYTES: usize = 9;
pub(super) const HEADERS: u8 = 1;
pub(super) const PADDED: u8 = 0x08;
pub(super) const PRIORITY: u8 = 0x20;
pub(super) const PRIORITY_BYTES: u8 = 5;

/// What a field is to the Proxy.
enum Field<'b> {
    Stays,
    Unread,
    Read { name: &'b [u8], value: &'b [u8] },
}

/// Shortens the frame that `bytes` begin with, if it is one of headers and all there. Returns its bytes before and after.
pub(super) fn sift(bytes: &mut [u8], heads: &mut Heads) -> Option<(usize, usize)> {
    let &[high, middle, low, kind, flags, stream @ ..] = bytes.first_chunk::<HEAD_BYTES>()?;
    if kind != HEADERS || flags & PADDED != 0 {
        return None;
    }
    let frame = bytes.get_mut(..HEAD_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize)?;
    let first = HEAD_BYTES + if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES.into() };
    // The first bit is reserved.
    let mut head = heads.begin(u32::from_be_bytes(stream) & u32::MAX >> 1);
    let (mut read, mut kept) = (first, first);
    while let mut rest @ [_, ..] = frame.get(read..)? {
        let field = take_field(&mut rest);
        let end = frame.len() - if field.is_some() { rest.len() } else { 0 };
        match (field, &mut head) {
            (Some(Field::Unread), _) => {}
            (Some(Field::Read { name, value }), Some(head)) => head.see(name, value),
            _ => {
                frame.copy_within(read..end, kept);
                kept += end - read;
            }
        }
        read = end;
    }
    frame[..3].copy_from_slice(&((kept - HEAD_BYTES) as u32).to_be_bytes()[1..]);
    Some((read, kept))
}

/// Passes one field; none when it does not end here (RFC 7541, section 6).
fn take_field<'b>(rest: &mut &'b [u8]) -> Option<Field<'b>> {
    let enters_table = match rest.first()? {
        0x80.. => return take_number(rest, 0x7f).map(|_index| Field::Stays),
        0x40.. => true,
        0x20.. => return take_number(rest, 0x1f).map(|_size_of_table| Field::Stays),
        _ => false,
    };
    let index = take_number(rest, if enters_table { 0x3f } else { 0x0f })?;
    let name = if index == 0 { take_text(rest)? } else { None };
    let value = take_text(rest)?;
    Some(match (index, name) {
        _ if enters_table => Field::Stays,
        (_, Some(name)) if Head::reads(name) => {
            value.filter(|value| is_plain(value)).map_or(Field::Stays, |value| Field::Read { name, value })
        }
        (_, Some(name)) if !name.starts_with(b":") => Field::Unread,
        // In the static table: `:authority`, and the names of ordinary HTTP.
        (1 | 15..=61, _) => Field::Unread,
        _ => Field::Stays,
    })
}

fn is_plain(value: &[u8]) -> bool {
    // Without a way out of the loop, many bytes are looked at in one step.
    value.len() <= VALUE_MAX && value.iter().fold(true, |all, byte| all & byte.is_ascii_graphic())
}

/// Passes a text, and returns it unless it is in Huffman's code.
fn take_text<'b>(rest: &mut &'b [u8]) -> Option<Option<&'b [u8]>> {
    let (is_coded, length) = (rest.first()? & 0x80 != 0, take_number(rest, 0x7f)?);
    rest.split_off(..length).map(|text| (!is_coded).then_some(text))
}

/// A number that begins in the bits `prefix` of the next byte. No frame has room for one of more than three bytes.
fn take_number(rest: &mut &[u8], prefix: u8) -> Option<usize> {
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
