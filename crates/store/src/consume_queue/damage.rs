//! The consume queue files that await a rebuild from the commit log (`repair/queues.rs`). The list is not saved, because
//! the damage is found again whenever it is read.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;
use parking_lot::Mutex;

use super::queue::{ConsumeQueueEntry, QUEUE_ENTRY_BYTES, Queue};
use super::table::QueueTable;
use crate::error::Error;
use crate::files::faults::DISK_BLOCK_BYTES;
use crate::files::open_files::FileId;

/// Maximum number of listed files. The readers of further ones wait too, and list them when they retry.
const DAMAGED_FILES_MAX: usize = 16_384;

/// A queue file with entries that are unreadable or disagree with the commit log.
pub(crate) struct DamagedFile {
    pub(crate) queue: Arc<Queue>,
    pub(crate) start: i64,
    /// The queue offsets of the entries in doubt.
    pub(crate) offsets: Range<i64>,
    /// The number of failed attempts to rebuild them.
    pub(crate) failures: u32,
    pub(crate) search: Option<RecordSearch>,
}

/// The search of the commit log for the records of consecutive queue offsets.
pub(crate) struct RecordSearch {
    pub(crate) offsets: Range<i64>,
    /// The part of the log between the nearest intact entries.
    pub(crate) range: Range<PhysicalOffset>,
    pub(crate) next: PhysicalOffset,
    pub(crate) found: BTreeMap<i64, ConsumeQueueEntry>,
    /// The span of the bytes that the search could not identify.
    pub(crate) unidentified: Option<Range<PhysicalOffset>>,
    /// The sum of the log's and the queue's truncation counts, and of the log's repairs. A change outdates the search.
    pub(crate) generation: u64,
}

/// The damaged files, by their queue's serial and their first queue offset.
#[derive(Default)]
pub(crate) struct DamagedFiles(Mutex<BTreeMap<(u64, i64), DamagedFile>>);

impl DamagedFiles {
    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Returns whether a file is listed whose rebuild has not failed.
    pub(crate) fn can_progress(&self) -> bool {
        self.0.lock().values().any(|file| file.failures == 0)
    }

    /// Returns the file to work on, and hands over its search. The file stays listed.
    pub(crate) fn begin_step(&self) -> Option<DamagedFile> {
        let mut files = self.0.lock();
        let file = files.values_mut().min_by_key(|file| (file.failures, file.search.is_none()))?;
        Some(DamagedFile {
            queue: Arc::clone(&file.queue),
            offsets: file.offsets.clone(),
            search: file.search.take(),
            ..*file
        })
    }

    /// Removes a file whose search has ended without a failure, unless readers have doubted further entries meanwhile.
    pub(crate) fn end_step(&self, file: DamagedFile) {
        let mut files = self.0.lock();
        let key = (file.queue.serial, file.start);
        let Some(listed) = files.remove(&key) else { return };
        if file.search.is_some() || file.failures > 0 || span(&file.offsets, &listed.offsets) != file.offsets {
            files.insert(key, DamagedFile { offsets: listed.offsets, ..file });
        }
    }
}

/// Returns the shortest range that includes both ranges.
pub(crate) fn span<T: Copy + Ord>(a: &Range<T>, b: &Range<T>) -> Range<T> {
    a.start.min(b.start)..a.end.max(b.end)
}

/// Returns whether consecutive entries are all written, and are in log order.
pub(super) fn are_in_order(entries: &[ConsumeQueueEntry]) -> bool {
    let mut previous = PhysicalOffset(0);
    entries.iter().filter(|entry| !entry.is_blank()).all(|entry| {
        entry.is_written() && std::mem::replace(&mut previous, entry.physical_offset) <= entry.physical_offset
    })
}

impl QueueTable {
    /// Lists entries of one file for a rebuild, and returns the error for their reader.
    #[cold]
    pub(crate) fn report_damage(&self, queue: &Queue, offsets: Range<i64>, reason: &dyn Display) -> Error {
        let start = self.file_start(offsets.start);
        let path = self.path_of(queue, start);
        let current = self.get(&queue.topic, queue.id).filter(|current| current.serial == queue.serial);
        let mut files = self.damaged.0.lock();
        if let Some(listed) = files.get_mut(&(queue.serial, start)) {
            listed.offsets = span(&listed.offsets, &offsets);
        } else if let Some(queue) = current.filter(|_| files.len() < DAMAGED_FILES_MAX) {
            tracing::error!(path = %path.display(), offset = offsets.start, %reason,
                "a consume queue is damaged; its readers wait while it is rebuilt from the commit log. Check the disk");
            files.insert((queue.serial, start), DamagedFile { queue, start, offsets, failures: 0, search: None });
            self.files.faults.request_job();
        }
        Error::AwaitingRebuild { path }
    }

    /// Reads the entries of a file up to the queue's end, with zeros for the bytes that are missing or unreadable.
    pub(crate) fn salvage(&self, disk: &dyn Disk, queue: &Queue, start: i64) -> Result<Salvaged, Error> {
        let path = self.path_of(queue, start);
        let count = usize::try_from((queue.written_end() - start).min(self.entries_per_file)).unwrap_or(0);
        let mut bytes = vec![0; count * QUEUE_ENTRY_BYTES];
        let mut is_complete = true;
        match disk.open_to_read(&path) {
            Ok(file) => {
                for (block, at) in bytes.chunks_mut(DISK_BLOCK_BYTES).zip((0..).step_by(DISK_BLOCK_BYTES)) {
                    if file.read_exact_at(at, block).is_err() {
                        block.fill(0);
                        is_complete = false;
                    }
                }
            }
            Err(error) if error.kind() == ErrorKind::NotFound => is_complete = false,
            Err(error) => return Err(Error::io("open", &path)(error)),
        }
        Ok(Salvaged { entries: bytes.as_chunks().0.iter().map(ConsumeQueueEntry::from_bytes).collect(), is_complete })
    }

    /// Durably replaces a whole file, because a write to part of an unreadable block would fail.
    pub(crate) fn replace_file(
        &self,
        disk: &dyn Disk,
        queue: &Queue,
        start: i64,
        entries: &[ConsumeQueueEntry],
    ) -> Result<(), Error> {
        let dir = self.queue_dir(queue);
        let path = self.path_of(queue, start);
        let mut bytes: Vec<u8> = entries.iter().flat_map(|entry| entry.to_bytes()).collect();
        bytes.resize(usize::try_from(self.file_bytes()).unwrap_or(bytes.len()), 0);
        let replaced = disk.create_dir(&dir).and_then(|()| disk.replace(&path, &bytes, None));
        // Even a failed replacement may have renamed the file.
        self.files.close(|id| id == FileId::Queue(queue.serial, start));
        replaced.map_err(Error::io("write", &path))?;
        dir.ancestors().skip(1).take(2).try_for_each(|parent| self.files.sync_dir(parent))
    }
}

/// What remains of a queue file.
pub(crate) struct Salvaged {
    pub(crate) entries: Vec<ConsumeQueueEntry>,
    /// Whether every read has succeeded.
    pub(crate) is_complete: bool,
}
