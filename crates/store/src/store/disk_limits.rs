//! Sets the limits for appends from each disk usage check, and marks the disk as full when the log reaches them.

use mqcontainer_env::{DiskSpace, Inodes};
use mqcontainer_protocol::ids::PhysicalOffset;

use super::{Event, Store};
use crate::disk_space::limits::{ByteLimits, LogDisk, QueueLimits, SendLimit, StoreLimit};
use crate::disk_space::max_size::{Cleaning, StoreSize};
use crate::disk_space::shares::Verdict;
use crate::disk_space::{LOG_DISK_DESCRIPTION, send_limit_reason, usage_limit_reason};

impl Store {
    /// Describes the commit log's disk, given the `space` measured when the log ended at `log_end`.
    pub(super) fn commit_log_disk(&self, space: DiskSpace, log_end: PhysicalOffset, verdict: Verdict) -> LogDisk {
        LogDisk {
            space,
            log_end,
            file_bytes: self.shared.log.segment_bytes().unsigned_abs(),
            warning_percent: verdict.warning_percent,
            is_leader: self.is_leading(),
            standing: verdict.standing,
        }
    }

    /// Applies the byte limits from a disk usage check.
    pub(super) fn set_disk_space_limits(&mut self, limits: ByteLimits) {
        self.admission.byte_limits = limits;
        self.shared.disk_status.set_limits(limits);
    }

    /// Applies the result of a disk usage check to sends. `full_disk` describes the disk that the check has found too
    /// full for them.
    pub(super) fn update_send_refusal(&mut self, full_disk: Option<&'static str>, events: &mut Vec<Event>) {
        let limits = self.admission.byte_limits;
        let settings = self.shared.settings.get();
        // The log may have grown during the check.
        let is_at_limit = full_disk.is_some() || self.written() >= limits.send_limit_offset;
        let reason = match full_disk {
            Some(disk) if disk != LOG_DISK_DESCRIPTION => Some(usage_limit_reason(&settings, disk)),
            _ => is_at_limit.then(|| send_limit_reason(&settings, limits.send_limit)),
        };
        let reached_limit = match limits.send_limit {
            SendLimit::Store(limit) if is_at_limit => Some(limit),
            _ => None,
        };
        self.maintenance.is_out_of_space &= is_at_limit && reached_limit.is_none();
        self.shared.disk_status.set_reached_limit(reached_limit);
        self.set_disk_full(reason, events);
    }

    /// Applies the inode count from a disk usage check. A queue gets its files some time after it is created, and
    /// `queues_with_files` is the number of queues that had them before the check.
    pub(super) fn update_queue_limits(&mut self, inodes: Option<Inodes>, queues_with_files: u64) {
        let limits =
            QueueLimits::new(inodes, self.shared.settings.get().retention.disk_warning_percent, queues_with_files);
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
    pub(super) fn enforce_disk_limits(&mut self) {
        if self.admission.disk_full_reason.is_none() && self.written() >= self.admission.byte_limits.send_limit_offset {
            let mut ignored_events = Vec::new();
            self.update_send_refusal(None, &mut ignored_events);
        }
        if self.shared.queues.created_count() >= self.admission.queue_limits.checkpoint_at_queue_count {
            self.admission.queue_limits.checkpoint_at_queue_count = u64::MAX;
            self.maintenance.request_checkpoint_and_disk_check();
        }
    }

    pub(super) fn set_disk_full(&mut self, reason: Option<String>, events: &mut Vec<Event>) {
        if self.admission.disk_full_reason.is_some() != reason.is_some() {
            events.push(Event::DiskFull(reason.is_some()));
            let root = self.shared.options.store.root.display();
            match &reason {
                Some(reason) => {
                    tracing::warn!(%root, reason, "disk full: writes are rejected until space is freed or the limit is raised; consumers are still served")
                }
                None => tracing::info!(%root, "disk has space again: writes are accepted"),
            }
        }
        self.shared.disk_status.set_full(reason.is_some());
        self.admission.disk_full_reason = reason;
    }
}

/// Adds the store's maximum size to the limits of its `disk`. The size does not limit a follower's writes, because a
/// replica that refused its master's data would stop protecting it.
pub(super) fn limit_to_size(limits: ByteLimits, disk: &LogDisk, size: StoreSize, cleaning: Cleaning) -> ByteLimits {
    let position_after = |bytes: u64| PhysicalOffset(disk.log_end.0.saturating_add_unsigned(bytes));
    let disk_check_offset = limits.disk_check_offset.min(position_after(size.bytes_until_check()));
    let limits = ByteLimits { disk_check_offset, ..limits };
    match size.bytes_for_sends(cleaning) {
        Some(bytes) if disk.is_leader => limits.with_store_limit(StoreLimit::MaxSize, position_after(bytes)),
        _ => limits,
    }
}

/// Adds the limit for unread messages to the limits of a leader's `disk`. They hold the log from `held_from` on, and may
/// hold `bytes_max`.
pub(super) fn limit_to_share(
    limits: ByteLimits,
    disk: &LogDisk,
    held_from: PhysicalOffset,
    bytes_max: u64,
) -> ByteLimits {
    // The limit moves with the consumers, so it is renewed before a log whose consumers keep up can reach it.
    let interval = (bytes_max / 4).max(disk.file_bytes / 2);
    let disk_check_offset = limits.disk_check_offset.min(disk.log_end + interval.cast_signed());
    ByteLimits { disk_check_offset, ..limits }.with_store_limit(StoreLimit::Share, held_from + bytes_max.cast_signed())
}
