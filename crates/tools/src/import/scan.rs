//! Sequential scan of DLedger data files, which distinguishes the real end of the log from corruption. A torn entry (a
//! torn tail) is an incomplete last entry left by a crash. A blank is the marker that ends a file.

use mqcontainer_protocol::dledger_entry::{self, Entry, EntryCorruption, EntryId, HEADER_BYTES, ParsedEntry};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_store::Error;

use super::error::ImportError;
use super::log_files::LogFiles;

/// The position where a scan found no further valid entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScanEnd {
    pub(super) position: PhysicalOffset,
    /// The last valid entry, if any.
    pub(super) last_entry: Option<EntryId>,
    /// The reason why the data at `position` is not a valid entry; `None` if nothing was written there.
    pub(super) corruption: Option<EntryCorruption>,
}

/// A callback that receives each entry and its position.
pub(super) type EntryVisitor<'a> = &'a mut dyn FnMut(&Entry<'_>, PhysicalOffset) -> Result<(), ImportError>;

/// Calls `visit` for every entry from `from`, which must be the start of a file.
pub(super) fn scan_entries(
    files: &LogFiles,
    from: PhysicalOffset,
    visit: EntryVisitor<'_>,
) -> Result<ScanEnd, ImportError> {
    let (mut reader, mut last_entry) = (files.reader(from), None);
    while !reader.is_at_end() {
        let (bytes, position) = (reader.bytes(), reader.position());
        match dledger_entry::parse(&bytes, position, reader.remaining_in_file(), last_entry) {
            ParsedEntry::Entry(entry) => {
                visit(&entry, position)?;
                last_entry = Some(entry.id);
                reader.skip(entry.size());
            }
            ParsedEntry::Blank => reader.next_file(),
            ParsedEntry::Unwritten => return Ok(ScanEnd { position, last_entry, corruption: None }),
            ParsedEntry::Corrupt(corruption) => {
                return Ok(ScanEnd { position, last_entry, corruption: Some(corruption) });
            }
            ParsedEntry::Incomplete { needed } => {
                if !reader.fill(needed)? {
                    return Ok(ScanEnd { position, last_entry, corruption: Some(EntryCorruption::NoBlank) });
                }
            }
        }
    }
    Ok(ScanEnd { position: reader.position(), last_entry, corruption: None })
}

/// Finds the end of the entries by reading only the newest files.
pub(super) fn find_end(files: &LogFiles) -> Result<ScanEnd, ImportError> {
    for file_start in files.file_starts().rev() {
        let mut reader = files.reader(file_start);
        reader.fill(HEADER_BYTES)?;
        if reader.bytes().iter().take(HEADER_BYTES).all(|byte| *byte == 0) {
            continue;
        }
        let end = scan_entries(files, file_start, &mut |_, _| Ok(()))?;
        // If the first entry of this file is torn, the last valid entry is in an earlier file, so the search continues
        // there.
        if end.last_entry.is_some() || file_start == files.start() {
            return Ok(end);
        }
    }
    Ok(ScanEnd { position: files.start(), last_entry: None, corruption: None })
}

/// Returns the position of the first entry after `end` that is newer than the last valid entry. If there is one, the
/// scan stopped at corruption in the middle of the log, because no entry can follow a torn tail.
pub(super) fn find_entry_after(files: &LogFiles, end: &ScanEnd) -> Result<Option<PhysicalOffset>, Error> {
    // Start one byte later, because the corrupt entry at `end` may have a valid header.
    let mut reader = files.reader(end.position + 1);
    while !reader.is_at_end() {
        while reader.remaining_in_file() >= HEADER_BYTES && reader.fill(HEADER_BYTES)? {
            let chunk = reader.bytes();
            // Every index at which a whole header fits into the chunk is a candidate.
            let (bytes, candidate_count) = (&chunk[..], chunk.len() - HEADER_BYTES + 1);
            if bytes.iter().all(|byte| *byte == 0) {
                reader.skip(candidate_count);
                continue;
            }
            let is_later_entry = |index: &usize| {
                let bytes = &bytes[*index..];
                // An entry starts with a small nonzero magic number in four big-endian bytes. Testing for that is cheap
                // and rejects nearly all positions.
                bytes[..3] == [0; 3] && bytes[3] != 0 && {
                    let position = reader.position() + i64::try_from(*index).unwrap_or(0);
                    dledger_entry::looks_like_later_entry(bytes, position, end.last_entry)
                }
            };
            if let Some(index) = (0..candidate_count).find(is_later_entry) {
                return Ok(Some(reader.position() + i64::try_from(index).unwrap_or(0)));
            }
            reader.skip(candidate_count);
        }
        reader.next_file();
    }
    Ok(None)
}
