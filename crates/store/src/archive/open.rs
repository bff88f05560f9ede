//! Loads the catalog when a store is opened. This reads only the store's directory, never the bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mqcontainer_config::ArchiveOptions;
use mqcontainer_env::{Disk, ObjectDirectory, ObjectEntry, ObjectStore, local_timestamp};
use mqcontainer_protocol::ids::{Millis, PhysicalOffset};
use parking_lot::Mutex;

use super::backend::{Backend, read_manifest};
use super::catalog::Catalog;
use super::format::manifest::Manifest;
use super::format::names::{ArchiveId, DATA_DIR, MANIFESTS_DIR, STATE_DIR, StateName, UploadName};
use super::format::state::{self, ReplicaState};
use super::format::waits::Waits;
use super::format::{corrupt, is_damage};
use super::marker::{Found, Marker, Verdict};
use super::{ARCHIVE_DIR, Archive, Knowledge};
use crate::archive_cache::ArchiveCache;
use crate::commit_log::segments::CommitLog;
use crate::error::{Error, ReadError};
use crate::files::owner;
use crate::options::{ArchiveAccess, Options};
use crate::read_mode::ReadMode;

/// The file with the [`ReplicaState`].
pub(super) const REPLICA_FILE: &str = "replica";
/// The file that holds `Knowledge::awaited_end`. An operator removes it if no other replica will ever return.
pub(super) const INCOMPLETE_FILE: &str = "incomplete";
/// The directory for the archives of earlier logs.
pub(super) const SET_ASIDE_DIR: &str = "set-aside";

impl Archive {
    pub(crate) fn new(options: &Options, disk: &Arc<dyn Disk>) -> Archive {
        let dir = options.store.root.join(ARCHIVE_DIR);
        let ArchiveAccess { bucket, cache } = options.archive.clone().unwrap_or_else(|| ArchiveAccess {
            bucket: None,
            cache: ArchiveCache::new(ArchiveOptions::default().cache_bytes),
        });
        let has_data = bucket.is_some() && disk.exists(&dir.join(DATA_DIR));
        Archive {
            backend: Backend::new(ObjectDirectory::new(Arc::clone(disk), dir), bucket, has_data),
            cache,
            is_used: AtomicBool::new(false),
            is_master: AtomicBool::new(false),
            knowledge: Mutex::default(),
            incomplete_file: Mutex::default(),
            outage: Default::default(),
            hidden_counts: Default::default(),
        }
    }
}

/// What startup passes on to the first step.
pub(crate) struct WorkerStart {
    pub(super) copy_id: u64,
    /// A random number from which the names of uploads are derived.
    pub(super) seed: u64,
    pub(super) marker: Marker,
    pub(super) waits: Waits,
    pub(super) has_local_data: bool,
}

/// Must run after recovery, and before the floors are loaded.
pub(crate) fn load(
    archive: &Archive,
    options: &Options,
    log: &CommitLog,
    disk: &dyn Disk,
    now: Millis,
) -> Result<WorkerStart, Error> {
    let root = &options.store.root;
    let dir = root.join(ARCHIVE_DIR);
    if log.written().0 == 0 {
        discard_for_empty_log(disk, root, now).map_err(Error::io("open", &dir))?;
    }
    let mut marker = Marker::read(disk, root)?;
    let mut knowledge = Knowledge::default();
    knowledge.state.is_listed = !archive.backend.has_bucket();
    if marker.is_some() || disk.exists(&dir) {
        let expected = marker.clone().unwrap_or_default();
        read_knowledge(archive, log, disk, root, expected, &mut knowledge).map_err(Error::io("open", &dir))?;
    }
    if marker.is_none() && knowledge.state.id.is_some() {
        // 0.1.1 wrote none. It cannot wait for a step, because a restore opens the store without running one.
        let is_in_bucket = archive.backend.has_bucket() && !archive.backend.has_data_to_move;
        let first = knowledge.to_marker(is_in_bucket);
        match first.write(disk, root) {
            Err(error) if error.is_disk_full() => {}
            result => marker = result.map(|()| Some(first))?,
        }
    }
    let owner = owner::read_marker(disk, root);
    let copy_id = owner.and_then(|owner| u64::from_str_radix(&owner.copy_id, 16).ok());
    let seed = options.owner.as_ref().map_or(0, |(_, random)| *random) ^ now.0.cast_unsigned().rotate_left(20);
    let marker = marker.unwrap_or_default();
    let has_local_data = archive.backend.has_data_to_move && !marker.is_in_bucket;
    let waits = knowledge.state.waits.clone();
    *archive.incomplete_file.lock() = knowledge.awaited_end.is_some();
    *archive.knowledge.lock() = knowledge;
    Ok(WorkerStart { copy_id: copy_id.unwrap_or(0), seed, marker, waits, has_local_data })
}

