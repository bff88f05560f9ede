//! Checksums of the entries in a queue's files, which Java's format has no room for. They are kept in memory.
//!
//! A checksum is computed from entries that are known to be right: those that this run has written, or has compared
//! with their records (`read/skipped_entries.rs`). One that is missing or outdated only costs another comparison, so
//! nothing has to invalidate it.

use std::ops::Range;

use super::queue::QUEUE_ENTRY_BYTES;

/// Maximum number of entries under one checksum. A check reads them all.
const SPAN_ENTRIES_MAX: usize = 512;
/// Maximum number of checksums of one queue (128 KiB). Beyond it, the oldest are forgotten.
const SPANS_MAX: usize = 8_192;

/// Consecutive entries and their CRC-32.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    start: i64,
    len: u32,
    crc: u32,
}

impl Span {
    fn new(start: i64, bytes: &[u8]) -> Span {
        let mut span = Span { start, len: 0, crc: 0 };
        span.extend(bytes);
        span
    }

    /// Adds as many of the entries as fit, and returns the bytes of the others.
    fn extend<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let room = (SPAN_ENTRIES_MAX - self.len as usize) * QUEUE_ENTRY_BYTES;
        let (added, rest) = bytes.split_at(room.min(bytes.len()));
        let mut hasher = crc32fast::Hasher::new_with_initial(self.crc);
        hasher.update(added);
        self.crc = hasher.finalize();
        self.len += u32::try_from(added.len() / QUEUE_ENTRY_BYTES).unwrap_or(0);
        rest
    }

    pub(crate) fn offsets(&self) -> Range<i64> {
        self.start..self.start + i64::from(self.len)
    }

    /// Returns whether these are the bytes of the span's entries.
    pub(crate) fn matches(&self, bytes: &[u8]) -> bool {
        Span::new(self.start, bytes) == *self
    }
}

/// The spans of one queue, which are sorted and do not overlap.
#[derive(Debug, Default)]
pub(super) struct Checksums(Vec<Span>);

impl Checksums {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the span that contains `offset`, or else the next one.
    pub(super) fn at_or_after(&self, offset: i64) -> Option<Span> {
        self.0.get(self.index_at_or_after(offset)).copied()
    }

    /// Adds the entries from `start` on, in file format. The spans that they overlap are forgotten.
    pub(super) fn add(&mut self, start: i64, mut bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let end = start + (bytes.len() / QUEUE_ENTRY_BYTES) as i64;
        let overlapped = self.index_at_or_after(start)..self.0.partition_point(|span| span.start < end);
        let mut next = start;
        if let Some(previous) = self.0[..overlapped.start].last_mut().filter(|span| span.offsets().end == start) {
            bytes = previous.extend(bytes);
            next = previous.offsets().end;
        }
        let chunks = bytes.chunks(SPAN_ENTRIES_MAX * QUEUE_ENTRY_BYTES).zip((next..).step_by(SPAN_ENTRIES_MAX));
        self.0.splice(overlapped, chunks.map(|(chunk, start)| Span::new(start, chunk)));
        self.0.drain(..self.0.len().saturating_sub(SPANS_MAX));
    }

    /// Forgets the spans that end at or before `offset`.
    pub(super) fn forget_before(&mut self, offset: i64) {
        self.0.drain(..self.index_at_or_after(offset));
    }

    fn index_at_or_after(&self, offset: i64) -> usize {
        self.0.partition_point(|span| span.offsets().end <= offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(offsets: Range<i64>) -> Vec<u8> {
        offsets.flat_map(|offset| [offset as u8; QUEUE_ENTRY_BYTES]).collect()
    }

    fn spans_after(added: &[Range<i64>]) -> Vec<Range<i64>> {
        let mut checksums = Checksums::default();
        added.iter().for_each(|offsets| checksums.add(offsets.start, &entries(offsets.clone())));
        assert!(checksums.0.iter().all(|span| span.matches(&entries(span.offsets()))));
        checksums.0.iter().map(Span::offsets).collect()
    }

    #[test]
    fn entries_extend_the_previous_span_and_replace_those_that_they_overlap() {
        assert_eq!(spans_after(&[0..3, 3..500, 500..1_100]), [0..512, 512..1_024, 1_024..1_100]);
        assert_eq!(spans_after(&[20..30, 0..5, 5..20]), [0..20, 20..30]);
        assert_eq!(spans_after(&[0..600, 700..710, 550..560]), [0..512, 550..560, 700..710]);
    }

    #[test]
    fn a_span_matches_only_its_own_bytes() {
        let bytes = entries(7..9);
        let span = Span::new(7, &bytes);
        assert!(!span.matches(&bytes[..QUEUE_ENTRY_BYTES]));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(!span.matches(&damaged), "bit {bit}");
        }
    }

    #[test]
    fn the_oldest_spans_are_forgotten_first() {
        let mut checksums = Checksums::default();
        (0..=SPANS_MAX as i64).for_each(|index| checksums.add(2 * index, &entries(0..1)));
        assert_eq!((checksums.0.len(), checksums.at_or_after(0).unwrap().offsets()), (SPANS_MAX, 2..3));
        checksums.forget_before(9);
        assert_eq!(checksums.at_or_after(0).unwrap().offsets(), 10..11);
    }
}
