//! Unpacks, copies and writes the stores of earlier releases in `tests/fixtures/stores`.

use std::fs;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use mqcontainer_store::file_names::ENTRIES;
use tempfile::TempDir;

use super::{TestResult, paths};

/// The stores that one release has written.
pub struct Version {
    /// Their format version.
    pub number: u32,
    pub archive: PathBuf,
}

impl Version {
    /// Unpacks the stores into a new directory, which the test may change.
    pub fn unpack(&self) -> TestResult<TempDir> {
        let dir = tempfile::tempdir()?;
        let mut archive = tar::Archive::new(GzDecoder::new(fs::File::open(&self.archive)?));
        // A commit log file expires by its modification time, so the age of the archive must not show.
        archive.set_preserve_mtime(false);
        archive.unpack(dir.path())?;
        Ok(dir)
    }
}

/// Returns the stores of format version `first` and of all later ones. An archive's name starts with its format version.
pub fn versions(first: u32) -> Vec<Version> {
    let entries = fs::read_dir(paths::repository().join("tests/fixtures/stores")).unwrap();
    let mut versions: Vec<Version> = entries
        .filter_map(|entry| {
            let archive = entry.unwrap().path();
            let name = archive.file_name()?.to_str()?.strip_suffix(".tar.gz")?;
            let number = name.split('-').next()?.parse().unwrap();
            (number >= first).then_some(Version { number, archive })
        })
        .collect();
    versions.sort_by(|a, b| a.archive.cmp(&b.archive));
    assert!(!versions.is_empty(), "there are no stores of format version {first}");
    versions
}

/// Returns the binary that the environment variable `WRITER` names, or else this build.
pub fn writer_program() -> String {
    std::env::var("WRITER").unwrap_or_else(|_| paths::program().to_owned())
}

pub fn copy_dir(from: &Path, to: &Path) -> TestResult<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else if entry.file_name() != "timerwheel" {
            // `timerwheel` is a sparse file of 37 MiB that only Java reads.
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Asserts that the table of a store's files has every entry of `root`. A backup would silently omit any other.
pub fn assert_files_are_classified(root: &Path) {
    for entry in fs::read_dir(root).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        // A kill can interrupt the replacement of a file.
        let name = name.strip_suffix(".new").unwrap_or(&name);
        let is_known = ENTRIES.iter().any(|entry| entry.name == name);
        assert!(is_known, "{} has {name}, which crates/store/src/files/file_names.rs lacks", root.display());
    }
}
