//! Appending to the commit log (Java: `CommitLog.asyncPutMessage`).
//!
//! `message` has the input and the result. `prehashed` does the part of the work that can be done beforehand, outside
//! the broker's actor. `admission` checks the disk space limits, and `lmq_offsets` adds the offsets in light message
//! queues. `writer` then assigns the queue offsets and writes the whole batch. `zero_window` prepares the blocks after it.
//!
//! A failed append releases its queue offsets and erases its bytes.

pub(super) mod admission;
mod lmq_offsets;
pub(super) mod message;
pub(super) mod prehashed;
pub(super) mod writer;
pub(super) mod zero_window;

use mqcontainer_config::StoreOptions;
use mqcontainer_protocol::ids::PhysicalOffset;

use super::commit_log::segments::CommitLog;
use super::consume_queue::table::QueueTable;

/// The log that an append writes to, the queues that give it offsets, and the options that limit it.
#[derive(Clone, Copy)]
pub(super) struct AppendTarget<'a> {
    pub(super) log: &'a CommitLog,
    pub(super) queues: &'a QueueTable,
    /// The values with which the store was opened.
    pub(super) at_startup: &'a StoreOptions,
    /// The current values.
    pub(super) settings: &'a StoreOptions,
    /// `enabledAppendPropCRC`.
    pub(super) writes_checksums: bool,
    /// The end of damage that awaits repair and may hold the newest message of any queue.
    pub(super) unknown_queue_ends_before: Option<PhysicalOffset>,
}
