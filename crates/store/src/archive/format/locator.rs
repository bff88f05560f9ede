//! The locator, which maps the commit log offsets and the key hashes of an upload's messages to their ordinals.
//!
//! It is a sorted list of pairs in checksummed pages. The manifest has the first key of each page, so a lookup usually
//! reads one page.

use std::ops::Range;

use mqcontainer_protocol::ids::PhysicalOffset;

use super::{seal, unseal};

const PAIR_BYTES: usize = 8;
const PAGE_PAIRS: usize = 4_096;
const PAGE_BYTES: u64 = (PAGE_PAIRS * PAIR_BYTES + size_of::<u32>()) as u64;

/// Separates the hashes of keys from commit log offsets. Both can collide, so a caller checks what it finds.
const HASH_BIT: u32 = 1 << 31;

pub(crate) fn key_of_position(position: PhysicalOffset) -> u32 {
    u32::try_from(position.0.rem_euclid(i64::from(HASH_BIT))).unwrap_or(0)
}

pub(crate) fn key_of_hash(hash: i32) -> u32 {
    hash.cast_unsigned() | HASH_BIT
}

#[derive(Default)]
pub(crate) struct LocatorBuilder {
    /// The key in the upper half and the ordinal in the lower.
    pairs: Vec<u64>,
}

pub(crate) struct Locator {
    pub(crate) bytes: Vec<u8>,
    pub(crate) first_keys: Vec<u32>,
}

impl LocatorBuilder {
    pub(crate) fn add(&mut self, key: u32, ordinal: u32) {
        self.pairs.push(u64::from(key) << 32 | u64::from(ordinal));
    }

    pub(crate) fn len(&self) -> usize {
        self.pairs.len()
    }

    pub(crate) fn finish(mut self) -> Locator {
        self.pairs.sort_unstable();
        self.pairs.dedup();
        let pages = self.pairs.chunks(PAGE_PAIRS);
        let bytes = Vec::with_capacity(self.pairs.len() * PAIR_BYTES + pages.len() * size_of::<u32>());
        let mut locator = Locator { bytes, first_keys: Vec::with_capacity(pages.len()) };
        for page in pages {
            let start = locator.bytes.len();
            locator.first_keys.push((page[0] >> 32) as u32);
            locator.bytes.extend(page.iter().flat_map(|pair| pair.to_be_bytes()));
            seal(&mut locator.bytes, start);
        }
        locator
    }
}

/// Returns the byte ranges of the pages that can have `key`, in a locator of `len` bytes.
pub(crate) fn pages_with(first_keys: &[u32], len: u32, key: u32) -> impl Iterator<Item = Range<u64>> {
    let first = first_keys.partition_point(|first| *first < key).saturating_sub(1) as u64;
    let end = first_keys.partition_point(|first| *first <= key) as u64;
    (first..end).map(move |page| page * PAGE_BYTES..u64::from(len).min((page + 1) * PAGE_BYTES))
}

pub(super) fn page_count(len: u32) -> u64 {
    u64::from(len).div_ceil(PAGE_BYTES)
}

/// Returns the ordinals that a page lists for `key`, or `None` if the page is corrupt.
pub(crate) fn matches_in_page(page: &[u8], key: u32) -> Option<Vec<u32>> {
    let pairs = unseal(page)?.as_chunks::<PAIR_BYTES>().0.iter().map(|pair| u64::from_be_bytes(*pair));
    Some(pairs.filter(|pair| pair >> 32 == u64::from(key)).map(|pair| pair as u32).collect())
}
