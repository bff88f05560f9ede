//! The options with which a store is opened, and those that change while it is open.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use mqcontainer_config::{ArchiveTimes, Broker, DelayLevels, STORE_OPEN_FILES_MAX, StoreOptions, Timers, Transfer};
use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId};
use parking_lot::RwLock;

use super::archive_cache::ArchiveCache;
use super::files::owner::StoreOwner;

/// The physical memory size assumed if the caller does not supply one.
const DEFAULT_PHYSICAL_MEMORY_BYTES: u64 = 4 << 30;

/// The settings with which a store is opened. This value never changes after [`super::Store::open`].
/// `Store::reconfigure` applies changes at run time to a separate copy of `store`.
#[derive(Clone, Debug)]
pub struct Options {
    /// Paths, sizes, flush, retention, index and transfer limits.
    pub store: StoreOptions,
    /// `messageDelayLevel`, from which the due times in the delay topic's consume queues are computed.
    pub delay_levels: DelayLevels,
    /// Settings of the timer wheel. With `None`, timer messages are stored in the log but not scheduled.
    pub timers: Option<Timers>,
    /// `enabledAppendPropCRC`: whether appended records get a checksum over all their bytes.
    pub writes_checksums: bool,
    /// Size of physical memory, used to estimate how much of the end of the log is in the page cache.
    pub physical_memory_bytes: u64,
    /// Maximum number of this store's files that are open at a time.
    pub open_files_max: usize,
    /// Where the initial commit offset comes from, or `None` if the log has no commit offset. In DLedger and Controller
    /// mode, the commit offset is the point up to which enough replicas hold the log. Records beyond the commit offset
    /// do not become readable, neither at run time nor in recovery. Records that were already readable stay so.
    pub commit_offset_source: Option<CommitOffsetSource>,
    /// Whether committed data may still be truncated, because a Controller may elect a replica that lacks it.
    pub may_truncate_committed: bool,
    /// Whether the store is resyncing: it has discarded its log in order to replicate it afresh from another broker.
    /// Its commit log may then be missing even though queues exist.
    pub is_resyncing: bool,
    /// The broker that owns the store, and a random replica id to use if the store's directory is new or was copied. A
    /// replica id identifies the directory and is unrelated to the broker id. A marker file in the directory records
    /// the owner and the replica id. `None` if the store has no owner yet.
    pub owner: Option<(StoreOwner, u64)>,
    /// The container's bucket and cache. With `None`, an archive is in the store's directory and has its own cache.
    pub archive: Option<ArchiveAccess>,
    /// When the archive writes and deletes objects.
    pub archive_times: ArchiveTimes,
    /// Whether a full disk deletes commit log files that are not archived yet, instead of refusing sends.
    pub drops_unarchived_on_full_disk: bool,
    /// Whether there are other replicas. Readers then wait at a damaged record until the owner has asked them for it.
    pub has_replicas: bool,
    /// The position below which Java may have written the log. Java deletes a topic without writing a record, so there a
    /// queue may start again at offset 0 without notice.
    pub java_history_end: PhysicalOffset,
    /// The owner's tables, if Java may have been the last to use the store. Without them, Java's queues are trusted.
    pub java_tables: Option<Arc<JavaTables>>,
    /// A random number by which the store shortens its intervals between index writes and between checkpoints. Brokers
    /// that start together would otherwise all do this work at the same instant.
    pub jitter: u8,
}

/// What a Java broker's tables say about its queues. Java removes a deleted topic from both.
#[derive(Debug, Default)]
pub struct JavaTables {
    /// The topics of `topics.json`, or `None` if that file is lost or outdated.
    pub topics: Option<BTreeSet<Arc<str>>>,
    /// The queues in which a group has an offset above 0.
    pub consumed_queues: BTreeSet<(Arc<str>, QueueId)>,
}

/// The source of the commit offset when a replication group's log is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitOffsetSource {
    /// The commit offset is unknown: the directory is new, or was last used in plain master/slave mode.
    Unknown,
    /// The directory was last used in DLedger or Controller mode, so its checkpoint holds the commit offset.
    InCheckpoint,
    /// The directory is the only replica of a new group, which has thereby committed the whole log.
    EndOfLog,
}

