//! The note in the `abort` file that says where this run has written record checksums. It supplies what the
//! `checksummed` file lacks after a crash.
//!
//! While the broker writes checksums, the noted range has no end, so appends do not have to update it. That is safe
//! because Java and earlier releases replace `abort` when they start, which removes the note.
//!
//! The note is written to the page cache before the records that it describes, and is not fsynced. Its range therefore
//! counts only if the machine has not restarted.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use mqcontainer_env::{Disk, File, OpenMode};
use mqcontainer_protocol::ids::PhysicalOffset;
use parking_lot::Mutex;

use crate::error::Error;

/// The note follows the process id, because earlier releases take everything after the first line for the boot id.
const PREFIX: &str = " checksummed ";
const NO_END: PhysicalOffset = PhysicalOffset(i64::MAX);

/// Returns the text of a note. Its length is fixed, so that it can be overwritten in place.
pub(crate) fn encode(range: &Range<PhysicalOffset>) -> String {
    let offsets = format!("{:020} {:020}", range.start.0, range.end.0);
    format!("{PREFIX}{offsets} {:08x}", crc32fast::hash(offsets.as_bytes()))
}

/// A note that was found in an `abort` file.
pub(super) struct Note {
    pub(super) range: Range<PhysicalOffset>,
    pub(super) is_from_this_boot: bool,
    file_offset: u64,
}

impl Note {
    /// Returns `None` if the file has no intact note.
    pub(super) fn read(disk: &dyn Disk, abort_path: &Path) -> Result<Option<Note>, Error> {
        let content = disk.read(abort_path).map_err(Error::io("read", abort_path))?;
        Ok(str::from_utf8(&content).ok().and_then(|content| Note::parse(content, disk.boot_id().as_deref())))
    }

    fn parse(content: &str, boot_id: Option<&str>) -> Option<Note> {
        let start = content.find(PREFIX)?;
        let mut lines = content[start..].lines();
        let text = lines.next()?;
        let mut offsets = text[PREFIX.len()..].split(' ').map_while(|word| word.parse().ok()).map(PhysicalOffset);
        let range = offsets.next()?..offsets.next()?;
        let is_from_this_boot = boot_id.is_some() && lines.next() == boot_id;
        (encode(&range) == text).then_some(Note { range, is_from_this_boot, file_offset: start as u64 })
    }
}

/// Keeps the note up to date. It does nothing in a store whose `abort` file has none.
#[derive(Default)]
pub(crate) struct ChecksummedTail(OnceLock<OpenNote>);

struct OpenNote {
    path: PathBuf,
    file: Arc<dyn File>,
    file_offset: u64,
    /// The range in the file, or `None` if a failed write has left it unknown.
    range: Mutex<Option<Range<PhysicalOffset>>>,
}

impl ChecksummedTail {
    /// Takes over the note of the current `abort` file. On a full disk, that may still be the previous run's file.
    pub(crate) fn open(&self, disk: &dyn Disk, path: PathBuf) -> Result<(), Error> {
        if let Some(Note { range, file_offset, .. }) = Note::read(disk, &path)? {
            let file = disk.open(&path, OpenMode::Existing).map_err(Error::io("open", &path))?;
            self.0.get_or_init(|| OpenNote { path, file, file_offset, range: Mutex::new(Some(range)) });
        }
        Ok(())
    }

    /// Must succeed before any records are appended at `start`.
    pub(crate) fn before_append(&self, start: PhysicalOffset, has_checksums: bool) -> Result<(), Error> {
        let Some(note) = self.0.get() else { return Ok(()) };
        let mut noted = note.range.lock();
        let old = noted.clone().unwrap_or_default();
        let new = match has_checksums {
            true if old.end >= start => old.start.min(start)..NO_END,
            true => start..NO_END,
            false => old.start.min(start)..old.end.min(start),
        };
        if noted.take().as_ref() != Some(&new) {
            let text = encode(&new);
            note.file.write_all_at(note.file_offset, text.as_bytes()).map_err(Error::io("write", &note.path))?;
        }
        *noted = Some(new);
        Ok(())
    }
}
