//! Compares uploads with a listing of their objects.
//!
//! | The listing has | Its file is in the log | Its file has left the log |
//! |---|---|---|
//! | Too few objects for an upload | Dropped and archived again, unless the file is released | Reported as damaged |
//! | Data without a manifest | Deleted if this replica wrote it | Deleted if this replica has noted it as unfinished |

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use mqcontainer_env::{ObjectEntry, ObjectStore};

use super::Work;
use crate::archive::format::manifest::Manifest;
use crate::archive::format::names::{MANIFESTS_DIR, Part, UploadName};

/// The sizes of listed objects, by name.
#[derive(Default)]
pub(super) struct Objects {
    in_backend: BTreeMap<String, u64>,
    /// See `Backend::has_data_to_move`.
    in_directory: BTreeMap<String, u64>,
}

impl Objects {
    pub(super) fn add_from_backend(&mut self, entries: impl IntoIterator<Item = ObjectEntry>) {
        self.in_backend.extend(entries.into_iter().map(|entry| (entry.name, entry.len)));
    }

    pub(super) fn names_in_backend(&self) -> impl Iterator<Item = &String> {
        self.in_backend.keys()
    }

    /// Returns whether the directory has an object of this upload that belongs into the bucket.
    pub(super) fn has_local_data_of(&self, manifest: &Manifest) -> bool {
        !self.in_directory.is_empty()
            && manifest.parts().iter().any(|part| self.in_directory.contains_key(&manifest.name.path_of(*part)))
    }

    /// An upload that has expired has none left. Its manifest must not return, because the floors that hid it may be gone.
    fn has_any_of(&self, manifest: &Manifest) -> bool {
        manifest.parts().iter().any(|part| self.in_backend.contains_key(&manifest.name.path_of(*part)))
    }
}

