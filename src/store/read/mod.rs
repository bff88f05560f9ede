//! The read path: pulls, lookups and queries (Java: `DefaultMessageStore.getMessage` and the other query methods).
//!
//! `view` is the handle that readers share. `get_message` reads for a consumer, `queue_scan` reads for the broker's own
//! services, and `time_search` finds a queue offset by timestamp. `gather` copies records into one buffer, using
//! `block_cache` to share file reads between consumers. `message_at` reads at an offset that a request supplies.
//! `estimate` counts the messages that match a filter.
//!
//! Invariants:
//!
//! - Any number of tasks may read while the store's owner writes. No lock is held across I/O.
//! - A cache-only read never waits for the disk. It fails with `ReadError::WouldBlock` instead.
//! - Readers discard what they have read if the log was truncated meanwhile, which they detect by comparing the log's
//!   truncation count before and after the read. A truncation also invalidates cached blocks.

pub(super) mod block_cache;
pub(super) mod estimate;
mod gather;
pub(super) mod get_message;
pub(super) mod message_at;
pub(super) mod queue_scan;
mod time_search;
pub(super) mod view;
