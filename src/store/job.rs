//! Jobs: the store's blocking work. The store decides what should run. The task that owns the store runs each job where
//! blocking is allowed and passes the result back.
//!
//! A queue's tail is its newest entries (units), which are in memory and not yet in a file. A segment is one commit log
//! file, and its base is the offset at which it starts. Dispatch adds commit log records to the consume queues and the
//! index.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use super::archive::work::{Step, StepResult};
use super::commit_log::durable_offset;
use super::commit_log::segments::ReadMode;
use super::consume_queue::next_offsets::{self, NextOffsets};
use super::consume_queue::queue::{Queue, TailSelection};
use super::consume_queue::table::QueueFile;
use super::error::{Error, ReadError};
use super::floors;
use super::index;
use super::recovery::checkpoint::Checkpoint;
use super::replica::quarantine;
use super::replica::truncate::{self, TruncationResult};
use super::retention::disk_usage::{DiskCheckInput, DiskReport, check_disk};
use super::retention::{reserve, saved_clock};
use super::shared::Shared;
use super::timers::{TimerStep, TimerStepResult};
use crate::env::{DeviceId, Disk, JobLength, LockGuard};
use crate::protocol::ids::{Millis, PhysicalOffset};

use super::commit_log::append::Chunk;

/// With more queue files than this, one sync of the whole file system replaces the individual fsyncs.
const INDIVIDUAL_FSYNCS_MAX: usize = 64;

/// With more queues than this, a job that may visit each queue's files counts as long. Creating the directories and the
/// first file of a queue can take a millisecond.
const SHORT_JOB_QUEUES_MAX: u64 = 256;

/// One piece of blocking work. Jobs of one store may run concurrently and finish in any order.
#[must_use]
pub struct Job {
    pub(super) shared: Arc<Shared>,
    pub(super) log_sync_device: Option<DeviceId>,
    pub(super) work: Work,
}

/// The result of a [`Job`].
#[must_use]
pub struct JobDone {
    pub(super) result: WorkResult,
}

impl JobDone {
    /// Returns whether this is the result of a disk usage check, from which retention decides which files to delete.
    #[must_use]
    pub fn is_disk_check(&self) -> bool {
        matches!(self.result, WorkResult::CheckDisk(_))
    }
}

/// What a job does.
pub(super) enum Work {
    /// Fsync a range of the commit log.
    SyncLog {
        from: PhysicalOffset,
        to: PhysicalOffset,
        /// Whether to save `to` afterwards in the `durable` file, which tells recovery how much of the log is certainly
        /// on disk.
        saves_durable_offset: bool,
    },
    /// Create a commit log file before it is needed.
    CreateSegment { base: i64 },
    /// Write in-memory queue entries and index keys to their files.
    WriteTails(WriteTails),
    /// Read records back from the log for dispatch, because they did not fit in the buffer of undispatched records.
    ReadBack { from: PhysicalOffset, to: PhysicalOffset, len: usize },
    /// Check the ages of the log files and the disk usage, for retention.
    CheckDisk(DiskCheckInput),
    /// Delete the oldest commit log files, and the queue and index files that point into them. `segments` holds their
    /// bases, and `log_start` is the new start of the log.
    DeleteSegments { segments: Vec<i64>, log_start: PhysicalOffset },
    /// Delete queue and index files that point only into deleted log files.
    CleanQueues { log_start: PhysicalOffset },
    /// Raise the min offsets of the queues whose topic has a new floor.
    ApplyFloors,
    /// Delete the queues of topics.
    DeleteTopics { topics: Vec<String>, checkpoint: Checkpoint },
    /// Save the max offsets of the queues, as another broker reported them when its commit log ended at
    /// `reported_log_end`. A replica needs them for queues that have no message in its own log.
    SaveQueueEnds { reported_log_end: PhysicalOffset },
    /// Scan the undispatched records for the next offset of each queue, when a slave becomes master. `deleted` maps
    /// each deleted topic to the log's end at its deletion.
    ScanNextOffsets { from: PhysicalOffset, to: PhysicalOffset, deleted: HashMap<String, PhysicalOffset> },
    /// Copy the end of the log to the quarantine directory before a truncation, so that an operator can still recover
    /// the discarded messages.
    Quarantine { from: PhysicalOffset, dir: PathBuf },
    /// Truncate the log.
    Truncate { to: PhysicalOffset, checkpoint: Checkpoint },
    /// Run one batch of timer wheel work.
    TimerStep(Box<TimerStep>),
    /// Run one step of the archive's work.
    Archive(Box<Step>),
    /// Flush and close the store. This is the last job.
    Stop(StopWork),
}

