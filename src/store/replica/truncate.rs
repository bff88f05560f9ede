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
use std::path::PathBuf;
use std::sync::Arc;

use super::quarantine::{self, QuarantineKind};
use crate::env::Disk;
use crate::protocol::ids::{Millis, PhysicalOffset};
use crate::protocol::record::BodyCrc;
use crate::store::commit_log::durable_offset;
use crate::store::commit_log::iter::walk;
use crate::store::commit_log::record::{self, RecordParseResult};
use crate::store::commit_log::segments::ReadMode;
use crate::store::consume_queue::queue::Queue;
use crate::store::error::{AppendError, Error, ReadError};
use crate::store::files::layout;
use crate::store::floors::load::reload_after_truncation;
use crate::store::job::Work;
use crate::store::read::view::store_time_of;
use crate::store::recovery::checkpoint::{Checkpoint, CheckpointExtension};
use crate::store::recovery::truncate_index;
use crate::store::shared::Shared;
use crate::store::store::{Event, Store};
use crate::store::timers;

/// Length of a record header up to and including the store time, allowing for IPv6 hosts.
const RECORD_HEADER_BYTES: usize = 76;

/// The state of an unfinished truncation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Truncation {
    /// Waiting for running jobs to finish. If `quarantine_dir` is set, the discarded records are first copied there.
    Requested { to: PhysicalOffset, quarantine_dir: Option<PathBuf> },
    /// The records to discard are being copied.
    Quarantining { to: PhysicalOffset },
    /// The job that truncates the files is running.
    Running,
}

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

impl Store {
    /// Durably truncates a replica's log to `to`, or to the start of the record that contains `to`, together with the
    /// consume queues and the index. The work runs as a job once the running jobs have finished, and
    /// [`Event::Truncated`] reports the new end. Until then, appends are rejected and no records are added to the
    /// consume queues.
    ///
    /// # Errors
    /// The store is not following a master or has failed; another truncation is in progress; `to` is outside the log;
    /// or the truncation would remove committed records, which only Controller mode allows (`may_truncate_committed`).
    pub fn truncate(&mut self, to: PhysicalOffset) -> Result<(), AppendError> {
        self.request_truncation(to, None)
    }

    /// Like [`Store::truncate`], but first copies the discarded records to a quarantine directory, whose path is
    /// returned. If the copy fails, [`Event::QuarantineFailed`] is emitted and the log is unchanged.
    ///
    /// # Errors
    /// The same as for [`Store::truncate`].
    pub fn quarantine_and_truncate(
        &mut self,
        to: PhysicalOffset,
        kind: QuarantineKind,
        now: Millis,
    ) -> Result<PathBuf, AppendError> {
        let dir = quarantine::quarantine_dir(&self.shared.options.store.root, to, kind, now);
        self.request_truncation(to, Some(dir.clone()))?;
        Ok(dir)
    }

    fn request_truncation(&mut self, to: PhysicalOffset, quarantine_dir: Option<PathBuf>) -> Result<(), AppendError> {
        if let Some(reason) = self.write_failure() {
            return Err(AppendError::StoreFailed(reason.to_owned()));
        }
        if self.is_leading() {
            return Err(AppendError::NotFollowing);
        }
        if self.is_truncating() {
            return Err(AppendError::Busy);
        }
        let (first, end) = (self.shared.log.start(), self.written());
        if to < first || to > end {
            return Err(AppendError::TruncateOutOfRange { to, first, end });
        }
        let committed = self.committed();
        if to < committed && !self.shared.options.may_truncate_committed {
            return Err(AppendError::TruncateBelowCommitted { to, committed });
        }
        self.reset_replication_stream();
        self.truncation = Some(Truncation::Requested { to, quarantine_dir });
        Ok(())
    }

    pub(crate) fn is_truncating(&self) -> bool {
        self.truncation.is_some()
    }

    /// Returns the next job of a requested truncation (the quarantine copy or the truncation itself) and marks it as
    /// running. Returns `None` while another job is running. No other job starts until the truncation is done.
    pub(in crate::store) fn start_truncation_work(&mut self) -> Option<Work> {
        if !self.is_idle() {
            return None;
        }
        let Some(Truncation::Requested { to, quarantine_dir }) = &mut self.truncation else { return None };
        let to = *to;
        if let Some(dir) = quarantine_dir.take() {
            self.truncation = Some(Truncation::Quarantining { to });
            return Some(Work::Quarantine { from: to, dir });
        }
        self.truncation = Some(Truncation::Running);
        Some(Work::Truncate { to, checkpoint: self.maintenance.checkpoint() })
    }

    /// Handles the result of the quarantine copy. If it failed, the truncation is cancelled.
    pub(crate) fn on_quarantined(&mut self, result: Result<(), Error>, events: &mut Vec<Event>) {
        let Some(Truncation::Quarantining { to }) = self.truncation else { return };
        self.truncation = result.is_ok().then_some(Truncation::Requested { to, quarantine_dir: None });
        events.extend(result.err().map(Event::QuarantineFailed));
    }

