//! A cache of commit log blocks, shared by readers.
//!
//! ```text
//! log     | a b c d a b c d a b c d | ...      a, b, c, d: records of four queues
//! block   |<------- read once ----->|          each lagging consumer copies its own records from the block
//! ```
//!
//! Concurrent producers scatter a queue's records across the log, and a file read costs more than copying a record. A
//! reader that needs several records of one block therefore reads the whole block and caches it for the next consumer.
//! A block is loaded only after enough of its records have been requested. Until then, each record is read separately.
//!
//! Only blocks that lie entirely within the log are cached, and a truncation invalidates them. The reader must check
//! that retention has not deleted the range. The cache is only an optimization: a miss falls back to the file.
//!
//! Each block is an anonymous mapping, so an idle cache returns its memory to the system. Any thread can fill the cache,
//! and glibc's allocator would keep a cache's worth of freed blocks in the arena of each.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use memmap2::{MmapMut, MmapOptions};
use mqcontainer_protocol::ids::PhysicalOffset;
use parking_lot::Mutex;

/// Size of a block, which holds about fifty messages of 1 KiB. The last block of a file may be shorter.
pub(super) const BLOCK_BYTES: i64 = 64 << 10;

/// Maximum blocks per store (16 MiB). A block is reused only if it stays cached until the slower consumers reach it. In
/// a measurement, the log positions of consumers that read eight queues at full speed drifted 16 MiB apart. With a 4
/// MiB cache, most blocks were read again for each consumer (3.3 us per message instead of 2.1).
const BLOCKS_MAX: usize = 256;

/// Maximum total size of the blocks of all stores in the process.
const PROCESS_BYTES_MAX: usize = 64 << 20;

/// A block is loaded once this many of its records are requested, because reading the block takes about as long as
/// reading that many records separately.
const BLOCK_READ_THRESHOLD: usize = 4;

/// Current total size of the blocks of all stores.
static PROCESS_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The blocks of one store.
#[derive(Default)]
pub(crate) struct BlockCache {
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// The slots, indexed by block number modulo `BLOCKS_MAX`, so adjacent blocks use different slots. Empty while the
    /// cache is idle.
    slots: Vec<CacheSlot>,
    /// Evicted blocks, whose buffers are reused because a new mapping costs page faults. A buffer is added only while
    /// there is no spare, so slots and spares together exceed `BLOCKS_MAX` only by the number of concurrent readers.
    spares: Vec<Block>,
    /// Whether there was a lookup since the last [`BlockCache::clear_if_idle`].
    was_used_since_idle_check: bool,
}

#[derive(Clone, Default)]
struct CacheSlot {
    start: PhysicalOffset,
    /// The log's generation when this slot was filled. Its block is stale if the commit log has been truncated or
    /// repaired since.
    generation: u64,
    /// Number of records requested from this block while it was not cached.
    misses: usize,
    block: Option<Arc<Block>>,
}

/// A contiguous range of commit log bytes.
pub(crate) struct Block {
    start: PhysicalOffset,
    bytes: MmapMut,
}

/// The result of a cache lookup.
pub(crate) enum BlockLookup {
    /// The block is cached.
    Hit(Arc<Block>),
    /// The block is not cached and is worth loading. May carry an old block whose buffer can be reused.
    Load(Option<Block>),
    /// The block is not cached and not worth loading yet. Read the record directly.
    Bypass,
}

