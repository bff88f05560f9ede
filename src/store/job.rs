//! Work that may block. The store says what should run, its owner runs it where waiting is allowed and gives the result back.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use super::commit_log::durable_offset;
use super::commit_log::segments::ReadMode;
use super::consume_queue::next_offsets::{self, NextOffsets};
use super::consume_queue::queue::{Queue, TailSelection};
use super::consume_queue::table::QueueFile;
use super::error::{Error, ReadError};
use super::index;
use super::recovery::checkpoint::Checkpoint;
use super::replica::quarantine;
use super::replica::truncate::{self, TruncationResult};
use super::retention::disk_usage::{DiskCheckInput, DiskReport, check_disk};
use super::retention::reserve;
use super::shared::Shared;
use super::timers::{TimerStep, TimerStepResult};
use crate::env::{DeviceId, Disk, File, LockGuard};
use crate::protocol::ids::{Millis, PhysicalOffset};

use super::commit_log::append::Chunk;

/// More queue files than this are made durable by one sync of the file system instead of one each.
const INDIVIDUAL_FSYNCS_MAX: usize = 64;

/// One piece of work. Jobs of one store may run at the same time and end in any order.
#[must_use]
pub struct Job {
    pub(super) shared: Arc<Shared>,
    pub(super) device: Option<DeviceId>,
    pub(super) work: Work,
}

/// The result of a [`Job`].
#[must_use]
pub struct JobDone {
    pub(super) result: WorkResult,
}

impl JobDone {
    /// Whether retention decides with it which files go.
    #[must_use]
    pub fn is_disk_check(&self) -> bool {
        matches!(self.result, WorkResult::CheckDisk(_))
    }
}

pub(super) enum Work {
    /// Make the log durable from one position to another.
    SyncLog {
        from: PhysicalOffset,
        to: PhysicalOffset,
        /// It is to be written down.
        saves_durable: bool,
    },
    /// Make a file of the log before it is needed.
    CreateSegment { base: i64 },
    /// Have the kernel find pages for what will be written soon.
    Prefault { file: Arc<dyn File>, range: Range<u64> },
    /// Bring memory into the queue and index files.
    WriteTails(WriteTails),
    /// Read the log again for dispatch: memory had no room to keep it.
    ReadBack { from: PhysicalOffset, to: PhysicalOffset, len: usize },
    /// Look at ages of files and space of the disk.
    CheckDisk(DiskCheckInput),
    /// Delete the oldest log files, and what points into them.
    DeleteSegments { segments: Vec<i64>, log_start: PhysicalOffset },
    /// Delete what points into log files that are gone.
    CleanQueues { log_start: PhysicalOffset },
    /// Delete the queues of topics.
    DeleteTopics { topics: Vec<String>, checkpoint: Checkpoint },
    /// Write down where queues end as another broker says, whose log had gone so far.
    SaveQueueEnds { position: PhysicalOffset },
    /// Look through records that are not dispatched for the numbers of their queues.
    ScanNextOffsets { from: PhysicalOffset, to: PhysicalOffset, deleted: HashMap<String, PhysicalOffset> },
    /// Copy the end of the log before it is cut.
    Quarantine { from: PhysicalOffset, dir: PathBuf },
    /// Cut the end of the log back.
    Truncate { to: PhysicalOffset, checkpoint: Checkpoint },
    /// A step of the timer wheel.
    TimerStep(Box<TimerStep>),
    /// The last job.
    Stop(Stop),
}

pub(super) struct WriteTails {
    /// Which queues' units; none at all when the store has failed, or only keys are to be written.
    pub(super) queues: Option<TailSelection>,
    /// The gathered keys are to be written too: the name for a new index file, should one be needed.
    pub(super) index_name: Option<u64>,
    pub(super) checkpoint_work: Option<CheckpointWork>,
}

/// Sync of everything that was written before, then the checkpoint.
pub(super) struct CheckpointWork {
    pub(super) queue_files: Vec<QueueFile>,
    pub(super) index_files: Vec<u64>,
    /// Queues whose files are to be freed of units that are gone.
    pub(super) shortened: Vec<Arc<Queue>>,
    /// `index_time` is filled in when the index is synced.
    pub(super) checkpoint: Checkpoint,
}

