//! Checks the queue entries that a filter skips. A damaged tags code looks like that of another tag, and nothing else
//! would read the record that refutes it.
//!
//! Entries that match their checksum (`consume_queue/checksums.rs`) need no read of the log. The others, such as those
//! of an earlier run, are compared with their records once, and have a checksum from then on.

use mqcontainer_protocol::ids::QueueOffset;

use super::LogReader;
use crate::consume_queue::checksums::Span;
use crate::consume_queue::queue::{ConsumeQueueEntry, Queue};
use crate::error::ReadError;
use crate::read_mode::ReadMode;

/// A filtered read ends after it has read about this many bytes of records only to check their entries.
const COMPARED_BYTES_MAX: usize = 1 << 20;

impl LogReader<'_> {
    /// Returns how many of the leading `entries`, the first of which is at `from`, are known to be right. That is at
    /// least one, unless the log has been truncated since its count was `truncations`.
    pub(super) fn count_proved_entries(
        &self,
        queue: &Queue,
        from: QueueOffset,
        entries: &[ConsumeQueueEntry],
        truncations: u64,
        read_mode: ReadMode,
    ) -> Result<usize, ReadError> {
        let in_files = usize::try_from(queue.written_end() - from.0).unwrap_or(0).min(entries.len());
        let mut proved = 0;
        while proved < in_files {
            let offset = from + proved as i64;
            let rest = &entries[proved..in_files];
            let span = queue.checksum_at_or_after(offset.0);
            let covering = span.filter(|span| span.offsets().contains(&offset.0));
            let boundary = covering.map(|span| span.offsets().end).or(span.map(|next| next.offsets().start));
            let len = boundary.and_then(|boundary| usize::try_from(boundary - offset.0).ok()).unwrap_or(usize::MAX);
            let part = &rest[..len.min(rest.len())];
            if covering.map_or(Ok(false), |span| self.matches_checksum(queue, span, offset, part, read_mode))? {
                proved += part.len();
                continue;
            }
            // The caller gets what is proved already, and comes back for the rest.
            if proved > 0 {
                return Ok(proved);
            }
            let compared = self.compare_with_log(queue, offset, part, truncations, read_mode)?;
            return Ok(if compared == in_files { entries.len() } else { compared });
        }
        Ok(entries.len())
    }

    /// Returns whether the entries of `span` match it, and have `part` at `offset`.
    fn matches_checksum(
        &self,
        queue: &Queue,
        span: Span,
        offset: QueueOffset,
        part: &[ConsumeQueueEntry],
        read_mode: ReadMode,
    ) -> Result<bool, ReadError> {
        let offsets = span.offsets();
        let count_up_to = |end: i64| usize::try_from(end - offsets.start).unwrap_or(0);
        let stored = self.queues.read(queue, offsets.start, count_up_to(offsets.end), read_mode)?;
        Ok(stored.get(count_up_to(offset.0)..).is_some_and(|rest| rest.starts_with(part))
            && span.matches(&to_bytes(&stored)))
    }

    /// Compares the first of `entries` with their records, and returns how many those were.
    fn compare_with_log(
        &self,
        queue: &Queue,
        from: QueueOffset,
        entries: &[ConsumeQueueEntry],
        truncations: u64,
        read_mode: ReadMode,
    ) -> Result<usize, ReadError> {
        // A caller's limits count only the records that it gets, so a runtime's thread could be kept for long.
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let scan = self.scan_entries(queue, from, entries, COMPARED_BYTES_MAX, truncations, read_mode)?;
        let compared = &entries[..scan.entries.len()];
        queue.add_checksums(from.0, &to_bytes(compared));
        Ok(compared.len())
    }
}

fn to_bytes(entries: &[ConsumeQueueEntry]) -> Vec<u8> {
    Vec::from_iter(entries.iter().map(|entry| entry.to_bytes())).into_flattened()
}
