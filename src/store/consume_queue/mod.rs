//! Consume queues.

pub(super) mod deleted_topics;
pub(super) mod end_offsets;
pub(super) mod lite;
pub(super) mod lite_deletions;
pub(super) mod next_offsets;
pub(super) mod queue;
mod queue_files;
pub(super) mod table;
mod tail;
pub(super) mod tombstones;
