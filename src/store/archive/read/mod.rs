//! Reads from the archive. The methods of [`crate::store::View`] call them for offsets whose file has left the log.
//!
//! `blocks` fetches and verifies bytes, `queue` reads by queue offset or time, `lookup` finds a message by commit log
//! offset or key, and `floors` measures what a topic's limits remove.

pub(super) mod blocks;
pub(super) mod failures;
pub(super) mod floors;
mod lookup;
pub(super) mod queue;
