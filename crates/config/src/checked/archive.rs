//! Options of the archive, which are the same for all brokers of a process.

use std::time::Duration;

use mqcontainer_env::BucketOptions;

/// `[archive]`: where and for how long messages are kept after their commit log file is deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveOptions {
    /// The bucket that `url` names. With `None`, the archive is the directory `archive` in each store.
    pub bucket: Option<BucketOptions>,
    /// `retention`: applies to ordinary topics that have none of their own, if it exceeds `fileReservedTime`.
    pub default_retention: Option<Duration>,
    /// `use_reserve_time`: whether Java's topic attribute `reserve.time` lengthens a topic's retention.
    pub uses_reserve_time: bool,
    /// `on_full_disk`: whether a full disk drops messages that are not archived yet, instead of refusing sends.
    pub drops_on_full_disk: bool,
    /// `cache_size`: memory for data read from the archive, for the whole process.
    pub cache_bytes: u64,
}

impl Default for ArchiveOptions {
    /// Returns the options of a configuration without `[archive]`.
    fn default() -> ArchiveOptions {
        ArchiveOptions {
            bucket: None,
            default_retention: None,
            uses_reserve_time: false,
            drops_on_full_disk: false,
            cache_bytes: 128 << 20,
        }
    }
}

/// The keys of `[archive]` that say when objects are written and deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveTimes {
    /// `delete_after`: how long an object stays once all of its messages are hidden.
    pub delete_after: Duration,
    /// `upload_within`: the time within which a confirmed message reaches the bucket.
    pub upload_within: Duration,
}

impl Default for ArchiveTimes {
    fn default() -> ArchiveTimes {
        ArchiveTimes { delete_after: Duration::from_hours(72), upload_within: Duration::from_hours(1) }
    }
}

/// All of `[archive]`. It has two parts, because users of the library construct [`ArchiveOptions`] field by field.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArchiveTable {
    pub(crate) options: ArchiveOptions,
    pub(crate) times: ArchiveTimes,
}
