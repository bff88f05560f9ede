//! The record checksum of `enabledAppendPropCRC`, which covers the header, topic and properties as well as the body.
//!
//! It is the record's last property, the *trailer*: `__CRC32#`, 0x01, ten digits and 0x02. The digits, least significant
//! first, are the low 31 bits of the CRC-32 of all bytes before the trailer.
//!
//! A client can send the same bytes, and does so when it resends a consumed message. A mismatch therefore proves damage
//! only where a broker is known to have written the trailer (`commit_log/checksummed.rs`).

use crc32fast::Hasher;
use mqcontainer_protocol::properties::{self, PAIR_SEPARATOR, key};
use mqcontainer_protocol::record::RecordView;

/// The property's name (Java: `PROPERTY_CRC32`) and the separator that follows it.
const TRAILER_PREFIX: &[u8] = b"__CRC32#\x01";
/// Length of the trailer: the prefix, ten digits and a separator.
pub(crate) const TRAILER_BYTES: usize = TRAILER_PREFIX.len() + 10 + 1;

/// The result of checking a record's checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checksum {
    /// The record ends with a trailer that matches it.
    Valid,
    /// The record ends with a trailer that does not match it.
    Mismatch,
    /// The record has no trailer, or the trailer's name is damaged.
    Absent,
}

/// Checks the bytes of one whole record. A record without a trailer is not hashed.
#[must_use]
pub fn verify(record: &[u8]) -> Checksum {
    match record.split_last_chunk::<TRAILER_BYTES>() {
        Some((covered, trailer)) if trailer.starts_with(TRAILER_PREFIX) => {
            if *trailer == trailer_for(crc32fast::hash(covered)) { Checksum::Valid } else { Checksum::Mismatch }
        }
        _ => Checksum::Absent,
    }
}

/// Returns whether a record ends with a trailer whose name has one or two wrong bytes.
pub(crate) fn has_damaged_name(record: &[u8]) -> bool {
    record.last_chunk::<TRAILER_BYTES>().is_some_and(|trailer| {
        matches!(trailer.iter().zip(TRAILER_PREFIX).filter(|(found, expected)| found != expected).count(), 1 | 2)
    })
}

/// Returns whether a record ends with the digits of its checksum, whatever the name before them.
pub(crate) fn has_matching_digits(record: &[u8]) -> bool {
    record.split_last_chunk::<TRAILER_BYTES>().is_some_and(|(covered, trailer)| {
        trailer.ends_with(&trailer_for(crc32fast::hash(covered))[TRAILER_PREFIX.len()..])
    })
}

/// Returns whether a record has a trailer that would not match even if the body were intact. The body's stored CRC
/// stands in for the body.
pub(crate) fn shows_damage_outside_body(record: &RecordView<'_>) -> bool {
    if !ends_with_trailer(record.properties) {
        return false;
    }
    let (covered, trailer) = record.bytes.split_at(record.bytes.len() - TRAILER_BYTES);
    let Some(body_start) = record.body.first().and_then(|first| covered.element_offset(first)) else {
        return verify(record.bytes) == Checksum::Mismatch;
    };
    // The stored CRC lacks its highest bit.
    [record.body_crc, record.body_crc | 1 << 31].into_iter().all(|body_crc| {
        let mut hasher = Hasher::new();
        hasher.update(&covered[..body_start]);
        hasher.combine(&Hasher::new_with_initial_len(body_crc, record.body.len() as u64));
        hasher.update(&covered[body_start + record.body.len()..]);
        trailer != trailer_for(hasher.finalize())
    })
}

/// Overwrites the last `TRAILER_BYTES` of a record with the trailer that matches its other bytes.
pub fn update(record: &mut [u8]) {
    if let Some((covered, trailer)) = record.split_last_chunk_mut::<TRAILER_BYTES>() {
        *trailer = trailer_for(crc32fast::hash(covered));
    }
}

/// Returns whether `properties` end with a property that has the name and the length of a trailer.
pub(crate) fn ends_with_trailer(properties: &[u8]) -> bool {
    properties
        .split_last_chunk::<TRAILER_BYTES>()
        .is_some_and(|(others, trailer)| trailer.starts_with(TRAILER_PREFIX) && !lacks_separator(others))
}

/// Returns the record with the trailer removed from its `properties`. Copies are made from this, because the checksum
/// would not match them.
pub fn without_trailer<'a>(record: &RecordView<'a>) -> RecordView<'a> {
    let removed = if ends_with_trailer(record.properties) { TRAILER_BYTES } else { 0 };
    RecordView { properties: &record.properties[..record.properties.len() - removed], ..*record }
}

/// Returns the most that a trailer adds to `properties`, or `None` if they have no room for one.
pub(crate) fn added_bytes(properties: &[u8]) -> Option<usize> {
    let added = usize::from(lacks_separator(properties)) + TRAILER_BYTES;
    (properties.len() + added <= properties::LENGTH_MAX).then_some(added)
}

/// Sets `out` to `properties` followed by space for a trailer, which [`update`] fills in. As in Java, a checksum that
/// the client has sent is removed.
pub(crate) fn reserve_trailer(properties: &[u8], out: &mut Vec<u8>) {
    out.clear();
    if properties::get_stored(properties, key::CRC32).is_some() {
        let pairs = properties.split_inclusive(|byte| *byte == PAIR_SEPARATOR);
        out.extend(pairs.filter(|pair| !pair.starts_with(TRAILER_PREFIX)).flatten());
    } else {
        out.extend_from_slice(properties);
    }
    // The filler is the missing separator, if any. Zeros would look like a torn write.
    let added = usize::from(lacks_separator(out)) + TRAILER_BYTES;
    out.resize(out.len() + added, PAIR_SEPARATOR);
}

fn lacks_separator(properties: &[u8]) -> bool {
    properties.last().is_some_and(|last| *last != PAIR_SEPARATOR)
}

fn trailer_for(crc: u32) -> [u8; TRAILER_BYTES] {
    let mut trailer = [PAIR_SEPARATOR; TRAILER_BYTES];
    trailer[..TRAILER_PREFIX.len()].copy_from_slice(TRAILER_PREFIX);
    let mut crc = crc & 0x7FFF_FFFF;
    for digit in &mut trailer[TRAILER_PREFIX.len()..TRAILER_BYTES - 1] {
        *digit = b'0' + u8::try_from(crc % 10).unwrap_or(0);
        crc /= 10;
    }
    trailer
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The CRC-32 of "123456789" is 0xCBF43926, whose low 31 bits are 1274296614.
    const RECORD: &[u8] = b"123456789__CRC32#\x014166924721\x02";

    #[test]
    fn no_flipped_bit_leaves_the_checksum_valid() {
        assert_eq!(verify(RECORD), Checksum::Valid);
        assert_eq!(verify(b"123456789__CRC32#\x011\x02"), Checksum::Absent);
        for bit in 0..RECORD.len() * 8 {
            let mut record = RECORD.to_vec();
            record[bit / 8] ^= 1 << (bit % 8);
            let is_in_prefix = (9..18).contains(&(bit / 8));
            assert_eq!(verify(&record), if is_in_prefix { Checksum::Absent } else { Checksum::Mismatch }, "bit {bit}");
            update(&mut record);
            assert_eq!(verify(&record), Checksum::Valid);
        }
    }
}