pub(super) struct Stop {
    pub(super) sync_range: (PhysicalOffset, PhysicalOffset),
    pub(super) tails: WriteTails,
    pub(super) wheel: Option<Box<TimerStep>>,
    /// All that was written is in the queues: the next start needs no recovery.
    pub(super) is_clean: bool,
    pub(super) lock: Option<Box<dyn LockGuard>>,
}

pub(super) enum WorkResult {
    SyncLog(Result<(), Error>),
    CreateSegment(Result<i64, Error>),
    Prefault,
    WriteTails(TailsWritten),
    ReadBack(Result<Option<Chunk>, Error>),
    CheckDisk(Result<DiskReport, Error>),
    DeleteSegments { deleted: usize, result: Result<(), Error> },
    CleanQueues(Result<(), Error>),
    DeleteTopics((Checkpoint, Result<(), Error>)),
    SaveQueueEnds(Result<PhysicalOffset, Error>),
    ScanNextOffsets(Result<NextOffsets, Error>),
    Quarantine(Result<(), Error>),
    Truncate(Result<TruncationResult, Error>),
    TimerStep(Box<TimerStepResult>),
    Stop(Result<(), Error>),
}

/// What of memory is in files now; a failure leaves the rest in memory.
pub(super) struct TailsWritten {
    /// Units that have left memory.
    pub(super) units: usize,
    /// Files that were written and are not synced yet.
    pub(super) files: Vec<QueueFile>,
    pub(super) index: Option<index::IndexWriteResult>,
    /// The checkpoint that is on disk now.
    pub(super) saved_checkpoint: Option<Checkpoint>,
    pub(super) failure: Option<Error>,
}

impl Job {
    /// The device whose sync this job is. One sync of it stands for such jobs of several brokers: [`Job::complete_as_synced`].
    #[must_use]
    pub fn device(&self) -> Option<DeviceId> {
        self.device
    }

    /// A word for logs and metrics.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self.work {
            Work::SyncLog { .. } => "sync log",
            Work::CreateSegment { .. } => "create log file",
            Work::Prefault { .. } => "take memory for log",
            Work::WriteTails(_) => "write queues",
            Work::ReadBack { .. } => "read log",
            Work::CheckDisk(_) => "survey disk",
            Work::DeleteSegments { .. } => "delete files",
            Work::CleanQueues { .. } => "clean queues",
            Work::DeleteTopics { .. } => "delete topics",
            Work::SaveQueueEnds { .. } => "keep ends of queues",
            Work::ScanNextOffsets { .. } => "count queues",
            Work::Quarantine { .. } => "set log aside",
            Work::Truncate { .. } => "cut log back",
            Work::TimerStep(_) => "turn timer wheel",
            Work::Stop(_) => "stop",
        }
    }

    /// The result of a job with a [`Job::device`], all of which was synced since the job was made.
    pub fn complete_as_synced(self) -> JobDone {
        assert!(self.device.is_some(), "a sync of the device does not {}", self.name());
        JobDone { result: WorkResult::SyncLog(Ok(())) }
    }

    /// Does the work; may block for long.
    pub fn run(self, disk: &dyn Disk) -> JobDone {
        let shared = self.shared.as_ref();
        let done = match self.work {
            Work::SyncLog { from, to, saves_durable } => {
                let synced = sync_log(shared, from, to);
                let path = durable_offset::path(&shared.options.store);
                WorkResult::SyncLog(
                    synced.and_then(|()| if saves_durable { durable_offset::save(disk, &path, to) } else { Ok(()) }),
                )
            }
            Work::CreateSegment { base } => WorkResult::CreateSegment(shared.log.create(base).map(|_| base)),
            Work::Prefault { file, range } => {
                file.prefault(range);
                WorkResult::Prefault
            }
            Work::WriteTails(tails) => WorkResult::WriteTails(tails.run(shared, disk)),
            Work::ReadBack { from, to, len } => WorkResult::ReadBack(read_back(shared, from, to, len)),
            Work::CheckDisk(start) => {
                shared.queues.ends_file.save_expired(disk, &shared.queues, None);
                WorkResult::CheckDisk(check_disk(shared, disk, start))
            }
            Work::DeleteSegments { segments, log_start } => {
                let mut deleted = 0;
                let result = delete_segments(shared, disk, &segments, log_start, &mut deleted);
                WorkResult::DeleteSegments { deleted, result }
            }
            Work::CleanQueues { log_start } => WorkResult::CleanQueues(clean_queues(shared, disk, log_start)),
            Work::DeleteTopics { topics, mut checkpoint } => {
                let result = delete_topics(shared, disk, &topics, &mut checkpoint);
                WorkResult::DeleteTopics((checkpoint, result))
            }
            Work::SaveQueueEnds { position } => {
                WorkResult::SaveQueueEnds(shared.queues.ends_file.save(disk, &shared.queues).map(|()| position))
            }
            Work::ScanNextOffsets { from, to, deleted } => {
                WorkResult::ScanNextOffsets(next_offsets::scan_next_offsets(shared, from, to, &deleted))
            }
            Work::Quarantine { from, dir } => {
                WorkResult::Quarantine(quarantine::quarantine_tail(shared, disk, from, &dir))
            }
            Work::Truncate { to, checkpoint } => WorkResult::Truncate(truncate::truncate(shared, disk, to, checkpoint)),
            Work::TimerStep(step) => WorkResult::TimerStep(Box::new(step.run(disk))),
            Work::Stop(stop) => WorkResult::Stop(stop.run(shared, disk)),
        };
        JobDone { result: done }
    }
}