/// The work of writing in-memory queue entries and index keys to their files, optionally followed by a checkpoint.
pub(super) struct WriteTails {
    /// The queue tails to write. `None` if the store has failed or only index keys are to be written.
    pub(super) queues: Option<TailSelection>,
    /// If set, pending index keys are written too, and this is the name for a new index file if one is needed.
    pub(super) new_index_file_name: Option<u64>,
    pub(super) checkpoint_work: Option<CheckpointWork>,
}

/// Fsyncs all queue and index files written so far, then saves the checkpoint.
pub(super) struct CheckpointWork {
    pub(super) queue_files: Vec<QueueFile>,
    /// The names (creation timestamps) of the index files to fsync.
    pub(super) index_files: Vec<u64>,
    /// Queues that were truncated or reset to start at a new offset, and whose files still hold dropped entries that
    /// must be erased.
    pub(super) queues_to_trim: Vec<Arc<Queue>>,
    /// The checkpoint to save. The job fills in its `index_time` after it has fsynced the index.
    pub(super) checkpoint: Checkpoint,
}

/// The work of shutting the store down.
pub(super) struct StopWork {
    /// The start and end of the part of the commit log that still needs an fsync.
    pub(super) sync_range: (PhysicalOffset, PhysicalOffset),
    pub(super) tails: WriteTails,
    /// The final step of the timer wheel, which saves its files.
    pub(super) final_timer_step: Option<Box<TimerStep>>,
    /// Whether all records that are ready for dispatch are in their queues, so that the next startup needs no crash
    /// recovery.
    pub(super) is_clean: bool,
    /// The lock on the store's directories, released when everything is on disk.
    pub(super) lock: Option<Box<dyn LockGuard>>,
}

/// The result of the `Work` variant with the same name.
pub(super) enum WorkResult {
    SyncLog(Result<(), Error>),
    CreateSegment(Result<i64, Error>),
    WriteTails(TailsWritten),
    ReadBack(Result<Option<Chunk>, Error>),
    CheckDisk(Result<DiskReport, Error>),
    DeleteSegments {
        deleted: usize,
        result: Result<(), Error>,
    },
    CleanQueues(Result<(), Error>),
    ApplyFloors,
    /// The checkpoint as the job has updated it, and the result of the deletion.
    DeleteTopics((Checkpoint, Result<(), Error>)),
    SaveQueueEnds(Result<PhysicalOffset, Error>),
    ScanNextOffsets(Result<NextOffsets, Error>),
    Quarantine(Result<(), Error>),
    Truncate(Result<TruncationResult, Error>),
    TimerStep(Box<TimerStepResult>),
    Archive(StepResult),
    Stop(Result<(), Error>),
}

/// The result of `WriteTails`. After a failure, the unwritten data stays in memory.
pub(super) struct TailsWritten {
    /// Number of queue entries that were written and removed from memory.
    pub(super) unit_count: usize,
    /// Files that were written but not yet fsynced.
    pub(super) files: Vec<QueueFile>,
    pub(super) index: Option<index::IndexWriteResult>,
    /// The checkpoint that is on disk now.
    pub(super) saved_checkpoint: Option<Checkpoint>,
    pub(super) failure: Option<Error>,
}

