//! Records that are not whole any more, with good ones behind them: a disk has turned a bit or lost a sector.
//!
//! ```text
//! before   | record | rec#rd | record |        its size, magic or place is wrong, or its body is not that of its CRC
//! after    | record | mended | record |        the record itself when only its frame was hit, else one that every reader passes over
//! ```
//!
//! What is mended has the length of what stood there and is a record by everybody's rule, so that consumers, slaves of any release and Java get past it.
//! A message that is lost becomes one that was rolled back: those are in no queue. It names its own position as that of its half message, which
//! no transaction does, and by this mark its number in its queue stays taken here. As much of it as possible stays as it was found.

use bytes::Bytes;

use crate::protocol::ids::PhysicalOffset;
use crate::protocol::record::{
    BLANK_MAGIC, BLANK_SIZE, BodyCrc, MAGIC_V1, MAGIC_V2, RECORD_SIZE_MIN, RecordFrame, RecordView, blank, body_crc,
};
use crate::protocol::sys_flag;
use crate::store::commit_log::record::{self, RecordParseResult};
use crate::store::commit_log::segments::{CommitLog, ReadMode};
use crate::store::error::{Error, ReadError};

/// Behind so many zeros nothing is looked for in a file.
const ZEROS_MAX: usize = 4 << 20;
/// The log is searched in pieces of this many bytes.
const WINDOW_BYTES: usize = 1 << 20;
/// Of a longer gap records are made one behind the other, so that who reads one needs no more memory than for a message.
const GAP_BYTES_MAX: usize = 16 << 20;
/// Bytes of a record up to its body, both hosts IPv4.
const HEADER_BYTES: usize = 88;
const CRC_AT: usize = 8;
const QUEUE_OFFSET_AT: usize = 20;
const PHYSICAL_OFFSET_AT: usize = 28;
const SYS_FLAG_AT: usize = 36;

/// What stands where a damaged record was.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Repaired {
    /// As long as what was damaged.
    pub(crate) bytes: Vec<u8>,
    /// No message is lost: size, magic or position were wrong, and nothing else.
    pub(crate) is_lossless: bool,
    /// It is the blank: nothing else of the file can be read.
    pub(crate) ends_file: bool,
}

impl Repaired {
    /// Nothing from `position` on can be read in its file.
    pub(super) fn rest_of_file(position: PhysicalOffset, file_end: PhysicalOffset) -> Repaired {
        let remaining = i32::try_from(file_end - position).unwrap_or(i32::MAX);
        let mut bytes = blank(remaining).to_vec();
        bytes.truncate(usize::try_from(remaining).unwrap_or(0));
        Repaired { bytes, is_lossless: false, ends_file: true }
    }
}

/// Damage in bytes that are still coming.
#[derive(Debug, Default)]
pub(crate) struct CorruptRegion {
    /// In so many of them the log does not go on.
    searched_bytes: usize,
}

impl CorruptRegion {
    /// What to write in place of the bytes that have come from `position` on, or of the first of them; none as long as nobody knows.
    pub(crate) fn repair(
        &mut self,
        bytes: &[u8],
        position: PhysicalOffset,
        file_end: PhysicalOffset,
    ) -> Option<Repaired> {
        if let Some(len) = framed_len(bytes, position) {
            return Some(repair(&bytes[..len], position));
        }
        self.searched_bytes = self.searched_bytes.max(RECORD_SIZE_MIN);
        while let Some(candidate) = next_candidate(bytes, position, self.searched_bytes, file_end) {
            match record::parse_at(
                &bytes[candidate..],
                position + i64::try_from(candidate).unwrap_or(0),
                BodyCrc::Check,
            ) {
                RecordParseResult::Record(_) | RecordParseResult::Blank => {
                    return Some(repair(&bytes[..repair_len(candidate)], position));
                }
                RecordParseResult::Incomplete { .. } => break,
                RecordParseResult::Invalid(_) => self.searched_bytes = candidate + 1,
            }
        }
        if position + i64::try_from(bytes.len()).unwrap_or(0) >= file_end {
            return Some(Repaired::rest_of_file(position, file_end));
        }
        (bytes.len() >= GAP_BYTES_MAX + RECORD_SIZE_MIN).then(|| repair(&bytes[..GAP_BYTES_MAX], position))
    }
}

