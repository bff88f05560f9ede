//! What an archive reports about itself.

use mqcontainer_protocol::ids::Millis;

use super::Archive;

/// The state of a store's archive. The counters start at 0 when the broker starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveStatus {
    /// The size of the objects that hold messages or their indexes.
    pub bytes: u64,
    /// The number of those objects.
    pub objects: u64,
    /// The part of `bytes` in objects whose messages are all hidden, and which wait for their deletion.
    pub hidden_bytes: u64,
    /// The bytes of commit log from the oldest message that awaits archiving to the end of what is due.
    pub backlog_bytes: u64,
    /// The store time of the oldest message that awaits archiving.
    pub oldest_unarchived_time: Option<Millis>,
    /// Objects of this archive that are missing or corrupt.
    pub damaged_objects: u64,
    /// Objects that do not belong to this archive. They are never deleted.
    pub unknown_objects: u64,
    /// Whether this replica still has to copy the archive from another, or to load it from the bucket.
    pub is_incomplete: bool,
    /// Whether the store's directory `archive` is not the one that it had. `failure` then has the way out.
    pub is_missing: bool,
    /// Whether another replica has recently acted as master too, so that this one deletes no objects.
    pub has_second_master: bool,
    /// Whether `failure` is that of a read, while archiving works.
    pub is_read_failure: bool,
    /// Why the last attempt to archive has failed, or else why some archived messages still cannot be read.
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

impl ArchiveStatus {
    /// Returns whether reads from the archive may fail.
    #[must_use]
    pub fn is_impaired(&self) -> bool {
        self.failure.is_some() || self.is_incomplete || self.damaged_objects > 0
    }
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

impl Archive {
    /// Returns the state of the archive, or `None` if the store uses none. Does not block.
    pub(crate) fn status(&self) -> Option<ArchiveStatus> {
        if !self.is_used() {
            return None;
        }
        let ArchiveStatus { requests, errors, read_bytes, written_bytes, .. } = *self.backend.counters();
        let read_failure = self.outage.reason();
        let corrupt = self.outage.corrupt_objects();
        let knowledge = self.knowledge.lock();
        let damaged = knowledge.damaged_objects.len() + corrupt.difference(&knowledge.damaged_objects).count();
        Some(ArchiveStatus {
            damaged_objects: (damaged + knowledge.corrupt_manifests) as u64,
            is_incomplete: knowledge.is_incomplete(),
            is_read_failure: knowledge.status.failure.is_none() && read_failure.is_some(),
            is_missing: knowledge.missing.is_some() || knowledge.status.is_missing,
            failure: knowledge.status.failure.clone().or(read_failure),
            requests,
            errors,
            read_bytes,
            written_bytes,
            ..knowledge.status
        })
    }

    /// Returns whether this replica still has to get the archive from another, or has lost it. Does not block.
    pub(crate) fn is_awaited(&self) -> bool {
        let knowledge = self.knowledge.lock();
        knowledge.missing.is_some() || knowledge.awaited_end.is_some() && (self.is_used() || knowledge.is_asking_master)
    }
}
