//! The timer log in `timerlog/`: one fixed-size entry (a unit) per timer, in the order of the timer topic (Java:
//! `TimerLog`). A slot of the timer wheel holds the timers that are due in the same interval. Each unit links to the
//! previous unit of its slot, so a slot's units form a chain. A file's base is the timer log position at which it
//! starts.
//!
//! New units stay in memory until the next checkpoint is saved. A Java broker that takes over the store resumes reading
//! the timer topic at the checkpoint, so it would duplicate any units that had been written after that checkpoint.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BufMut;
use mqcontainer_env::{Disk, File, OpenMode};
use mqcontainer_protocol::record::BLANK_MAGIC;

use super::unit::{MAGIC_AT, MAGIC_DONE, TimerLogOffset, TimerUnit, UNIT_BYTES};
use crate::error::Error;
use crate::files::open_files::{FileId, OpenFiles};
use crate::files::{file_names, layout};

pub(super) const DIR_NAME: &str = file_names::TIMER_LOG;
/// `UNIT_BYTES` as an `i64`, for arithmetic on positions.
const UNIT_LEN: i64 = UNIT_BYTES as i64;
/// Size of the blank marker that ends a file.
const BLANK_BYTES: i64 = 16;
/// Number of units per read when scanning forward.
const FORWARD_READ_UNITS: i64 = 1_024;
/// Number of units per read when following a chain backward. It is small because the units of a chain may lie far
/// apart.
const BACKWARD_READ_UNITS: i64 = 32;
/// No new timers are added while this many bytes are unsaved.
const UNSAVED_BYTES_MAX: usize = 3 << 20;

pub(super) struct TimerLog {
    files: Arc<OpenFiles>,
    dir: PathBuf,
    file_bytes: i64,
    /// The range of the timer log that is stored in files. `unsaved` holds the bytes that follow it.
    saved: Range<TimerLogOffset>,
    unsaved: Vec<u8>,
    /// Start position and bytes of the last read, kept as a cache.
    read_cache: (TimerLogOffset, Vec<u8>),
}

impl TimerLog {
    /// Opens the timer log, whose files must cover `required_range`, the range that the checkpoint refers to. Erases
    /// anything that a crash left after that range.
    pub(super) fn open(
        files: &Arc<OpenFiles>,
        root: &Path,
        disk: &dyn Disk,
        file_bytes: i64,
        required_range: Range<TimerLogOffset>,
    ) -> Result<TimerLog, Error> {
        let mut log = TimerLog {
            files: Arc::clone(files),
            dir: root.join(DIR_NAME),
            file_bytes,
            saved: required_range,
            unsaved: Vec::new(),
            read_cache: Default::default(),
        };
        let end = log.saved.end;
        let mut bases = Vec::new();
        for entry in disk.list(&log.dir).map_err(Error::io("list", &log.dir))?.iter().rev() {
            match layout::parse_offset_name(&entry.name) {
                Some(base) if base >= end.0 => log.files.remove(FileId::Timer(base), &log.path_of(base))?,
                Some(base) if entry.len == file_bytes.unsigned_abs() => bases.push(base),
                _ => {}
            }
        }
        // Walk back from the end of the last file to find where the unbroken sequence of files starts.
        let mut start = log.file_start(TimerLogOffset(end.0 + file_bytes - 1));
        while bases.contains(&(start - file_bytes)) {
            start -= file_bytes;
        }
        if start > log.saved.start.0 {
            return Err(log.corruption_error(log.saved.start));
        }
        log.saved.start = TimerLogOffset(start);
        if log.file_start(end) < end.0 {
            log.with_file("erase the end of", end, |file, at| file.zero(at, file_bytes.unsigned_abs() - at))?;
        }
        Ok(log)
    }

    /// Returns the position at which the next unit is appended.
    pub(super) fn end(&self) -> TimerLogOffset {
        TimerLogOffset(self.saved.end.0 + self.unsaved.len() as i64)
    }

    /// Returns the position of the first unit whose file still exists.
    pub(super) fn start(&self) -> TimerLogOffset {
        self.saved.start
    }

    pub(super) fn has_buffer_capacity(&self) -> bool {
        self.unsaved.len() < UNSAVED_BYTES_MAX
    }

    /// Returns the position of the unit after the one at `position`.
    pub(super) fn next_position(&self, position: TimerLogOffset) -> TimerLogOffset {
        let (next, file_end) = (position.0 + UNIT_LEN, self.file_start(position) + self.file_bytes);
        TimerLogOffset(if next + UNIT_LEN + BLANK_BYTES > file_end { file_end } else { next })
    }

    pub(super) fn push(&mut self, unit: &TimerUnit) {
        let position = self.end();
        unit.encode(&mut self.unsaved);
        let padding_len = self.next_position(position).0 - self.end().0;
        // The next unit does not fit into this file, so end the file with the blank marker and zeros. The marker
        // consists of the padding's length, an unused link to a previous unit, and the magic.
        if padding_len > 0 {
            self.unsaved.put_int(padding_len, 4);
            self.unsaved.put_i64(0);
            self.unsaved.put_i32(BLANK_MAGIC);
            self.unsaved.put_bytes(0, to_usize(padding_len - BLANK_BYTES));
        }
    }

    /// Reads a unit and caches the following ones, for a forward scan.
    pub(super) fn read_forward(&mut self, position: TimerLogOffset) -> Result<TimerUnit, Error> {
        self.read(position, position.0..position.0 + FORWARD_READ_UNITS * UNIT_LEN)
    }

