//! Compares the catalog with listings of the backend. A *refresh* checks the files that are about to be uploaded or
//! released, and an *audit* checks every object.
//!
//! | The listing has | Its file is in the log | Its file has left the log |
//! |---|---|---|
//! | A manifest that the catalog lacks | Adopted if the log has its anchor | Adopted if it has the archive's id and is not excluded |
//! | Too few objects for an upload | Dropped and archived again, unless the file is released | Reported as damaged |
//! | Data without a manifest | Deleted if this replica wrote it | Reported as unknown |

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use super::Work;
use crate::env::{ObjectEntry, ObjectStore};
use crate::store::archive::backend::{read_manifest, read_state};
use crate::store::archive::format::is_damage;
use crate::store::archive::format::manifest::Manifest;
use crate::store::archive::format::names::{
    ArchiveId, DATA_DIR, MANIFESTS_DIR, Part, STATE_DIR, StateName, UploadName, data_dir,
};
use crate::store::archive::format::state::PublishedState;
use crate::store::archive::inspect::is_file_of_replica;
use crate::store::archive::open::{has_anchor, read_manifests};

/// The number of older manifests that one step adopts.
const ADOPTIONS_PER_STEP: usize = 1_024;

/// The manifests in the backend.
type Manifests = BTreeMap<UploadName, ObjectEntry>;

/// The sizes of listed objects, by name.
#[derive(Default)]
struct Objects {
    in_backend: BTreeMap<String, u64>,
    /// See `Backend::has_data_to_move`.
    in_directory: BTreeMap<String, u64>,
}

