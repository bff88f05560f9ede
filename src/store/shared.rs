//! The state shared by the task that owns a store, its jobs and its readers.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use chrono::{Local, TimeZone};

use super::archive::Archive;
use super::commit_log::segments::CommitLog;
use super::consume_queue::deleted_topics::DeletedTopics;
use super::consume_queue::end_offsets::QueueEndsFile;
use super::consume_queue::table::QueueTable;
use super::consume_queue::tombstones::Tombstones;
use super::error::Error;
use super::files::open_files::OpenFiles;
use super::floors::Floors;
use super::index::Index;
use super::options::Options;
use super::read::block_cache::BlockCache;
use super::retention::policy::Disks;
use super::retention::saved_clock::SavedClock;
use super::timers::PublishedTimerState;
use crate::config::StoreOptions;
use crate::env::{Disk, DiskSpace, Volume};
use crate::protocol::ids::{Millis, PhysicalOffset};

/// The parts of the store that several tasks use concurrently.
pub(super) struct Shared {
    pub(super) options: Options,
    /// The current values of the store options, which an operator may change at run time. `options.store` keeps the
    /// startup values.
    settings: RwLock<Arc<StoreOptions>>,
    pub(super) files: Arc<OpenFiles>,
    /// The file system that holds the store's root directory.
    pub(super) volume: Arc<dyn Volume>,
    pub(super) log: CommitLog,
    pub(super) block_cache: BlockCache,
    pub(super) queues: QueueTable,
    pub(super) index: Index,
    /// The timer wheel's metrics and delivery progress.
    pub(super) timers: PublishedTimerState,
    /// Deleted topics whose messages are still in the log. Recovery must not recreate their queues.
    pub(super) deleted_topics: DeletedTopics,
    /// The dispatched commit log records that mark a topic as deleted.
    pub(super) tombstones: Tombstones,
    pub(super) floors: Floors,
    pub(super) archive: Archive,
    pub(super) clock: SavedClock,
    /// Copies of the store's flushed and dispatched offsets, for other tasks. Records below the dispatched offset are
    /// in their consume queues and can be read.
    pub(super) flushed: AtomicI64,
    pub(super) dispatched: AtomicI64,
    /// End of the log after recovery. Data below it was written before this start of the broker.
    recovered_end: AtomicI64,
    /// Store time of the newest appended record.
    pub(super) newest_time: AtomicI64,
    /// Space on the file systems as of the last disk usage check.
    disks: Mutex<Disks>,
    /// Whether the last write of the log failed for lack of space, or the disk is too full for further writes.
    pub(super) is_disk_full: AtomicBool,
    /// The log offsets up to which the disk space limits allow writes: one for producers' sends, and one for pending
    /// work, such as the delivery of delayed messages. They are copies of the owning task's
    /// [`super::retention::disk_limits::ByteLimits`].
    pub(super) send_limit_offset: AtomicI64,
    pub(super) pending_work_limit_offset: AtomicI64,
    /// Retention is waiting to delete the log below this offset, until the records there that are still needed, such as
    /// undelivered delayed messages, have been copied to the end of the log. It is 0 if retention is not waiting.
    pub(super) pending_deletion_end: AtomicI64,
}

