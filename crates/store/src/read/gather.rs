//! Copies a queue's records from the commit log into one buffer that holds nothing else, so that a response keeps no
//! more memory alive than the size of its own records.

use std::sync::Arc;

use mqcontainer_protocol::ids::PhysicalOffset;

use super::block_cache::{BLOCK_BYTES, Block, BlockCache, BlockLookup};
use crate::commit_log::segments::CommitLog;
use crate::consume_queue::queue::ConsumeQueueEntry;
use crate::error::ReadError;
use crate::read_mode::ReadMode;

/// Contiguous records of at least this total size bypass the block cache, because the extra copy would cost more than
/// the file read.
const DIRECT_READ_BYTES: usize = 8 << 10;

/// Collects records into one buffer. Each record comes from the tail cache (the log's latest write), from the block
/// cache (64 KiB blocks of the log that readers share), or from the log's files.
pub(crate) struct RecordGatherer<'a> {
    log: &'a CommitLog,
    block_cache: &'a BlockCache,
    read_mode: ReadMode,
    /// The log's generation when gathering began. If it has changed by the time a block is read, the block may be stale
    /// and is not cached.
    generation: u64,
    /// The block in which the previous record ended.
    block: Option<Arc<Block>>,
    pub(crate) bytes: Vec<u8>,
}

