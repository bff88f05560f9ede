//! Parser for the entries of a Java DLedger log (`DLedgerEntryCoder`). It makes the checks of
//! `DLedgerMmapFileStore.recover` and more, and does no I/O.
//!
//! ```text
//!   0 magic i32   4 size i32, including this header   8 index i64   16 term i64   24 pos i64   32 channel i32
//!  36 chain crc i32   40 body crc i32   44 body size i32   48 body: one commit log record, PHYSICALOFFSET = pos + 48
//! ```
//!
//! The layout gives each field's byte offset, name and type. `pos` is the entry's own position in the log, and the
//! record's PHYSICALOFFSET field points at the body.
//!
//! A file ends with a filler (Java: blank) of two i32 values: -1 and the number of remaining bytes. Both CRCs in the
//! header are 0 because DLedger never computes them, so a body is checked with the record's own CRC.

#[doc(hidden)]
pub mod testing;

use crate::ids::PhysicalOffset;
use crate::record::{BodyCrc, RecordError, RecordView};

/// Bytes before the body.
pub const HEADER_BYTES: usize = 48;

// Byte offsets of the header fields that the parser reads.
const MAGIC_AT: usize = 0;
const SIZE_AT: usize = 4;
const INDEX_AT: usize = 8;
const TERM_AT: usize = 16;
const POSITION_AT: usize = 24;
const BODY_SIZE_AT: usize = 44;

/// Size of the two fields of the blank, which is the filler that ends a file. At least this many bytes are always left
/// at the end of a file.
const BLANK_BYTES: usize = 8;

const MAGIC_BLANK: i32 = -1;
const MAGIC_MESSAGE: i32 = 1;
/// DLedger 0.4: a no-op entry with which a leader commits older entries.
const MAGIC_NOOP: i32 = 2;
/// DLedger 0.4: a change of members.
const MAGIC_MEMBERSHIP_CHANGE: i32 = 3;

/// The term and index of an entry. Ids are ordered as in a Raft election: by term, then by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    /// The term of the leader that appended the entry.
    pub term: i64,
    /// The entry's sequence number in the log.
    pub index: i64,
}

/// The type of an entry's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A commit log record.
    Message,
    /// DLedger's internal data: a no-op or a membership change.
    Internal,
}

/// A parsed DLedger entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The term and index from the header.
    pub id: EntryId,
    /// The type of `body`, according to the header's magic number.
    pub kind: EntryKind,
    /// The bytes after the header.
    pub body: &'a [u8],
}

impl Entry<'_> {
    /// Returns the size of header and body in bytes.
    pub fn size(&self) -> usize {
        HEADER_BYTES + self.body.len()
    }
}

/// The result of parsing at one position of a data file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParsedEntry<'a> {
    /// A valid entry that follows the previous one.
    Entry(Entry<'a>),
    /// The end-of-file filler, which Java calls a blank: no more entries follow in this file.
    Blank,
    /// Zeros: nothing was written at this position.
    Unwritten,
    /// The bytes end before the entry does.
    Incomplete {
        /// The number of bytes needed to continue parsing.
        needed: usize,
    },
    /// The bytes are corrupt.
    Corrupt(EntryCorruption),
}

