//! `backup.json`, which describes a backup, and the verified reading of the files that it lists.

use std::path::{Component, Path, PathBuf};

use indicatif::HumanBytes;
use mqcontainer_config::Broker;
use mqcontainer_config::advice::Advice;
use mqcontainer_env::{Disk, create_private_file};
use mqcontainer_store::ARCHIVE_DIR;
use serde::{Deserialize, Serialize};

use super::error::{Error, none_if_missing};
use crate::commands::Table;
use crate::progress::Progress;

const FILE_NAME: &str = "backup.json";
/// The versions of the layout of a backup. A new one is added if an older release could not restore it correctly, and
/// a backup gets the lowest that fits its contents.
const FORMAT_WITHOUT_ARCHIVE: u32 = 1;
const FORMAT_WITH_ARCHIVE: u32 = 2;
/// Files are read in pieces of this many bytes.
pub(super) const CHUNK_BYTES: u64 = 4 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    /// The release that wrote the backup.
    pub(super) version: String,
    /// When the backup began, in milliseconds since 1970.
    pub(super) started_at: i64,
    pub(super) stores: Vec<SavedStore>,
}

/// One store in a backup.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedStore {
    #[serde(flatten)]
    pub(super) summary: StoreSummary,
    /// The subdirectory of the backup that holds the files.
    pub(super) dir: String,
    /// The broker's address for clients, which tells the replicas of one broker name apart.
    pub(super) address: String,
    /// Whether the broker ran in DLedger or Controller mode.
    pub(super) uses_elections: bool,
    /// Whether the configuration made the broker a master.
    pub(super) is_fixed_master: bool,
    /// The length of a commit log file in the store, or `None` if it had none.
    pub(super) log_file_bytes: Option<u64>,
    /// The number of the epoch that wrote the end of the log.
    pub(super) last_epoch: Option<i32>,
    pub(super) files: Vec<SavedFile>,
}

/// What the commands print about a store in a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StoreSummary {
    pub(super) cluster: String,
    pub(super) broker: String,
    /// The configured broker id.
    pub(super) id: i64,
    pub(super) log_start: i64,
    pub(super) log_end: i64,
    /// The total length of the files.
    pub(super) bytes: u64,
    /// The part of `bytes` that belongs to the store's archive directory.
    #[serde(default)]
    pub(super) archive_bytes: u64,
    /// The URL of the broker's directory in the bucket, if the backup refers to messages there.
    #[serde(default)]
    pub(super) bucket: Option<String>,
    /// What the backup of this store may lack.
    pub(super) warnings: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SavedFile {
    /// The path below the store's subdirectory.
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) crc32: u32,
}

impl SavedFile {
    pub(super) fn is_in_archive(&self) -> bool {
        Path::new(&self.name).starts_with(ARCHIVE_DIR)
    }
}

impl Manifest {
    pub(super) fn new(version: String, started_at: i64, stores: Vec<SavedStore>) -> Manifest {
        let has_archive = stores.iter().flat_map(|store| &store.files).any(SavedFile::is_in_archive);
        let format = if has_archive { FORMAT_WITH_ARCHIVE } else { FORMAT_WITHOUT_ARCHIVE };
        Manifest { format, version, started_at, stores }
    }

    pub(super) fn save(&self, backup: &Path) -> Result<(), Error> {
        let path = backup.join(FILE_NAME);
        let content = serde_json::to_vec_pretty(self).map_err(std::io::Error::from);
        content.and_then(|content| create_private_file(&path, &content)).map_err(Error::io("write", &path))
    }

