//! Reading, creating and deleting the commit log's files (segments), which are contiguous and of equal length.
//!
//! ```text
//!   start                                            written
//!     |  00000000000000000000 | 00000000001073741824 | ...
//!     +-----------------------+----------------------+--+
//!       deleted from the left    appended at the right
//! ```
//!
//! Because there are no gaps, the offsets `start` and `written` describe the log, and readers need no lock. A file's
//! base is the offset of its first byte, which is also its name.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use mqcontainer_env::{File, OpenMode};
use mqcontainer_protocol::ids::PhysicalOffset;
use parking_lot::Mutex;

use super::checksummed::ChecksummedRanges;
use super::damage::DamageList;
use super::damage::unreadable::UnreadableFiles;
use super::tail_cache::TailCache;
use crate::error::{Error, ReadError};
use crate::files::faults::{DISK_BLOCK_BYTES, Faults};
use crate::files::layout;
use crate::files::open_files::{FileId, OpenFiles};
use crate::read_mode::ReadMode;

/// Upper limit for one read, in case a record or queue entry has a corrupt size. The largest message is far smaller.
pub(crate) const READ_BYTES_MAX: usize = 128 << 20;

/// The commit log's files and the range of offsets that can be read from them.
pub(crate) struct CommitLog {
    files: Arc<OpenFiles>,
    dir: PathBuf,
    segment_bytes: i64,
    /// Start of the oldest file.
    start: AtomicI64,
    /// End of the log: the offset after the last written byte, whether or not it is fsynced.
    written: AtomicI64,
    /// Copies of the store's flushed and dispatched offsets, for other tasks. Records below the dispatched offset are
    /// in their consume queues and can be read.
    flushed: AtomicI64,
    dispatched: AtomicI64,
    /// Data from here on was written recently, and has not left the page cache.
    in_memory_from: AtomicI64,
    /// Number of truncations so far.
    truncations: AtomicU64,
    /// Number of times that bytes may have changed in place.
    rewrites: AtomicU64,
    /// See [`crate::Options::java_history_end`].
    java_history_end: AtomicI64,
    pub(crate) damage: DamageList,
    pub(crate) unreadable: UnreadableFiles,
    pub(crate) checksummed: ChecksummedRanges,
    /// Base offset of the newest file created. The lock is held while a file is being created.
    newest_created_base: Mutex<Option<i64>>,
    /// Whether an fsync by `sync` has failed. The lock is held during each such fsync.
    has_sync_failed: Mutex<bool>,
    /// The bytes of the most recent write.
    pub(crate) tail_cache: TailCache,
}

impl CommitLog {
    pub(crate) fn new(files: Arc<OpenFiles>, dir: PathBuf, segment_bytes: i64, start: i64, written: i64) -> CommitLog {
        assert!(start <= written, "the log's start must not exceed its end");
        CommitLog {
            files,
            damage: DamageList::new(dir.clone()),
            unreadable: UnreadableFiles::default(),
            dir,
            segment_bytes,
            start: AtomicI64::new(start),
            written: AtomicI64::new(written),
            flushed: AtomicI64::new(written),
            dispatched: AtomicI64::new(written),
            in_memory_from: AtomicI64::new(written),
            checksummed: ChecksummedRanges::default(),
            truncations: AtomicU64::new(0),
            rewrites: AtomicU64::new(0),
            java_history_end: AtomicI64::new(i64::MAX),
            newest_created_base: Mutex::default(),
            has_sync_failed: Mutex::new(false),
            tail_cache: TailCache::default(),
        }
    }

    /// Returns the offset of the oldest byte in the log.
    pub(crate) fn start(&self) -> PhysicalOffset {
        PhysicalOffset(self.start.load(Ordering::Acquire))
    }

    /// Returns the end of the log.
    pub(crate) fn written(&self) -> PhysicalOffset {
        PhysicalOffset(self.written.load(Ordering::Acquire))
    }

    /// Returns the start and end offsets of the log.
    pub(crate) fn range(&self) -> (PhysicalOffset, PhysicalOffset) {
        let written = self.written();
        (self.start().min(written), written)
    }

    pub(crate) fn flushed(&self) -> PhysicalOffset {
        PhysicalOffset(self.flushed.load(Ordering::Acquire))
    }

    pub(crate) fn dispatched(&self) -> PhysicalOffset {
        PhysicalOffset(self.dispatched.load(Ordering::Acquire))
    }

    /// Returns whether the data at `position` may have been read back from the disk, and so must be checked.
    pub(crate) fn may_be_from_disk(&self, position: PhysicalOffset) -> bool {
        position.0 < self.in_memory_from.load(Ordering::Acquire)
    }

