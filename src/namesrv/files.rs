//! What a NameServer keeps: the key-value configuration, and beside it the broker names that are closed for writes. Blocks: for the I/O pool.
//!
//! Java's NameServers of one machine share `$HOME/namesrv/kvConfig.json` without knowing, and each write takes the other's keys away. Here
//! the first that finds or makes the folder has the files, and any other says so and writes nothing. It may get them when the first one has
//! ended, but only as it has read them: whatever was written since would be lost.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::StartError;
use super::table::KvConfig;
use crate::env::{Disk, LockGuard};
use crate::protocol::json;

/// What the second one is told while the first one runs.
const IN_USE_MESSAGE: &str =
    "another NameServer of this machine uses this file: give this one its own with kvConfigPath";

/// And afterwards.
const CHANGED_MESSAGE: &str = "another NameServer of this machine has changed this file since this one read it: start this one again, or give it its own \
    with kvConfigPath";

/// One of the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum File {
    /// `kvConfigPath`, Java's.
    KeyValues,
    /// Ours: the names that `mqadmin wipeWritePerm` has closed, as a list.
    Unwritable,
}

impl File {
    const ALL: [File; 2] = [File::KeyValues, File::Unwritable];
}

/// What each file holds; none when there is no such file.
type Contents = [Option<Vec<u8>>; File::ALL.len()];

/// The files, and whether they are this NameServer's.
pub(super) struct Files {
    key_values: PathBuf,
    disk: Arc<dyn Disk>,
    state: Mutex<LockState>,
}

#[derive(Default)]
struct LockState {
    lock: Option<Box<dyn LockGuard>>,
    /// Without the lock: what they held when they were read.
    loaded: Contents,
}

impl Files {
    pub(super) fn new(key_values: PathBuf, disk: Arc<dyn Disk>) -> Files {
        Files { key_values, disk, state: Mutex::default() }
    }

    pub(super) fn path(&self, file: File) -> PathBuf {
        match file {
            File::KeyValues => self.key_values.clone(),
            File::Unwritable => self.key_values.with_added_extension("unwritable"),
        }
    }

    /// The key-value configuration and the names that are closed for writes; nothing where there is no file.
    pub(super) fn read(&self) -> Result<(KvConfig, BTreeSet<String>), StartError> {
        let mut state = self.state();
        // Without its folder there is nothing to take away from anybody, and a folder is made only when there is something to keep.
        if self.key_values.parent().is_none_or(|dir| self.disk.exists(dir)) {
            match self.lock() {
                Ok(lock) => state.lock = Some(lock),
                Err(error) => {
                    let path = self.key_values.display();
                    tracing::warn!(%path, %error, "changes of the key-value configuration will not be kept");
                }
            }
        }
        let read_error = |reason: String| StartError::KvConfig { path: self.key_values.clone(), reason };
        let key_values = self.content(File::KeyValues).map_err(|error| read_error(error.to_string()))?;
        let kv_config = key_values.as_deref().map_or_else(|| Ok(KvConfig::default()), json::from_java);
        let kv_config = kv_config.map_err(|error| read_error(error.to_string()))?;
        // A broker that gets messages too early is no reason to find none at all.
        let unwritable = self.content(File::Unwritable).unwrap_or_else(|error| {
            self.warn_unwritable(&error);
            None
        });
        let names = unwritable.as_deref().map_or_else(|| Ok(BTreeSet::new()), json::from_java);
        let names = names.unwrap_or_else(|error| {
            self.warn_unwritable(&error);
            BTreeSet::new()
        });
        if state.lock.is_none() {
            state.loaded = [key_values, unwritable];
        }
        Ok((kv_config, names))
    }

    /// The previous key-value configuration stays as `.bak`, as Java's `MixAll.string2File` leaves it.
    pub(super) fn replace(&self, file: File, content: &[u8]) -> io::Result<()> {
        if let Some(dir) = self.key_values.parent() {
            self.disk.create_dir(dir)?;
        }
        self.acquire()?;
        let path = self.path(file);
        let backup = (file == File::KeyValues).then(|| path.with_added_extension("bak"));
        self.disk.replace(&path, content, backup.as_deref())
    }

    /// Makes the files this NameServer's if they are not yet.
    fn acquire(&self) -> io::Result<()> {
        let mut state = self.state();
        if state.lock.is_some() {
            return Ok(());
        }
        let lock = self.lock()?;
        for (file, read) in File::ALL.into_iter().zip(&state.loaded) {
            if self.content(file)? != *read {
                return Err(io::Error::other(CHANGED_MESSAGE));
            }
        }
        *state = LockState { lock: Some(lock), loaded: Contents::default() };
        Ok(())
    }

    fn lock(&self) -> io::Result<Box<dyn LockGuard>> {
        let lock = self.disk.lock(&self.key_values.with_added_extension("lock"));
        lock.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::new(error.kind(), IN_USE_MESSAGE),
            _ => error,
        })
    }

    fn content(&self, file: File) -> io::Result<Option<Vec<u8>>> {
        match self.disk.read(&self.path(file)) {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn warn_unwritable(&self, error: &dyn std::fmt::Display) {
        let path = self.path(File::Unwritable);
        tracing::warn!(path = %path.display(), %error, "brokers may get messages again that mqadmin wipeWritePerm has closed");
    }

    fn state(&self) -> MutexGuard<'_, LockState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
