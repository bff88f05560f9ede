//! Repair of corrupt records in the middle of the commit log, caused by a flipped bit or a lost sector.
//!
//! ```text
//! before   | record | corrupt  | record |   wrong size, magic or position, or the body does not match its CRC
//! after    | record | repaired | record |   the original record or a placeholder
//! ```
//!
//! The original record is restored if the corruption is limited to its size, magic and position, or to one bit of a
//! length field or of its stored CRC. Otherwise, a placeholder that readers skip replaces it. The framing is a record's
//! size, magic, position and length fields. A blank is the marker that ends a log file.
//!
//! The replacement has the length of the corrupt bytes and is a valid record, so that consumers, slaves of any release
//! and Java brokers can read past it. A lost message is rewritten as a rolled-back transaction message, which is never
//! delivered. Its `prepared_transaction_offset` is set to its own position, which never happens in a real transaction.
//! The store recognizes a placeholder by this value and keeps the lost message's queue offset occupied, so that the
//! queue has no gap. As many of the original bytes as possible are preserved.

use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{
    BLANK_MAGIC, BLANK_SIZE, BodyCrc, MAGIC_V1, MAGIC_V2, RECORD_SIZE_MIN, RecordFrame, RecordView, blank, body_crc,
};
use mqcontainer_protocol::sys_flag;

use super::RecordParseResult;
use crate::record;

/// Maximum size of one replacement record. A longer corrupt range is filled with several records, so that reading one
/// needs no more memory than reading a message.
pub(crate) const REPLACEMENT_BYTES_MAX: usize = 16 << 20;
/// Size of a record up to its body, if the born host and the store host are IPv4 addresses.
const HEADER_BYTES: usize = 88;
/// Byte offset of the body CRC within a record. The following constants locate other fields in the same way.
const CRC_AT: usize = 8;
pub(crate) const QUEUE_ID_AT: usize = 12;
pub(crate) const QUEUE_OFFSET_AT: usize = 20;
pub(crate) const PHYSICAL_OFFSET_AT: usize = 28;
pub(crate) const SYS_FLAG_AT: usize = 36;

/// The replacement for a corrupt record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Replacement {
    /// The bytes to write over the corrupt ones. They are as long as the corrupt range, unless `ends_file` is set.
    pub(crate) bytes: Vec<u8>,
    /// Whether the message was fully restored, because only its framing or one bit of its stored CRC was corrupt.
    pub(crate) is_lossless: bool,
    /// Whether the replacement is an end-of-file blank.
    pub(crate) ends_file: bool,
}

impl Replacement {
    /// Returns the blank that ends a file at `position`.
    pub(crate) fn end_of_file_blank(position: PhysicalOffset, file_end: PhysicalOffset) -> Replacement {
        let remaining = i32::try_from(file_end - position).unwrap_or(i32::MAX);
        let mut bytes = blank(remaining).to_vec();
        bytes.truncate(usize::try_from(remaining).unwrap_or(0));
        Replacement { bytes, is_lossless: true, ends_file: true }
    }

    /// Returns a placeholder for a record whose framing is valid.
    pub(crate) fn placeholder(record: &RecordView<'_>) -> Replacement {
        let mut bytes = record.bytes.to_vec();
        mark_lost(&mut bytes, record.physical_offset, body_crc(record.body), record.sys_flag);
        Replacement { bytes, ..Replacement::default() }
    }

    /// Returns the first replacement for a file that has nothing valid from `position` on. `corrupt` starts there. If
    /// the rest may have held messages, a filler precedes the blank, so that replicas see the damage too.
    pub(crate) fn for_rest_of_file(corrupt: &[u8], position: PhysicalOffset, file_end: PhysicalOffset) -> Replacement {
        let blank = Replacement::end_of_file_blank(position, file_end);
        let flipped_bits: u32 = corrupt.iter().zip(&blank.bytes).map(|(old, new)| (old ^ new).count_ones()).sum();
        let len = replacement_len(usize::try_from(file_end - position).unwrap_or(0).saturating_sub(BLANK_SIZE));
        match corrupt.get(..len).filter(|_| len > RECORD_SIZE_MIN && flipped_bits > 1) {
            Some(corrupt) => Replacement { bytes: filler_record(corrupt, position), ..Replacement::default() },
            None => blank,
        }
    }
}

/// A slave's search for the end of a corrupt region, whose bytes are still arriving from the master.
#[derive(Debug, Default)]
pub(crate) struct CorruptionEndSearch {
    /// Number of leading bytes already known to contain no start of a valid record.
    searched_bytes: usize,
}

