//! Pieces of the commit log that readers share.
//!
//! ```text
//! log     | a b c d a b c d a b c d | ...      a, b, c, d: records of four queues
//! block   |<------- read once ----->|          their consumers catch up, each takes its own records out of it
//! ```
//!
//! Producers that send at the same time leave the records of a queue far from each other, and a read of the file costs more than the
//! copy of a record. So who finds several wanted records in one block reads all of it, and the next consumer finds it here.
//! A block that few want is not worth that: wanted records are counted, and until they are enough each is read by itself.
//!
//! A block is kept only when the log has all of it, and is good only while the end of the log has not gone back. Where the log begins is for
//! whoever reads to look at. Nothing here is needed: what is not kept is read again.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::protocol::ids::PhysicalOffset;

/// Bytes of a block; the last one of a file may be shorter. Fifty messages of 1 KiB.
pub(super) const BLOCK_BYTES: i64 = 64 << 10;

/// Blocks of one store at most, 16 MiB: as far apart were the consumers of eight queues that read as fast as they could. With 4 MiB most blocks
/// had to be read again for each of them (3.3 us a message instead of 2.1).
const BLOCKS_MAX: usize = 256;

/// Bytes of the blocks of all stores of the process at most.
const PROCESS_BYTES_MAX: usize = 64 << 20;

/// Reading a block takes about as long as reading so many records one by one.
const BLOCK_READ_THRESHOLD: usize = 4;

/// Bytes of the blocks of all stores.
static PROCESS_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The blocks of one store.
#[derive(Default)]
pub(crate) struct BlockCache {
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// Each block has one place, where its neighbours are not; empty while nobody reads.
    slots: Vec<CacheSlot>,
    /// The newest block that had to go and nobody read any more: its memory is good for the next one.
    spare: Option<Block>,
    /// Somebody has looked for a block since the last [`BlockCache::clear_if_idle`].
    is_used: bool,
}

#[derive(Clone, Default)]
struct CacheSlot {
    start: PhysicalOffset,
    /// How often the log had been cut back when it was looked at.
    truncations: u64,
    /// Records that were wanted of it while it was not here.
    misses: usize,
    block: Option<Arc<Block>>,
}

/// Bytes of the log.
pub(crate) struct Block {
    start: PhysicalOffset,
    bytes: Vec<u8>,
}

/// What there is of a block.
pub(crate) enum BlockLookup {
    /// All of it.
    Hit(Arc<Block>),
    /// Nothing, and it is worth reading, perhaps into the memory of an old one.
    Load(Option<Block>),
    /// Nothing, and that is all right.
    Bypass,
}

impl Block {
    /// A block to be filled. None when all stores together have enough.
    pub(crate) fn new(start: PhysicalOffset, len: usize, spare: Option<Block>) -> Option<Block> {
        if let Some(mut block) = spare
            && block.bytes.len() == len
        {
            block.start = start;
            return Some(block);
        }
        let allocated = PROCESS_BYTES.fetch_add(len, Ordering::Relaxed);
        // Made in any case, for its end gives the bytes back.
        let block = Block { start, bytes: vec![0; len] };
        (allocated + len <= PROCESS_BYTES_MAX).then_some(block)
    }

    /// To be filled.
    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// The bytes from a position on, at most `len`; none when it begins elsewhere.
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
    /// Looks for the block that starts at `start`, in which a record is wanted now and `next` more will be at once.
    pub(crate) fn lookup(&self, start: PhysicalOffset, truncations: u64, upcoming_records: usize) -> BlockLookup {
        let mut table = self.lock();
        table.is_used = true;
        let slot = table.slot(start);
        let mut old = None;
        if slot.start != start || slot.truncations != truncations {
            old = std::mem::replace(slot, CacheSlot { start, truncations, misses: 0, block: None }).block;
        }
        if let Some(block) = &slot.block {
            return BlockLookup::Hit(Arc::clone(block));
        }
        slot.misses += 1;
        let should_load = slot.misses + upcoming_records >= BLOCK_READ_THRESHOLD;
        table.spare = old.and_then(Arc::into_inner).or(table.spare.take());
        if should_load { BlockLookup::Load(table.spare.take()) } else { BlockLookup::Bypass }
    }

    /// Keeps a block that was read while the log had been cut back so many times.
    pub(crate) fn insert(&self, block: Block, truncations: u64) -> Arc<Block> {
        let (start, block) = (block.start, Arc::new(block));
        *self.lock().slot(start) = CacheSlot { start, truncations, misses: 0, block: Some(Arc::clone(&block)) };
        block
    }

    /// Forgets all blocks if nobody has looked for one since the last call.
    pub(crate) fn clear_if_idle(&self) {
        let mut table = self.lock();
        if !std::mem::take(&mut table.is_used) {
            (table.slots, table.spare) = (Vec::new(), None);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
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

    fn filled(start: PhysicalOffset, len: usize, byte: u8) -> Block {
        let mut block = Block::new(start, len, None).unwrap();
        block.bytes_mut().fill(byte);
        block
    }

    /// H: here, W: worth reading, L: left.
    fn lookup(cache: &BlockCache, start: PhysicalOffset, truncations: u64, upcoming_records: usize) -> char {
        match cache.lookup(start, truncations, upcoming_records) {
            BlockLookup::Hit(block) => {
                assert_eq!(block.start, start);
                'H'
            }
            BlockLookup::Load(_) => 'W',
            BlockLookup::Bypass => 'L',
        }
    }

    #[test]
    fn a_block_is_loaded_after_enough_misses() {
        let cache = BlockCache::default();
        assert_eq!(lookup(&cache, START, 0, BLOCK_READ_THRESHOLD - 1), 'W', "one consumer wants that many");
        let one_by_one: String = (0..BLOCK_READ_THRESHOLD).map(|_| lookup(&cache, START + BLOCK_BYTES, 0, 0)).collect();
        assert_eq!(one_by_one, "LLLW", "one after the other does");
    }

    #[test]
    fn a_block_is_cached_until_truncation_or_eviction() {
        let cache = BlockCache::default();
        cache.insert(filled(START, 10, 1), 0);
        assert_eq!(lookup(&cache, START, 0, 0), 'H');
        assert_eq!(lookup(&cache, START, 1, 0), 'L');
        assert_eq!(lookup(&cache, START, 0, 0), 'L', "it is forgotten for good");
        cache.insert(filled(START, 10, 1), 1);
        let colliding = START + BLOCK_BYTES * i64::try_from(BLOCKS_MAX).unwrap();
        assert_eq!(lookup(&cache, colliding, 1, 0), 'L');
        assert_eq!(lookup(&cache, START, 1, 0), 'L');
    }

    #[test]
    fn an_idle_cache_is_cleared() {
        let cache = BlockCache::default();
        cache.insert(filled(START, 10, 1), 0);
        assert_eq!(lookup(&cache, START, 0, 0), 'H');
        cache.clear_if_idle();
        assert_eq!(lookup(&cache, START, 0, 0), 'H', "it was in use");
        cache.clear_if_idle();
        cache.clear_if_idle();
        assert!(cache.lock().slots.is_empty());
        assert_eq!(lookup(&cache, START, 0, 0), 'L');
    }

    #[test]
    fn a_block_returns_slices_within_bounds_and_its_buffer_is_reused() {
        let block = filled(START, 10, 7);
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
