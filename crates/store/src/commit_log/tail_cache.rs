//! In-memory cache of the latest commit log write. It serves followers and waiting consumers, which read a message as
//! soon as it is written.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use mqcontainer_protocol::ids::PhysicalOffset;
use parking_lot::Mutex;

/// Maximum size of a cached write, which bounds the memory per broker. A larger write gains little from the cache,
/// because consumers read its records from the file in batches.
const BYTES_MAX: usize = 64 << 10;

/// The bytes of the latest write. Initially empty.
pub(crate) struct TailCache {
    /// The commit log offset of the cached bytes, or `i64::MAX` if the cache is empty. It lets readers of older data
    /// detect a miss without taking the lock.
    start: AtomicI64,
    last_write: Mutex<(PhysicalOffset, Bytes)>,
}

impl Default for TailCache {
    fn default() -> TailCache {
        TailCache { start: AtomicI64::new(i64::MAX), last_write: Mutex::default() }
    }
}

impl TailCache {
    /// Caches the bytes that were just written at `start`.
    pub(crate) fn set(&self, start: PhysicalOffset, bytes: &Bytes) {
        if bytes.len() > BYTES_MAX {
            return self.clear();
        }
        *self.last_write.lock() = (start, bytes.clone());
        self.start.store(start.0, Ordering::Relaxed);
    }

    /// Empties the cache. Called on truncation, and before each write so that the writer can reuse the cached buffer.
    pub(crate) fn clear(&self) {
        self.start.store(i64::MAX, Ordering::Relaxed);
        *self.last_write.lock() = Default::default();
    }

    /// Appends the `len` bytes at `position` to `buffer` if they are cached, and returns whether they were.
    pub(crate) fn copy_to(&self, position: PhysicalOffset, len: usize, buffer: &mut Vec<u8>) -> bool {
        if position.0 < self.start.load(Ordering::Relaxed) {
            return false;
        }
        let last_write = self.last_write.lock();
        let (start, bytes) = &*last_write;
        let found = usize::try_from(position - *start).ok().and_then(|at| bytes.get(at..)?.get(..len));
        found.inspect(|found| buffer.extend_from_slice(found)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_write_is_cached() {
        let cache = TailCache::default();
        let check = |position: i64, len: usize, expected: Option<&[u8]>| {
            let mut found = b"-".to_vec();
            let is_cached = cache.copy_to(PhysicalOffset(position), len, &mut found);
            assert_eq!(
                (is_cached, &found[1..]),
                (expected.is_some(), expected.unwrap_or_default()),
                "{position} {len}"
            );
        };
        check(0, 1, None);
        cache.set(PhysicalOffset(100), &Bytes::from_static(b"abcdef"));
        check(100, 6, Some(b"abcdef"));
        check(103, 2, Some(b"de"));
        for (position, len) in [(99, 2), (103, 4), (106, 1)] {
            check(position, len, None);
        }
        cache.set(PhysicalOffset(106), &Bytes::from(vec![b'x'; BYTES_MAX + 1]));
        check(100, 6, None);
        check(106, 1, None);
        cache.set(PhysicalOffset(106), &Bytes::from_static(b"gh"));
        cache.clear();
        check(106, 1, None);
    }
}
