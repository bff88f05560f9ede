//! Message properties, encoded as `name 0x01 value 0x02 ...` both on the wire and in records.
//!
//! Parsing follows Java's `MessageDecoder.string2messageProperties`: the last separator may be missing, a pair with an
//! empty name or value is skipped, and the last of duplicate names wins. Changing one property leaves all other bytes
//! unchanged, whereas Java rewrites all pairs in HashMap order.

use std::ops::Range;

use super::scan;

mod directives;
/// Names of properties with a meaning to brokers (`MessageConst`).
pub mod key;
pub mod value;

pub use directives::Directives;

/// The byte between a name and its value.
pub const NAME_VALUE_SEPARATOR: u8 = 1;
/// The byte that ends a pair.
pub const PAIR_SEPARATOR: u8 = 2;
/// Maximum size of the properties in bytes, because their length is stored in an i16.
pub const LENGTH_MAX: usize = i16::MAX as usize;

/// Iterates over the pairs of stored properties in order. It yields bytes because a record's properties are not
/// validated as UTF-8.
pub fn pairs(properties: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    pair_ranges(properties).map(|(name, value)| (&properties[name], &properties[value]))
}

/// Like `pairs`, for properties that are given as a string, as in a request header.
pub fn iter(properties: &str) -> impl Iterator<Item = (&str, &str)> {
    pair_ranges(properties.as_bytes()).map(|(name, value)| (&properties[name], &properties[value]))
}

/// Like [`iter`], but also yields a delay without a value, for [`value::check`] to refuse. If it were skipped, its message
/// would be delivered at once.
pub fn iter_to_check(properties: &str) -> impl Iterator<Item = (&str, &str)> {
    named_ranges(properties.as_bytes())
        .map(|(name, value)| (&properties[name], &properties[value]))
        .filter(|(name, value)| !value.is_empty() || key::DELAYS.contains(name))
}

/// Iterates over the byte ranges of names and values, skipping pairs without a name or a value, as Java does.
fn pair_ranges(properties: &[u8]) -> impl Iterator<Item = (Range<usize>, Range<usize>)> {
    named_ranges(properties).filter(|(_, value)| !value.is_empty())
}

/// Like `pair_ranges`, but includes the pairs whose value is empty.
fn named_ranges(properties: &[u8]) -> impl Iterator<Item = (Range<usize>, Range<usize>)> {
    // `scan` searches eight bytes (one `word`) at a time. These closures flag the bytes to stop at.
    let any_separator = |word| scan::mask_equal(word, NAME_VALUE_SEPARATOR) | scan::mask_equal(word, PAIR_SEPARATOR);
    let end_of_pair = |word| scan::mask_equal(word, PAIR_SEPARATOR);
    let mut start = 0;
    std::iter::from_fn(move || {
        while start < properties.len() {
            let name = start..scan::position(properties, start, any_separator)?;
            start = name.end + 1;
            if properties[name.end] == PAIR_SEPARATOR {
                continue;
            }
            let value = start..scan::position(properties, start, end_of_pair).unwrap_or(properties.len());
            start = value.end + 1;
            if !name.is_empty() {
                return Some((name, value));
            }
        }
        None
    })
}

/// Returns the value of `name` in a record's stored properties, or `None` if it is absent or not UTF-8.
#[must_use]
pub fn get_stored<'p>(properties: &'p [u8], name: &str) -> Option<&'p str> {
    // Most requested properties are absent, and a substring search detects that much faster than splitting into pairs.
    let mut candidates = memchr::memchr_iter(*name.as_bytes().first()?, properties);
    candidates.find(|at| properties[*at..].starts_with(name.as_bytes()))?;
    let (_, value) = pairs(properties).filter(|(key, _)| *key == name.as_bytes()).last()?;
    std::str::from_utf8(value).ok()
}

/// Like `get_stored`, for properties that are given as a string.
#[must_use]
pub fn get<'p>(properties: &'p str, name: &str) -> Option<&'p str> {
    get_stored(properties.as_bytes(), name)
}

