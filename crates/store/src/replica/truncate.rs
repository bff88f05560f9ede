//! Truncation of a follower's log when it has records that its new master lacks. Java's
//! `DefaultMessageStore.truncateFiles` only moves positions in memory, so a crash brings the records back. Here
//! truncation is durable.
//!
//! ```text
//! (optionally, the records to discard are first copied to a separate directory: quarantine.rs)
//! readers stop at the new end -> lower the checkpoint -> delete later files, newest first
//!     -> zero and fsync the rest of the file -> trim and fsync the queue files -> truncate the index
//! ```
//!
//! The checkpoint is lowered first, because recovery scans the log from there and would not find a new end that lies
//! before the checkpoint. Later files are deleted before the zeroing, because recovery would treat zeros that are
//! followed by a valid file as corruption and would keep that file's records. A crash at any point thus leaves a prefix
//! of the old log.

use std::ops::ControlFlow;
use std::sync::Arc;

use mqcontainer_config::StoreOptions;
use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::BodyCrc;

use crate::checkpoint::{Checkpoint, CheckpointExtension};
use crate::commit_log::durable_offset;
use crate::commit_log::iter::walk;
use crate::commit_log::segments::CommitLog;
use crate::consume_queue::queue::Queue;
use crate::consume_queue::table::QueueTable;
use crate::error::{Error, ReadError};
use crate::files::layout;
use crate::index::Index;
use crate::index::load::truncate_index;
use crate::read_mode::ReadMode;
use crate::record::{self, RecordParseResult};
use crate::timers;

/// The result of a truncation.
pub(crate) struct TruncationResult {
    /// The new end of the log.
    pub(crate) end: PhysicalOffset,
    /// The checkpoint that is on disk.
    pub(crate) checkpoint: Checkpoint,
    /// Number of buffered consume queue entries that were dropped.
    pub(crate) dropped_queue_entries: usize,
    /// Names (creation timestamps) of the index files that were truncated and not yet fsynced.
    pub(crate) truncated_index_files: Vec<u64>,
    /// Names of the index files that were deleted.
    pub(crate) deleted_index_files: Vec<u64>,
}

/// Truncates the files to `end`, which must be a record boundary at which readers already stop. Nothing else may write
/// to the store meanwhile.
pub(crate) fn truncate(
    store: &StoreOptions,
    log: &CommitLog,
    queues: &QueueTable,
    index: &Index,
    disk: &dyn Disk,
    end: PhysicalOffset,
    checkpoint: Checkpoint,
) -> Result<TruncationResult, Error> {
    let (dropped_queue_entries, shortened_queues) = truncate_queues(queues, end)?;
    let checkpoint = lower_checkpoint(store, queues, disk, end, checkpoint)?;
    durable_offset::lower(disk, &durable_offset::path(store), end)?;
    timers::invalidate_timer_log_if_stale(store, queues, disk, end)?;
    erase_after(store, log, disk, end)?;
    log.damage.remove_within(end..PhysicalOffset(i64::MAX));
    log.damage.save(disk, &store.lost_messages())?;
    for queue in &shortened_queues {
        queues.erase_stale_entries(disk, queue)?;
    }
    let (truncated_index_files, deleted_index_files) = truncate_index(index, disk, end)?;
    Ok(TruncationResult { end, checkpoint, dropped_queue_entries, truncated_index_files, deleted_index_files })
}

/// Returns the last record boundary at or before `to`.
pub(crate) fn record_boundary(log: &CommitLog, to: PhysicalOffset) -> Result<PhysicalOffset, Error> {
    let written = log.written();
    // If a valid record starts at `to`, there is no need to scan the file from its start.
    let data = match log.read_up_to(to, written, 1 << 20, ReadMode::Blocking) {
        Ok(data) => data.unwrap_or_default(),
        Err(ReadError::Failed(error)) => return Err(error),
        Err(ReadError::WouldBlock) => bytes::Bytes::new(),
    };
    if to == written || matches!(record::parse_at(&data, to, BodyCrc::Check), RecordParseResult::Record(_)) {
        return Ok(to);
    }
    walk(log, PhysicalOffset(log.file_start(to)), to, |_| ControlFlow::Continue(()))
}

/// Truncates the queues in memory. Returns the number of buffered entries dropped and the queues that became shorter.
fn truncate_queues(queues: &QueueTable, end: PhysicalOffset) -> Result<(usize, Vec<Arc<Queue>>), Error> {
    let (mut dropped_queue_entries, mut shortened_queues) = (0, Vec::new());
    for queue in queues.all() {
        queue.set_jump(queue.sequence().jump.filter(|jump| jump.position < end));
        if let Some(offset) = queues.first_offset_at_or_after(&queue, end)? {
            dropped_queue_entries += queue.truncate(offset);
            shortened_queues.push(queue);
        }
    }
    Ok((dropped_queue_entries, shortened_queues))
}

/// Lowers the checkpoint, the saved position up to which the queues are durable, to `end` if it is higher. This is
/// safe, because the queues still hold all records before `end`.
fn lower_checkpoint(
    store: &StoreOptions,
    queues: &QueueTable,
    disk: &dyn Disk,
    end: PhysicalOffset,
    checkpoint: Checkpoint,
) -> Result<Checkpoint, Error> {
    if checkpoint.queues_flushed_up_to <= end {
        return Ok(checkpoint);
    }
    // The queues in memory are already truncated. Their sum lacks those of deleted topics, whose files may still exist.
    let max_offset_sum = queues.pending_deletions().is_empty().then(|| queues.max_offset_sum());
    let lowered = Checkpoint { extension: Some(CheckpointExtension { max_offset_sum }), ..checkpoint.lowered_to(end) };
    lowered.save(disk, &store.checkpoint())?;
    Ok(lowered)
}

/// Erases the log after `end`.
fn erase_after(store: &StoreOptions, log: &CommitLog, disk: &dyn Disk, end: PhysicalOffset) -> Result<(), Error> {
    let dir = &store.commit_log;
    let end_file_start = log.file_start(end);
    let entries = disk.list(dir).map_err(Error::io("list", dir))?;
    let mut later_file_starts: Vec<i64> =
        entries.iter().filter_map(|entry| layout::parse_offset_name(&entry.name)).collect();
    let has_end_file = later_file_starts.contains(&end_file_start);
    later_file_starts.retain(|file| *file > end_file_start);
    later_file_starts.sort();
    later_file_starts.iter().rev().try_for_each(|file| log.remove_segment(*file))?;
    if has_end_file {
        let path = log.path_of(end_file_start);
        let file = log.open_segment(end_file_start)?;
        let file_offset = (end.0 - end_file_start).unsigned_abs();
        let rest = log.segment_bytes().unsigned_abs() - file_offset;
        file.zero(file_offset, rest).map_err(Error::io("erase the end of", &path))?;
        file.sync().map_err(Error::io("sync", &path))?;
    }
    Ok(())
}
