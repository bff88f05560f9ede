//! Work that may block. The store says what should run, its owner runs it where waiting is allowed and gives the result back.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use super::commit_log::durable_offset;
use super::commit_log::segments::Patience;
use super::consume_queue::next_offsets::{self, Numbered};
use super::consume_queue::queue::{Queue, TailsDue};
use super::consume_queue::table::QueueFile;
use super::error::{Error, ReadError};
use super::index;
use super::recovery::checkpoint::Checkpoint;
use super::replica::quarantine;
use super::replica::truncate::{self, CutDone};
use super::retention::disk_usage::{Survey, SurveyStart, survey};
use super::retention::reserve;
use super::shared::Shared;
use super::timers::{Step, Stepped};
use crate::env::{DeviceId, Disk, File, LockGuard};
use crate::protocol::ids::{Millis, PhysicalOffset};

use super::commit_log::append::Chunk;

/// More queue files than this are made durable by one sync of the file system instead of one each.
const FILES_SYNCED_ONE_BY_ONE: usize = 64;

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
    pub(super) done: Done,
}

impl JobDone {
    /// Whether retention decides with it which files go.
    #[must_use]
    pub fn is_survey(&self) -> bool {
        matches!(self.done, Done::Survey(_))
    }
}

pub(super) enum Work {
    /// Make the log durable from one position to another.
    SyncLog {
        from: PhysicalOffset,
        to: PhysicalOffset,
        /// It is to be written down.
        noted: bool,
    },
    /// Make a file of the log before it is needed.
    CreateSegment { base: i64 },
    /// Have the kernel find pages for what will be written soon.
    TakeMemory { file: Arc<dyn File>, range: Range<u64> },
    /// Bring memory into the queue and index files.
    WriteTails(WriteTails),
    /// Read the log again for dispatch: memory had no room to keep it.
    ReadBack { from: PhysicalOffset, to: PhysicalOffset, len: usize },
    /// Look at ages of files and space of the disk.
    Survey(SurveyStart),
    /// Delete the oldest log files, and what points into them.
    Delete { segments: Vec<i64>, first: PhysicalOffset },
    /// Delete what points into log files that are gone.
    CleanQueues { first: PhysicalOffset },
    /// Delete the queues of topics.
    DeleteTopics { topics: Vec<String>, checkpoint: Checkpoint },
    /// Write down where queues end as another broker says, whose log had gone so far.
    KeepEnds { position: PhysicalOffset },
    /// Look through records that are not dispatched for the numbers of their queues.
    Count { from: PhysicalOffset, to: PhysicalOffset, deleted: HashMap<String, PhysicalOffset> },
    /// Copy the end of the log before it is cut.
    SetAside { from: PhysicalOffset, folder: PathBuf },
    /// Cut the end of the log back.
    CutBack { to: PhysicalOffset, checkpoint: Checkpoint },
    /// A step of the timer wheel.
    Wheel(Box<Step>),
    /// The last job.
    Stop(Stop),
}

pub(super) struct WriteTails {
    /// Which queues' units; none at all when the store has failed, or only keys are to be written.
    pub(super) queues: Option<TailsDue>,
    /// The gathered keys are to be written too: the name for a new index file, should one be needed.
    pub(super) index_name: Option<u64>,
    pub(super) settle: Option<Settle>,
}

/// Sync of everything that was written before, then the checkpoint.
pub(super) struct Settle {
    pub(super) queue_files: Vec<QueueFile>,
    pub(super) index_files: Vec<u64>,
    /// Queues whose files are to be freed of units that are gone.
    pub(super) shortened: Vec<Arc<Queue>>,
    /// `index_time` is filled in when the index is synced.
    pub(super) checkpoint: Checkpoint,
}

pub(super) struct Stop {
    pub(super) sync: (PhysicalOffset, PhysicalOffset),
    pub(super) tails: WriteTails,
    pub(super) wheel: Option<Box<Step>>,
    /// All that was written is in the queues: the next start needs no recovery.
    pub(super) clean: bool,
    pub(super) lock: Option<Box<dyn LockGuard>>,
}

