//! The zero window: a range of written zeros after the end of the commit log, which makes small fsyncs cheaper.
//!
//! Log files are sparse, so an fsync that reaches a new block must also write the file system's metadata. The window
//! allocates many blocks at once, and the fsyncs within it then write only data.
//!
//! The log's only writer writes the zeros between two appends, so they cannot overwrite a record. They have no fsync of
//! their own, which could consume a message's error. Readers and recovery cannot tell them from a hole.
//!
//! A background job would need a lock against appends, and its own fsync. `fallocate` does not help, because the first
//! write to each block still changes metadata. Zeros double the bytes written, which stops paying between 32 and 64 KiB
//! per fsync. A larger window saves little more, and delays one flush for longer. Within the window, a power loss can
//! keep any subset of the unflushed sectors, which recovery assumes of every file system.

use std::io;
use std::ops::Range;

use mqcontainer_env::File;

use crate::files::faults::DISK_BLOCK_BYTES;

/// One fsync writes the whole window, so a larger one would delay the messages of that fsync for longer.
const WINDOW_BYTES: u64 = 256 << 10;

/// The kernel sizes its page cache folios by the write that creates them, and each append dirties a whole folio.
const WRITE_BYTES: usize = 16 << 10;

/// No window is written unless sends may still use this much space. The rest of a disk is left to messages.
pub(crate) const SPACE_FOR_SENDS_MIN: i64 = 16 << 20;

/// Returns the window for a file whose records end at `data_end`. It shares no block with them, and may be empty.
pub(super) fn range_after(data_end: u64, file_bytes: u64) -> Range<u64> {
    let start = data_end.next_multiple_of(DISK_BLOCK_BYTES as u64).min(file_bytes);
    start..(start + WINDOW_BYTES).min(file_bytes)
}

/// Fills `window` with zeros. If that fails, frees the space that they have taken.
pub(super) fn write(file: &dyn File, window: Range<u64>) -> io::Result<()> {
    static ZEROS: [u8; WRITE_BYTES] = [0; WRITE_BYTES];
    let Range { start, end } = window;
    for offset in window.step_by(WRITE_BYTES) {
        let len = usize::try_from(end - offset).map_or(WRITE_BYTES, |rest| rest.min(WRITE_BYTES));
        if let Err(error) = file.write_all_at(offset, &ZEROS[..len]) {
            file.zero(start, end - start)?;
            return Err(error);
        }
    }
    Ok(())
}
