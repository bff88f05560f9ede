//! Reads a queue's entries from its files and its tail. Entries that are unreadable, unwritten or out of order fail the
//! read, and are listed for a rebuild.

use mqcontainer_env::OpenMode;

use super::damage::are_in_order;
use super::queue::{ConsumeQueueEntry, QUEUE_ENTRY_BYTES, Queue};
use super::table::QueueTable;
use crate::error::{Error, ReadError};
use crate::files::open_files::FileId;
use crate::read_mode::ReadMode;

impl QueueTable {
    /// Reads up to `count` entries starting at `from`. Returns fewer at the end of the queue. Returns none if `from` is
    /// before the queue's first file, or if the queue is truncated during the read of its files.
    pub(crate) fn read(
        &self,
        queue: &Queue,
        from: i64,
        count: usize,
        read_mode: ReadMode,
    ) -> Result<Vec<ConsumeQueueEntry>, ReadError> {
        let locations = queue.locate_entries(from, count);
        let mut entries = Vec::with_capacity(locations.in_files + locations.tail.len());
        while entries.len() < locations.in_files {
            let queue_offset = from + i64::try_from(entries.len()).unwrap_or(0);
            let file_start = self.file_start(queue_offset);
            let entries_left_in_file = usize::try_from(file_start + self.entries_per_file - queue_offset).unwrap_or(0);
            let wanted = (locations.in_files - entries.len()).min(entries_left_in_file);
            let offsets = queue_offset..queue_offset + wanted as i64;
            match self.read_file(queue, file_start, queue_offset - file_start, wanted, read_mode) {
                Ok(more) if are_in_order(&more) => entries.extend(more),
                Err(ReadError::WouldBlock) => return Err(ReadError::WouldBlock),
                // Retention deleted the file after `locate_entries`.
                Err(_) if queue.first_file_start().is_some_and(|first| first > file_start) => {
                    return Ok(vec![]);
                }
                _ if queue.truncations() != locations.truncations || queue.is_deleted() => return Ok(vec![]),
                Ok(_) => return Err(self.report_damage(queue, offsets, &"entries are missing or out of order").into()),
                Err(error) => {
                    self.files.faults.count_failed_read();
                    return Err(self.report_damage(queue, offsets, &error).into());
                }
            }
        }
        if locations.in_files > 0 && queue.truncations() != locations.truncations {
            // The queue was truncated, so the files may now hold different entries.
            return Ok(vec![]);
        }
        entries.extend(locations.tail);
        Ok(entries)
    }

    pub(super) fn read_file(
        &self,
        queue: &Queue,
        file_start: i64,
        index_in_file: i64,
        count: usize,
        read_mode: ReadMode,
    ) -> Result<Vec<ConsumeQueueEntry>, ReadError> {
        let id = FileId::Queue(queue.serial, file_start);
        let handle = match (self.files.cached(id), read_mode) {
            (Some(handle), _) => handle,
            (None, ReadMode::CacheOnly) => return Err(ReadError::WouldBlock),
            (None, ReadMode::Blocking) => {
                self.files.get_or_open(id, &self.path_of(queue, file_start), OpenMode::Existing)?
            }
        };
        let mut bytes = vec![0; count * QUEUE_ENTRY_BYTES];
        let file_offset = index_in_file.unsigned_abs() * QUEUE_ENTRY_BYTES as u64;
        let read = match read_mode {
            ReadMode::Blocking => handle.read_exact_at(file_offset, &mut bytes).map(|()| true),
            ReadMode::CacheOnly => handle.try_read_exact_at(file_offset, &mut bytes),
        };
        match read {
            Ok(true) => {
                Ok(bytes.as_chunks::<QUEUE_ENTRY_BYTES>().0.iter().map(ConsumeQueueEntry::from_bytes).collect())
            }
            Ok(false) => Err(ReadError::WouldBlock),
            Err(error) => Err(Error::io("read", &self.path_of(queue, file_start))(error).into()),
        }
    }
}