    /// Reads a unit and caches the preceding ones, for following its chain. A link into a deleted file ends the chain.
    pub(super) fn read_backward(&mut self, position: TimerLogOffset) -> Result<TimerUnit, Error> {
        let unit = self.read(position, position.0 - BACKWARD_READ_UNITS * UNIT_LEN..position.0 + UNIT_LEN)?;
        Ok(TimerUnit {
            previous: unit.previous.filter(|previous| (self.saved.start..position).contains(previous)),
            ..unit
        })
    }

    fn read(&mut self, position: TimerLogOffset, range_to_cache: Range<i64>) -> Result<TimerUnit, Error> {
        let unit_in = |start: TimerLogOffset, bytes: &[u8]| {
            bytes.get(usize::try_from(position.0 - start.0).ok()?..)?.first_chunk().copied()
        };
        let mut found =
            unit_in(self.saved.end, &self.unsaved).or_else(|| unit_in(self.read_cache.0, &self.read_cache.1));
        if found.is_none() && self.saved.contains(&position) {
            let base = self.file_start(position);
            let (from, to) = (
                TimerLogOffset(range_to_cache.start.max(base)),
                range_to_cache.end.min(base + self.file_bytes).min(self.saved.end.0),
            );
            let mut bytes = std::mem::take(&mut self.read_cache.1);
            bytes.resize(to_usize(to - from.0), 0);
            match self.with_file("read", from, |file, at| file.read_exact_at(at, &mut bytes)) {
                Err(error) if error.is_file_damaged() => {
                    tracing::error!(%error, "cannot read the timer log, so it is rebuilt. Check the disk");
                    self.files.faults.count_failed_read();
                    return Err(self.corruption_error(position));
                }
                read => read?,
            }
            found = unit_in(from, &bytes);
            self.read_cache = (from, bytes);
        }
        found.as_ref().and_then(TimerUnit::decode).ok_or_else(|| self.corruption_error(position))
    }

    /// Writes and fsyncs all unsaved units. Returns whether this completed at least one file.
    pub(super) fn save(&mut self, disk: &dyn Disk) -> Result<bool, Error> {
        let (mut from, mut rest) = (self.saved.end, &self.unsaved[..]);
        while !rest.is_empty() {
            let base = self.file_start(from);
            if base == from.0 {
                self.create_file(disk, base)?;
            }
            let (chunk, more) = rest.split_at(rest.len().min(to_usize(base + self.file_bytes - from.0)));
            self.with_file("write", from, |file, at| file.write_all_at(at, chunk).and_then(|()| file.sync()))?;
            (from, rest) = (TimerLogOffset(base + self.file_bytes), more);
        }
        let has_filled_file = self.file_start(self.saved.end) < self.file_start(self.end());
        (self.saved.end, self.unsaved) = (self.end(), Vec::new());
        Ok(has_filled_file)
    }

    fn create_file(&self, disk: &dyn Disk, base: i64) -> Result<(), Error> {
        disk.create_dir(&self.dir).map_err(Error::io("create", &self.dir))?;
        self.files.get_or_open(
            FileId::Timer(base),
            &self.path_of(base),
            OpenMode::Create { len: self.file_bytes.unsigned_abs() },
        )?;
        // Fsync the timer log's directory and its parent, because the directory itself may be new too.
        self.dir.ancestors().take(2).try_for_each(|dir| self.files.sync_dir(dir))
    }

    /// Marks a saved unit as done, so that a Java broker does not deliver it.
    pub(super) fn mark_done(&self, position: TimerLogOffset) -> Result<(), Error> {
        self.with_file("write", position, |file, at| file.write_all_at(at + MAGIC_AT as u64, &MAGIC_DONE.to_be_bytes()))
    }

    pub(super) fn units_per_file(&self) -> usize {
        to_usize(self.file_bytes / UNIT_LEN)
    }

    /// Returns whether the oldest file ends before `position`.
    pub(super) fn has_file_before(&self, position: TimerLogOffset) -> bool {
        self.saved.start.0 + self.file_bytes < position.0
    }

    /// Deletes the files that end before `position`. The last file is kept, because Java finds the end of the timer log
    /// from it.
    pub(super) fn delete_before(&mut self, position: TimerLogOffset) -> Result<(), Error> {
        while self.has_file_before(position) {
            let base = self.saved.start.0;
            self.saved.start = TimerLogOffset(base + self.file_bytes);
            self.files.remove(FileId::Timer(base), &self.path_of(base))?;
            self.files.sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Runs `work` with the file that contains `position` and the offset of `position` in it. `action` is the verb for
    /// the error message.
    fn with_file(
        &self,
        action: &'static str,
        position: TimerLogOffset,
        work: impl FnOnce(&dyn File, u64) -> std::io::Result<()>,
    ) -> Result<(), Error> {
        let base = self.file_start(position);
        let file = match self.files.cached(FileId::Timer(base)) {
            Some(file) => file,
            None => self.files.get_or_open(FileId::Timer(base), &self.path_of(base), OpenMode::Existing)?,
        };
        work(&*file, (position.0 - base).unsigned_abs()).map_err(|error| Error::io(action, &self.path_of(base))(error))
    }

    fn corruption_error(&self, position: TimerLogOffset) -> Error {
        Error::TimerLogCorrupt { path: self.path_of(self.file_start(position)) }
    }

    fn file_start(&self, position: TimerLogOffset) -> i64 {
        position.0 - position.0 % self.file_bytes
    }

    fn path_of(&self, base: i64) -> PathBuf {
        self.dir.join(layout::file_name_for_offset(base))
    }
}

fn to_usize(bytes: i64) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}