/// The reason why the bytes at a position are not a valid entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryCorruption {
    /// The magic number is that of neither an entry nor the end-of-file filler.
    #[error("magic {0:#010X} is not that of a DLedger entry")]
    Magic(i32),
    /// The entry is smaller than its header or extends beyond the file.
    #[error("an entry of {size} bytes with {remaining} left in the file")]
    Size {
        /// The size stated in the header.
        size: i32,
        /// Bytes to the end of the file.
        remaining: usize,
    },
    /// The entry size and the body size contradict each other.
    #[error("an entry of {size} bytes with a body of {body}")]
    Body {
        /// Size of the entry.
        size: i32,
        /// Size of its body.
        body: i32,
    },
    /// The position stated in the header differs from the entry's actual position.
    #[error("the entry states position {0}, which is not where it is stored")]
    Position(i64),
    /// The index or term does not follow that of the previous entry.
    #[error("entry {found} of term {term} after entry {last} of term {last_term}")]
    Order {
        /// Index of the previous entry.
        last: i64,
        /// Term of the previous entry.
        last_term: i64,
        /// Index of this entry.
        found: i64,
        /// Term of this entry.
        term: i64,
    },
    /// The length of the end-of-file filler does not match the rest of the file.
    #[error("the end-of-file marker states {stated} remaining bytes, but {remaining} remain")]
    Blank {
        /// The remaining bytes according to the filler.
        stated: i32,
        /// Bytes to the end of the file.
        remaining: usize,
    },
    /// Too few bytes remain in the file for the end-of-file filler.
    #[error("the file ends without an end-of-file marker")]
    NoBlank,
    /// The body is not a valid record.
    #[error("invalid record in the entry: {0}")]
    Record(#[from] RecordError),
    /// The record is shorter than the entry's body.
    #[error("the record has {record} bytes, but the entry's body has {body}")]
    RecordSize {
        /// Bytes of the record.
        record: usize,
        /// Bytes of the body.
        body: usize,
    },
    /// The record's commit log offset differs from its actual position.
    #[error("the record states commit log offset {0}, which is not where it is stored")]
    RecordPosition(PhysicalOffset),
    /// The position holds zeros although later entries exist.
    #[error("nothing was written here, but entries follow")]
    Hole,
}

/// Parses the entry at `position` and validates its record. `remaining` is the number of bytes to the end of the file,
/// and `last` is the previous entry.
pub fn parse(bytes: &[u8], position: PhysicalOffset, remaining: usize, last: Option<EntryId>) -> ParsedEntry<'_> {
    match parse_without_record_check(bytes, position, remaining, last) {
        ParsedEntry::Entry(entry) if entry.kind == EntryKind::Message => {
            check_record(entry.body, position + HEADER_BYTES as i64)
                .map_or_else(ParsedEntry::Corrupt, |()| ParsedEntry::Entry(entry))
        }
        other => other,
    }
}

/// Like `parse`, but does not validate the body. It also suits a Java Controller's log, whose entries do not hold
/// commit log records.
pub fn parse_without_record_check(
    bytes: &[u8],
    position: PhysicalOffset,
    remaining: usize,
    last: Option<EntryId>,
) -> ParsedEntry<'_> {
    if remaining < BLANK_BYTES {
        return ParsedEntry::Corrupt(EntryCorruption::NoBlank);
    }
    let Some((magic, size)) = read_i32(bytes, MAGIC_AT).zip(read_i32(bytes, SIZE_AT)) else {
        return ParsedEntry::Incomplete { needed: BLANK_BYTES };
    };
    match magic {
        0 if size == 0 => return ParsedEntry::Unwritten,
        MAGIC_BLANK if usize::try_from(size) == Ok(remaining) => return ParsedEntry::Blank,
        MAGIC_BLANK => return ParsedEntry::Corrupt(EntryCorruption::Blank { stated: size, remaining }),
        MAGIC_MESSAGE | MAGIC_NOOP | MAGIC_MEMBERSHIP_CHANGE => {}
        magic => return ParsedEntry::Corrupt(EntryCorruption::Magic(magic)),
    }
    let len = match usize::try_from(size) {
        Ok(len) if (HEADER_BYTES..=remaining).contains(&len) => len,
        _ => return ParsedEntry::Corrupt(EntryCorruption::Size { size, remaining }),
    };
    match bytes.get(..len) {
        Some(bytes) => {
            check_header(bytes, magic, size, position, last).map_or_else(ParsedEntry::Corrupt, ParsedEntry::Entry)
        }
        None => ParsedEntry::Incomplete { needed: len },
    }
}

fn check_header(
    bytes: &[u8],
    magic: i32,
    size: i32,
    position: PhysicalOffset,
    last: Option<EntryId>,
) -> Result<Entry<'_>, EntryCorruption> {
    let header_field = |at| read_i64(bytes, at).unwrap_or(-1);
    let id = EntryId { index: header_field(INDEX_AT), term: header_field(TERM_AT) };
    let stated_position = header_field(POSITION_AT);
    if stated_position != position.0 {
        return Err(EntryCorruption::Position(stated_position));
    }
    let body_size = read_i32(bytes, BODY_SIZE_AT).unwrap_or(-1);
    if usize::try_from(body_size) != Ok(bytes.len() - HEADER_BYTES) {
        return Err(EntryCorruption::Body { size, body: body_size });
    }
    if let Some(last) = last
        && (last.index.checked_add(1) != Some(id.index) || id.term < last.term)
    {
        return Err(EntryCorruption::Order { last: last.index, last_term: last.term, found: id.index, term: id.term });
    }
    let kind = if magic == MAGIC_MESSAGE { EntryKind::Message } else { EntryKind::Internal };
    Ok(Entry { id, kind, body: &bytes[HEADER_BYTES..] })
}

