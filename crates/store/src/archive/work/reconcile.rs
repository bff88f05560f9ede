//! Compares the catalog with a listing of the manifests and states. A *refresh* then checks the objects of the files that
//! are about to be uploaded or released (`objects.rs`), and an *audit* goes on to check all of them (`audit.rs`).
//!
//! A manifest that the catalog lacks is adopted if the installation's id or its state claims it. While its file is in the
//! log, the log must also have its anchor. Afterwards, it must not be excluded.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use mqcontainer_env::{ObjectEntry, ObjectStore};
use mqcontainer_protocol::ids::QueueOffset;

use super::Work;
use super::audit::Audit;
use super::objects::Objects;
use crate::archive::ARCHIVE_DIR;
use crate::archive::backend::{read_manifest, read_state};
use crate::archive::format::is_damage;
use crate::archive::format::manifest::Manifest;
use crate::archive::format::names::{ArchiveId, MANIFESTS_DIR, STATE_DIR, StateName, UploadName, data_dir};
use crate::archive::format::state::PublishedState;
use crate::archive::marker::Marker;
use crate::archive::open::{anchor_end, has_anchor, read_manifests};
use crate::{ReadMode, ScanLimit};

/// The number of older manifests that one step adopts.
const ADOPTIONS_PER_STEP: usize = 1_024;

/// The manifests in the backend.
type Manifests = BTreeMap<UploadName, ObjectEntry>;
/// The states in the backend.
type States = BTreeMap<StateName, ObjectEntry>;

/// What a listing of the manifests has shown.
#[derive(Default)]
struct Listing {
    manifests: BTreeSet<UploadName>,
    /// The uploads that the catalog lacks and whose anchor is in the log.
    matching: Vec<Arc<Manifest>>,
    /// Whether the installation's id is certain, so that its uploads could be adopted.
    has_id: bool,
    /// Whether older uploads are left for the next step to adopt.
    has_more: bool,
}

