//! Stock clients send twenty headers with each call, and the Proxy reads three. To decode and keep the others would be a fifth of its work,
//! so they are taken out before `h2` sees them. Pure.
//!
//! Only fields go that HPACK's table never holds, so both ends keep the same table. Whatever is unusual stays as it is, for `h2` to judge.

pub(super) const TIMEOUT: &str = "grpc-timeout";
pub(super) const CLIENT_ID: &str = "x-mq-client-id";
pub(super) const LANGUAGE: &str = "x-mq-language";

/// The headers that a call can count on.
const READ: [&str; 3] = [TIMEOUT, CLIENT_ID, LANGUAGE];

// RFC 9113.
pub(super) const HEAD_BYTES: usize = 9;
pub(super) const HEADERS: u8 = 1;
pub(super) const PADDED: u8 = 0x08;
pub(super) const PRIORITY: u8 = 0x20;
pub(super) const PRIORITY_BYTES: u8 = 5;

/// Shortens the frame that `bytes` begin with, if it is one of headers and all there. Returns its bytes before and after.
pub(super) fn sift(bytes: &mut [u8]) -> Option<(usize, usize)> {
    let &[high, middle, low, kind, flags, ..] = bytes.first_chunk::<HEAD_BYTES>()?;
    if kind != HEADERS || flags & PADDED != 0 {
        return None;
    }
    let frame = bytes.get_mut(..HEAD_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize)?;
    let first = HEAD_BYTES + if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES.into() };
    let (mut read, mut kept) = (first, first);
    while let mut rest @ [_, ..] = frame.get(read..)? {
        let (stays, end) = match take_field(&mut rest) {
            Some(stays) => (stays, frame.len() - rest.len()),
            None => (true, frame.len()),
        };
        if stays {
            frame.copy_within(read..end, kept);
            kept += end - read;
        }
        read = end;
    }
    frame[..3].copy_from_slice(&((kept - HEAD_BYTES) as u32).to_be_bytes()[1..]);
    Some((read, kept))
}

/// Passes one field and says whether it stays; none when it does not end here (RFC 7541, section 6).
fn take_field(rest: &mut &[u8]) -> Option<bool> {
    let enters_table = match rest.first()? {
        0x80.. => return take_number(rest, 0x7f).map(|_index| true),
        0x40.. => true,
        0x20.. => return take_number(rest, 0x1f).map(|_size_of_table| true),
        _ => false,
    };
    let may_be_read = match take_number(rest, if enters_table { 0x3f } else { 0x0f })? {
        0 => {
            let (is_coded, name) = (rest.first()? & 0x80 != 0, take_text(rest)?);
            is_coded || name.starts_with(b":") || READ.iter().any(|read| read.as_bytes() == name)
        }
        // In the static table: `:authority`, and the names of ordinary HTTP.
        1 | 15..=61 => false,
        _ => true,
    };
    take_text(rest).map(|_value| enters_table || may_be_read)
}

fn take_text<'b>(rest: &mut &'b [u8]) -> Option<&'b [u8]> {
    let length = take_number(rest, 0x7f)?;
    rest.split_off(..length)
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