impl Work<'_> {
    pub(super) fn list_local_objects(&self, dir: &str, objects: &mut Objects) -> io::Result<()> {
        if self.archive.backend.has_data_to_move {
            let entries = self.archive.backend.directory.list(dir)?;
            objects.in_directory.extend(entries.into_iter().map(|entry| (entry.name, entry.len)));
        }
        Ok(())
    }

    /// Checks that uploads of the catalog have their objects, and a manifest among the `listed` ones.
    pub(super) fn check_uploads(
        &mut self,
        uploads: &[Arc<Manifest>],
        listed: &BTreeSet<UploadName>,
        objects: &Objects,
    ) -> io::Result<()> {
        // A released file can be deleted at any moment, so its upload must stay even if it is damaged.
        let kept_from = self.log.start().max(self.worker.last_release.end).0;
        let may_write = !self.is_copy_on_bucket();
        let mut removed = Vec::new();
        for manifest in uploads {
            let name = manifest.name;
            let missing = self.missing_parts(manifest, objects);
            let is_local = objects.has_local_data_of(manifest);
            let is_listed = listed.contains(&name) || self.worker.audit.moved.contains(&name);
            let may_publish = may_write && self.may_publish(name);
            if name.base >= kept_from && (!missing.is_empty() || !is_listed && !is_local && !may_publish) {
                removed.push(name);
                continue;
            }
            for part in &missing {
                let error = io::Error::new(io::ErrorKind::NotFound, format!("{} is missing", name.path_of(*part)));
                self.archive.report_damage(name.path_of(*part), &error);
            }
            if is_local && may_write && self.is_writer() && !std::mem::replace(&mut self.has_moved_upload, true) {
                self.move_to_bucket(manifest, objects)?;
                self.worker.audit.moved.insert(name);
            } else if !is_listed && !is_local && may_publish && objects.has_any_of(manifest) {
                self.archive.backend.put(&name.manifest_path(), manifest.encode().into())?;
            }
            self.worker.upload.unlisted.remove(&name);
        }
        self.drop_damaged(&removed)
    }

    /// Returns whether this replica may write a manifest that the backend lacks. The owner of an inherited upload may be
    /// deleting it.
    fn may_publish(&self, name: UploadName) -> bool {
        let is_own = !self.archive.backend.has_bucket() || self.archive.knowledge.lock().state.is_own(name.archive);
        is_own && (self.is_writer() || name.writer == self.worker.copy_id && name.base >= self.log_start.0)
    }

    fn drop_damaged(&mut self, names: &[UploadName]) -> io::Result<()> {
        self.change_catalog(Vec::new(), names);
        for name in names {
            tracing::warn!(upload = %name, "an upload has lost objects, but its file is still in the commit log; the \
                master archives the file again");
            if self.is_writer() {
                self.archive.knowledge.lock().state.excluded.insert(*name);
                self.result.has_more = true;
            }
            if self.archive.backend.has_bucket() {
                self.archive.backend.directory.delete(&name.manifest_path())?;
            }
        }
        Ok(())
    }

    /// Returns the objects that an upload needs and lacks, and notes those that were rightly deleted.
    pub(super) fn missing_parts(&mut self, manifest: &Manifest, objects: &Objects) -> Vec<Part> {
        let exists = |part: &Part| {
            let len = manifest.summary_of(*part).map(|summary| u64::from(summary.len));
            let path = manifest.name.path_of(*part);
            [&objects.in_backend, &objects.in_directory].iter().any(|sizes| sizes.get(&path).copied() == len)
        };
        let mut absent = manifest.parts();
        for part in &absent {
            self.worker.deleted.remove(&(manifest.name, *part));
        }
        absent.retain(|part| !exists(part));
        if absent.is_empty() {
            return absent;
        }
        let live = manifest.live_parts(|topic| self.archive_reader.floor(topic));
        let is_gone =
            |part: &&Part| !live.contains(part) && !objects.in_backend.contains_key(&manifest.name.path_of(**part));
        self.worker.deleted.extend(absent.iter().filter(is_gone).map(|part| (manifest.name, *part)));
        absent.retain(|part| live.contains(part));
        absent
    }

    /// Moves an upload from the time before the bucket was configured.
    fn move_to_bucket(&self, manifest: &Manifest, objects: &Objects) -> io::Result<()> {
        let backend = &self.archive.backend;
        let paths = manifest.parts().into_iter().map(|part| manifest.name.path_of(part));
        let local: Vec<_> = paths.filter_map(|path| objects.in_directory.get_key_value(&path)).collect();
        for (path, len) in &local {
            backend.put(path, backend.directory.get(path, 0..**len)?)?;
        }
        backend.put(&manifest.name.manifest_path(), manifest.encode().into())?;
        local.iter().try_for_each(|(path, _)| backend.directory.delete(path))
    }

    /// Returns the upload of an object if this replica wrote it and has provably given it up.
    pub(super) fn abandoned_upload(&self, path: &str, listed: &BTreeSet<UploadName>) -> Option<UploadName> {
        let name = UploadName::from_data_path(path).filter(|name| name.writer == self.worker.copy_id)?;
        let knowledge = self.archive.knowledge.lock();
        let is_abandoned = (name.base >= self.log_start.0 || knowledge.state.unfinished.contains(&name))
            && !listed.contains(&name)
            && !knowledge.catalog.uploads.contains_key(&name)
            && self.worker.upload.interrupted.as_ref().is_none_or(|upload| upload.name != name);
        is_abandoned.then_some(name)
    }

    /// Deletes what an interrupted upload has left in the directory before the bucket was configured.
    pub(super) fn delete_abandoned_in_directory(&self, objects: &Objects) -> io::Result<()> {
        if objects.in_directory.is_empty() {
            return Ok(());
        }
        let directory = &self.archive.backend.directory;
        let manifests = directory.list(MANIFESTS_DIR)?;
        let listed = manifests.iter().filter_map(|entry| UploadName::from_manifest_path(&entry.name)).collect();
        let mut abandoned = objects.in_directory.keys().filter(|path| self.abandoned_upload(path, &listed).is_some());
        abandoned.try_for_each(|path| directory.delete(path))
    }

    pub(super) fn delete_abandoned<'p>(
        &self,
        paths: impl Iterator<Item = &'p String>,
        listed: &BTreeSet<UploadName>,
    ) -> io::Result<()> {
        let backend = &self.archive.backend;
        for path in paths {
            if let Some(name) = self.abandoned_upload(path, listed) {
                backend.directory.delete(&name.manifest_path())?;
                backend.delete(path)?;
            }
        }
        Ok(())
    }
}