    pub(super) fn load(disk: &dyn Disk, backup: &Path) -> Result<Manifest, Error> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
            version: String,
        }
        let path = backup.join(FILE_NAME);
        let Some(content) = none_if_missing(disk.read(&path)).map_err(Error::io("read", &path))? else {
            return Err(Error::Refused(format!(
                "{} is not a complete backup, because it has no {FILE_NAME}; if it is a copy of a store, make a backup \
                 of it with {}",
                backup.display(),
                Advice::back_up_copy(backup.display())
            )));
        };
        let corrupt = |problem: String| Error::Corrupt { path: path.clone(), problem };
        let malformed = |error: serde_json::Error| corrupt(format!("is malformed ({error})"));
        let Header { format, version } = serde_json::from_slice(&content).map_err(malformed)?;
        if ![FORMAT_WITHOUT_ARCHIVE, FORMAT_WITH_ARCHIVE].contains(&format) {
            let backup = backup.display();
            return Err(Error::Refused(format!("{backup} has format {format}; use mqcontainer {version} or later")));
        }
        let manifest: Manifest = serde_json::from_slice(&content).map_err(malformed)?;
        for store in &manifest.stores {
            let mut names = store.files.iter().map(|file| &file.name).chain([&store.dir]);
            if let Some(name) = names.find(|name| !stays_inside(name)) {
                return Err(corrupt(format!("names {name}, which is outside the backup")));
            }
            if store.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add) != store.summary.bytes {
                return Err(corrupt(format!("does not list all files of {}", store.dir)));
            }
        }
        Ok(manifest)
    }

    /// Returns the store from which to restore `broker`. The choice does not depend on which replica that is, so all
    /// replicas get the same log. A master is preferred to its slave, whose topics and offsets are older.
    pub(super) fn best_store_for(&self, broker: &Broker) -> Option<&SavedStore> {
        let identity = &broker.identity;
        let has_name =
            |store: &&SavedStore| store.summary.cluster == identity.cluster && store.summary.broker == identity.name;
        let replicas = self.stores.iter().filter(has_name);
        replicas.max_by_key(|store| (store.last_epoch, store.is_fixed_master, store.summary.log_end))
    }
}

fn stays_inside(name: &str) -> bool {
    Path::new(name).components().all(|component| matches!(component, Component::Normal(_)))
}

impl StoreSummary {
    pub(super) fn label(&self) -> String {
        format!("{}/{}", self.broker, self.id)
    }

    pub(super) fn table<'a>(stores: impl IntoIterator<Item = &'a StoreSummary>) -> Table {
        let mut table = Table::new(&["BROKER", "CLUSTER", ">LOG START", ">LOG END", ">SIZE"]);
        for store in stores {
            table.row(&[&store.label(), &store.cluster, &store.log_start, &store.log_end, &HumanBytes(store.bytes)]);
        }
        table
    }
}

impl SavedStore {
    /// Checks the length and the checksum of every file.
    pub(super) fn verify(&self, disk: &dyn Disk, backup: &Path) -> Result<(), Error> {
        let progress = Progress::bytes("verifying", self.summary.bytes);
        self.files.iter().try_for_each(|file| {
            self.read_file(disk, backup, file, |_, chunk| {
                progress.advance(chunk.len() as u64);
                Ok(())
            })
        })
    }

    /// Passes the content of `file` to `consume` in pieces, each with its offset. The checksum is compared at the end.
    pub(super) fn read_file(
        &self,
        disk: &dyn Disk,
        backup: &Path,
        file: &SavedFile,
        mut consume: impl FnMut(u64, &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let path: PathBuf = backup.join(&self.dir).join(&file.name);
        let corrupt = |problem: String| Error::Corrupt { path: path.clone(), problem };
        let opened = none_if_missing(disk.open_to_read(&path)).map_err(Error::io("open", &path))?;
        let opened = opened.ok_or_else(|| corrupt("is missing".to_owned()))?;
        let size = opened.size().map_err(Error::io("inspect", &path))?;
        if size != file.bytes {
            return Err(corrupt(format!("has {size} bytes instead of {}", file.bytes)));
        }
        let mut checksum = crc32fast::Hasher::new();
        let mut chunk = Vec::new();
        let mut offset = 0;
        while offset < size {
            chunk.resize(usize::try_from(CHUNK_BYTES.min(size - offset)).unwrap_or(0), 0);
            opened.read_exact_at(offset, &mut chunk).map_err(Error::io("read", &path))?;
            checksum.update(&chunk);
            consume(offset, &chunk)?;
            offset += CHUNK_BYTES;
        }
        if checksum.finalize() == file.crc32 { Ok(()) } else { Err(corrupt("has the wrong checksum".to_owned())) }
    }
}
