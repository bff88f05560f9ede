//! Searches in a consume queue that may contain blanks: entries that point to no message.
//!
//! Blanks precede the first message of a queue that does not start at a file boundary, and replace lost messages
//! anywhere in a queue. A blank has no log position or store time, so it does not tell a binary search which way to go.

use std::ops::Range;

use super::queue::{ConsumeQueueEntry, Queue};
use super::table::QueueTable;
use crate::error::{Error, ReadError};
use crate::read_mode::ReadMode;

/// Number of entries per read while a run of blanks is scanned.
pub(super) const BLANK_SCAN_ENTRIES: i64 = 16 * 1024;

/// How a search chooses the entries to read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Search {
    Binary,
    /// Faster if the result is near the start.
    Exponential,
}

impl Search {
    /// Finds the boundary at which `is_before` changes from true to false, ignoring blanks. A deleted entry (`read`
    /// returns `None`) counts as before the boundary.
    ///
    /// The returned range starts just after the last message for which `is_before` is true, and ends at the first for
    /// which it is false. It is therefore empty unless blanks lie between the two.
    pub(crate) fn boundary<E>(
        self,
        mut offsets: Range<i64>,
        mut read: impl FnMut(i64) -> Result<Option<ConsumeQueueEntry>, E>,
        mut is_before: impl FnMut(ConsumeQueueEntry) -> Result<bool, E>,
    ) -> Result<Range<i64>, E> {
        loop {
            // Search as if every blank were before the boundary. The result can then be wrong only if it directly
            // follows a blank.
            let mut last_blank = None;
            let probe = |offset: i64| match read(offset)? {
                Some(entry) if entry.is_blank() => {
                    last_blank = Some(offset);
                    Ok(true)
                }
                Some(entry) => is_before(entry),
                None => Ok(true),
            };
            let end = match self {
                Search::Binary => partition_point::<E>(offsets.start, offsets.end, probe)?,
                Search::Exponential => exponential_partition_point::<E>(offsets.start, offsets.end, probe)?,
            };
            if last_blank != Some(end - 1) {
                return Ok(end..end);
            }
            let (start, previous) = skip_trailing_blanks(offsets.start..end, &mut read)?;
            if previous.map_or(Ok(true), &mut is_before)? {
                return Ok(start..end);
            }
            // The message before the blanks is already past the boundary, so search again below it.
            offsets.end = start - 1;
        }
    }
}

/// Returns the offset at which the trailing blanks of `offsets` begin, and the entry before these blanks if there is
/// one. Every blank must be read, because a single message may lie between two runs of blanks.
fn skip_trailing_blanks<E>(
    offsets: Range<i64>,
    mut read: impl FnMut(i64) -> Result<Option<ConsumeQueueEntry>, E>,
) -> Result<(i64, Option<ConsumeQueueEntry>), E> {
    for offset in offsets.clone().rev() {
        let entry = read(offset)?;
        if entry != Some(ConsumeQueueEntry::BLANK) {
            return Ok((offset + 1, entry));
        }
    }
    Ok((offsets.start, None))
}

/// Reads the entries of a queue one at a time, or in batches during a backward scan of blanks.
pub(crate) struct EntryReader<'a> {
    queues: &'a QueueTable,
    queue: &'a Queue,
    /// Queue offset of the first entry in `batch`.
    batch_start: i64,
    batch: Vec<ConsumeQueueEntry>,
}