impl Job {
    /// Returns the storage device that holds the log if this job only fsyncs the log, and `None` for any other job. One
    /// sync of the device can replace such jobs of several brokers: see [`Job::complete_as_synced`].
    #[must_use]
    pub fn log_sync_device(&self) -> Option<DeviceId> {
        self.log_sync_device
    }

    /// Returns whether the job can wait for a bucket or another replica, and so must not run on the I/O pool. Such a job
    /// returns at once after [`super::Store::cancel_archive_work`].
    #[must_use]
    pub fn is_archive_step(&self) -> bool {
        matches!(self.work, Work::Archive(_))
    }

    /// Returns how long the job can run. The jobs of a role change or a shutdown always count as short, so that they
    /// do not wait for the maintenance of other brokers.
    #[must_use]
    pub fn length(&self) -> JobLength {
        let visits_queues = matches!(
            self.work,
            Work::WriteTails(_)
                | Work::DeleteSegments { .. }
                | Work::CleanQueues { .. }
                | Work::DeleteTopics { .. }
                | Work::ApplyFloors
        );
        if visits_queues && self.shared.queues.created_count() > SHORT_JOB_QUEUES_MAX {
            JobLength::Long
        } else {
            JobLength::Short
        }
    }

    /// Returns a short name for the job, for diagnostics and tests.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self.work {
            Work::SyncLog { .. } => "sync log",
            Work::CreateSegment { .. } => "create log file",
            Work::WriteTails(_) => "write queues",
            Work::ReadBack { .. } => "read log",
            Work::CheckDisk(_) => "check disk usage",
            Work::DeleteSegments { .. } => "delete files",
            Work::CleanQueues { .. } => "clean queues",
            Work::ApplyFloors => "apply floors",
            Work::DeleteTopics { .. } => "delete topics",
            Work::SaveQueueEnds { .. } => "save queue ends",
            Work::ScanNextOffsets { .. } => "count queues",
            Work::Quarantine { .. } => "quarantine log",
            Work::Truncate { .. } => "truncate log",
            Work::TimerStep(_) => "turn timer wheel",
            Work::Archive(_) => "archive",
            Work::Stop(_) => "stop",
        }
    }

    /// Returns the job's result without running it. The whole [`Job::log_sync_device`] must have been synced since the
    /// job was created.
    pub fn complete_as_synced(self) -> JobDone {
        assert!(self.log_sync_device.is_some(), "a device sync cannot replace the job '{}'", self.name());
        JobDone { result: WorkResult::SyncLog(Ok(())) }
    }

    /// Runs the job. May block for a long time.
    pub fn run(self, disk: &dyn Disk) -> JobDone {
        let shared = self.shared.as_ref();
        let result = match self.work {
            Work::SyncLog { from, to, saves_durable_offset } => {
                let synced = sync_log(shared, from, to);
                let path = durable_offset::path(&shared.options.store);
                WorkResult::SyncLog(
                    synced.and_then(
                        |()| if saves_durable_offset { durable_offset::save(disk, &path, to) } else { Ok(()) },
                    ),
                )
            }
            Work::CreateSegment { base } => WorkResult::CreateSegment(shared.log.create_segment(base).map(|_| base)),
            Work::WriteTails(tails) => WorkResult::WriteTails(tails.run(shared, disk)),
            Work::ReadBack { from, to, len } => WorkResult::ReadBack(read_back(shared, from, to, len)),
            Work::CheckDisk(input) => {
                // Retry any failed save of the max offsets of queues whose messages have all expired.
                shared.queues.ends_file.save_expired(disk, &shared.queues, None);
                saved_clock::save_if_due(shared, disk);
                WorkResult::CheckDisk(check_disk(shared, disk, input))
            }
            Work::DeleteSegments { segments, log_start } => {
                let mut deleted = 0;
                let result = delete_segments(shared, disk, &segments, log_start, &mut deleted);
                WorkResult::DeleteSegments { deleted, result }
            }
            Work::CleanQueues { log_start } => WorkResult::CleanQueues(clean_queues(shared, disk, log_start)),
            Work::ApplyFloors => {
                floors::apply(shared);
                floors::load::save_snapshot_if_due(shared, disk);
                WorkResult::ApplyFloors
            }
            Work::DeleteTopics { topics, mut checkpoint } => {
                let result = delete_topics(shared, disk, &topics, &mut checkpoint);
                WorkResult::DeleteTopics((checkpoint, result))
            }
            Work::SaveQueueEnds { reported_log_end } => {
                WorkResult::SaveQueueEnds(shared.queues.ends_file.save(disk, &shared.queues).map(|()| reported_log_end))
            }
            Work::ScanNextOffsets { from, to, deleted } => {
                WorkResult::ScanNextOffsets(next_offsets::scan_next_offsets(shared, from, to, &deleted))
            }
            Work::Quarantine { from, dir } => {
                WorkResult::Quarantine(quarantine::quarantine_tail(shared, disk, from, &dir))
            }
            Work::Truncate { to, checkpoint } => {
                WorkResult::Truncate(truncate::truncate(&self.shared, disk, to, checkpoint))
            }
            Work::TimerStep(step) => WorkResult::TimerStep(Box::new(step.run(disk))),
            Work::Archive(step) => WorkResult::Archive(step.run(&self.shared, disk)),
            Work::Stop(stop) => WorkResult::Stop(stop.run(shared, disk)),
        };
        JobDone { result }
    }
}

