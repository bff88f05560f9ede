//! The requests with which a replica learns the archive's id from another, and copies an archive directory. A new
//! replica's log starts where its master's does, so replication alone would leave it without the older messages.

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::format::is_damage;
use super::format::names::{ArchiveId, DATA_DIR, Part, UploadName};
use super::format::state::SavedFloors;
use super::read::blocks::unavailable;
use crate::env::ObjectStore;
use crate::store::{ReadError, ReadMode, View};

/// The most bytes of an object in one response.
pub(super) const READ_BYTES_MAX: u64 = 4 << 20;

/// The most names in one response, which then has less than 4 MiB.
const NAMES_MAX: usize = 50_000;

/// The most topics in one response, which adds less than 3 MiB.
const TOPICS_MAX: usize = 20_000;

/// Another replica of the same log.
pub trait ArchivePeer: Send + Sync {
    /// Sends a request and blocks until the response to it arrives (see [`View::respond_to_archive_peer`]). Fails with
    /// `Unsupported` if the peer is Java or an older release.
    fn call(&self, request: &PeerRequest) -> io::Result<Bytes>;
}

/// Finds the other replicas.
pub trait ArchivePeers: Send + Sync {
    /// Returns the replica from which this one replicates the log.
    fn upstream(&self) -> Option<Arc<dyn ArchivePeer>>;

    /// Returns all other live replicas. May block.
    fn others(&self) -> Vec<Arc<dyn ArchivePeer>>;

    /// Makes the running and all later calls fail soon.
    fn cancel(&self) {}
}

/// A request from one replica to another. It is sent as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRequest(pub(super) Request);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Request {
    /// Asks for a [`Summary`], with the uploads after `after` whose files start below `below`.
    Summary {
        after: Option<UploadName>,
        below: i64,
        /// The ids of a follower that is no copy. They tell a restored master that it has rejoined their installation.
        #[serde(default)]
        ids: BTreeSet<ArchiveId>,
        /// Whether the response should name the archived topics.
        #[serde(default)]
        wants_topics: bool,
    },
    /// Asks for a manifest. The response is empty if the upload has expired.
    Manifest { upload: UploadName },
    /// Asks for the floors of an upload's topics. The response is empty if the upload has expired.
    Floors { upload: UploadName },
    /// Asks for a range of a data object, or of the locator. The response is empty if the object is gone.
    Read { upload: UploadName, object: Option<u32>, range: Range<u64> },
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Summary {
    /// Whether the replica has an archive or a topic that needs one.
    pub(super) is_used: bool,
    /// Absent while the replica has none, or has that of its original.
    pub(super) id: Option<ArchiveId>,
    pub(super) topics: Vec<String>,
    /// The offset below which the replica's catalog has all that was archived.
    pub(super) complete_below: i64,
    /// Whether the replica uses a bucket and has moved all of its directory there.
    pub(super) is_in_bucket: bool,
    pub(super) uploads: Vec<UploadName>,
    pub(super) has_more: bool,
}

impl View {
    /// Returns the response to another replica's request.
    ///
    /// # Errors
    /// As [`View::record_at`].
    pub fn respond_to_archive_peer(&self, request: &PeerRequest, read_mode: ReadMode) -> Result<Bytes, ReadError> {
        if read_mode == ReadMode::CacheOnly {
            return Err(ReadError::WouldBlock);
        }
        let archive = &self.shared.archive;
        let catalog = archive.catalog();
        match &request.0 {
            Request::Summary { after, below, ids, wants_topics } => {
                if self.uses_archive() && archive.is_master.load(Ordering::Acquire) {
                    let mut knowledge = archive.knowledge();
                    let current = knowledge.state.id.filter(|_| !knowledge.is_copy);
                    knowledge.state.add_aliases(ids.iter().copied().filter(|id| Some(*id) != current));
                }
                let topics = if *wants_topics { archive.knowledge().archived_topics() } else { BTreeSet::new() };
                let topics = topics.into_iter().take(TOPICS_MAX).collect();
                to_json(&Summary { topics, ..self.summary(*after, *below) })
            }
            Request::Manifest { upload } => {
                Ok(catalog.uploads.get(upload).map(|manifest| manifest.encode().into()).unwrap_or_default())
            }
            Request::Floors { upload } => {
                let Some(manifest) = catalog.uploads.get(upload) else { return Ok(Bytes::new()) };
                let floor_of = |topic: &str| (topic.to_owned(), self.shared.archive_floor(topic).0);
                to_json(&manifest.topics.iter().map(|topic| floor_of(&topic.name)).collect::<SavedFloors>())
            }
            Request::Read { .. } if !self.reads_archive => Err(ReadError::WouldBlock),
            Request::Read { upload, object, range } => {
                let part = object.map_or(Part::Locator, Part::Data);
                let Some(summary) = catalog.uploads.get(upload).and_then(|manifest| manifest.summary_of(part)) else {
                    return Ok(Bytes::new());
                };
                if range.is_empty() || range.end > summary.len.into() || range.end - range.start > READ_BYTES_MAX {
                    return Err(unavailable("the requested range is invalid"));
                }
                match archive.backend.get(&upload.path_of(part), range.clone()) {
                    Err(error) if is_damage(&error) => Ok(Bytes::new()),
                    result => result.map_err(unavailable),
                }
            }
        }
    }

    fn summary(&self, after: Option<UploadName>, below: i64) -> Summary {
        // Every file below this offset was released before the catalog is read.
        let log_start = self.shared.log.start();
        let knowledge = self.shared.archive.knowledge();
        let catalog = Arc::clone(&knowledge.catalog);
        let is_used = self.uses_archive();
        let is_incomplete = knowledge.awaited_end.is_some() || is_used && knowledge.is_incomplete();
        let id = knowledge.state.id.filter(|_| !knowledge.is_copy);
        drop(knowledge);
        let backend = &self.shared.archive.backend;
        let has_local_data =
            || backend.has_data_to_move && !backend.directory.list(DATA_DIR).is_ok_and(|it| it.is_empty());
        let names = catalog.uploads.range((after.map_or(Unbounded, Excluded), Unbounded)).map(|(name, _)| *name);
        let mut names = names.take_while(|name| name.base < below);
        Summary {
            is_used,
            id,
            topics: Vec::new(),
            complete_below: match is_used {
                true if is_incomplete => 0,
                true => log_start.0,
                false => i64::MAX,
            },
            is_in_bucket: backend.has_bucket() && !has_local_data(),
            uploads: names.by_ref().take(NAMES_MAX).collect(),
            has_more: names.next().is_some(),
        }
    }
}

fn to_json(value: &impl Serialize) -> Result<Bytes, ReadError> {
    serde_json::to_vec(value).map(Bytes::from).map_err(unavailable)
}