impl<'a> RecordGatherer<'a> {
    /// Creates a gatherer with capacity for `len` bytes.
    pub(crate) fn new(
        log: &'a CommitLog,
        block_cache: &'a BlockCache,
        read_mode: ReadMode,
        len: usize,
    ) -> RecordGatherer<'a> {
        RecordGatherer {
            log,
            block_cache,
            read_mode,
            generation: log.generation(),
            block: None,
            bytes: Vec::with_capacity(len),
        }
    }

    /// Appends the `len` bytes at `start`. `entries` holds the consume queue entry for `start`, followed by those that
    /// will be read next. They only help to decide whether to cache a block: the more of their records the block holds,
    /// the more reads it saves. Returns `false` and adds nothing if any part of the range is outside the log, or if the
    /// range spans two files.
    pub(crate) fn try_append_range(
        &mut self,
        start: PhysicalOffset,
        len: usize,
        entries: &[ConsumeQueueEntry],
    ) -> Result<bool, ReadError> {
        if !self.log.contains(start, len) {
            return Ok(false);
        }
        if self.log.tail_cache.copy_to(start, len, &mut self.bytes) {
            return Ok(true);
        }
        let previous_len = self.bytes.len();
        if len < DIRECT_READ_BYTES && self.copy_from_blocks(start, len, entries) {
            return Ok(true);
        }
        self.bytes.truncate(previous_len);
        self.bytes.resize(previous_len + len, 0);
        let read_result = self.log.read_into(start, &mut self.bytes[previous_len..], self.read_mode);
        if !matches!(read_result, Ok(true)) {
            self.bytes.truncate(previous_len);
        }
        read_result
    }

    /// Copies the range from cached blocks. Returns `false` if a block is unavailable, possibly after a partial copy.
    fn copy_from_blocks(&mut self, start: PhysicalOffset, len: usize, entries: &[ConsumeQueueEntry]) -> bool {
        let (mut at, mut bytes_left) = (start, len);
        while bytes_left > 0 {
            let slice = match &self.block {
                Some(block) => block.slice_from(at, bytes_left),
                None => &[],
            };
            if slice.is_empty() {
                self.block = self.find_block(at, entries);
                if self.block.is_none() {
                    return false;
                }
                continue;
            }
            self.bytes.extend_from_slice(slice);
            at = at + i64::try_from(slice.len()).unwrap_or(0);
            bytes_left -= slice.len();
        }
        true
    }

    /// Returns the block that contains `at`, loading it if that is worthwhile.
    fn find_block(&self, at: PhysicalOffset, entries: &[ConsumeQueueEntry]) -> Option<Arc<Block>> {
        let file_start = self.log.file_start(at);
        let start = PhysicalOffset(at.0 - (at.0 - file_start) % BLOCK_BYTES);
        let end = (start + BLOCK_BYTES).min(self.log.file_end(at));
        let len = usize::try_from(end - start).unwrap_or(0);
        if !self.log.contains(start, len) {
            // The block is not entirely in the log, typically because the log ends inside it.
            return None;
        }
        let upcoming_records = entries.iter().skip(1).take_while(|entry| entry.physical_offset < end).count();
        match self.block_cache.lookup(start, self.generation, upcoming_records) {
            BlockLookup::Hit(block) => Some(block),
            BlockLookup::Bypass => None,
            BlockLookup::Load(reusable_block) => {
                let mut block = Block::new(start, len, reusable_block)?;
                // Ignore a read error: it may affect only a part of the block that is not needed, and the caller falls
                // back to a direct read.
                let read_result = self.log.read_into(start, block.bytes_mut(), self.read_mode);
                let is_valid = matches!(read_result, Ok(true)) && self.log.generation() == self.generation;
                is_valid.then(|| self.block_cache.insert(block, self.generation))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::files::open_files::OpenFiles;
    use mqcontainer_env::{Disk, SystemDisk};

    /// The test log has two blocks per file and ends inside the fourth block. Each byte is derived from its position.
    const FILE_BYTES: i64 = 2 * BLOCK_BYTES;
    const LOG_END: i64 = 3 * BLOCK_BYTES + 5_000;

    fn content(from: i64, len: i64) -> Vec<u8> {
        (from..from + len).map(|at| (at / 251 + at) as u8).collect()
    }

    fn create_log(dir: &tempfile::TempDir) -> CommitLog {
        let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
        let log = CommitLog::new(Arc::new(OpenFiles::new(disk, 8)), PathBuf::from(dir.path()), FILE_BYTES, 0, LOG_END);
        log.create_segment(0).unwrap().write_all_at(0, &content(0, FILE_BYTES)).unwrap();
        log.create_segment(FILE_BYTES).unwrap().write_all_at(0, &content(FILE_BYTES, LOG_END - FILE_BYTES)).unwrap();
        log
    }

    fn queue_entries(locations: &[(i64, i32)]) -> Vec<ConsumeQueueEntry> {
        locations
            .iter()
            .map(|(at, size)| ConsumeQueueEntry { physical_offset: PhysicalOffset(*at), size: *size, tags_code: 0 })
            .collect()
    }

    /// Gathers the records one by one, checks their bytes and returns which of them were found. Each location is a
    /// position and a size.
    fn gather(log: &CommitLog, block_cache: &BlockCache, locations: &[(i64, i32)]) -> Vec<bool> {
        let entries = queue_entries(locations);
        let mut gatherer = RecordGatherer::new(log, block_cache, ReadMode::Blocking, 0);
        let (mut found, mut expected) = (Vec::new(), Vec::new());
        for (index, entry) in entries.iter().enumerate() {
            let len = usize::try_from(entry.size).unwrap();
            let is_found = gatherer.try_append_range(entry.physical_offset, len, &entries[index..]).unwrap();
            if is_found {
                expected.extend(content(entry.physical_offset.0, i64::from(entry.size)));
            }
            found.push(is_found);
        }
        assert!(gatherer.bytes == expected, "{locations:?}");
        found
    }

    #[test]
    fn gathered_records_match_the_log_at_any_position() {
        let dir = tempfile::tempdir().unwrap();
        let (log, block_cache) = (create_log(&dir), BlockCache::default());
        let size = 1_000;
        let scattered: Vec<(i64, i32)> =
            (0..).map(|index| (index * 3_777, size)).take_while(|(at, _)| at + 1_000 <= LOG_END).collect();
        let is_in_one_file = |(at, _): &(i64, i32)| at / FILE_BYTES == (at + 999) / FILE_BYTES;
        let expected: Vec<bool> = scattered.iter().map(is_in_one_file).collect();
        // The second pass reads from the blocks cached by the first.
        for _ in 0..2 {
            assert_eq!(gather(&log, &block_cache, &scattered), expected);
        }
        assert!(matches!(block_cache.lookup(PhysicalOffset(0), 0, 0), BlockLookup::Hit(_)));
        assert!(
            matches!(block_cache.lookup(PhysicalOffset(3 * BLOCK_BYTES), 0, 0), BlockLookup::Bypass),
            "the block in which the log ends is not cached"
        );
        assert_eq!(
            gather(&log, &block_cache, &[(10, 60_000), (LOG_END - 5, 5), (LOG_END - 5, 6), (100, 0)]),
            [true, true, false, true]
        );
    }

    #[test]
    fn cached_blocks_are_not_used_after_truncation_or_retention() {
        let dir = tempfile::tempdir().unwrap();
        let (log, block_cache) = (create_log(&dir), BlockCache::default());
        let records = [(100, 50), (1_000, 50), (2_000, 50), (3_000, 50)];
        assert_eq!(gather(&log, &block_cache, &records), [true; 4]);
        // Truncate the log and write different bytes at the same offsets.
        log.truncate_readable_range(PhysicalOffset(500));
        log.open_segment(0).unwrap().write_all_at(500, &[9; 5_000]).unwrap();
        log.set_written(PhysicalOffset(LOG_END));
        let mut gatherer = RecordGatherer::new(&log, &block_cache, ReadMode::Blocking, 0);
        let entries = queue_entries(&records);
        assert!(gatherer.try_append_range(entries[1].physical_offset, 50, &entries[1..]).unwrap());
        assert_eq!(gatherer.bytes, [9; 50]);
        // Retention deletes the first file while one of its blocks is cached.
        assert_eq!(gather(&log, &block_cache, &[(100, 50)]), [true]);
        log.set_start(PhysicalOffset(FILE_BYTES));
        assert_eq!(gather(&log, &block_cache, &[(100, 50)]), [false]);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the store has no way to shorten a file")]
    fn an_unreadable_part_of_a_block_fails_only_reads_of_that_part() {
        let dir = tempfile::tempdir().unwrap();
        let (log, block_cache) = (create_log(&dir), BlockCache::default());
        // The file ends early, as after a failure of the device.
        let file = std::fs::File::options().write(true).open(log.path_of(0)).unwrap();
        file.set_len(10_000).unwrap();
        assert_eq!(
            gather(&log, &block_cache, &[(0, 50), (1_000, 50), (2_000, 50), (3_000, 50), (9_950, 50)]),
            [true; 5]
        );
        let mut gatherer = RecordGatherer::new(&log, &block_cache, ReadMode::Blocking, 0);
        assert!(gatherer.try_append_range(PhysicalOffset(9_990), 50, &[]).is_err());
        assert!(gatherer.bytes.is_empty());
    }
}
