//! From entry to entry through the data files, and what the end means.

use super::error::ImportError;
use super::row::Row;
use crate::protocol::dledger_entry::{self, Damage, Entry, Found, HEAD_BYTES, Mark};
use crate::protocol::ids::PhysicalOffset;
use crate::store::Error;

/// Where the entries end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct End {
    pub(super) at: PhysicalOffset,
    /// The last one; none when there is no entry.
    pub(super) last: Option<Mark>,
    /// Something stands there that is no entry; none when nothing does.
    pub(super) damage: Option<Damage>,
}

/// What is to be done with each entry and its position.
pub(super) type Each<'a> = &'a mut dyn FnMut(&Entry<'_>, PhysicalOffset) -> Result<(), ImportError>;

/// Shows all entries from the beginning of a file on.
pub(super) fn walk(row: &Row, from: PhysicalOffset, each: Each<'_>) -> Result<End, ImportError> {
    let (mut reader, mut last) = (row.reader(from), None);
    while !reader.is_at_end() {
        let (bytes, at) = (reader.bytes(), reader.position());
        match dledger_entry::find(&bytes, at, reader.room(), last) {
            Found::Entry(entry) => {
                each(&entry, at)?;
                last = Some(entry.mark);
                reader.skip(entry.size());
            }
            Found::Blank => reader.next_file(),
            Found::Nothing => return Ok(End { at, last, damage: None }),
            Found::Damaged(damage) => return Ok(End { at, last, damage: Some(damage) }),
            Found::Incomplete { needed } => {
                if !reader.more(needed)? {
                    return Ok(End { at, last, damage: Some(Damage::NoBlank) });
                }
            }
        }
    }
    Ok(End { at: reader.position(), last, damage: None })
}

/// The end of the entries, found without reading more than the newest files.
pub(super) fn end_of(row: &Row) -> Result<End, ImportError> {
    for base in row.bases().rev() {
        let mut reader = row.reader(base);
        reader.more(HEAD_BYTES)?;
        if reader.bytes().iter().take(HEAD_BYTES).all(|byte| *byte == 0) {
            continue;
        }
        let end = walk(row, base, &mut |_, _| Ok(()))?;
        // A file whose first entry is torn: the end lies there, but the last entry before it.
        if end.last.is_some() || base == row.first() {
            return Ok(end);
        }
    }
    Ok(End { at: row.first(), last: None, damage: None })
}

/// The first entry behind the end that is later than the last one before it. There is none behind a torn end, so with one the end is a
/// hole in the log.
pub(super) fn entry_behind(row: &Row, end: &End) -> Result<Option<PhysicalOffset>, Error> {
    // What stands at the end itself may have a good head.
    let mut reader = row.reader(end.at + 1);
    while !reader.is_at_end() {
        while reader.room() >= HEAD_BYTES && reader.more(HEAD_BYTES)? {
            let piece = reader.bytes();
            let (bytes, heads) = (&piece[..], piece.len() - HEAD_BYTES + 1);
            if bytes.iter().all(|byte| *byte == 0) {
                reader.skip(heads);
                continue;
            }
            let seems_later = |at: &usize| {
                let bytes = &bytes[*at..];
                // Nearly all positions end here.
                bytes[..3] == [0; 3] && bytes[3] != 0 && {
                    let position = reader.position() + i64::try_from(*at).unwrap_or(0);
                    dledger_entry::seems_later(bytes, position, end.last)
                }
            };
            if let Some(at) = (0..heads).find(seems_later) {
                return Ok(Some(reader.position() + i64::try_from(at).unwrap_or(0)));
            }
            reader.skip(heads);
        }
        reader.next_file();
    }
    Ok(None)
}
