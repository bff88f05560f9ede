//! Read-only access to a log that consists of contiguous files of equal size. Each file is named after its base, the
//! log offset of its first byte.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_env::{Disk, File};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::Error;
use mqcontainer_store::layout;

const READ_CHUNK_BYTES: usize = 4 << 20;

/// The files of one log, oldest first.
pub(super) struct LogFiles {
    disk: Arc<dyn Disk>,
    /// The base and the path of each file.
    files: Vec<(i64, PathBuf)>,
    file_bytes: i64,
}

impl LogFiles {
    /// Finds the log files in `dirs` (`storePathDLedgerCommitLog` may name several directories). An empty newest file
    /// is ignored; a crash between creating a file and setting its size leaves one.
    pub(super) fn load(disk: &Arc<dyn Disk>, dirs: &[PathBuf]) -> Result<LogFiles, Error> {
        let mut found = Vec::new();
        for dir in dirs {
            for entry in disk.list(dir).map_err(Error::io("list", dir))? {
                if let Some(base) = layout::parse_offset_name(&entry.name).filter(|_| !entry.is_dir) {
                    found.push((base, dir.join(&entry.name), entry.len));
                }
            }
        }
        found.sort_by_key(|(base, _, _)| *base);
        found.pop_if(|(_, _, len)| *len == 0);
        let file_bytes = found.first().map_or(0, |(_, _, len)| *len);
        if let Some((_, path, actual)) = found.iter().find(|(_, _, len)| *len != file_bytes || *len == 0) {
            let (path, actual) = (path.clone(), *actual);
            return Err(Error::FileSize { path, actual, expected: file_bytes, key: "mappedFileSizeCommitLog" });
        }
        let file_bytes = i64::try_from(file_bytes).unwrap_or(i64::MAX);
        for pair in found.windows(2) {
            if let [(previous_base, path, _), (base, _, _)] = pair
                && previous_base.checked_add(file_bytes) != Some(*base)
            {
                let name = layout::file_name_for_offset(previous_base.saturating_add(file_bytes));
                return Err(Error::MissingFile { path: path.with_file_name(name) });
            }
        }
        let files = found.into_iter().map(|(base, path, _)| (base, path)).collect();
        Ok(LogFiles { disk: Arc::clone(disk), files, file_bytes })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns the number of files.
    pub(super) fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Returns the size of each file.
    pub(super) fn file_bytes(&self) -> i64 {
        self.file_bytes
    }

    /// Returns the start offset of the oldest file.
    pub(super) fn start(&self) -> PhysicalOffset {
        PhysicalOffset(self.files.first().map_or(0, |(base, _)| *base))
    }

    /// Returns the end offset of the newest file.
    pub(super) fn end(&self) -> PhysicalOffset {
        self.start() + self.file_bytes * i64::try_from(self.files.len()).unwrap_or(0)
    }

    /// Returns the start offset of each file.
    pub(super) fn file_starts(&self) -> impl DoubleEndedIterator<Item = PhysicalOffset> {
        self.files.iter().map(|(base, _)| PhysicalOffset(*base))
    }

    /// Returns the path of the file that contains `position`.
    pub(super) fn path_of(&self, position: PhysicalOffset) -> PathBuf {
        self.file_index(position)
            .and_then(|index| self.files.get(index))
            .map(|(_, path)| path.clone())
            .unwrap_or_default()
    }

    fn file_index(&self, position: PhysicalOffset) -> Option<usize> {
        let bytes_from_start = position - self.start();
        usize::try_from(bytes_from_start.checked_div(self.file_bytes)?).ok()
    }

    /// Returns a reader that starts at `position`.
    pub(super) fn reader(&self, position: PhysicalOffset) -> Reader<'_> {
        Reader { files: self, file: None, position, bytes: Bytes::new() }
    }
}

/// A buffered reader that moves forward through `LogFiles`.
pub(super) struct Reader<'a> {
    files: &'a LogFiles,
    /// The most recently read file, with its base.
    file: Option<(PhysicalOffset, Arc<dyn File>)>,
    position: PhysicalOffset,
    /// The buffered bytes, which start at `position`.
    bytes: Bytes,
}

impl Reader<'_> {
    pub(super) fn position(&self) -> PhysicalOffset {
        self.position
    }

    /// Returns whether the reader is past the end of the newest file.
    pub(super) fn is_at_end(&self) -> bool {
        self.position >= self.files.end()
    }

    /// Returns the number of bytes from the current position to the end of its file.
    pub(super) fn remaining_in_file(&self) -> usize {
        usize::try_from(self.file_end() - self.position).unwrap_or(0)
    }

    /// Returns the buffered bytes, which start at the current position.
    pub(super) fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    /// Refills the buffer with at least `needed` bytes from the current position. Returns false if fewer remain in the
    /// current file.
    pub(super) fn fill(&mut self, needed: usize) -> Result<bool, Error> {
        let remaining = self.remaining_in_file();
        if needed > remaining {
            return Ok(false);
        }
        let base =
            PhysicalOffset(self.position.0 - (self.position - self.files.start()).rem_euclid(self.files.file_bytes));
        let path = self.files.path_of(base);
        let file = match &self.file {
            Some((open_base, file)) if *open_base == base => Arc::clone(file),
            _ => self.files.disk.open_to_read(&path).map_err(Error::io("open", &path))?,
        };
        let mut bytes = vec![0; needed.max(READ_CHUNK_BYTES).min(remaining)];
        let file_offset = (self.position - base).unsigned_abs();
        file.read_exact_at(file_offset, &mut bytes).map_err(Error::io("read", &path))?;
        self.file = Some((base, file));
        self.bytes = bytes.into();
        Ok(true)
    }

    /// Advances by `len` bytes.
    pub(super) fn skip(&mut self, len: usize) {
        self.position = self.position + i64::try_from(len).unwrap_or(0);
        self.bytes = if len < self.bytes.len() { self.bytes.slice(len..) } else { Bytes::new() };
    }

    /// Advances to the start of the next file.
    pub(super) fn next_file(&mut self) {
        self.position = self.file_end();
        self.bytes = Bytes::new();
    }

    fn file_end(&self) -> PhysicalOffset {
        let file_offset = (self.position - self.files.start()).checked_rem_euclid(self.files.file_bytes).unwrap_or(0);
        self.position + (self.files.file_bytes - file_offset)
    }
}
