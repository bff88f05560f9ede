//! `View`, the read-only handle to the store, which any number of tasks may use concurrently with the writer.
//!
//! Its methods pass the store's parts to the operations that do the work. This file has those that concern the commit
//! log as a whole, and each other file has one subject.

mod archive;
mod damage;
mod findings;
mod losses;
mod messages;
mod queues;
mod restore;
mod retention;
mod sample;
mod timers;

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use mqcontainer_env::DiskSpace;
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use mqcontainer_protocol::record::RecordView;

use super::commit_log::iter::{Piece, walk_pieces};
use super::disk_space::DiskShare;
use super::error::ReadError;
use super::read_mode::ReadMode;
use super::shared::Shared;
pub use damage::FileFaults;
pub use restore::record_restore;

/// A handle for reading. Clones are cheap.
#[derive(Clone)]
pub struct View {
    shared: Arc<Shared>,
    /// See [`View::with_archive_reads`].
    reads_archive: bool,
}

/// Sizes and positions for reports and metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage {
    /// The offset of the oldest byte of the log.
    pub log_start: PhysicalOffset,
    /// The end of the log.
    pub written: PhysicalOffset,
    /// The offset up to which the log is durable.
    pub flushed: PhysicalOffset,
    /// The offset up to which records are dispatched: they are in their consume queues and readable.
    pub dispatched: PhysicalOffset,
    /// Bytes appended and not yet durable.
    pub flush_behind_bytes: i64,
    /// Bytes appended and not yet readable.
    pub dispatch_behind_bytes: i64,
    /// Size of the log from `log_start` to `written`.
    pub log_bytes: i64,
    /// Number of commit log files.
    pub segments: i64,
    /// Used fraction of the commit log's disk, from 0 to 1, as of the last disk usage check.
    pub disk_used_ratio: f64,
    /// Total and available space of the commit log's disk. Zero before the first check.
    pub disk: DiskSpace,
    /// Used fraction of the disk that holds the consume queues and the index. Equals `disk_used_ratio` unless the log
    /// is on a separate disk.
    pub queues_disk_used_ratio: f64,
    /// The store's use and share of the commit log's disk.
    pub share: DiskShare,
    /// Store time of the oldest message, if it could be read without blocking.
    pub earliest_store_time: Option<Millis>,
    /// Store time of the newest message.
    pub newest_store_time: Millis,
    /// Bytes of the index files.
    pub index_bytes: u64,
}

impl View {
    pub(super) fn new(shared: Arc<Shared>) -> View {
        View { shared, reads_archive: false }
    }

    /// Returns the size of one commit log file.
    #[must_use]
    pub fn segment_bytes(&self) -> i64 {
        self.shared.log.segment_bytes()
    }

    /// Returns the start and end offsets of the log.
    #[must_use]
    pub fn log_range(&self) -> (PhysicalOffset, PhysicalOffset) {
        self.shared.log.range()
    }

    /// Returns how often the log has been truncated. While this stays the same, no commit log offset is reused.
    #[must_use]
    pub fn truncations(&self) -> u64 {
        self.shared.log.truncations()
    }

    /// Returns the offset up to which the log is durable.
    #[must_use]
    pub fn flushed(&self) -> PhysicalOffset {
        self.shared.log.flushed()
    }

    /// Returns the offset up to which records are dispatched: they are in their consume queues and readable.
    #[must_use]
    pub fn dispatched(&self) -> PhysicalOffset {
        self.shared.log.dispatched()
    }

    /// Returns the store time in the newest dispatched record, or 0 if there is none.
    #[must_use]
    pub fn dispatched_time(&self) -> Millis {
        Millis(self.shared.dispatched_time.load(Ordering::Relaxed))
    }

    /// Returns the offset at which an empty slave starts to replicate: the start of the newest file, as in Java
    /// (`DefaultHAConnection.WriteSocketService`).
    #[must_use]
    pub fn log_start_for_empty_slave(&self) -> PhysicalOffset {
        PhysicalOffset(self.shared.log.file_start(self.shared.log.written()))
    }

