//! Topics and consumer groups, and the files that store them (Java: `TopicConfigManager`, `SubscriptionGroupManager`).
//!
//! ```text
//! topics.rs, groups.rs   the two tables; table.rs has what they share, attributes.rs their attributes
//! lookup.rs              lookups for requests, with the error for a missing entry
//! destination.rs         where a waiting message goes after its topic has changed
//! undo_log.rs            changes that a DLedger group has not committed yet
//! uncommitted.rs         where those changes are in the commit log, and which of them no file has yet
//! persistence.rs         when the JSON files are written; broker_config_file.rs does that for the properties file
//! creation_latency.rs    how long administrators wait for a change
//! ```
//!
//! Invariants:
//! - A change that was acknowledged is on disk.
//! - In a DLedger group, the files hold only committed changes.
//!
//! Every feature may use this state. It knows nothing about clients, offsets, delay levels or the broker's role.

pub mod attributes;
pub mod broker_config_file;
pub mod creation_latency;
pub mod destination;
pub mod groups;
pub mod handler;
pub mod lookup;
pub mod persistence;
pub mod table;
#[cfg(test)]
mod tests;
pub mod topics;
pub mod uncommitted;
pub mod undo_log;

use std::path::PathBuf;

use creation_latency::CreationLatency;
use destination::PendingTombstones;
use groups::Groups;
use topics::Topics;
use uncommitted::UncommittedChanges;

use crate::broker::engine::request::RequestId;
use crate::config::Change;
use crate::protocol::command::Command;

/// Topics, groups and their changes.
#[derive(Debug)]
pub struct Catalogue {
    /// `topics.json`.
    pub topics: Topics,
    /// `subscriptionGroup.json`.
    pub groups: Groups,
    /// Changes that the DLedger group has not committed yet.
    pub uncommitted: UncommittedChanges,
    /// Latency of the admin requests that create topics and groups.
    pub creation_latency: CreationLatency,
    /// Topic deletions whose tombstones may not have been dispatched yet.
    pub tombstones: PendingTombstones,
}

/// An effect requested by the writers of the metadata and configuration files.
#[derive(Debug)]
pub enum MetadataEffect {
    /// Respond to a request.
    Reply {
        /// The request.
        to: RequestId,
        /// Its response.
        response: Command,
    },
    /// Write changed keys to the broker's properties file.
    RewriteConfig {
        /// The file.
        path: PathBuf,
        /// The changed keys.
        changes: Vec<Change>,
    },
}
