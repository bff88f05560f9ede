//! What the store must be told.

use super::files::owner::StoreOwner;
use crate::config::{DelayLevels, STORE_FILES, StoreOptions, Timers};

/// Physical memory that is assumed when the shell does not say how much there is.
const PHYSICAL_MEMORY_BYTES: u64 = 4 << 30;

/// Everything that decides how a store behaves; never changes after [`super::Store::open`].
#[derive(Clone, Debug)]
pub struct Options {
    /// Paths, sizes, flush, retention, index and transfer limits.
    pub store: StoreOptions,
    /// `messageDelayLevel`: due times of the delay topic's consume queues.
    pub delay_levels: DelayLevels,
    /// How timers are kept; with none they are only records of the log.
    pub timers: Option<Timers>,
    /// Bytes of physical memory: how far behind the end of the log a message still counts as cached.
    pub physical_memory_bytes: u64,
    /// Files of this store that may be open at a time.
    pub open_files_max: usize,
    /// For the log of a group that commits what it holds: nothing above what is committed is dispatched, not even by recovery, but for what
    /// was shown before.
    pub commits: Option<CommitOffsetSource>,
    /// What is committed may be cut away all the same: a Controller may elect a replica that lacks it.
    pub revocable_commits: bool,
    /// It copies another log from the beginning: none of its own need be there, whatever its queues say.
    pub is_resyncing: bool,
    /// Whose it is, and a random number that names the copy if it is new; none for a store that is nobody's yet.
    pub owner: Option<(StoreOwner, u64)>,
}

/// What is known of the commit offset of a group's log when it is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitOffsetSource {
    /// Nothing: the directory is that of a master, a slave, or is new.
    Unknown,
    /// It was a member's before, which left in the checkpoint what it knew.
    InCheckpoint,
}

impl Options {
    /// Options with this program's own limits at their defaults.
    #[must_use]
    pub fn new(store: StoreOptions, delay_levels: DelayLevels) -> Options {
        Options {
            store,
            delay_levels,
            timers: None,
            physical_memory_bytes: PHYSICAL_MEMORY_BYTES,
            open_files_max: STORE_FILES,
            commits: None,
            revocable_commits: false,
            is_resyncing: false,
            owner: None,
        }
    }

    /// Bytes behind the end of the log that count as in memory (Java: `estimateInMemByCommitOffset`).
    pub(super) fn hot_bytes(&self) -> i64 {
        let percent = u64::from(self.store.transfer.memory_percent);
        i64::try_from(self.physical_memory_bytes / 100 * percent).unwrap_or(i64::MAX)
    }

    /// Bytes of one commit log file.
    pub(super) fn segment_bytes(&self) -> i64 {
        i64::try_from(self.store.commit_log_file_bytes).unwrap_or(i64::MAX)
    }
}
