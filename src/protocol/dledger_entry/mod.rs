//! Entries of a DLedger log (Java: `DLedgerEntryCoder`; the checks are those of `DLedgerMmapFileStore.recover`, and more). Pure.
//!
//! ```text
//!   0 magic i32   4 size i32, this head included   8 index i64   16 term i64   24 pos i64   32 channel i32
//!  36 chain crc i32   40 body crc i32   44 body size i32   48 body: one record of the commit log, PHYSICALOFFSET = pos + 48
//! ```
//!
//! At the end of a file stands `-1 i32, remaining i32`. Both CRCs of the head are 0: DLedger never computes them, so a body is checked by
//! the record's own.

#[cfg(test)]
pub(crate) mod testing;

use crate::protocol::ids::PhysicalOffset;
use crate::protocol::record::{BodyCrc, RecordError, RecordView};

/// Bytes before the body.
pub(crate) const HEADER_BYTES: usize = 48;
/// Bytes of the filler that have a meaning; so many are always left at the end of a file.
const BLANK_BYTES: usize = 8;

const MAGIC_BLANK: i32 = -1;
const MAGIC_MESSAGE: i32 = 1;
/// DLedger 0.4: an entry by which a leader commits what is older.
const MAGIC_NOOP: i32 = 2;
/// DLedger 0.4: a change of members.
const MAGIC_MEMBERSHIP_CHANGE: i32 = 3;

/// Where an entry stands among all of a group: later in an election's eyes if its term is, then if its index is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryId {
    pub(crate) term: i64,
    pub(crate) index: i64,
}

/// What an entry is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryKind {
    /// It carries a message.
    Message,
    /// It carries something of DLedger's own.
    Internal,
}

/// One entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub(crate) id: EntryId,
    pub(crate) kind: EntryKind,
    pub(crate) body: &'a [u8],
}

impl Entry<'_> {
    /// Bytes of head and body.
    pub(crate) fn size(&self) -> usize {
        HEADER_BYTES + self.body.len()
    }
}

/// What stands at a position of a data file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ParsedEntry<'a> {
    /// An entry that fits to the one before it.
    Entry(Entry<'a>),
    /// The file ends here.
    Blank,
    /// Nothing was ever written.
    Unwritten,
    /// The bytes end before the entry does.
    Incomplete {
        /// Bytes that must be there to decide.
        needed: usize,
    },
    /// Anything else.
    Corrupt(EntryCorruption),
}

/// Why bytes are no entry of their place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryCorruption {
    /// Neither entry nor filler.
    #[error("magic {0:#010X} is none of a DLedger entry")]
    Magic(i32),
    /// Its size cannot be.
    #[error("an entry of {size} bytes with {remaining} left in the file")]
    Size {
        /// As stated.
        size: i32,
        /// Bytes to the end of the file.
        remaining: usize,
    },
    /// Its two sizes contradict each other.
    #[error("an entry of {size} bytes with a body of {body}")]
    Body {
        /// Size of the entry.
        size: i32,
        /// Size of its body.
        body: i32,
    },
    /// It belongs somewhere else.
    #[error("it is the entry of position {0}")]
    Position(i64),
    /// It does not follow the one before it.
    #[error("entry {found} of term {term} after entry {last} of term {last_term}")]
    Order {
        /// Index of the one before.
        last: i64,
        /// Its term.
        last_term: i64,
        /// Index of this one.
        found: i64,
        /// Its term.
        term: i64,
    },
    /// A filler that does not end with its file.
    #[error("the end of the file is marked with {stated} bytes left, but {remaining} are")]
    Blank {
        /// Bytes by the filler.
        stated: i32,
        /// Bytes to the end of the file.
        remaining: usize,
    },
    /// Fewer bytes than a filler has.
    #[error("the file ends without a mark")]
    NoBlank,
    /// What it carries is no record.
    #[error("its message: {0}")]
    Record(#[from] RecordError),
    /// Its record is shorter than its body.
    #[error("its message has {record} bytes, the entry's body {body}")]
    RecordSize {
        /// Bytes of the record.
        record: usize,
        /// Bytes of the body.
        body: usize,
    },
    /// Its record belongs somewhere else.
    #[error("its message is the one of position {0}")]
    RecordPosition(PhysicalOffset),
    /// Zeros where later entries say that there was one.
    #[error("nothing was written here, but entries follow")]
    Hole,
}

/// Looks at what stands at `position`, with `room` bytes from there to the end of its file; `last` is the entry before it.
pub(crate) fn parse(
    bytes: &[u8],
    position: PhysicalOffset,
    remaining: usize,
    last: Option<EntryId>,
) -> ParsedEntry<'_> {
    match parse_any(bytes, position, remaining, last) {
        ParsedEntry::Entry(entry) if entry.kind == EntryKind::Message => {
            check_record(entry.body, position + HEADER_BYTES as i64)
                .map_or_else(ParsedEntry::Corrupt, |()| ParsedEntry::Entry(entry))
        }
        other => other,
    }
}

/// The same whatever entries carry: those of a Controller are no records.
pub(crate) fn parse_any(
    bytes: &[u8],
    position: PhysicalOffset,
    remaining: usize,
    last: Option<EntryId>,
) -> ParsedEntry<'_> {
    if remaining < BLANK_BYTES {
        return ParsedEntry::Corrupt(EntryCorruption::NoBlank);
    }
    let Some((magic, size)) = read_i32(bytes, 0).zip(read_i32(bytes, 4)) else {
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
        Some(bytes) => entry(bytes, magic, size, position, last).map_or_else(ParsedEntry::Corrupt, ParsedEntry::Entry),
        None => ParsedEntry::Incomplete { needed: len },
    }
}

