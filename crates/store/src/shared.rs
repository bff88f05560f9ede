//! The state shared by the task that owns a store, its jobs and its readers. It owns the parts, and lends each
//! operation the ones that it needs.

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use mqcontainer_env::{Disk, Volume};
use mqcontainer_protocol::ids::PhysicalOffset;
use parking_lot::Mutex;

use super::archive::Archive;
use super::archive::read::ArchiveReader;
use super::archive::work::Worker;
use super::clock::saved::SavedClock;
use super::commit_log::checksummed_file::ChecksummedFile;
use super::commit_log::segments::CommitLog;
use super::consume_queue::deleted_topics::DeletedTopics;
use super::consume_queue::end_offsets::QueueEndsFile;
use super::consume_queue::table::QueueTable;
use super::consume_queue::tombstones::Tombstones;
use super::disk_space::DiskStatus;
use super::error::Error;
use super::files::open_files::OpenFiles;
use super::floors::Floors;
use super::index::Index;
use super::losses::Losses;
use super::options::{LiveSettings, Options};
use super::read::LogReader;
use super::read::block_cache::BlockCache;
use super::repair::RepairTarget;
use super::retention::missing_files::MissingFiles;
use super::timers::{PublishedTimerState, WheelParts};

/// The parts of the store that several tasks use concurrently.
pub(super) struct Shared {
    pub(super) options: Options,
    pub(super) settings: LiveSettings,
    pub(super) files: Arc<OpenFiles>,
    /// The file system that holds the store's root directory.
    pub(super) volume: Arc<dyn Volume>,
    pub(super) log: CommitLog,
    pub(super) checksummed_file: ChecksummedFile,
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
    /// Locked by the archive's running step.
    pub(super) archive_worker: Mutex<Worker>,
    pub(super) clock: SavedClock,
    pub(super) disk_status: DiskStatus,
    pub(super) losses: Losses,
    pub(super) missing_files: MissingFiles,
    /// Store time of the newest appended record.
    pub(super) newest_time: AtomicI64,
    /// The store time in the newest dispatched record. On a slave, it comes from the master's clock.
    pub(super) dispatched_time: AtomicI64,
}

impl Shared {
    /// Creates the shared state for a log that spans `log_start` to `end`.
    pub(super) fn new(options: Options, disk: Arc<dyn Disk>, log_start: i64, end: i64) -> Result<Shared, Error> {
        let root = &options.store.root;
        let volume = disk.volume(root).map_err(Error::io("open", root))?;
        let store = &options.store;
        let deleted_topics = DeletedTopics::load(&*disk, store.deleted_topics())?;
        let losses = Losses::load(&*disk, root);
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
        let settings = LiveSettings::new(options.store.clone());
        Ok(Shared {
            settings,
            files,
            volume,
            log,
            checksummed_file: ChecksummedFile::new(store),
            block_cache: BlockCache::default(),
            queues,
            index,
            timers: PublishedTimerState::default(),
            deleted_topics,
            tombstones: Tombstones::default(),
            floors: Floors::default(),
            archive,
            archive_worker: Mutex::default(),
            clock: SavedClock::default(),
            disk_status: DiskStatus::default(),
            losses,
            missing_files: MissingFiles::default(),
            newest_time: AtomicI64::new(0),
            dispatched_time: AtomicI64::new(0),
            options,
        })
    }

    pub(super) fn log_reader(&self) -> LogReader<'_> {
        let Shared { log, block_cache, queues, floors, options, .. } = self;
        LogReader { log, block_cache, queues, floors, options }
    }

    /// Returns a reader that does not wait for the archive's backend.
    pub(super) fn archive_reader(&self) -> ArchiveReader<'_> {
        let Shared { archive, log, queues, floors, tombstones, deleted_topics, .. } = self;
        ArchiveReader { archive, log, queues, floors, tombstones, deleted_topics, may_wait: false }
    }

    pub(super) fn repair_target(&self) -> RepairTarget<'_> {
        let Shared { options, index, checksummed_file, tombstones, deleted_topics, .. } = self;
        RepairTarget {
            options,
            reader: self.log_reader(),
            index,
            checksummed_file,
            tombstones,
            deleted_topics,
            lite_deletions: OnceCell::new(),
        }
    }

    pub(super) fn wheel_parts(&self) -> WheelParts<'_> {
        WheelParts {
            store: &self.options.store,
            files: &self.files,
            reader: self.log_reader(),
            disk_status: &self.disk_status,
            published: &self.timers,
        }
    }

    /// Returns whether consumers can meet an unreadable log file or a damaged queue file.
    pub(super) fn has_fault_for_consumers(&self) -> bool {
        self.log.unreadable.count() + self.queues.damaged.count() > 0
    }

    /// Publishes a truncation to readers. Called before the files are changed.
    pub(super) fn truncate(&self, end: PhysicalOffset) {
        self.log.truncate_readable_range(end);
        self.deleted_topics.truncate(end);
        self.tombstones.truncate(end);
        self.clock.truncate(end);
    }
}