pub(super) enum Done {
    SyncLog(Result<(), Error>),
    CreateSegment(Result<i64, Error>),
    TakeMemory,
    WriteTails(TailsWritten),
    ReadBack(Result<Option<Chunk>, Error>),
    Survey(Result<Survey, Error>),
    Delete { deleted: usize, result: Result<(), Error> },
    CleanQueues(Result<(), Error>),
    DeleteTopics((Checkpoint, Result<(), Error>)),
    KeepEnds(Result<PhysicalOffset, Error>),
    Count(Result<Numbered, Error>),
    SetAside(Result<(), Error>),
    CutBack(Result<CutDone, Error>),
    Wheel(Box<Stepped>),
    Stop(Result<(), Error>),
}

/// What of memory is in files now; a failure leaves the rest in memory.
pub(super) struct TailsWritten {
    /// Units that have left memory.
    pub(super) units: usize,
    /// Files that were written and are not synced yet.
    pub(super) files: Vec<QueueFile>,
    pub(super) index: Option<index::Written>,
    /// The checkpoint that is on disk now.
    pub(super) settled: Option<Checkpoint>,
    pub(super) failure: Option<Error>,
}

impl Job {
    /// The device whose sync this job is. One sync of it stands for such jobs of several brokers: [`Job::synced`].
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
            Work::TakeMemory { .. } => "take memory for log",
            Work::WriteTails(_) => "write queues",
            Work::ReadBack { .. } => "read log",
            Work::Survey(_) => "survey disk",
            Work::Delete { .. } => "delete files",
            Work::CleanQueues { .. } => "clean queues",
            Work::DeleteTopics { .. } => "delete topics",
            Work::KeepEnds { .. } => "keep ends of queues",
            Work::Count { .. } => "count queues",
            Work::SetAside { .. } => "set log aside",
            Work::CutBack { .. } => "cut log back",
            Work::Wheel(_) => "turn timer wheel",
            Work::Stop(_) => "stop",
        }
    }

    /// The result of a job with a [`Job::device`], all of which was synced since the job was made.
    pub fn synced(self) -> JobDone {
        assert!(self.device.is_some(), "a sync of the device does not {}", self.name());
        JobDone { done: Done::SyncLog(Ok(())) }
    }

    /// Does the work; may block for long.
    pub fn run(self, disk: &dyn Disk) -> JobDone {
        let shared = self.shared.as_ref();
        let done = match self.work {
            Work::SyncLog { from, to, noted } => {
                let synced = sync_log(shared, from, to);
                let path = durable_offset::path(&shared.options.store);
                Done::SyncLog(synced.and_then(|()| if noted { durable_offset::note(disk, &path, to) } else { Ok(()) }))
            }
            Work::CreateSegment { base } => Done::CreateSegment(shared.log.create(base).map(|_| base)),
            Work::TakeMemory { file, range } => {
                file.will_write(range);
                Done::TakeMemory
            }
            Work::WriteTails(tails) => Done::WriteTails(tails.run(shared, disk)),
            Work::ReadBack { from, to, len } => Done::ReadBack(read_back(shared, from, to, len)),
            Work::Survey(start) => {
                shared.queues.told.save_expired(disk, &shared.queues, None);
                Done::Survey(survey(shared, disk, start))
            }
            Work::Delete { segments, first } => {
                let mut deleted = 0;
                let result = delete(shared, disk, &segments, first, &mut deleted);
                Done::Delete { deleted, result }
            }
            Work::CleanQueues { first } => Done::CleanQueues(clean_queues(shared, disk, first)),
            Work::DeleteTopics { topics, mut checkpoint } => {
                let result = delete_topics(shared, disk, &topics, &mut checkpoint);
                Done::DeleteTopics((checkpoint, result))
            }
            Work::KeepEnds { position } => {
                Done::KeepEnds(shared.queues.told.save(disk, &shared.queues).map(|()| position))
            }
            Work::Count { from, to, deleted } => Done::Count(next_offsets::count(shared, from, to, &deleted)),
            Work::SetAside { from, folder } => Done::SetAside(quarantine::keep(shared, disk, from, &folder)),
            Work::CutBack { to, checkpoint } => Done::CutBack(truncate::cut_back(shared, disk, to, checkpoint)),
            Work::Wheel(step) => Done::Wheel(Box::new(step.run(disk))),
            Work::Stop(stop) => Done::Stop(stop.run(shared, disk)),
        };
        JobDone { done }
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
        let mut written = TailsWritten { units: 0, files: Vec::new(), index: None, settled: None, failure: None };
        written.failure = self.try_run(shared, disk, &mut written).err();
        written
    }

    fn try_run(self, shared: &Shared, disk: &dyn Disk, written: &mut TailsWritten) -> Result<(), Error> {
        if let Some(due) = self.queues {
            write_queues(shared, disk, due, written)?;
        }
        if let Some(name) = self.index_name
            && shared.index.pending() > 0
        {
            written.index = Some(shared.index.write(disk, name)?);
        }
        let Some(mut settle) = self.settle else { return Ok(()) };
        settle.queue_files.extend(written.files.iter().cloned());
        settle.index_files.extend(written.index.iter().flat_map(|index| index.touched.iter().copied()));
        written.settled = Some(settle.run(shared, disk, written.index.as_ref())?);
        written.files = Vec::new();
        Ok(())
    }
}