pub(super) fn sync_log(shared: &Shared, from: PhysicalOffset, to: PhysicalOffset) -> Result<(), Error> {
    let log = &shared.log;
    let mut base = log.file_start(from);
    while base < to.0 {
        log.open_segment(base)?.sync().map_err(Error::io("sync", &log.path_of(base)))?;
        base += log.segment_bytes();
    }
    Ok(())
}

impl WriteTails {
    pub(super) fn run(self, shared: &Shared, disk: &dyn Disk) -> TailsWritten {
        let mut written =
            TailsWritten { unit_count: 0, files: Vec::new(), index: None, saved_checkpoint: None, failure: None };
        written.failure = self.try_run(shared, disk, &mut written).err();
        written
    }

    fn try_run(self, shared: &Shared, disk: &dyn Disk, written: &mut TailsWritten) -> Result<(), Error> {
        if let Some(selection) = self.queues {
            write_queues(shared, disk, selection, written)?;
        }
        if let Some(name) = self.new_index_file_name
            && shared.index.pending_count() > 0
        {
            written.index = Some(shared.index.write(disk, name)?);
        }
        let Some(mut checkpoint_work) = self.checkpoint_work else { return Ok(()) };
        checkpoint_work.queue_files.extend(written.files.iter().cloned());
        checkpoint_work.index_files.extend(written.index.iter().flat_map(|index| index.written_files.iter().copied()));
        written.saved_checkpoint = Some(checkpoint_work.run(shared, disk, written.index.as_ref())?);
        written.files = Vec::new();
        Ok(())
    }
}

/// Writes the selected tails and frees their memory. The memory is freed in the job, because freeing the tails of tens
/// of thousands of queues would stall the task that owns the store.
fn write_queues(
    shared: &Shared,
    disk: &dyn Disk,
    selection: TailSelection,
    written: &mut TailsWritten,
) -> Result<(), Error> {
    // Each selection (all tails, or only long ones) has a write list: the queues that are waiting to be written.
    let queues = shared.queues.take_write_list(selection);
    for (index, queue) in queues.iter().enumerate() {
        if shared.queues.is_pending_deletion(&queue.topic) {
            shared.queues.add_to_write_lists(queue, queue.mark_write_skipped(selection));
            continue;
        }
        let Some(write) = queue.prepare_write(selection) else { continue };
        match shared.queues.write(disk, &write) {
            Ok(files) => {
                written.unit_count += queue.complete_write(&write, files.first().map_or(0, |file| file.file_start));
                written.files.extend(files.into_iter().map(|file| QueueFile { queue: Arc::clone(queue), file }));
            }
            Err(error) => {
                // Put this queue and the remaining ones back on the write list, since they were all taken from it.
                queues[index..]
                    .iter()
                    .for_each(|queue| shared.queues.add_to_write_lists(queue, queue.mark_write_skipped(selection)));
                return Err(error);
            }
        }
    }
    Ok(())
}

