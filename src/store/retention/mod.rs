//! Retention and disk space: deletion of old files, limits on appends, and background maintenance (Java:
//! `CleanCommitLogService`, `CleanConsumeQueueService` and `FlushConsumeQueueService`).
//!
//! `maintenance` schedules the background jobs. One of them, `disk_usage`, measures the disks. From its result,
//! `policy` chooses the commit log files to delete, `pins` protects the files whose messages still have pending work,
//! and `disk_limits` computes the limits that `admission` checks appends against. `reserve` holds back enough space for
//! a broker to start on a full disk. Everything that expires by age asks `clock`, which `saved_clock` keeps across restarts.
//!
//! Invariants:
//!
//! - One maintenance job runs at a time.
//! - A commit log file is deleted only when the queues, the index and the DLedger metadata derived from it are durable.
//! - Pending work, such as an undelivered timer message, is copied forward (appended again) before its file is deleted.
//!   It is dropped only as a last resort on a full disk (see `pins`).
//! - As the disk fills, sends are rejected early enough to leave space for those copies.

pub(super) mod admission;
pub(super) mod clock;
pub(super) mod disk_limits;
pub(super) mod disk_usage;
pub(super) mod maintenance;
mod pins;
pub(super) mod policy;
pub(super) mod reserve;
pub(super) mod saved_clock;