impl Block {
    /// Returns a block to fill, reusing `spare` if its size matches. Returns `None` if the process-wide limit is
    /// reached or the system has no memory.
    pub(crate) fn new(start: PhysicalOffset, len: usize, spare: Option<Block>) -> Option<Block> {
        if let Some(mut block) = spare
            && block.bytes.len() == len
        {
            block.start = start;
            return Some(block);
        }
        let allocated = PROCESS_BYTES.fetch_add(len, Ordering::Relaxed);
        // The whole block is about to be written, and populating it at once is cheaper than a fault for each page.
        if allocated + len <= PROCESS_BYTES_MAX
            && let Ok(bytes) = MmapOptions::new().len(len).populate().map_anon()
        {
            return Some(Block { start, bytes });
        }
        PROCESS_BYTES.fetch_sub(len, Ordering::Relaxed);
        None
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// Returns up to `len` bytes at `position`, or an empty slice if `position` is outside the block.
    pub(crate) fn slice_from(&self, position: PhysicalOffset, len: usize) -> &[u8] {
        let at = usize::try_from(position - self.start).unwrap_or(usize::MAX);
        let rest = self.bytes.get(at..).unwrap_or_default();
        &rest[..rest.len().min(len)]
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        PROCESS_BYTES.fetch_sub(self.bytes.len(), Ordering::Relaxed);
    }
}

impl BlockCache {
    /// Looks up the block at `start` for one record, and counts a miss if it is not cached. `generation` is the log's
    /// current generation; a block cached under another one is evicted. The caller will need `upcoming_records`
    /// more records from the block right afterwards.
    pub(crate) fn lookup(&self, start: PhysicalOffset, generation: u64, upcoming_records: usize) -> BlockLookup {
        let mut table = self.table.lock();
        table.was_used_since_idle_check = true;
        let slot = table.slot(start);
        let mut evicted = None;
        if slot.start != start || slot.generation != generation {
            evicted = std::mem::replace(slot, CacheSlot { start, generation, misses: 0, block: None }).block;
        }
        if let Some(block) = &slot.block {
            return BlockLookup::Hit(Arc::clone(block));
        }
        slot.misses += 1;
        let should_load = slot.misses + upcoming_records >= BLOCK_READ_THRESHOLD;
        table.spares.extend(evicted.and_then(Arc::into_inner));
        if should_load { BlockLookup::Load(table.spares.pop()) } else { BlockLookup::Bypass }
    }

    /// Caches a block that was read while the log's generation was `generation`.
    pub(crate) fn insert(&self, block: Block, generation: u64) -> Arc<Block> {
        let (start, block) = (block.start, Arc::new(block));
        let filled = CacheSlot { start, generation, misses: 0, block: Some(Arc::clone(&block)) };
        let mut table = self.table.lock();
        let evicted = std::mem::replace(table.slot(start), filled).block;
        table.spares.extend(evicted.and_then(Arc::into_inner));
        block
    }

