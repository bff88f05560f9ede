//! Searches the commit log for the end of a corrupt range. `record/corruption.rs` builds its replacement.

use bytes::Bytes;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BLANK_SIZE, BodyCrc, RECORD_SIZE_MIN};

use super::segments::CommitLog;
use crate::error::{Error, ReadError};
use crate::read_mode::ReadMode;
use crate::record::corruption::{self, REPLACEMENT_BYTES_MAX, SYS_FLAG_AT};
use crate::record::{self, RecordParseResult};

/// The search for a valid record in a file stops after this many consecutive zero bytes.
const ZERO_BYTES_MAX: usize = 5 << 20;
/// The log is searched in windows that grow between these sizes, because most searches begin just before a hole.
const WINDOW_BYTES_MIN: usize = 8 << 10;
const WINDOW_BYTES_MAX: usize = 1 << 20;
/// A backward search first looks this far.
const LOOK_BACK_BYTES: i64 = 16 << 10;

/// Finds where the log resumes after corruption at `position`: at a valid record or the blank of the same file, or in a
/// later file. Returns `None` if nothing up to `end` is valid.
pub(crate) fn find_next_valid(
    log: &CommitLog,
    position: PhysicalOffset,
    end: PhysicalOffset,
) -> Result<Option<PhysicalOffset>, Error> {
    let header = read(log, position, end, BLANK_SIZE)?;
    let size = header.get(..4).and_then(|size| size.try_into().ok()).map_or(0, i32::from_be_bytes);
    let stated_end = position + i64::from(size);
    if stated_end - position >= RECORD_SIZE_MIN as i64
        && stated_end < log.file_end(position)
        && is_valid_at(log, stated_end, end)?
    {
        return Ok(Some(stated_end));
    }
    let (mut from, mut file_end) = (position + RECORD_SIZE_MIN as i64, log.file_end(position));
    loop {
        if let Some(found) = find_in_file(log, from, file_end)? {
            return Ok(Some(found));
        }
        if file_end >= end {
            return Ok(None);
        }
        if is_valid_at(log, file_end, end)? {
            return Ok(Some(file_end));
        }
        (from, file_end) = (file_end + RECORD_SIZE_MIN as i64, log.file_end(file_end));
    }
}

/// Returns the end of the record at `position` if a single flipped bit is all that makes it invalid. No record follows
/// the last one to show where it ends, so without this search it would be truncated like a partly written one.
pub(crate) fn end_if_one_bit_is_flipped(
    log: &CommitLog,
    position: PhysicalOffset,
    end: PhysicalOffset,
) -> Result<Option<PhysicalOffset>, Error> {
    let header = read(log, position, end, BLANK_SIZE)?;
    let stored_len = header.first_chunk().map_or(0, |size| u32::from_be_bytes(*size) as usize);
    if header.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let mut lens: Vec<_> = (0..u32::BITS).map(|bit| stored_len ^ (1 << bit)).chain([stored_len]).collect();
    lens.sort_unstable();
    // The longest comes first, because a flip in the length of the properties can also explain a size that is too small.
    for len in lens.into_iter().rev().filter(|len| (RECORD_SIZE_MIN..=REPLACEMENT_BYTES_MAX).contains(len)) {
        let bytes = read(log, position, end, len)?;
        // A write that was cut short ends in zeros.
        if bytes.len() < len || bytes.last() == Some(&0) {
            continue;
        }
        let repaired = corruption::repair(&bytes, position);
        let flipped_bits: u32 = bytes.iter().zip(&repaired.bytes).map(|(old, new)| (old ^ new).count_ones()).sum();
        if repaired.is_lossless && flipped_bits == 1 {
            return Ok(Some(position + i64::try_from(len).unwrap_or(0)));
        }
    }
    Ok(None)
}

/// Returns the start of a valid record or blank shortly before `position`, or else the start of its file.
pub(crate) fn find_valid_before(log: &CommitLog, position: PhysicalOffset) -> Result<PhysicalOffset, Error> {
    let file_start = PhysicalOffset(log.file_start(position));
    let mut distance = LOOK_BACK_BYTES;
    while position - file_start > distance {
        match find_in_file(log, position + -distance, log.file_end(position))? {
            Some(found) if found <= position => return Ok(found),
            _ => distance *= 4,
        }
    }
    Ok(file_start)
}

/// Returns the position of the first valid record or blank in `from..file_end`.
fn find_in_file(
    log: &CommitLog,
    from: PhysicalOffset,
    file_end: PhysicalOffset,
) -> Result<Option<PhysicalOffset>, Error> {
    let (mut start, mut consecutive_zero_bytes) = (from, 0);
    while start < file_end && consecutive_zero_bytes < ZERO_BYTES_MAX {
        let size = window_size(start - from);
        let Window { len, data } = read_window(log, start, file_end, size)?;
        if len == 0 {
            break;
        }
        consecutive_zero_bytes = if data.is_none() { consecutive_zero_bytes + len } else { 0 };
        let mut at = 0;
        while let Some(bytes) = &data
            && let Some(candidate) = corruption::next_candidate(bytes, start, at, file_end)
        {
            let position = start + i64::try_from(candidate).unwrap_or(0);
            if is_valid_at(log, position, file_end)? {
                return Ok(Some(position));
            }
            at = candidate + 1;
        }
        // A record is recognized by its first `SYS_FLAG_AT` bytes. Consecutive windows overlap by that many bytes, so
        // that a record at the boundary is not missed.
        let step = if len < size { len } else { size - SYS_FLAG_AT };
        start = start + i64::try_from(step).unwrap_or(0);
    }
    Ok(None)
}

