//! Reads a single record, or its store time, by its position in the commit log.

use bytes::Bytes;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::record::BodyCrc;

use super::check::Condition;
use super::segments::CommitLog;
use crate::error::ReadError;
use crate::read_mode::ReadMode;
use crate::record::{self, BYTES_THROUGH_STORE_TIME, RecordParseResult, range_of, store_time_of};

/// Size of the first read of a record of unknown length. Most records are shorter, and longer ones need a second read.
const FIRST_READ_BYTES: usize = 4096;

impl CommitLog {
    /// Returns the dispatched record at `position`, which must come from the store itself, if it is intact. Fails
    /// like `check_record` while it awaits repair.
    pub(crate) fn record_at(&self, position: PhysicalOffset, read_mode: ReadMode) -> Result<Option<Bytes>, ReadError> {
        let end = self.dispatched();
        if position.0 < 0 || position >= end {
            return Ok(None);
        }
        let truncations = self.truncations();
        let Some(mut bytes) = self.read_up_to(position, end, FIRST_READ_BYTES, read_mode)? else { return Ok(None) };
        if let RecordParseResult::Incomplete { needed } = record::parse_at(&bytes, position, BodyCrc::Trust) {
            bytes = self.read(position, needed, read_mode)?.unwrap_or_default();
        }
        match record::parse_at(&bytes, position, BodyCrc::Trust) {
            RecordParseResult::Record(record) => {
                let is_readable = self.admit(self.condition_of(&record), range_of(&record))?;
                Ok((is_readable && !record.topic.is_empty()).then(|| bytes.slice(..record.bytes.len())))
            }
            RecordParseResult::Blank => Ok(None),
            _ if self.truncations() != truncations => Ok(None),
            _ => Ok(self.admit(Condition::Damaged, position..position + 1).map(|_| None)?),
        }
    }

    /// Like `record_at`, for a position that may be outdated. If no record starts there, that is no sign of damage.
    pub(crate) fn record_if_any_at(
        &self,
        position: PhysicalOffset,
        read_mode: ReadMode,
    ) -> Result<Option<Bytes>, ReadError> {
        let header =
            self.read_up_to(position, self.dispatched(), BYTES_THROUGH_STORE_TIME, read_mode)?.unwrap_or_default();
        let is_record = record::corruption::next_candidate(&header, position, 0, self.file_end(position)) == Some(0);
        if is_record || self.damage.at(position).is_some() { self.record_at(position, read_mode) } else { Ok(None) }
    }

    /// Returns when the oldest message of the log was stored, or `None` if the log is empty.
    pub(crate) fn earliest_store_time(&self, read_mode: ReadMode) -> Result<Option<Millis>, ReadError> {
        let (log_start, written) = self.range();
        // An empty replica has no commit log file yet.
        if log_start == written {
            return Ok(None);
        }
        Ok(self.read_up_to(log_start, written, BYTES_THROUGH_STORE_TIME, read_mode)?.as_deref().and_then(store_time_of))
    }

    /// Returns the store time of the first record between `from` and `end`, or `None` if there is no such record. An
    /// unreadable record gets time 0. Blocks on disk I/O.
    pub(crate) fn first_store_time(&self, from: PhysicalOffset, end: PhysicalOffset) -> Option<Millis> {
        self.try_first_store_time(from, end, ReadMode::Blocking).unwrap_or(Some(Millis(0)))
    }

    /// Like `first_store_time`, but fails if a read fails or would block.
    pub(crate) fn try_first_store_time(
        &self,
        from: PhysicalOffset,
        end: PhysicalOffset,
        read_mode: ReadMode,
    ) -> Result<Option<Millis>, ReadError> {
        // Retention may have deleted the file that held `from`.
        let mut position = from.max(self.start());
        while position < end {
            let header = self.read_up_to(position, end, BYTES_THROUGH_STORE_TIME, read_mode)?.unwrap_or_default();
            if !matches!(record::parse_at(&header, position, BodyCrc::Trust), RecordParseResult::Blank) {
                return Ok(Some(store_time_of(&header).unwrap_or(Millis(0))));
            }
            position = self.file_end(position);
        }
        Ok(None)
    }
}
