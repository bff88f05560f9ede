//! Admission control: checks appends against the limits from the last disk usage check (`disk_limits.rs`). The warning
//! level (`diskSpaceWarningLevelRatio`) is the disk usage above which sends are rejected.
//!
//! An append has one of three priorities. `Send` (a new message) is allowed until the log reaches the position
//! `send_limit_offset` or the disk is marked as full. `PendingWork` (work that the broker has already accepted, such as
//! the delivery of a delayed message) is allowed until `pending_work_limit_offset`. `Essential` (such as a write that
//! lets retention delete a file) is always allowed.

use std::sync::atomic::{AtomicI64, Ordering};

use super::disk_limits::{ByteLimits, LogDisk, Priority, QueueLimits};
use crate::env::{DiskSpace, Inodes};
use crate::protocol::ids::{PhysicalOffset, QueueId};
use crate::protocol::properties::{self, key};
use crate::protocol::record::NewRecord;
use crate::protocol::topic_name;
use crate::store::consume_queue::lmq;
use crate::store::error::AppendError;
use crate::store::message::AppendItem;
use crate::store::read::view::View;
use crate::store::shared::Shared;
use crate::store::store::Store;

/// The current disk space and inode limits for appends.
#[derive(Debug, Default)]
pub(crate) struct AppendLimits {
    /// The reason why sends are rejected; `None` while the disk has space.
    pub(crate) disk_full_reason: Option<String>,
    pub(crate) byte_limits: ByteLimits,
    /// Limits on the number of queues, which keep the disk from running out of inodes.
    queue_limits: QueueLimits,
    /// Whether the last disk usage check left no inodes for new queues.
    lacks_inodes: bool,
}

impl AppendLimits {
    /// Checks whether an entry (a message or a batch) may be written at log offset `position`. `priority` is called
    /// only when disk space or inodes are short.
    pub(crate) fn check(
        &self,
        shared: &Shared,
        entry: &AppendItem<'_>,
        position: PhysicalOffset,
        priority: impl Fn() -> Priority,
    ) -> Result<(), AppendError> {
        if self.disk_full_reason.is_some() || position >= self.byte_limits.send_limit_offset {
            let is_admitted = match priority() {
                Priority::Send => false,
                Priority::PendingWork => position < self.byte_limits.pending_work_limit_offset,
                Priority::Essential => true,
            };
            if !is_admitted {
                return Err(AppendError::DiskFull(
                    self.disk_full_reason.clone().unwrap_or_else(|| usage_limit_reason(shared, LOG_DISK_DESCRIPTION)),
                ));
            }
        }
        if shared.queues.created_count() >= self.queue_limits.refuse_at_queue_count && priority() == Priority::Send {
            let mut needs_queue = false;
            entry.for_each_record(|record| needs_queue |= needs_new_queue(shared, record));
            if needs_queue {
                let reason = usage_limit_reason(shared, "inodes");
                return Err(AppendError::DiskFull(format!("{reason}, and the message needs a new queue")));
            }
        }
        Ok(())
    }
}

/// The name of the commit log's disk in rejection reasons.
pub(super) const LOG_DISK_DESCRIPTION: &str = "disk of the commit log";

/// Returns the rejection reason for a `resource` whose usage is above the warning level.
pub(super) fn usage_limit_reason(shared: &Shared, resource: &str) -> String {
    let limit = shared.settings().retention.disk_warning_percent;
    format!("more than {limit} % of the {resource} is used (diskSpaceWarningLevelRatio)")
}

/// Returns whether a producer's message would create a queue or a light message queue. For a delayed or half message,
/// this checks the real topic, to which the message is delivered later. System, retry and dead letter topics are
/// exempt: their queues may be created even when inode usage is above the warning level.
fn needs_new_queue(shared: &Shared, record: &NewRecord<'_>) -> bool {
    let property = |name| properties::get_stored(record.properties, name);
    let target = match topic_name::is_system(record.topic) {
        true => property(key::REAL_TOPIC).zip(property(key::REAL_QUEUE_ID).and_then(|id| id.parse().ok()).map(QueueId)),
        false => Some((record.topic, record.queue_id)),
    };
    let is_exempt = |topic| topic_name::is_system(topic) || topic_name::is_retry(topic) || topic_name::is_dlq(topic);
    let Some((topic, queue)) = target.filter(|(topic, _)| !is_exempt(topic)) else { return false };
    shared.queues.get(topic, queue).is_none() || lmq::needs_new_lmq(shared, topic, record.properties)
}

