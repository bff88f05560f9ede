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
pub(crate) const HEAD_BYTES: usize = 48;
/// Bytes of the filler that have a meaning; so many are always left at the end of a file.
const BLANK_BYTES: usize = 8;

const MAGIC_BLANK: i32 = -1;
const MAGIC_MESSAGE: i32 = 1;
/// DLedger 0.4: an entry by which a leader commits what is older.
const MAGIC_NOTHING: i32 = 2;
/// DLedger 0.4: a change of members.
const MAGIC_MEMBERS: i32 = 3;

/// Where an entry stands among all of a group: later in an election's eyes if its term is, then if its index is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub(crate) term: i64,
    pub(crate) index: i64,
}

/// What an entry is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It carries a message.
    Message,
    /// It carries something of DLedger's own.
    Other,
}

/// One entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub(crate) mark: Mark,
    pub(crate) kind: Kind,
    pub(crate) body: &'a [u8],
}

impl Entry<'_> {
    /// Bytes of head and body.
    pub(crate) fn size(&self) -> usize {
        HEAD_BYTES + self.body.len()
    }
}

/// What stands at a position of a data file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found<'a> {
    /// An entry that fits to the one before it.
    Entry(Entry<'a>),
    /// The file ends here.
    Blank,
    /// Nothing was ever written.
    Nothing,
    /// The bytes end before the entry does.
    Incomplete {
        /// Bytes that must be there to decide.
        needed: usize,
    },
    /// Anything else.
    Damaged(Damage),
}

/// Why bytes are no entry of their place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// Neither entry nor filler.
    #[error("magic {0:#010X} is none of a DLedger entry")]
    Magic(i32),
    /// Its size cannot be.
    #[error("an entry of {size} bytes with {room} left in the file")]
    Size {
        /// As stated.
        size: i32,
        /// Bytes to the end of the file.
        room: usize,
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
    #[error("the end of the file is marked with {stated} bytes left, but {room} are")]
    Blank {
        /// Bytes by the filler.
        stated: i32,
        /// Bytes to the end of the file.
        room: usize,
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
pub(crate) fn find(bytes: &[u8], position: PhysicalOffset, room: usize, last: Option<Mark>) -> Found<'_> {
    match find_any(bytes, position, room, last) {
        Found::Entry(entry) if entry.kind == Kind::Message => {
            check_record(entry.body, position + HEAD_BYTES as i64).map_or_else(Found::Damaged, |()| Found::Entry(entry))
        }
        other => other,
    }
}

/// The same whatever entries carry: those of a Controller are no records.
pub(crate) fn find_any(bytes: &[u8], position: PhysicalOffset, room: usize, last: Option<Mark>) -> Found<'_> {
    if room < BLANK_BYTES {
        return Found::Damaged(Damage::NoBlank);
    }
    let Some((magic, size)) = int(bytes, 0).zip(int(bytes, 4)) else {
        return Found::Incomplete { needed: BLANK_BYTES };
    };
    match magic {
        0 if size == 0 => return Found::Nothing,
        MAGIC_BLANK if usize::try_from(size) == Ok(room) => return Found::Blank,
        MAGIC_BLANK => return Found::Damaged(Damage::Blank { stated: size, room }),
        MAGIC_MESSAGE | MAGIC_NOTHING | MAGIC_MEMBERS => {}
        magic => return Found::Damaged(Damage::Magic(magic)),
    }
    let len = match usize::try_from(size) {
        Ok(len) if (HEAD_BYTES..=room).contains(&len) => len,
        _ => return Found::Damaged(Damage::Size { size, room }),
    };
    match bytes.get(..len) {
        Some(bytes) => entry(bytes, magic, size, position, last).map_or_else(Found::Damaged, Found::Entry),
        None => Found::Incomplete { needed: len },
    }
}

fn entry(
    bytes: &[u8],
    magic: i32,
    size: i32,
    position: PhysicalOffset,
    last: Option<Mark>,
) -> Result<Entry<'_>, Damage> {
    let head = |at| long(bytes, at).unwrap_or(-1);
    let (mark, stated) = (Mark { index: head(8), term: head(16) }, head(24));
    if stated != position.0 {
        return Err(Damage::Position(stated));
    }
    let body = int(bytes, 44).unwrap_or(-1);
    if usize::try_from(body) != Ok(bytes.len() - HEAD_BYTES) {
        return Err(Damage::Body { size, body });
    }
    if let Some(last) = last
        && (last.index.checked_add(1) != Some(mark.index) || mark.term < last.term)
    {
        return Err(Damage::Order { last: last.index, last_term: last.term, found: mark.index, term: mark.term });
    }
    let kind = if magic == MAGIC_MESSAGE { Kind::Message } else { Kind::Other };
    Ok(Entry { mark, kind, body: &bytes[HEAD_BYTES..] })
}

fn check_record(body: &[u8], position: PhysicalOffset) -> Result<(), Damage> {
    let record = RecordView::parse(body, BodyCrc::Check)?;
    if record.bytes.len() != body.len() {
        return Err(Damage::RecordSize { record: record.bytes.len(), body: body.len() });
    }
    if record.physical_offset != position {
        return Err(Damage::RecordPosition(record.physical_offset));
    }
    Ok(())
}

/// Whether an entry later than `last` seems to begin here: enough to know that what stands before it is no torn end.
pub(crate) fn seems_later(bytes: &[u8], position: PhysicalOffset, last: Option<Mark>) -> bool {
    matches!(int(bytes, 0), Some(MAGIC_MESSAGE | MAGIC_NOTHING | MAGIC_MEMBERS))
        && long(bytes, 24) == Some(position.0)
        && int(bytes, 4).zip(int(bytes, 44)).is_some_and(|(size, body)| body >= 0 && size == body.saturating_add(48))
        && long(bytes, 8).is_some_and(|index| index > last.map_or(-1, |last| last.index))
}

