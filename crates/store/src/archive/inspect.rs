//! An archive without its store, for the commands that list, verify and restore it. Everything here blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use mqcontainer_env::{Disk, ObjectEntry, ObjectStore, is_plain_name};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};

use super::backend::{read_state, read_whole};
use super::catalog::{Catalog, RunRef};
use super::format::entry::{ENTRY_BYTES, Entry};
use super::format::manifest::{Manifest, ObjectSummary};
use super::format::names::{ArchiveId, MANIFESTS_DIR, Part, STATE_DIR, SignName, StateName, UploadName};
use super::format::state::{self, PublishedState, ReplicaState, STATE_BYTES_MAX, SavedFloors, SignOfLife};
use super::format::{corrupt, is_damage};
use super::marker::Marker;
use super::open::{INCOMPLETE_FILE, REPLICA_FILE, SET_ASIDE_DIR, read_manifests};
use super::succession::Life;

/// What is stored for one broker name.
pub struct Contents {
    /// One archive for each installation that has used the place, ordered by their newest message.
    pub archives: Vec<StoredArchive>,
    /// The objects that belong to none of them. A running upload is among these.
    pub unknown: Vec<ObjectEntry>,
    /// Whether this is the directory of a replica that was still waiting for older uploads from another replica.
    pub is_incomplete: bool,
}

/// The archive of one installation.
pub struct StoredArchive {
    /// Its id.
    pub id: ArchiveId,
    /// The objects that are missing, or whose corruption a listing shows.
    pub damaged: Vec<Damage>,
    /// The archive that has outlived and replaced this one, if it is that of a lost site or of a copy that has ended.
    pub superseded_by: Option<ArchiveId>,
    state: PublishedState,
    catalog: Catalog,
    newest_sign: Option<SignOfLife>,
    /// The floors below which objects have been deleted.
    deleted_below: SavedFloors,
    /// Whether the state no longer is the stored one.
    is_altered: bool,
}

/// A missing or corrupt object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The object's name.
    pub object: String,
    /// Whether the object is missing rather than corrupt.
    pub is_missing: bool,
    /// The topics that have messages in it, as far as that is known.
    pub topics: Vec<Arc<str>>,
}

/// The messages of one topic that have not expired.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoredTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The number of messages.
    pub messages: u64,
    /// The size of their records.
    pub bytes: u64,
    /// The store time of the oldest.
    pub oldest: Millis,
    /// The store time of the newest.
    pub newest: Millis,
    /// The retention with which the newest was archived, in milliseconds.
    pub retention_millis: i64,
    /// The longest retention with which any of them was archived, in milliseconds.
    pub longest_retention_millis: i64,
    /// The topic's settings, unless the broker had not published them yet.
    pub definition: Option<serde_json::Value>,
}

/// Returns the directory below a bucket's prefix that the replicas of one broker share.
#[must_use]
pub fn bucket_dir(cluster: &str, broker: &str) -> String {
    format!("{cluster}/{broker}")
}

/// Returns each [`bucket_dir`] that has a manifest or a state. `objects` are all those below the bucket's prefix.
///
/// # Errors
/// A request fails.
pub fn list_bucket_dirs(objects: &dyn ObjectStore) -> io::Result<BTreeSet<String>> {
    let dir_of = |entry: ObjectEntry| {
        let (cluster, rest) = entry.name.split_once('/')?;
        let (broker, path) = rest.split_once('/')?;
        let is_of_archive = matches!(FileKind::of(path), FileKind::Manifest { .. } | FileKind::State);
        Some(bucket_dir(cluster, broker)).filter(|dir| is_of_archive && is_plain_name(dir))
    };
    Ok(objects.list("")?.into_iter().filter_map(dir_of).collect())
}

/// What a copy of a store's archive directory must know about one of its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// Never changes. It is created after the data of its upload, and deleted after that data.
    Manifest {
        /// The start of the commit log file that the upload covers.
        base: PhysicalOffset,
    },
    /// Never changes. A file that the archive does not know has this kind too.
    Data,
    /// Has floors, and is replaced before the data that they hide is deleted. It may forget a floor once the manifests
    /// of that data are gone.
    State,
    /// Exists while the replica may lack uploads from before its log.
    IncompleteMarker,
    /// Is being written, or was set aside.
    Ignored,
}