pub(super) fn sync_log(shared: &Shared, from: PhysicalOffset, to: PhysicalOffset) -> Result<(), Error> {
    let log = &shared.log;
    let mut base = log.base_of(from);
    while base < to.0 {
        log.open(base)?.sync().map_err(Error::io("sync", &log.path_of(base)))?;
        base += log.segment_bytes();
    }
    Ok(())
}

impl WriteTails {
    pub(super) fn run(self, shared: &Shared, disk: &dyn Disk) -> TailsWritten {
        let mut written =
            TailsWritten { units: 0, files: Vec::new(), index: None, saved_checkpoint: None, failure: None };
        written.failure = self.try_run(shared, disk, &mut written).err();
        written
    }

    fn try_run(self, shared: &Shared, disk: &dyn Disk, written: &mut TailsWritten) -> Result<(), Error> {
        if let Some(selection) = self.queues {
            write_queues(shared, disk, selection, written)?;
        }
        if let Some(name) = self.index_name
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

/// The units leave memory here and not in the owner's task, which forty thousand queues would hold up.
fn write_queues(
    shared: &Shared,
    disk: &dyn Disk,
    selection: TailSelection,
    written: &mut TailsWritten,
) -> Result<(), Error> {
    let queues = shared.queues.take_write_list(selection);
    for (index, queue) in queues.iter().enumerate() {
        if shared.queues.is_pending_deletion(&queue.topic) {
            shared.queues.add_to_write_lists(queue, queue.relist(selection));
            continue;
        }
        let Some(write) = queue.prepare_write(selection) else { continue };
        match shared.queues.write(disk, &write) {
            Ok(files) => {
                written.units += queue.complete_write(&write, files.first().map_or(0, |file| file.first_unit));
                written.files.extend(files.into_iter().map(|file| QueueFile { queue: Arc::clone(queue), file }));
            }
            Err(error) => {
                // Those behind it were taken from the list, too.
                queues[index..]
                    .iter()
                    .for_each(|queue| shared.queues.add_to_write_lists(queue, queue.relist(selection)));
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
        let id = |written: &QueueFile| (written.queue.serial, written.file.first_unit);
        shared.persist_deletions(disk)?;
        for queue in &self.shortened {
            shared.queues.trim(disk, queue)?;
        }
        self.queue_files.retain(|written| written.queue.uses_file(written.file.first_unit));
        // Of two entries for one file the one that knows it to be new comes first.
        self.queue_files.sort_by_key(|written| (id(written), !written.file.is_new));
        self.queue_files.dedup_by_key(|written| id(written));
        self.index_files.sort();
        self.index_files.dedup();
        if self.queue_files.len() > INDIVIDUAL_FSYNCS_MAX {
            let root = &shared.options.store.root;
            shared.volume.sync().map_err(Error::io("sync the file system of", root))?;
            // This empties the device's cache on file systems whose own sync does not.
            shared.queues.sync(&self.queue_files[0].queue, self.queue_files[0].file.first_unit)?;
        } else {
            self.sync_files(shared, disk)?;
        }
        let index_time = index.map_or_else(|| shared.index.written_time(), index::IndexWriteResult::newest_time);
        self.checkpoint.index_time = Millis(index_time);
        self.checkpoint.save(disk, &shared.options.store.checkpoint())?;
        Ok(self.checkpoint)
    }

    fn sync_files(&self, shared: &Shared, disk: &dyn Disk) -> Result<(), Error> {
        let mut dirs: Vec<PathBuf> = Vec::new();
        for written in &self.queue_files {
            shared.queues.sync(&written.queue, written.file.first_unit)?;
            if written.file.is_new {
                // The folders of the queue, of its topic, and of all topics may be new as well.
                dirs.extend(shared.queues.queue_dir(&written.queue).ancestors().take(3).map(PathBuf::from));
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

/// Deletes log files oldest first, then what points into them. Queues that lose their last message have their ends saved before.
fn delete_segments(
    shared: &Shared,
    disk: &dyn Disk,
    segments: &[i64],
    log_start: PhysicalOffset,
    deleted: &mut usize,
) -> Result<(), Error> {
    let all = shared.queues.all();
    let affected: Vec<_> = all.iter().filter(|queue| queue.needs_new_min(log_start)).collect();
    // A queue that cannot be read must not keep the disk full.
    let advanced = affected.iter().map(|queue| shared.queues.advance_min(queue, log_start)).fold(Ok(()), Result::and);
    shared.queues.ends_file.check_expired(&all);
    let (store, dir) = (&shared.options.store, &shared.options.store.commit_log);
    // The reserve comes back with the space of these files, if they are on its disk.
    let is_one_disk = disk.device(dir).ok() == disk.device(&store.root).ok();
    shared.queues.ends_file.save_expired(disk, &shared.queues, is_one_disk.then(|| store.reserve()).as_deref());
    for base in segments {
        let path = shared.log.path_of(*base);
        disk.remove(&path).map_err(Error::io("delete", &path))?;
        // After a loss of power the row of files must have no hole, and nothing may point before it.
        disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        *deleted += 1;
    }
    // If there was no room for them before, there is now.
    shared.queues.ends_file.save_expired(disk, &shared.queues, None);
    advanced?;
    affected.iter().try_for_each(|queue| shared.queues.delete_expired(disk, queue))?;
    shared.index.delete_before(disk, log_start)
}

fn clean_queues(shared: &Shared, disk: &dyn Disk, log_start: PhysicalOffset) -> Result<(), Error> {
    for queue in shared.queues.all() {
        // A queue that knows its beginning since its start may still have files from before.
        shared.queues.advance_min(&queue, log_start)?;
        shared.queues.delete_expired(disk, &queue)?;
    }
    shared.index.delete_before(disk, log_start)
}

/// Deletes queues. A crash at any moment must neither bring them back nor have all queues built anew because some are missing.
pub(super) fn delete_topics(
    shared: &Shared,
    disk: &dyn Disk,
    topics: &[String],
    checkpoint: &mut Checkpoint,
) -> Result<(), Error> {
    let (store, dir) = (&shared.options.store, &shared.options.store.consume_queue());
    let saved = shared.persist_deletions(disk);
    let saved = saved.and_then(|()| checkpoint.clear_message_count(disk, &store.checkpoint()));
    // Each of them, also after a failure: no queue may be left out of a checkpoint for ever.
    let deleted = topics.iter().map(|topic| shared.queues.delete_files(disk, topic)).fold(Ok(()), Result::and);
    saved.and(deleted)?;
    disk.sync_dir(dir).map_err(Error::io("sync", dir))
}

impl Stop {
    fn run(self, shared: &Shared, disk: &dyn Disk) -> Result<(), Error> {
        sync_log(shared, self.sync_range.0, self.sync_range.1)?;
        if let Some(wheel) = self.wheel {
            wheel.close(disk);
        }
        if let Some(failure) = self.tails.run(shared, disk).failure {
            return Err(failure);
        }
        if self.is_clean {
            let abort = shared.options.store.abort();
            reserve::remove_abort(disk, &abort, &shared.options.store.reserve())
                .map_err(Error::io("delete", &abort))?;
            let root = &shared.options.store.root;
            disk.sync_dir(root).map_err(Error::io("sync", root))?;
        }
        drop(self.lock);
        Ok(())
    }
}
