//! Iteration over commit log records, for background jobs that may block on the disk.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BodyCrc, RecordView};

use super::check::Condition;
use super::scanner;
use super::segments::CommitLog;
use crate::error::{Error, ReadError};
use crate::read_mode::ReadMode;
use crate::record::{self, RecordParseResult, corruption, range_of};

/// The size of a window, the part of the log that is read into memory at once.
const WINDOW_BYTES: usize = 1 << 20;

/// A consecutive part of the log.
pub(crate) enum Piece<'a> {
    /// A record with valid framing. Its checksums have not been verified.
    Record(RecordView<'a>),
    /// The end-of-file blank and the unused rest of its file.
    Blank(Range<PhysicalOffset>),
    /// Bytes that are neither.
    Unframed(Range<PhysicalOffset>),
}

impl Piece<'_> {
    pub(crate) fn range(&self) -> Range<PhysicalOffset> {
        match self {
            Piece::Record(record) => range_of(record),
            Piece::Blank(range) | Piece::Unframed(range) => range.clone(),
        }
    }

    pub(crate) fn condition(&self, log: &CommitLog) -> Condition {
        match self {
            Piece::Record(record) => log.condition_of(record),
            Piece::Blank(_) => Condition::Intact,
            Piece::Unframed(_) => Condition::Damaged,
        }
    }
}

/// Calls `visit` for each record that lies entirely between `from` and `to`, skipping corrupt ones. `from` must be the
/// start of a record or of a file. Returns the offset at which the walk stopped: the end of the last visited record, or
/// a later offset if the walk then skipped corrupt bytes or the end-of-file marker (`Blank`).
pub(crate) fn walk(
    log: &CommitLog,
    from: PhysicalOffset,
    to: PhysicalOffset,
    mut visit: impl FnMut(&RecordView<'_>) -> ControlFlow<()>,
) -> Result<PhysicalOffset, Error> {
    let mut end = from;
    walk_pieces(log, from, to, |piece| {
        // Corrupt bytes that reach `to` do not show that a record starts there.
        if !matches!(&piece, Piece::Unframed(range) if range.end == to) {
            end = piece.range().end;
        }
        Ok(if let Piece::Record(record) = piece { visit(&record) } else { ControlFlow::Continue(()) })
    })?;
    Ok(end)
}

/// Like [`walk`], but visits every piece. No piece spans two files.
pub(crate) fn walk_pieces(
    log: &CommitLog,
    from: PhysicalOffset,
    to: PhysicalOffset,
    mut visit: impl FnMut(Piece<'_>) -> Result<ControlFlow<()>, Error>,
) -> Result<PhysicalOffset, Error> {
    let (mut position, mut window) = (from, Bytes::new());
    while position < to {
        let file_end = log.file_end(position);
        let piece = match record::parse_at(&window, position, BodyCrc::Trust) {
            RecordParseResult::Record(record) => Piece::Record(record),
            RecordParseResult::Blank if corruption::is_end_of_file_blank(&window, position, file_end) => {
                Piece::Blank(position..file_end)
            }
            invalid => {
                if let RecordParseResult::Incomplete { needed } = invalid
                    && let Some(next_window) = read_window(log, position, needed)?
                {
                    window = next_window;
                    continue;
                }
                let end = file_end.min(log.written());
                Piece::Unframed(position..scanner::find_next_valid(log, position, end)?.unwrap_or(end).min(to))
            }
        };
        let next = piece.range().end;
        // A truncation may have removed the position.
        if next > to || next <= position {
            break;
        }
        if visit(piece)?.is_break() {
            return Ok(next);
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
    let len = needed.max(WINDOW_BYTES);
    let read = log.read_up_to(position, end, len, ReadMode::Blocking).or_else(|error| {
        // The records before an unreadable block can still be visited.
        let block = log.first_unreadable_block(position..position + len as i64);
        let end = block.filter(|block| *block - position >= needed as i64).ok_or(error)?;
        log.read_up_to(position, end, len, ReadMode::Blocking)
    });
    match read {
        Ok(bytes) => Ok(bytes.filter(|bytes| bytes.len() >= needed)),
        Err(ReadError::Failed(error)) => Err(error),
        Err(ReadError::WouldBlock) => Ok(None),
    }
}