fn read_knowledge(
    archive: &Archive,
    log: &CommitLog,
    disk: &dyn Disk,
    root: &Path,
    marker: Marker,
    knowledge: &mut Knowledge,
) -> io::Result<()> {
    let dir = root.join(ARCHIVE_DIR);
    if disk.exists(&dir.join(INCOMPLETE_FILE)) {
        let text = String::from_utf8(disk.read(&dir.join(INCOMPLETE_FILE))?).unwrap_or_default();
        knowledge.awaited_end = Some(text.trim().parse().map_or(log.start(), PhysicalOffset));
    }
    let saved = read_replica_file(disk, &dir)?;
    let object_ids = if saved.is_none() { object_ids(&archive.backend.directory)? } else { Vec::new() };
    let found = match &saved {
        Some(state) => {
            let ids = state.id.into_iter().chain(state.previous_id).collect();
            Found::Replica { ids, released_end: state.released_end }
        }
        None => Found::Objects(object_ids.iter().copied().collect()),
    };
    // A directory that once had a marker and has lost it may have been copied from any store.
    let may_be_of_other_store = marker.id.is_none() && matches!(found, Found::Replica { released_end: Some(_), .. });
    let verdict = marker.judge(&found, archive.backend.has_bucket());
    let id = marker.id.or(object_ids.last().copied());
    match (verdict, saved) {
        (Verdict::Missing(missing), _) => {
            knowledge.state = ReplicaState { id, ..ReplicaState::default() };
            knowledge.missing = Some(missing);
            let reason = missing.describe(root);
            tracing::error!(
                reason,
                "the archive is missing, so its messages cannot be read and no commit log file is deleted"
            );
            knowledge.status.failure = Some(reason);
        }
        (_, Some(state)) => {
            knowledge.state = ReplicaState { is_listed: state.is_listed && verdict == Verdict::Intact, ..state };
            read_catalog(archive, log, disk, knowledge)?;
        }
        // Without its floors, the catalog would revive messages. The first step gets both from the published state.
        (_, None) if id.is_some() => knowledge.state = ReplicaState { id, ..ReplicaState::default() },
        (_, None) => return Ok(()),
    }
    knowledge.state.released_end = Some(knowledge.state.released_end.unwrap_or(0).max(marker.released_end));
    knowledge.expected_topics = marker.topics;
    knowledge.state.add_aliases(marker.aliases);
    knowledge.origin = marker.origin;
    knowledge.found_in_bucket = marker.id.filter(|_| marker.was_found_in_bucket && archive.backend.has_bucket());
    knowledge.is_copy = (marker.is_copy || may_be_of_other_store) && knowledge.state.id.is_some();
    if knowledge.is_copy {
        // These are the original's, as are its ids.
        knowledge.state.aliases = BTreeSet::new();
        knowledge.state.unfinished = BTreeSet::new();
    }
    archive.is_used.store(true, Ordering::Release);
    Ok(())
}

fn read_replica_file(disk: &dyn Disk, dir: &Path) -> io::Result<Option<ReplicaState>> {
    let path = dir.join(REPLICA_FILE);
    let decode = |content: Vec<u8>| {
        state::decode(&content).ok_or_else(|| {
            corrupt(format!("remove the file {REPLICA_FILE}, so that the broker rebuilds it from the archive; it"))
        })
    };
    disk.exists(&path).then(|| disk.read(&path).and_then(decode)).transpose()
}

/// Returns the ids in the names of a directory's states and manifests. That of the newest manifest is last.
fn object_ids(directory: &ObjectDirectory) -> io::Result<Vec<ArchiveId>> {
    let states = directory.list(STATE_DIR)?.into_iter().filter_map(|entry| StateName::from_path(&entry.name));
    let uploads = directory.list(MANIFESTS_DIR)?.into_iter().filter_map(|entry| UploadName::from_path(&entry.name));
    Ok(states.map(|name| name.archive).chain(uploads.map(|name| name.archive)).collect())
}

