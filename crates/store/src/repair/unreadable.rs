//! Repeats the failed reads of the commit log, locates the blocks that stay unreadable, and overwrites them with another
//! replica's bytes.
//!
//! A block is overwritten whole, because the kernel must read a block before it can change part of it. For the same
//! reason, a damaged queue file is replaced whole.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::BLANK_SIZE;

use super::STEP_BYTES;
use super::choice::Choice;
use super::compare::Comparison;
use crate::commit_log::damage::unreadable::UnreadableFile;
use crate::commit_log::iter::{Piece, walk_pieces};
use crate::commit_log::scanner;
use crate::commit_log::segments::CommitLog;
use crate::error::Error;
use crate::record::{BYTES_THROUGH_STORE_TIME, range_of};

/// The longest run of blocks that is collected in memory and replaced with one write.
const RUN_BYTES_MAX: i64 = 4 << 20;

/// Removes the files that can be read again from the list, and locates the unreadable blocks of the others.
pub(super) fn probe(log: &CommitLog) {
    for file in log.unreadable.all() {
        let end = file.failed.end.min(log.file_end(PhysicalOffset(file.base))).min(log.written());
        if file.blocks.as_ref().is_some_and(|blocks| is_unreadable(log, blocks.start)) {
            continue;
        }
        match log.first_unreadable_block(file.failed.start..end) {
            Some(block) => log.unreadable.update(locate(log, file, block)),
            None => {
                tracing::info!(path = %log.path_of(file.base).display(), "a failed read of the commit log no longer fails");
                log.unreadable.remove(file.base..file.base + 1);
            }
        }
    }
}

fn is_unreadable(log: &CommitLog, position: PhysicalOffset) -> bool {
    log.first_unreadable_block(position..position + 1).is_some()
}

/// Finds the last whole record before the file's first unreadable block, which is `block` or an earlier one. Another
/// replica must be asked for a record's start, and only a walk from the start of the file proves one.
fn locate(log: &CommitLog, file: UnreadableFile, block: PhysicalOffset) -> UnreadableFile {
    let from = file.readable_until;
    let mut file = UnreadableFile { blocks: None, copy: Bytes::new(), lacks_copy: false, ..file };
    let walked = walk_pieces(log, from, block, |piece| {
        if let Piece::Record(record) = piece {
            file.readable_until = record.physical_offset;
        }
        Ok(if file.readable_until - from < STEP_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    });
    if file.readable_until - from >= STEP_BYTES {
        log.faults().request_job();
        return file;
    }
    let start = walked.err().and_then(|_| log.first_unreadable_block(file.readable_until..block)).unwrap_or(block);
    // The block in which the log ends is left alone, because appends write to it.
    let limit = log.block_of(log.written()).start.min(log.file_end(start)).min(start + RUN_BYTES_MAX);
    let mut end = start;
    while end < limit && is_unreadable(log, end) {
        end = log.block_of(end).end;
    }
    UnreadableFile { blocks: (start < end).then_some(start..end), lacks_copy: start >= limit, ..file }
}

impl Comparison<'_> {
    /// Takes what the copy has of a run of unreadable blocks, and writes the run once it is complete. A copy ends with its
    /// epoch, so even one block can take several. While the run is incomplete, returns where the next copy must start.
    pub(super) fn restore_unreadable(&mut self) -> Result<Option<PhysicalOffset>, Error> {
        let log = self.log();
        let start = self.copy.start;
        let Some(file) = log.unreadable.get(log.file_start(start)) else { return Ok(None) };
        let Some(blocks) = file.blocks.clone().filter(|blocks| (file.readable_until..blocks.end).contains(&start))
        else {
            return Ok(None);
        };
        // The old bytes cannot be set aside, so the record before them must show that the copy is from the same log.
        if start == file.readable_until
            && start < blocks.start
            && !self.copy.bytes.starts_with(&scanner::read(log, start, blocks.start, BYTES_THROUGH_STORE_TIME)?)
        {
            return Ok(Some(start));
        }
        let missing = blocks.start + file.copy.len() as i64..blocks.end;
        let intact = self.intact_part(&missing)?;
        let copy = Bytes::from([&file.copy[..], &intact.bytes].concat());
        if blocks.start + (copy.len() as i64) < blocks.end {
            log.unreadable.update(UnreadableFile { copy, ..file });
            return Ok(Some(intact.end));
        }
        self.effects.has_rewritten_log = true;
        log.overwrite(blocks.start, &copy)?;
        log.damage.count_repaired(intact.records.max(1));
        tracing::warn!(path = %log.path_of(file.base).display(), position = %blocks.start, bytes = copy.len(),
            "replaced unreadable blocks of the commit log with another replica's copy");
        // The next probe also looks behind the run, which may have ended at its size limit.
        let failed = file.failed.start.max(blocks.start)..file.failed.end.max(blocks.end + 1);
        log.unreadable.update(UnreadableFile { failed, blocks: None, copy: Bytes::new(), lacks_copy: false, ..file });
        log.faults().request_job();
        Ok(None)
    }

    fn intact_part(&self, wanted: &Range<PhysicalOffset>) -> Result<IntactPart, Error> {
        let mut part = IntactPart { bytes: Vec::new(), records: 0, end: self.copy.start };
        if self.copy.start > wanted.start {
            return Ok(part);
        }
        while part.end < wanted.end
            && let Some(other) = self.other_at(part.end)
            && (range_of(&other).end <= wanted.start || self.target.choose(None, &other, self.copy)? == Choice::Replace)
        {
            part.end = range_of(&other).end;
            part.records += u64::from(part.end > wanted.start);
        }
        let mut data_end = part.end;
        if part.end < wanted.end && self.has_blank_at(part.end) {
            data_end = part.end + BLANK_SIZE as i64;
            part.end = self.log().file_end(part.end);
        }
        let len_until = |end: PhysicalOffset| usize::try_from(end.min(wanted.end) - wanted.start).unwrap_or(0);
        part.bytes.extend(self.copy.bytes_from(wanted.start).iter().take(len_until(data_end)));
        part.bytes.resize(len_until(part.end), 0);
        Ok(part)
    }
}

/// The beginning of a wanted range, as far as a copy has it intact.
struct IntactPart {
    bytes: Vec<u8>,
    records: u64,
    /// The end of the last record or blank that was examined.
    end: PhysicalOffset,
}
