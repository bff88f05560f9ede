//! Writes to the commit log of a follower (a slave or DLedger follower), which is a byte-for-byte replica of its
//! master's (Java: `CommitLog.appendData`, `DefaultMessageStore.truncateFiles`).
//!
//! `stream` collects the master's bytes into records. `truncate` removes records that a new master does not have.
//! `quarantine` keeps discarded data in the directory `set-aside`, as a store that a broker can open.
//!
//! Invariants:
//!
//! - Only whole, validated records are written, even if a replication frame ends in the middle of one.
//! - The checkpoint is lowered before the log is truncated. A crash during a truncation leaves a prefix of the old log,
//!   which recovery can open.

pub(super) mod quarantine;
pub(super) mod sample;
pub(super) mod stream;
pub(super) mod truncate;