impl FileKind {
    /// Returns the kind of the file at `path`, which is relative to the directory.
    #[must_use]
    pub fn of(path: &str) -> FileKind {
        match UploadName::from_manifest_path(path) {
            Some(name) => FileKind::Manifest { base: PhysicalOffset(name.base) },
            None if path == REPLICA_FILE || StateName::from_path(path).is_some() => FileKind::State,
            None if path == INCOMPLETE_FILE => FileKind::IncompleteMarker,
            None if is_file_of_replica(path) || SignName::from_path(path).is_some() => FileKind::Ignored,
            None => FileKind::Data,
        }
    }
}

/// Lists only the manifests.
///
/// # Errors
/// A request fails.
pub fn list_manifests(objects: &dyn ObjectStore) -> io::Result<Vec<ObjectEntry>> {
    let mut entries = objects.list(MANIFESTS_DIR)?;
    entries.retain(|entry| UploadName::from_manifest_path(&entry.name).is_some());
    Ok(entries)
}

/// Returns whether a file in a store's archive directory is no object.
pub(super) fn is_file_of_replica(path: &str) -> bool {
    // A crash can leave the temporary file of a write.
    [REPLICA_FILE, INCOMPLETE_FILE].contains(&path)
        || path.ends_with(".new")
        || path.strip_prefix(SET_ASIDE_DIR).is_some_and(|rest| rest.starts_with('/'))
}

/// Reads the manifests and states below one broker's prefix, or in one store's archive directory.
///
/// # Errors
/// A request fails.
pub fn read_contents(disk: &dyn Disk, objects: &dyn ObjectStore) -> io::Result<Contents> {
    // The manifests come first, so that the data of each is already there for the second listing.
    let manifests = objects.list(MANIFESTS_DIR)?;
    let manifests: BTreeMap<_, _> =
        manifests.into_iter().filter_map(|entry| Some((UploadName::from_manifest_path(&entry.name)?, entry))).collect();
    let mut all = objects.list("")?;
    let replica = read_replica_file(objects, &all)?;
    let is_incomplete = all.iter().any(|entry| entry.name == INCOMPLETE_FILE);
    all.retain(|entry| !is_file_of_replica(&entry.name));
    let states: BTreeMap<_, _> =
        all.iter().filter_map(|entry| Some((StateName::from_path(&entry.name)?, entry))).collect();
    let mut newest_states: BTreeMap<_, _> = manifests.keys().map(|name| (name.archive, None)).collect();
    newest_states.extend(states.iter().map(|(name, entry)| (name.archive, Some(*entry))));

    let mut archives = Vec::new();
    for (id, state) in newest_states {
        archives.push(StoredArchive::read(disk, objects, id, state, &replica, &manifests)?);
    }
    // Uploads that another archive includes are not an archive of their own.
    let included: Vec<_> = archives.iter().flat_map(|archive| archive.state.included.clone()).collect();
    archives.retain(|archive| {
        states.keys().any(|name| name.archive == archive.id)
            || manifests.keys().any(|name| name.archive == archive.id && !included.contains(name))
    });
    let sizes: BTreeMap<_, _> = all.iter().map(|entry| (entry.name.as_str(), entry.len)).collect();
    archives.iter_mut().for_each(|archive| archive.check_sizes(&sizes));
    find_successors(&mut archives, objects, &all)?;
    archives.sort_by_key(StoredArchive::newest_time);
    all.retain(|entry| {
        let upload = UploadName::from_path(&entry.name);
        let is_known =
            |name| manifests.contains_key(&name) && archives.iter().any(|it| it.state.has_upload(it.id, name));
        StateName::from_path(&entry.name).is_none()
            && SignName::from_path(&entry.name).is_none()
            && !upload.is_some_and(is_known)
    });
    Ok(Contents { archives, unknown: all, is_incomplete })
}

