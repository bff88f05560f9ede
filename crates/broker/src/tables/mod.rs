//! The tables that every feature may use. A table depends only on the basics and on the tables listed before it.
//!
//! ```text
//! metadata/   topics, groups and their files
//! offsets/    consumer offsets and resets
//! clients/    connected producers and consumers, and queue locks
//! filter/     SQL92 and retry filters
//! rate/       rate limits and pauses of groups
//! metrics/    statistics, lag and snapshots
//! ```

pub mod clients;
pub(crate) mod filter;
pub mod metadata;
pub mod metrics;
pub mod offsets;
pub(crate) mod rate;
