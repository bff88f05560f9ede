//! The read path.

pub(super) mod block_cache;
mod gather;
pub(super) mod get_message;
pub(super) mod queue_scan;
mod time_search;
pub(super) mod view;
