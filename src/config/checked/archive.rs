//! Options of the archive, which are the same for all brokers of a process.

use std::time::Duration;

use crate::env::BucketOptions;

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
