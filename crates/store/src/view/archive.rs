//! The state of the archive, and the permission to wait for it.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use mqcontainer_protocol::ids::{QueueId, QueueOffset, millis};

use super::View;
use crate::archive::read::ArchiveReader;
use crate::archive::read::floors::ArchivedRetention;
use crate::archive::{ArchiveStatus, PeerRequest};
use crate::error::ReadError;
use crate::read_mode::ReadMode;

impl View {
    /// Returns a view whose blocking reads may wait for the archive. Use it only on a thread that serves nothing else.
    /// Other views fail with [`ReadError::WouldBlock`] unless the archived data is cached.
    #[must_use]
    pub fn with_archive_reads(&self) -> View {
        View { shared: Arc::clone(&self.shared), reads_archive: true }
    }

    /// Returns whether the store has an archive, or a topic that needs one.
    #[must_use]
    pub fn uses_archive(&self) -> bool {
        self.shared.archive.is_used()
    }

    /// Returns the state of the archive, or `None` if the store uses none. Does not block.
    #[must_use]
    pub fn archive_status(&self) -> Option<ArchiveStatus> {
        self.shared.archive.status()
    }

    /// Returns how long the archive keeps the objects of hidden messages.
    #[must_use]
    pub fn archive_delete_after_millis(&self) -> i64 {
        millis(self.shared.options.archive_times.delete_after)
    }

    /// Returns whether this replica still has to get the archive from another, or has lost it. Does not block.
    #[must_use]
    pub fn awaits_archive(&self) -> bool {
        self.shared.archive.is_awaited()
    }

    /// Returns the response to another replica's request.
    ///
    /// # Errors
    /// As [`View::record_at`].
    pub fn respond_to_archive_peer(&self, request: &PeerRequest, read_mode: ReadMode) -> Result<Bytes, ReadError> {
        self.archive_reader().respond_to_peer(request, read_mode)
    }

    /// Returns the size of a topic's records that are in the archive and have not expired. Does not block.
    #[must_use]
    pub fn archived_bytes(&self, topic: &str) -> u64 {
        self.archive_reader().topic_bytes(topic)
    }

    /// Returns the first topic after `after` that has messages in the archive. Does not block.
    #[must_use]
    pub fn next_archived_topic(&self, after: Bound<&str>) -> Option<Arc<str>> {
        self.archive_reader().next_topic(after)
    }

    /// Returns with which retention a topic's messages were archived, or `None` if none is visible. Does not block.
    pub fn archived_retention(&self, topic: &str) -> Option<ArchivedRetention> {
        self.archive_reader().retention(topic)
    }

    /// Returns whether a message is read from the archive. Does not block.
    #[must_use]
    pub fn is_archived(&self, topic: &str, queue: QueueId, offset: QueueOffset) -> bool {
        self.archive_reader().queue(topic, queue).is_some_and(|queue| queue.range.min <= offset && queue.serves(offset))
    }

    pub(super) fn archive_reader(&self) -> ArchiveReader<'_> {
        ArchiveReader { may_wait: self.reads_archive, ..self.shared.archive_reader() }
    }
}
