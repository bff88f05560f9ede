//! The topics and groups of a broker, and what becomes of changes to them.
//!
//! ```text
//! topics.rs, groups.rs   the tables, each with its file     table.rs     what they have in common
//! journal.rs             changes that a DLedger group has not committed yet
//! uncommitted.rs         where in the log those changes are, and what no file has of them
//! lookup.rs              as requests look for them, and are refused      creations.rs how long administrators wait for a change
//! destination.rs         where a waiting message goes after its topic has changed
//! ```
//!
//! Must not know: clients, offsets, delay levels, who leads, who waits for an answer.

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

use creation_latency::Creations;
use destination::NewTombstones;
use groups::Groups;
use topics::Topics;
use uncommitted::Tables;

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
    /// Changes on their way through the log of a DLedger group.
    pub tables: Tables,
    /// Changes that administrators have asked for.
    pub creations: Creations,
    /// Deletions of topics on their way through the log.
    pub tombstones: NewTombstones,
}

/// What the writers of the metadata and configuration files ask the broker to do.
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
