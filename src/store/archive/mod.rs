//! The archive.

pub(super) mod status;

impl super::View {
    /// Returns the state of the archive, or `None` if the store uses none. Does not block.
    #[must_use]
    pub fn archive_status(&self) -> Option<status::ArchiveStatus> {
        None
    }

    /// Returns the size of a topic's records that are in the archive and have not expired. Does not block.
    #[must_use]
    pub fn archived_bytes(&self, _topic: &str) -> u64 {
        0
    }

    /// Like [`View::store_time`](super::View::store_time), but estimates the time of an archived message.
    ///
    /// # Errors
    /// A read fails.
    pub fn approximate_store_time(
        &self,
        topic: &str,
        queue: crate::protocol::ids::QueueId,
        offset: crate::protocol::ids::QueueOffset,
        read_mode: super::ReadMode,
    ) -> Result<Option<crate::protocol::ids::Millis>, super::ReadError> {
        self.store_time(topic, queue, offset, read_mode)
    }
}