/// The units leave memory here and not in the owner's task, which forty thousand queues would hold up.
fn write_queues(shared: &Shared, disk: &dyn Disk, due: TailsDue, written: &mut TailsWritten) -> Result<(), Error> {
    let queues = shared.queues.take_due(due);
    for (index, queue) in queues.iter().enumerate() {
        if shared.queues.is_doomed(&queue.topic) {
            shared.queues.list(queue, queue.mark_again(due));
            continue;
        }
        let Some(write) = queue.unwritten(due) else { continue };
        match shared.queues.write(disk, &write) {
            Ok(files) => {
                written.units += queue.written(&write, files.first().map_or(0, |file| file.unit));
                written.files.extend(files.into_iter().map(|file| QueueFile { queue: Arc::clone(queue), file }));
            }
            Err(error) => {
                // Those behind it were taken from the list, too.
                queues[index..].iter().for_each(|queue| shared.queues.list(queue, queue.mark_again(due)));
                return Err(error);
            }
        }
    }
    Ok(())
}

impl Settle {
    fn run(mut self, shared: &Shared, disk: &dyn Disk, index: Option<&index::Written>) -> Result<Checkpoint, Error> {
        let id = |written: &QueueFile| (written.queue.serial, written.file.unit);
        shared.keep_deletions(disk)?;
        for queue in &self.shortened {
            shared.queues.trim(disk, queue)?;
        }
        self.queue_files.retain(|written| written.queue.uses_file(written.file.unit));
        // Of two entries for one file the one that knows it to be new comes first.
        self.queue_files.sort_by_key(|written| (id(written), !written.file.is_new));
        self.queue_files.dedup_by_key(|written| id(written));
        self.index_files.sort();
        self.index_files.dedup();
        if self.queue_files.len() > FILES_SYNCED_ONE_BY_ONE {
            let root = &shared.options.store.root;
            shared.volume.sync().map_err(Error::io("sync the file system of", root))?;
            // This empties the device's cache on file systems whose own sync does not.
            shared.queues.sync(&self.queue_files[0].queue, self.queue_files[0].file.unit)?;
        } else {
            self.sync_files(shared, disk)?;
        }
        let index_time = index.map_or_else(|| shared.index.written_time(), index::Written::newest_time);
        self.checkpoint.index_time = Millis(index_time);
        self.checkpoint.store(disk, &shared.options.store.checkpoint())?;
        Ok(self.checkpoint)
    }