/// Whether a record stands for a message that is lost.
pub(crate) fn is_lost(record: &RecordView<'_>) -> bool {
    record.prepared_transaction_offset == record.physical_offset
        && sys_flag::transaction(record.sys_flag) == sys_flag::TRANSACTION_ROLLBACK
}

/// Whether a client can read the record that a queue says is at a position, and all that lies behind it in an answer.
pub(crate) fn is_readable(bytes: &[u8], position: PhysicalOffset, check_body: bool) -> bool {
    RecordFrame::parse(bytes).is_some_and(|frame| {
        let is_live = sys_flag::transaction(frame.sys_flag) != sys_flag::TRANSACTION_ROLLBACK;
        let crc_matches = || body_crc(frame.body) == frame.body_crc;
        frame.physical_offset == position && is_live && (!check_body || frame.body.is_empty() || crc_matches())
    })
}

/// The length of the record at the start of `bytes`, when its parts agree on it although its body is not what it was.
pub(super) fn framed_len(bytes: &[u8], position: PhysicalOffset) -> Option<usize> {
    match record::parse_at(bytes, position, BodyCrc::Trust) {
        RecordParseResult::Record(record) => Some(record.bytes.len()),
        _ => None,
    }
}

/// How much of a gap of so many bytes is mended at a time.
pub(crate) fn repair_len(gap: usize) -> usize {
    if gap >= GAP_BYTES_MAX + RECORD_SIZE_MIN { GAP_BYTES_MAX } else { gap }
}

/// Makes a record of what was damaged from `position` on, all of it.
pub(crate) fn repair(corrupt: &[u8], position: PhysicalOffset) -> Repaired {
    let mut bytes = corrupt.to_vec();
    write_field(&mut bytes, 0, &i32::try_from(corrupt.len()).unwrap_or(i32::MAX).to_be_bytes());
    write_field(&mut bytes, PHYSICAL_OFFSET_AT, &position.0.to_be_bytes());
    let stored_magic = corrupt.get(4..8).unwrap_or_default();
    let magic = if stored_magic == MAGIC_V2.to_be_bytes() { MAGIC_V2 } else { MAGIC_V1 };
    for magic in [magic, MAGIC_V1, MAGIC_V2] {
        write_field(&mut bytes, 4, &magic.to_be_bytes());
        if framed_len(&bytes, position).is_some() || repair_bit_flip(&mut bytes, position) {
            return verify_body(bytes, position);
        }
    }
    Repaired { bytes: filler_record(corrupt, position), ..Repaired::default() }
}

/// Looks for the one bit of the head or of a length whose turn keeps the parts from adding up.
fn repair_bit_flip(bytes: &mut [u8], position: PhysicalOffset) -> bool {
    let lengths = RecordFrame::lengths_at(bytes);
    let suspects = (SYS_FLAG_AT..HEADER_BYTES + 24).chain(lengths.into_iter().flat_map(|at| at..at + 2));
    let len = bytes.len();
    for at in suspects.filter(|at| *at < len) {
        for bit in 0..8 {
            bytes[at] ^= 1 << bit;
            if framed_len(bytes, position) == Some(len) && is_body_valid(bytes, position) {
                return true;
            }
            bytes[at] ^= 1 << bit;
        }
    }
    false
}

fn is_body_valid(bytes: &[u8], position: PhysicalOffset) -> bool {
    matches!(record::parse_at(bytes, position, BodyCrc::Check), RecordParseResult::Record(_))
}

