//! Write limits, by priority, that apply until the next disk usage check. This module does no I/O.
//!
//! Pending work is work that the broker has accepted but not finished, such as a delayed message or an open
//! transaction. Before retention deletes a log file, it copies such messages forward, which means appending them again.
//! The headroom is the disk space kept free for those copies. The warning level is `diskSpaceWarningLevelRatio`. A
//! leader is a master's store, and a follower is a slave's.
//!
//! Each arrow shows up to which disk usage a priority may write:
//!
//! ```text
//! used:  ... | diskSpaceCleanForciblyRatio | diskSpaceWarningLevelRatio | headroom | 100 %
//! Priority::Send      ------------------------------------------------->
//! Priority::PendingWork ----------------------------------------------->  (*)
//! Priority::Retry     ----------------------------------------------->  (**)
//! Priority::Essential ----------------------------------------------------------------->
//! (*) and beyond the warning level until only the headroom is free, if that lets retention free space
//! (**) likewise, and into the headroom
//! ```
//!
//! On a shared disk, sends of a store within its share go further, and pending work of a store above it stops earlier
//! (`shares.rs`).
//!
//! A disk usage check converts the free bytes into commit log positions, so that an append only has to compare
//! positions and needs no system call.

use mqcontainer_env::{DiskSpace, Inodes};
use mqcontainer_protocol::ids::PhysicalOffset;

use super::shares::{ABOVE_SHARE_PENDING_WORK_TENTHS, LAST_RESORT_TENTHS, Standing, WITHIN_SHARE_SEND_TENTHS, scale};

/// Disk usage is checked again each time the log has grown by 1/200 of the disk size, because other brokers may write
/// to the same disk and make the limits outdated.
const CHECK_INTERVAL_DIVISOR: u64 = 200;

/// Minimum size of the headroom, in log files. One file is not enough, because copying a file's pending messages
/// forward also writes records that mark the originals as done.
const HEADROOM_FILES: u64 = 2;

/// Space that `PendingWorkPolicy::MustProceed` leaves free for copying the next file forward, in percent of one log
/// file. It is less than the headroom. Otherwise, a disk that has only the headroom left could never finish pending
/// work and free space.
const MIN_FREE_PERCENT_OF_FILE: u64 = 150;

/// A follower keeps only a quarter of the leader's headroom free, since it must also store the messages that its leader
/// copies forward.
const FOLLOWER_HEADROOM_DIVISOR: u64 = 4;

/// Retries may use this many tenths of the space above the warning level. That is more than pending work uses, which would
/// otherwise leave them nothing.
const RETRY_TENTHS: u64 = 6;

/// A follower at its limit still accepts messages for 1/50 of the free space (`ByteLimits::in_flight_allowance`).
const IN_FLIGHT_ALLOWANCE_DIVISOR: u64 = 50;

/// A new queue needs a directory for its topic, one for itself, and a file.
const INODES_PER_QUEUE: u64 = 3;

/// The files of new queues are created as soon as they would need 1/100 of the disk's inodes. A queue gets its files
/// only some time after its first message. Until then, other brokers on the disk count the inodes that the queue will
/// need as free, and this limit bounds their error.
const INODE_BATCH_DIVISOR: u64 = 100;

/// The priority of an append, which determines how full the disk may be for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// New messages, and any other write that can be rejected.
    Send,
    /// A write that finishes accepted work, such as a transaction commit or the delivery of a delayed message.
    PendingWork,
    /// A consumer's retry or dead letter. The consumer cannot pass a failed message without it, and forced cleaning may be
    /// waiting for that consumer.
    Retry,
    /// One of the broker's own records, or a write that lets retention delete a file.
    Essential,
}

/// What limits sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendLimit {
    /// The usage of the commit log's disk.
    Disk(Standing),
    Store(StoreLimit),
}

/// A limit for sends that applies however empty the disk is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreLimit {
    /// `limits.max_store_size`.
    MaxSize,
    /// The store's share of the disk, which unread messages may not exceed.
    Share,
}

/// The log position limits computed by a disk usage check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ByteLimits {
    /// Sends are rejected once the log has reached this position.
    pub(crate) send_limit_offset: PhysicalOffset,
    pub(crate) send_limit: SendLimit,
    /// Pending work may be written up to this position, even if sends are rejected. On a follower, the limit applies to
    /// replicated data.
    pub(crate) pending_work_limit_offset: PhysicalOffset,
    /// Retries may be written up to this position, and as far as pending work.
    pub(crate) retry_limit_offset: PhysicalOffset,
    /// The bytes of messages that a follower accepts beyond its limit, in total. Its leader may have reached the same
    /// limit with messages in flight, which would otherwise hold up all later elections and consumer offsets.
    pub(crate) in_flight_allowance: u64,
    /// The next disk usage check is due when the log reaches this position, if not earlier.
    pub(crate) disk_check_offset: PhysicalOffset,
}