    /// Records that the data before `end` may be read back from the disk.
    pub(crate) fn expect_from_disk(&self, end: PhysicalOffset) {
        self.in_memory_from.fetch_max(end.0, Ordering::AcqRel);
    }

    pub(crate) fn may_be_from_java(&self, position: PhysicalOffset) -> bool {
        position.0 < self.java_history_end.load(Ordering::Relaxed)
    }

    pub(crate) fn set_java_history_end(&self, end: PhysicalOffset) {
        self.java_history_end.store(end.0, Ordering::Relaxed);
    }

    /// Publishes the log's end and the dispatched offset after recovery.
    pub(crate) fn publish_recovered_offsets(&self, end: PhysicalOffset, dispatched: PhysicalOffset) {
        self.in_memory_from.store(end.0, Ordering::Release);
        self.flushed.store(end.0, Ordering::Release);
        self.dispatched.store(dispatched.0, Ordering::Release);
    }

    pub(crate) fn set_flushed(&self, flushed: PhysicalOffset) {
        self.flushed.store(flushed.0, Ordering::Release);
    }

    pub(crate) fn set_dispatched(&self, dispatched: PhysicalOffset) {
        self.dispatched.store(dispatched.0, Ordering::Release);
    }

    pub(crate) fn set_start(&self, start: PhysicalOffset) {
        assert!(start >= self.start(), "retention only moves forward");
        self.start.store(start.0, Ordering::Release);
        self.damage.remove_within(PhysicalOffset(0)..start);
        self.unreadable.remove(0..start.0);
    }

    pub(crate) fn set_written(&self, written: PhysicalOffset) {
        self.written.store(written.0, Ordering::Release);
    }

    /// Lowers the written, flushed and dispatched offsets to `end`, and invalidates reads in progress. It does not change
    /// the files. Must be called before any byte after `end` changes.
    pub(crate) fn truncate_readable_range(&self, end: PhysicalOffset) {
        self.set_written(end);
        self.tail_cache.clear();
        self.unreadable.remove(self.file_start(end)..i64::MAX);
        self.truncations.fetch_add(1, Ordering::AcqRel);
        self.flushed.fetch_min(end.0, Ordering::AcqRel);
        self.dispatched.fetch_min(end.0, Ordering::AcqRel);
    }