/// The parts of a record add up: what of its body?
fn verify_body(mut bytes: Vec<u8>, position: PhysicalOffset) -> Repaired {
    let RecordParseResult::Record(record) = record::parse_at(&bytes, position, BodyCrc::Trust) else {
        return Repaired::default();
    };
    let (crc, flags) = (body_crc(record.body), record.sys_flag);
    let is_lossless = if record.body.is_empty() { true } else { (crc ^ record.body_crc).count_ones() <= 1 };
    if is_lossless {
        // At most the CRC itself was hit.
        write_field(&mut bytes, CRC_AT, &crc.to_be_bytes());
    } else {
        mark_lost(&mut bytes, position, crc, flags);
    }
    Repaired { bytes, is_lossless, ends_file: false }
}

/// Marks a record as that of a lost message.
fn mark_lost(record: &mut [u8], position: PhysicalOffset, crc: u32, flags: i32) {
    let hosts = [sys_flag::BORN_HOST_V6, sys_flag::STORE_HOST_V6].iter().filter(|bit| flags & **bit != 0).count();
    write_field(record, CRC_AT, &crc.to_be_bytes());
    write_field(record, SYS_FLAG_AT, &sys_flag::with_transaction(flags, sys_flag::TRANSACTION_ROLLBACK).to_be_bytes());
    write_field(record, HEADER_BYTES - 12 + hosts * 12, &position.0.to_be_bytes());
}

/// Gives a record the number that it had in its queue.
pub(super) fn set_queue_offset(bytes: &mut [u8], queue_offset: i64) {
    write_field(bytes, QUEUE_OFFSET_AT, &queue_offset.to_be_bytes());
}

/// Makes a record one of no queue: nobody knows in which it was.
pub(super) fn mark_rolled_back(bytes: &mut [u8], record: &RecordView<'_>) {
    let flags = sys_flag::with_transaction(record.sys_flag, sys_flag::TRANSACTION_ROLLBACK);
    write_field(bytes, SYS_FLAG_AT, &flags.to_be_bytes());
}

/// A record without topic and queue, because nobody knows how many messages of which these were.
fn filler_record(corrupt: &[u8], position: PhysicalOffset) -> Vec<u8> {
    let mut record = corrupt.to_vec();
    let body = record.len().saturating_sub(RECORD_SIZE_MIN);
    let header = HEADER_BYTES.min(record.len());
    record[..header].fill(0);
    write_field(&mut record, 0, &i32::try_from(corrupt.len()).unwrap_or(i32::MAX).to_be_bytes());
    write_field(&mut record, 4, &MAGIC_V1.to_be_bytes());
    write_field(&mut record, PHYSICAL_OFFSET_AT, &position.0.to_be_bytes());
    write_field(&mut record, HEADER_BYTES - 4, &i32::try_from(body).unwrap_or(i32::MAX).to_be_bytes());
    write_field(&mut record, HEADER_BYTES + body, &[0; RECORD_SIZE_MIN - HEADER_BYTES]);
    let crc = record.get(HEADER_BYTES..HEADER_BYTES + body).map_or(0, body_crc);
    mark_lost(&mut record, position, crc, 0);
    record
}

fn write_field(record: &mut [u8], at: usize, value: &[u8]) {
    if let Some(field) = record.get_mut(at..at + value.len()) {
        field.copy_from_slice(value);
    }
}

/// The first place from `from` on where something says that it belongs there: a record, or a blank that reaches to the end of the file.
/// `bytes` begin at `start`.
pub(super) fn next_candidate(
    bytes: &[u8],
    start: PhysicalOffset,
    from: usize,
    file_end: PhysicalOffset,
) -> Option<usize> {
    let magic_first_bytes = [MAGIC_V1.to_be_bytes()[0], BLANK_MAGIC.to_be_bytes()[0]];
    let mut at = from + 4;
    while let Some(rest) = bytes.get(at..) {
        at += rest.iter().position(|byte| magic_first_bytes.contains(byte))?;
        let (candidate, position) = (at - 4, start + i64::try_from(at - 4).unwrap_or(0));
        let magic = bytes.get(at..at + 4).and_then(|magic| magic.try_into().ok()).map(i32::from_be_bytes);
        let is_candidate = match magic {
            Some(MAGIC_V1 | MAGIC_V2) => {
                let stated = bytes.get(candidate + PHYSICAL_OFFSET_AT..candidate + PHYSICAL_OFFSET_AT + 8);
                stated == Some(&position.0.to_be_bytes()[..])
            }
            Some(BLANK_MAGIC) => is_end_of_file_blank(&bytes[candidate..], position, file_end),
            _ => false,
        };
        if is_candidate {
            return Some(candidate);
        }
        at += 1;
    }
    None
}