    /// Drops all blocks if there was no lookup since the last call. Otherwise it drops only the spares, which count
    /// against the limit that all stores share.
    pub(crate) fn clear_if_idle(&self) {
        let mut table = self.table.lock();
        let is_idle = !std::mem::take(&mut table.was_used_since_idle_check);
        // The blocks are freed after the lock, which readers need.
        let _spares = std::mem::take(&mut table.spares);
        let _slots = is_idle.then(|| std::mem::take(&mut table.slots));
        drop(table);
    }
}

impl Table {
    fn slot(&mut self, start: PhysicalOffset) -> &mut CacheSlot {
        self.slots.resize(BLOCKS_MAX, CacheSlot::default());
        let block_index = usize::try_from(start.0 / BLOCK_BYTES).unwrap_or(0);
        &mut self.slots[block_index % BLOCKS_MAX]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: PhysicalOffset = PhysicalOffset(3 * BLOCK_BYTES);

    fn filled_block(start: PhysicalOffset, len: usize, byte: u8) -> Block {
        let mut block = Block::new(start, len, None).unwrap();
        block.bytes_mut().fill(byte);
        block
    }

    // One letter for each variant of `BlockLookup`, so that a sequence of results can be compared as a string.
    const HIT: char = 'H';
    const LOAD: char = 'L';
    const BYPASS: char = 'B';

    /// Looks up a block and returns `HIT`, `LOAD` or `BYPASS`.
    fn lookup(cache: &BlockCache, start: PhysicalOffset, generation: u64, upcoming_records: usize) -> char {
        match cache.lookup(start, generation, upcoming_records) {
            BlockLookup::Hit(block) => {
                assert_eq!(block.start, start);
                HIT
            }
            BlockLookup::Load(_) => LOAD,
            BlockLookup::Bypass => BYPASS,
        }
    }

    #[test]
    fn a_block_is_loaded_after_enough_misses() {
        let cache = BlockCache::default();
        assert_eq!(lookup(&cache, START, 0, BLOCK_READ_THRESHOLD - 1), LOAD, "one consumer requests enough records");
        let one_by_one: String = (0..BLOCK_READ_THRESHOLD).map(|_| lookup(&cache, START + BLOCK_BYTES, 0, 0)).collect();
        // Three lookups return `BYPASS`, and the fourth returns `LOAD`.
        assert_eq!(one_by_one, "BBBL", "separate requests add up");
    }

    #[test]
    fn a_block_is_cached_until_truncation_or_eviction() {
        let cache = BlockCache::default();
        cache.insert(filled_block(START, 10, 1), 0);
        assert_eq!(lookup(&cache, START, 0, 0), HIT);
        assert_eq!(lookup(&cache, START, 1, 0), BYPASS);
        assert_eq!(lookup(&cache, START, 0, 0), BYPASS, "a stale block is evicted permanently");
        cache.insert(filled_block(START, 10, 1), 1);
        let colliding = START + BLOCK_BYTES * i64::try_from(BLOCKS_MAX).unwrap();
        assert_eq!(lookup(&cache, colliding, 1, 0), BYPASS);
        assert_eq!(lookup(&cache, START, 1, 0), BYPASS);
    }

    #[test]
    fn a_cache_in_use_needs_no_more_buffers_than_it_has_slots() {
        let cache = BlockCache::default();
        let starts = || (0..).map(|index| PhysicalOffset(index * BLOCK_BYTES)).take(BLOCKS_MAX);
        let mut new_buffers = 0;
        for generation in 0..3 {
            // These lookups evict all blocks and load none.
            starts().for_each(|start| assert_eq!(lookup(&cache, start, generation, 0), BYPASS));
            for start in starts() {
                let BlockLookup::Load(spare) = cache.lookup(start, generation, BLOCK_READ_THRESHOLD) else {
                    panic!("the block at {start} is not loaded");
                };
                new_buffers += usize::from(spare.is_none());
                cache.insert(Block::new(start, 10, spare).unwrap(), generation);
            }
        }
        assert_eq!(new_buffers, BLOCKS_MAX);
    }

    #[test]
    fn an_idle_cache_is_cleared() {
        let cache = BlockCache::default();
        cache.insert(filled_block(START, 10, 1), 0);
        assert_eq!(lookup(&cache, START, 0, 0), HIT);
        cache.clear_if_idle();
        assert_eq!(lookup(&cache, START, 0, 0), HIT, "a cache that is in use is not cleared");
        cache.clear_if_idle();
        cache.clear_if_idle();
        assert!(cache.table.lock().slots.is_empty());
        assert_eq!(lookup(&cache, START, 0, 0), BYPASS);
    }

    #[test]
    fn a_cache_that_is_only_bypassed_keeps_no_spares() {
        let cache = BlockCache::default();
        cache.insert(filled_block(START, 10, 1), 0);
        assert_eq!(lookup(&cache, START, 1, 0), BYPASS);
        assert_eq!(cache.table.lock().spares.len(), 1);
        cache.clear_if_idle();
        assert!(cache.table.lock().spares.is_empty());
    }

    #[test]
    fn a_block_returns_slices_within_bounds_and_its_buffer_is_reused() {
        let block = filled_block(START, 10, 7);
        assert_eq!(block.slice_from(START, 3), [7; 3]);
        assert_eq!(block.slice_from(START + 8, 3), [7; 2]);
        for outside in [START + 10, START + 11, START + -1, PhysicalOffset(0)] {
            assert!(block.slice_from(outside, 3).is_empty(), "{outside}");
        }
        let memory = block.bytes.as_ptr();
        let next = Block::new(START + BLOCK_BYTES, 10, Some(block)).unwrap();
        assert_eq!((next.start, next.bytes.as_ptr()), (START + BLOCK_BYTES, memory));
        assert_eq!(Block::new(START, 11, Some(next)).unwrap().bytes.len(), 11);
    }
}