impl Default for ByteLimits {
    /// No limits. `pending_work_limit_offset` can be 0, because it matters only once sends are rejected.
    fn default() -> ByteLimits {
        let unlimited = PhysicalOffset(i64::MAX);
        ByteLimits {
            send_limit_offset: unlimited,
            send_limit: SendLimit::Disk(Standing::Unshared),
            pending_work_limit_offset: PhysicalOffset(0),
            retry_limit_offset: PhysicalOffset(0),
            in_flight_allowance: 0,
            disk_check_offset: unlimited,
        }
    }
}

impl ByteLimits {
    /// Rejects sends from `offset` on, unless the disk limits them earlier. Pending work and replicated data may still
    /// use the space that the disk has for sends.
    pub(crate) fn with_store_limit(self, limit: StoreLimit, offset: PhysicalOffset) -> ByteLimits {
        if offset >= self.send_limit_offset {
            return self;
        }
        ByteLimits {
            send_limit_offset: offset,
            send_limit: SendLimit::Store(limit),
            pending_work_limit_offset: self.pending_work_limit_offset.max(self.send_limit_offset),
            ..self
        }
    }
}

/// Whether pending work may be written above the warning level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PendingWorkPolicy {
    /// Pending work waits, because writing it would not let retention free any space.
    Waits,
    /// Pending work is written until only the headroom is free.
    Proceeds,
    /// Copying the pending messages of all files forward has freed too little, so space can be freed only by finishing
    /// the pending work. That work may therefore also use the headroom, until half of the currently free space is used.
    /// It must still leave enough to copy one file forward.
    MustProceed,
}

/// The state of the commit log's disk at a disk usage check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogDisk {
    pub(crate) space: DiskSpace,
    /// The end of the log when the check began.
    pub(crate) log_end: PhysicalOffset,
    /// Size of one commit log file.
    pub(crate) file_bytes: u64,
    /// `diskSpaceWarningLevelRatio`.
    pub(crate) warning_percent: u8,
    pub(crate) is_leader: bool,
    pub(crate) standing: Standing,
}

impl LogDisk {
    /// Returns the bytes that stay free for copying pending work forward. On a leader, that is `HEADROOM_FILES` log
    /// files or half of the space above the warning level, whichever is more. A store above its share also leaves the
    /// space that its neighbors need.
    fn headroom(&self) -> u64 {
        let leader_headroom =
            (HEADROOM_FILES * self.file_bytes).max(part_above_percent(self.space.total, self.warning_percent) / 2);
        let headroom = if self.is_leader { leader_headroom } else { leader_headroom / FOLLOWER_HEADROOM_DIVISOR };
        match self.standing {
            Standing::AboveShare => headroom.max(self.free_above_warning(ABOVE_SHARE_PENDING_WORK_TENTHS)),
            Standing::Unshared | Standing::WithinShare => headroom,
        }
    }

    /// Returns what is free when `tenths` tenths of the space above the warning level are used.
    fn free_above_warning(&self, tenths: u64) -> u64 {
        scale(part_above_percent(self.space.total, self.warning_percent), 10 - tenths, 10)
    }

    /// Returns the bytes that sends leave free. A store within its share goes beyond the warning level only as far as
    /// that leaves `HEADROOM_FILES`.
    fn free_after_sends(&self) -> u64 {
        let at_warning_level = self.free_above_warning(0);
        match self.standing {
            Standing::WithinShare => self
                .free_above_warning(WITHIN_SHARE_SEND_TENTHS)
                .max(HEADROOM_FILES * self.file_bytes)
                .min(at_warning_level),
            Standing::Unshared | Standing::AboveShare => at_warning_level,
        }
    }

    /// Returns the bytes that [`PendingWorkPolicy::MustProceed`] leaves free. A store above its share stops before its
    /// neighbors must delete files, provided that this lets it write enough to free a file.
    fn free_after_required_work(&self) -> u64 {
        let for_neighbors = match self.standing {
            Standing::AboveShare => self
                .free_above_warning(LAST_RESORT_TENTHS)
                .min(self.headroom().saturating_sub(HEADROOM_FILES * self.file_bytes)),
            Standing::Unshared | Standing::WithinShare => 0,
        };
        let for_one_copy = self.file_bytes * MIN_FREE_PERCENT_OF_FILE / 100;
        self.headroom().min(self.space.available / 2).max(for_one_copy).max(for_neighbors)
    }

    /// Returns the bytes that retries leave free. They stop where a follower with the same disk would stop replicating.
    fn free_after_retries(&self) -> u64 {
        self.free_above_warning(RETRY_TENTHS).max(LogDisk { is_leader: false, ..*self }.headroom())
    }

