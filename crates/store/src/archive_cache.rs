//! The blocks that were last read from archives. A container has one such cache, and passes it to each store.
//!
//! All blocks are in one ring buffer, in which a new block overwrites the oldest. The buffer is an anonymous mapping, which
//! needs memory only where it has been written, and returns it to the system when it is dropped. An allocator would keep it.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use memmap2::MmapMut;
use mqcontainer_protocol::ids::{Moment, millis};
use parking_lot::Mutex;

/// The memory that a block needs besides its bytes.
const BLOCK_OVERHEAD_BYTES: usize = 192;

/// The overhead of the blocks may take one of this many parts of the cache's size.
const OVERHEAD_SHARE: usize = 16;

/// The number of cleaning intervals over which the use of the cache is judged: a minute by default.
const IDLE_INTERVALS: i64 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockId {
    /// The fields of the upload's name, which is unique among all archives.
    pub(super) upload: [u64; 4],
    /// The number of the upload's data object, or `None` for its locator.
    pub(super) object: Option<u32>,
    /// Where the block starts in its object.
    pub(super) start: u64,
}

/// A cache of archived data with a size limit. Clones share it, so that one limit holds for all brokers of a container.
#[derive(Clone)]
pub struct ArchiveCache(Arc<Mutex<Blocks>>);

struct Blocks {
    /// Has `ring_bytes_max` bytes, and exists while there may be blocks.
    ring: Option<MmapMut>,
    ring_bytes_max: usize,
    /// The position after the newest block. Positions only increase, and wrap around the ring.
    end: u64,
    /// Is only peeked into, so that it keeps the order of the ring.
    by_age: LruCache<BlockId, Block>,
    blocks_max: usize,
    judged_at: Option<Moment>,
}

struct Block {
    position: u64,
    len: usize,
    /// Whether the block was added or read since `Blocks::judged_at`.
    is_used: bool,
}

impl Blocks {
    /// Returns how much of the ring takes memory.
    fn written_bytes(&self) -> usize {
        usize::try_from(self.end).map_or(self.ring_bytes_max, |end| end.min(self.ring_bytes_max))
    }
}

impl ArchiveCache {
    /// Creates an empty cache.
    #[must_use]
    pub fn new(bytes_max: u64) -> ArchiveCache {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        let blocks_max = bytes_max / OVERHEAD_SHARE / BLOCK_OVERHEAD_BYTES;
        ArchiveCache(Arc::new(Mutex::new(Blocks {
            ring: None,
            ring_bytes_max: bytes_max - blocks_max * BLOCK_OVERHEAD_BYTES,
            end: 0,
            by_age: LruCache::unbounded(),
            blocks_max,
            judged_at: None,
        })))
    }

    /// Appends a part of a block to `out`. Returns whether the cache has it.
    pub(super) fn copy_to(&self, id: &BlockId, part: Range<usize>, out: &mut Vec<u8>) -> bool {
        let Blocks { ring, ring_bytes_max, by_age, .. } = &mut *self.0.lock();
        let Some(ring) = ring else { return false };
        let Some(block) = by_age.peek_mut(id).filter(|block| part.end <= block.len) else { return false };
        block.is_used = true;
        out.extend_from_slice(&ring[(block.position % *ring_bytes_max as u64) as usize..][part]);
        true
    }

    pub(super) fn insert(&self, id: BlockId, bytes: &[u8]) {
        let Blocks { ring, ring_bytes_max, end, by_age, blocks_max, .. } = &mut *self.0.lock();
        if !(1..=*ring_bytes_max).contains(&bytes.len()) {
            return;
        }
        // Reads also work without a cache.
        *ring = ring.take().or_else(|| MmapMut::map_anon(*ring_bytes_max).ok());
        let Some(ring) = ring else { return };
        let lap = *ring_bytes_max as u64;
        let len = bytes.len() as u64;
        // A block is never split at the end of the ring.
        let position = if *end % lap + len <= lap { *end } else { end.next_multiple_of(lap) };
        *end = position + len;
        ring[(position % lap) as usize..][..bytes.len()].copy_from_slice(bytes);
        by_age.put(id, Block { position, len: bytes.len(), is_used: true });
        while by_age.len() > *blocks_max || by_age.peek_lru().is_some_and(|(_, oldest)| *end - oldest.position > lap) {
            by_age.pop_lru();
        }
    }

    pub(super) fn remove(&self, id: &BlockId) {
        self.0.lock().by_age.pop(id);
    }

    /// Frees all memory if most of it has not been used for a while. It does not wait for all reads to end, because
    /// retention keeps reading a few blocks.
    pub(super) fn free_if_idle(&self, now: Moment, clean_interval: Duration) {
        let mut blocks = self.0.lock();
        if now.since(*blocks.judged_at.get_or_insert(now)) < millis(clean_interval).saturating_mul(IDLE_INTERVALS) {
            return;
        }
        blocks.judged_at = Some(now);
        let mut used_bytes = 0;
        for (_, block) in blocks.by_age.iter_mut().filter(|(_, block)| block.is_used) {
            block.is_used = false;
            used_bytes += block.len;
        }
        if used_bytes < blocks.written_bytes() / 4 {
            blocks.end = 0;
            // They are freed after the lock, which readers need.
            let _ring = blocks.ring.take();
            let _index = std::mem::replace(&mut blocks.by_age, LruCache::unbounded());
            drop(blocks);
        }
    }
}

impl fmt::Debug for ArchiveCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ArchiveCache").field("bytes", &self.0.lock().written_bytes()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id(number: u8) -> BlockId {
        BlockId { upload: [0; 4], object: None, start: number.into() }
    }

    fn get(cache: &ArchiveCache, number: u8, len: usize) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        cache.copy_to(&id(number), 0..len, &mut bytes).then_some(bytes)
    }

    proptest! {
        #[test]
        fn a_block_is_intact_or_gone_and_the_size_is_limited(
            lens in prop::collection::vec(1..9_000usize, 12),
            numbers in prop::collection::vec(0..12u8, 0..60),
        ) {
            let cache = ArchiveCache::new(20_000);
            let content = |number: u8| vec![number; lens[usize::from(number)]];
            for number in numbers {
                cache.insert(id(number), &content(number));
                for other in 0..12 {
                    let found = get(&cache, other, content(other).len());
                    prop_assert!(found.map_or(other != number, |bytes| bytes == content(other)));
                }
                let blocks = cache.0.lock();
                prop_assert!(blocks.ring.as_ref().unwrap().len() + blocks.by_age.len() * BLOCK_OVERHEAD_BYTES <= 20_000);
            }
        }
    }

    #[test]
    fn the_memory_is_freed_once_most_of_it_is_unused() {
        let cache = ArchiveCache::new(1 << 20);
        let capacity_at = |second: i64| {
            cache.free_if_idle(Moment(second * 1_000), Duration::from_secs(10));
            cache.0.lock().ring.as_ref().map_or(0, |ring| ring.len())
        };
        assert_eq!(capacity_at(0), 0);
        (0..10).for_each(|number| cache.insert(id(number), &[number; 1_000]));
        assert!(capacity_at(60) > 0);
        assert!((0..5).all(|number| get(&cache, number, 1).is_some()));
        assert!(capacity_at(120) > 0);
        assert!(get(&cache, 0, 1).is_some());
        assert!(capacity_at(179) > 0);
        assert_eq!(capacity_at(180), 0);
        assert_eq!(get(&cache, 0, 1), None);
    }
}