impl<'a> EntryReader<'a> {
    pub(crate) fn new(queues: &'a QueueTable, queue: &'a Queue) -> EntryReader<'a> {
        EntryReader { queues, queue, batch_start: 0, batch: Vec::new() }
    }

    /// Returns the entry at `offset`, or `None` if the queue has none there.
    pub(crate) fn read(&mut self, offset: i64, read_mode: ReadMode) -> Result<Option<ConsumeQueueEntry>, ReadError> {
        if self.entry_in_batch(offset).is_none() {
            let mut from = offset;
            // The caller is scanning backwards through blanks, so read a whole batch that ends at `offset`.
            if offset + 1 == self.batch_start && self.batch.first().is_some_and(ConsumeQueueEntry::is_blank) {
                let oldest = self.queue.first_file_start().unwrap_or_else(|| self.queue.written_end());
                // Stay within one file, because retention may delete the previous one.
                let lowest = self.queues.file_start(offset).max(oldest).min(offset);
                from = lowest.max(offset + 1 - BLANK_SCAN_ENTRIES);
            }
            let count = usize::try_from(offset + 1 - from).unwrap_or(0);
            self.batch = self.queues.read(self.queue, from, count, read_mode)?;
            self.batch_start = from;
        }
        Ok(self.entry_in_batch(offset))
    }

    fn entry_in_batch(&self, offset: i64) -> Option<ConsumeQueueEntry> {
        self.batch.get(usize::try_from(offset - self.batch_start).ok()?).copied()
    }

    pub(crate) fn read_blocking(&mut self, offset: i64) -> Result<Option<ConsumeQueueEntry>, Error> {
        match self.read(offset, ReadMode::Blocking) {
            Ok(entry) => Ok(entry),
            Err(ReadError::Failed(error)) => Err(error),
            Err(ReadError::WouldBlock) => Ok(None),
        }
    }

    /// Returns the queue offset and the entry of the first message in `offsets` for which `is_before` is false. If
    /// there is none, the offset is `offsets.end`.
    pub(crate) fn first_message(
        &mut self,
        search: Search,
        offsets: Range<i64>,
        is_before: impl Fn(ConsumeQueueEntry) -> bool,
    ) -> Result<(i64, Option<ConsumeQueueEntry>), Error> {
        let found = search.boundary(offsets.clone(), |at| self.read_blocking(at), |entry| Ok(is_before(entry)))?.end;
        self.check_boundary(found, &offsets)?;
        Ok((found, if found < offsets.end { self.read_blocking(found)? } else { None }))
    }

    /// Fails if a damaged entry has misled a search of `offsets`. The result then lies next to that entry, which is out of
    /// order with its neighbors.
    fn check_boundary(&self, found: i64, offsets: &Range<i64>) -> Result<(), Error> {
        let near = near_boundary(found, self.queue.first_file_start().unwrap_or(offsets.start)..offsets.end);
        self.queues
            .read(self.queue, near.start, near.count(), ReadMode::Blocking)
            .map(drop)
            .or_else(ReadError::into_failure)
    }

    /// Returns the entry of the last message in `offsets`.
    pub(super) fn last_message(&mut self, offsets: Range<i64>) -> Result<Option<ConsumeQueueEntry>, Error> {
        skip_trailing_blanks(offsets, |at| self.read_blocking(at)).map(|(_, entry)| entry)
    }
}

/// Returns the two offsets on each side of `boundary`, as far as they lie in `offsets`.
pub(super) fn near_boundary(boundary: i64, offsets: Range<i64>) -> Range<i64> {
    offsets.start.max(boundary - 2)..offsets.end.min(boundary + 2)
}