    /// Returns whether nothing but the headroom is free.
    pub(crate) fn has_only_headroom_left(&self) -> bool {
        self.space.available <= self.headroom()
    }

    /// Returns whether the space above the warning level is too small for copying one file's pending work forward.
    /// Sends may fill the disk up to that level, so the copies can rely only on the space above it.
    pub(crate) fn is_too_small(&self) -> bool {
        part_above_percent(self.space.total, self.warning_percent) < HEADROOM_FILES * self.file_bytes
    }

    /// Converts the free space into log position limits. A disk that reports no size gets no limits.
    pub(crate) fn limits(&self, pending: PendingWorkPolicy) -> ByteLimits {
        let position_after = |bytes: u64| PhysicalOffset(self.log_end.0.saturating_add_unsigned(bytes));
        let position_leaving_free = |free: u64| position_after(self.space.available.saturating_sub(free));
        if self.space.total == 0 {
            return ByteLimits::default();
        }
        let pending_work_limit_offset = match pending {
            PendingWorkPolicy::Waits => PhysicalOffset(0),
            PendingWorkPolicy::Proceeds => position_leaving_free(self.headroom()),
            PendingWorkPolicy::MustProceed => position_leaving_free(self.free_after_required_work()),
        };
        let retry_limit_offset = match pending {
            PendingWorkPolicy::Waits => PhysicalOffset(0),
            _ => position_leaving_free(self.free_after_retries()),
        };
        let disk_check_offset = position_after((self.space.total / CHECK_INTERVAL_DIVISOR).max(1));
        ByteLimits {
            // Usage exactly at the warning level does not yet exceed it, so sends may use one more byte.
            send_limit_offset: position_leaving_free(self.free_after_sends().saturating_sub(1)),
            send_limit: SendLimit::Disk(self.standing),
            pending_work_limit_offset,
            retry_limit_offset,
            // The free space is capped, because the full disk may be that of the consume queues.
            in_flight_allowance: self.space.available.min(self.free_above_warning(0)) / IN_FLIGHT_ALLOWANCE_DIVISOR,
            disk_check_offset: if pending_work_limit_offset > self.log_end {
                disk_check_offset.min(pending_work_limit_offset)
            } else {
                disk_check_offset
            },
        }
    }
}

/// Limits on the number of queues created since the store was opened. A queue gets its files some time after its first
/// message, so the inodes that it will need are counted in advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueLimits {
    /// No send may create a queue once this many queues have been created.
    pub(crate) refuse_at_queue_count: u64,
    /// At this count, the queues are written to disk and disk usage is checked again.
    pub(crate) checkpoint_at_queue_count: u64,
}

impl Default for QueueLimits {
    fn default() -> QueueLimits {
        QueueLimits { refuse_at_queue_count: u64::MAX, checkpoint_at_queue_count: u64::MAX }
    }
}

impl QueueLimits {
    /// Computes the limits. `queues_with_files` is the number of queues whose files existed before `inodes` was
    /// measured.
    pub(crate) fn new(inodes: Option<Inodes>, warning_percent: u8, queues_with_files: u64) -> QueueLimits {
        let Some(Inodes { total, available }) = inodes else { return QueueLimits::default() };
        let queues_allowed = available.saturating_sub(part_above_percent(total, warning_percent)) / INODES_PER_QUEUE;
        let queues_per_checkpoint = (total / INODE_BATCH_DIVISOR / INODES_PER_QUEUE).min(queues_allowed / 2).max(1);
        QueueLimits {
            refuse_at_queue_count: queues_with_files + queues_allowed,
            checkpoint_at_queue_count: queues_with_files + queues_per_checkpoint,
        }
    }
}

