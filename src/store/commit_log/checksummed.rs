//! The ranges of the commit log in which a broker is known to have written a checksum into every record.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::protocol::ids::PhysicalOffset;

/// Maximum number of ranges. Beyond it, the shortest one before the last is forgotten.
const RANGES_MAX: usize = 256;

/// Sorted ranges that neither overlap nor touch.
#[derive(Default)]
pub(crate) struct ChecksummedRanges(Mutex<Vec<Range<PhysicalOffset>>>);

impl ChecksummedRanges {
    /// Returns whether a broker is known to have written a checksum into the record that holds the byte at `position`.
    pub(crate) fn covers(&self, position: PhysicalOffset) -> bool {
        let ranges = self.lock();
        ranges.get(ranges.partition_point(|range| range.end <= position)).is_some_and(|range| range.start <= position)
    }

    /// Adds records that have a valid checksum, or the end-of-file blank that follows one.
    pub(crate) fn add(&self, added: Range<PhysicalOffset>) {
        if added.is_empty() {
            return;
        }
        let mut ranges = self.lock();
        let first = ranges.partition_point(|range| range.end < added.start);
        let end = ranges.partition_point(|range| range.start <= added.end);
        if first < end {
            ranges[first] = ranges[first].start.min(added.start)..ranges[end - 1].end.max(added.end);
            ranges.drain(first + 1..end);
            return;
        }
        ranges.insert(first, added);
        if ranges.len() > RANGES_MAX
            && let Some(shortest) = (0..RANGES_MAX).min_by_key(|index| ranges[*index].end - ranges[*index].start)
        {
            ranges.remove(shortest);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Range<PhysicalOffset>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
