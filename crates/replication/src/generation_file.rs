//! The file `generation`, which says to which group of its name a store belongs. A store of the first generation has it
//! only once it is superseded.
//!
//! ```text
//! generation=2-00000000000000ff
//! foundedWith=1                     until a second replica has joined the group that a restore began here
//! supersededBy=3-0000000000000007   once a master of that generation has responded
//! ```

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use mqcontainer_config::Broker;
use mqcontainer_env::Disk;
use mqcontainer_protocol::generation::Generation;
use mqcontainer_protocol::ids::Millis;
use mqcontainer_store::owner::{self, StoreOwner};
use mqcontainer_store::{Error, file_names, quarantine_store_if_requested};

/// The content of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GenerationFile {
    /// The generation of the store.
    pub generation: Generation,
    /// The number of [`electors`] at the restore that began this generation on this store.
    pub founded_with: Option<usize>,
    /// The newer generation that this replica has found serving.
    pub superseded_by: Option<Generation>,
}

impl From<Generation> for GenerationFile {
    fn from(generation: Generation) -> GenerationFile {
        GenerationFile { generation, ..GenerationFile::default() }
    }
}

impl GenerationFile {
    /// Returns `None` if the content is corrupt. Unknown keys are left to later releases.
    #[must_use]
    pub fn parse(content: &[u8]) -> Option<GenerationFile> {
        let text = std::str::from_utf8(content).ok()?;
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        Some(GenerationFile {
            generation: value("generation")?.parse().ok()?,
            founded_with: value("foundedWith").map(str::parse).transpose().ok()?,
            superseded_by: value("supersededBy").map(str::parse).transpose().ok()?,
        })
    }

    fn to_text(self) -> String {
        let founded_with = self.founded_with.map(|count| format!("foundedWith={count}\n")).unwrap_or_default();
        let superseded_by = self.superseded_by.map(|newer| format!("supersededBy={newer}\n")).unwrap_or_default();
        format!("generation={}\n{founded_with}{superseded_by}", self.generation)
    }

    /// Reads the file. Only groups that elect their master have generations.
    ///
    /// # Errors
    /// The file exists, but is unreadable or corrupt.
    pub fn load(disk: &dyn Disk, config: &Broker) -> Result<GenerationFile, Error> {
        if !config.uses_elections() {
            return Ok(GenerationFile::default());
        }
        let path = path(config);
        let corrupt =
            "it is corrupt; copy it from another replica of this group, or create the file give-way to resync";
        let file = match disk.read(&path) {
            Ok(content) => GenerationFile::parse(&content).ok_or_else(|| io::Error::other(corrupt)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(GenerationFile::default()),
            Err(error) => Err(error),
        };
        file.map_err(|source| Error::Io { action: "read", path, source })
    }

    /// Durably replaces the file, or removes it if it has nothing to say.
    ///
    /// # Errors
    /// The store belongs to another broker, or the file cannot be written.
    pub fn save(self, disk: &dyn Disk, config: &Broker) -> Result<(), Error> {
        owner::check(disk, &config.store, &StoreOwner::of(config))?;
        self.write(disk, config)
    }

    /// Like [`GenerationFile::save`], for a restore, which has locked the store and may change its owner.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(self, disk: &dyn Disk, config: &Broker) -> Result<(), Error> {
        let (root, path) = (&config.store.root, path(config));
        let saved = disk.create_dir(root).and_then(|()| match self == GenerationFile::default() {
            true => disk.remove(&path).and_then(|()| disk.sync_dir(root)),
            false => disk.replace(&path, self.to_text().as_bytes(), None),
        });
        saved.map_err(|source| Error::Io { action: "write", path, source })
    }
}

fn path(config: &Broker) -> PathBuf {
    config.store.root.join(file_names::GENERATION)
}

/// Returns who elects the master according to the configuration: the DLedger voters or the Controllers, sorted.
#[must_use]
pub fn electors(config: &Broker) -> Vec<String> {
    let voters = config.dledger.iter().flat_map(|group| group.voters()).map(|member| format!("n{member}"));
    let controllers = config.controller_mode.iter().flat_map(|mode| mode.controllers.iter().cloned());
    let mut electors = Vec::from_iter(voters.chain(controllers));
    electors.sort();
    electors
}

/// Returns whether the configuration keeps this replica from ever becoming the master.
#[must_use]
pub fn is_learner(config: &Broker) -> bool {
    config.dledger.as_ref().is_some_and(|group| group.learners.contains(&group.me))
        || config.controller_mode.as_ref().is_some_and(|mode| mode.is_learner)
}

/// Makes the next start of a replica quarantine its store.
///
/// # Errors
/// The marker cannot be written.
pub fn request_resync(disk: &dyn Disk, config: &Broker) -> Result<(), Error> {
    let path = config.store.resync_marker();
    // An existing marker may name the directory of a quarantine that has begun.
    if disk.exists(&path) {
        return Ok(());
    }
    owner::check(disk, &config.store, &StoreOwner::of(config))?;
    disk.replace(&path, b"", None).map_err(|source| Error::Io { action: "write", path, source })
}

/// Gives `generation` to a store that is not open, and is empty or about to resync. Whatever it has of another group,
/// such as a vote or an id, is quarantined first. After a crash in between, the store is empty, and asks again.
///
/// # Errors
/// The store cannot be changed.
pub fn adopt(disk: &dyn Disk, config: &Broker, generation: Generation, now: Millis) -> Result<(), Error> {
    let store = &config.store;
    if !disk.exists(&store.resync_marker()) {
        if GenerationFile::load(disk, config)?.generation == generation {
            return Ok(());
        }
        if !disk.exists(&store.config_dir()) {
            return GenerationFile::from(generation).save(disk, config);
        }
        request_resync(disk, config)?;
    }
    // Opening the store quarantines the file with the rest, which leaves the first generation.
    if generation.is_first() {
        return Ok(());
    }
    owner::check(disk, store, &StoreOwner::of(config))?;
    if let Some(dir) = quarantine_store_if_requested(store, disk, now)? {
        tracing::warn!(dir = %dir.display(), %generation, "the store's data was moved to a quarantine directory, and the store starts empty");
    }
    GenerationFile::from(generation).save(disk, config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_read_as_it_was_written_and_a_corrupt_one_is_no_first_generation() {
        let second = Generation::FIRST.next(7);
        for file in [
            GenerationFile::from(second),
            GenerationFile { founded_with: Some(3), ..second.into() },
            GenerationFile { superseded_by: Some(second), ..GenerationFile::default() },
        ] {
            assert_eq!(GenerationFile::parse(file.to_text().as_bytes()), Some(file));
        }
        for corrupt in ["", "generation=", "generation=1\nsupersededBy=x", "generation=1\nfoundedWith=-1", "\0\0"] {
            assert_eq!(GenerationFile::parse(corrupt.as_bytes()), None, "{corrupt:?}");
        }
    }
}
