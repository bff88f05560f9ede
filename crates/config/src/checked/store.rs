//! Options of one broker's store (Java: `MessageStoreConfig`).

use std::path::PathBuf;
use std::time::Duration;

use crate::values::Values;

/// Bytes of one consume queue entry; file sizes are rounded up to a multiple of it, as Java does.
const CONSUME_QUEUE_ENTRY_BYTES: u64 = 20;

/// Options of one broker's message store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    /// `storePathRootDir`: the directory for all store files, except a commit log that is configured elsewhere.
    pub root: PathBuf,
    /// `storePathCommitLog`, `<root>/commitlog` unless given.
    pub commit_log: PathBuf,
    /// `mappedFileSizeCommitLog` in bytes.
    pub commit_log_file_bytes: u64,
    /// `mappedFileSizeConsumeQueue` in bytes, a multiple of 20.
    pub consume_queue_file_bytes: u64,
    /// `maxMessageSize`: limit of a message body in bytes.
    pub max_message_bytes: usize,
    /// `checkCRCOnRecover`: recovery verifies the CRC of every body it scans.
    pub check_crc_on_recover: bool,
    /// Options for flushing to disk.
    pub flush: Flush,
    /// Options for deleting old files.
    pub retention: Retention,
    /// The index by message key.
    pub index: KeyIndex,
    /// Size limits of one pull.
    pub transfer: Transfer,
    /// `enableLmq`: whether light message queues (LMQs) and `%LMQ%` groups are served. Consumer offsets are then kept
    /// in `lmqConsumerOffset.json`, as in Java.
    pub lmq: bool,
    /// Whether messages are added to the light message queues that their properties name. As in Java, that requires
    /// both `enableMultiDispatch` and `enableLmq`.
    pub multi_dispatch: bool,
}

impl StoreOptions {
    /// Returns the consume queue directory, `<root>/consumequeue`. Java 5.5.0 has no key for it.
    #[must_use]
    pub fn consume_queue(&self) -> PathBuf {
        self.root.join("consumequeue")
    }

    /// `<root>/index`: the directory of the index by message key.
    #[must_use]
    pub fn index_dir(&self) -> PathBuf {
        self.root.join("index")
    }

    /// `<root>/config`: the directory of the JSON files for topics, subscription groups and offsets.
    #[must_use]
    pub fn config_dir(&self) -> PathBuf {
        self.root.join("config")
    }

    /// `<root>/checkpoint`: the file that records how far the store has been flushed (Java: `StoreCheckpoint`).
    #[must_use]
    pub fn checkpoint(&self) -> PathBuf {
        self.root.join("checkpoint")
    }

    /// `<root>/deletedTopics`: deleted topics that still have messages in the commit log.
    #[must_use]
    pub fn deleted_topics(&self) -> PathBuf {
        self.root.join("deletedTopics")
    }

    /// `<root>/queueEnds`: records the max offsets of queues that have no messages in this store. Their messages either
    /// expired here, or precede the start of this replica's commit log.
    #[must_use]
    pub fn queue_ends(&self) -> PathBuf {
        self.root.join("queueEnds")
    }

    /// `<root>/lostMessages`: record of the messages that this replica has lost to corruption.
    #[must_use]
    pub fn lost_messages(&self) -> PathBuf {
        self.root.join("lostMessages")
    }

    /// Returns the path `<root>/reserve`. That file reserves disk space, so that the broker can still start on a full
    /// disk.
    #[must_use]
    pub fn reserve(&self) -> PathBuf {
        self.root.join("reserve")
    }

    /// `<root>/epochFileCheckpoint` (Java: `storePathEpochFile`): records the epochs, that is, which master wrote each
    /// part of the commit log.
    #[must_use]
    pub fn epoch_file(&self) -> PathBuf {
        self.root.join("epochFileCheckpoint")
    }

    /// `<root>/slaves`: the slaves that have replicated from this master.
    #[must_use]
    pub fn slaves_file(&self) -> PathBuf {
        self.root.join("slaves")
    }

