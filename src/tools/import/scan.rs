//! From entry to entry through the data files, and what the end means.

use super::error::ImportError;
use super::log_files::LogFiles;
use crate::protocol::dledger_entry::{self, Entry, EntryCorruption, EntryId, HEADER_BYTES, ParsedEntry};
use crate::protocol::ids::PhysicalOffset;
use crate::store::Error;

/// Where the entries end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScanEnd {
    pub(super) at: PhysicalOffset,
    /// The last one; none when there is no entry.
    pub(super) last: Option<EntryId>,
    /// Something stands there that is no entry; none when nothing does.
    pub(super) corruption: Option<EntryCorruption>,
}

/// What is to be done with each entry and its position.
pub(super) type EntryVisitor<'a> = &'a mut dyn FnMut(&Entry<'_>, PhysicalOffset) -> Result<(), ImportError>;

/// Shows all entries from the beginning of a file on.
pub(super) fn scan_entries(
    files: &LogFiles,
    from: PhysicalOffset,
    visit: EntryVisitor<'_>,
) -> Result<ScanEnd, ImportError> {
    let (mut reader, mut last) = (files.reader(from), None);
    while !reader.is_at_end() {
        let (bytes, at) = (reader.bytes(), reader.position());
        match dledger_entry::parse(&bytes, at, reader.remaining(), last) {
            ParsedEntry::Entry(entry) => {
                visit(&entry, at)?;
                last = Some(entry.id);
                reader.skip(entry.size());
            }
            ParsedEntry::Blank => reader.next_file(),
            ParsedEntry::Unwritten => return Ok(ScanEnd { at, last, corruption: None }),
            ParsedEntry::Corrupt(corruption) => return Ok(ScanEnd { at, last, corruption: Some(corruption) }),
            ParsedEntry::Incomplete { needed } => {
                if !reader.fill(needed)? {
                    return Ok(ScanEnd { at, last, corruption: Some(EntryCorruption::NoBlank) });
                }
            }
        }
    }
    Ok(ScanEnd { at: reader.position(), last, corruption: None })
}

/// The end of the entries, found without reading more than the newest files.
pub(super) fn find_end(files: &LogFiles) -> Result<ScanEnd, ImportError> {
    for base in files.file_starts().rev() {
        let mut reader = files.reader(base);
        reader.fill(HEADER_BYTES)?;
        if reader.bytes().iter().take(HEADER_BYTES).all(|byte| *byte == 0) {
            continue;
        }
        let end = scan_entries(files, base, &mut |_, _| Ok(()))?;
        // A file whose first entry is torn: the end lies there, but the last entry before it.
        if end.last.is_some() || base == files.start() {
            return Ok(end);
        }
    }
    Ok(ScanEnd { at: files.start(), last: None, corruption: None })
}

/// The first entry behind the end that is later than the last one before it. There is none behind a torn end, so with one the end is a
/// hole in the log.
pub(super) fn find_entry_after(files: &LogFiles, end: &ScanEnd) -> Result<Option<PhysicalOffset>, Error> {
    // What stands at the end itself may have a good head.
    let mut reader = files.reader(end.at + 1);
    while !reader.is_at_end() {
        while reader.remaining() >= HEADER_BYTES && reader.fill(HEADER_BYTES)? {
            let chunk = reader.bytes();
            let (bytes, header_positions) = (&chunk[..], chunk.len() - HEADER_BYTES + 1);
            if bytes.iter().all(|byte| *byte == 0) {
                reader.skip(header_positions);
                continue;
            }
            let is_later_entry = |at: &usize| {
                let bytes = &bytes[*at..];
                // Nearly all positions end here.
                bytes[..3] == [0; 3] && bytes[3] != 0 && {
                    let position = reader.position() + i64::try_from(*at).unwrap_or(0);
                    dledger_entry::looks_like_later_entry(bytes, position, end.last)
                }
            };
            if let Some(at) = (0..header_positions).find(is_later_entry) {
                return Ok(Some(reader.position() + i64::try_from(at).unwrap_or(0)));
            }
            reader.skip(header_positions);
        }
        reader.next_file();
    }
    Ok(None)
}
