//! Finds and reads the ACL 1.0 files that a configuration names.

use std::path::{Path, PathBuf};

use super::BrokerAccess;
use crate::env::Disk;

/// Maximum number of files and directories below `acl.directory`. The limit also stops the search in a cycle of
/// symbolic links.
const ENTRIES_MAX: usize = 1_000;

impl BrokerAccess {
    /// Returns the name and content of each file in Java's order: every YAML file below `acl.directory`, then
    /// `acl.file`. Blocks on disk I/O.
    pub(crate) fn read_acl_files(&self, disk: &dyn Disk) -> Result<Vec<(String, String)>, String> {
        let mut paths = Vec::new();
        find_yaml_files(disk, &self.acl_directory, &mut paths, &mut 0)?;
        if disk.exists(&self.acl_file) && !paths.contains(&self.acl_file) {
            paths.push(self.acl_file.clone());
        }
        let read = |path: PathBuf| {
            let content = disk.read(&path).map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
            Ok((path.display().to_string(), String::from_utf8_lossy(&content).into_owned()))
        };
        paths.into_iter().map(read).collect()
    }
}

/// Adds the YAML files below `dir` to `found`, recursively. `entry_count` counts the directory entries visited so far.
fn find_yaml_files(
    disk: &dyn Disk,
    dir: &Path,
    found: &mut Vec<PathBuf>,
    entry_count: &mut usize,
) -> Result<(), String> {
    for entry in disk.list(dir).map_err(|error| format!("{} cannot be listed: {error}", dir.display()))? {
        *entry_count += 1;
        if *entry_count > ENTRIES_MAX {
            return Err(format!("acl.directory has more than {ENTRIES_MAX} entries"));
        }
        let path = dir.join(&entry.name);
        if entry.is_dir {
            find_yaml_files(disk, &path, found, entry_count)?;
        } else if path.extension().is_some_and(|extension| extension == "yml" || extension == "yaml") {
            found.push(path);
        }
    }
    Ok(())
}