    /// `<root>/give-way`: the resync marker. An operator creates this file to make the broker discard its commit log
    /// and replicate it again from another replica.
    #[must_use]
    pub fn resync_marker(&self) -> PathBuf {
        self.root.join("give-way")
    }

    /// Returns the path `<root>/abort`. That file exists while the broker runs, so finding it at startup indicates a
    /// crash.
    #[must_use]
    pub fn abort(&self) -> PathBuf {
        self.root.join("abort")
    }

    /// Returns the path `<root>/lock`. That file prevents two processes from opening the store at once.
    #[must_use]
    pub fn lock(&self) -> PathBuf {
        self.root.join("lock")
    }

    pub(crate) fn from_values(values: &Values) -> StoreOptions {
        let root = values.path("storePathRootDir");
        let commit_log = values.optional_path("storePathCommitLog").unwrap_or_else(|| root.join("commitlog"));
        StoreOptions {
            commit_log,
            root,
            commit_log_file_bytes: values.number("mappedFileSizeCommitLog"),
            consume_queue_file_bytes: values
                .number::<u64>("mappedFileSizeConsumeQueue")
                .next_multiple_of(CONSUME_QUEUE_ENTRY_BYTES),
            max_message_bytes: values.number("maxMessageSize"),
            check_crc_on_recover: values.bool("checkCRCOnRecover"),
            flush: Flush::from_values(values),
            retention: Retention::from_values(values),
            index: KeyIndex {
                enabled: values.bool("messageIndexEnable"),
                safe: values.bool("messageIndexSafe"),
                hash_slots: values.number("maxHashSlotNum"),
                entries: values.number("maxIndexNum"),
            },
            transfer: Transfer {
                memory_bytes: values.number("maxTransferBytesOnMessageInMemory"),
                memory_messages: values.number("maxTransferCountOnMessageInMemory"),
                disk_bytes: values.number("maxTransferBytesOnMessageInDisk"),
                disk_messages: values.number("maxTransferCountOnMessageInDisk"),
                memory_percent: values.number("accessMessageInMemoryMaxRatio"),
            },
            lmq: values.bool("enableLmq"),
            multi_dispatch: values.bool("enableMultiDispatch") && values.bool("enableLmq"),
        }
    }
}

/// `flushDiskType`: whether a send waits for fsync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushDiskType {
    /// A send is acknowledged after the write, and fsync runs periodically.
    Async,
    /// A send is acknowledged after fsync.
    Sync,
}

/// Options for flushing to disk (Java: `CommitLog.FlushRealTimeService`, `GroupCommitService`,
/// `FlushConsumeQueueService`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flush {
    /// `flushDiskType`.
    pub disk: FlushDiskType,
    /// `flushIntervalCommitLog`.
    pub commit_log_interval: Duration,
    /// `flushCommitLogLeastPages`: minimum number of dirty 4 KiB pages for a periodic flush. With fewer, the flush
    /// waits until `commit_log_thorough_interval` has passed.
    pub commit_log_least_pages: u32,
    /// `flushCommitLogThoroughInterval`: interval at which the commit log is flushed even if few pages are dirty.
    pub commit_log_thorough_interval: Duration,
    /// `flushIntervalConsumeQueue`. It has no effect in mqcontainer.
    pub consume_queue_interval: Duration,
    /// `flushConsumeQueueLeastPages`, in pages of 4 KiB. It has no effect in mqcontainer.
    pub consume_queue_least_pages: u32,
    /// `flushConsumeQueueThoroughInterval`: the consume queues are flushed this often.
    pub consume_queue_thorough_interval: Duration,
    /// `syncFlushTimeout`: how long a send waits for fsync before it gets FLUSH_DISK_TIMEOUT.
    pub sync_timeout: Duration,
}

