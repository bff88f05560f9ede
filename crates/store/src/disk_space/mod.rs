//! Disk space: what the last disk usage check has measured, and how much may still be written.
//!
//! `shares` divides a disk among the stores on it, which know each other through `neighbors`. `max_size` limits one store.
//! `limits` converts the result into limits for appends. `reserve` holds back enough space for a broker to start on a full
//! disk. `late_freeing` corrects the measurements of file systems that report a deletion late.
//! `first_copy` keeps a new replica from causing forced cleaning. `unread` limits what forced cleaning may not delete.

pub(super) mod first_copy;
pub(super) mod late_freeing;
pub(super) mod limits;
pub(super) mod max_size;
pub(super) mod neighbors;
pub(super) mod provisional;
pub(super) mod reserve;
pub(super) mod shares;
pub(super) mod unread;

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use mqcontainer_config::StoreOptions;
use mqcontainer_env::DiskSpace;
use mqcontainer_protocol::body::disk::SpaceHolder;
use mqcontainer_protocol::ids::PhysicalOffset;
use parking_lot::Mutex;

use limits::{ByteLimits, SendLimit, StoreLimit};
use provisional::ProvisionalShare;
use shares::Standing;

/// The name of the commit log's disk in rejection reasons.
pub(super) const LOG_DISK_DESCRIPTION: &str = "disk of the commit log";

/// The disks of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Disks {
    /// The disk of the commit log.
    pub(crate) log: DiskSpace,
    /// The disk of the consume queues and the index, if it is a separate one.
    pub(crate) queues: Option<DiskSpace>,
}

/// A store's part of the file system that holds its commit log, as of the last disk usage check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskShare {
    /// The size of the store's files on that file system.
    pub used_bytes: u64,
    /// The size up to which the store does not pay for a full disk.
    pub share_bytes: u64,
    /// `limits.max_store_size`.
    pub max_bytes: Option<u64>,
    /// Whether the disk's thresholds apply to the store.
    pub standing: Standing,
}

/// The state of the store's disks, which the owning task publishes for other tasks.
pub(super) struct DiskStatus {
    /// Space on the file systems as of the last disk usage check.
    disks: Mutex<Disks>,
    share: Mutex<DiskShare>,
    /// Set if the last check ran before all neighbors had been measured.
    provisional_share: Mutex<Option<ProvisionalShare>>,
    /// Why a first copy waits for space, if it does.
    copy_obstacle: Mutex<Option<String>>,
    /// Set if sends are refused although the disk has space for them.
    reached_limit: Mutex<Option<StoreLimit>>,
    space_holder: Mutex<Option<SpaceHolder>>,
    /// Whether the last write of the log failed for lack of space, or the disk is too full for further writes.
    is_full: AtomicBool,
    /// The log offsets up to which the disk space limits allow writes: one for producers' sends, and one for pending
    /// work, such as the delivery of delayed messages. They are copies of the owning task's [`ByteLimits`].
    send_limit_offset: AtomicI64,
    pending_work_limit_offset: AtomicI64,
    /// Retention is waiting to delete the log below this offset, until the records there that are still needed, such as
    /// undelivered delayed messages, have been copied to the end of the log. It is 0 if retention is not waiting.
    pending_deletion_end: AtomicI64,
}

impl Default for DiskStatus {
    fn default() -> DiskStatus {
        DiskStatus {
            disks: Mutex::new(Disks { log: DiskSpace { total: 0, available: 0 }, queues: None }),
            share: Mutex::default(),
            provisional_share: Mutex::default(),
            copy_obstacle: Mutex::default(),
            reached_limit: Mutex::default(),
            space_holder: Mutex::default(),
            is_full: AtomicBool::new(false),
            send_limit_offset: AtomicI64::new(i64::MAX),
            pending_work_limit_offset: AtomicI64::new(0),
            pending_deletion_end: AtomicI64::new(0),
        }
    }
}

impl DiskStatus {
    pub(super) fn disks(&self) -> Disks {
        *self.disks.lock()
    }

    pub(super) fn set_disks(&self, disks: Disks) {
        *self.disks.lock() = disks;
    }

