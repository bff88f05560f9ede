//! The ranges of the commit log in which a broker is known to have written a checksum into every record.

use std::ops::Range;

use mqcontainer_protocol::ids::PhysicalOffset;
use parking_lot::Mutex;

use super::checksummed_tail::ChecksummedTail;

/// Maximum number of ranges. Beyond it, the shortest one before the last is forgotten.
const RANGES_MAX: usize = 256;

/// The checksummed ranges of one log.
#[derive(Default)]
pub(crate) struct ChecksummedRanges {
    /// Sorted ranges that neither overlap nor touch.
    ranges: Mutex<Vec<Range<PhysicalOffset>>>,
    pub(crate) tail: ChecksummedTail,
}

impl ChecksummedRanges {
    /// Returns whether a broker is known to have written a checksum into the record that holds the byte at `position`.
    pub(crate) fn covers(&self, position: PhysicalOffset) -> bool {
        let ranges = self.ranges.lock();
        ranges.get(ranges.partition_point(|range| range.end <= position)).is_some_and(|range| range.start <= position)
    }

    /// Adds records that have a valid checksum, or the end-of-file blank that follows one.
    pub(crate) fn add(&self, added: Range<PhysicalOffset>) {
        if added.is_empty() {
            return;
        }
        let mut ranges = self.ranges.lock();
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

    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.lock().is_empty()
    }

    /// Returns the parts of the ranges that lie below `end`.
    pub(super) fn below(&self, end: PhysicalOffset) -> Vec<Range<PhysicalOffset>> {
        self.ranges
            .lock()
            .iter()
            .map(|range| range.start..range.end.min(end))
            .filter(|range| !range.is_empty())
            .collect()
    }

    /// Forgets everything outside `kept`.
    pub(super) fn retain(&self, kept: Range<PhysicalOffset>) {
        self.ranges.lock().retain_mut(|range| {
            *range = range.start.max(kept.start)..range.end.min(kept.end);
            range.start < range.end
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: i64, end: i64) -> Range<PhysicalOffset> {
        PhysicalOffset(start)..PhysicalOffset(end)
    }

    #[test]
    fn ranges_merge_when_they_touch_and_are_cut_at_both_ends() {
        let ranges = ChecksummedRanges::default();
        for added in [range(50, 60), range(10, 20), range(30, 40), range(20, 30), range(12, 14), range(45, 45)] {
            ranges.add(added);
        }
        assert_eq!(*ranges.ranges.lock(), [range(10, 40), range(50, 60)]);
        assert_eq!([9, 10, 39, 40].map(|at| ranges.covers(PhysicalOffset(at))), [false, true, true, false]);
        ranges.retain(range(15, 55));
        assert_eq!(*ranges.ranges.lock(), [range(15, 40), range(50, 55)]);
    }

    #[test]
    fn short_ranges_displace_neither_a_long_one_nor_the_newest() {
        let ranges = ChecksummedRanges::default();
        ranges.add(range(0, 5));
        (1..1_000).for_each(|index| ranges.add(range(index * 10, index * 10 + 2)));
        ranges.add(range(10_000, 10_001));
        assert_eq!(ranges.ranges.lock().len(), RANGES_MAX);
        assert!(ranges.covers(PhysicalOffset(0)) && ranges.covers(PhysicalOffset(10_000)));
    }
}
