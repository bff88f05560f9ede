//! The blocks that were last read from archives.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use lru::LruCache;

use super::format::names::{Part, UploadName};

/// The memory that a block needs besides its bytes.
const BLOCK_OVERHEAD_BYTES: usize = 192;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockId {
    pub(super) upload: UploadName,
    pub(super) part: Part,
    /// Where the block starts in its object.
    pub(super) start: u64,
}

/// A cache of archived data with a size limit. Clones share it, so that one limit holds for all brokers of a container.
#[derive(Clone)]
pub struct ArchiveCache(Arc<Mutex<Blocks>>);

struct Blocks {
    /// Has no limit of its own, because `bytes_max` limits the size of the blocks instead of their number.
    by_last_use: LruCache<BlockId, Bytes>,
    bytes: usize,
    bytes_max: usize,
}

impl ArchiveCache {
    /// Creates an empty cache.
    #[must_use]
    pub fn new(bytes_max: u64) -> ArchiveCache {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        ArchiveCache(Arc::new(Mutex::new(Blocks { by_last_use: LruCache::unbounded(), bytes: 0, bytes_max })))
    }

    pub(super) fn get(&self, id: &BlockId) -> Option<Bytes> {
        self.lock().by_last_use.get(id).cloned()
    }

    pub(super) fn insert(&self, id: BlockId, block: Bytes) {
        let mut blocks = self.lock();
        blocks.bytes += cost(&block);
        blocks.bytes -= blocks.by_last_use.put(id, block).as_ref().map_or(0, cost);
        while blocks.bytes > blocks.bytes_max
            && let Some((_, evicted)) = blocks.by_last_use.pop_lru()
        {
            blocks.bytes -= cost(&evicted);
        }
    }

    pub(super) fn remove(&self, id: &BlockId) {
        let mut blocks = self.lock();
        blocks.bytes -= blocks.by_last_use.pop(id).as_ref().map_or(0, cost);
    }

    fn lock(&self) -> MutexGuard<'_, Blocks> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn cost(block: &Bytes) -> usize {
    block.len() + BLOCK_OVERHEAD_BYTES
}

impl fmt::Debug for ArchiveCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ArchiveCache").field("bytes", &self.lock().bytes).finish_non_exhaustive()
    }
}