    pub(super) fn share(&self) -> DiskShare {
        let provisional_bytes = self.provisional_share.lock().as_ref().map(ProvisionalShare::bytes);
        let share = *self.share.lock();
        DiskShare { share_bytes: provisional_bytes.unwrap_or(share.share_bytes), ..share }
    }

    pub(super) fn set_share(&self, share: DiskShare, provisional: Option<ProvisionalShare>) {
        *self.share.lock() = share;
        *self.provisional_share.lock() = provisional;
    }

    pub(super) fn copy_obstacle(&self) -> Option<String> {
        self.copy_obstacle.lock().clone()
    }

    pub(super) fn set_copy_obstacle(&self, obstacle: Option<String>) {
        *self.copy_obstacle.lock() = obstacle;
    }

    pub(super) fn reached_limit(&self) -> Option<StoreLimit> {
        // Each turn asks, so the usual answer takes no lock.
        self.is_full().then(|| *self.reached_limit.lock()).flatten()
    }

    pub(super) fn set_reached_limit(&self, limit: Option<StoreLimit>) {
        *self.reached_limit.lock() = limit;
    }

    pub(super) fn space_holder(&self) -> Option<SpaceHolder> {
        self.space_holder.lock().clone()
    }

    pub(super) fn set_space_holder(&self, holder: Option<SpaceHolder>) {
        *self.space_holder.lock() = holder;
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    pub(super) fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    pub(super) fn set_limits(&self, limits: ByteLimits) {
        self.send_limit_offset.store(limits.send_limit_offset.0, Ordering::Relaxed);
        self.pending_work_limit_offset.store(limits.pending_work_limit_offset.0, Ordering::Relaxed);
    }

    /// Returns the number of bytes that sends may still add to a log that ends at `log_end`.
    pub(super) fn bytes_available_for_sends(&self, log_end: PhysicalOffset) -> u64 {
        if self.is_full() { 0 } else { bytes_until(&self.send_limit_offset, log_end) }
    }

    /// Returns the number of bytes that pending work may still add to a log that ends at `log_end`.
    pub(super) fn bytes_available_for_pending_work(&self, log_end: PhysicalOffset) -> u64 {
        self.bytes_available_for_sends(log_end).max(bytes_until(&self.pending_work_limit_offset, log_end))
    }

    pub(super) fn pending_deletion_end(&self) -> Option<PhysicalOffset> {
        Some(PhysicalOffset(self.pending_deletion_end.load(Ordering::Relaxed))).filter(|end| end.0 > 0)
    }

    pub(super) fn set_pending_deletion_end(&self, end: Option<PhysicalOffset>) {
        self.pending_deletion_end.store(end.unwrap_or_default().0, Ordering::Relaxed);
    }
}

fn bytes_until(limit: &AtomicI64, log_end: PhysicalOffset) -> u64 {
    u64::try_from(limit.load(Ordering::Relaxed) - log_end.0).unwrap_or(0)
}

/// Returns the rejection reason for a log that has reached its limit for sends.
pub(super) fn send_limit_reason(settings: &StoreOptions, limit: SendLimit) -> String {
    let usage = || usage_limit_reason(settings, LOG_DISK_DESCRIPTION);
    match limit {
        SendLimit::Disk(Standing::Unshared) => usage(),
        SendLimit::Disk(Standing::AboveShare) => format!("{}, and this broker uses more than its share", usage()),
        SendLimit::Disk(Standing::WithinShare) => format!("{}, and so is half of the rest", usage()),
        SendLimit::Store(StoreLimit::MaxSize) => "this broker's store has reached limits.max_store_size".to_owned(),
        SendLimit::Store(StoreLimit::Share) => "unread messages have filled this broker's share of the disk".to_owned(),
    }
}

/// Returns the rejection reason for a `resource` whose usage is above the warning level.
pub(super) fn usage_limit_reason(settings: &StoreOptions, resource: &str) -> String {
    let limit = settings.retention.disk_warning_percent;
    format!("more than {limit} % of the {resource} is used (diskSpaceWarningLevelRatio)")
}
