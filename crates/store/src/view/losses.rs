//! What this store lacks and another replica may have.

use mqcontainer_env::Disk;
use mqcontainer_protocol::ids::{PhysicalOffset, QueueId, QueueOffset};
use mqcontainer_protocol::topic_name;

use super::View;
use crate::disk_space::reserve;
use crate::error::{Error, ReadError};
use crate::read_mode::ReadMode;

impl View {
    /// Returns whether messages before the start of the log have not expired yet.
    #[must_use]
    pub fn has_lost_old_messages(&self) -> bool {
        self.shared.missing_files.are_unexpired()
    }

    /// Returns whether retention has deleted the files before the start of the log. Otherwise, they were lost or never
    /// copied.
    #[must_use]
    pub fn has_deleted_old_messages(&self) -> bool {
        self.shared.losses.deletion_before(self.shared.log.start()).is_some()
    }

    /// Returns whether retention has deleted those files, and no group still needed them.
    #[must_use]
    pub fn are_old_messages_unneeded(&self) -> bool {
        self.shared.losses.deletion_before(self.shared.log.start()).is_some_and(|it| !it.may_include_unread)
    }

    /// Returns whether a recovery has given up corrupt messages that are not repaired yet.
    #[must_use]
    pub fn has_recovery_loss(&self) -> bool {
        self.shared.log.damage.has_recovery_loss()
    }

    /// Makes consumers wait for missing unexpired messages whenever the log starts after `end`. Initially none waits.
    pub fn set_skippable_end(&self, end: PhysicalOffset) {
        self.shared.missing_files.set_skippable_end(end);
    }

    /// Returns whether consumers must not skip to the start of the log.
    #[must_use]
    pub fn awaits_old_messages(&self) -> bool {
        self.shared.missing_files.are_awaited(&self.shared.log) && !self.are_old_messages_unneeded()
    }

    /// Returns whether a consumer at `offset` must wait, because another replica may have that message.
    #[must_use]
    pub fn awaits_old_message(&self, topic: &str, queue: QueueId, offset: QueueOffset) -> bool {
        self.awaits_old_messages_of(topic) && offset < self.queue_range(topic, queue).min
    }

    /// Retention has copied forward what the broker's own readers need of the system topics.
    fn awaits_old_messages_of(&self, topic: &str) -> bool {
        self.awaits_old_messages() && !topic_name::is_system(topic)
    }

    /// Checks that a finished read from `from` has passed no awaited message. The queue's min offset rises a
    /// little later than the start of the log.
    pub(super) fn check_none_skipped(
        &self,
        topic: &str,
        queue: QueueId,
        from: QueueOffset,
        read_mode: ReadMode,
    ) -> Result<(), ReadError> {
        if !self.awaits_old_messages_of(topic) {
            return Ok(());
        }
        let reader = self.shared.log_reader();
        let entry = reader.queue_entry(topic, queue, from, read_mode)?;
        let is_deleted = entry.is_some_and(|entry| entry.physical_offset < reader.log.start());
        if is_deleted || from < reader.queue_range(topic, queue).min {
            return Err(Error::OnOtherReplica.into());
        }
        Ok(())
    }

    /// Returns the names of the metadata files whose content must be fetched from another replica.
    #[must_use]
    pub fn lost_tables(&self) -> Vec<String> {
        self.shared.losses.counts().lost_tables
    }

    /// Replaces [`View::lost_tables`]. The next disk usage check or the shutdown saves the change.
    pub fn set_lost_tables(&self, names: Vec<String>) {
        self.shared.losses.set_lost_tables(names);
    }

    /// Saves such a change now. Blocks on I/O.
    ///
    /// # Errors
    /// The file cannot be written, even with the space of the store's reserve.
    pub fn save_losses(&self, disk: &dyn Disk) -> Result<(), Error> {
        reserve::retry_with_reserve(disk, &self.shared.options.store.reserve(), || self.shared.losses.save(disk))
    }
}
