//! The commit log as readers see it: an unbroken row of files of one length.
//!
//! ```text
//!   first                                            written
//!     |  00000000000000000000 | 00000000001073741824 | ...
//!     +-----------------------+----------------------+--+
//!       deleted from the left    appended at the right
//! ```
//!
//! Because there are no holes, two numbers describe it, and readers need no lock.

use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;

use super::tail_cache::TailCache;
use crate::env::{File, OpenMode};
use crate::protocol::ids::PhysicalOffset;
use crate::store::error::{Error, ReadError};
use crate::store::files::layout;
use crate::store::files::open_files::{FileId, OpenFiles};

/// No read is longer, whatever a record or a queue entry says: the largest message is far smaller.
pub(crate) const READ_BYTES_MAX: usize = 128 << 20;

/// Whether a read may wait for the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// No: for tasks of the runtime. [`ReadError::WouldBlock`] when the bytes are not in the page cache.
    CacheOnly,
    /// Yes: for jobs of the I/O pool.
    Blocking,
}

/// The readable commit log.
pub(crate) struct CommitLog {
    files: Arc<OpenFiles>,
    dir: PathBuf,
    segment_bytes: i64,
    /// Start of the oldest file.
    start: AtomicI64,
    /// End of what has been written.
    written: AtomicI64,
    /// How often the end went back.
    truncations: AtomicU64,
    /// The damaged record that was told of last.
    last_reported_corrupt: AtomicI64,
    /// Start of the newest file that was made; held while one is made.
    newest_created: Mutex<Option<i64>>,
    /// What was written last.
    pub(crate) tail_cache: TailCache,
}

impl CommitLog {
    pub(crate) fn new(files: Arc<OpenFiles>, dir: PathBuf, segment_bytes: i64, start: i64, written: i64) -> CommitLog {
        assert!(start <= written, "the log begins before it ends");
        let (start, written, last_reported_corrupt) =
            (AtomicI64::new(start), AtomicI64::new(written), AtomicI64::new(-1));
        let tail_cache = TailCache::default();
        CommitLog {
            files,
            dir,
            segment_bytes,
            start,
            written,
            truncations: AtomicU64::new(0),
            last_reported_corrupt,
            newest_created: Mutex::default(),
            tail_cache,
        }
    }

    /// The oldest byte there is.
    pub(crate) fn start(&self) -> PhysicalOffset {
        PhysicalOffset(self.start.load(Ordering::Acquire))
    }

    /// The end of the log.
    pub(crate) fn written(&self) -> PhysicalOffset {
        PhysicalOffset(self.written.load(Ordering::Acquire))
    }

    pub(crate) fn set_start(&self, start: PhysicalOffset) {
        assert!(start >= self.start(), "retention only moves forward");
        self.start.store(start.0, Ordering::Release);
    }

    pub(crate) fn set_written(&self, written: PhysicalOffset) {
        self.written.store(written.0, Ordering::Release);
    }

    /// Readers stop at the new end; what they read behind it meanwhile does not count. Nothing behind it may have changed yet.
    pub(crate) fn truncate(&self, end: PhysicalOffset) {
        self.set_written(end);
        self.tail_cache.clear();
        self.truncations.fetch_add(1, Ordering::AcqRel);
    }