impl Shared {
    /// Creates the shared state for a log that spans `log_start` to `end`.
    pub(super) fn new(options: Options, disk: Arc<dyn Disk>, log_start: i64, end: i64) -> Result<Shared, Error> {
        let root = &options.store.root;
        let volume = disk.volume(root).map_err(Error::io("open", root))?;
        let store = &options.store;
        let deleted_topics = DeletedTopics::load(&*disk, store.deleted_topics())?;
        let archive = Archive::new(&options, &disk);
        let files = Arc::new(OpenFiles::new(disk, options.open_files_max));
        let log = CommitLog::new(Arc::clone(&files), store.commit_log.clone(), options.segment_bytes(), log_start, end);
        let queues = QueueTable::new(
            Arc::clone(&files),
            store.consume_queue(),
            store.consume_queue_file_bytes,
            QueueEndsFile::new(store.queue_ends()),
        );
        let index = Index::new(Arc::clone(&files), store.index_dir(), store.index.clone());
        let settings = RwLock::new(Arc::new(options.store.clone()));
        Ok(Shared {
            settings,
            files,
            volume,
            log,
            block_cache: BlockCache::default(),
            queues,
            index,
            timers: PublishedTimerState::default(),
            deleted_topics,
            tombstones: Tombstones::default(),
            floors: Floors::default(),
            archive,
            clock: SavedClock::default(),
            flushed: AtomicI64::new(end),
            dispatched: AtomicI64::new(end),
            recovered_end: AtomicI64::new(end),
            newest_time: AtomicI64::new(0),
            disks: Mutex::new(Disks { log: DiskSpace { total: 0, available: 0 }, queues: None }),
            is_disk_full: AtomicBool::new(false),
            send_limit_offset: AtomicI64::new(i64::MAX),
            pending_work_limit_offset: AtomicI64::new(0),
            pending_deletion_end: AtomicI64::new(0),
            options,
        })
    }

    /// Returns whether the data at `position` was written by an earlier run, and so may have been corrupted on disk
    /// since.
    pub(super) fn is_from_previous_run(&self, position: PhysicalOffset) -> bool {
        position.0 < self.recovered_end.load(Ordering::Relaxed)
    }

    /// Returns the store options, including the changes made at run time.
    pub(super) fn settings(&self) -> Arc<StoreOptions> {
        Arc::clone(&self.settings.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn set_settings(&self, settings: StoreOptions) {
        *self.settings.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(settings);
    }

    pub(super) fn dispatched(&self) -> PhysicalOffset {
        PhysicalOffset(self.dispatched.load(Ordering::Acquire))
    }

    pub(super) fn pending_deletion_end(&self) -> Option<PhysicalOffset> {
        Some(PhysicalOffset(self.pending_deletion_end.load(Ordering::Relaxed))).filter(|end| end.0 > 0)
    }

    pub(super) fn flushed(&self) -> PhysicalOffset {
        PhysicalOffset(self.flushed.load(Ordering::Acquire))
    }

    /// Makes all topic deletions so far durable, so that the topics stay deleted after a crash. If such a topic is
    /// recreated, its queues start at offset 0.
    pub(super) fn persist_deletions(&self, disk: &dyn Disk) -> Result<(), Error> {
        self.deleted_topics.save(disk, self.log.start())?;
        self.queues.ends_file.save(disk, &self.queues)
    }

    /// Publishes a truncation to readers. Called before the files are changed.
    pub(super) fn truncate(&self, end: PhysicalOffset) {
        self.log.truncate_readable_range(end);
        self.flushed.fetch_min(end.0, Ordering::AcqRel);
        self.dispatched.fetch_min(end.0, Ordering::AcqRel);
        self.deleted_topics.truncate(end);
        self.tombstones.truncate(end);
        self.clock.truncate(end);
    }

    /// Publishes the log's end and the dispatched offset after recovery.
    pub(super) fn publish_recovered_offsets(&self, end: PhysicalOffset, dispatched: PhysicalOffset) {
        self.recovered_end.store(end.0, Ordering::Release);
        self.flushed.store(end.0, Ordering::Release);
        self.dispatched.store(dispatched.0, Ordering::Release);
    }

    pub(super) fn disks(&self) -> Disks {
        *self.disks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_disks(&self, disks: Disks) {
        *self.disks.lock().unwrap_or_else(PoisonError::into_inner) = disks;
    }
}

/// Returns the name for an index file created at `now`: the local time as the number `yyyyMMddHHmmssSSS`.
pub(super) fn index_file_name(now: Millis) -> u64 {
    let local = Local.timestamp_millis_opt(now.0).earliest();
    local.and_then(|time| time.format("%Y%m%d%H%M%S%3f").to_string().parse().ok()).unwrap_or(0)
}
