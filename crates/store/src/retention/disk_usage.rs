//! The disk usage check: a job that measures the disks and the ages of log files. It also finds the oldest records that
//! are still pending, namely unresolved half messages and undelivered delayed messages, which retention must not
//! delete.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mqcontainer_config::StoreOptions;
use mqcontainer_env::{Disk, DiskSpace, Freeing, Inodes, OpenMode, PoolId, SpacePool};
use mqcontainer_protocol::body::disk::SpaceHolder;
use mqcontainer_protocol::ids::{Moment, PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name::{SCHEDULE, TRANSACTION_HALF};

use super::policy::{self, SegmentInfo};
use super::store_files::{self, DirSize, FileKind};
use crate::archive::Archive;
use crate::commit_log::segments::CommitLog;
use crate::consume_queue::search::{EntryReader, Search};
use crate::consume_queue::table::QueueTable;
use crate::disk_space::late_freeing::commit_deletions;
use crate::disk_space::neighbors::{DiskShares, Neighbors};
use crate::disk_space::{Disks, reserve};
use crate::error::Error;
use crate::files::file_names::FIRST_COPY;

/// The queue offsets of the oldest unresolved half message and undelivered delayed messages. Converting them to log
/// positions may need disk I/O, so the broker leaves that to the disk usage check.
#[derive(Clone, Debug, Default)]
pub struct OldestPendingMessages {
    /// Queue offset of the oldest half message whose transaction may be unresolved.
    pub oldest_half_offset: Option<QueueOffset>,
    /// The oldest message of each delay level that may not have been delivered.
    pub oldest_delayed_offsets: Vec<(QueueId, QueueOffset)>,
}

/// A blocking search for pending work, which returns a log position before which there is none. It may read much of the
/// log, so it runs only when files are due for deletion.
pub type PinSearch = Box<dyn FnOnce() -> PhysicalOffset + Send + Sync>;

/// A blocking search for the oldest unread message. It visits all queues, so it runs only while space is short.
pub type UnreadSearch = Box<dyn FnOnce() -> Unread + Send + Sync>;

/// The result of an [`UnreadSearch`].
#[derive(Debug)]
pub struct Unread {
    /// All messages before this position have been consumed, or are pending work.
    pub from: PhysicalOffset,
    /// The approximate size of the pending work in the files before that position.
    pub pending_bytes: u64,
    /// The owner of the unread message there, or the topic of the pending work if that is larger.
    pub holder: Option<SpaceHolder>,
}

/// What a disk usage check does with the marker of a first copy (`store/first_copy.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MarkerCheck {
    Skip,
    Inspect,
    Delete,
}

/// The state of the store when a disk usage check begins.
pub(crate) struct DiskCheckInput {
    pub(crate) started_at: Moment,
    /// The write position of the commit log.
    pub(crate) written: PhysicalOffset,
    /// How many of the consume queues loaded or created since the store was opened have files on disk. The others get
    /// their files at the next checkpoint, so the measured inode usage does not include them yet.
    pub(crate) queues_with_files: u64,
    pub(crate) oldest_pending: OldestPendingMessages,
    pub(crate) pin_search: Option<PinSearch>,
    pub(crate) unread_search: Option<UnreadSearch>,
    pub(crate) shares: DiskShares,
    /// Whether the sizes of the directories are due to be measured again.
    pub(crate) measures_dirs: bool,
    /// Whether to sync a file system that otherwise reports deleted files as used.
    pub(crate) commits_deletions: bool,
    pub(crate) first_copy_marker: MarkerCheck,
}

/// The result of a disk usage check.
pub(crate) struct DiskReport {
    pub(crate) input: DiskCheckInput,
    /// The position, modification time and size of each commit log file.
    pub(crate) segments: Vec<SegmentInfo>,
    /// The total and available space of the disks that hold the commit log and the consume queues.
    pub(crate) disks: Disks,
    pub(crate) log_pool: SpacePool,
    pub(crate) queues_pool: SpacePool,
    /// The space of those two disks and of the archive directory's disk.
    pub(crate) space_by_pool: BTreeMap<PoolId, DiskSpace>,
    pub(crate) neighbors: Neighbors,
    /// The directories other than the commit log and the archive, if this check has measured them.
    pub(crate) dir_sizes: Option<Vec<DirSize>>,
    /// The archive directory, if messages are archived there.
    pub(crate) archive: Option<DirSize>,
    /// Inode usage of the disk that holds the consume queues.
    pub(crate) inodes: Option<Inodes>,
    /// No unresolved half message lies before this position.
    pub(crate) oldest_half_position: Option<PhysicalOffset>,
    /// No undelivered message of a delay level lies before this position.
    pub(crate) oldest_delayed_position: Option<PhysicalOffset>,
    /// The result of the [`PinSearch`], if this check has run one.
    pub(crate) searched_pin: Option<PhysicalOffset>,
    /// The result of the [`UnreadSearch`], if this check has run one.
    pub(crate) unread: Option<Unread>,
    pub(crate) has_first_copy_marker: bool,
}

impl DiskReport {
    /// Returns whether a sync could reveal more free space than this check has found.
    pub(crate) fn may_count_deleted_files(&self) -> bool {
        !self.input.commits_deletions && [self.log_pool.freeing, self.queues_pool.freeing].contains(&Freeing::AfterSync)
    }
}