impl CorruptionEndSearch {
    /// Returns the replacement for the corrupt part at the start of `bytes`, whose log position is `position`. Returns
    /// `None` if more bytes are needed to find the end of the corruption.
    pub(crate) fn repair(
        &mut self,
        bytes: &[u8],
        position: PhysicalOffset,
        file_end: PhysicalOffset,
    ) -> Option<Replacement> {
        if let Some(len) = len_if_framing_valid(bytes, position) {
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
                    return Some(repair(&bytes[..replacement_len(candidate)], position));
                }
                RecordParseResult::Incomplete { .. } => break,
                RecordParseResult::Invalid(_) => self.searched_bytes = candidate + 1,
            }
        }
        if position + i64::try_from(bytes.len()).unwrap_or(0) >= file_end {
            return Some(Replacement::for_rest_of_file(bytes, position, file_end));
        }
        (bytes.len() >= REPLACEMENT_BYTES_MAX + RECORD_SIZE_MIN)
            .then(|| repair(&bytes[..REPLACEMENT_BYTES_MAX], position))
    }
}

/// Returns whether a record is the placeholder for a lost message.
pub(crate) fn is_lost_message_placeholder(record: &RecordView<'_>) -> bool {
    record.prepared_transaction_offset == record.physical_offset
        && sys_flag::transaction(record.sys_flag) == sys_flag::TRANSACTION_ROLLBACK
}

/// Returns whether `bytes` are one deliverable record at `position`, without verifying any checksum.
pub(crate) fn is_well_formed(bytes: &[u8], position: PhysicalOffset) -> bool {
    RecordFrame::parse(bytes).is_some_and(|frame| {
        frame.physical_offset == position && sys_flag::transaction(frame.sys_flag) != sys_flag::TRANSACTION_ROLLBACK
    })
}

/// Returns the length of the record at the start of `bytes` if its framing is valid. The body CRC is not checked.
pub(crate) fn len_if_framing_valid(bytes: &[u8], position: PhysicalOffset) -> Option<usize> {
    match record::parse_at(bytes, position, BodyCrc::Trust) {
        RecordParseResult::Record(record) => Some(record.bytes.len()),
        _ => None,
    }
}

/// Returns how many bytes of a corrupt range one replacement record covers.
pub(crate) fn replacement_len(corrupt_len: usize) -> usize {
    if corrupt_len >= REPLACEMENT_BYTES_MAX + RECORD_SIZE_MIN { REPLACEMENT_BYTES_MAX } else { corrupt_len }
}

/// Turns all of `corrupt`, which starts at `position`, into one valid record. The size (at byte 0), the magic (at byte
/// 4) and the position are rewritten first. If the framing is still invalid, the result is a filler record.
pub(crate) fn repair(corrupt: &[u8], position: PhysicalOffset) -> Replacement {
    let mut bytes = corrupt.to_vec();
    write_field(&mut bytes, 0, &i32::try_from(corrupt.len()).unwrap_or(i32::MAX).to_be_bytes());
    write_field(&mut bytes, PHYSICAL_OFFSET_AT, &position.0.to_be_bytes());
    let stored_magic = corrupt.get(4..8).unwrap_or_default();
    let likely_magic = if stored_magic == MAGIC_V2.to_be_bytes() { MAGIC_V2 } else { MAGIC_V1 };
    for magic in [likely_magic, MAGIC_V1, MAGIC_V2] {
        write_field(&mut bytes, 4, &magic.to_be_bytes());
        // If more is damaged, as by a zeroed sector, a changed length can fit by chance and span several records.
        let may_be_one_bit = bytes == corrupt;
        if len_if_framing_valid(&bytes, position).is_some() || may_be_one_bit && repair_bit_flip(&mut bytes, position) {
            return fix_crc_or_mark_lost(bytes, position);
        }
    }
    Replacement { bytes: filler_record(corrupt, position), ..Replacement::default() }
}

/// Searches the header and the length fields for a single flipped bit that makes the record inconsistent. Returns
/// `true` if it found and corrected a bit.
fn repair_bit_flip(bytes: &mut [u8], position: PhysicalOffset) -> bool {
    let length_field_offsets = RecordFrame::length_field_offsets(bytes);
    // Cover the longest possible header, which has 24 more bytes because both hosts are IPv6 addresses.
    let suspect_offsets =
        (SYS_FLAG_AT..HEADER_BYTES + 24).chain(length_field_offsets.into_iter().flat_map(|at| at..at + 2));
    let len = bytes.len();
    for at in suspect_offsets.filter(|at| *at < len) {
        for bit in 0..8 {
            bytes[at] ^= 1 << bit;
            if len_if_framing_valid(bytes, position) == Some(len) && has_valid_framing_and_crc(bytes, position) {
                return true;
            }
            bytes[at] ^= 1 << bit;
        }
    }
    false
}

fn has_valid_framing_and_crc(bytes: &[u8], position: PhysicalOffset) -> bool {
    matches!(record::parse_at(bytes, position, BodyCrc::Check), RecordParseResult::Record(_))
}

/// Finishes the repair of a record whose framing is valid. Corrects the stored CRC if the body is intact, and marks the
/// message as lost if the body is corrupt.
fn fix_crc_or_mark_lost(mut bytes: Vec<u8>, position: PhysicalOffset) -> Replacement {
    let RecordParseResult::Record(record) = record::parse_at(&bytes, position, BodyCrc::Trust) else {
        return Replacement::default();
    };
    let (crc, flags) = (body_crc(record.body), record.sys_flag);
    let is_lossless = if record.body.is_empty() { true } else { (crc ^ record.body_crc).count_ones() <= 1 };
    if is_lossless {
        // A corrupt body would make the two CRCs differ in many bits. They differ in at most one, so the body is intact
        // and only the stored CRC can be wrong.
        write_field(&mut bytes, CRC_AT, &crc.to_be_bytes());
    } else {
        mark_lost(&mut bytes, position, crc, flags);
    }
    Replacement { bytes, is_lossless, ends_file: false }
}