impl Work<'_> {
    pub(super) fn refresh(&mut self) -> io::Result<()> {
        let listing = self.list_and_adopt(false)?;
        let catalog = self.archive.catalog();
        let wanted = catalog.uploads_from(self.log_start.0).take_while(|manifest| manifest.end <= self.step.wanted_end);
        let mut files = self.worker.failed_files.clone();
        files.extend(wanted.chain(&listing.matching).map(|manifest| manifest.name.base));
        let mut objects = Objects::default();
        for base in &files {
            self.list_objects(&data_dir(*base), &mut objects)?;
        }
        let uploads = files.iter().flat_map(|base| catalog.uploads_of(*base)).cloned().collect();
        self.check_objects(uploads, &listing, &objects)?;
        self.save_state()
    }

    pub(super) fn audit(&mut self) -> io::Result<()> {
        let listing = self.list_and_adopt(true)?;
        if !listing.is_complete {
            self.keep_files_of_damaged_uploads(&listing);
            return Ok(());
        }
        let mut objects = Objects::default();
        self.list_objects("", &mut objects)?;
        self.archive.knowledge().damaged_objects.clear();
        self.worker.deleted.clear();
        self.check_objects(self.archive.catalog().uploads.values().cloned().collect(), &listing, &objects)?;
        self.report_unknown_objects(&objects, &listing);

        let has_id = self.archive.knowledge().state.id.is_some();
        if self.archive.backend.has_bucket() && has_id {
            self.stop_awaiting_history();
        }
        let mut knowledge = self.archive.knowledge();
        knowledge.state.excluded.retain(|name| listing.manifests.contains_key(name));
        knowledge.state.is_listed = true;
        knowledge.state.has_corrupt_manifests = knowledge.corrupt_manifests > 0;
        let is_complete = !knowledge.is_incomplete() && knowledge.corrupt_manifests == 0;
        drop(knowledge);
        if is_complete {
            self.forget_needless_floors();
        }
        self.save_state()?;
        self.worker.mismatched.retain(|name| name.base >= self.log_start.0);
        self.worker.audited_at = Some(self.step.now);
        self.worker.is_audit_requested = self.worker.has_data_left_to_move;
        Ok(())
    }

    fn list_objects(&self, dir: &str, objects: &mut Objects) -> io::Result<()> {
        let sizes = |entries: Vec<ObjectEntry>| entries.into_iter().map(|entry| (entry.name, entry.len));
        objects.in_backend.extend(sizes(self.archive.backend.list(dir)?));
        if self.archive.backend.has_data_to_move {
            let dir = if dir.is_empty() { DATA_DIR } else { dir };
            objects.in_directory.extend(sizes(self.archive.backend.directory.list(dir)?));
        }
        Ok(())
    }

    /// Lists the manifests and states, settles the archive's id, and adopts the uploads from before the log.
    fn list_and_adopt(&mut self, is_audit: bool) -> io::Result<Listing> {
        let backend = &self.archive.backend;
        let entries = backend.list(MANIFESTS_DIR)?.into_iter();
        let manifests: Manifests =
            entries.filter_map(|entry| Some((UploadName::from_manifest_path(&entry.name)?, entry))).collect();
        let entries = backend.list(STATE_DIR)?.into_iter();
        let states: BTreeMap<_, _> =
            entries.filter_map(|entry| Some((StateName::from_path(&entry.name)?, entry))).collect();

        let matching = self.find_matching(&manifests)?;
        let is_empty = manifests.is_empty() && states.is_empty();
        let mut listing = Listing { manifests, matching, is_empty, is_complete: true };
        let Some(id) = self.settle_id(&listing)? else { return Ok(listing) };
        // A log that has started anew may have replaced a diverged one. What that log said about the uploads before the
        // new start is void, and the published state decides instead.
        let mut knowledge = self.archive.knowledge();
        let restarted_at = knowledge.awaited_end.filter(|_| backend.has_bucket()).map_or(0, |end| end.0);
        knowledge.state.excluded.retain(|name| name.base >= restarted_at);
        drop(knowledge);

        let catalog = self.archive.catalog();
        let older = listing.manifests.range(..UploadName::first_of(self.log_start.0));
        let mut older: Vec<_> = older.filter(|(name, _)| !catalog.uploads.contains_key(name)).collect();
        let excluded = self.archive.knowledge().state.excluded.clone();
        older.retain(|(name, _)| !excluded.contains(name) && (is_audit || name.archive == id));

        let published = self.merge_published_state(id, &states, is_audit, !older.is_empty())?;
        let diverged = published.excluded.range(..UploadName::first_of(restarted_at));
        self.drop_diverged(diverged.filter(|name| catalog.uploads.contains_key(name)).copied().collect());
        // All uploads in the directory are this replica's, whatever their id.
        older.retain(|(name, _)| {
            !backend.has_bucket() && !published.excluded.contains(name) || published.has_upload(id, **name)
        });
        listing.is_complete =
            self.adopt_older(older.into_iter().map(|(_, entry)| entry.clone()).collect(), is_audit)?;
        Ok(listing)
    }

    /// Removes uploads from the catalog that come from a log which no longer exists, and keeps them from returning.
    pub(super) fn drop_diverged(&mut self, names: Vec<UploadName>) {
        self.change_catalog(Vec::new(), &names);
        self.archive.knowledge().state.excluded.extend(names);
    }

    /// Returns the uploads that the catalog lacks and whose anchor is in the log.
    fn find_matching(&mut self, manifests: &Manifests) -> io::Result<Vec<Arc<Manifest>>> {
        let catalog = self.archive.catalog();
        let mut matching = Vec::new();
        let mut refused = Vec::new();
        for (name, entry) in manifests.range(UploadName::first_of(self.log_start.0)..) {
            if catalog.uploads.contains_key(name) {
                continue;
            }
            let is_closed = name.base + self.shared.log.segment_bytes() <= self.shared.log.written().0;
            if is_closed && !self.worker.mismatched.contains(name) {
                match read_manifest(&self.archive.backend, entry) {
                    Ok(manifest) if has_anchor(self.shared, &manifest)? => {
                        matching.push(Arc::new(manifest));
                        continue;
                    }
                    // The log of a new replica can start during this step, and then has no anchor before its start.
                    Ok(_) if name.base < self.shared.log.start().0 => continue,
                    Err(error) if !is_damage(&error) => return Err(error),
                    // Only the writer can archive the file again. A follower waits for that or for a repair.
                    Err(_) if !self.is_writer() => continue,
                    _ => self.worker.mismatched.insert(*name),
                };
            }
            // A follower may just be behind, but the writer's log has all that it will ever get from others.
            if is_closed || self.is_writer() {
                refused.push(*name);
            }
        }
        self.archive.knowledge().state.excluded.extend(refused);
        Ok(matching)
    }

    /// Returns the archive's id. A replica that has none takes it from an upload of its log, or else creates it.
    fn settle_id(&mut self, listing: &Listing) -> io::Result<Option<ArchiveId>> {
        if listing.is_empty && self.archive.backend.has_bucket() {
            self.stop_awaiting_history();
        }
        let new_id = ArchiveId(self.worker.next_random());
        let mut knowledge = self.archive.knowledge();
        if knowledge.state.id.is_none() {
            // An archive in the bucket may be this group's. Only another replica can tell.
            let may_create =
                self.is_writer() && (knowledge.awaited_end.is_none() || !self.archive.backend.has_bucket());
            let found = listing.matching.last().map(|manifest| manifest.name.archive);
            knowledge.state.id = found.or(may_create.then_some(new_id));
            self.worker.is_audit_requested |= found.is_some();
        }
        let id = knowledge.state.id;
        drop(knowledge);
        self.save_state()?;
        Ok(id)
    }

    /// Merges the newest published state, unless this replica wrote it. The writer then takes the next generation.
    fn merge_published_state(
        &mut self,
        id: ArchiveId,
        states: &BTreeMap<StateName, ObjectEntry>,
        is_audit: bool,
        has_uploads_to_adopt: bool,
    ) -> io::Result<PublishedState> {
        let backend = &self.archive.backend;
        let mut own: Vec<_> = states.iter().filter(|(name, _)| name.archive == id || !backend.has_bucket()).collect();
        let newest = own.pop();
        let own_state = self.worker.own_state.filter(|name| name.archive == id);
        // Two masters can choose the same name around a failover, so an audit also compares the content.
        if let Some((name, entry)) = newest
            && let Some(written) = &self.worker.published_state
            && self.is_writer()
            && own_state == Some(*name)
            && (!is_audit || read_state(backend, entry).is_ok_and(|state| state == *written))
        {
            own.iter().try_for_each(|(_, older)| backend.delete(&older.name))?;
            return Ok(written.clone());
        }
        let mut published = PublishedState::default();
        if let Some((_, entry)) = newest.filter(|_| is_audit || has_uploads_to_adopt || self.is_writer()) {
            match read_state(backend, entry) {
                Ok(state) => published = state,
                // A writer that has followed the archive knows enough to replace it.
                Err(error) if error.kind() == io::ErrorKind::InvalidData && self.is_writer() && self.is_complete() => {
                    tracing::error!(%error, "the archive's state is corrupt, so this replica replaces it with its own");
                }
                Err(error) => return Err(error),
            }
        }
        self.merge_floors(&published.floors);
        if self.is_writer() {
            self.keep_published(published.floors.iter().map(|(topic, position)| (topic.as_str(), *position)));
        }
        let catalog = self.archive.catalog();
        let excluded = published.excluded.iter().filter(|name| !catalog.uploads.contains_key(name));
        self.archive.knowledge().state.excluded.extend(excluded);
        let generation = newest.map_or(0, |(name, _)| name.generation.saturating_add(1));
        let generation = generation.max(own_state.map_or(0, |name| name.generation));
        self.worker.own_state = self.is_writer().then_some(StateName { generation, archive: id });
        self.worker.published_state = None;
        Ok(published)
    }

    fn is_complete(&self) -> bool {
        !self.archive.knowledge().is_incomplete()
    }

    /// Adopts uploads whose files have left the log. Returns whether it has got to all of them.
    fn adopt_older(&mut self, mut entries: Vec<ObjectEntry>, is_audit: bool) -> io::Result<bool> {
        // Their floors must be on disk first.
        self.save_state()?;
        let mut adopted = Vec::new();
        let mut corrupt = Vec::new();
        while !entries.is_empty() && adopted.len() < ADOPTIONS_PER_STEP {
            let batch = entries.split_off(entries.len().saturating_sub(ADOPTIONS_PER_STEP));
            for result in read_manifests(self.disk, &self.archive.backend, &batch) {
                match result {
                    Ok(manifest) => {
                        self.archive.backend.check_not_cancelled()?;
                        self.keep_manifest(&manifest)?;
                        adopted.push(Arc::new(manifest));
                    }
                    // The master has just deleted it.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) if is_damage(&error) => corrupt.push(error),
                    Err(error) => return Err(error),
                }
            }
        }
        self.change_catalog(adopted, &[]);
        self.result.has_more |= !entries.is_empty();
        if is_audit && entries.is_empty() {
            self.archive.knowledge().corrupt_manifests = corrupt.len();
            for error in corrupt {
                tracing::error!(%error, "a manifest of the archive cannot be read, so consumers wait where its messages \
                    may be; restore it, or delete it to give them up");
            }
        }
        Ok(entries.is_empty())
    }

    /// Checks that `uploads` and the matching uploads have their objects, and deletes abandoned objects.
    fn check_objects(&mut self, uploads: Vec<Arc<Manifest>>, listing: &Listing, objects: &Objects) -> io::Result<()> {
        let mut added = Vec::new();
        let mut removed = Vec::new();
        self.worker.has_data_left_to_move = false;
        for manifest in &listing.matching {
            if self.missing_parts(manifest, objects).is_empty() {
                self.keep_manifest(manifest)?;
                added.push(Arc::clone(manifest));
            } else if self.is_writer() {
                self.archive.knowledge().state.excluded.insert(manifest.name);
            }
        }
        // A released file can be deleted at any moment, so its upload must stay even if it is damaged.
        let kept_from = self.shared.log.start().max(self.worker.last_release.end).0;
        let mut has_moved = false;
        for manifest in &uploads {
            let name = manifest.name;
            let missing = self.missing_parts(manifest, objects);
            let is_local = manifest.parts().iter().any(|part| objects.in_directory.contains_key(&name.path_of(*part)));
            let is_listed = listing.manifests.contains_key(&name);
            let may_publish = self.is_writer() || name.writer == self.worker.copy_id && name.base >= self.log_start.0;
            if name.base >= kept_from && (!missing.is_empty() || !is_listed && !is_local && !may_publish) {
                removed.push(name);
                continue;
            }
            for part in &missing {
                let error = io::Error::new(io::ErrorKind::NotFound, format!("{} is missing", name.path_of(*part)));
                self.archive.report_damage(name.path_of(*part), &error);
            }
            if is_local && self.is_writer() {
                match std::mem::replace(&mut has_moved, true) {
                    false => self.move_to_bucket(manifest, objects)?,
                    true => self.worker.has_data_left_to_move = true,
                }
            } else if !is_listed && !is_local && may_publish && has_objects(manifest, &objects.in_backend) {
                self.archive.backend.put(&name.manifest_path(), manifest.encode().into())?;
            }
        }
        self.result.has_more |= self.worker.has_data_left_to_move;
        self.change_catalog(added, &removed);
        self.keep_files_of_damaged_uploads(listing);
        for name in removed {
            tracing::warn!(upload = %name, "an upload has lost objects, but its file is still in the commit log; the \
                master archives the file again");
            if self.is_writer() {
                self.archive.knowledge().state.excluded.insert(name);
            }
            if self.archive.backend.has_bucket() {
                self.archive.backend.directory.delete(&name.manifest_path())?;
            }
        }
        self.delete_abandoned(listing, objects)
    }

    /// A follower's file may be the last copy of the messages of an upload that it cannot adopt.
    fn keep_files_of_damaged_uploads(&mut self, listing: &Listing) {
        let catalog = self.archive.catalog();
        let mut names = listing.manifests.range(UploadName::first_of(self.log_start.0)..).map(|(name, _)| name);
        let damaged = names.find(|name| !catalog.uploads.contains_key(name) && !self.worker.mismatched.contains(name));
        self.master_log_start.0 = self.master_log_start.0.min(damaged.map_or(i64::MAX, |name| name.base));
    }

    /// Returns the objects that an upload needs and lacks, and notes those that were rightly deleted.
    fn missing_parts(&mut self, manifest: &Manifest, objects: &Objects) -> Vec<Part> {
        let exists = |part: &Part| {
            let len = manifest.summary_of(*part).map(|summary| u64::from(summary.len));
            let path = manifest.name.path_of(*part);
            [&objects.in_backend, &objects.in_directory].iter().any(|sizes| sizes.get(&path).copied() == len)
        };
        let mut absent = manifest.parts();
        absent.retain(|part| !exists(part));
        if absent.is_empty() {
            return absent;
        }
        let live = manifest.live_parts(|topic| self.shared.archive_floor(topic));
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

    /// Returns whether this replica wrote an object, gave its upload up, and still has the messages in its log.
    fn is_abandoned(&self, path: &str, listing: &Listing) -> Option<UploadName> {
        UploadName::from_data_path(path).filter(|name| {
            name.writer == self.worker.copy_id
                && name.base >= self.log_start.0
                && !listing.manifests.contains_key(name)
                && !self.archive.catalog().uploads.contains_key(name)
        })
    }

    fn delete_abandoned(&mut self, listing: &Listing, objects: &Objects) -> io::Result<()> {
        let backend = &self.archive.backend;
        for path in objects.in_backend.keys() {
            if let Some(name) = self.is_abandoned(path, listing) {
                backend.directory.delete(&name.manifest_path())?;
                backend.delete(path)?;
            }
        }
        self.worker.failed_files.clear();
        Ok(())
    }

    /// Only the writer counts, because others would see its running upload.
    fn report_unknown_objects(&self, objects: &Objects, listing: &Listing) {
        let backend = &self.archive.backend;
        let catalog = self.archive.catalog();
        let knowledge = self.archive.knowledge();
        let id = knowledge.state.id;
        let is_counting = self.is_writer() && knowledge.awaited_end.is_none();
        drop(knowledge);
        let mut unknown = BTreeSet::new();
        for path in objects.in_backend.keys().filter(|_| is_counting) {
            let upload = UploadName::from_manifest_path(path).or_else(|| UploadName::from_data_path(path));
            let is_known = upload.is_some_and(|name| catalog.uploads.contains_key(&name))
                || StateName::from_path(path).is_some_and(|name| Some(name.archive) == id || !backend.has_bucket())
                || !backend.has_bucket() && is_file_of_replica(path);
            if !is_known && self.is_abandoned(path, listing).is_none() {
                unknown.insert(path);
            }
        }
        let count = unknown.len() as u64;
        let previous = std::mem::replace(&mut self.archive.knowledge().status.unknown_objects, count);
        if let Some(first) = unknown.first().filter(|_| count > previous) {
            tracing::warn!(
                count,
                first,
                "the archive has objects that do not belong to this commit log; they are \
                neither served nor deleted. mqcontainer archive list shows them"
            );
        }
    }
}

/// An upload that has expired has none left. Its manifest must not return, because the floors that hid it may be gone.
fn has_objects(manifest: &Manifest, sizes: &BTreeMap<String, u64>) -> bool {
    manifest.parts().iter().any(|part| sizes.contains_key(&manifest.name.path_of(*part)))
}

/// What a listing of the manifests has shown.
struct Listing {
    manifests: Manifests,
    /// The uploads that the catalog lacks and whose anchor is in the log.
    matching: Vec<Arc<Manifest>>,
    /// Whether there is neither a manifest nor a state.
    is_empty: bool,
    /// Whether all older uploads are adopted.
    is_complete: bool,
}
