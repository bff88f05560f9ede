//! The files of a store other than its commit log: which of them a backup holds, and where a broker keeps them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::error::{Error, none_if_missing};
use crate::config::{Broker, StoreOptions};
use crate::env::Disk;
use crate::replication::epochs::Epochs;
use crate::store::{ARCHIVE_DIR, ARCHIVE_MARKER_FILE, quarantine_on_own_disk};

pub(super) const LOG_DIR: &str = "commitlog";
pub(super) const CONFIG_DIR: &str = "config";
pub(super) const EPOCHS: &str = "epochFileCheckpoint";
pub(super) const QUEUE_ENDS: &str = "queueEnds";
pub(super) const SLAVES: &str = "slaves";
pub(super) const RAFT_STATE: &str = "raftState";
pub(super) const RAFT_PEERS: &str = "raftPeers";
pub(super) const REPLICA_ID: &str = "brokerIdentity";
pub(super) const REPLICA_HISTORY: &str = "replicaHistory";

/// The files in the root that describe the data, and are the same for every replica.
pub(super) const DATA_FILES: [&str; 5] =
    ["checkpoint", "deletedTopics", QUEUE_ENDS, "lostMessages", ARCHIVE_MARKER_FILE];
/// The files that describe a replica's place in its group. `identity.rs` decides which of them are restored.
const GROUP_FILES: [&str; 5] = [SLAVES, RAFT_STATE, RAFT_PEERS, REPLICA_ID, REPLICA_HISTORY];

/// The content of state files, by their name in a backup.
pub(super) type StateFiles = BTreeMap<String, Vec<u8>>;

/// The locations of a store's files.
pub(super) struct StorePaths {
    pub(super) store: StoreOptions,
    pub(super) archive: PathBuf,
    epochs: PathBuf,
    replica_id: PathBuf,
}

impl StorePaths {
    pub(super) fn new(broker: &Broker) -> StorePaths {
        let store = broker.store.clone();
        let mode = broker.controller_mode.as_ref();
        let replica_id = mode.map_or_else(|| store.root.join(REPLICA_ID), |mode| mode.identity_file.clone());
        StorePaths { archive: store.root.join(ARCHIVE_DIR), store, epochs: broker.epoch_file(), replica_id }
    }

    /// Returns the paths of a store of `broker` that lies in `root`, whatever the configuration says.
    pub(super) fn in_dir(disk: &dyn Disk, broker: &Broker, root: &Path) -> StorePaths {
        // If `root` is a quarantined store, a log or an archive that was on a separate disk is still there.
        let locate = |configured: &Path, name_in_root: &str| {
            let on_own_disk = root.file_name().map(|name| quarantine_on_own_disk(configured, name));
            on_own_disk.filter(|dir| disk.exists(dir)).unwrap_or_else(|| root.join(name_in_root))
        };
        let commit_log = locate(&broker.store.commit_log, LOG_DIR);
        let archive = locate(&broker.store.root.join(ARCHIVE_DIR), ARCHIVE_DIR);
        let store = StoreOptions { root: root.to_owned(), commit_log, ..broker.store.clone() };
        StorePaths { store, archive, epochs: root.join(EPOCHS), replica_id: root.join(REPLICA_ID) }
    }

    /// Returns the path of the state file that has this name in a backup.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        match name {
            EPOCHS => self.epochs.clone(),
            REPLICA_ID => self.replica_id.clone(),
            _ => self.store.root.join(name),
        }
    }

    /// Returns whether the store has a commit log file or any metadata.
    pub(super) fn has_data(&self, disk: &dyn Disk) -> Result<bool, Error> {
        for dir in [&self.store.commit_log, &self.store.config_dir()] {
            if disk.list(dir).map_err(Error::io("list", dir))?.iter().any(|entry| !entry.is_dir) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn read(&self, disk: &dyn Disk, name: &str) -> Result<Option<Vec<u8>>, Error> {
        let path = self.path(name);
        none_if_missing(disk.read(&path)).map_err(Error::io("read", &path))
    }

    /// Reads all state files except the epochs. A running broker replaces each of them atomically or in one write.
    pub(super) fn read_state_files(&self, disk: &dyn Disk) -> Result<StateFiles, Error> {
        let config_dir = self.store.config_dir();
        let entries = disk.list(&config_dir).map_err(Error::io("list", &config_dir))?;
        if let Some(dir) =
            entries.iter().find(|entry| entry.is_dir && disk.exists(&config_dir.join(&entry.name).join("CURRENT")))
        {
            let path = config_dir.join(&dir.name);
            return Err(Error::Refused(format!("{} is a RocksDB database, which cannot be backed up", path.display())));
        }
        // A `.new` file is still being written, and `timerslots` belongs to the timer log, which is rebuilt.
        let is_wanted = |name: &str| !name.ends_with(".new") && name != "timerslots";
        let config_files = entries.iter().filter(|entry| !entry.is_dir && is_wanted(&entry.name));
        let config_names = config_files.map(|entry| format!("{CONFIG_DIR}/{}", entry.name));
        let mut files = StateFiles::new();
        for name in config_names.chain(DATA_FILES.into_iter().chain(GROUP_FILES).map(str::to_owned)) {
            if let Some(content) = self.read(disk, &name)? {
                files.insert(name, content);
            }
        }
        Ok(files)
    }

    /// Reads the epochs. Like a broker, it falls back to the `.bak` file, because Java may leave the file incomplete.
    pub(super) fn read_epochs(&self, disk: &dyn Disk) -> Result<Epochs, Error> {
        let read = |path: &Path| {
            let content = none_if_missing(disk.read(path)).map_err(Error::io("read", path))?;
            let epochs = content.map(|content| Epochs::from_file(&String::from_utf8_lossy(&content))).transpose();
            epochs.map_err(|error| Error::Refused(format!("{}: {error}", path.display())))
        };
        let backup = self.epochs.with_added_extension("bak");
        match read(&self.epochs) {
            Ok(Some(epochs)) => Ok(epochs),
            Ok(None) => Ok(read(&backup)?.unwrap_or_default()),
            Err(error) => read(&backup)?.ok_or(error),
        }
    }
}