/// Measures disk and inode usage, and finds the oldest log positions that pending messages still need. Also creates the
/// reserve file if it is missing. That file holds back a little space, so that the broker can start on a full disk.
pub(crate) fn check_disk(
    store: &StoreOptions,
    log: &CommitLog,
    queues: &QueueTable,
    archive: &Archive,
    disk: &dyn Disk,
    mut input: DiskCheckInput,
) -> Result<DiskReport, Error> {
    let (log_dir, queues_dir) = (&store.commit_log, &store.consume_queue());
    let space = |dir: &PathBuf| disk.space(dir).map_err(Error::io("measure", dir));
    let pool = |dir: &PathBuf| disk.pool(dir).map_err(Error::io("inspect", dir));
    let entries = disk.list(log_dir).map_err(Error::io("list", log_dir))?;
    let log_pool = pool(log_dir)?;
    let queues_pool = pool(queues_dir)?;
    // Read the neighbors' sizes before the disk's. A file that one of them deletes in between then does not look like
    // another program's, which would reduce this store's share.
    let neighbors = input.shares.neighbors(disk, log_dir, log_pool.id);
    let dir_sizes = input.measures_dirs.then(|| store_files::measure(store, queues, queues_pool.id, disk));
    let is_separate_disk = log_pool.id != queues_pool.id;
    if input.commits_deletions {
        commit_deletions(disk, log_dir);
        if is_separate_disk {
            commit_deletions(disk, queues_dir);
        }
    }
    let disks = Disks { log: space(log_dir)?, queues: is_separate_disk.then(|| space(queues_dir)).transpose()? };
    let mut space_by_pool =
        BTreeMap::from([(log_pool.id, disks.log), (queues_pool.id, disks.queues.unwrap_or(disks.log))]);
    // Until a step has measured the archive's directory, it counts as part of the store's root.
    let archive = archive.directory_bytes().map(|bytes| {
        let (pool, space) = archive.directory_disk().unwrap_or((queues_pool.id, disks.log));
        space_by_pool.entry(pool).or_insert(space);
        DirSize { pool, kind: FileKind::Fixed, bytes }
    });
    if let Err(error) = reserve::ensure(disk, &store.reserve(), disks.queues.unwrap_or(disks.log)) {
        tracing::warn!(%error, "cannot create the reserve file; the broker may be unable to start on a full disk");
    }
    let inodes = disk.inodes(queues_dir).map_err(Error::io("measure", queues_dir))?;
    let OldestPendingMessages { oldest_half_offset, oldest_delayed_offsets } = &input.oldest_pending;
    Ok(DiskReport {
        segments: policy::list_segments(&entries),
        disks,
        log_pool,
        queues_pool,
        space_by_pool,
        neighbors,
        dir_sizes,
        archive,
        // Some network file systems always report that no inode is free. Ignore such a report if a file can still be
        // created.
        inodes: inodes.filter(|inodes| inodes.available > 0 || !can_create_file(disk, queues_dir)),
        oldest_half_position: oldest_half_offset
            .and_then(|offset| oldest_pending_position(log, queues, TRANSACTION_HALF, QueueId(0), offset)),
        oldest_delayed_position: oldest_delayed_offsets
            .iter()
            .filter_map(|(queue, offset)| oldest_pending_position(log, queues, SCHEDULE, *queue, *offset))
            .min(),
        searched_pin: input.pin_search.take().map(|search| search()),
        unread: input.unread_search.take().map(|search| search()),
        has_first_copy_marker: check_marker(disk, &store.root.join(FIRST_COPY), input.first_copy_marker),
        input,
    })
}

/// Returns whether the marker still exists. The next check repeats a deletion that has failed.
fn check_marker(disk: &dyn Disk, marker: &Path, check: MarkerCheck) -> bool {
    match check {
        MarkerCheck::Skip => false,
        MarkerCheck::Inspect => disk.try_exists(marker).unwrap_or(true),
        MarkerCheck::Delete => disk.remove(marker).is_err() && disk.exists(marker),
    }
}

fn can_create_file(disk: &dyn Disk, dir: &Path) -> bool {
    // The name cannot clash with a topic directory, because topic names have no dots.
    let probe = dir.join(".inode-probe");
    disk.open(&probe, OpenMode::Create { len: 0 }).is_ok() && disk.remove(&probe).is_ok()
}

/// Returns the position from which the log may hold messages that have no queue entry, because they are not dispatched yet
/// or lie in a range that awaits repair.
pub(crate) fn queued_end(log: &CommitLog) -> PhysicalOffset {
    log.damage.first_awaiting_repair().into_iter().fold(log.dispatched(), Ord::min)
}

/// Returns a lower bound for the log positions of the queue's messages from `offset` on, or `None` if the queue does
/// not exist.
pub(crate) fn oldest_pending_position(
    log: &CommitLog,
    queues: &QueueTable,
    topic: &str,
    queue: QueueId,
    offset: QueueOffset,
) -> Option<PhysicalOffset> {
    // If the queue has no pending message, the bound is the dispatched offset. Read it before the queue's range, so
    // that it is also a lower bound for a message that is dispatched between the two reads.
    let dispatched = queued_end(log);
    let queue = queues.get(topic, queue)?;
    let range = queue.range();
    let oldest = offset.max(range.min);
    if oldest >= range.max {
        return Some(dispatched);
    }
    let mut reader = EntryReader::new(queues, &queue);
    // The closure skips no message, so this finds the first message in the range.
    match reader.first_message(Search::Exponential, oldest.0..range.max.0, |_| false) {
        Ok((_, entry)) => Some(entry.map_or(dispatched, |entry| entry.physical_offset.min(dispatched))),
        Err(error) => {
            tracing::warn!(topic, %error, "cannot find the oldest pending message; retention keeps all files for now");
            Some(PhysicalOffset(0))
        }
    }
}