fn check_record(body: &[u8], position: PhysicalOffset) -> Result<(), EntryCorruption> {
    let record = RecordView::parse(body, BodyCrc::Check)?;
    if record.bytes.len() != body.len() {
        return Err(EntryCorruption::RecordSize { record: record.bytes.len(), body: body.len() });
    }
    if record.physical_offset != position {
        return Err(EntryCorruption::RecordPosition(record.physical_offset));
    }
    Ok(())
}

/// Returns whether `bytes` start with a plausible header of an entry later than `last`. If so, invalid bytes before it
/// are corruption and not a torn tail (a last write that a crash left incomplete).
pub fn looks_like_later_entry(bytes: &[u8], position: PhysicalOffset, last: Option<EntryId>) -> bool {
    matches!(read_i32(bytes, MAGIC_AT), Some(MAGIC_MESSAGE | MAGIC_NOOP | MAGIC_MEMBERSHIP_CHANGE))
        && read_i64(bytes, POSITION_AT) == Some(position.0)
        && read_i32(bytes, SIZE_AT)
            .zip(read_i32(bytes, BODY_SIZE_AT))
            .is_some_and(|(size, body_size)| body_size >= 0 && size == body_size.saturating_add(HEADER_BYTES as i32))
        && read_i64(bytes, INDEX_AT).is_some_and(|index| index > last.map_or(-1, |last| last.index))
}

fn read_i32(bytes: &[u8], at: usize) -> Option<i32> {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map(|chunk| i32::from_be_bytes(*chunk))
}

fn read_i64(bytes: &[u8], at: usize) -> Option<i64> {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map(|chunk| i64::from_be_bytes(*chunk))
}

#[cfg(test)]
mod tests {
    use super::testing::{encode_entry, record_at};
    use super::*;

    const POSITION: PhysicalOffset = PhysicalOffset(4096);
    const PREVIOUS_ENTRY: EntryId = EntryId { term: 3, index: 8 };

    /// Returns a valid message entry for `POSITION` that follows `PREVIOUS_ENTRY`.
    fn sample() -> Vec<u8> {
        encode_entry(1, EntryId { term: 3, index: 9 }, POSITION.0, &record_at(POSITION.0 + 48, "TopicTest", b"body"))
    }

    /// Parses `bytes` at `POSITION`, after the entry `PREVIOUS_ENTRY`, with `remaining` bytes left in the file.
    fn check(bytes: &[u8], remaining: usize, expected: ParsedEntry<'_>) {
        assert_eq!(parse(bytes, POSITION, remaining, Some(PREVIOUS_ENTRY)), expected);
    }

    fn check_corruption(change: impl Fn(&mut Vec<u8>), expected: EntryCorruption) {
        let mut bytes = sample();
        change(&mut bytes);
        check(&bytes, 1000, ParsedEntry::Corrupt(expected));
    }

    /// Returns a change that overwrites the bytes at offset `at`. The module comment lists the fields' offsets.
    fn overwrite(at: usize, value: &[u8]) -> impl Fn(&mut Vec<u8>) {
        move |bytes| bytes[at..at + value.len()].copy_from_slice(value)
    }

    #[test]
    fn an_entry_is_parsed_only_when_complete() {
        let bytes = sample();
        let entry = Entry { id: EntryId { term: 3, index: 9 }, kind: EntryKind::Message, body: &bytes[48..] };
        check(&bytes, bytes.len(), ParsedEntry::Entry(entry));
        check(&[&bytes[..], b"behind it"].concat(), 1000, ParsedEntry::Entry(entry));
        for truncated_len in 0..bytes.len() {
            let needed = if truncated_len < 8 { 8 } else { bytes.len() };
            check(&bytes[..truncated_len], 1000, ParsedEntry::Incomplete { needed });
        }
    }

