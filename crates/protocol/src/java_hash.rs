//! Java's `String.hashCode`, whose results RocketMQ stores on disk (tags codes, index keys) and sends in subscriptions,
//! and Guava's consistent hash.

/// Computes Java's `String.hashCode`, which hashes UTF-16 code units.
#[must_use]
pub fn string_hash(text: &str) -> i32 {
    extend_hash(0, text)
}

/// Continues a hash: given the `hash` of a prefix, returns the hash of that prefix followed by `text`.
fn extend_hash(hash: i32, text: &str) -> i32 {
    let step = |hash: i32, unit: u16| hash.wrapping_mul(31).wrapping_add(i32::from(unit));
    if text.is_ascii() {
        // Hash four bytes at a time, so that the CPU can overlap the multiplications.
        let hash_bytes = |hash, bytes: &[u8]| bytes.iter().fold(hash, |hash, byte| step(hash, u16::from(*byte)));
        let (chunks, rest) = text.as_bytes().as_chunks::<4>();
        return hash_bytes(
            chunks.iter().fold(hash, |hash, chunk| hash.wrapping_mul(31_i32.pow(4)).wrapping_add(hash_bytes(0, chunk))),
            rest,
        );
    }
    text.encode_utf16().fold(hash, step)
}

/// Returns the tags code of a consume queue entry: the sign-extended hash of the `TAGS` property, or 0 without tags
/// (Java: `MessageExtBrokerInner.tagsString2tagsCode`).
#[must_use]
pub fn tags_code(tags: Option<&str>) -> i64 {
    tags.map_or(0, |tags| i64::from(string_hash(tags)))
}

/// Returns the hash under which an index file stores a key: `abs(hash("topic#key"))`, or 0 if the hash is `i32::MIN`
/// (Java: `IndexFile.indexKeyHashMethod`).
#[must_use]
pub fn index_key_hash(topic: &str, key: &str) -> i32 {
    index_key_hash_of(topic, [key])
}

/// Like `index_key_hash`, for a key that is the concatenation of `parts`.
#[must_use]
pub fn index_key_hash_of<'k>(topic: &str, parts: impl IntoIterator<Item = &'k str>) -> i32 {
    let hash = parts.into_iter().fold(extend_hash(string_hash(topic), "#"), extend_hash);
    hash.checked_abs().unwrap_or(0)
}

/// Maps `key` to a bucket below `buckets` with Lamping and Veach's jump hash. The result equals that of Guava's
/// `Hashing.consistentHash`.
#[must_use]
pub fn consistent_hash(key: i64, buckets: usize) -> usize {
    let (mut state, mut bucket) = (key.cast_unsigned(), 0);
    loop {
        // Guava's linear congruential generator. Its top 31 bits give a pseudorandom fraction.
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let uniform = f64::from(((state >> 33) as i32).wrapping_add(1)) / f64::from(1_u32 << 31);
        match usize::try_from(((bucket + 1) as f64 / uniform) as i32) {
            Ok(next) if next < buckets => bucket = next,
            _ => return bucket,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_hash(text: &str, expected: i32) {
        assert_eq!(string_hash(text), expected, "{text:?}");
    }

    #[test]
    fn hashes_match_java() {
        assert_hash("", 0);
        assert_hash("TagA", 2598919);
        assert_hash("hello world", 1794106052);
        assert_hash("polygenelubricants", i32::MIN);
        assert_hash("\u{1F600}", 1772899);
        assert_hash("中文", 646394);
    }

    #[test]
    fn tags_codes_and_index_hashes_match_java() {
        assert_eq!(tags_code(None), 0);
        assert_eq!(tags_code(Some("polygenelubricants")), i64::from(i32::MIN));
        assert_eq!(index_key_hash("t", "k"), string_hash("t#k").abs());
    }
}
