//! Loads the catalog when a store is opened. This reads only the store's directory, never the bucket.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::backend::{ArchiveAccess, Backend, read_manifest};
use super::catalog::Catalog;
use super::format::manifest::Manifest;
use super::format::names::{DATA_DIR, MANIFESTS_DIR, STATE_DIR, StateName, UploadName};
use super::format::state::{self, ReplicaState};
use super::format::{corrupt, is_damage};
use super::work::Worker;
use super::{ARCHIVE_DIR, Archive, ArchiveCache, Knowledge};
use crate::config::ArchiveOptions;
use crate::env::{Disk, ObjectDirectory, ObjectEntry, ObjectStore, local_timestamp};
use crate::protocol::ids::{Millis, PhysicalOffset};
use crate::store::files::owner;
use crate::store::shared::Shared;
use crate::store::{Error, Options, ReadError, ReadMode};

/// The file with the [`ReplicaState`].
pub(super) const REPLICA_FILE: &str = "replica";
/// The file that holds `Knowledge::awaited_end`. An operator removes it if no other replica will ever return.
pub(super) const INCOMPLETE_FILE: &str = "incomplete";
/// The directory for the archives of earlier logs.
pub(super) const SET_ASIDE_DIR: &str = "set-aside";

impl Archive {
    pub(in crate::store) fn new(options: &Options, disk: &Arc<dyn Disk>) -> Archive {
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
            knowledge: Mutex::default(),
            outage: Default::default(),
            hidden_counts: Default::default(),
            worker: Mutex::default(),
        }
    }
}

/// Must run after recovery, and before the floors are loaded.
pub(in crate::store) fn load(shared: &Shared, disk: &dyn Disk, now: Millis) -> Result<(), Error> {
    let archive = &shared.archive;
    let dir = shared.options.store.root.join(ARCHIVE_DIR);
    let mut knowledge = Knowledge::default();
    knowledge.state.is_listed = !archive.backend.has_bucket();
    if disk.exists(&dir) {
        let result = match shared.log.written() {
            PhysicalOffset(0) => set_aside(disk, &dir, now),
            _ => read_knowledge(shared, disk, &dir, &mut knowledge),
        };
        result.map_err(Error::io("open", &dir))?;
    }
    *archive.knowledge() = knowledge;

    let marker = owner::read_marker(disk, &shared.options.store.root);
    let copy_id = marker.and_then(|marker| u64::from_str_radix(&marker.copy_id, 16).ok());
    let seed = shared.options.owner.as_ref().map_or(0, |(_, random)| *random) ^ now.0.cast_unsigned().rotate_left(20);
    *archive.worker.lock().unwrap_or_else(PoisonError::into_inner) = Worker::new(copy_id.unwrap_or(0), seed);
    Ok(())
}

fn read_knowledge(shared: &Shared, disk: &dyn Disk, dir: &Path, knowledge: &mut Knowledge) -> io::Result<()> {
    let directory = &shared.archive.backend.directory;
    let log_start = shared.log.start();
    if disk.exists(&dir.join(INCOMPLETE_FILE)) {
        let text = String::from_utf8(disk.read(&dir.join(INCOMPLETE_FILE))?).unwrap_or_default();
        knowledge.awaited_end = Some(text.trim().parse().map_or(log_start, PhysicalOffset));
    }
    if !disk.exists(&dir.join(REPLICA_FILE)) {
        // Without its floors, the catalog would revive messages. The first step gets both from the published state.
        let states = directory.list(STATE_DIR)?;
        let newest_state = states.iter().filter_map(|entry| StateName::from_path(&entry.name)).max();
        let manifests = directory.list(MANIFESTS_DIR)?;
        let newest_upload = manifests.iter().filter_map(|entry| UploadName::from_manifest_path(&entry.name)).max();
        let id = newest_upload.map(|name| name.archive).or(newest_state.map(|name| name.archive));
        if id.is_some() {
            knowledge.state = ReplicaState { id, ..ReplicaState::default() };
            shared.archive.is_used.store(true, Ordering::Release);
        }
        return Ok(());
    }
    knowledge.state = state::decode(&disk.read(&dir.join(REPLICA_FILE))?).ok_or_else(|| {
        corrupt(format!("remove the file {REPLICA_FILE}, so that the broker rebuilds it from the archive; it"))
    })?;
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
            Ok(manifest) if manifest.name.base < log_start.0 || has_anchor(shared, &manifest)? => {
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
    shared.archive.is_used.store(true, Ordering::Release);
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
        results.lock().unwrap_or_else(PoisonError::into_inner).insert(index, result);
    });
    results.into_inner().unwrap_or_else(PoisonError::into_inner).into_values().collect()
}

/// Returns whether an upload was made from this log. Its file must not have left the log.
pub(super) fn has_anchor(shared: &Shared, manifest: &Manifest) -> io::Result<bool> {
    let anchor = manifest.anchor;
    if manifest.end > shared.log.written() || anchor.size == 0 {
        return Ok(manifest.end <= shared.log.written());
    }
    match shared.log.read(anchor.position, anchor.size as usize, ReadMode::Blocking) {
        Ok(Some(record)) => Ok(crc32fast::hash(&record) == anchor.checksum),
        Ok(None) | Err(ReadError::WouldBlock) => Ok(false),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Moves an archive out of the way of an empty log, which will reuse its offsets or copy another replica's archive. The
/// files stay in `dir`, which may be a disk of its own.
fn set_aside(disk: &dyn Disk, dir: &Path, now: Millis) -> io::Result<()> {
    let target = dir.join(SET_ASIDE_DIR).join(local_timestamp(now.0));
    let has_data = disk.exists(&dir.join(DATA_DIR));
    if has_data {
        tracing::warn!(dir = %target.display(), "the commit log is empty, so its archive is set aside; delete that \
            directory once another replica has supplied the history, or see mqcontainer archive restore");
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