    /// Returns the store times of the first record at or after `from` and of the newest record, or `None` if there is
    /// no such record. Callers use this to judge the age of the data that a truncation at `from` would discard. To be
    /// safe, an unreadable first record gets time 0 and so counts as old. Blocks on disk I/O.
    #[must_use]
    pub fn store_time_range_from(&self, from: PhysicalOffset) -> Option<(Millis, Millis)> {
        let (log, end) = (&self.shared.log, self.written());
        // Retention may have deleted the file that held `from`.
        let mut position = from.max(log.start());
        while position < end {
            let header = log.read_up_to(position, end, RECORD_HEADER_BYTES, ReadMode::Blocking).ok().flatten();
            let header = header.unwrap_or_default();
            if !matches!(record::parse_at(&header, position, BodyCrc::Trust), RecordParseResult::Blank) {
                let first = store_time_of(&header).unwrap_or(Millis(0));
                return Some((first, self.reput.newest_time().max(first)));
            }
            position = log.file_end(position);
        }
        None
    }

    /// Updates the store's in-memory positions after a truncation has finished.
    pub(crate) fn on_truncated(&mut self, result: &TruncationResult, events: &mut Vec<Event>) {
        // The queue max offsets that the master reported earlier are now outdated. Clearing `reported_ends_position`
        // makes the broker fetch them again.
        (self.truncation, self.reported_ends_position) = (None, None);
        // Records that were already dispatched are gone, so the timer state may refer to them and must be reset.
        if result.end < self.reput.dispatched() {
            self.timers = timers::TimerScheduler::new(&self.shared);
        }
        self.writer.truncate(result.end);
        // In Controller mode, even committed records may have been removed.
        if self.shared.options.may_truncate_committed {
            self.flush.lower_commit_offset(result.end);
        }
        self.flush.truncate(result.end);
        self.reput.truncate(result.end);
        self.maintenance.truncate(result);
        self.reset_replication_stream();
        events.push(Event::Truncated(result.end));
    }
}

/// Performs the truncation. Nothing else may write to the store meanwhile.
pub(crate) fn truncate(
    shared: &Arc<Shared>,
    disk: &dyn Disk,
    to: PhysicalOffset,
    checkpoint: Checkpoint,
) -> Result<TruncationResult, Error> {
    let end = record_boundary(shared, to)?;
    shared.truncate(end);
    let (dropped_queue_entries, shortened_queues) = truncate_queues(shared, end)?;
    let checkpoint = lower_checkpoint(shared, disk, end, checkpoint)?;
    durable_offset::lower(disk, &durable_offset::path(&shared.options.store), end)?;
    timers::invalidate_timer_log_if_stale(shared, disk, end)?;
    erase_after(shared, disk, end)?;
    for queue in &shortened_queues {
        shared.queues.erase_stale_entries(disk, queue)?;
    }
    let (truncated_index_files, deleted_index_files) = truncate_index(&shared.index, disk, end)?;
    reload_after_truncation(shared, disk, end)?;
    Ok(TruncationResult { end, checkpoint, dropped_queue_entries, truncated_index_files, deleted_index_files })
}

/// Returns the last record boundary at or before `to`.
pub(super) fn record_boundary(shared: &Shared, to: PhysicalOffset) -> Result<PhysicalOffset, Error> {
    let written = shared.log.written();
    // If a valid record starts at `to`, there is no need to scan the file from its start.
    let data = match shared.log.read_up_to(to, written, 1 << 20, ReadMode::Blocking) {
        Ok(data) => data.unwrap_or_default(),
        Err(ReadError::Failed(error)) => return Err(error),
        Err(ReadError::WouldBlock) => bytes::Bytes::new(),
    };
    if to == written || matches!(record::parse_at(&data, to, BodyCrc::Check), RecordParseResult::Record(_)) {
        return Ok(to);
    }
    walk(shared, PhysicalOffset(shared.log.file_start(to)), to, |_| ControlFlow::Continue(()))
}

/// Truncates the queues in memory. Returns the number of buffered entries dropped and the queues that became shorter.
fn truncate_queues(shared: &Shared, end: PhysicalOffset) -> Result<(usize, Vec<Arc<Queue>>), Error> {
    let (mut dropped_queue_entries, mut shortened_queues) = (0, Vec::new());
    for queue in shared.queues.all() {
        if let Some(offset) = shared.queues.first_offset_at_or_after(&queue, end)? {
            dropped_queue_entries += queue.truncate(offset);
            shortened_queues.push(queue);
        }
    }
    Ok((dropped_queue_entries, shortened_queues))
}

/// Lowers the checkpoint, the saved position up to which the queues are durable, to `end` if it is higher. This is
/// safe, because the queues still hold all records before `end`.
fn lower_checkpoint(
    shared: &Shared,
    disk: &dyn Disk,
    end: PhysicalOffset,
    checkpoint: Checkpoint,
) -> Result<Checkpoint, Error> {
    if checkpoint.queues_flushed_up_to <= end {
        return Ok(checkpoint);
    }
    // A checkpoint also stores the sum of the queues' max offsets at its position. That sum is not known for `end`.
    let lowered =
        Checkpoint { extension: Some(CheckpointExtension { max_offset_sum: None }), ..checkpoint.lowered_to(end) };
    lowered.save(disk, &shared.options.store.checkpoint())?;
    Ok(lowered)
}

/// Erases the log after `end`.
fn erase_after(shared: &Shared, disk: &dyn Disk, end: PhysicalOffset) -> Result<(), Error> {
    let (log, dir) = (&shared.log, &shared.options.store.commit_log);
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