/// Turns a record into a placeholder: sets the body CRC, the rollback flag and `prepared_transaction_offset`.
/// `prepared_transaction_offset` starts 12 bytes before the end of the header, and each IPv6 host makes the header 12
/// bytes longer.
fn mark_lost(record: &mut [u8], position: PhysicalOffset, crc: u32, flags: i32) {
    let ipv6_host_count =
        [sys_flag::BORN_HOST_V6, sys_flag::STORE_HOST_V6].iter().filter(|bit| flags & **bit != 0).count();
    write_field(record, CRC_AT, &crc.to_be_bytes());
    write_field(record, SYS_FLAG_AT, &sys_flag::with_transaction(flags, sys_flag::TRANSACTION_ROLLBACK).to_be_bytes());
    write_field(record, HEADER_BYTES - 12 + ipv6_host_count * 12, &position.0.to_be_bytes());
}

/// Overwrites the queue offset of a record.
pub(crate) fn set_queue_offset(bytes: &mut [u8], queue_offset: i64) {
    write_field(bytes, QUEUE_OFFSET_AT, &queue_offset.to_be_bytes());
}

/// Hides a record whose topic or queue id is corrupt, by setting only the rollback flag. Unlike `mark_lost`, it leaves
/// `prepared_transaction_offset` unchanged. The record therefore does not become a lost-message placeholder and
/// occupies no queue offset.
pub(crate) fn mark_rolled_back(bytes: &mut [u8], record: &RecordView<'_>) {
    let flags = sys_flag::with_transaction(record.sys_flag, sys_flag::TRANSACTION_ROLLBACK);
    write_field(bytes, SYS_FLAG_AT, &flags.to_be_bytes());
}

/// Builds a filler record without topic or queue, for bytes that held an unknown number of messages of unknown queues.
pub fn filler_record(corrupt: &[u8], position: PhysicalOffset) -> Vec<u8> {
    let mut record = corrupt.to_vec();
    let body_len = record.len().saturating_sub(RECORD_SIZE_MIN);
    let header_len = HEADER_BYTES.min(record.len());
    record[..header_len].fill(0);
    write_field(&mut record, 0, &i32::try_from(corrupt.len()).unwrap_or(i32::MAX).to_be_bytes());
    write_field(&mut record, 4, &MAGIC_V1.to_be_bytes());
    write_field(&mut record, PHYSICAL_OFFSET_AT, &position.0.to_be_bytes());
    // The header ends with the length of the body. The lengths of the topic and the properties follow the body.
    write_field(&mut record, HEADER_BYTES - 4, &i32::try_from(body_len).unwrap_or(i32::MAX).to_be_bytes());
    write_field(&mut record, HEADER_BYTES + body_len, &[0; RECORD_SIZE_MIN - HEADER_BYTES]);
    let crc = record.get(HEADER_BYTES..HEADER_BYTES + body_len).map_or(0, body_crc);
    mark_lost(&mut record, position, crc, 0);
    record
}

fn write_field(record: &mut [u8], at: usize, value: &[u8]) {
    if let Some(field) = record.get_mut(at..at + value.len()) {
        field.copy_from_slice(value);
    }
}

/// Returns the first index at or after `from` where a record may start: either a header that states its own position,
/// or a blank that reaches the end of the file. `start` is the log position of `bytes[0]`.
pub fn next_candidate(bytes: &[u8], start: PhysicalOffset, from: usize, file_end: PhysicalOffset) -> Option<usize> {
    let magic_first_bytes = [MAGIC_V1.to_be_bytes()[0], BLANK_MAGIC.to_be_bytes()[0]];
    // Search for the magic, which follows the 4 bytes of a record's size.
    let mut at = from + 4;
    while let Some(rest) = bytes.get(at..) {
        at += rest.iter().position(|byte| magic_first_bytes.contains(byte))?;
        let (candidate, position) = (at - 4, start + i64::try_from(at - 4).unwrap_or(0));
        let magic = bytes.get(at..at + 4).and_then(|magic| magic.try_into().ok()).map(i32::from_be_bytes);
        let is_candidate = match magic {
            Some(MAGIC_V1 | MAGIC_V2) => {
                let stored_position = bytes.get(candidate + PHYSICAL_OFFSET_AT..candidate + PHYSICAL_OFFSET_AT + 8);
                stored_position == Some(&position.0.to_be_bytes()[..])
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

pub(crate) fn is_end_of_file_blank(bytes: &[u8], position: PhysicalOffset, file_end: PhysicalOffset) -> bool {
    i32::try_from(file_end - position).is_ok_and(|remaining| bytes.get(..BLANK_SIZE) == Some(&blank(remaining)[..]))
}
