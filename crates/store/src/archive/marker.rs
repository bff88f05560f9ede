//! The store's record of its archive, which lies outside the archive's directory. That directory may be a disk of its own,
//! and without the record, a disk that is not mounted would look like an empty archive.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use mqcontainer_config::StoreOptions;
use mqcontainer_env::Disk;
use serde::{Deserialize, Serialize};

use super::ARCHIVE_DIR;
use super::format::corrupt;
use super::format::names::ArchiveId;
use super::format::state;
use crate::Error;
use crate::files::{file_names, owner};

/// The name of the marker in the store's root.
pub const ARCHIVE_MARKER_FILE: &str = file_names::ARCHIVE_MARKER;

/// It is written after the file `replica`, and before any commit log file that it covers is deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Marker {
    pub(super) id: Option<ArchiveId>,
    /// See [`state::ReplicaState::released_end`].
    pub(super) released_end: i64,
    /// The topics that have messages in the archive.
    pub(super) topics: BTreeSet<String>,
    /// Whether the bucket has everything, so that the directory can be rebuilt from it.
    pub(super) is_in_bucket: bool,
    /// Whether a listing of the bucket has shown the archive. A bucket without it is then the wrong one.
    pub(super) was_found_in_bucket: bool,
    /// This and `origin` are also in the archive's state, from which 0.1.1 drops them.
    pub(super) aliases: BTreeSet<ArchiveId>,
    pub(super) origin: state::Origin,
    /// See `Knowledge::is_copy`.
    pub(super) is_copy: bool,
}

/// What the archive's directory says about itself.
#[derive(Debug)]
pub(super) enum Found {
    /// The file `replica`.
    Replica { ids: BTreeSet<ArchiveId>, released_end: Option<i64> },
    /// Without that file, the ids in the names of its objects.
    Objects(BTreeSet<ArchiveId>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Intact,
    /// The directory lacks something that a listing of the backend supplies.
    NeedsListing,
    Missing(Missing),
}

/// Why the directory is not the archive that the store had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    Empty,
    Foreign,
    Outdated,
}

impl Marker {
    pub(super) fn path(root: &Path) -> PathBuf {
        root.join(ARCHIVE_MARKER_FILE)
    }

    pub(super) fn read(disk: &dyn Disk, root: &Path) -> Result<Option<Marker>, Error> {
        let path = Marker::path(root);
        let decode = |content: Vec<u8>| {
            state::decode(&content)
                .ok_or_else(|| corrupt("make sure that the archive is in its place, and then remove this file; it"))
        };
        disk.exists(&path).then(|| disk.read(&path).and_then(decode)).transpose().map_err(Error::io("read", &path))
    }

    pub(super) fn write(&self, disk: &dyn Disk, root: &Path) -> Result<(), Error> {
        let path = Marker::path(root);
        state::encode(self).and_then(|content| disk.replace(&path, &content, None)).map_err(Error::io("write", &path))
    }

    /// Returns whether an empty directory loses no message.
    pub(super) fn can_rebuild(&self, has_bucket: bool) -> bool {
        self.topics.is_empty() || self.is_in_bucket && has_bucket
    }

    pub(super) fn judge(&self, found: &Found, has_bucket: bool) -> Verdict {
        let Some(id) = self.id else { return Verdict::Intact };
        let lacking = |why| if self.can_rebuild(has_bucket) { Verdict::NeedsListing } else { Verdict::Missing(why) };
        match found {
            Found::Replica { ids, .. } if !ids.contains(&id) => Verdict::Missing(Missing::Foreign),
            Found::Replica { released_end: Some(end), .. } if *end < self.released_end => lacking(Missing::Outdated),
            Found::Replica { .. } => Verdict::Intact,
            Found::Objects(ids) if ids.is_empty() => lacking(Missing::Empty),
            // All objects of a copy can have the id of its original.
            Found::Objects(ids) if ids.contains(&id) || self.is_in_bucket && has_bucket => Verdict::NeedsListing,
            Found::Objects(_) => Verdict::Missing(Missing::Foreign),
        }
    }
}

