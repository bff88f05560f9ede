//! The in-memory tail of a consume queue: its newest entries, which are not yet in a file. An entry (Java: unit) takes
//! `QUEUE_ENTRY_BYTES` bytes.
//!
//! A slab is a large shared allocation, of which each small tail occupies a piece. When its piece is full, the tail
//! moves to a new piece that is four times as large or, beyond `SLAB_ENTRIES_MAX` entries, to an allocation of its own.
//! The diagram shows the pieces that the queues a, b and c have taken from one slab:
//!
//! ```text
//!  slab   |4 entries of a|4 of b|16 of a|4 of c|16 of b|64 of a| free ...
//! ```
//!
//! Separately allocated tails of many queues would fragment the heap and scatter all other allocations. With 40,000
//! tails on the heap, glibc's `_int_malloc` took 10% of the time of a send. With slabs it takes 6%, compared with 3%
//! for a single topic.

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;

use super::queue::{ConsumeQueueEntry, QUEUE_ENTRY_BYTES};

/// Size of one slab. Only the pages that are touched use physical memory.
const SLAB_BYTES: usize = 256 << 10;
/// Capacity of the smallest tail, in entries. Each growth step within the slabs quadruples it.
const ENTRIES_MIN: usize = 4;
/// Capacity of the largest tail in a slab, in entries. Larger tails get their own allocation. They belong to the few
/// busy queues and are soon written to their files.
const SLAB_ENTRIES_MAX: usize = 64;

/// Allocator for the tails of a store. A slab is freed when no tail uses it, at the latest once all tails are written.
#[derive(Default)]
pub(crate) struct Slabs {
    current: Mutex<BytesMut>,
}

impl Slabs {
    fn allocate(&self, entry_count: usize) -> BytesMut {
        let len = entry_count * QUEUE_ENTRY_BYTES;
        let mut slab = self.current.lock();
        if slab.capacity() < len {
            *slab = BytesMut::with_capacity(SLAB_BYTES);
        }
        let rest = slab.split_off(len);
        std::mem::replace(&mut *slab, rest)
    }

    /// Drops the allocator's reference to the current slab. The store calls this when it is about to write all tails to
    /// their files, so that tails created afterwards use a new slab and this one can be freed.
    pub(super) fn release_current(&self) {
        *self.current.lock() = BytesMut::new();
    }
}

/// Consecutive queue entries in file format.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    bytes: BytesMut,
}

impl Tail {
    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() / QUEUE_ENTRY_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Appends an entry. `is_busy` says that the queue has high traffic. Its tail then does not allocate from the
    /// slabs, because other queues' tails would keep that memory alive after this tail is written.
    pub(crate) fn push(&mut self, entry: ConsumeQueueEntry, slabs: &Slabs, is_busy: bool) {
        if self.bytes.capacity() < self.bytes.len() + QUEUE_ENTRY_BYTES {
            let new_capacity = (self.len() * 4).max(ENTRIES_MIN);
            let mut larger = match new_capacity <= SLAB_ENTRIES_MAX && !is_busy {
                true => slabs.allocate(new_capacity),
                false => BytesMut::with_capacity((self.len() * 2).max(SLAB_ENTRIES_MAX) * QUEUE_ENTRY_BYTES),
            };
            larger.extend_from_slice(&self.bytes);
            self.bytes = larger;
        }
        self.bytes.extend_from_slice(&entry.to_bytes());
    }

    /// Replaces an entry that the tail has.
    pub(super) fn set(&mut self, index: usize, entry: ConsumeQueueEntry) {
        self.bytes.as_chunks_mut::<QUEUE_ENTRY_BYTES>().0[index] = entry.to_bytes();
    }

    /// Returns up to `count` entries after skipping the first `skip`.
    pub(crate) fn entries(&self, skip: usize, count: usize) -> Vec<ConsumeQueueEntry> {
        let encoded_entries = self.bytes.as_chunks::<QUEUE_ENTRY_BYTES>().0;
        encoded_entries.iter().skip(skip).take(count).map(ConsumeQueueEntry::from_bytes).collect()
    }

    /// Returns all entries in file format.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Removes the oldest `entry_count` entries. An empty tail releases its memory.
    pub(super) fn remove_first(&mut self, entry_count: usize) {
        self.bytes.advance(entry_count * QUEUE_ENTRY_BYTES);
        if self.is_empty() {
            self.clear();
        }
    }

    /// Keeps only the oldest `entry_count` entries.
    pub(crate) fn truncate(&mut self, entry_count: usize) {
        self.bytes.truncate(entry_count * QUEUE_ENTRY_BYTES);
    }

    pub(crate) fn clear(&mut self) {
        self.bytes = BytesMut::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::ids::PhysicalOffset;

    fn entry_at(sequence: usize) -> ConsumeQueueEntry {
        ConsumeQueueEntry { physical_offset: PhysicalOffset(i64::try_from(sequence).unwrap()), size: 1, tags_code: -1 }
    }

    #[test]
    fn tails_that_share_a_slab_keep_their_entries() {
        let slabs = Slabs::default();
        let mut tails: Vec<Tail> = (0..5).map(|_| Tail::default()).collect();
        for sequence in 0..500 {
            for (index, tail) in tails.iter_mut().enumerate() {
                let is_busy = index == 4;
                tail.push(entry_at(sequence * 10 + index), &slabs, is_busy);
                if sequence == 300 {
                    tail.remove_first(100 + index);
                }
            }
        }
        for (index, tail) in tails.iter_mut().enumerate() {
            let first = 100 + index;
            let expected: Vec<ConsumeQueueEntry> =
                (first..500).map(|sequence| entry_at(sequence * 10 + index)).collect();
            assert_eq!(tail.entries(0, usize::MAX), expected);
            assert_eq!(tail.entries(7, 3), expected[7..10]);
            tail.truncate(2);
            assert_eq!(tail.entries(0, 9), expected[..2]);
            assert_eq!(tail.as_bytes(), expected[..2].iter().flat_map(|unit| unit.to_bytes()).collect::<Vec<u8>>());
            tail.remove_first(2);
            assert_eq!((tail.len(), tail.bytes.capacity()), (0, 0));
        }
    }
}
