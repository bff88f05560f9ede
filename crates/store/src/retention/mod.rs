//! Retention: which messages go, and the deletion of their files (Java: `CleanCommitLogService` and
//! `CleanConsumeQueueService`).
//!
//! `disk_usage` measures the disks, and `store_files` the store. From that, `policy` chooses the commit log files to
//! delete, `pins` protects the files whose messages still have pending work, and `delete` removes the others.
//! `store/retention.rs` runs these steps.
//! `floor_search` finds the messages that a topic's own limits remove. Everything that expires by age asks `clock/`.
//!
//! Invariants:
//!
//! - A commit log file is deleted only when the queues, the index and the DLedger metadata derived from it are durable.
//! - Pending work, such as an undelivered timer message, is copied forward (appended again) before its file is deleted.
//!   It is dropped only with `cleanFileForciblyEnable = true`, as a last resort on a full disk (see `pins`).
//! - Without that setting, no file with an unread message is deleted before it expires (`store/unread.rs`).
//! - As the disk fills, sends are rejected early enough to leave space for those copies.

pub(super) mod delete;
pub(super) mod disk_usage;
pub(super) mod floor_search;
pub(super) mod missing_files;
pub(super) mod pins;
pub(super) mod policy;
pub(super) mod store_files;