    /// Returns the number of truncations. A read is valid only if this count is the same before and after it.
    pub(crate) fn truncations(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    /// Returns a number that changes whenever cached bytes of the log become stale.
    pub(crate) fn generation(&self) -> u64 {
        self.truncations() + self.rewrites.load(Ordering::Acquire)
    }

    pub(crate) fn discard_cached_reads(&self) {
        self.rewrites.fetch_add(1, Ordering::AcqRel);
    }

    /// Durably replaces bytes within one file.
    pub(crate) fn overwrite(&self, position: PhysicalOffset, bytes: &[u8]) -> Result<(), Error> {
        self.change_in_place(position, |file, offset| file.write_all_at(offset, bytes))
    }

    /// Writes bytes that one file already has, so that the next fsync covers them. After a failed fsync, the kernel marks
    /// pages as clean even though they never reached the disk, and a restarted broker still reads them from the cache.
    pub(crate) fn write_again(&self, position: PhysicalOffset, bytes: &[u8]) -> Result<(), Error> {
        let base = self.file_start(position);
        let result = self.open_segment(base)?.write_all_at((position.0 - base).unsigned_abs(), bytes);
        result.map_err(Error::io("write", &self.path_of(base)))
    }

    /// Durably zeroes a range within one file.
    pub(crate) fn erase(&self, range: Range<PhysicalOffset>) -> Result<(), Error> {
        let len = (range.end - range.start).unsigned_abs();
        if range.is_empty() { Ok(()) } else { self.change_in_place(range.start, |file, offset| file.zero(offset, len)) }
    }

    fn change_in_place(
        &self,
        position: PhysicalOffset,
        change: impl FnOnce(&dyn File, u64) -> io::Result<()>,
    ) -> Result<(), Error> {
        let base = self.file_start(position);
        let result = change(self.open_segment(base)?.as_ref(), (position.0 - base).unsigned_abs());
        self.discard_cached_reads();
        result.map_err(Error::io("repair", &self.path_of(base)))?;
        self.sync(position, position + 1)
    }

    /// Returns the base offset of the file that contains `position`.
    pub(crate) fn file_start(&self, position: PhysicalOffset) -> i64 {
        position.0 - position.0.rem_euclid(self.segment_bytes)
    }

    /// Returns the end offset of the file that contains `position`.
    pub(crate) fn file_end(&self, position: PhysicalOffset) -> PhysicalOffset {
        PhysicalOffset(self.file_start(position) + self.segment_bytes)
    }

    /// Returns the path of the file that starts at `base`.
    pub(crate) fn path_of(&self, base: i64) -> PathBuf {
        self.dir.join(layout::file_name_for_offset(base))
    }

    /// Length of one file.
    pub(crate) fn segment_bytes(&self) -> i64 {
        self.segment_bytes
    }

    /// Creates the file that starts at `base` and makes its name and length durable, so that a crash cannot leave a
    /// later file without this one.
    ///
    /// Both the writer and the preallocation job may call this for the same file, and only the first call fsyncs. By
    /// the second call, the file may hold messages, and the kernel reports a failure to write them only once, to the
    /// next fsync. An fsync here could consume that error, so that the regular flush would succeed and acknowledge lost
    /// messages.
    pub(crate) fn create_segment(&self, base: i64) -> Result<Arc<dyn File>, Error> {
        let mut newest_created_base = self.newest_created_base.lock();
        if *newest_created_base >= Some(base) {
            return self.open_segment(base);
        }
        let len = u64::try_from(self.segment_bytes).unwrap_or(0);
        let path = self.path_of(base);
        let file = self.files.get_or_open(FileId::Segment(base), &path, OpenMode::Create { len })?;
        file.sync().map_err(Error::io("sync", &path))?;
        self.files.sync_dir(&self.dir)?;
        *newest_created_base = Some(base);
        Ok(file)
    }

    /// Opens the file that starts at `base`.
    pub(crate) fn open_segment(&self, base: i64) -> Result<Arc<dyn File>, Error> {
        self.files.get_or_open(FileId::Segment(base), &self.path_of(base), OpenMode::Existing)
    }

    /// Fsyncs the files that hold the bytes between `from` and `to`.
    ///
    /// The flush, the timer wheel and a repair may call this at once, and the kernel reports lost pages to only one of them.
    /// The calls therefore take turns, and all fail after the first failure.
    pub(crate) fn sync(&self, from: PhysicalOffset, to: PhysicalOffset) -> Result<(), Error> {
        let mut has_failed = self.has_sync_failed.lock();
        let mut base = self.file_start(from);
        while base < to.0 {
            let file = self.open_segment(base)?;
            let result = if *has_failed { Err(io::Error::other("an earlier fsync has failed")) } else { file.sync() };
            *has_failed = result.is_err();
            result.map_err(Error::io("sync", &self.path_of(base)))?;
            base += self.segment_bytes();
        }
        Ok(())
    }

    /// Returns whether [`CommitLog::sync`] has ever failed. Blocks while an fsync is running.
    pub(crate) fn has_sync_failed(&self) -> bool {
        *self.has_sync_failed.lock()
    }

    /// Deletes the file that starts at `base` and fsyncs the directory, so that a power loss during several deletions
    /// cannot leave a gap. A missing file is not an error.
    pub(crate) fn remove_segment(&self, base: i64) -> Result<(), Error> {
        self.newest_created_base.lock().take_if(|newest_created_base| *newest_created_base == base);
        self.files.remove(FileId::Segment(base), &self.path_of(base))?;
        self.files.sync_dir(&self.dir)
    }

    /// Returns whether the byte range lies entirely within the log and within one file, and is no longer than
    /// `READ_BYTES_MAX`.
    pub(crate) fn contains(&self, position: PhysicalOffset, len: usize) -> bool {
        let end = i64::try_from(len).ok().and_then(|len| position.0.checked_add(len));
        let end = end.map_or(PhysicalOffset(i64::MAX), PhysicalOffset);
        position >= self.start() && end <= self.written() && end <= self.file_end(position) && len <= READ_BYTES_MAX
    }

    /// Reads bytes from one file. Returns `None` if they are not, or no longer, all in the log.
    pub(crate) fn read(
        &self,
        position: PhysicalOffset,
        len: usize,
        read_mode: ReadMode,
    ) -> Result<Option<Bytes>, ReadError> {
        if !self.contains(position, len) {
            return Ok(None);
        }
        let mut buffer = vec![0; len];
        let is_found = self.read_into(position, &mut buffer, read_mode)?;
        Ok(is_found.then(|| buffer.into()))
    }

    /// Fills `buffer` from one file. Returns `false` if the bytes are not, or no longer, all in the log.
    pub(crate) fn read_into(
        &self,
        position: PhysicalOffset,
        buffer: &mut [u8],
        read_mode: ReadMode,
    ) -> Result<bool, ReadError> {
        let truncations = self.truncations();
        if !self.contains(position, buffer.len()) {
            return Ok(false);
        }
        let base = self.file_start(position);
        let file = match (self.files.cached(FileId::Segment(base)), read_mode) {
            (Some(file), _) => file,
            (None, ReadMode::CacheOnly) => return Err(ReadError::WouldBlock),
            (None, ReadMode::Blocking) => match self.open_segment(base) {
                // Retention or a truncation deleted the file after the range check above.
                Err(_) if position < self.start() || self.truncations() != truncations => return Ok(false),
                Err(Error::Io { source, .. }) => return Err(self.on_read_failed(position, buffer.len(), source)),
                other => other?,
            },
        };
        let file_offset = u64::try_from(position.0 - base).unwrap_or(0);
        let read = match read_mode {
            ReadMode::Blocking => file.read_exact_at(file_offset, buffer).map(|()| true),
            ReadMode::CacheOnly => file.try_read_exact_at(file_offset, buffer),
        };
        if read_mode == ReadMode::Blocking || !matches!(read, Ok(true)) {
            // The kernel reads ahead, so later reads of other records can find pages from the disk in the cache.
            self.expect_from_disk(self.written());
        }
        if self.truncations() != truncations {
            return Ok(false);
        }
        match read {
            Ok(true) => Ok(true),
            Ok(false) => Err(ReadError::WouldBlock),
            Err(error) => Err(self.on_read_failed(position, buffer.len(), error)),
        }
    }

    #[cold]
    fn on_read_failed(&self, position: PhysicalOffset, len: usize, source: io::Error) -> ReadError {
        let base = self.file_start(position);
        let error = Error::Unreadable { path: self.path_of(base), position, source };
        if self.unreadable.add(base, position..position + len as i64) {
            tracing::error!(%error, "a read of the commit log has failed; readers wait until a retry succeeds or another replica supplies a copy. Check the disk");
            self.faults().count_failed_read();
            self.faults().request_job();
        }
        error.into()
    }

    pub(crate) fn faults(&self) -> &Faults {
        &self.files.faults
    }

    /// Returns the disk block that contains `position`.
    pub(crate) fn block_of(&self, position: PhysicalOffset) -> Range<PhysicalOffset> {
        let start = position + -((position.0 - self.file_start(position)) % DISK_BLOCK_BYTES as i64);
        start..(start + DISK_BLOCK_BYTES as i64).min(self.file_end(position))
    }

    /// Reads the disk blocks that `range` touches, and returns the start of the first that fails.
    pub(crate) fn first_unreadable_block(&self, range: Range<PhysicalOffset>) -> Option<PhysicalOffset> {
        std::iter::successors(Some(self.block_of(range.start).start), |start| Some(self.block_of(*start).end))
            .take_while(|start| *start < range.end)
            .find(|start| self.read_up_to(*start, self.written(), DISK_BLOCK_BYTES, ReadMode::Blocking).is_err())
    }

    /// Reads at most `len_max` bytes at `position`, stopping at `end` or at the end of the file.
    pub(crate) fn read_up_to(
        &self,
        position: PhysicalOffset,
        end: PhysicalOffset,
        len_max: usize,
        read_mode: ReadMode,
    ) -> Result<Option<Bytes>, ReadError> {
        self.read(position, self.len_up_to(position, end, len_max), read_mode)
    }

    /// Returns the number of bytes that [`CommitLog::read_up_to`] asks for.
    pub(crate) fn len_up_to(&self, position: PhysicalOffset, end: PhysicalOffset, len_max: usize) -> usize {
        usize::try_from(end.min(self.file_end(position)) - position).unwrap_or(0).min(len_max)
    }

    /// Returns whether a read of these bytes is known to return zeros, because the file has no blocks there. Blocks on I/O.
    pub(crate) fn is_hole(&self, position: PhysicalOffset, len: usize) -> bool {
        let base = self.file_start(position);
        let (offset, len_in_file) = ((position.0 - base).unsigned_abs(), len as u64);
        // A file that was cut short has no blocks either, but a read must report that.
        let is_hole_in = |file: Arc<dyn File>| {
            file.is_hole(offset, len_in_file) && file.size().is_ok_and(|size| size >= offset + len_in_file)
        };
        self.contains(position, len) && self.open_segment(base).is_ok_and(is_hole_in)
    }
}
