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
const ZERO_BYTES_MAX: usize = 4 << 20;
/// The log is searched in windows of this many bytes.
const WINDOW_BYTES: usize = 1 << 20;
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
        let bytes = read(log, start, file_end, WINDOW_BYTES)?;
        if bytes.is_empty() {
            break;
        }
        let is_zero = bytes == vec![0; bytes.len()];
        consecutive_zero_bytes = if is_zero { consecutive_zero_bytes + bytes.len() } else { 0 };
        let mut at = 0;
        while !is_zero && let Some(candidate) = corruption::next_candidate(&bytes, start, at, file_end) {
            let position = start + i64::try_from(candidate).unwrap_or(0);
            if is_valid_at(log, position, file_end)? {
                return Ok(Some(position));
            }
            at = candidate + 1;
        }
        // A record is recognized by its first `SYS_FLAG_AT` bytes. Consecutive windows overlap by that many bytes, so
        // that a record at the boundary is not missed.
        let step = if bytes.len() < WINDOW_BYTES { bytes.len() } else { WINDOW_BYTES - SYS_FLAG_AT };
        start = start + i64::try_from(step).unwrap_or(0);
    }
    Ok(None)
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