/// Removes the property `name` and leaves all other bytes unchanged.
pub fn remove(properties: &mut String, name: &str) {
    if get(properties, name).is_none() {
        return;
    }
    let other_pairs: Vec<&str> = properties
        .split_inclusive('\u{2}')
        .filter(|pair| pair.split_once('\u{1}').is_none_or(|(key, _)| key != name))
        .collect();
    *properties = other_pairs.concat();
}

/// Sets `name` to `value` by removing any old pair and appending a new one. Neither may contain a separator byte, which
/// would be parsed as the start of another pair.
pub fn set(properties: &mut String, name: &str, value: &str) {
    remove(properties, name);
    append(properties, name, value);
}

/// Like [`set`], but the caller guarantees that `name` is not present.
pub fn append(properties: &mut String, name: &str, value: &str) {
    let separators = ['\u{1}', '\u{2}'];
    debug_assert!(!name.contains(separators) && !value.contains(separators), "{name:?} = {value:?}");
    debug_assert!(get(properties, name).is_none(), "{name:?} is already set");
    if !properties.is_empty() && !properties.ends_with('\u{2}') {
        properties.push('\u{2}');
    }
    properties.reserve(name.len() + value.len() + 2);
    properties.push_str(name);
    properties.push('\u{1}');
    properties.push_str(value);
    properties.push('\u{2}');
}

/// Encodes the pairs as properties. Pairs with an empty name or value are omitted, because parsing would skip them.
#[must_use]
pub fn from_pairs<'p>(pairs: impl IntoIterator<Item = (&'p str, &'p str)>) -> String {
    let mut properties = String::new();
    for (name, value) in pairs {
        if !name.is_empty() && !value.is_empty() {
            set(&mut properties, name, value);
        }
    }
    properties
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn assert_pairs(properties: &str, expected: &[(&str, &str)]) {
        assert_eq!(iter(properties).collect::<Vec<_>>(), expected);
        let stored: Vec<_> = pairs(properties.as_bytes()).collect();
        let expected: Vec<_> = expected.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        assert_eq!(stored, expected);
    }

    #[test]
    fn pairs_are_read_as_in_java() {
        assert_pairs("", &[]);
        assert_pairs("a\u{1}b\u{2}", &[("a", "b")]);
        assert_pairs("a\u{1}b", &[("a", "b")]);
        assert_pairs("a\u{1}\u{2}\u{1}b\u{2}ab\u{2}\u{2}k\u{1}v\u{1}w\u{2}", &[("k", "v\u{1}w")]);
    }

    #[test]
    fn the_last_duplicate_wins_and_set_replaces_all() {
        let mut properties = "a\u{1}1\u{2}b\u{1}x\u{2}a\u{1}2".to_owned();
        assert_eq!(get(&properties, "a"), Some("2"));
        set(&mut properties, "a", "3");
        assert_eq!(properties, "b\u{1}x\u{2}a\u{1}3\u{2}");
        remove(&mut properties, "c");
        remove(&mut properties, "b");
        assert_eq!(properties, "a\u{1}3\u{2}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn pairs_round_trip(map in proptest::collection::btree_map("[^\u{1}\u{2}]{1,8}", "[^\u{1}\u{2}]{1,8}", 0..8)) {
            let properties = from_pairs(map.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            let mut read: Vec<_> = iter(&properties).collect();
            read.sort_unstable();
            let expected: Vec<_> = map.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            prop_assert_eq!(read, expected);
        }

        #[test]
        fn set_preserves_other_pairs(properties in "[ab\u{1}\u{2}]{0,24}") {
            let mut changed = properties.clone();
            set(&mut changed, "new", "x");
            prop_assert_eq!(get(&changed, "new"), Some("x"));
            let before: Vec<_> = iter(&properties).collect();
            let after: Vec<_> = iter(&changed).filter(|(name, _)| *name != "new").collect();
            prop_assert_eq!(before, after);
        }
    }
}