/// Reads the signs of life, and notes which archives are superseded.
fn find_successors(archives: &mut [StoredArchive], objects: &dyn ObjectStore, all: &[ObjectEntry]) -> io::Result<()> {
    for entry in all {
        let id = SignName::from_path(&entry.name).map(|name| name.archive);
        let Some(archive) = archives.iter_mut().find(|archive| Some(archive.id) == id) else { continue };
        let sign = match read_whole(objects, entry, STATE_BYTES_MAX) {
            Err(error) if is_damage(&error) => None,
            content => state::decode::<SignOfLife>(&content?),
        };
        archive.newest_sign = archive.newest_sign.into_iter().chain(sign).max_by_key(|sign| sign.written_at);
    }
    let lives: Vec<Life> = archives.iter().map(StoredArchive::life).collect();
    for (archive, life) in archives.iter_mut().zip(&lives) {
        let successors = lives.iter().filter(|other| other.supersedes(life));
        archive.superseded_by = successors.max_by_key(|other| other.last_seen_at).map(|other| other.id);
    }
    Ok(())
}

/// Returns an empty state if the file is absent, as in a bucket, or corrupt.
fn read_replica_file(objects: &dyn ObjectStore, listing: &[ObjectEntry]) -> io::Result<ReplicaState> {
    let entry = listing.iter().find(|entry| entry.name == REPLICA_FILE && entry.len <= STATE_BYTES_MAX);
    match entry.map(|entry| objects.get(&entry.name, 0..entry.len)) {
        Some(Ok(bytes)) => Ok(state::decode(&bytes).unwrap_or_default()),
        Some(Err(error)) if !is_damage(&error) => Err(error),
        _ => Ok(ReplicaState::default()),
    }
}

impl StoredArchive {
    fn read(
        disk: &dyn Disk,
        objects: &dyn ObjectStore,
        id: ArchiveId,
        state_entry: Option<&ObjectEntry>,
        replica: &ReplicaState,
        manifests: &BTreeMap<UploadName, ObjectEntry>,
    ) -> io::Result<StoredArchive> {
        let mut damaged = Vec::new();
        let mut note = |object: String, is_missing| damaged.push(Damage { object, is_missing, topics: Vec::new() });
        let state = match state_entry.map(|entry| (entry, read_state(objects, entry))) {
            Some((_, Ok(state))) => Some(state),
            Some((_, Err(error))) if !is_damage(&error) => return Err(error),
            Some((entry, Err(_))) => {
                note(entry.name.clone(), false);
                None
            }
            None => {
                note(StateName { generation: 0, archive: id }.path(), true);
                None
            }
        };
        let mut state = state.unwrap_or_default();
        // On a full disk, a replica saves its floors only in its own file.
        if replica.id == Some(id) {
            replica.floors.iter().for_each(|(topic, floor)| state::raise(&mut state.floors, topic, *floor));
        }
        let own = manifests.iter().filter(|(name, _)| state.has_upload(id, **name));
        let entries: Vec<_> = own.map(|(_, entry)| entry.clone()).collect();
        let mut uploads = BTreeMap::new();
        for (entry, result) in entries.iter().zip(read_manifests(disk, objects, &entries)) {
            match result {
                Ok(manifest) => drop(uploads.insert(manifest.name, Arc::new(manifest))),
                // The broker has just deleted it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if is_damage(&error) => note(entry.name.clone(), false),
                Err(error) => return Err(error),
            }
        }
        Ok(StoredArchive {
            id,
            damaged,
            superseded_by: None,
            state,
            catalog: Catalog::new(uploads),
            newest_sign: None,
            deleted_below: SavedFloors::new(),
            is_altered: false,
        })
    }

    fn life(&self) -> Life {
        let signed_at = self.last_sign_of_life().unwrap_or_default();
        Life {
            id: self.id,
            aliases: self.state.aliases.clone(),
            origin: self.state.origin.clone(),
            // The messages of a copy can all be older than the copy itself.
            last_seen_at: signed_at.max(self.newest_time().unwrap_or_default()).0.max(self.state.origin.started_at),
            sign_interval_millis: self.newest_sign.map_or(0, |sign| sign.interval_millis),
        }
    }

