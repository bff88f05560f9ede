//! The commit log: the append-only sequence of files that holds the messages of all topics (Java: `CommitLog`).
//!
//! `segments` holds the files and the log's offsets. `lookup` reads one record, `iter` iterates over records, and
//! `scanner` finds the next one after corruption. `flush` decides when to fsync, and `durable_offset` persists how far
//! the log is known to be fsynced. `tail_cache` keeps the latest write in memory for readers. `checksummed` knows
//! which records have a checksum, and `checksummed_file` and `checksummed_tail` keep that across restarts.
//!
//! Invariants:
//!
//! - All files have the same length and there are no gaps between them, so the start and end offsets describe the log
//!   and readers need no lock.
//! - Each record stores its own physical offset and is valid only at that offset, so stale bytes are never taken for a
//!   message.
//! - One fsync runs at a time. Appends made in the meantime share the next one (group commit).
//! - With `SYNC_FLUSH`, only fsynced bytes are confirmed, which means that they may be dispatched and read. In a
//!   DLedger group, only committed bytes are confirmed.

pub(super) mod check;
pub(super) mod checksummed;
pub(super) mod checksummed_file;
pub(super) mod checksummed_tail;
pub(super) mod damage;
pub mod durable_offset;
pub(super) mod flush;
pub(super) mod iter;
mod lookup;
pub(super) mod scanner;
pub(super) mod segments;
mod tail_cache;