fn read_catalog(archive: &Archive, log: &CommitLog, disk: &dyn Disk, knowledge: &mut Knowledge) -> io::Result<()> {
    let directory = &archive.backend.directory;
    let log_start = log.start();
    // The log has the records of higher floors, unless it was restored from an older copy.
    knowledge.state.floors.values_mut().for_each(|floor| *floor = log_start.0.min(*floor));

    let mut entries = directory.list(MANIFESTS_DIR)?;
    entries.retain(|entry| {
        UploadName::from_manifest_path(&entry.name)
            .is_some_and(|name| name.base >= log_start.0 || !knowledge.state.excluded.contains(&name))
    });
    let mut uploads = BTreeMap::new();
    for result in read_manifests(disk, directory, &entries) {
        match result {
            Ok(manifest) if manifest.name.base < log_start.0 || has_anchor(log, &manifest)? => {
                knowledge.state.excluded.remove(&manifest.name);
                uploads.insert(manifest.name, Arc::new(manifest));
            }
            Ok(manifest) => drop(knowledge.state.excluded.insert(manifest.name)),
            // The first step repairs or reports it.
            Err(error) if is_damage(&error) => knowledge.corrupt_manifests += 1,
            Err(error) => return Err(error),
        }
    }
    knowledge.corrupt_manifests = knowledge.corrupt_manifests.max(knowledge.state.has_corrupt_manifests.into());
    knowledge.catalog = Arc::new(Catalog::new(uploads));
    Ok(())
}

/// Reads several manifests at a time, and returns the results in the order of `entries`.
pub(super) fn read_manifests(
    disk: &dyn Disk,
    objects: &dyn ObjectStore,
    entries: &[ObjectEntry],
) -> Vec<io::Result<Manifest>> {
    let results = Mutex::new(BTreeMap::new());
    let has_failed = AtomicBool::new(false);
    disk.read_in_parallel(entries.len(), &|index| {
        // In an outage, each further read would wait for its own time limit.
        let result = match has_failed.load(Ordering::Relaxed) {
            true => Err(io::Error::other("the read of another manifest has failed")),
            false => read_manifest(objects, &entries[index]),
        };
        has_failed.fetch_or(result.as_ref().is_err_and(|error| !is_damage(error)), Ordering::Relaxed);
        results.lock().insert(index, result);
    });
    results.into_inner().into_values().collect()
}

/// Returns how far a log must reach before it can be compared with an upload.
pub(super) fn anchor_end(manifest: &Manifest) -> PhysicalOffset {
    let anchor = manifest.anchor;
    if anchor.size == 0 { manifest.end } else { anchor.position + i64::from(anchor.size) }
}

/// Returns whether an upload was made from this log. Its file must not have left the log.
pub(super) fn has_anchor(log: &CommitLog, manifest: &Manifest) -> io::Result<bool> {
    let anchor = manifest.anchor;
    if anchor_end(manifest) > log.written() || anchor.size == 0 {
        return Ok(anchor_end(manifest) <= log.written());
    }
    match log.read(anchor.position, anchor.size as usize, ReadMode::Blocking) {
        Ok(Some(record)) => Ok(crc32fast::hash(&record) == anchor.checksum),
        Ok(None) | Err(ReadError::WouldBlock) => Ok(false),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// The marker goes first, because it must not outlast the directory that it describes.
fn discard_for_empty_log(disk: &dyn Disk, root: &Path, now: Millis) -> io::Result<()> {
    if disk.exists(&Marker::path(root)) {
        disk.remove(&Marker::path(root))?;
        disk.sync_dir(root)?;
    }
    let dir = root.join(ARCHIVE_DIR);
    if disk.exists(&dir) { set_aside(disk, &dir, now) } else { Ok(()) }
}

/// Moves an archive out of the way of an empty log, which will reuse its offsets or copy another replica's archive. The
/// files stay in `dir`, which may be a disk of its own.
fn set_aside(disk: &dyn Disk, dir: &Path, now: Millis) -> io::Result<()> {
    let target = dir.join(SET_ASIDE_DIR).join(local_timestamp(now.0));
    let has_data = disk.exists(&dir.join(DATA_DIR));
    if has_data {
        tracing::warn!(dir = %target.display(), "the commit log is empty, so its archive is set aside; delete that \
            directory once another replica has supplied the history, or see docs/operations/archive-recovery.md");
        disk.create_dir(&target)?;
    }
    // The data is last, so that a start after a crash still knows that the rest is worth keeping.
    for name in [REPLICA_FILE, INCOMPLETE_FILE, STATE_DIR, MANIFESTS_DIR, DATA_DIR] {
        let path = dir.join(name);
        match name {
            _ if !disk.exists(&path) => {}
            _ if has_data => disk.rename(&path, &target.join(name))?,
            REPLICA_FILE | INCOMPLETE_FILE => disk.remove(&path)?,
            _ => disk.remove_dir(&path)?,
        }
    }
    if has_data {
        disk.sync_dir(&target)?;
        disk.sync_dir(&dir.join(SET_ASIDE_DIR))?;
    }
    disk.sync_dir(dir)
}