    /// Returns when a master last reported that it uses the archive. A directory and 0.1.1 have no such reports.
    #[must_use]
    pub fn last_sign_of_life(&self) -> Option<Millis> {
        self.newest_sign.map(|sign| Millis(sign.written_at))
    }

    /// Returns the installations that this one was copied from, directly or not.
    #[must_use]
    pub fn ancestors(&self) -> &BTreeSet<ArchiveId> {
        &self.state.origin.ancestors
    }

    /// Returns whether this archive has uploads that were written under another's id.
    #[must_use]
    pub fn uses_objects_of(&self, id: ArchiveId) -> bool {
        id != self.id && self.state.included.iter().any(|name| name.archive == id)
    }

    /// Makes the purged, expired and deleted messages visible again, as far as their objects still exist.
    pub fn include_removed(&mut self) {
        self.state.floors = self.deleted_below.clone();
        self.is_altered = true;
    }

    /// Leaves out the uploads that have a message from `time` or later.
    pub fn end_before(&mut self, time: Millis) {
        let mut uploads = self.catalog.uploads.clone();
        let later = uploads.extract_if(.., |_, manifest| manifest.runs.iter().any(|run| run.latest_time >= time));
        self.state.excluded.extend(later.map(|(name, _)| name));
        self.catalog = Catalog::new(uploads);
        self.is_altered = true;
    }

    /// Returns the topics that have messages of a deleted predecessor which cannot be served, because the queue offsets
    /// were used again. Each comes with the store time of the first message that reuses one.
    #[must_use]
    pub fn recreated_topics(&self) -> BTreeMap<Arc<str>, Millis> {
        let mut topics = BTreeMap::new();
        for manifest in self.catalog.uploads.values() {
            for run in &manifest.runs {
                let topic = manifest.topic_of(run);
                let first = &self.catalog.topics[topic][&run.queue][0];
                if (self.floor(topic)..first.first_position).contains(&run.last_position) {
                    let time = topics.entry(Arc::clone(topic)).or_insert(first.first_time);
                    *time = first.first_time.min(*time);
                }
            }
        }
        topics
    }

    fn floor(&self, topic: &str) -> PhysicalOffset {
        PhysicalOffset(self.state.floors.get(topic).copied().unwrap_or(0))
    }

    fn live_objects(&self) -> impl Iterator<Item = (&Manifest, Part, ObjectSummary)> {
        self.catalog.uploads.values().flat_map(|manifest| {
            let parts = manifest.live_parts(|topic| self.floor(topic)).into_iter();
            parts.filter_map(|part| Some((&**manifest, part, manifest.summary_of(part)?)))
        })
    }

    fn check_sizes(&mut self, sizes: &BTreeMap<&str, u64>) {
        let damaged = self.live_objects().filter_map(|(manifest, part, summary)| {
            let len = sizes.get(manifest.name.path_of(part).as_str());
            (len != Some(&summary.len.into())).then(|| damage(manifest, part, len.is_none()))
        });
        let damaged: Vec<_> = damaged.collect();
        self.damaged.extend(damaged);
        for manifest in self.catalog.uploads.values() {
            let is_gone = |part| !sizes.contains_key(manifest.name.path_of(part).as_str());
            for run in &manifest.runs {
                let topic = manifest.topic_of(run);
                if run.last_position < self.floor(topic) && is_gone(Part::Data(run.object)) {
                    state::raise(&mut self.deleted_below, topic, run.last_position.0 + 1);
                }
            }
        }
    }

    /// Returns whether the state, and with it the floors and deletions, could be read. Without it, a restore would revive
    /// removed messages.
    #[must_use]
    pub fn has_state(&self) -> bool {
        !self.damaged.iter().any(|damage| StateName::from_path(&damage.object).is_some())
    }

    /// Returns whether all manifests could be read. If not, the last offsets of the queues are uncertain.
    #[must_use]
    pub fn has_all_manifests(&self) -> bool {
        self.unreadable_uploads().next().is_none()
    }

    fn unreadable_uploads(&self) -> impl Iterator<Item = UploadName> {
        self.damaged.iter().filter_map(|damage| UploadName::from_manifest_path(&damage.object))
    }

