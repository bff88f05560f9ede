//! Cutting the end of the log back: a follower has records that its new master has not (Java:
//! `DefaultMessageStore.truncateFiles`, which only moves positions in memory, so that a crash brings the records back).
//!
//! ```text
//! (what a master has not is copied to a folder of its own: quarantine.rs)
//! readers stop at the cut -> checkpoint lowered -> zeros from the cut on, synced -> later files deleted, newest first
//!                         -> queue files erased, synced -> index cut
//! ```
//!
//! The checkpoint goes first: were the zeros there and the checkpoint still behind them, recovery would begin behind the hole.
//! A crash before the zeros leaves the log as it was; one after them leaves it cut, and recovery does the rest.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use super::quarantine;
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
use crate::store::job::Work;
use crate::store::read::view::store_time_of;
use crate::store::recovery::checkpoint::{Checkpoint, CheckpointExtension};
use crate::store::recovery::truncate_index;
use crate::store::shared::Shared;
use crate::store::store::{Event, Store};
use crate::store::timers;

/// Store time and whatever comes before it: both hosts may be IPv6.
const RECORD_HEADER_BYTES: usize = 76;

/// A cut that is not done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Truncation {
    /// It waits for the jobs that run; what goes is kept in the folder first, if there is one.
    Requested {
        to: PhysicalOffset,
        quarantine_dir: Option<PathBuf>,
    },
    /// What goes is being copied.
    Quarantining {
        to: PhysicalOffset,
    },
    Running,
}

/// What a cut did.
pub(crate) struct TruncationResult {
    /// The log ends here.
    pub(crate) end: PhysicalOffset,
    /// The checkpoint that is on disk.
    pub(crate) checkpoint: Checkpoint,
    /// Units that have left memory.
    pub(crate) dropped_units: usize,
    /// Index files that were shortened and are not synced.
    pub(crate) index_changed: Vec<u64>,
    pub(crate) index_deleted: Vec<u64>,
}

impl Store {
    /// Cuts the end of a copy back to `to`, or to the start of the record that holds `to`: records, their places in queues
    /// and their keys are gone, durably. A job does it, after those that run; [`Event::Truncated`] says where the log ends.
    /// Until then no bytes are taken and nothing is dispatched.
    ///
    /// # Errors
    /// The store does not follow a master, has failed or is stopping, another cut is not done, `to` is not in the log, or a group has
    /// committed what would go.
    pub fn truncate(&mut self, to: PhysicalOffset) -> Result<(), AppendError> {
        self.request_truncation(to, None)
    }

    /// As [`Store::truncate`], after what goes was copied to a folder of its own, which is returned. [`Event::QuarantineFailed`] when that did
    /// not work: the log is as it was then.
    ///
    /// # Errors
    /// As [`Store::truncate`].
    pub fn quarantine_and_truncate(&mut self, to: PhysicalOffset, now: Millis) -> Result<PathBuf, AppendError> {
        let dir = quarantine::quarantine_dir(&self.shared.options.store.root, to, now);
        self.request_truncation(to, Some(dir.clone()))?;
        Ok(dir)
    }