    #[test]
    fn blanks_zeros_and_internal_entries_are_distinguished() {
        let blank = |stated: i32| [(-1i32).to_be_bytes(), stated.to_be_bytes()].concat();
        check(&blank(100), 100, ParsedEntry::Blank);
        check(&blank(8), 8, ParsedEntry::Blank);
        check(&blank(100), 101, ParsedEntry::Corrupt(EntryCorruption::Blank { stated: 100, remaining: 101 }));
        check(&[0; 48], 100, ParsedEntry::Unwritten);
        check(&[0; 7], 7, ParsedEntry::Corrupt(EntryCorruption::NoBlank));
        for magic in [2, 3] {
            let bytes = encode_entry(magic, EntryId { term: 4, index: 9 }, POSITION.0, b"what DLedger needs");
            let entry = Entry { id: EntryId { term: 4, index: 9 }, kind: EntryKind::Internal, body: &bytes[48..] };
            check(&bytes, 1000, ParsedEntry::Entry(entry));
        }
    }

    #[test]
    fn an_inconsistent_or_misplaced_header_is_corruption() {
        let (body_size, entry_size) = (sample().len() as i32 - 48, sample().len() as i32);
        check_corruption(overwrite(0, &4i32.to_be_bytes()), EntryCorruption::Magic(4));
        check_corruption(overwrite(0, &0xDAA3_20A7_u32.to_be_bytes()), EntryCorruption::Magic(0xDAA3_20A7_u32 as i32));
        check_corruption(overwrite(4, &47i32.to_be_bytes()), EntryCorruption::Size { size: 47, remaining: 1000 });
        check_corruption(overwrite(4, &(-5i32).to_be_bytes()), EntryCorruption::Size { size: -5, remaining: 1000 });
        check_corruption(overwrite(4, &1001i32.to_be_bytes()), EntryCorruption::Size { size: 1001, remaining: 1000 });
        check_corruption(overwrite(24, &4095i64.to_be_bytes()), EntryCorruption::Position(4095));
        check_corruption(
            overwrite(44, &(body_size - 1).to_be_bytes()),
            EntryCorruption::Body { size: entry_size, body: body_size - 1 },
        );
        for (index, term) in [(8, 3), (10, 3), (9, 2), (-1, 3)] {
            let id = [i64::to_be_bytes(index), i64::to_be_bytes(term)].concat();
            check_corruption(overwrite(8, &id), EntryCorruption::Order { last: 8, last_term: 3, found: index, term });
        }
    }

    #[test]
    fn the_contained_record_is_validated() {
        // The record starts at byte 48. It has its magic at byte 4, its commit log offset at 28 and its body at 88.
        check_corruption(overwrite(48 + 28, &POSITION.0.to_be_bytes()), EntryCorruption::RecordPosition(POSITION));
        check_corruption(
            overwrite(48 + 4, &7i32.to_be_bytes()),
            EntryCorruption::Record(RecordError::BadMagic { magic: 7 }),
        );
        let body_start = 48 + 88;
        let mut bytes = sample();
        bytes[body_start] ^= 1;
        let found = parse(&bytes, POSITION, 1000, Some(PREVIOUS_ENTRY));
        assert!(
            matches!(found, ParsedEntry::Corrupt(EntryCorruption::Record(RecordError::BadCrc { .. }))),
            "{found:?}"
        );
    }

    #[test]
    fn a_later_entry_is_recognized_by_its_header_alone() {
        let bytes = sample();
        assert!(looks_like_later_entry(&bytes[..48], POSITION, Some(PREVIOUS_ENTRY)));
        assert!(looks_like_later_entry(&bytes[..48], POSITION, None));
        assert!(
            !looks_like_later_entry(&bytes[..48], POSITION + 1, Some(PREVIOUS_ENTRY)),
            "the header states another position"
        );
        assert!(
            !looks_like_later_entry(&bytes[..48], POSITION, Some(EntryId { term: 3, index: 9 })),
            "the entry is not later than the last one"
        );
        assert!(!looks_like_later_entry(&bytes[..47], POSITION, Some(PREVIOUS_ENTRY)));
        assert!(!looks_like_later_entry(&[0; 48], PhysicalOffset(0), None));
    }
}
