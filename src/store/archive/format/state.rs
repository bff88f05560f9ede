//! What an archive must remember besides its uploads, as JSON below a line with its checksum.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::names::{ArchiveId, UploadName};

/// The largest state that is read.
pub(crate) const STATE_BYTES_MAX: u64 = 256 << 20;

/// For each topic, the commit log offset below which its messages have expired, were purged or were deleted with it.
pub(crate) type SavedFloors = BTreeMap<String, i64>;

/// The state that the writer keeps beside the uploads, so that the archive can be used without the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PublishedState {
    pub(crate) floors: SavedFloors,
    /// Uploads that have the archive's id, but come from a part of the log that a failover or a restore has replaced.
    pub(crate) excluded: BTreeSet<UploadName>,
    /// Uploads that belong to the archive although they have another id.
    pub(crate) included: BTreeSet<UploadName>,
    /// The settings of the topics that have archived messages. Only the broker interprets them.
    pub(crate) topics: BTreeMap<String, serde_json::Value>,
}

impl PublishedState {
    pub(crate) fn has_upload(&self, id: ArchiveId, name: UploadName) -> bool {
        (name.archive == id || self.included.contains(&name)) && !self.excluded.contains(&name)
    }
}

/// The file `archive/replica` in a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ReplicaState {
    /// Unknown until this replica has created the id or learned it from another.
    pub(crate) id: Option<ArchiveId>,
    /// Whether the uploads of this id have been listed at least once.
    pub(crate) is_listed: bool,
    /// Whether the last audit could not read a manifest. Reads must not skip its messages after a restart either.
    pub(crate) has_corrupt_manifests: bool,
    /// The floors up to the start of the log, whose records the log may no longer have.
    pub(crate) floors: SavedFloors,
    /// The end of the files that a Java or 0.1.0 master may have deleted without archiving them.
    pub(crate) older_master_end: i64,
    /// See [`PublishedState::excluded`].
    pub(crate) excluded: BTreeSet<UploadName>,
}

/// Raises a topic's floor.
pub(crate) fn raise(floors: &mut SavedFloors, topic: &str, position: i64) {
    if position > floors.get(topic).copied().unwrap_or(0) {
        floors.insert(topic.to_owned(), position);
    }
}

pub(crate) fn encode(state: &impl Serialize) -> std::io::Result<Vec<u8>> {
    Ok(with_checksum_line(&serde_json::to_vec(state)?))
}

pub(super) fn with_checksum_line(json: &[u8]) -> Vec<u8> {
    [checksum_line(json).as_bytes(), json].concat()
}

/// Returns `None` if the bytes are corrupt.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (line, json) = bytes.split_at_checked(checksum_line(b"").len())?;
    serde_json::from_slice(json).ok().filter(|_| line == checksum_line(json).as_bytes())
}

fn checksum_line(json: &[u8]) -> String {
    format!("{:08x}\n", crc32fast::hash(json))
}