impl Missing {
    /// Returns the cause and the way out.
    pub(super) fn describe(self, root: &Path) -> String {
        let problem = match self {
            Missing::Empty => "is missing or empty, although this store has archived messages there",
            Missing::Foreign => "holds another archive than the one that this store had",
            Missing::Outdated => "holds an outdated copy of this store's archive",
        };
        format!(
            "{} {problem}; mount or restore the right directory, and restart the broker. To go on without the missing \
             messages, stop the broker and remove {}",
            root.join(ARCHIVE_DIR).display(),
            Marker::path(root).display()
        )
    }

    pub(super) fn to_error(self, root: &Path) -> io::Error {
        io::Error::other(self.describe(root))
    }
}

/// Notes in the marker that the store is a copy. Must run before the store gets a new copy id, which hides that.
pub(crate) fn note_if_copy(disk: &dyn Disk, store: &StoreOptions) -> Result<(), Error> {
    let has_archive = disk.exists(&Marker::path(&store.root)) || disk.exists(&store.root.join(ARCHIVE_DIR));
    if !has_archive || !owner::is_copy(disk, store) {
        return Ok(());
    }
    Marker { is_copy: true, ..Marker::read(disk, &store.root)?.unwrap_or_default() }.write(disk, &store.root)
}

/// Returns whether the content of a marker says that its store has archived messages.
#[must_use]
pub fn marker_has_messages(content: &[u8]) -> bool {
    state::decode::<Marker>(content).is_some_and(|marker| !marker.topics.is_empty())
}

#[cfg(test)]
mod tests {
    use super::Missing::{Empty, Foreign, Outdated};
    use super::Verdict::{Intact, NeedsListing};
    use super::*;

    #[test]
    fn only_the_archive_that_the_store_had_is_accepted() {
        let ids = |ids: &[u64]| ids.iter().copied().map(ArchiveId).collect();
        let replica = |own: &[u64], released_end| Found::Replica { ids: ids(own), released_end };
        let local =
            Marker { id: Some(ArchiveId(1)), released_end: 100, topics: ["t".to_owned()].into(), ..Marker::default() };
        let in_bucket = Marker { is_in_bucket: true, ..local.clone() };
        let unused = Marker { topics: BTreeSet::new(), ..local.clone() };
        for (marker, found, has_bucket, expected) in [
            (&Marker::default(), Found::Objects(ids(&[])), false, Intact),
            (&local, replica(&[1], Some(100)), false, Intact),
            (&local, replica(&[1, 2], Some(200)), false, Intact),
            (&local, replica(&[1], None), false, Intact),
            (&local, replica(&[1], Some(99)), false, Verdict::Missing(Outdated)),
            (&local, replica(&[2], Some(100)), false, Verdict::Missing(Foreign)),
            (&local, Found::Objects(ids(&[1, 2])), false, NeedsListing),
            (&local, Found::Objects(ids(&[2])), false, Verdict::Missing(Foreign)),
            (&local, Found::Objects(ids(&[])), false, Verdict::Missing(Empty)),
            (&local, Found::Objects(ids(&[])), true, Verdict::Missing(Empty)),
            (&unused, Found::Objects(ids(&[])), false, NeedsListing),
            (&unused, replica(&[2], None), false, Verdict::Missing(Foreign)),
            (&in_bucket, Found::Objects(ids(&[])), true, NeedsListing),
            (&in_bucket, Found::Objects(ids(&[2])), true, NeedsListing),
            (&in_bucket, replica(&[1], Some(99)), true, NeedsListing),
            (&in_bucket, Found::Objects(ids(&[])), false, Verdict::Missing(Empty)),
        ] {
            assert_eq!(marker.judge(&found, has_bucket), expected, "{marker:?}, {found:?}, bucket: {has_bucket}");
        }
    }
}