    fn sync_files(&self, shared: &Shared, disk: &dyn Disk) -> Result<(), Error> {
        let mut folders: Vec<PathBuf> = Vec::new();
        for written in &self.queue_files {
            shared.queues.sync(&written.queue, written.file.unit)?;
            if written.file.is_new {
                // The folders of the queue, of its topic, and of all topics may be new as well.
                folders.extend(shared.queues.queue_dir(&written.queue).ancestors().take(3).map(PathBuf::from));
            }
        }
        for name in &self.index_files {
            shared.index.sync(*name)?;
        }
        if !self.index_files.is_empty() {
            folders.push(shared.index.dir().clone());
        }
        folders.sort();
        folders.dedup();
        for folder in &folders {
            disk.sync_dir(folder).map_err(Error::io("sync", folder))?;
        }
        Ok(())
    }
}

fn read_back(shared: &Shared, from: PhysicalOffset, to: PhysicalOffset, len: usize) -> Result<Option<Chunk>, Error> {
    match shared.log.read_up_to(from, to, len, Patience::MayBlock) {
        Ok(bytes) => Ok(bytes.map(|bytes| Chunk::new(from, bytes))),
        Err(ReadError::Failed(error)) => Err(error),
        Err(ReadError::WouldBlock) => Ok(None),
    }
}

/// Deletes log files oldest first, then what points into them. Queues that lose their last message have their ends saved before.
fn delete(
    shared: &Shared,
    disk: &dyn Disk,
    segments: &[i64],
    first: PhysicalOffset,
    deleted: &mut usize,
) -> Result<(), Error> {
    let all = shared.queues.all();
    let moved: Vec<_> = all.iter().filter(|queue| queue.needs_new_min(first)).collect();
    // A queue that cannot be read must not keep the disk full.
    let advanced = moved.iter().map(|queue| shared.queues.advance_min(queue, first)).fold(Ok(()), Result::and);
    shared.queues.told.look_for_expired(&all);
    let (store, dir) = (&shared.options.store, &shared.options.store.commit_log);
    // The reserve comes back with the space of these files, if they are on its disk.
    let is_one_disk = disk.device(dir).ok() == disk.device(&store.root).ok();
    shared.queues.told.save_expired(disk, &shared.queues, is_one_disk.then(|| store.reserve()).as_deref());
    for base in segments {
        let path = shared.log.path_of(*base);
        disk.remove(&path).map_err(Error::io("delete", &path))?;
        // After a loss of power the row of files must have no hole, and nothing may point before it.
        disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        *deleted += 1;
    }
    // If there was no room for them before, there is now.
    shared.queues.told.save_expired(disk, &shared.queues, None);
    advanced?;
    moved.iter().try_for_each(|queue| shared.queues.delete_expired(disk, queue))?;
    shared.index.delete_before(disk, first)
}

fn clean_queues(shared: &Shared, disk: &dyn Disk, first: PhysicalOffset) -> Result<(), Error> {
    for queue in shared.queues.all() {
        // A queue that knows its beginning since its start may still have files from before.
        shared.queues.advance_min(&queue, first)?;
        shared.queues.delete_expired(disk, &queue)?;
    }
    shared.index.delete_before(disk, first)
}

/// Deletes queues. A crash at any moment must neither bring them back nor have all queues built anew because some are missing.
pub(super) fn delete_topics(
    shared: &Shared,
    disk: &dyn Disk,
    topics: &[String],
    checkpoint: &mut Checkpoint,
) -> Result<(), Error> {
    let (store, dir) = (&shared.options.store, &shared.options.store.consume_queue());
    let listed = shared.keep_deletions(disk);
    let listed = listed.and_then(|()| checkpoint.store_uncounted(disk, &store.checkpoint()));
    // Each of them, also after a failure: no queue may be left out of a checkpoint for ever.
    let deleted = topics.iter().map(|topic| shared.queues.delete_files(disk, topic)).fold(Ok(()), Result::and);
    listed.and(deleted)?;
    disk.sync_dir(dir).map_err(Error::io("sync", dir))
}

impl Stop {
    fn run(self, shared: &Shared, disk: &dyn Disk) -> Result<(), Error> {
        sync_log(shared, self.sync.0, self.sync.1)?;
        if let Some(wheel) = self.wheel {
            wheel.close(disk);
        }
        if let Some(failure) = self.tails.run(shared, disk).failure {
            return Err(failure);
        }
        if self.clean {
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
