//! What an archive must remember besides its uploads, as JSON below a line with its checksum.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::names::{ArchiveId, UploadName};
use super::waits::Waits;

/// The largest state that is read.
pub(crate) const STATE_BYTES_MAX: u64 = 256 << 20;

/// The number of other ids that an installation remembers as its own. The uploads of further ones count as inherited.
const ALIASES_MAX: usize = 64;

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
    /// See [`ReplicaState::aliases`].
    pub(crate) aliases: BTreeSet<ArchiveId>,
    pub(crate) origin: Origin,
}

/// Where an installation that began as a copy comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Origin {
    /// The installation that it was copied from, and all of that one's ancestors.
    pub(crate) ancestors: BTreeSet<ArchiveId>,
    /// The wall clock time at which it got its id.
    pub(crate) started_at: i64,
}

/// The object that a master refreshes regularly. Brokers look only at whether it changes; the times are for the commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SignOfLife {
    /// The wall clock time of the write.
    pub(crate) written_at: i64,
    /// The time until the next write.
    pub(crate) interval_millis: i64,
    /// Makes each write differ, even if the clock stands still.
    pub(crate) random: u64,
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
    /// The id in the store's marker when `id` changed. A crash can leave the marker with it.
    pub(crate) previous_id: Option<ArchiveId>,
    /// Other ids under which replicas of this installation have written.
    pub(crate) aliases: BTreeSet<ArchiveId>,
    /// The end of the files that steps have released. It is absent if 0.1.1 wrote the file.
    pub(crate) released_end: Option<i64>,
    /// The uploads that this replica has begun and that have no manifest. They may have left objects.
    pub(crate) unfinished: BTreeSet<UploadName>,
    pub(crate) waits: Waits,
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

impl ReplicaState {
    /// Returns whether an id is that of this installation.
    pub(crate) fn is_own(&self, id: ArchiveId) -> bool {
        self.id == Some(id) || self.aliases.contains(&id)
    }

    pub(crate) fn add_aliases(&mut self, ids: impl IntoIterator<Item = ArchiveId>) {
        for id in ids {
            if self.aliases.len() < ALIASES_MAX {
                self.aliases.insert(id);
            }
        }
    }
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
