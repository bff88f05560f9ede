//! Where an archive's objects are: in the store's directory `archive`, or in a bucket.
//!
//! With a bucket, the directory keeps a copy of each manifest, so that a broker knows its min offsets without the
//! bucket. It may also still hold the data from before the bucket was configured.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use mqcontainer_env::{ObjectDirectory, ObjectEntry, ObjectPage, ObjectStore};
use parking_lot::{Mutex, MutexGuard};

use super::format::manifest::{MANIFEST_BYTES_MAX, Manifest};
use super::format::names::{DATA_DIR, UploadName};
use super::format::state::{self, PublishedState, STATE_BYTES_MAX};
use super::format::{corrupt, is_damage};
use super::status::ArchiveStatus;

/// As an [`ObjectStore`], this is the bucket if there is one and otherwise the directory, with counted requests.
pub(super) struct Backend {
    pub(super) directory: ObjectDirectory,
    bucket: Option<Arc<dyn ObjectStore>>,
    /// Whether the directory had data at startup although there is a bucket.
    pub(super) has_data_to_move: bool,
    is_cancelled: AtomicBool,
    /// Only the counters of requests are used.
    counters: Mutex<ArchiveStatus>,
}

impl Backend {
    pub(super) fn new(directory: ObjectDirectory, bucket: Option<Arc<dyn ObjectStore>>, has_data: bool) -> Backend {
        Backend {
            directory,
            has_data_to_move: has_data && bucket.is_some(),
            bucket,
            is_cancelled: AtomicBool::new(false),
            counters: Mutex::default(),
        }
    }

    pub(super) fn has_bucket(&self) -> bool {
        self.bucket.is_some()
    }

    pub(super) fn counters(&self) -> MutexGuard<'_, ArchiveStatus> {
        self.counters.lock()
    }

    pub(super) fn check_not_cancelled(&self) -> io::Result<()> {
        match self.is_cancelled.load(Ordering::Relaxed) {
            true => Err(io::Error::new(io::ErrorKind::Interrupted, "the broker is stopping")),
            false => Ok(()),
        }
    }

    fn request<T>(&self, name: &str, call: impl FnOnce(&dyn ObjectStore) -> io::Result<T>) -> io::Result<T> {
        self.check_not_cancelled()?;
        call(self.bucket.as_deref().unwrap_or(&self.directory)).map_err(|error| {
            self.counters().errors += 1;
            io::Error::new(error.kind(), format!("{name}: {error}"))
        })
    }
}

impl ObjectStore for Backend {
    fn put(&self, name: &str, content: Bytes) -> io::Result<()> {
        let len = content.len() as u64;
        self.counters().requests.put += 1;
        self.request(name, |objects| objects.put(name, content))?;
        self.counters().written_bytes += len;
        Ok(())
    }

    fn get(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        // The directory also has an outdated state, whose name the bucket's state may share.
        if self.has_data_to_move && name.starts_with(DATA_DIR) {
            match self.directory.get(name, range.clone()) {
                Err(error) if is_damage(&error) => {}
                result => return result,
            }
        }
        self.counters().requests.get += 1;
        let bytes = self.request(name, |objects| objects.get(name, range))?;
        self.counters().read_bytes += bytes.len() as u64;
        Ok(bytes)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<ObjectEntry>> {
        self.counters().requests.list += 1;
        self.request(dir, |objects| objects.list(dir))
    }

    fn list_page(&self, dir: &str, after: &str) -> io::Result<ObjectPage> {
        self.counters().requests.list += 1;
        self.request(dir, |objects| objects.list_page(dir, after))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.counters().requests.delete += 1;
        self.request(name, |objects| objects.delete(name))
    }

    fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        self.bucket.iter().for_each(|bucket| bucket.cancel());
    }
}

pub(super) fn read_whole(objects: &dyn ObjectStore, entry: &ObjectEntry, bytes_max: u64) -> io::Result<Bytes> {
    if (1..=bytes_max).contains(&entry.len) {
        objects.get(&entry.name, 0..entry.len)
    } else {
        Err(corrupt(&entry.name))
    }
}

pub(super) fn read_manifest(objects: &dyn ObjectStore, entry: &ObjectEntry) -> io::Result<Manifest> {
    let manifest = Manifest::decode(&read_whole(objects, entry, MANIFEST_BYTES_MAX)?);
    let name = UploadName::from_manifest_path(&entry.name);
    manifest.filter(|manifest| Some(manifest.name) == name).ok_or_else(|| corrupt(&entry.name))
}

pub(super) fn read_state(objects: &dyn ObjectStore, entry: &ObjectEntry) -> io::Result<PublishedState> {
    state::decode(&read_whole(objects, entry, STATE_BYTES_MAX)?).ok_or_else(|| corrupt(&entry.name))
}