    /// How often the end went back: what was read is what stood there only if the number is the same before and after.
    pub(crate) fn truncations(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    /// Somebody wanted a record that is damaged; each of his next attempts says nothing new.
    pub(crate) fn report_corrupt(&self, position: PhysicalOffset) {
        if self.last_reported_corrupt.swap(position.0, Ordering::Relaxed) != position.0 {
            let path = self.path_of(self.base_of(position));
            tracing::warn!(path = %path.display(), %position, "a message cannot be read, its record is damaged");
        }
    }

    /// Start of the file that holds a byte.
    pub(crate) fn base_of(&self, position: PhysicalOffset) -> i64 {
        position.0 - position.0.rem_euclid(self.segment_bytes)
    }

    /// End of the file that holds a byte.
    pub(crate) fn file_end(&self, position: PhysicalOffset) -> PhysicalOffset {
        PhysicalOffset(self.base_of(position) + self.segment_bytes)
    }

    /// Where a file is.
    pub(crate) fn path_of(&self, base: i64) -> PathBuf {
        self.dir.join(layout::offset_name(base))
    }

    /// Length of one file.
    pub(crate) fn segment_bytes(&self) -> i64 {
        self.segment_bytes
    }

    /// Makes the file that starts at `base`, and makes its name and length durable: a crash must not leave a later file
    /// without this one.
    ///
    /// The writer and the job that prepares the next file may both come here, and only the first one syncs. The kernel reports lost pages once,
    /// so a later sync would take that report away from the flush that answers producers.
    pub(crate) fn create(&self, base: i64) -> Result<Arc<dyn File>, Error> {
        let mut newest_created = self.newest_created.lock().unwrap_or_else(PoisonError::into_inner);
        if *newest_created >= Some(base) {
            return self.open(base);
        }
        let len = u64::try_from(self.segment_bytes).unwrap_or(0);
        let path = self.path_of(base);
        let file = self.files.get(FileId::Segment(base), &path, OpenMode::Create { len })?;
        file.sync().map_err(Error::io("sync", &path))?;
        self.files.sync_dir(&self.dir)?;
        *newest_created = Some(base);
        Ok(file)
    }

    /// Opens the file that starts at `base`.
    pub(crate) fn open(&self, base: i64) -> Result<Arc<dyn File>, Error> {
        self.files.get(FileId::Segment(base), &self.path_of(base), OpenMode::Existing)
    }

    /// Deletes the file that starts at `base`, durably: of several that go, none may be there after a loss of power that has a hole beside it. A
    /// missing one is no error.
    pub(crate) fn remove(&self, base: i64) -> Result<(), Error> {
        self.newest_created
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take_if(|newest_created| *newest_created == base);
        self.files.remove(FileId::Segment(base), &self.path_of(base))?;
        self.files.sync_dir(&self.dir)
    }

    /// Whether bytes are all in the log, and in one file of it.
    pub(crate) fn contains(&self, position: PhysicalOffset, len: usize) -> bool {
        let end = i64::try_from(len).ok().and_then(|len| position.0.checked_add(len));
        let end = end.map_or(PhysicalOffset(i64::MAX), PhysicalOffset);
        position >= self.start() && end <= self.written() && end <= self.file_end(position) && len <= READ_BYTES_MAX
    }

    /// Bytes of one file. None when they are not (or no longer) all in the log.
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

    /// Fills a buffer with bytes of one file; `false` when they are not (or no longer) all in the log.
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
        let base = self.base_of(position);
        let file = match (self.files.cached(FileId::Segment(base)), read_mode) {
            (Some(file), _) => file,
            (None, ReadMode::CacheOnly) => return Err(ReadError::WouldBlock),
            (None, ReadMode::Blocking) => match self.open(base) {
                // Deleted by retention since the look at `first`.
                Err(_) if position < self.start() || self.truncations() != truncations => return Ok(false),
                other => other?,
            },
        };
        let file_offset = u64::try_from(position.0 - base).unwrap_or(0);
        let read = match read_mode {
            ReadMode::Blocking => file.read_exact_at(file_offset, buffer).map(|()| true),
            ReadMode::CacheOnly => file.try_read_exact_at(file_offset, buffer),
        };
        if self.truncations() != truncations {
            return Ok(false);
        }
        match read {
            Ok(true) => Ok(true),
            Ok(false) => Err(ReadError::WouldBlock),
            Err(error) => Err(Error::io("read", &self.path_of(base))(error).into()),
        }
    }

    /// Bytes from `position` on, as many as there are in its file below `end` and at most `len_max`.
    pub(crate) fn read_up_to(
        &self,
        position: PhysicalOffset,
        end: PhysicalOffset,
        len_max: usize,
        read_mode: ReadMode,
    ) -> Result<Option<Bytes>, ReadError> {
        let file_end = self.base_of(position) + self.segment_bytes;
        let available = end.0.min(file_end) - position.0;
        let len = usize::try_from(available).unwrap_or(0).min(len_max);
        self.read(position, len, read_mode)
    }
}
