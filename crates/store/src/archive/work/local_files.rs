//! The files in which a replica keeps what it knows: `archive/replica`, `archive/incomplete` and the store's marker.

use std::io;

use bytes::Bytes;
use mqcontainer_env::ObjectStore;
use mqcontainer_protocol::ids::millis;

use super::Work;
use crate::Error;
use crate::archive::ARCHIVE_DIR;
use crate::archive::format::manifest::Manifest;
use crate::archive::format::names::MANIFESTS_DIR;
use crate::archive::format::state::{self, ReplicaState};
use crate::archive::marker::{Marker, Missing};
use crate::archive::open::{INCOMPLETE_FILE, REPLICA_FILE};
use crate::disk_space::reserve;

/// The contents of the files.
#[derive(Default)]
pub(super) struct Saved {
    /// `None` until this run has written it.
    state: Option<ReplicaState>,
    pub(super) marker: Marker,
}

impl Work<'_> {
    /// Fails unless the directory is the store's archive, so that nothing is written below the mount point of a disk that
    /// is away.
    pub(super) fn check_directory(&mut self) -> io::Result<()> {
        let root = &self.options.store.root;
        let missing_at_start = self.archive.knowledge.lock().missing;
        if let Some(missing) = missing_at_start {
            return Err(missing.to_error(root));
        }
        let exists = |name| self.disk.exists(&root.join(ARCHIVE_DIR).join(name));
        let is_lost = self.worker.saved.state.is_some() && !exists(REPLICA_FILE);
        let can_rebuild = self.worker.saved.marker.can_rebuild(self.archive.backend.has_bucket());
        let is_missing = is_lost && !can_rebuild && !exists(MANIFESTS_DIR);
        self.archive.knowledge.lock().status.is_missing = is_missing;
        if is_missing {
            return Err(Missing::Empty.to_error(root));
        }
        if is_lost {
            self.archive.catalog().uploads.values().try_for_each(|manifest| self.keep_manifest(manifest))?;
            let awaited_end = self.archive.knowledge.lock().awaited_end;
            awaited_end.iter().try_for_each(|end| self.write_in_directory(INCOMPLETE_FILE, end.to_string().into()))?;
            self.worker.saved.state = None;
        }
        Ok(())
    }

    /// Keeps a manifest in the directory, from which the next start loads it. Without a bucket, it is there already.
    pub(super) fn keep_manifest(&self, manifest: &Manifest) -> io::Result<()> {
        if !self.archive.backend.has_bucket() {
            return Ok(());
        }
        self.archive.backend.directory.put(&manifest.name.manifest_path(), manifest.encode().into())
    }

    /// Writes the files that have changed.
    pub(super) fn save_state(&mut self) -> io::Result<()> {
        let mut knowledge = self.archive.knowledge.lock();
        let is_awaiting = knowledge.awaited_end.is_some();
        if !knowledge.may_lack_uploads() {
            knowledge.expected_topics.clear();
        }
        if knowledge.state.id != self.worker.saved.marker.id {
            knowledge.state.previous_id = self.worker.saved.marker.id;
        }
        let grace_millis = millis(self.options.archive_times.delete_after);
        if self.worker.waits.is_worth_saving(&knowledge.state.waits, grace_millis) {
            knowledge.state.waits = self.worker.waits.clone();
        }
        let changed = (self.worker.saved.state.as_ref() != Some(&knowledge.state)).then(|| knowledge.state.clone());
        let marker = knowledge.to_marker(self.archive.backend.has_bucket() && !self.worker.audit.has_local_data);
        drop(knowledge);

        if let Some(changed) = changed {
            self.write_in_directory(REPLICA_FILE, state::encode(&changed)?.into())?;
            self.worker.saved.state = Some(changed);
        }
        if marker != self.worker.saved.marker {
            self.write_even_on_full_disk(|| marker.write(self.disk, &self.options.store.root))?;
            self.worker.saved.marker = marker;
        }
        // The catalog that makes the file needless must have been saved.
        if is_awaiting { Ok(()) } else { self.remove_incomplete_file() }
    }

    /// Removes the file `incomplete` once the history has arrived.
    pub(super) fn remove_incomplete_file(&self) -> io::Result<()> {
        let mut exists = self.archive.incomplete_file.lock();
        if *exists && self.archive.knowledge.lock().awaited_end.is_none() {
            self.archive.backend.directory.delete(INCOMPLETE_FILE)?;
            *exists = false;
        }
        Ok(())
    }

    fn write_in_directory(&self, name: &str, content: Bytes) -> io::Result<()> {
        let path = self.options.store.root.join(ARCHIVE_DIR).join(name);
        let directory = &self.archive.backend.directory;
        self.write_even_on_full_disk(|| directory.put(name, content.clone()).map_err(Error::io("write", &path)))
    }

    /// Nothing is deleted before these small files are written, so they may use the reserve.
    fn write_even_on_full_disk(&self, write: impl Fn() -> Result<(), Error>) -> io::Result<()> {
        reserve::retry_with_reserve(self.disk, &self.options.store.reserve(), write).map_err(io::Error::other)
    }
}