impl CheckpointWork {
    fn run(
        mut self,
        shared: &Shared,
        disk: &dyn Disk,
        index: Option<&index::IndexWriteResult>,
    ) -> Result<Checkpoint, Error> {
        let file_id = |queue_file: &QueueFile| (queue_file.queue.serial, queue_file.file.file_start);
        shared.persist_deletions(disk)?;
        for queue in &self.queues_to_trim {
            shared.queues.erase_stale_entries(disk, queue)?;
        }
        self.queue_files.retain(|queue_file| queue_file.queue.uses_file(queue_file.file.file_start));
        // Among duplicates of a file, sort the one marked as new first so that it survives `dedup_by_key`.
        self.queue_files.sort_by_key(|queue_file| (file_id(queue_file), !queue_file.file.is_new));
        self.queue_files.dedup_by_key(|queue_file| file_id(queue_file));
        self.index_files.sort();
        self.index_files.dedup();
        if self.queue_files.len() > INDIVIDUAL_FSYNCS_MAX {
            let root = &shared.options.store.root;
            shared.volume.sync().map_err(Error::io("sync the file system of", root))?;
            // This fsync flushes the device's write cache on file systems where a file system sync does not.
            shared.queues.sync(&self.queue_files[0].queue, self.queue_files[0].file.file_start)?;
        } else {
            self.sync_files(shared, disk)?;
        }
        let index_time = index.map_or_else(|| shared.index.newest_written_time(), index::IndexWriteResult::newest_time);
        self.checkpoint.index_time = Millis(index_time);
        self.checkpoint.save(disk, &shared.options.store.checkpoint())?;
        Ok(self.checkpoint)
    }

    fn sync_files(&self, shared: &Shared, disk: &dyn Disk) -> Result<(), Error> {
        let mut dirs: Vec<PathBuf> = Vec::new();
        for queue_file in &self.queue_files {
            shared.queues.sync(&queue_file.queue, queue_file.file.file_start)?;
            if queue_file.file.is_new {
                // The queue directory, the topic directory and `consumequeue` itself may be new as well.
                dirs.extend(shared.queues.queue_dir(&queue_file.queue).ancestors().take(3).map(PathBuf::from));
            }
        }
        for name in &self.index_files {
            shared.index.sync(*name)?;
        }
        if !self.index_files.is_empty() {
            dirs.push(shared.index.dir().clone());
        }
        dirs.sort();
        dirs.dedup();
        for dir in &dirs {
            disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        }
        Ok(())
    }
}

fn read_back(shared: &Shared, from: PhysicalOffset, to: PhysicalOffset, len: usize) -> Result<Option<Chunk>, Error> {
    match shared.log.read_up_to(from, to, len, ReadMode::Blocking) {
        Ok(bytes) => Ok(bytes.map(|bytes| Chunk::new(from, bytes))),
        Err(ReadError::Failed(error)) => Err(error),
        Err(ReadError::WouldBlock) => Ok(None),
    }
}

