//! The second half of an audit, which compares every object with the catalog. It holds one page of the listing at a time,
//! and continues over several steps, each of which uploads first.
//!
//! A lost manifest is not reported as damage, because nothing else records its upload. Its objects count as unknown.

use std::collections::BTreeSet;
use std::io;

use mqcontainer_config::advice::Advice;
use mqcontainer_env::{ObjectEntry, ObjectStore};
use mqcontainer_protocol::ids::Moment;

use super::Work;
use super::objects::Objects;
use crate::archive::format::names::{Part, SignName, StateName, UploadName, data_dir};
use crate::archive::inspect::is_file_of_replica;

/// The number of pages after which a step ends.
const PAGES_PER_STEP: usize = 16;

/// When audits run, and what the last one found.
#[derive(Default)]
pub(super) struct AuditState {
    /// When the last audit had adopted the manifests. Before the first one, the catalog proves nothing about the backend.
    pub(super) adopted_at: Option<Moment>,
    pub(super) is_requested: bool,
    running: Option<Audit>,
    /// Whether the directory may still have uploads that belong into the bucket.
    pub(super) has_local_data: bool,
    /// The uploads that were moved to the bucket since the last audit listed the manifests.
    pub(super) moved: BTreeSet<UploadName>,
    /// The uploads whose manifest the last audit found corrupt.
    pub(super) unreadable: BTreeSet<UploadName>,
}

impl AuditState {
    /// Returns whether the periodic audit should start.
    pub(super) fn is_due(&self, now: Moment, interval_millis: i64) -> bool {
        self.running.is_none() && self.adopted_at.is_none_or(|at| now.since(at) >= interval_millis)
    }

    /// Discards the progress of the previous audit.
    pub(super) fn begin(&mut self) {
        self.running = None;
        self.moved.clear();
    }

    /// Ends the first half of an audit.
    pub(super) fn note_adoption(&mut self, now: Moment, second_half: Option<Audit>) {
        self.adopted_at = Some(now);
        self.is_requested = false;
        self.running = second_half;
    }

    pub(super) fn restart_if_running(&mut self) {
        self.is_requested |= self.running.take().is_some();
    }
}

/// An audit that has adopted the manifests and is listing the objects.
#[derive(Default)]
pub(super) struct Audit {
    /// The name up to which the objects are listed.
    after: String,
    /// The manifests that the backend had at the start.
    listed: BTreeSet<UploadName>,
    /// The uploads that the catalog had at the start, and whose objects are not all listed yet. They are in the order of
    /// their objects' names.
    unchecked: BTreeSet<UploadName>,
    /// The objects that earlier pages had of the first of those uploads.
    carried: Vec<ObjectEntry>,
    unknown_count: u64,
    first_unknown: Option<String>,
    has_local_data: bool,
}

impl Audit {
    pub(super) fn new(listed: BTreeSet<UploadName>, uploads: BTreeSet<UploadName>) -> Audit {
        Audit { listed, unchecked: uploads, ..Audit::default() }
    }
}

