//! The newest units of a queue, which are in no file yet.
//!
//! ```text
//!  Slabs   |4 units of a|4 of b|16 of a|4 of c|16 of b|64 of a| room ...    one piece of memory for the tails of all queues
//! ```
//!
//! Forty thousand tails that grow and go one by one would leave holes all over the heap, in which everything else then lies.
//! With the tails on the heap `_int_malloc` took 10 % of a send, with slabs it takes 6 %; with a single topic 3 %.

use std::sync::{Mutex, PoisonError};

use bytes::{Buf, BytesMut};

use super::queue::{UNIT_BYTES, Unit};

/// Bytes taken from the heap at a time. Only the pages that are used count.
const SLAB_BYTES: usize = 256 << 10;
/// Units of the smallest tail; each larger one has four times as many.
const UNITS_MIN: usize = 4;
/// A larger tail has memory of its own: it belongs to one of few busy queues, and is written soon.
const SLAB_UNITS_MAX: usize = 64;

/// Memory for the tails of a store. A slab is free again when no tail is left in it, at the latest when all have been written.
#[derive(Default)]
pub(crate) struct Slabs {
    current: Mutex<BytesMut>,
}

impl Slabs {
    fn allocate(&self, units: usize) -> BytesMut {
        let len = units * UNIT_BYTES;
        let mut slab = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if slab.capacity() < len {
            *slab = BytesMut::with_capacity(SLAB_BYTES);
        }
        let rest = slab.split_off(len);
        std::mem::replace(&mut *slab, rest)
    }

    /// All tails are about to go, and no slab is to stay for the sake of those that come.
    pub(super) fn release_current(&self) {
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = BytesMut::new();
    }
}

/// Units in order, as they will stand in the file.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    bytes: BytesMut,
}

impl Tail {
    /// Number of units.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() / UNIT_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Adds a unit. A tail that `is_busy` takes no memory from the slabs, which the tails of other queues would keep.
    pub(crate) fn push(&mut self, unit: Unit, slabs: &Slabs, is_busy: bool) {
        if self.bytes.capacity() < self.bytes.len() + UNIT_BYTES {
            let units = (self.len() * 4).max(UNITS_MIN);
            let mut larger = match units <= SLAB_UNITS_MAX && !is_busy {
                true => slabs.allocate(units),
                false => BytesMut::with_capacity((self.len() * 2).max(SLAB_UNITS_MAX) * UNIT_BYTES),
            };
            larger.extend_from_slice(&self.bytes);
            self.bytes = larger;
        }
        self.bytes.extend_from_slice(&unit.to_bytes());
    }

    /// Units from the one with this index on, at most `count`.
    pub(crate) fn units(&self, skip: usize, count: usize) -> Vec<Unit> {
        let units = self.bytes.as_chunks::<UNIT_BYTES>().0;
        units.iter().skip(skip).take(count).map(Unit::from_bytes).collect()
    }

    /// All of them, as they will stand in the file.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Forgets the oldest units. A tail without any keeps no memory.
    pub(super) fn remove_first(&mut self, units: usize) {
        self.bytes.advance(units * UNIT_BYTES);
        if self.is_empty() {
            self.clear();
        }
    }

    /// Forgets all but the oldest units.
    pub(crate) fn truncate(&mut self, units: usize) {
        self.bytes.truncate(units * UNIT_BYTES);
    }

    pub(crate) fn clear(&mut self) {
        self.bytes = BytesMut::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::ids::PhysicalOffset;

    fn unit(sequence: usize) -> Unit {
        Unit { physical: PhysicalOffset(i64::try_from(sequence).unwrap()), size: 1, tags_code: -1 }
    }

    #[test]
    fn tails_that_share_a_slab_keep_their_units() {
        let slabs = Slabs::default();
        let mut tails: Vec<Tail> = (0..5).map(|_| Tail::default()).collect();
        for sequence in 0..500 {
            for (index, tail) in tails.iter_mut().enumerate() {
                tail.push(unit(sequence * 10 + index), &slabs, index == 4);
                if sequence == 300 {
                    tail.remove_first(100 + index);
                }
            }
        }
        for (index, tail) in tails.iter_mut().enumerate() {
            let first = 100 + index;
            let expect: Vec<Unit> = (first..500).map(|sequence| unit(sequence * 10 + index)).collect();
            assert_eq!(tail.units(0, usize::MAX), expect);
            assert_eq!(tail.units(7, 3), expect[7..10]);
            tail.truncate(2);
            assert_eq!(tail.units(0, 9), expect[..2]);
            assert_eq!(tail.as_bytes(), expect[..2].iter().flat_map(|unit| unit.to_bytes()).collect::<Vec<u8>>());
            tail.remove_first(2);
            assert_eq!((tail.len(), tail.bytes.capacity()), (0, 0));
        }
    }
}
