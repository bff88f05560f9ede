//! A bounded cache of the store's open files. The least recently used file is closed first.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use mqcontainer_env::{Disk, File, OpenMode};
use parking_lot::Mutex;

use super::faults::Faults;
use crate::error::Error;

/// Identifies a file in the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum FileId {
    /// The commit log file that starts at this byte.
    Segment(i64),
    /// A consume queue file, by the queue's serial (a number that is unique to the queue within the store) and the
    /// queue offset at which the file starts.
    Queue(u64, i64),
    /// The key index file with this name, which is its creation time as the number `yyyyMMddHHmmssSSS`.
    Index(u64),
    /// The file of the timer log that starts at this byte.
    Timer(i64),
}

/// Open files by id.
pub(crate) struct OpenFiles {
    disk: Arc<dyn Disk>,
    limit: usize,
    table: Mutex<Table>,
    pub(crate) faults: Faults,
}

#[derive(Default)]
struct Table {
    files: HashMap<FileId, CachedFile>,
    /// Logical clock that advances on each use. The file with the smallest `last_used` is the least recently used.
    lru_clock: u64,
    /// Counts calls of `close`, so that `get_or_open` can detect a deletion that happened while it opened a file.
    close_count: u64,
}

struct CachedFile {
    file: Arc<dyn File>,
    last_used: u64,
}

impl OpenFiles {
    pub(crate) fn new(disk: Arc<dyn Disk>, limit: usize) -> OpenFiles {
        OpenFiles { disk, limit: limit.max(8), table: Mutex::default(), faults: Faults::default() }
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Fsyncs a directory, which makes its entries durable.
    pub(crate) fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        self.disk.sync_dir(dir).map_err(Error::io("sync", dir))
    }

    /// Closes and deletes a file; a missing one is no error.
    pub(crate) fn remove(&self, id: FileId, path: &Path) -> Result<(), Error> {
        self.disk.remove(path).map_err(Error::io("delete", path))?;
        self.close(|open_id| open_id == id);
        Ok(())
    }

    /// Returns the file if it is already open.
    pub(crate) fn cached(&self, id: FileId) -> Option<Arc<dyn File>> {
        let mut table = self.table.lock();
        table.lru_clock += 1;
        let lru_clock = table.lru_clock;
        let cached = table.files.get_mut(&id)?;
        cached.last_used = lru_clock;
        Some(Arc::clone(&cached.file))
    }

    /// Returns the file, opening it if needed.
    pub(crate) fn get_or_open(&self, id: FileId, path: &Path, mode: OpenMode) -> Result<Arc<dyn File>, Error> {
        if let Some(file) = self.cached(id) {
            return Ok(file);
        }
        let close_count = self.table.lock().close_count;
        // Open the file outside the lock. If two tasks open the same file, both handles work, and the cache keeps the
        // later one.
        let file = self.disk.open(path, mode).map_err(Error::io("open", path))?;
        let mut table = self.table.lock();
        if table.close_count != close_count {
            // The file may have been deleted in the meantime. Do not cache the handle, or the cache would return it for
            // a new file of the same name.
            return Ok(file);
        }
        table.lru_clock += 1;
        let last_used = table.lru_clock;
        table.files.insert(id, CachedFile { file: Arc::clone(&file), last_used });
        if table.files.len() > self.limit {
            table.close_least_recently_used(self.limit);
        }
        Ok(file)
    }

    /// Closes the selected files, which must either be deleted already or have ids that are never used again. Otherwise
    /// a reader could reopen such a file before its deletion, and the cache would return that stale handle for a new
    /// file with the same id. Readers keep the handles that they already hold.
    pub(crate) fn close(&self, should_close: impl Fn(FileId) -> bool) {
        let mut table = self.table.lock();
        table.close_count += 1;
        table.files.retain(|id, _| !should_close(*id));
    }
}

impl Table {
    /// Closes the least recently used eighth of the files, which amortizes the search over many opens.
    fn close_least_recently_used(&mut self, limit: usize) {
        let mut last_uses: Vec<u64> = self.files.values().map(|cached| cached.last_used).collect();
        let excess = last_uses.len() - limit + limit / 8;
        let (_, oldest_kept, _) = last_uses.select_nth_unstable(excess);
        let oldest_kept = *oldest_kept;
        self.files.retain(|_, cached| cached.last_used >= oldest_kept);
    }
}
