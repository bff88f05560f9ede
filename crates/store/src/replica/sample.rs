//! Finds the last records before an offset. Records have no links to their predecessors, but each states its own
//! position, so a backward search recognizes them.

use bytes::Bytes;
use mqcontainer_protocol::body::log_sample::{Fingerprint, LogSample, SAMPLE_RECORDS_MAX};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BodyCrc, RecordHeader};

use crate::commit_log::segments::CommitLog;
use crate::error::ReadError;
use crate::read_mode::ReadMode;
use crate::record::corruption::PHYSICAL_OFFSET_AT;
use crate::record::{self, RecordParseResult};

/// The search proceeds by disk blocks, so that an unreadable one hides few records.
const BLOCK_BYTES: i64 = 4_096;

/// The length of a record up to the end of its stated position.
const PREFIX_BYTES: usize = PHYSICAL_OFFSET_AT + size_of::<i64>();

/// Beyond this distance, two records are enough. Large messages would otherwise delay every failover.
const FULL_SAMPLE_BYTES_MAX: i64 = 64 << 10;

/// The distance at which the search gives up.
const SEARCH_BYTES_MAX: i64 = 64 << 20;

/// The number of failed reads at which the search gives up.
const FAILED_READS_MAX: usize = 16;

/// See [`crate::View::sample_before`].
pub(crate) fn sample_before(log: &CommitLog, end: PhysicalOffset, read_mode: ReadMode) -> Result<LogSample, ReadError> {
    let end = end.min(log.written());
    let mut search = Search { log, read_mode, records: Vec::new(), failures: Vec::new() };
    let mut block_end = end;
    while block_end > log.start() && !search.is_done(end - block_end) {
        let last = block_end + -1;
        let block_start = PhysicalOffset(last.0 - (last.0 - log.file_start(last)) % BLOCK_BYTES);
        search.search_block(block_start, usize::try_from(block_end - block_start).unwrap_or(0))?;
        block_end = block_start;
    }
    match search.failures.pop() {
        Some(failure) if search.records.is_empty() => Err(failure),
        _ => Ok(LogSample(search.records)),
    }
}

struct Search<'a> {
    log: &'a CommitLog,
    read_mode: ReadMode,
    records: Vec<Fingerprint>,
    failures: Vec<ReadError>,
}

impl Search<'_> {
    fn is_done(&self, searched_bytes: i64) -> bool {
        let wanted = if searched_bytes < FULL_SAMPLE_BYTES_MAX { SAMPLE_RECORDS_MAX } else { 2 };
        self.records.len() >= wanted || searched_bytes >= SEARCH_BYTES_MAX || self.failures.len() >= FAILED_READS_MAX
    }

    /// Adds the intact records that start within `len` bytes from `start`.
    fn search_block(&mut self, start: PhysicalOffset, len: usize) -> Result<(), ReadError> {
        let block = self.read(start, len + PREFIX_BYTES - 1)?;
        for (index, prefix) in block.windows(PREFIX_BYTES).enumerate().rev() {
            let position = start + index as i64;
            if prefix.ends_with(&position.0.to_be_bytes())
                && self.records.len() < SAMPLE_RECORDS_MAX
                && let Ok(header) = RecordHeader::parse(prefix)
                && header.total_size as i64 <= SEARCH_BYTES_MAX
            {
                let bytes = self.read(position, header.total_size)?;
                // A record without a topic is a filler, which only this replica may have.
                if let RecordParseResult::Record(record) = record::parse_at(&bytes, position, BodyCrc::Check)
                    && !record.topic.is_empty()
                    && self.log.condition_of(&record).is_readable()
                {
                    self.records.push(Fingerprint::of(&record));
                }
            }
        }
        Ok(())
    }

    /// Records a failed read, and returns no bytes for it.
    fn read(&mut self, position: PhysicalOffset, len: usize) -> Result<Bytes, ReadError> {
        match self.log.read_up_to(position, self.log.written(), len, self.read_mode) {
            Err(failure @ ReadError::Failed(_)) => {
                self.failures.push(failure);
                Ok(Bytes::new())
            }
            result => result.map(Option::unwrap_or_default),
        }
    }
}
