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
const ALL_BYTES_MAX: usize = 64 << 20;

/// Reading a block takes about as long as reading so many records one by one.
const RECORDS_WORTH_IT: usize = 4;

/// Bytes of the blocks of all stores.
static ALL_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The blocks of one store.
#[derive(Default)]
pub(crate) struct Blocks {
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// Each block has one place, where its neighbours are not; empty while nobody reads.
    places: Vec<Place>,
    /// The newest block that had to go and nobody read any more: its memory is good for the next one.
    spare: Option<Block>,
    /// Somebody has looked for a block since the last [`Blocks::rest`].
    is_used: bool,
}

#[derive(Clone, Default)]
struct Place {
    start: PhysicalOffset,
    /// How often the log had been cut back when it was looked at.
    cuts: u64,
    /// Records that were wanted of it while it was not here.
    wanted: usize,
    block: Option<Arc<Block>>,
}

/// Bytes of the log.
pub(crate) struct Block {
    start: PhysicalOffset,
    bytes: Vec<u8>,
}

/// What there is of a block.
pub(crate) enum Looked {
    /// All of it.
    Here(Arc<Block>),
    /// Nothing, and it is worth reading, perhaps into the memory of an old one.
    Wanted(Option<Block>),
    /// Nothing, and that is all right.
    Left,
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
        let taken = ALL_BYTES.fetch_add(len, Ordering::Relaxed);
        // Made in any case, for its end gives the bytes back.
        let block = Block { start, bytes: vec![0; len] };
        (taken + len <= ALL_BYTES_MAX).then_some(block)
    }

    /// To be filled.
    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// The bytes from a position on, at most `len`; none when it begins elsewhere.
    pub(crate) fn from(&self, position: PhysicalOffset, len: usize) -> &[u8] {
        let at = usize::try_from(position - self.start).unwrap_or(usize::MAX);
        let rest = self.bytes.get(at..).unwrap_or_default();
        &rest[..rest.len().min(len)]
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        ALL_BYTES.fetch_sub(self.bytes.len(), Ordering::Relaxed);
    }
}

impl Blocks {
    /// Looks for the block that starts at `start`, in which a record is wanted now and `next` more will be at once.
    pub(crate) fn look(&self, start: PhysicalOffset, cuts: u64, next: usize) -> Looked {
        let mut table = self.lock();
        table.is_used = true;
        let place = table.place(start);
        let mut old = None;
        if place.start != start || place.cuts != cuts {
            old = std::mem::replace(place, Place { start, cuts, wanted: 0, block: None }).block;
        }
        if let Some(block) = &place.block {
            return Looked::Here(Arc::clone(block));
        }
        place.wanted += 1;
        let is_worth_it = place.wanted + next >= RECORDS_WORTH_IT;
        table.spare = old.and_then(Arc::into_inner).or(table.spare.take());
        if is_worth_it { Looked::Wanted(table.spare.take()) } else { Looked::Left }
    }

    /// Keeps a block that was read while the log had been cut back so many times.
    pub(crate) fn keep(&self, block: Block, cuts: u64) -> Arc<Block> {
        let (start, block) = (block.start, Arc::new(block));
        *self.lock().place(start) = Place { start, cuts, wanted: 0, block: Some(Arc::clone(&block)) };
        block
    }

    /// Forgets all blocks if nobody has looked for one since the last call.
    pub(crate) fn rest(&self) {
        let mut table = self.lock();
        if !std::mem::take(&mut table.is_used) {
            (table.places, table.spare) = (Vec::new(), None);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn place(&mut self, start: PhysicalOffset) -> &mut Place {
        self.places.resize(BLOCKS_MAX, Place::default());
        let number = usize::try_from(start.0 / BLOCK_BYTES).unwrap_or(0);
        &mut self.places[number % BLOCKS_MAX]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: PhysicalOffset = PhysicalOffset(3 * BLOCK_BYTES);

    fn filled(start: PhysicalOffset, len: usize, with: u8) -> Block {
        let mut block = Block::new(start, len, None).unwrap();
        block.bytes_mut().fill(with);
        block
    }

    /// H: here, W: worth reading, L: left.
    fn look(blocks: &Blocks, start: PhysicalOffset, cuts: u64, next: usize) -> char {
        match blocks.look(start, cuts, next) {
            Looked::Here(block) => {
                assert_eq!(block.start, start);
                'H'
            }
            Looked::Wanted(_) => 'W',
            Looked::Left => 'L',
        }
    }

    #[test]
    fn a_block_is_read_when_enough_of_it_is_wanted() {
        let blocks = Blocks::default();
        assert_eq!(look(&blocks, START, 0, RECORDS_WORTH_IT - 1), 'W', "one consumer wants that many");
        let singly: String = (0..RECORDS_WORTH_IT).map(|_| look(&blocks, START + BLOCK_BYTES, 0, 0)).collect();
        assert_eq!(singly, "LLLW", "one after the other does");
    }

    #[test]
    fn a_block_is_good_until_the_log_is_cut_back_or_its_place_is_taken() {
        let blocks = Blocks::default();
        blocks.keep(filled(START, 10, 1), 0);
        assert_eq!(look(&blocks, START, 0, 0), 'H');
        assert_eq!(look(&blocks, START, 1, 0), 'L');
        assert_eq!(look(&blocks, START, 0, 0), 'L', "it is forgotten for good");
        blocks.keep(filled(START, 10, 1), 1);
        let rival = START + BLOCK_BYTES * i64::try_from(BLOCKS_MAX).unwrap();
        assert_eq!(look(&blocks, rival, 1, 0), 'L');
        assert_eq!(look(&blocks, START, 1, 0), 'L');
    }

    #[test]
    fn an_idle_store_keeps_nothing() {
        let blocks = Blocks::default();
        blocks.keep(filled(START, 10, 1), 0);
        assert_eq!(look(&blocks, START, 0, 0), 'H');
        blocks.rest();
        assert_eq!(look(&blocks, START, 0, 0), 'H', "it was in use");
        blocks.rest();
        blocks.rest();
        assert!(blocks.lock().places.is_empty());
        assert_eq!(look(&blocks, START, 0, 0), 'L');
    }

    #[test]
    fn a_block_gives_what_it_has_and_its_memory_to_the_next() {
        let block = filled(START, 10, 7);
        assert_eq!(block.from(START, 3), [7; 3]);
        assert_eq!(block.from(START + 8, 3), [7; 2]);
        for elsewhere in [START + 10, START + 11, START + -1, PhysicalOffset(0)] {
            assert!(block.from(elsewhere, 3).is_empty(), "{elsewhere}");
        }
        let memory = block.bytes.as_ptr();
        let next = Block::new(START + BLOCK_BYTES, 10, Some(block)).unwrap();
        assert_eq!((next.start, next.bytes.as_ptr()), (START + BLOCK_BYTES, memory));
        assert_eq!(Block::new(START, 11, Some(next)).unwrap().bytes.len(), 11);
    }
}