/// Returns the part of `total` that lies above `percent` percent: 10 % of it for a `percent` of 90.
fn part_above_percent(total: u64, percent: u8) -> u64 {
    let part = u128::from(total) * u128::from(100_u8.saturating_sub(percent)) / 100;
    u64::try_from(part).unwrap_or(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Values for the `is_leader` argument of `disk`.
    const LEADER: bool = true;
    const FOLLOWER: bool = false;

    /// Describes a disk of 100,000 bytes with a warning level of 90 %, whose log ends at 1,000. The arguments are the
    /// free bytes, the size of a log file and whether the store is the leader.
    fn disk(available: u64, file_bytes: u64, is_leader: bool) -> LogDisk {
        let space = DiskSpace { total: 100_000, available };
        LogDisk {
            space,
            log_end: PhysicalOffset(1_000),
            file_bytes,
            warning_percent: 90,
            is_leader,
            standing: Standing::Unshared,
        }
    }

    /// Returns how many bytes sends and pending work may write.
    fn writable_bytes(disk: LogDisk, pending: PendingWorkPolicy) -> (i64, i64) {
        let limits = disk.limits(pending);
        (limits.send_limit_offset - disk.log_end, (limits.pending_work_limit_offset - disk.log_end).max(0))
    }

    #[test]
    fn pending_work_may_pass_the_warning_level_and_leaves_the_headroom() {
        assert_eq!(writable_bytes(disk(12_000, 100, LEADER), PendingWorkPolicy::Waits), (2_001, 0));
        assert_eq!(writable_bytes(disk(12_000, 100, LEADER), PendingWorkPolicy::Proceeds), (2_001, 7_000));
        assert_eq!(writable_bytes(disk(8_000, 100, LEADER), PendingWorkPolicy::Proceeds), (0, 3_000));
        assert_eq!(writable_bytes(disk(4_000, 100, LEADER), PendingWorkPolicy::Proceeds), (0, 0));
        assert_eq!(writable_bytes(disk(4_000, 100, LEADER), PendingWorkPolicy::MustProceed), (0, 2_000));
        assert_eq!(writable_bytes(disk(4_000, 1_500, LEADER), PendingWorkPolicy::MustProceed), (0, 1_750));
    }

    #[test]
    fn pending_work_can_proceed_when_the_smallest_supported_disk_is_full() {
        let smallest = disk(10_000, 5_000, LEADER);
        assert!(!smallest.is_too_small() && smallest.has_only_headroom_left());
        assert_eq!(writable_bytes(smallest, PendingWorkPolicy::MustProceed).1, 2_500);
    }

    #[test]
    fn the_headroom_holds_two_files_and_a_follower_may_use_most_of_it() {
        assert_eq!(writable_bytes(disk(9_000, 4_000, LEADER), PendingWorkPolicy::Proceeds), (0, 1_000));
        assert_eq!(writable_bytes(disk(9_000, 4_000, FOLLOWER), PendingWorkPolicy::Proceeds), (0, 7_000));
        assert!(!disk(9_000, 5_000, LEADER).is_too_small() && disk(9_000, 5_001, LEADER).is_too_small());
    }

    #[test]
    fn a_store_above_its_share_stops_all_writes_before_its_neighbors_stop_sends() {
        let writable = |is_leader, standing| {
            writable_bytes(LogDisk { standing, ..disk(12_000, 100, is_leader) }, PendingWorkPolicy::Proceeds)
        };
        assert_eq!(writable(LEADER, Standing::AboveShare), (2_001, 4_000));
        assert_eq!(writable(FOLLOWER, Standing::AboveShare), (2_001, 4_000));
        assert_eq!(writable(LEADER, Standing::WithinShare), (7_001, 7_000));
    }

    #[test]
    fn required_work_above_a_share_stops_at_the_last_resort_unless_it_could_then_free_nothing() {
        let writable = |file_bytes| {
            let disk = LogDisk { standing: Standing::AboveShare, ..disk(8_000, file_bytes, LEADER) };
            writable_bytes(disk, PendingWorkPolicy::MustProceed).1
        };
        assert_eq!([100, 1_000].map(writable), [1_000, 2_000]);
    }

    #[test]
    fn sends_within_a_share_leave_room_for_copying_pending_work() {
        let writable = |file_bytes| {
            let disk = LogDisk { standing: Standing::WithinShare, ..disk(12_000, file_bytes, LEADER) };
            writable_bytes(disk, PendingWorkPolicy::Waits).0
        };
        assert_eq!([100, 4_000, 9_000].map(writable), [7_001, 4_001, 2_001]);
    }

    #[test]
    fn retries_go_further_than_pending_work_but_not_than_a_follower_or_into_the_space_of_neighbors() {
        let writable = |disk: LogDisk| disk.limits(PendingWorkPolicy::Proceeds).retry_limit_offset - disk.log_end;
        assert_eq!([100, 10_000].map(|file_bytes| writable(disk(10_000, file_bytes, LEADER))), [6_000, 5_000]);
        assert_eq!(writable(LogDisk { standing: Standing::AboveShare, ..disk(10_000, 100, LEADER) }), 2_000);
    }

    #[test]
    fn a_file_system_that_reports_no_size_or_no_inodes_sets_no_limit() {
        let unknown = LogDisk { space: DiskSpace { total: 0, available: 0 }, ..disk(0, 100, LEADER) };
        assert_eq!(unknown.limits(PendingWorkPolicy::Waits), ByteLimits::default());
        assert_eq!(QueueLimits::new(None, 90, 7).refuse_at_queue_count, u64::MAX);
    }

    #[test]
    fn new_queues_may_use_the_inodes_below_the_warning_level() {
        let limits = |available| QueueLimits::new(Some(Inodes { total: 3_000, available }), 90, 7);
        assert_eq!(limits(900), QueueLimits { refuse_at_queue_count: 207, checkpoint_at_queue_count: 17 });
        assert_eq!(limits(300), QueueLimits { refuse_at_queue_count: 7, checkpoint_at_queue_count: 8 });
    }
}