impl Options {
    /// Returns the name of the broker for use in advice, or a placeholder if the store is opened without an owner.
    pub(crate) fn broker_name(&self) -> &str {
        self.owner.as_ref().map_or("NAME", |(owner, _)| &owner.broker)
    }

    /// Shortens an interval by up to a quarter, according to `jitter`.
    pub(crate) fn with_jitter(&self, interval_millis: i64) -> i64 {
        interval_millis - interval_millis.saturating_mul(i64::from(self.jitter)) / 1024
    }

    /// Creates options with defaults for the settings that are specific to mqcontainer.
    #[must_use]
    pub fn new(store: StoreOptions, delay_levels: DelayLevels) -> Options {
        Options {
            store,
            delay_levels,
            timers: None,
            writes_checksums: false,
            physical_memory_bytes: DEFAULT_PHYSICAL_MEMORY_BYTES,
            open_files_max: STORE_OPEN_FILES_MAX,
            commit_offset_source: None,
            may_truncate_committed: false,
            is_resyncing: false,
            owner: None,
            archive: None,
            archive_times: ArchiveTimes::default(),
            drops_unarchived_on_full_disk: false,
            has_replicas: false,
            java_history_end: PhysicalOffset(i64::MAX),
            java_tables: None,
            jitter: 0,
        }
    }

    /// Returns how many bytes at the end of the log are assumed to be in memory (Java: `estimateInMemByCommitOffset`).
    /// `transfer` must hold the current settings, because they can change at run time.
    pub(super) fn hot_bytes(&self, transfer: &Transfer) -> i64 {
        let percent = u64::from(transfer.memory_percent);
        i64::try_from(self.physical_memory_bytes / 100 * percent).unwrap_or(i64::MAX)
    }

    /// Bytes of one commit log file.
    pub(super) fn segment_bytes(&self) -> i64 {
        i64::try_from(self.store.commit_log_file_bytes).unwrap_or(i64::MAX)
    }
}

/// The settings that limit a store's use of its disks. They can change while the store is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceLimits {
    /// `limits.max_store_size`.
    pub max_bytes: Option<u64>,
    /// `replicasPerDiskPartition`. As in Java, a value below 2 has no effect.
    pub brokers_per_disk: u64,
    /// Whether forced cleaning stops at the oldest unread message, which the owner must then search
    /// ([`super::Store::set_unread_search`]).
    pub cleans_only_consumed: bool,
}

impl SpaceLimits {
    /// Returns the limits in a broker's configuration.
    #[must_use]
    pub fn of(config: &Broker) -> SpaceLimits {
        SpaceLimits {
            max_bytes: config.max_store_bytes(),
            brokers_per_disk: config.brokers_per_disk(),
            cleans_only_consumed: config.cleans_only_consumed(),
        }
    }
}

/// What a store's archive shares with the rest of its container.
#[derive(Clone)]
pub struct ArchiveAccess {
    /// This broker's part of the bucket, or `None` for an archive in the store's directory.
    pub bucket: Option<Arc<dyn ObjectStore>>,
    /// The cache for reads.
    pub cache: ArchiveCache,
}

impl fmt::Debug for ArchiveAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ArchiveAccess").field("has_bucket", &self.bucket.is_some()).finish_non_exhaustive()
    }
}

/// The current values of the store options, which an operator may change at run time. [`Options::store`] keeps the
/// startup values.
pub(super) struct LiveSettings(RwLock<Arc<StoreOptions>>);

impl LiveSettings {
    pub(super) fn new(settings: StoreOptions) -> LiveSettings {
        LiveSettings(RwLock::new(Arc::new(settings)))
    }

    pub(super) fn get(&self) -> Arc<StoreOptions> {
        Arc::clone(&self.0.read())
    }

    pub(super) fn set(&self, settings: StoreOptions) {
        *self.0.write() = Arc::new(settings);
    }
}