fn int(bytes: &[u8], at: usize) -> Option<i32> {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map(|chunk| i32::from_be_bytes(*chunk))
}

fn long(bytes: &[u8], at: usize) -> Option<i64> {
    bytes.get(at..).and_then(<[u8]>::first_chunk).map(|chunk| i64::from_be_bytes(*chunk))
}

#[cfg(test)]
mod tests {
    use super::testing::{entry_of, record_at};
    use super::*;

    const POSITION: PhysicalOffset = PhysicalOffset(4096);
    const LAST: Mark = Mark { term: 3, index: 8 };

    fn sample() -> Vec<u8> {
        entry_of(1, Mark { term: 3, index: 9 }, POSITION.0, &record_at(POSITION.0 + 48, "TopicTest", b"body"))
    }

    fn check(bytes: &[u8], room: usize, expected: Found<'_>) {
        assert_eq!(find(bytes, POSITION, room, Some(LAST)), expected);
    }

    fn check_damage(change: impl Fn(&mut Vec<u8>), expected: Damage) {
        let mut bytes = sample();
        change(&mut bytes);
        check(&bytes, 1000, Found::Damaged(expected));
    }

    fn put(at: usize, value: &[u8]) -> impl Fn(&mut Vec<u8>) {
        move |bytes| bytes[at..at + value.len()].copy_from_slice(value)
    }

    #[test]
    fn an_entry_is_found_whole_or_not_at_all() {
        let bytes = sample();
        let entry = Entry { mark: Mark { term: 3, index: 9 }, kind: Kind::Message, body: &bytes[48..] };
        check(&bytes, bytes.len(), Found::Entry(entry));
        check(&[&bytes[..], b"behind it"].concat(), 1000, Found::Entry(entry));
        for cut in 0..bytes.len() {
            let needed = if cut < 8 { 8 } else { bytes.len() };
            check(&bytes[..cut], 1000, Found::Incomplete { needed });
        }
    }

    #[test]
    fn blanks_zeros_and_entries_of_its_own_are_told_apart() {
        let blank = |stated: i32| [(-1i32).to_be_bytes(), stated.to_be_bytes()].concat();
        check(&blank(100), 100, Found::Blank);
        check(&blank(8), 8, Found::Blank);
        check(&blank(100), 101, Found::Damaged(Damage::Blank { stated: 100, room: 101 }));
        check(&[0; 48], 100, Found::Nothing);
        check(&[0; 7], 7, Found::Damaged(Damage::NoBlank));
        for magic in [2, 3] {
            let bytes = entry_of(magic, Mark { term: 4, index: 9 }, POSITION.0, b"what DLedger needs");
            let entry = Entry { mark: Mark { term: 4, index: 9 }, kind: Kind::Other, body: &bytes[48..] };
            check(&bytes, 1000, Found::Entry(entry));
        }
    }

    #[test]
    fn a_head_that_contradicts_itself_or_its_place_is_damage() {
        let (size, total) = (sample().len() as i32 - 48, sample().len() as i32);
        check_damage(put(0, &4i32.to_be_bytes()), Damage::Magic(4));
        check_damage(put(0, &0xDAA3_20A7_u32.to_be_bytes()), Damage::Magic(0xDAA3_20A7_u32 as i32));
        check_damage(put(4, &47i32.to_be_bytes()), Damage::Size { size: 47, room: 1000 });
        check_damage(put(4, &(-5i32).to_be_bytes()), Damage::Size { size: -5, room: 1000 });
        check_damage(put(4, &1001i32.to_be_bytes()), Damage::Size { size: 1001, room: 1000 });
        check_damage(put(24, &4095i64.to_be_bytes()), Damage::Position(4095));
        check_damage(put(44, &(size - 1).to_be_bytes()), Damage::Body { size: total, body: size - 1 });
        for (index, term) in [(8, 3), (10, 3), (9, 2), (-1, 3)] {
            let mark = [i64::to_be_bytes(index), i64::to_be_bytes(term)].concat();
            check_damage(put(8, &mark), Damage::Order { last: 8, last_term: 3, found: index, term });
        }
    }

    #[test]
    fn the_message_within_is_checked_too() {
        check_damage(put(48 + 28, &POSITION.0.to_be_bytes()), Damage::RecordPosition(POSITION));
        check_damage(put(48 + 4, &7i32.to_be_bytes()), Damage::Record(RecordError::BadMagic { magic: 7 }));
        let body = 48 + 88;
        let mut bytes = sample();
        bytes[body] ^= 1;
        let found = find(&bytes, POSITION, 1000, Some(LAST));
        assert!(matches!(found, Found::Damaged(Damage::Record(RecordError::BadCrc { .. }))), "{found:?}");
    }

    #[test]
    fn a_later_entry_is_recognized_by_its_head_alone() {
        let bytes = sample();
        assert!(seems_later(&bytes[..48], POSITION, Some(LAST)));
        assert!(seems_later(&bytes[..48], POSITION, None));
        assert!(!seems_later(&bytes[..48], POSITION + 1, Some(LAST)), "it is not where it says");
        assert!(!seems_later(&bytes[..48], POSITION, Some(Mark { term: 3, index: 9 })), "it is older");
        assert!(!seems_later(&bytes[..47], POSITION, Some(LAST)));
        assert!(!seems_later(&[0; 48], PhysicalOffset(0), None));
    }
}
