//! What an archive reports about itself.

use crate::protocol::ids::Millis;

/// The state of a store's archive. The counters start at 0 when the broker starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveStatus {
    /// The size of the objects that hold messages or their indexes.
    pub bytes: u64,
    /// The number of those objects.
    pub objects: u64,
    /// The bytes of commit log from the first file that is due for archiving to the last.
    pub backlog_bytes: u64,
    /// The store time of the oldest message that is due for archiving.
    pub oldest_unarchived_time: Option<Millis>,
    /// Objects of this archive that are missing or corrupt.
    pub damaged_objects: u64,
    /// Objects that do not belong to this archive. They are never deleted.
    pub unknown_objects: u64,
    /// Whether this replica still has to copy the archive from another, or to load it from the bucket.
    pub is_incomplete: bool,
    /// Why the last attempt to archive, or to reach the archive, has failed. `None` after a success.
    pub failure: Option<String>,
    /// The requests to the directory or the bucket.
    pub requests: ArchiveRequests,
    /// How many of these requests have failed.
    pub errors: u64,
    /// The bytes that were read.
    pub read_bytes: u64,
    /// The bytes that were written.
    pub written_bytes: u64,
    /// The commit log files that were deleted on a full disk although they may have had unarchived messages.
    pub dropped_files: u64,
}

/// The number of requests of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveRequests {
    /// Reads of a range of an object.
    pub get: u64,
    /// Writes of an object.
    pub put: u64,
    /// Listings.
    pub list: u64,
    /// Deletions.
    pub delete: u64,
}