impl Store {
    /// Describes the commit log's disk, given the `space` measured when the log ended at `log_end`.
    pub(crate) fn commit_log_disk(&self, space: DiskSpace, log_end: PhysicalOffset) -> LogDisk {
        LogDisk {
            space,
            log_end,
            file_bytes: self.shared.log.segment_bytes().unsigned_abs(),
            warning_percent: self.shared.settings().retention.disk_warning_percent,
            is_leader: self.is_leading(),
        }
    }

    /// Applies the byte limits from a disk usage check.
    pub(crate) fn set_disk_space_limits(&mut self, limits: ByteLimits) {
        self.admission.byte_limits = limits;
        self.shared.send_limit_offset.store(limits.send_limit_offset.0, Ordering::Relaxed);
        self.shared.pending_work_limit_offset.store(limits.pending_work_limit_offset.0, Ordering::Relaxed);
    }

    /// Applies the inode count from a disk usage check. A queue gets its files some time after it is created, and
    /// `queues_with_files` is the number of queues that had them before the check.
    pub(super) fn update_queue_limits(&mut self, inodes: Option<Inodes>, queues_with_files: u64) {
        let limits = QueueLimits::new(inodes, self.shared.settings().retention.disk_warning_percent, queues_with_files);
        let lacks_inodes = self.shared.queues.created_count() >= limits.refuse_at_queue_count;
        let root = self.shared.options.store.root.display();
        // Log only when a shortage of inodes begins or ends.
        match (self.admission.lacks_inodes, inodes.filter(|_| lacks_inodes)) {
            (false, Some(Inodes { total, available })) => tracing::warn!(
                %root,
                total,
                available,
                "the disk is short of inodes, so sends to new queues and new lite topics are refused; \
                 delete topics or other files, or let lite topics expire"
            ),
            (true, None) => tracing::info!(%root, "the disk has inodes again: new queues are created"),
            _ => {}
        }
        (self.admission.queue_limits, self.admission.lacks_inodes) = (limits, lacks_inodes);
    }

    /// Called after an append. Marks the disk as full if the log has reached the limit for sends. If many queues were
    /// created, it also requests a checkpoint and then a disk usage check. The checkpoint creates the files of the new
    /// queues, so that the disk usage check counts their inodes.
    pub(crate) fn enforce_disk_limits(&mut self) {
        if self.admission.disk_full_reason.is_none() && self.written() >= self.admission.byte_limits.send_limit_offset {
            let mut ignored_events = Vec::new();
            self.set_disk_full(Some(usage_limit_reason(&self.shared, LOG_DISK_DESCRIPTION)), &mut ignored_events);
        }
        if self.shared.queues.created_count() >= self.admission.queue_limits.checkpoint_at_queue_count {
            self.admission.queue_limits.checkpoint_at_queue_count = u64::MAX;
            self.maintenance.request_checkpoint_and_disk_check();
        }
    }
}

impl View {
    /// Returns the number of bytes that may still be written with [`Priority::Send`].
    #[must_use]
    pub fn bytes_available_for_sends(&self) -> u64 {
        if self.has_disk_space() { self.bytes_until(&self.shared.send_limit_offset) } else { 0 }
    }

    /// Returns the number of bytes that may still be written with [`Priority::PendingWork`].
    #[must_use]
    pub fn bytes_available_for_pending_work(&self) -> u64 {
        self.bytes_available_for_sends().max(self.bytes_until(&self.shared.pending_work_limit_offset))
    }

    fn bytes_until(&self, limit: &AtomicI64) -> u64 {
        u64::try_from(limit.load(Ordering::Relaxed) - self.shared.log.written().0).unwrap_or(0)
    }
}
