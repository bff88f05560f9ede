//! The archive, which keeps the messages of some topics after their commit log files are deleted.
//!
//! ```text
//! commit log file --upload--> objects sorted by queue --manifest--> catalog --> View
//!        ^                                                             |
//!        +----------- released for deletion once it is covered --------+
//! ```
//!
//! An *upload* holds messages from one commit log file. It consists of *runs*, each with consecutive messages of one
//! queue. A file has several uploads if it fills slowly, or if a further topic needs archiving. A message is read from the
//! archive once its file has left the log. The *writer* is the replica that uploads and deletes: the master if the
//! replicas share a bucket, and otherwise each replica for its own directory.
//!
//! An *installation* is a group of replicas with one line of history, and has an id. A copy of a store that becomes master
//! without having rejoined its group starts a new installation, which *inherits* the uploads that it knows.
//!
//! - `format/`: the objects. `backend.rs` reaches them, and `catalog.rs` indexes their manifests.
//! - `read/`: the archive's half of each read of a `View`. `outage.rs` tracks the reads that have failed.
//! - `work/`: the background *step*, which does everything that changes the archive. `schedule.rs` starts it.
//! - `peer.rs`: the requests with which a replica gets the history from before the start of its log.
//! - `open.rs`: startup, which compares the directory with the store's marker (`marker.rs`).
//! - `inspect.rs` and `succession.rs`: archives without their stores, for the commands.
//!
//! Invariants:
//!
//! - A commit log file is deleted only after a step has released it: the listed uploads cover its archived topics, and
//!   the floors and deletions that it records are saved.
//! - An upload of a file that is still in the log enters the catalog only if the log has its anchor.
//! - An object is deleted only if `work/expiry.rs` permits it, or if this replica has abandoned its upload.
//! - An installation writes to a bucket only under its own id, and adopts no floor of another for an upload that it has.
//! - A read that cannot tell whether a message exists fails. It never skips the message.

mod backend;
mod catalog;
mod format;
mod hidden_counts;
pub mod inspect;
mod marker;
mod open;
mod outage;
mod peer;
pub(super) mod read;
pub(super) mod schedule;
mod status;
mod succession;
pub(super) mod work;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

pub use format::exercise_archive_decoders;
pub use format::names::ArchiveId;
pub use marker::ARCHIVE_MARKER_FILE;
pub use marker::marker_has_messages;
pub(super) use marker::note_if_copy;
pub(super) use open::load;
pub use peer::{ArchivePeer, ArchivePeers, PeerRequest};
pub use status::{ArchiveRequests, ArchiveStatus};

use mqcontainer_config::advice::Advice;
use mqcontainer_env::{Disk, DiskSpace, PoolId};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::retention::TopicRetention;

use super::archive_cache::ArchiveCache;
use super::floors::Floors;
use crate::files::file_names;
use backend::Backend;
use catalog::Catalog;
use format::state::ReplicaState;

/// The store's directory for the archive.
pub const ARCHIVE_DIR: &str = file_names::ARCHIVE;

/// Says which topics are archived.
pub trait ArchivePolicy: Send + Sync {
    /// Returns a topic's limits if it keeps its messages longer than the commit log does, and otherwise `None`.
    /// It must be `None` for system topics, because the store reads its own records only from the log.
    fn archived_retention(&self, topic: &str) -> Option<TopicRetention>;

    /// Returns whether there can be such a topic.
    fn archives_any(&self) -> bool;
}

/// Returns the settings of a topic, which are saved for a broker that is restored from the archive alone.
pub(crate) type TopicDefinitions = Arc<dyn Fn(&str) -> Option<serde_json::Value> + Send + Sync>;

/// The broker's role, as far as the archive depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ArchiveRole {
    /// The broker is the master.
    Master,
    /// The broker replicates a log that matches its own.
    Following,
    /// Neither is certain.
    #[default]
    Undecided,
}

/// How urgently retention needs the files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pressure {
    #[default]
    None,
    /// The disk is above `diskSpaceCleanForciblyRatio`.
    Low,
    /// The disk is so full that sends are refused.
    Full,
}

/// What the store's share of the disk and its maximum size mean for an archive directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ArchiveRoom {
    #[default]
    Unrestricted,
    /// If the disk is nearly full, the cause is a neighbor.
    WithinShare,
    /// The directory has a disk apart from the commit log, and the rest of that disk belongs to the neighbors.
    AboveShareOfFullDisk,
    /// The directory leaves no room for the commit log within `limits.max_store_size`.
    FillsMaxSize,
}

/// The part of the archive that the store's owner, its readers and the step share.
pub(super) struct Archive {
    backend: Backend,
    cache: ArchiveCache,
    /// Whether the store has an archive or a topic that needs one. Reads of other stores take no lock.
    is_used: AtomicBool,
    /// Whether the broker is the master now. The role of a running step can be outdated.
    is_master: AtomicBool,
    knowledge: Mutex<Knowledge>,
    /// Whether the file `incomplete` exists. The store creates it and the step removes it, each with this lock.
    incomplete_file: Mutex<bool>,
    outage: outage::Outage,
    hidden_counts: hidden_counts::HiddenCounts,
}