    /// Returns the names of the objects that have not expired, and of those that are known to be damaged.
    #[must_use]
    pub fn needed_objects(&self) -> BTreeSet<String> {
        let live = self.live_objects().map(|(manifest, part, _)| manifest.name.path_of(part));
        live.chain(self.damaged.iter().map(|damage| damage.object.clone())).collect()
    }

    /// Returns the number of objects that have messages or their indexes, and have not expired.
    #[must_use]
    pub fn object_count(&self) -> u64 {
        self.live_objects().count() as u64
    }

    /// Returns the size of those objects.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.live_objects().map(|(_, _, summary)| u64::from(summary.len)).sum()
    }

    /// Returns the store time of the newest message, even if it has expired.
    #[must_use]
    pub fn newest_time(&self) -> Option<Millis> {
        self.catalog.uploads.values().flat_map(|manifest| &manifest.runs).map(|run| run.latest_time).max()
    }

    /// Returns the commit log offset at or after which a restored log must start.
    #[must_use]
    pub fn end(&self) -> PhysicalOffset {
        let uploads = || self.catalog.uploads.values();
        // An unreadable manifest may be repaired later, and its file probably had the size of the others.
        let file_bytes = uploads().map(|manifest| manifest.end.0 - manifest.name.base).max().unwrap_or(1);
        let unreadable = self.unreadable_uploads().map(|name| PhysicalOffset(name.base.saturating_add(file_bytes)));
        uploads().map(|manifest| manifest.end).chain(unreadable).max().unwrap_or_default()
    }

    /// Returns the offset after the last message of each queue, by topic and queue id, even if a floor hides it.
    #[must_use]
    pub fn queue_ends(&self) -> BTreeMap<String, BTreeMap<i32, i64>> {
        let mut ends: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
        for (topic, queues) in &self.catalog.topics {
            let last_runs = queues.values().filter_map(|chain| chain.last());
            ends.insert(topic.to_string(), last_runs.map(|run| (run.queue.0, run.offsets().end)).collect());
        }
        ends
    }

    /// Returns the topics that have messages, in name order.
    ///
    /// # Errors
    /// A request fails. One is needed for each queue in which a floor divides a run.
    pub fn topics(&self, objects: &dyn ObjectStore) -> io::Result<Vec<StoredTopic>> {
        let mut topics = Vec::new();
        for (name, queues) in &self.catalog.topics {
            let floor = self.floor(name);
            let definition = self.state.topics.get(&**name).cloned();
            let mut topic =
                StoredTopic { name: Arc::clone(name), oldest: Millis(i64::MAX), definition, ..Default::default() };
            let mut counted_ends = BTreeMap::new();
            for run in queues.values().flat_map(|chain| chain.iter()).filter(|run| run.last_position >= floor) {
                let first = first_visible(objects, run, floor)?;
                let counted_to = counted_ends.insert(run.queue.0, run.offsets().end).unwrap_or(0);
                topic.messages += (run.offsets().end - counted_to.max(first.offset)).max(0).unsigned_abs();
                topic.bytes += u64::from(run.bytes - first.start);
                topic.oldest = topic.oldest.min(first.store_time);
                let retention_millis = run.manifest.topics[run.topic as usize].retention_millis;
                topic.longest_retention_millis = topic.longest_retention_millis.max(retention_millis);
                if run.latest_time >= topic.newest {
                    topic.newest = run.latest_time;
                    topic.retention_millis = retention_millis;
                }
            }
            topics.extend((topic.messages > 0).then_some(topic));
        }
        Ok(topics)
    }

    /// Reads every object that has not expired, and returns all damage. `on_read` gets the size of each object.
    ///
    /// # Errors
    /// A request fails for another reason than damage.
    pub fn verify(&self, objects: &dyn ObjectStore, mut on_read: impl FnMut(u64)) -> io::Result<Vec<Damage>> {
        let mut damaged = self.damaged.clone();
        for (manifest, part, summary) in self.live_objects() {
            let path = manifest.name.path_of(part);
            if self.damaged.iter().all(|damage| damage.object != path) {
                match objects.get(&path, 0..summary.len.into()) {
                    Ok(content) if ObjectSummary::of(&content) == summary => {}
                    Err(error) if !is_damage(&error) => return Err(error),
                    result => {
                        let is_missing = result.is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
                        damaged.push(damage(manifest, part, is_missing));
                    }
                }
            }
            on_read(summary.len.into());
        }
        Ok(damaged)
    }

    /// Attaches a store to this archive by writing the catalog into `directory`, the store's archive directory. The
    /// store's log must start at or after [`StoredArchive::end`] before the store is opened.
    ///
    /// # Errors
    /// A write fails.
    pub fn attach(&self, directory: &dyn ObjectStore) -> io::Result<()> {
        for manifest in self.catalog.uploads.values() {
            directory.put(&manifest.name.manifest_path(), manifest.encode().into())?;
        }
        // An archive directory has its own states, from which the broker would take the floors again.
        let stored = directory.list(STATE_DIR)?.into_iter().filter_map(|entry| StateName::from_path(&entry.name)).max();
        if let Some(newest) = stored.filter(|_| self.is_altered) {
            let name = StateName { generation: newest.generation.saturating_add(1), archive: self.id };
            directory.put(&name.path(), state::encode(&self.state)?.into())?;
        }
        let state = ReplicaState {
            id: Some(self.id),
            // Damage must not count here, because only a broker that has listed the archive replaces a corrupt state.
            is_listed: true,
            has_corrupt_manifests: !self.has_all_manifests(),
            // A floor can lie beyond the remaining uploads, where the new log will have other messages.
            floors: self.state.floors.iter().map(|(topic, floor)| (topic.clone(), self.end().0.min(*floor))).collect(),
            excluded: self.state.excluded.clone(),
            ..ReplicaState::default()
        };
        directory.put(REPLICA_FILE, state::encode(&state)?.into())?;
        directory.delete(INCOMPLETE_FILE)
    }

    /// Records in the store at `root` that it has this archive.
    ///
    /// # Errors
    /// The write fails.
    pub fn mark_store(&self, disk: &dyn Disk, root: &Path, is_in_bucket: bool) -> Result<(), crate::Error> {
        let topics = self.catalog.topics.keys().map(ToString::to_string).collect();
        Marker {
            id: Some(self.id),
            topics,
            is_in_bucket,
            was_found_in_bucket: is_in_bucket,
            is_copy: true,
            ..Marker::default()
        }
        .write(disk, root)
    }
}

