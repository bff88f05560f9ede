//! Disk space, floors and the clock by which messages expire.

use std::sync::Arc;

use mqcontainer_protocol::body::disk::SpaceHolder;
use mqcontainer_protocol::ids::{Now, PhysicalOffset, QueueId, QueueOffset};

use super::View;
use crate::clock::{Clock, Cutoff};
use crate::consume_queue::queue::ConsumeQueueEntry;
use crate::disk_space::limits::StoreLimit;
use crate::error::ReadError;
use crate::read_mode::ReadMode;
use crate::retention::disk_usage::{oldest_pending_position, queued_end};
use crate::retention::floor_search::{FloorLimits, FloorSearch, FoundFloor, has_expired};

impl View {
    /// Returns whether the disk had space for messages at the last write or disk usage check.
    #[must_use]
    pub fn has_disk_space(&self) -> bool {
        !self.shared.disk_status.is_full() || self.reached_limit().is_some()
    }

    /// Returns why a new replica waits for disk space instead of copying its master's log, and how to end the wait.
    pub fn copy_obstacle(&self) -> Option<String> {
        self.shared.disk_status.copy_obstacle()
    }

    /// Returns the usage of the store's fullest disk in percent, if that is above `diskSpaceWarningLevelRatio`.
    pub fn full_disk_percent(&self) -> Option<f64> {
        let disks = self.shared.disk_status.disks();
        let percent = 100.0 * disks.log.used_ratio().max(disks.queues.unwrap_or(disks.log).used_ratio());
        (percent > self.shared.settings.get().retention.disk_warning_percent.into()).then_some(percent)
    }

    /// Returns the limit that refuses sends although the disk has space. That is no reason to prefer another replica as
    /// master, because all replicas hold the same messages.
    #[must_use]
    pub fn reached_limit(&self) -> Option<StoreLimit> {
        self.shared.disk_status.reached_limit()
    }

    /// Returns whose unread messages will stop sends, or have stopped them, as of the last disk usage check.
    #[must_use]
    pub fn space_holder(&self) -> Option<SpaceHolder> {
        self.shared.disk_status.space_holder()
    }

    /// Returns a log position before which no message is unread, and the queue of the unread message there, if any.
    /// `first_unread` gives the offset from which a queue is unread, or `None` if it is not needed. Messages that a floor
    /// hides do not count. Blocks on I/O.
    pub fn oldest_unread(
        &self,
        first_unread: impl Fn(&str, QueueId) -> Option<QueueOffset>,
    ) -> (PhysicalOffset, Option<(Arc<str>, QueueId)>) {
        let (log, queues) = (&self.shared.log, &self.shared.queues);
        let (mut oldest, mut oldest_queue) = (queued_end(log), None);
        for queue in queues.all() {
            // Only a queue with a message before the oldest one so far can have an older one.
            if !queue.needs_new_min(oldest) {
                continue;
            }
            let range = queue.readable_range();
            let offset = first_unread(&queue.topic, queue.id).map(|offset| offset.max(range.min));
            let Some(offset) = offset.filter(|offset| *offset < range.max) else { continue };
            let position = oldest_pending_position(log, queues, &queue.topic, queue.id, offset);
            if let Some(position) = position.filter(|position| *position < oldest) {
                (oldest, oldest_queue) = (position, Some((Arc::clone(&queue.topic), queue.id)));
            }
        }
        (oldest, oldest_queue)
    }

    /// Returns the offset below which retention is waiting to delete the log, or `None` if no deletion is waiting. A
    /// deletion waits until the records that are still needed, such as undelivered delayed messages, have been copied
    /// to the end of the log.
    #[must_use]
    pub fn pending_deletion_end(&self) -> Option<PhysicalOffset> {
        self.shared.disk_status.pending_deletion_end()
    }

    /// Returns the number of bytes that may still be written with `crate::Priority::Send`.
    #[must_use]
    pub fn bytes_available_for_sends(&self) -> u64 {
        self.shared.disk_status.bytes_available_for_sends(self.shared.log.written())
    }

    /// Returns the number of bytes that may still be written with `crate::Priority::PendingWork`.
    #[must_use]
    pub fn bytes_available_for_pending_work(&self) -> u64 {
        self.shared.disk_status.bytes_available_for_pending_work(self.shared.log.written())
    }

    /// Returns the queue offset below which a floor hides a queue's messages, or 0 if none does.
    #[must_use]
    pub fn floor_offset(&self, topic: &str, queue: QueueId) -> QueueOffset {
        let in_log = QueueOffset(self.shared.queues.get(topic, queue).map_or(0, |queue| queue.floor().offset));
        self.archive_reader().queue(topic, queue).map_or(in_log, |archived| archived.range.min)
    }

    /// Returns whether the table of floors has space for this topic's.
    #[must_use]
    pub fn has_space_for_floor(&self, topic: &str) -> bool {
        self.shared.floors.has_space_for(topic)
    }

    /// Finds the floor with which a topic's messages before `log_end` meet `limits`. The log must be dispatched up to
    /// `log_end`. Returns `None` if the topic is too large to be measured in one call; the next call continues the work.
    /// Blocks on I/O.
    ///
    /// # Errors
    /// A read fails.
    pub fn find_floor(
        &self,
        topic: &str,
        limits: FloorLimits,
        log_end: PhysicalOffset,
    ) -> Result<Option<FoundFloor>, ReadError> {
        let cutoff = limits.stored_before.map(|time| self.shared.clock.get().cutoff_at(time));
        self.find_floor_by_cutoff(topic, cutoff.as_ref(), limits.bytes_to_keep, log_end)
    }

    /// Like [`View::find_floor`], with a cutoff instead of a fixed time.
    pub fn find_floor_by_cutoff(
        &self,
        topic: &str,
        cutoff: Option<&Cutoff>,
        bytes_to_keep: Option<i64>,
        log_end: PhysicalOffset,
    ) -> Result<Option<FoundFloor>, ReadError> {
        let search = FloorSearch { reader: self.shared.log_reader(), archive_reader: self.archive_reader() };
        self.read_across_archive(|| search.find(topic, cutoff, bytes_to_keep, log_end))
    }

    /// Returns whether a message of the log has expired by its own date, or no longer exists. Blocks on I/O.
    pub fn has_expired(
        &self,
        topic: &str,
        queue: QueueId,
        offset: QueueOffset,
        cutoff: &Cutoff,
    ) -> Result<bool, ReadError> {
        has_expired(self.shared.log_reader(), topic, queue, offset, cutoff)
    }

    /// Returns the entry of a queue's oldest message in the log, even if a floor hides it. Blocks on I/O.
    pub fn first_entry_in_log(&self, topic: &str, queue: QueueId) -> Result<Option<ConsumeQueueEntry>, ReadError> {
        let Some(queue) = self.shared.queues.get(topic, queue) else { return Ok(None) };
        let entries = self.shared.queues.read(&queue, queue.range().min.0, 1, ReadMode::Blocking)?;
        Ok(entries.into_iter().find(|entry| !entry.is_blank()))
    }

    /// Returns the store's clock as of `now`, including a step that the store has not observed yet.
    pub fn clock(&self, now: Now) -> Clock {
        self.shared.clock.as_of(now, self.shared.log.written())
    }

    /// Returns whether a commit log file would have expired without the clock's doubt.
    pub fn holds_back_files(&self) -> bool {
        self.shared.clock.holds_back_files()
    }
}
