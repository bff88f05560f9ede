//! Iteration over commit log records, for background jobs that may block on the disk. A `View` is a read-only handle to
//! the store.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::record::{self, RecordParseResult};
use super::segments::ReadMode;
use crate::protocol::ids::PhysicalOffset;
use crate::protocol::record::{BodyCrc, RecordView};
use crate::store::error::{Error, ReadError};
use crate::store::read::view::View;
use crate::store::recovery::corruption;
use crate::store::shared::Shared;

/// The size of a window, the part of the log that is read into memory at once.
const WINDOW_BYTES: usize = 1 << 20;

impl View {
    /// Calls `visit` for the records in `range`, stopping after about `max_bytes`. Returns the offset at which to
    /// continue. The range must start at a record or before the start of the log.
    ///
    /// # Errors
    /// Always returns [`ReadError::WouldBlock`] if `read_mode` is `ReadMode::CacheOnly`. Otherwise fails if a read
    /// fails.
    pub fn walk(
        &self,
        range: Range<PhysicalOffset>,
        max_bytes: i64,
        read_mode: ReadMode,
        visit: &mut dyn FnMut(&RecordView<'_>),
    ) -> Result<PhysicalOffset, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let from = range.start.max(self.log_range().0);
        let next = walk(&self.shared, from, range.end, |record| {
            visit(record);
            if record.physical_offset - from < max_bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        // Retention may have deleted the range in the meantime, so never return an offset before the start of the log.
        // If the walk has not advanced, the range has no complete record left, so return the end of the range.
        let next = next.map_err(ReadError::Failed)?.max(self.log_range().0);
        Ok(if next > from { next } else { range.end })
    }
}

/// Calls `visit` for each record that lies entirely between `from` and `to`, skipping corrupt ones. `from` must be the
/// start of a record or of a file. Returns the offset at which the walk stopped: the end of the last visited record, or
/// a later offset if the walk then skipped corrupt bytes or the end-of-file marker (`Blank`).
pub(crate) fn walk(
    shared: &Shared,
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
            RecordParseResult::Blank => PhysicalOffset(shared.log.file_start(position) + shared.log.segment_bytes()),
            RecordParseResult::Incomplete { needed } => match read_window(shared, position, needed)? {
                Some(next_window) => {
                    window = next_window;
                    continue;
                }
                None => match corruption::find_next_valid(&shared.log, position, to)? {
                    Some(next_valid) => next_valid,
                    None => break,
                },
            },
            RecordParseResult::Invalid(_) => match corruption::find_next_valid(&shared.log, position, to)? {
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
fn read_window(shared: &Shared, position: PhysicalOffset, needed: usize) -> Result<Option<Bytes>, Error> {
    let end = shared.log.written();
    match shared.log.read_up_to(position, end, needed.max(WINDOW_BYTES), ReadMode::Blocking) {
        Ok(bytes) => Ok(bytes.filter(|bytes| bytes.len() >= needed)),
        Err(ReadError::Failed(error)) => Err(error),
        Err(ReadError::WouldBlock) => Ok(None),
    }
}
