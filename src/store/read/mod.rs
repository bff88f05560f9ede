//! The read path.

pub(super) mod block_cache;
pub(super) mod gather;
pub(super) mod get_message;
pub(super) mod queue_scan;
pub(super) mod time_search;
pub(super) mod view;