fn is_end_of_file_blank(bytes: &[u8], position: PhysicalOffset, file_end: PhysicalOffset) -> bool {
    i32::try_from(file_end - position).is_ok_and(|remaining| bytes.get(..BLANK_SIZE) == Some(&blank(remaining)[..]))
}

/// Where the log goes on behind damage at `position`: at a whole record or the blank of the same file, or at the start of a later file. None
/// when nothing up to `end` is whole.
pub(crate) fn find_next_valid(
    log: &CommitLog,
    position: PhysicalOffset,
    end: PhysicalOffset,
) -> Result<Option<PhysicalOffset>, Error> {
    let header = read(log, position, end, BLANK_SIZE)?;
    let size = header.get(..4).and_then(|size| size.try_into().ok()).map_or(0, i32::from_be_bytes);
    let stated = position + i64::from(size);
    if stated - position >= RECORD_SIZE_MIN as i64 && stated < log.file_end(position) && is_valid_at(log, stated, end)?
    {
        return Ok(Some(stated));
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

/// The first whole record from a position on in its file.
fn find_in_file(
    log: &CommitLog,
    from: PhysicalOffset,
    file_end: PhysicalOffset,
) -> Result<Option<PhysicalOffset>, Error> {
    let (mut start, mut zeros) = (from, 0);
    while start < file_end && zeros < ZEROS_MAX {
        let bytes = read(log, start, file_end, WINDOW_BYTES)?;
        if bytes.is_empty() {
            break;
        }
        let is_zero = bytes.iter().all(|byte| *byte == 0);
        zeros = if is_zero { zeros + bytes.len() } else { 0 };
        let mut at = 0;
        while !is_zero && let Some(candidate) = next_candidate(&bytes, start, at, file_end) {
            let position = start + i64::try_from(candidate).unwrap_or(0);
            if is_valid_at(log, position, file_end)? {
                return Ok(Some(position));
            }
            at = candidate + 1;
        }
        // A claim may begin in this piece and end in the next.
        let step = if bytes.len() < WINDOW_BYTES { bytes.len() } else { WINDOW_BYTES - SYS_FLAG_AT };
        start = start + i64::try_from(step).unwrap_or(0);
    }
    Ok(None)
}

/// Whether a whole record or the blank of its file stands at a position.
fn is_valid_at(log: &CommitLog, position: PhysicalOffset, end: PhysicalOffset) -> Result<bool, Error> {
    let mut bytes = read(log, position, end, 4096)?;
    if let RecordParseResult::Incomplete { needed } = record::parse_at(&bytes, position, BodyCrc::Check) {
        bytes = read(log, position, end, needed)?;
    }
    Ok(match record::parse_at(&bytes, position, BodyCrc::Check) {
        RecordParseResult::Record(_) => true,
        RecordParseResult::Blank => is_end_of_file_blank(&bytes, position, log.file_end(position)),
        RecordParseResult::Incomplete { .. } | RecordParseResult::Invalid(_) => false,
    })
}

/// At most `len` bytes of one file; fewer where it or the log ends.
pub(crate) fn read(log: &CommitLog, position: PhysicalOffset, end: PhysicalOffset, len: usize) -> Result<Bytes, Error> {
    match log.read_up_to(position, end, len, ReadMode::Blocking) {
        Ok(bytes) => Ok(bytes.unwrap_or_default()),
        Err(ReadError::Failed(error)) => Err(error),
        Err(ReadError::WouldBlock) => Ok(Bytes::new()),
    }
}