/// Returns whether the log has only zeros from `from` up to `end` or the end of the file.
pub(crate) fn has_only_zeros(log: &CommitLog, from: PhysicalOffset, end: PhysicalOffset) -> Result<bool, Error> {
    let (mut start, end) = (from, end.min(log.file_end(from)));
    while start < end {
        match read_window(log, start, end, window_size(start - from))? {
            Window { data: Some(_), .. } => return Ok(false),
            Window { len: 0, .. } => break,
            Window { len, .. } => start = start + i64::try_from(len).unwrap_or(0),
        }
    }
    Ok(true)
}

/// A part of one file.
struct Window {
    len: usize,
    /// `None` if all bytes are zero.
    data: Option<Bytes>,
}

fn window_size(searched_bytes: i64) -> usize {
    usize::try_from(searched_bytes).unwrap_or(0).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
}

/// Like [`read`], but does not read a hole, whose zeros would fill the page cache.
fn read_window(log: &CommitLog, start: PhysicalOffset, end: PhysicalOffset, size: usize) -> Result<Window, Error> {
    let len = log.len_up_to(start, end.min(log.written()), size);
    if log.is_hole(start, len) {
        return Ok(Window { len, data: None });
    }
    let bytes = read(log, start, end, size)?;
    Ok(Window { len: bytes.len(), data: (bytes != vec![0; bytes.len()]).then_some(bytes) })
}

/// Returns whether a valid record or end-of-file blank starts at `position`. Nothing at or after `end` is read.
fn is_valid_at(log: &CommitLog, position: PhysicalOffset, end: PhysicalOffset) -> Result<bool, Error> {
    let mut bytes = read(log, position, end, 4096)?;
    if let RecordParseResult::Incomplete { needed } = record::parse_at(&bytes, position, BodyCrc::Check) {
        bytes = read(log, position, end, needed)?;
    }
    Ok(match record::parse_at(&bytes, position, BodyCrc::Check) {
        RecordParseResult::Record(_) => true,
        RecordParseResult::Blank => corruption::is_end_of_file_blank(&bytes, position, log.file_end(position)),
        RecordParseResult::Incomplete { .. } | RecordParseResult::Invalid(_) => false,
    })
}

/// Reads up to `len` bytes, stopping at the end of the file or of the log.
pub(crate) fn read(log: &CommitLog, position: PhysicalOffset, end: PhysicalOffset, len: usize) -> Result<Bytes, Error> {
    match log.read_up_to(position, end.min(log.written()), len, ReadMode::Blocking) {
        Ok(bytes) => Ok(bytes.unwrap_or_default()),
        Err(ReadError::Failed(error)) => Err(error),
        Err(ReadError::WouldBlock) => Ok(Bytes::new()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mqcontainer_env::{File, SystemDisk};

    use super::*;
    use crate::files::open_files::OpenFiles;

    const FILE_BYTES: i64 = 16 << 20;
    const FILE_END: PhysicalOffset = PhysicalOffset(FILE_BYTES);

    /// Returns a log of one file that is a hole.
    fn sparse_log(dir: &tempfile::TempDir) -> (CommitLog, Arc<dyn File>) {
        let files = Arc::new(OpenFiles::new(Arc::new(SystemDisk), 1));
        let log = CommitLog::new(files, dir.path().to_owned(), FILE_BYTES, 0, FILE_BYTES);
        let file = log.create_segment(0).unwrap();
        (log, file)
    }

    #[test]
    fn a_record_is_found_behind_a_hole_wherever_the_windows_end() {
        let dir = tempfile::tempdir().unwrap();
        let (log, file) = sparse_log(&dir);
        let (mut start, mut positions) = (0, vec![(5 << 20) - 4_096]);
        while start < 4 << 20 {
            let window_end = start + window_size(start) as i64;
            positions.extend([-37, -36, -35, -2, 0].map(|distance| window_end + distance));
            start = window_end - SYS_FLAG_AT as i64;
        }
        for position in positions.into_iter().map(PhysicalOffset) {
            // The size begins with two zero bytes, which may belong to the hole.
            let record = corruption::filler_record(&[0; 200], position);
            file.write_all_at(position.0 as u64 + 2, &record[2..]).unwrap();
            assert_eq!(find_in_file(&log, PhysicalOffset(0), FILE_END).unwrap(), Some(position));
            file.zero(0, FILE_BYTES as u64).unwrap();
        }
        assert_eq!(find_in_file(&log, PhysicalOffset(0), FILE_END).unwrap(), None);
    }

    #[test]
    fn one_byte_among_holes_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let (log, file) = sparse_log(&dir);
        file.write_all_at(100_000, &[1]).unwrap();
        let has_only_zeros = |from, end| has_only_zeros(&log, PhysicalOffset(from), PhysicalOffset(end)).unwrap();
        assert!(has_only_zeros(0, 100_000) && has_only_zeros(100_001, FILE_BYTES));
        assert!(!has_only_zeros(0, 100_001) && !has_only_zeros(100_000, FILE_BYTES));
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "only a fault shortens a file")]
    fn a_file_that_was_cut_short_is_no_hole() {
        let dir = tempfile::tempdir().unwrap();
        let (log, _file) = sparse_log(&dir);
        std::fs::write(log.path_of(0), []).unwrap();
        assert!(matches!(find_in_file(&log, PhysicalOffset(0), FILE_END), Err(Error::Unreadable { .. })));
    }
}