fn entry(
    bytes: &[u8],
    magic: i32,
    size: i32,
    position: PhysicalOffset,
    last: Option<EntryId>,
) -> Result<Entry<'_>, EntryCorruption> {
    let header_field = |at| read_i64(bytes, at).unwrap_or(-1);
    let (id, stated) = (EntryId { index: header_field(8), term: header_field(16) }, header_field(24));
    if stated != position.0 {
        return Err(EntryCorruption::Position(stated));
    }
    let body = read_i32(bytes, 44).unwrap_or(-1);
    if usize::try_from(body) != Ok(bytes.len() - HEADER_BYTES) {
        return Err(EntryCorruption::Body { size, body });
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

/// Whether an entry later than `last` seems to begin here: enough to know that what stands before it is no torn end.
pub(crate) fn looks_like_later_entry(bytes: &[u8], position: PhysicalOffset, last: Option<EntryId>) -> bool {
    matches!(read_i32(bytes, 0), Some(MAGIC_MESSAGE | MAGIC_NOOP | MAGIC_MEMBERSHIP_CHANGE))
        && read_i64(bytes, 24) == Some(position.0)
        && read_i32(bytes, 4)
            .zip(read_i32(bytes, 44))
            .is_some_and(|(size, body)| body >= 0 && size == body.saturating_add(48))
        && read_i64(bytes, 8).is_some_and(|index| index > last.map_or(-1, |last| last.index))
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
    const LAST: EntryId = EntryId { term: 3, index: 8 };

    fn sample() -> Vec<u8> {
        encode_entry(1, EntryId { term: 3, index: 9 }, POSITION.0, &record_at(POSITION.0 + 48, "TopicTest", b"body"))
    }

    fn check(bytes: &[u8], remaining: usize, expected: ParsedEntry<'_>) {
        assert_eq!(parse(bytes, POSITION, remaining, Some(LAST)), expected);
    }

    fn check_corruption(change: impl Fn(&mut Vec<u8>), expected: EntryCorruption) {
        let mut bytes = sample();
        change(&mut bytes);
        check(&bytes, 1000, ParsedEntry::Corrupt(expected));
    }

    fn put(at: usize, value: &[u8]) -> impl Fn(&mut Vec<u8>) {
        move |bytes| bytes[at..at + value.len()].copy_from_slice(value)
    }

    #[test]
    fn an_entry_is_parsed_only_when_complete() {
        let bytes = sample();
        let entry = Entry { id: EntryId { term: 3, index: 9 }, kind: EntryKind::Message, body: &bytes[48..] };
        check(&bytes, bytes.len(), ParsedEntry::Entry(entry));
        check(&[&bytes[..], b"behind it"].concat(), 1000, ParsedEntry::Entry(entry));
        for cut in 0..bytes.len() {
            let needed = if cut < 8 { 8 } else { bytes.len() };
            check(&bytes[..cut], 1000, ParsedEntry::Incomplete { needed });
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
        let (size, total) = (sample().len() as i32 - 48, sample().len() as i32);
        check_corruption(put(0, &4i32.to_be_bytes()), EntryCorruption::Magic(4));
        check_corruption(put(0, &0xDAA3_20A7_u32.to_be_bytes()), EntryCorruption::Magic(0xDAA3_20A7_u32 as i32));
        check_corruption(put(4, &47i32.to_be_bytes()), EntryCorruption::Size { size: 47, remaining: 1000 });
        check_corruption(put(4, &(-5i32).to_be_bytes()), EntryCorruption::Size { size: -5, remaining: 1000 });
        check_corruption(put(4, &1001i32.to_be_bytes()), EntryCorruption::Size { size: 1001, remaining: 1000 });
        check_corruption(put(24, &4095i64.to_be_bytes()), EntryCorruption::Position(4095));
        check_corruption(put(44, &(size - 1).to_be_bytes()), EntryCorruption::Body { size: total, body: size - 1 });
        for (index, term) in [(8, 3), (10, 3), (9, 2), (-1, 3)] {
            let id = [i64::to_be_bytes(index), i64::to_be_bytes(term)].concat();
            check_corruption(put(8, &id), EntryCorruption::Order { last: 8, last_term: 3, found: index, term });
        }
    }

    #[test]
    fn the_contained_record_is_validated() {
        check_corruption(put(48 + 28, &POSITION.0.to_be_bytes()), EntryCorruption::RecordPosition(POSITION));
        check_corruption(put(48 + 4, &7i32.to_be_bytes()), EntryCorruption::Record(RecordError::BadMagic { magic: 7 }));
        let body = 48 + 88;
        let mut bytes = sample();
        bytes[body] ^= 1;
        let found = parse(&bytes, POSITION, 1000, Some(LAST));
        assert!(
            matches!(found, ParsedEntry::Corrupt(EntryCorruption::Record(RecordError::BadCrc { .. }))),
            "{found:?}"
        );
    }

    #[test]
    fn a_later_entry_is_recognized_by_its_header_alone() {
        let bytes = sample();
        assert!(looks_like_later_entry(&bytes[..48], POSITION, Some(LAST)));
        assert!(looks_like_later_entry(&bytes[..48], POSITION, None));
        assert!(!looks_like_later_entry(&bytes[..48], POSITION + 1, Some(LAST)), "it is not where it says");
        assert!(!looks_like_later_entry(&bytes[..48], POSITION, Some(EntryId { term: 3, index: 9 })), "it is older");
        assert!(!looks_like_later_entry(&bytes[..47], POSITION, Some(LAST)));
        assert!(!looks_like_later_entry(&[0; 48], PhysicalOffset(0), None));
    }
}
