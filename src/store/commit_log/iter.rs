//! Iteration over commit log records, for background jobs that may block on the disk.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::scanner;
use super::segments::CommitLog;
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::store::error::{Error, ReadError};
use crate::store::read_mode::ReadMode;
use crate::store::record::{self, RecordParseResult};

/// The size of a window, the part of the log that is read into memory at once.
const WINDOW_BYTES: usize = 1 << 20;

/// Calls `visit` for each record that lies entirely between `from` and `to`, skipping corrupt ones. `from` must be the
/// start of a record or of a file. Returns the offset at which the walk stopped: the end of the last visited record, or
/// a later offset if the walk then skipped corrupt bytes or the end-of-file marker (`Blank`).
pub(crate) fn walk(
    log: &CommitLog,
    from: PhysicalOffset,
    to: PhysicalOffset,
    mut visit: impl FnMut(&RecordView<'_>) -> ControlFlow<()>,
) -> Result<PhysicalOffset, Error> {
    let (mut position, mut window) = (from, Bytes::new());
    while position < to {
        let next = match record::parse_at(&window, position, BodyCrc::Trust) {
            RecordParseResult::Record(record) => {
                let next = position + i64::try_from(record.bytes.len()).unwrap_or(i64::MAX - position.0);
                if next <= to && visit(&record).is_break() {
                    return Ok(next);
                }
                next
            }
            RecordParseResult::Blank => PhysicalOffset(log.file_start(position) + log.segment_bytes()),
            RecordParseResult::Incomplete { needed } => match read_window(log, position, needed)? {
                Some(next_window) => {
                    window = next_window;
                    continue;
                }
                None => match scanner::find_next_valid(log, position, to)? {
                    Some(next_valid) => next_valid,
                    None => break,
                },
            },
            RecordParseResult::Invalid(_) => match scanner::find_next_valid(log, position, to)? {
                Some(next_valid) => next_valid,
                None => break,
            },
        };
        if next > to {
            break;
        }
        let consumed = usize::try_from(next - position).unwrap_or(usize::MAX);
        window = if consumed < window.len() { window.slice(consumed..) } else { Bytes::new() };
        position = next;
    }
    Ok(position)
}

/// Reads a window of bytes at `position`. Returns `None` if fewer than `needed` bytes remain in the file or the log.
fn read_window(log: &CommitLog, position: PhysicalOffset, needed: usize) -> Result<Option<Bytes>, Error> {
    let end = log.written();
    match log.read_up_to(position, end, needed.max(WINDOW_BYTES), ReadMode::Blocking) {
        Ok(bytes) => Ok(bytes.filter(|bytes| bytes.len() >= needed)),
        Err(ReadError::Failed(error)) => Err(error),
        Err(ReadError::WouldBlock) => Ok(None),
    }
}
