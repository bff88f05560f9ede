//! The requests with which a replica learns the archive's id from another, and copies an archive directory. A new
//! replica's log starts where its master's does, so replication alone would leave it without the older messages.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::format::names::{ArchiveId, UploadName};
use super::format::state::SavedFloors;

/// The most bytes of an object in one response.
pub(super) const READ_BYTES_MAX: u64 = 4 << 20;

/// Another replica of the same log.
pub trait ArchivePeer: Send + Sync {
    /// Sends a request and blocks until the response to it arrives (see `View::respond_to_archive_peer`). Fails with
    /// `Unsupported` if the peer is a Java broker.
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
        /// Whether the response should have the archived topics and the saved floors.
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
    /// The id of its original, while the replica is a copy.
    pub(super) original_id: Option<ArchiveId>,
    pub(super) topics: Vec<String>,
    /// The saved floors, which come with the topics. The log may have lost their records before the bucket got them.
    pub(super) floors: SavedFloors,
    /// The offset below which the replica's catalog has all that was archived.
    pub(super) complete_below: i64,
    /// Whether the replica uses a bucket and has moved all of its directory there.
    pub(super) is_in_bucket: bool,
    pub(super) uploads: Vec<UploadName>,
    pub(super) has_more: bool,
}