impl Work<'_> {
    pub(super) fn refresh(&mut self) -> io::Result<()> {
        let listing = self.list_and_adopt(false)?;
        self.check_current_files(&listing)
    }

    pub(super) fn start_audit(&mut self) -> io::Result<()> {
        self.worker.audit.begin();
        let listing = self.list_and_adopt(true)?;
        let catalog = self.archive.catalog();
        let in_log = catalog.uploads_from(self.log_start.0).map(|manifest| manifest.name);
        self.worker.upload.unlisted.extend(in_log.filter(|name| !listing.manifests.contains(name)));
        self.check_current_files(&listing)?;
        if listing.has_more {
            return Ok(());
        }
        self.observe_other_writers()?;
        if self.archive.backend.has_bucket() && listing.has_id {
            self.stop_awaiting_history();
        }
        self.forget_needless_exclusions(&listing);
        let mut knowledge = self.archive.knowledge.lock();
        knowledge.state.is_listed |= listing.has_id || knowledge.state.id.is_none();
        knowledge.state.has_corrupt_manifests = knowledge.corrupt_manifests > 0;
        let is_complete = !knowledge.may_lack_uploads();
        let is_repeated = knowledge.awaits_listing(self.archive.backend.has_bucket());
        let uploads = knowledge.catalog.uploads.keys().copied().collect();
        drop(knowledge);
        if is_complete && listing.has_id {
            self.forget_needless_floors();
        }
        self.save_state()?;
        self.worker.mismatched.retain(|name| name.base >= self.log_start.0);
        // An audit that every step starts anew would never end, and would keep asking for the next step.
        let second_half = (!is_repeated).then(|| Audit::new(listing.manifests, uploads));
        self.worker.audit.note_adoption(self.step.now, second_half);
        Ok(())
    }

    /// An exclusion stays while the directory has the manifest, which the next start would otherwise load.
    fn forget_needless_exclusions(&self, listing: &Listing) {
        let dir = self.options.store.root.join(ARCHIVE_DIR);
        let mut excluded = self.archive.knowledge.lock().state.excluded.clone();
        excluded.retain(|name| listing.manifests.contains(name) || self.disk.exists(&dir.join(name.manifest_path())));
        self.archive.knowledge.lock().state.excluded = excluded;
    }

    /// Checks the objects of the files that retention wants, and of those that have a new or unfinished upload.
    fn check_current_files(&mut self, listing: &Listing) -> io::Result<()> {
        let catalog = self.archive.catalog();
        let wanted = catalog.uploads_from(self.log_start.0).take_while(|manifest| manifest.end <= self.step.wanted_end);
        let mut files: BTreeSet<i64> = wanted.chain(&listing.matching).map(|manifest| manifest.name.base).collect();
        files.extend(
            self.archive.knowledge.lock().state.unfinished.union(&self.worker.upload.unlisted).map(|name| name.base),
        );
        let mut objects = Objects::default();
        for base in &files {
            objects.add_from_backend(self.archive.backend.list(&data_dir(*base))?);
            self.list_local_objects(&data_dir(*base), &mut objects)?;
        }
        let uploads: Vec<_> = files.iter().flat_map(|base| catalog.uploads_of(*base)).cloned().collect();
        self.check_uploads(&uploads, &listing.manifests, &objects)?;
        let mut added = Vec::new();
        for manifest in &listing.matching {
            if self.missing_parts(manifest, &objects).is_empty() {
                self.keep_manifest(manifest)?;
                added.push(Arc::clone(manifest));
            } else if self.is_writer() {
                self.archive.knowledge.lock().state.excluded.insert(manifest.name);
            }
        }
        self.change_catalog(added, &[]);
        self.keep_files_of_damaged_uploads(listing);
        self.delete_abandoned_in_directory(&objects)?;
        self.delete_abandoned(objects.names_in_backend(), &listing.manifests)?;
        let interrupted = self.worker.upload.interrupted.as_ref().map(|upload| upload.name);
        // No other replica knows an upload without a manifest, so this one must delete it if it expires in that state.
        let catalog = self.archive.catalog();
        let is_unlisted = |name: &UploadName| catalog.uploads.contains_key(name) && !listing.manifests.contains(name);
        self.archive.knowledge.lock().state.unfinished.retain(|name| Some(*name) == interrupted || is_unlisted(name));
        self.save_state()
    }

    /// Lists the manifests and states, settles the archive's id, and adopts the uploads from before the log.
    fn list_and_adopt(&mut self, is_audit: bool) -> io::Result<Listing> {
        let backend = &self.archive.backend;
        let entries = backend.list(MANIFESTS_DIR)?.into_iter();
        let manifests: Manifests =
            entries.filter_map(|entry| Some((UploadName::from_manifest_path(&entry.name)?, entry))).collect();
        let entries = backend.list(STATE_DIR)?.into_iter();
        let states: States = entries.filter_map(|entry| Some((StateName::from_path(&entry.name)?, entry))).collect();

        let mut listing = Listing { manifests: manifests.keys().copied().collect(), ..Listing::default() };
        let Some(id) = self.settle_id(&manifests, &states)? else { return Ok(listing) };
        listing.has_id = true;
        // A log that has started anew may have replaced a diverged one. What that log said about the uploads before the
        // new start is void, and the published state decides instead.
        let mut knowledge = self.archive.knowledge.lock();
        let restarted_at = knowledge.awaited_end.filter(|_| backend.has_bucket()).map_or(0, |end| end.0);
        knowledge.state.excluded.retain(|name| name.base >= restarted_at);
        let state = knowledge.state.clone();
        let catalog = Arc::clone(&knowledge.catalog);
        // A copy takes from its original only what it needs to complete its catalog.
        let takes_history = !(backend.has_bucket() && knowledge.is_copy) || knowledge.may_lack_uploads();
        // A store that has only guessed its original archives its log itself, because the guess may be a copy of it.
        let has_guessed = backend.has_bucket() && knowledge.is_copy && !state.is_listed && restarted_at == 0;
        drop(knowledge);

        let mut older: Vec<_> = manifests.range(..UploadName::first_of(self.log_start.0)).collect();
        older.retain(|(name, _)| !catalog.uploads.contains_key(name) && !state.excluded.contains(name));
        older.retain(|(name, _)| takes_history && (is_audit || name.archive == id));
        let mut in_log = manifests.range(UploadName::first_of(self.log_start.0)..).map(|(name, _)| name);
        let has_other_ids = in_log.any(|name| !state.is_own(name.archive) && !catalog.uploads.contains_key(name));

        let needs_state = is_audit || !older.is_empty() || has_other_ids || self.is_writer();
        let published = if needs_state { self.read_published(id, &states, is_audit)? } else { None };
        if let Some(published) = &published {
            self.merge_published(published, takes_history);
        }
        let published = published.or_else(|| self.worker.ownership.published_state.clone()).unwrap_or_default();
        // All uploads in the directory are this replica's, whatever their id.
        let is_claimed =
            |name: UploadName| !backend.has_bucket() || name.archive == id || published.included.contains(&name);
        let may_match = |name: UploadName| !has_guessed && (is_claimed(name) || state.is_own(name.archive));
        listing.matching = self.find_matching(&manifests, may_match)?;

        let diverged = published.excluded.range(..UploadName::first_of(restarted_at));
        self.drop_diverged(diverged.filter(|name| catalog.uploads.contains_key(name)).copied().collect());
        older.retain(|(name, _)| is_claimed(**name) && !published.excluded.contains(name));
        listing.has_more = !self.adopt_older(older.into_iter().map(|(_, entry)| entry.clone()).collect(), is_audit)?;
        Ok(listing)
    }

    /// Removes uploads from the catalog that come from a log which no longer exists, and keeps them from returning.
    pub(super) fn drop_diverged(&mut self, names: Vec<UploadName>) {
        self.change_catalog(Vec::new(), &names);
        self.archive.knowledge.lock().state.excluded.extend(names);
    }

    /// Returns the claimed uploads that the catalog lacks and whose anchor is in the log. A copy has the same anchors as
    /// its original, so an anchor alone does not show whose an upload is.
    fn find_matching(
        &mut self,
        manifests: &Manifests,
        is_claimed: impl Fn(UploadName) -> bool,
    ) -> io::Result<Vec<Arc<Manifest>>> {
        let catalog = self.archive.catalog();
        let mut matching = Vec::new();
        let mut refused = Vec::new();
        for (name, entry) in manifests.range(UploadName::first_of(self.log_start.0)..) {
            if catalog.uploads.contains_key(name) {
                continue;
            }
            let written = self.log.written();
            if is_claimed(*name) && name.base < written.0 && !self.worker.mismatched.contains(name) {
                match read_manifest(&self.archive.backend, entry) {
                    Ok(manifest) if has_anchor(self.log, &manifest)? => {
                        matching.push(Arc::new(manifest));
                        continue;
                    }
                    // The log of a new replica can start during this step, and then has no anchor before its start.
                    Ok(_) if name.base < self.log.start().0 => continue,
                    Ok(manifest) if anchor_end(&manifest) > written && !self.is_writer() => continue,
                    Ok(manifest) if self.anchor_awaits_repair(&manifest) => continue,
                    Err(error) if !is_damage(&error) => return Err(error),
                    // Only the writer can archive the file again. A follower waits for that or for a repair.
                    Err(_) if !self.is_writer() => continue,
                    _ => self.worker.mismatched.insert(*name),
                };
            }
            // A follower may just be behind, but the writer's log has all that it will ever get from others.
            if self.is_writer() || self.worker.mismatched.contains(name) {
                refused.push(*name);
            }
        }
        self.archive.knowledge.lock().state.excluded.extend(refused);
        Ok(matching)
    }

    /// Reads the message that is an upload's anchor through its queue, which starts its repair if it is damaged. The
    /// upload's other messages must not be refused for that.
    fn anchor_awaits_repair(&self, manifest: &Manifest) -> bool {
        manifest.runs.iter().filter(|run| run.last_position == manifest.anchor.position).any(|run| {
            let offset = QueueOffset(run.offsets().end - 1);
            let limit = ScanLimit { messages: 1, bytes: 1 };
            let scan = self.log_reader.scan_queue(manifest.topic_of(run), run.queue, offset, limit, ReadMode::Blocking);
            scan.is_err_and(|error| error.is_awaiting_repair())
        })
    }

    /// Returns the id whose uploads this replica may adopt, if it is certain of one.
    fn settle_id(&mut self, manifests: &Manifests, states: &States) -> io::Result<Option<ArchiveId>> {
        let has_bucket = self.archive.backend.has_bucket();
        let expects_uploads = !self.archive.knowledge.lock().expected_topics.is_empty();
        if has_bucket && manifests.is_empty() && states.is_empty() && !expects_uploads {
            self.stop_awaiting_history();
        }
        let has_id = self.archive.knowledge.lock().state.id.is_some();
        if !has_id && self.is_writer() {
            self.choose_id(manifests)?;
        }
        let mut knowledge = self.archive.knowledge.lock();
        // The master may have started a new installation, which the log of a follower does not show.
        let is_unconfirmed = knowledge.is_copy
            || knowledge.awaited_end.is_some_and(|end| Some(end) != self.worker.ownership.id_confirmed_for);
        let Some(id) = knowledge.state.id.filter(|_| self.is_writer() || !is_unconfirmed) else { return Ok(None) };
        let is_present =
            states.keys().any(|name| name.archive == id) || manifests.keys().any(|name| name.archive == id);
        let has_uploads = expects_uploads || !knowledge.catalog.uploads.is_empty();
        let is_expected =
            has_uploads && knowledge.was_found_in_bucket() || expects_uploads && knowledge.is_incomplete();
        if has_bucket && is_present {
            knowledge.found_in_bucket = Some(id);
        } else if has_bucket && is_expected {
            return Err(io::Error::other(format!(
                "the bucket does not have the archive {id}, in which this store has messages; correct url in [archive], \
                 or restore the objects. To go on without those messages, stop the broker and remove {}",
                Marker::path(&self.options.store.root).display()
            )));
        }
        Ok(Some(id))
    }

    /// Gives a writer its first id. If the bucket has an upload of this log, its installation may be this replica's, or
    /// a copy of it. The writer then counts as a copy of that installation if it needs its older uploads.
    fn choose_id(&mut self, manifests: &Manifests) -> io::Result<()> {
        let has_bucket = self.archive.backend.has_bucket();
        let found = self.find_matching(manifests, |_| true)?.last().map(|manifest| manifest.name.archive);
        // A follower that is a copy waits for this master's id, so it will never report one of its own.
        let found = found.or(self.original_of_peer);
        let new_id = ArchiveId(self.worker.next_random());
        let has_older =
            |id: &ArchiveId| manifests.keys().any(|name| name.archive == *id && name.base < self.log_start.0);
        let mut knowledge = self.archive.knowledge.lock();
        // An archive in the bucket may be this group's. Only another replica can tell.
        let is_awaiting = knowledge.awaited_end.is_some() && has_bucket;
        let found = found.filter(|id| !has_bucket || is_awaiting || has_older(id));
        knowledge.state.id = found.or((!is_awaiting).then_some(new_id));
        if found.is_some() {
            knowledge.is_copy = has_bucket;
            knowledge.state.is_listed &= !has_bucket;
            self.worker.audit.is_requested = true;
        }
        drop(knowledge);
        self.save_state()
    }

    /// Returns the newest published state, or `None` if this replica wrote it. The writer then takes the next generation.
    fn read_published(&mut self, id: ArchiveId, states: &States, is_audit: bool) -> io::Result<Option<PublishedState>> {
        let backend = &self.archive.backend;
        let mut own: Vec<_> = states.iter().filter(|(name, _)| name.archive == id || !backend.has_bucket()).collect();
        // A directory that was copied from a bucket can also have the states of other installations.
        own.sort_by_key(|(name, _)| name.archive == id);
        let newest = own.pop();
        let own_state = self.worker.ownership.own_state.filter(|name| name.archive == id);
        // Two masters can choose the same name around a failover, so an audit also compares the content.
        if let Some((name, entry)) = newest
            && let Some(written) = &self.worker.ownership.published_state
            && self.is_writer()
            && own_state == Some(*name)
            && (!is_audit || read_state(backend, entry).is_ok_and(|state| state == *written))
        {
            own.iter()
                .take_while(|_| self.may_still_delete())
                .try_for_each(|(_, older)| backend.delete(&older.name))?;
            return Ok(None);
        }
        let is_complete = !self.archive.knowledge.lock().is_incomplete();
        let published = match newest.map(|(_, entry)| read_state(backend, entry)) {
            // A writer that has followed the archive knows enough to replace it.
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidData && self.is_writer() && is_complete => {
                tracing::error!(%error, "the archive's state is corrupt, so this replica writes its own");
                None
            }
            read => read.transpose()?,
        };
        let generation = newest.map_or(0, |(name, _)| name.generation.saturating_add(1));
        let generation = generation.max(own_state.map_or(0, |name| name.generation));
        let may_publish = self.is_writer() && !self.is_copy_on_bucket();
        self.worker.ownership.switch_state(may_publish.then_some(StateName { generation, archive: id }));
        Ok(Some(published.unwrap_or_default()))
    }

    fn merge_published(&mut self, published: &PublishedState, takes_floors: bool) {
        if takes_floors {
            self.merge_floors(&published.floors);
        }
        if takes_floors && self.is_writer() {
            self.keep_published(published.floors.iter().map(|(topic, position)| (topic.as_str(), *position)));
        }
        let mut knowledge = self.archive.knowledge.lock();
        if !published.origin.ancestors.is_empty() {
            knowledge.origin = published.origin.clone();
        }
        let catalog = Arc::clone(&knowledge.catalog);
        knowledge.state.excluded.extend(published.excluded.iter().filter(|name| !catalog.uploads.contains_key(name)));
        if knowledge.is_copy {
            knowledge.origin.ancestors.extend(&published.aliases);
        } else {
            knowledge.state.add_aliases(published.aliases.iter().copied());
        }
    }

    /// Adopts uploads whose files have left the log. Returns whether it has got to all of them.
    fn adopt_older(&mut self, mut entries: Vec<ObjectEntry>, is_audit: bool) -> io::Result<bool> {
        // Their floors must be on disk first.
        self.save_state()?;
        let mut adopted = Vec::new();
        let mut corrupt = BTreeMap::new();
        while !entries.is_empty() && adopted.len() < ADOPTIONS_PER_STEP {
            let batch = entries.split_off(entries.len().saturating_sub(ADOPTIONS_PER_STEP));
            for (entry, result) in batch.iter().zip(read_manifests(self.disk, &self.archive.backend, &batch)) {
                match result {
                    Ok(manifest) => {
                        self.archive.backend.check_not_cancelled()?;
                        self.keep_manifest(&manifest)?;
                        adopted.push(Arc::new(manifest));
                    }
                    // The master has just deleted it.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) if is_damage(&error) => {
                        corrupt.extend(UploadName::from_path(&entry.name).map(|name| (name, error)))
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        self.change_catalog(adopted, &[]);
        self.result.has_more |= !entries.is_empty();
        if is_audit && entries.is_empty() {
            self.archive.knowledge.lock().corrupt_manifests = corrupt.len();
            self.worker.audit.unreadable = corrupt.keys().copied().collect();
            for error in corrupt.into_values() {
                tracing::error!(%error, "a manifest of the archive cannot be read, so consumers wait where its messages \
                    may be; restore it, or delete it to give them up");
            }
        }
        Ok(entries.is_empty())
    }

    /// A follower's file may be the last copy of the messages of an upload that it cannot adopt.
    fn keep_files_of_damaged_uploads(&mut self, listing: &Listing) {
        let knowledge = self.archive.knowledge.lock();
        let is_unadopted = |name: &&UploadName| {
            !knowledge.catalog.uploads.contains_key(name)
                && !self.worker.mismatched.contains(name)
                && (knowledge.state.is_own(name.archive) || !knowledge.state.excluded.contains(name))
        };
        let damaged = listing.manifests.range(UploadName::first_of(self.log_start.0)..).find(is_unadopted);
        self.master_log_start.0 = self.master_log_start.0.min(damaged.map_or(i64::MAX, |name| name.base));
    }
}
