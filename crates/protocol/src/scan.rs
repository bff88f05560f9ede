//! Byte search that examines eight bytes at a time. It speeds up the parsing of headers and properties, which happens
//! for every message.

/// The lowest bit of each of the eight bytes.
const LOW_BITS: u64 = u64::from_le_bytes([1; 8]);
/// The highest bit of each of the eight bytes.
const HIGH_BITS: u64 = LOW_BITS << 7;

/// Returns a mask with the high bit set in each byte of `word` that is below `limit` (at most 128). Only the lowest set
/// bit is reliable, because the subtraction's borrow may also flag the bytes above a match.
#[inline]
pub(super) fn mask_below(word: u64, limit: u8) -> u64 {
    word.wrapping_sub(LOW_BITS * u64::from(limit)) & !word & HIGH_BITS
}

/// Returns a mask with the high bit set in each byte of `word` that equals `byte`. Only the lowest set bit is reliable.
#[inline]
pub(super) fn mask_equal(word: u64, byte: u8) -> u64 {
    mask_below(word ^ (LOW_BITS * u64::from(byte)), 1)
}

/// Returns the index of the first byte from `start` on that `mask_of` flags. `mask_of` takes eight bytes as a
/// little-endian word and sets the high bit of each matching byte. It must not flag 0xff, which pads the last word.
#[inline]
pub(super) fn position(bytes: &[u8], start: usize, mask_of: impl Fn(u64) -> u64) -> Option<usize> {
    let mut at = start;
    while let Some(word) = bytes.get(at..)?.first_chunk() {
        let mask = mask_of(u64::from_le_bytes(*word));
        if mask != 0 {
            return Some(at + mask.trailing_zeros() as usize / 8);
        }
        at += 8;
    }
    let rest = &bytes[at..];
    let mask = mask_of(rest.iter().rfold(u64::MAX, |word, byte| word << 8 | u64::from(*byte)));
    (mask != 0).then(|| at + mask.trailing_zeros() as usize / 8)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn word_scan_matches_bytewise_scan(
            bytes in proptest::collection::vec(prop_oneof![any::<u8>(), 0x1e..=0x23u8, 0x7f..=0x81u8], 0..20),
        ) {
            let mask_of = |word| mask_below(word, 0x20) | mask_equal(word, b'"');
            let expected = bytes.iter().position(|byte| matches!(byte, b'"' | 0..0x20));
            prop_assert_eq!(position(&bytes, 0, mask_of), expected);
        }
    }
}