fn damage(manifest: &Manifest, part: Part, is_missing: bool) -> Damage {
    let runs = manifest.runs.iter().filter(|run| part == Part::Data(run.object));
    let mut topics: Vec<_> = runs.map(|run| Arc::clone(manifest.topic_of(run))).collect();
    topics.dedup();
    Damage { object: manifest.name.path_of(part), is_missing, topics }
}

struct FirstVisible {
    offset: i64,
    /// See [`Entry::start`].
    start: u32,
    store_time: Millis,
}

/// Counts the whole run if its entries are damaged.
fn first_visible(objects: &dyn ObjectStore, run: &RunRef, floor: PhysicalOffset) -> io::Result<FirstVisible> {
    let whole = FirstVisible { offset: run.first_offset, start: 0, store_time: run.first_time };
    if floor <= run.first_position {
        return Ok(whole);
    }
    let upload = run.manifest.name;
    let path = upload.path_of(Part::Data(run.object));
    let found = objects.get(&path, run.entries()).and_then(|bytes| {
        for (bytes, index) in bytes.as_chunks::<ENTRY_BYTES>().0.iter().zip(0..) {
            let entry = Entry::decode(bytes, upload, run, index).ok_or_else(|| corrupt(&path))?;
            if entry.position >= floor {
                let offset = run.first_offset + i64::from(index);
                return Ok(FirstVisible { offset, start: entry.start, store_time: entry.store_time });
            }
        }
        Err(corrupt(&path))
    });
    found.or_else(|error| if is_damage(&error) { Ok(whole) } else { Err(error) })
}