    fn request_truncation(&mut self, to: PhysicalOffset, quarantine_dir: Option<PathBuf>) -> Result<(), AppendError> {
        if let Some(reason) = self.poisoned() {
            return Err(AppendError::Poisoned(reason.to_owned()));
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
        if to < committed && !self.shared.options.revocable_commits {
            return Err(AppendError::TruncateBelowCommitted { to, committed });
        }
        self.restart_stream();
        self.truncation = Some(Truncation::Requested { to, quarantine_dir });
        Ok(())
    }

    pub(crate) fn is_truncating(&self) -> bool {
        self.truncation.is_some()
    }

    /// The cut, once it is alone; no other job starts before it is done.
    pub(in crate::store) fn truncation_work(&mut self) -> Option<Work> {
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

    /// What goes was copied, or could not be: then it stays.
    pub(crate) fn on_quarantined(&mut self, result: Result<(), Error>, events: &mut Vec<Event>) {
        let Some(Truncation::Quarantining { to }) = self.truncation else { return };
        self.truncation = result.is_ok().then_some(Truncation::Requested { to, quarantine_dir: None });
        events.extend(result.err().map(Event::QuarantineFailed));
    }

    /// The store times of the first record at `from` or behind it, and of the newest one; none when there is no such record. One that cannot be
    /// read counts as old, since nobody knows what would go. Blocks.
    #[must_use]
    pub fn store_time_range_from(&self, from: PhysicalOffset) -> Option<(Millis, Millis)> {
        let (log, end) = (&self.shared.log, self.written());
        // Retention may have deleted what stood there.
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

    /// The cut is done: the owner's positions follow.
    pub(crate) fn on_truncated(&mut self, result: &TruncationResult, events: &mut Vec<Event>) {
        (self.truncation, self.reported_ends_position) = (None, None);
        if result.end < self.reput.dispatched() {
            self.timers = timers::TimerScheduler::new(&self.shared);
        }
        self.writer.truncate(result.end);
        if self.shared.options.revocable_commits {
            self.flush.revoke(result.end);
        }
        self.flush.truncate(result.end);
        self.reput.truncate(result.end);
        self.maintenance.truncate(result);
        self.restart_stream();
        events.push(Event::Truncated(result.end));
    }
}

/// Does the cut; nobody else writes to the store meanwhile.
pub(crate) fn truncate(
    shared: &Shared,
    disk: &dyn Disk,
    to: PhysicalOffset,
    checkpoint: Checkpoint,
) -> Result<TruncationResult, Error> {
    let end = record_boundary(shared, to)?;
    shared.truncate(end);
    let (units, shortened) = truncate_queues(shared, end)?;
    let checkpoint = lower_checkpoint(shared, disk, end, checkpoint)?;
    durable_offset::lower(disk, &durable_offset::path(&shared.options.store), end)?;
    timers::truncate(shared, disk, end)?;
    erase_after(shared, disk, end)?;
    for queue in &shortened {
        shared.queues.trim(disk, queue)?;
    }
    let (index_changed, index_deleted) = truncate_index(&shared.index, disk, end)?;
    Ok(TruncationResult { end, checkpoint, dropped_units: units, index_changed, index_deleted })
}

/// The newest start of a record at or before `to`.
fn record_boundary(shared: &Shared, to: PhysicalOffset) -> Result<PhysicalOffset, Error> {
    let written = shared.log.written();
    // A record that knows its place saves reading its file.
    let header = match shared.log.read_up_to(to, written, 1 << 20, ReadMode::Blocking) {
        Ok(header) => header.unwrap_or_default(),
        Err(ReadError::Failed(error)) => return Err(error),
        Err(ReadError::WouldBlock) => bytes::Bytes::new(),
    };
    if to == written || matches!(record::parse_at(&header, to, BodyCrc::Check), RecordParseResult::Record(_)) {
        return Ok(to);
    }
    walk(shared, PhysicalOffset(shared.log.base_of(to)), to, |_| ControlFlow::Continue(()))
}

/// Cuts the queues in memory. Returns how many units that had, and the queues that are shorter now.
fn truncate_queues(shared: &Shared, end: PhysicalOffset) -> Result<(usize, Vec<Arc<Queue>>), Error> {
    let (mut units, mut shortened) = (0, Vec::new());
    for queue in shared.queues.all() {
        if let Some(offset) = shared.queues.first_offset_at_or_after(&queue, end)? {
            units += queue.truncate(offset);
            shortened.push(queue);
        }
    }
    Ok((units, shortened))
}

/// All records before the end that the checkpoint vouched for are in the queues still.
fn lower_checkpoint(
    shared: &Shared,
    disk: &dyn Disk,
    end: PhysicalOffset,
    checkpoint: Checkpoint,
) -> Result<Checkpoint, Error> {
    if checkpoint.queues_position <= end {
        return Ok(checkpoint);
    }
    let lowered =
        Checkpoint { extension: Some(CheckpointExtension { message_count: None }), ..checkpoint.lowered_to(end) };
    lowered.save(disk, &shared.options.store.checkpoint())?;
    Ok(lowered)
}

/// Erases the log behind its end.
fn erase_after(shared: &Shared, disk: &dyn Disk, end: PhysicalOffset) -> Result<(), Error> {
    let (log, dir) = (&shared.log, &shared.options.store.commit_log);
    let base = log.base_of(end);
    let entries = disk.list(dir).map_err(Error::io("list", dir))?;
    let mut later_files: Vec<i64> = entries.iter().filter_map(|entry| layout::parse_offset_name(&entry.name)).collect();
    later_files.retain(|file| *file >= base);
    later_files.sort();
    if later_files.first() == Some(&base) {
        let path = log.path_of(base);
        let file = log.open(base)?;
        let file_offset = (end.0 - base).unsigned_abs();
        let rest = log.segment_bytes().unsigned_abs() - file_offset;
        file.zero(file_offset, rest).map_err(Error::io("erase the end of", &path))?;
        file.sync().map_err(Error::io("sync", &path))?;
        later_files.remove(0);
    }
    later_files.iter().rev().try_for_each(|file| log.remove(*file))
}