    /// Reads raw log bytes for replication: at most `max_bytes` bytes at `from`, from one file and not past the end of
    /// the log. Returns `None` if `from` is at the end of the log or outside it.
    ///
    /// # Errors
    /// As [`View::record_at`].
    pub fn read_log_bytes(
        &self,
        from: PhysicalOffset,
        max_bytes: usize,
        read_mode: ReadMode,
    ) -> Result<Option<Bytes>, ReadError> {
        let log = &self.shared.log;
        let (log_start, written) = self.log_range();
        if max_bytes == 0 || from < log_start || from >= written {
            return Ok(None);
        }
        // A follower that keeps up asks for the latest write. Blocking reads use the file, because a repair checks it.
        if read_mode == ReadMode::CacheOnly {
            let len = usize::try_from(written - from).unwrap_or(usize::MAX).min(max_bytes);
            let mut bytes = Vec::new();
            if log.tail_cache.copy_to(from, len, &mut bytes) {
                return Ok(Some(bytes.into()));
            }
        }
        log.read_up_to(from, written, max_bytes, read_mode)
    }

    /// Calls `visit` for the intact records in `range`, stopping after about `max_bytes`. Returns the offset at which to
    /// continue. The range must start at a record or before the start of the log.
    ///
    /// # Errors
    /// Always returns [`ReadError::WouldBlock`] if `read_mode` is `ReadMode::CacheOnly`. Otherwise fails if a read
    /// fails or a record awaits repair.
    pub fn walk(
        &self,
        range: Range<PhysicalOffset>,
        max_bytes: i64,
        read_mode: ReadMode,
        visit: &mut dyn FnMut(&RecordView<'_>),
    ) -> Result<PhysicalOffset, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let from = range.start.max(self.log_range().0);
        let log = &self.shared.log;
        let truncations = log.truncations();
        let next = walk_pieces(log, from, range.end, |piece| {
            if log.truncations() == truncations
                && log.admit(piece.condition(log), piece.range())?
                && let Piece::Record(record) = &piece
            {
                visit(record);
            }
            Ok(if piece.range().start - from < max_bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        });
        // Retention may have deleted the range in the meantime, so never return an offset before the start of the log.
        // If the walk has not advanced, the range has no complete record left, so return the end of the range.
        let next = next.map_err(ReadError::Failed)?.max(self.log_range().0);
        Ok(if next > from { next } else { range.end })
    }

    /// Returns when the oldest message of the log was stored, or `None` if the log is empty. Reads only the start of
    /// its record, which contains the store time.
    ///
    /// # Errors
    /// As [`View::record_at`].
    pub fn earliest_store_time(&self, read_mode: ReadMode) -> Result<Option<Millis>, ReadError> {
        self.shared.log.earliest_store_time(read_mode)
    }

    /// Returns the current sizes and positions.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let log = &self.shared.log;
        // Read the smaller offsets first, so that concurrent appends cannot make a difference negative.
        let dispatched = self.shared.log.dispatched();
        let flushed = self.shared.log.flushed();
        let written = log.written();
        let log_start = log.start();
        let segments = (written.0 - log_start.0 + log.segment_bytes() - 1) / log.segment_bytes();
        let disks = self.shared.disk_status.disks();
        Usage {
            log_start,
            written,
            flushed,
            dispatched,
            flush_behind_bytes: (written - flushed).max(0),
            dispatch_behind_bytes: (written - dispatched).max(0),
            log_bytes: (written - log_start).max(0),
            segments,
            disk_used_ratio: disks.log.used_ratio(),
            disk: disks.log,
            queues_disk_used_ratio: disks.queues.unwrap_or(disks.log).used_ratio(),
            share: self.shared.disk_status.share(),
            earliest_store_time: self.earliest_store_time(ReadMode::CacheOnly).ok().flatten(),
            newest_store_time: Millis(self.shared.newest_time.load(Ordering::Relaxed)),
            index_bytes: self.shared.index.total_file_bytes(),
        }
    }
}
