//! Saves the floors before the log loses their records, publishes them, and deletes the objects that they hide.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use super::Work;
use crate::env::{ObjectStore, is_disk_full};
use crate::protocol::ids::PhysicalOffset;
use crate::store::archive::format::manifest::Manifest;
use crate::store::archive::format::names::{Part, StateName};
use crate::store::archive::format::state::{self, PublishedState};
use crate::store::archive::open::{INCOMPLETE_FILE, REPLICA_FILE};
use crate::store::retention::reserve;
use crate::store::{Error, ReadError};

/// The number of deletions after which a step ends, so that an upload need not wait for a large purge.
const DELETIONS_PER_STEP: usize = 256;
/// The number of topics whose floors stay published after their uploads are deleted. The lowest floors leave first.
const SPENT_FLOORS_MAX: usize = 10_000;

impl Work<'_> {
    /// Saves the floors and the deletions of all topics, as far as they concern the log before `end`. Even a topic that
    /// is not in the catalog may be in an upload that this replica has yet to see.
    pub(super) fn save_floors(&mut self, end: PhysicalOffset) -> io::Result<()> {
        let in_log = [self.shared.floors.all(), self.shared.tombstones.all(), self.shared.deleted_topics.all()];
        let mut floors = self.archive.knowledge().state.floors.clone();
        for (topic, position) in in_log.iter().flatten() {
            state::raise(&mut floors, topic, end.min(*position).0);
        }
        self.archive.knowledge().state.floors = floors.clone();
        self.save_state()?;
        let is_saved = |topic: &str, position: PhysicalOffset| floors.get(topic).is_some_and(|it| *it >= position.0);
        self.shared.floors.forget(|topic, position| position <= self.log_start && is_saved(topic, position));
        Ok(())
    }

    /// Drops the saved floors that hide nothing and are not published. The catalog must have all uploads of the backend.
    pub(super) fn forget_needless_floors(&self) {
        let catalog = self.archive.catalog();
        self.archive.knowledge().state.floors.retain(|topic, floor| {
            *floor > self.log_start.0
                || self.worker.spent_floors.contains_key(topic)
                || catalog.spans.get(topic.as_str()).is_some_and(|span| span.start.0 < *floor)
        });
    }

    /// Raises the saved floors to those of another replica. The log decides on higher ones, because that replica may
    /// have had another log from here on.
    pub(super) fn merge_floors(&self, floors: &state::SavedFloors) {
        let mut knowledge = self.archive.knowledge();
        for (topic, position) in floors {
            state::raise(&mut knowledge.state.floors, topic, self.log_start.0.min(*position));
        }
    }

    /// Keeps floors in the published state, as far as they concern files that have left the log.
    pub(super) fn keep_published<'t>(&mut self, floors: impl Iterator<Item = (&'t str, i64)>) {
        let spent = &mut self.worker.spent_floors;
        for (topic, position) in floors {
            state::raise(spent, topic, self.log_start.0.min(position));
        }
        if spent.len() > SPENT_FLOORS_MAX {
            let mut highest: Vec<_> = std::mem::take(spent).into_iter().collect();
            highest.sort_by_key(|(_, position)| Reverse(*position));
            spent.extend(highest.into_iter().take(SPENT_FLOORS_MAX));
        }
    }

    /// Writes the files `replica` and `incomplete` if they have changed.
    pub(super) fn save_state(&mut self) -> io::Result<()> {
        let knowledge = self.archive.knowledge();
        let awaited_end = knowledge.awaited_end;
        let changed = (self.worker.saved_state.as_ref() != Some(&knowledge.state)).then(|| knowledge.state.clone());
        drop(knowledge);
        let is_marker_saved = self.worker.saved_awaited_end == Some(awaited_end);
        if let Some(end) = awaited_end.filter(|_| !is_marker_saved) {
            self.write_even_on_full_disk(INCOMPLETE_FILE, end.to_string().into())?;
        }
        if let Some(changed) = changed {
            self.write_even_on_full_disk(REPLICA_FILE, state::encode(&changed)?)?;
            self.worker.saved_state = Some(changed);
        }
        if awaited_end.is_none() && !is_marker_saved {
            self.archive.backend.directory.delete(INCOMPLETE_FILE)?;
        }
        self.worker.saved_awaited_end = Some(awaited_end);
        Ok(())
    }

    /// Nothing is deleted before these small files are written, so they may use the reserve.
    fn write_even_on_full_disk(&self, name: &str, content: Vec<u8>) -> io::Result<()> {
        let content = bytes::Bytes::from(content);
        let path = self.shared.options.store.root.join(crate::store::archive::ARCHIVE_DIR).join(name);
        let write = || self.archive.backend.directory.put(name, content.clone()).map_err(Error::io("write", &path));
        reserve::retry_with_reserve(self.disk, &self.shared.options.store.reserve(), write).map_err(io::Error::other)
    }

    /// Makes the min offsets exact. A failure loses nothing, because reads check the floor themselves.
    pub(super) fn apply_floors(&self) {
        let catalog = self.archive.catalog();
        for (topic, _) in catalog.spans.iter().filter(|(topic, span)| span.start < self.shared.archive_floor(topic)) {
            if let Err(ReadError::Failed(_)) = self.view.archived_topic(topic).apply_floor()
                && self.archive.outage.is_unreachable()
            {
                return;
            }
        }
    }

    /// Writes the writer's state to the backend if it has changed.
    pub(super) fn publish_state(&mut self, is_about_to_upload: bool) -> io::Result<()> {
        let Some(name) = self.worker.own_state.filter(|_| self.is_writer()) else { return Ok(()) };
        let catalog = self.archive.catalog();
        let is_first = name.generation == 0 && self.worker.published_state.is_none();
        if is_first && catalog.uploads.is_empty() && !is_about_to_upload {
            return Ok(());
        }
        let mut current = PublishedState {
            floors: self.worker.spent_floors.clone(),
            excluded: self.archive.knowledge().state.excluded.clone(),
            included: catalog.uploads.keys().copied().filter(|upload| upload.archive != name.archive).collect(),
            ..PublishedState::default()
        };
        for (topic, span) in &catalog.spans {
            let floor = self.shared.archive_floor(topic);
            if span.start < floor {
                state::raise(&mut current.floors, topic, floor.min(span.end).0);
            }
            let definition = self.step.definitions.as_ref().filter(|_| floor < span.end).and_then(|get| get(topic));
            current.topics.extend(definition.map(|definition| (topic.to_string(), definition)));
        }
        if self.worker.published_state.as_ref() == Some(&current) {
            return Ok(());
        }
        match self.archive.backend.put(&name.path(), state::encode(&current)?.into()) {
            Ok(()) => self.worker.published_state = Some(current),
            // Deleting expired objects may be the only way to free the disk, and the file `replica` has their floors.
            Err(error) if is_disk_full(&error) && !self.archive.backend.has_bucket() => {}
            Err(error) => {
                // The write can still arrive, and must then not replace a later state.
                self.worker.own_state = Some(StateName { generation: name.generation.saturating_add(1), ..name });
                self.worker.published_state = None;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Deletes the objects whose messages are all hidden. Files that are still in the log are left alone, because a
    /// failover can undo a floor.
    pub(super) fn delete_expired(&mut self) -> io::Result<()> {
        let catalog = self.archive.catalog();
        let floors = catalog.spans.keys().map(|topic| (&**topic, self.shared.archive_floor(topic)));
        let floors: BTreeMap<_, _> = floors.filter(|(topic, floor)| catalog.spans[*topic].start < *floor).collect();
        let Some(highest) = floors.values().max().copied() else { return Ok(()) };

        let mut expired = Vec::new();
        let mut count = 0;
        let uploads = catalog.uploads.values().take_while(|manifest| manifest.end <= self.log_start);
        for manifest in uploads.take_while(|manifest| manifest.name.base < highest.0) {
            let live = manifest.live_parts(|topic| floors.get(topic).copied().unwrap_or_default());
            let mut parts = manifest.parts();
            parts.retain(|part| {
                live.binary_search(part).is_err() && !self.worker.deleted.contains(&(manifest.name, *part))
            });
            if !parts.is_empty() || live.is_empty() {
                count += parts.len() + 1;
                expired.push(Expired { manifest, parts, is_whole: live.is_empty() });
            }
            if count >= DELETIONS_PER_STEP {
                self.result.has_more = true;
                break;
            }
        }
        if expired.is_empty() {
            return Ok(());
        }
        // A floor can have risen since the state was published.
        self.save_floors(self.log_start)?;
        self.keep_published(floors.iter().map(|(topic, floor)| (*topic, catalog.spans[*topic].end.min(*floor).0)));
        self.publish_state(false)?;
        let mut removed = Vec::new();
        // A truncation can remove the floor by which the remaining uploads have expired.
        let shared = self.shared;
        let truncations = self.step.truncations;
        let result = expired.iter().take_while(|_| shared.log.truncations() == truncations).try_for_each(|expired| {
            self.delete_parts(expired)?;
            removed.extend(expired.is_whole.then_some(expired.manifest.name));
            Ok(())
        });
        self.change_catalog(Vec::new(), &removed);
        result
    }

    /// Deletes the manifest last, so that a crash leaves no object that seems unknown.
    fn delete_parts(&mut self, expired: &Expired<'_>) -> io::Result<()> {
        let backend = &self.archive.backend;
        let name = expired.manifest.name;
        for part in &expired.parts {
            if self.is_writer() {
                backend.delete(&name.path_of(*part))?;
            }
            if backend.has_data_to_move {
                backend.directory.delete(&name.path_of(*part))?;
            }
            self.worker.deleted.insert((name, *part));
        }
        if expired.is_whole && self.is_writer() {
            backend.delete(&name.manifest_path())?;
        }
        if expired.is_whole && backend.has_bucket() {
            backend.directory.delete(&name.manifest_path())?;
        }
        Ok(())
    }
}

struct Expired<'a> {
    manifest: &'a Manifest,
    parts: Vec<Part>,
    /// Whether nothing of the upload remains.
    is_whole: bool,
}