impl Flush {
    fn from_values(values: &Values) -> Flush {
        Flush {
            disk: match values.text("flushDiskType") {
                "SYNC_FLUSH" => FlushDiskType::Sync,
                _ => FlushDiskType::Async,
            },
            commit_log_interval: values.duration("flushIntervalCommitLog"),
            commit_log_least_pages: values.number("flushCommitLogLeastPages"),
            commit_log_thorough_interval: values.duration("flushCommitLogThoroughInterval"),
            consume_queue_interval: values.duration("flushIntervalConsumeQueue"),
            consume_queue_least_pages: values.number("flushConsumeQueueLeastPages"),
            consume_queue_thorough_interval: values.duration("flushConsumeQueueThoroughInterval"),
            sync_timeout: values.duration("syncFlushTimeout"),
        }
    }
}

/// Options for deleting old files (Java: `DefaultMessageStore.CleanCommitLogService`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retention {
    /// `deleteWhen`: hours of the local day (0 to 23) in which expired files are deleted.
    pub delete_when: Vec<u8>,
    /// `fileReservedTime`: a file expires this long after its last write.
    pub file_reserved: Duration,
    /// `deleteFileBatchMax`: maximum number of files deleted in one cleanup round.
    pub delete_file_batch_max: u32,
    /// `deleteCommitLogFilesInterval`: Java's pause between two deletions. It has no effect in mqcontainer.
    pub delete_pause: Duration,
    /// `cleanResourceInterval`: interval between cleanup rounds.
    pub clean_interval: Duration,
    /// `destroyMapedFileIntervalForcibly`: how long Java lets a reader keep a deleted file. It has no effect in
    /// mqcontainer.
    pub destroy_forcibly_after: Duration,
    /// `diskMaxUsedSpaceRatio`: disk usage in percent above which expired files are deleted at any hour.
    pub disk_max_used_percent: u8,
    /// `diskSpaceCleanForciblyRatio`: disk usage in percent above which files are deleted before they expire.
    pub disk_clean_forcibly_percent: u8,
    /// `diskSpaceWarningLevelRatio`: disk usage in percent above which writes are refused.
    pub disk_warning_percent: u8,
    /// `cleanFileForciblyEnable`: whether files may be deleted before they expire. If the key is not set, that applies
    /// only to consumed ones.
    pub clean_forcibly: bool,
}

impl Retention {
    fn from_values(values: &Values) -> Retention {
        Retention {
            delete_when: values.hours_of_day("deleteWhen"),
            file_reserved: values.duration("fileReservedTime"),
            delete_file_batch_max: values.number("deleteFileBatchMax"),
            delete_pause: values.duration("deleteCommitLogFilesInterval"),
            clean_interval: values.duration("cleanResourceInterval"),
            destroy_forcibly_after: values.duration("destroyMapedFileIntervalForcibly"),
            disk_max_used_percent: values.number("diskMaxUsedSpaceRatio"),
            disk_clean_forcibly_percent: values.number("diskSpaceCleanForciblyRatio"),
            disk_warning_percent: values.number("diskSpaceWarningLevelRatio"),
            clean_forcibly: values.optional_bool("cleanFileForciblyEnable") != Some(false),
        }
    }
}

/// The index by message key (Java: `IndexService`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyIndex {
    /// `messageIndexEnable`.
    pub enabled: bool,
    /// `messageIndexSafe`. It has no effect in mqcontainer, where recovery always rebuilds the part of the index that a
    /// crash may have corrupted.
    pub safe: bool,
    /// `maxHashSlotNum`: number of hash slots in one index file.
    pub hash_slots: u32,
    /// `maxIndexNum`: number of entries in one index file.
    pub entries: u32,
}

/// Size limits of one pull (Java: `DefaultMessageStore.isTheBatchFull`). The `memory_` limits apply to recent messages,
/// which count as in memory, and the `disk_` limits to older ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// `maxTransferBytesOnMessageInMemory`.
    pub memory_bytes: u64,
    /// `maxTransferCountOnMessageInMemory`.
    pub memory_messages: u32,
    /// `maxTransferBytesOnMessageInDisk`.
    pub disk_bytes: u64,
    /// `maxTransferCountOnMessageInDisk`.
    pub disk_messages: u32,
    /// `accessMessageInMemoryMaxRatio`: size of the commit log's tail that counts as in memory, as a percentage of
    /// physical memory.
    pub memory_percent: u8,
}