/// Deletes log files oldest first, then the queue and index files that point into them. First saves the max offsets of
/// queues that lose their last message.
fn delete_segments(
    shared: &Shared,
    disk: &dyn Disk,
    segments: &[i64],
    log_start: PhysicalOffset,
    deleted_count: &mut usize,
) -> Result<(), Error> {
    let all_queues = shared.queues.all();
    let affected_queues: Vec<_> = all_queues.iter().filter(|queue| queue.needs_new_min(log_start)).collect();
    // An error in advancing the min offsets is returned only after the log files are deleted, because an unreadable
    // queue must not keep the disk full.
    let advance_result =
        affected_queues.iter().map(|queue| shared.queues.advance_min(queue, log_start)).fold(Ok(()), Result::and);
    shared.queues.ends_file.mark_expired_for_save(&all_queues);
    let (store, dir) = (&shared.options.store, &shared.options.store.commit_log);
    // The reserve file holds back disk space for emergencies. Saving the max offsets may use that space only if the log
    // files are on the same disk as the reserve. Deleting the log files then frees the space to recreate the reserve.
    let is_log_on_reserve_disk = disk.device(dir).ok() == disk.device(&store.root).ok();
    shared.queues.ends_file.save_expired(
        disk,
        &shared.queues,
        is_log_on_reserve_disk.then(|| store.reserve()).as_deref(),
    );
    for base in segments {
        let path = shared.log.path_of(*base);
        disk.remove(&path).map_err(Error::io("delete", &path))?;
        // Fsync after each deletion. A power loss then leaves no gap in the file sequence, and cannot restore a log
        // file whose queue files are already deleted.
        disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        *deleted_count += 1;
    }
    // Try again to save the max offsets, in case the first attempt failed for lack of space.
    shared.queues.ends_file.save_expired(disk, &shared.queues, None);
    shared.forget_floors_before(log_start);
    advance_result?;
    affected_queues.iter().try_for_each(|queue| shared.queues.delete_expired(disk, queue))?;
    shared.index.delete_before(disk, log_start)
}

fn clean_queues(shared: &Shared, disk: &dyn Disk, log_start: PhysicalOffset) -> Result<(), Error> {
    for queue in shared.queues.all() {
        // Visit every queue: one whose min offset was already correct at startup may still have older files.
        shared.queues.advance_min(&queue, log_start)?;
        shared.queues.delete_expired(disk, &queue)?;
    }
    shared.index.delete_before(disk, log_start)
}

/// Deletes the queue files of topics.
///
/// To be safe against a crash, this function first saves which topics are deleted, so that recovery does not restore
/// their queues. It also clears the checkpoint's sum of max offsets. Recovery compares that sum with the queues on
/// disk, and would otherwise mistake the missing queues for data loss and rebuild all queues.
pub(super) fn delete_topics(
    shared: &Shared,
    disk: &dyn Disk,
    topics: &[String],
    checkpoint: &mut Checkpoint,
) -> Result<(), Error> {
    let (store, dir) = (&shared.options.store, &shared.options.store.consume_queue());
    let save_result = shared.persist_deletions(disk);
    let save_result = save_result.and_then(|()| checkpoint.clear_max_offset_sum(disk, &store.checkpoint()));
    // Process every topic even after a failure. A skipped topic would stay marked as pending deletion, which excludes
    // its queues from checkpoints.
    let delete_result = topics.iter().map(|topic| shared.queues.delete_files(disk, topic)).fold(Ok(()), Result::and);
    shared.queues.close_removed_files();
    save_result.and(delete_result)?;
    disk.sync_dir(dir).map_err(Error::io("sync", dir))
}

impl StopWork {
    fn run(self, shared: &Shared, disk: &dyn Disk) -> Result<(), Error> {
        sync_log(shared, self.sync_range.0, self.sync_range.1)?;
        if let Some(final_timer_step) = self.final_timer_step {
            final_timer_step.close(disk);
        }
        if let Some(failure) = self.tails.run(shared, disk).failure {
            return Err(failure);
        }
        if self.is_clean {
            // Without the `abort` file, the next start knows that the shutdown was graceful.
            let abort = shared.options.store.abort();
            reserve::remove_abort_file(disk, &abort, &shared.options.store.reserve())
                .map_err(Error::io("delete", &abort))?;
            let root = &shared.options.store.root;
            disk.sync_dir(root).map_err(Error::io("sync", root))?;
        }
        drop(self.lock);
        Ok(())
    }
}