impl Work<'_> {
    pub(super) fn continue_audit(&mut self) -> io::Result<()> {
        let Some(mut audit) = self.worker.audit.running.take() else { return Ok(()) };
        let mut result = Ok(());
        for _ in 0..PAGES_PER_STEP {
            match self.check_page(&mut audit) {
                Ok(true) => return self.finish_audit(&audit),
                Ok(false) => {}
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }
        self.worker.audit.running = Some(audit);
        self.result.has_more = true;
        result
    }

    /// Returns whether the page was the last one. After an error, the page can be repeated.
    fn check_page(&mut self, audit: &mut Audit) -> io::Result<bool> {
        let page = self.archive.backend.list_page("", &audit.after)?;
        // The locator's name is the last of an upload.
        let is_passed = |name: &UploadName| page.next.as_ref().is_none_or(|next| name.path_of(Part::Locator) <= *next);
        let passed: Vec<UploadName> = audit.unchecked.iter().copied().take_while(is_passed).collect();
        let catalog = self.archive.catalog();
        let uploads: Vec<_> = passed.iter().filter_map(|name| catalog.uploads.get(name)).cloned().collect();
        let mut objects = Objects::default();
        objects.add_from_backend(audit.carried.iter().chain(&page.entries).cloned());
        for base in passed.iter().map(|name| name.base).collect::<BTreeSet<_>>() {
            self.list_local_objects(&data_dir(base), &mut objects)?;
        }
        self.forget_damaged_objects_of(&passed);
        self.check_uploads(&uploads, &audit.listed, &objects)?;
        self.delete_abandoned(page.entries.iter().map(|entry| &entry.name), &audit.listed)?;

        audit.has_local_data |= uploads.iter().any(|manifest| objects.has_local_data_of(manifest));
        for name in &passed {
            audit.unchecked.remove(name);
        }
        self.count_unknown_objects(&page.entries, audit);
        let current = audit.unchecked.first().copied();
        audit.carried.extend(page.entries);
        audit.carried.retain(|entry| current.is_some() && UploadName::from_data_path(&entry.name) == current);
        let is_last = page.next.is_none();
        audit.after = page.next.unwrap_or_default();
        Ok(is_last)
    }

    /// The check that follows reports them again if they are still damaged.
    fn forget_damaged_objects_of(&self, uploads: &[UploadName]) {
        let is_among = |name: UploadName| uploads.binary_search(&name).is_ok();
        self.archive.knowledge.lock().damaged_objects.retain(|path| !UploadName::from_path(path).is_some_and(is_among));
    }

    /// Only the writer counts, because others would see its running upload.
    fn count_unknown_objects(&self, entries: &[ObjectEntry], audit: &mut Audit) {
        let has_bucket = self.archive.backend.has_bucket();
        let knowledge = self.archive.knowledge.lock();
        if !self.is_writer() || knowledge.awaited_end.is_some() {
            return;
        }
        let catalog = knowledge.catalog.clone();
        let mut related_ids = knowledge.origin.ancestors.clone();
        drop(knowledge);
        related_ids.extend(self.owners().own_ids);
        let is_related = |id| !has_bucket || related_ids.contains(&id);
        let is_known = |path: &str| match UploadName::from_path(path) {
            Some(name) => {
                catalog.uploads.contains_key(&name)
                    || self.worker.upload.interrupted.as_ref().is_some_and(|upload| upload.name == name)
                    || self.abandoned_upload(path, &audit.listed).is_some()
            }
            None => {
                let state_id = StateName::from_path(path).map(|name| name.archive);
                state_id.or(SignName::from_path(path).map(|name| name.archive)).is_some_and(is_related)
            }
        };
        let is_unknown = |path: &&String| !is_known(path) && (has_bucket || !is_file_of_replica(path));
        let unknown: Vec<&String> = entries.iter().map(|entry| &entry.name).filter(is_unknown).collect();
        audit.unknown_count += unknown.len() as u64;
        if audit.first_unknown.is_none() {
            audit.first_unknown = unknown.first().map(|path| (*path).clone());
        }
    }

    fn finish_audit(&mut self, audit: &Audit) -> io::Result<()> {
        let mut knowledge = self.archive.knowledge.lock();
        let catalog = knowledge.catalog.clone();
        let is_in_catalog =
            |path: &String| UploadName::from_path(path).is_some_and(|it| catalog.uploads.contains_key(&it));
        knowledge.damaged_objects.retain(is_in_catalog);
        let previous = std::mem::replace(&mut knowledge.status.unknown_objects, audit.unknown_count);
        drop(knowledge);
        if audit.unknown_count > previous {
            tracing::warn!(
                count = audit.unknown_count,
                first = audit.first_unknown,
                "the archive has objects that do not belong to this commit log; they are neither served nor deleted. \
                 {} shows them",
                Advice::list_archives()
            );
        }
        self.worker.audit.has_local_data = audit.has_local_data;
        // Each audit moves a part of the directory, and the last one finds that nothing is left.
        if audit.has_local_data && self.is_writer() {
            self.worker.audit.is_requested = true;
            self.result.has_more = true;
        }
        self.save_state()
    }
}
