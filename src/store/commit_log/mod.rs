//! The commit log.

pub(super) mod append;
pub(super) mod durable_offset;
pub(super) mod flush;
pub(super) mod iter;
pub(super) mod prefault;
pub(super) mod prepared;
pub(crate) mod record;
pub(super) mod segments;
mod tail_cache;