/// Binary search: returns the first value in `low..high` for which `is_before` is false. The predicate must be true for
/// all smaller values and false for all larger ones.
fn partition_point<E>(
    mut low: i64,
    mut high: i64,
    mut is_before: impl FnMut(i64) -> Result<bool, E>,
) -> Result<i64, E> {
    while low < high {
        let middle = low + (high - low) / 2;
        if is_before(middle)? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

/// Returns the first value in `low..high` for which `is_before` is false, like the binary search `partition_point`.
/// Uses exponential search because the result is likely to be near `low`.
pub(super) fn exponential_partition_point<E>(
    mut low: i64,
    high: i64,
    mut is_before: impl FnMut(i64) -> Result<bool, E>,
) -> Result<i64, E> {
    let mut step = 1;
    while low < high {
        let probe = (low + step - 1).min(high - 1);
        if !is_before(probe)? {
            return partition_point(low, probe, is_before);
        }
        low = probe + 1;
        step *= 2;
    }
    Ok(low)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::consume_queue::end_offsets::QueueEndsFile;
    use crate::consume_queue::queue::{OffsetSource, QUEUE_ENTRY_BYTES, TailSelection};
    use crate::consume_queue::queue_files::LmqFileSearch;
    use crate::files::open_files::OpenFiles;
    use mqcontainer_env::SystemDisk;
    use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};

    /// Queue offsets of messages. With 1,000 entries per file, every file starts with blanks and one has only blanks.
    const MESSAGES: [i64; 7] = [600, 601, 900, 1_500, 3_400, 3_401, 3_900];
    const MAX_OFFSET: i64 = 3_901;

    /// Returns the entry of a message whose log position equals its queue offset.
    fn message(offset: i64) -> ConsumeQueueEntry {
        ConsumeQueueEntry { physical_offset: PhysicalOffset(offset), size: 1, tags_code: 0 }
    }

    fn first_message_from(position: i64) -> Option<i64> {
        MESSAGES.into_iter().find(|offset| *offset >= position)
    }

    /// Returns the log positions to test: that of each message, and the one after it.
    fn positions() -> impl Iterator<Item = i64> {
        MESSAGES.into_iter().flat_map(|offset| [offset, offset + 1])
    }

    fn queue_with_gaps(dir: &Path) -> (QueueTable, Arc<Queue>) {
        let files = Arc::new(OpenFiles::new(Arc::new(SystemDisk), 8));
        let ends_file = QueueEndsFile::new(dir.join("queueEnds"));
        let queues = QueueTable::new(files, dir.to_owned(), 1_000 * QUEUE_ENTRY_BYTES as u64, ends_file);
        let queue = queues.get_or_create("t", QueueId(0), || "t".into());
        for offset in MESSAGES {
            queue.push(QueueOffset(offset), message(offset), OffsetSource::Replicated, &queues.slabs);
        }
        (queues, queue)
    }

    fn write_tail(queues: &QueueTable, queue: &Arc<Queue>) {
        let write = queue.prepare_write(TailSelection::All).unwrap();
        queues.write(&SystemDisk, &write).unwrap();
        queue.complete_write(&write, 0);
    }

    #[test]
    fn the_boundary_is_found_in_every_arrangement_of_blanks() {
        for blank_mask in 0..1_i64 << 10 {
            let is_message = |offset: &i64| (blank_mask >> *offset) & 1 == 0;
            let read =
                |at: i64| Ok::<_, ()>(Some(if is_message(&at) { message(at) } else { ConsumeQueueEntry::BLANK }));
            for position in 0..=10_i64 {
                let start = (0..position).rfind(is_message).map_or(0, |offset| offset + 1);
                let end = (position..10).find(is_message).unwrap_or(10);
                for search in [Search::Binary, Search::Exponential] {
                    let found = search.boundary(0..10, read, |entry| Ok(entry.physical_offset.0 < position));
                    assert_eq!(found, Ok(start..end), "{search:?} for {position} in {blank_mask:b}");
                }
            }
        }
    }

    #[test]
    fn retention_and_truncation_find_messages_before_a_gap() {
        for is_written in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let (queues, queue) = queue_with_gaps(dir.path());
            if is_written {
                write_tail(&queues, &queue);
            }
            for position in positions() {
                let expected = first_message_from(position);
                assert_eq!(queues.first_offset_at_or_after(&queue, PhysicalOffset(position)).unwrap(), expected);
                queues.advance_min(&queue, PhysicalOffset(position), &Default::default()).unwrap();
                assert_eq!(queue.range().min.0, expected.unwrap_or(MAX_OFFSET));
            }
        }
    }

    #[test]
    fn trailing_blanks_do_not_hide_the_newest_message() {
        let dir = tempfile::tempdir().unwrap();
        let (queues, queue) = queue_with_gaps(dir.path());
        queue.truncate(3_400);
        assert_eq!(queues.max_physical_offset().unwrap(), Some(PhysicalOffset(1_500)));
        assert_eq!(queues.first_offset_at_or_after(&queue, PhysicalOffset(1_500)).unwrap(), Some(1_500));
    }

    #[test]
    fn loading_finds_the_bounds_of_a_queue_with_gaps() {
        let dir = tempfile::tempdir().unwrap();
        let (queues, queue) = queue_with_gaps(dir.path());
        write_tail(&queues, &queue);
        for start in positions() {
            for end in positions().filter(|end| *end >= start) {
                let log_range = PhysicalOffset(start)..PhysicalOffset(end);
                let stale = queues.load(&SystemDisk, &log_range, LmqFileSearch::ListAll).unwrap().stale;
                let range = queues.get("t", QueueId(0)).unwrap().range();
                let expected = [start, end].map(|position| first_message_from(position).unwrap_or(MAX_OFFSET));
                assert_eq!([range.min.0, range.max.0], expected, "{log_range:?}");
                assert_eq!(stale.is_empty(), end == MAX_OFFSET, "{log_range:?}");
            }
        }
    }
}