/// What this replica knows about its archive. The lock is never held across I/O.
#[derive(Default)]
struct Knowledge {
    policy: Option<Arc<dyn ArchivePolicy>>,
    catalog: Arc<Catalog>,
    state: ReplicaState,
    /// Set if this replica's log began at this offset, until another replica has supplied what came before.
    awaited_end: Option<PhysicalOffset>,
    /// Whether a replica with an `awaited_end` is asking its master for the first time whether there is an archive.
    is_asking_master: bool,
    /// Topics that are known to have archived messages, while the catalog is incomplete.
    expected_topics: BTreeSet<String>,
    origin: format::state::Origin,
    /// The id that a listing of the bucket has last shown to be there.
    found_in_bucket: Option<ArchiveId>,
    /// Set if the directory was not the store's archive at startup. Nothing is then read from it or written to it.
    missing: Option<marker::Missing>,
    /// Whether the store is a copy whose id may still be in use by the original. That ends when a master tells it the id
    /// of its group, or when it starts an installation of its own in a bucket.
    is_copy: bool,
    /// The number of manifests that cannot be read, so that their messages are unknown.
    corrupt_manifests: usize,
    /// The objects that a listing or a read has found missing or corrupt since the last audit.
    damaged_objects: BTreeSet<String>,
    /// The values that the last step has reported.
    status: ArchiveStatus,
    room: ArchiveRoom,
    /// The file system of the directory, as the last step has found it.
    directory_disk: Option<(PoolId, DiskSpace)>,
}

impl Knowledge {
    fn is_incomplete(&self) -> bool {
        self.awaited_end.is_some() || !self.state.is_listed
    }

    /// Returns whether the catalog is incomplete, and a listing of the backend has to complete it.
    fn awaits_listing(&self, has_bucket: bool) -> bool {
        !self.state.is_listed || has_bucket && self.awaited_end.is_some()
    }

    fn may_lack_uploads(&self) -> bool {
        self.is_incomplete() || self.corrupt_manifests > 0
    }

    /// Returns whether the archive may have messages of this topic that the catalog lacks.
    fn may_lack_messages_of(&self, topic: &str) -> bool {
        self.may_lack_uploads()
            && (self.expected_topics.contains(topic)
                || self.catalog.topics.contains_key(topic)
                || self.policy.as_ref().is_some_and(|policy| policy.archived_retention(topic).is_some()))
    }

    /// Returns the topics that have archived messages, as far as this replica knows.
    fn archived_topics(&self) -> BTreeSet<String> {
        self.catalog.topics.keys().map(ToString::to_string).chain(self.expected_topics.iter().cloned()).collect()
    }

    fn was_found_in_bucket(&self) -> bool {
        self.found_in_bucket.is_some() && self.found_in_bucket == self.state.id
    }

    fn to_marker(&self, is_in_bucket: bool) -> marker::Marker {
        marker::Marker {
            id: self.state.id,
            released_end: self.state.released_end.unwrap_or(0),
            topics: self.archived_topics(),
            is_in_bucket,
            was_found_in_bucket: self.was_found_in_bucket(),
            aliases: self.state.aliases.clone(),
            origin: self.origin.clone(),
            is_copy: self.is_copy,
        }
    }
}

impl Archive {
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    /// Returns whether the store has an archive, or needs one, that is in a bucket.
    pub(super) fn uses_bucket(&self) -> bool {
        self.is_used() && self.backend.has_bucket()
    }

    /// Returns the size of the objects in the store's directory, or `None` if messages are not archived there.
    pub(super) fn directory_bytes(&self) -> Option<u64> {
        if !self.is_used() || self.backend.has_bucket() {
            return None;
        }
        let reported = self.knowledge.lock().status.bytes;
        // The size is needed before the first step has reported it.
        Some(if reported > 0 { reported } else { self.catalog().listed_bytes() })
    }

    /// Returns the file system of the directory, once a step has measured it.
    pub(super) fn directory_disk(&self) -> Option<(PoolId, DiskSpace)> {
        self.knowledge.lock().directory_disk
    }

    /// Measures the file system of `dir`. Only a step may call this, because the directory may be a mount that hangs.
    fn measure_directory_disk(&self, disk: &dyn Disk, dir: &Path) {
        if self.is_used()
            && !self.backend.has_bucket()
            && let (Ok(pool), Ok(space)) = (disk.pool(dir), disk.space(dir))
        {
            self.knowledge.lock().directory_disk = Some((pool.id, space));
        }
    }

    pub(super) fn set_room(&self, room: ArchiveRoom) {
        self.knowledge.lock().room = room;
    }

    /// Drops the floors that hide nothing in the log. Those that the archive may need stay until a step has saved them.
    pub(super) fn forget_floors_before(&self, floors: &Floors, log_start: PhysicalOffset) {
        let is_archived = self.is_used();
        floors.forget(|_, position| !is_archived && position <= log_start);
    }

    fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.knowledge.lock().catalog)
    }

    fn report_damage(&self, name: String, error: &std::io::Error) {
        if self.knowledge.lock().damaged_objects.insert(name) {
            tracing::error!(%error, "an object of the archive is missing or corrupt, so its messages cannot be read; \
                restore the object, or move the consumers past it. {} lists all such objects", Advice::verify_archives());
        }
    }
}
