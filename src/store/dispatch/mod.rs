//! Dispatch of records.

pub(super) mod dispatcher;
pub(super) mod reput;
