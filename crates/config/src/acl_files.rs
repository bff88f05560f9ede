//! Finds and reads the ACL 1.0 files that a configuration names.

use std::io;
use std::path::{Path, PathBuf};

use mqcontainer_env::Disk;

use super::BrokerAccess;
use super::pasted_text::yaml_text;

/// Maximum number of files and directories below `acl.directory`. The limit also stops the search in a cycle of
/// symbolic links.
const ENTRIES_MAX: usize = 1_000;

/// In a mounted ConfigMap or Secret, a link to a sibling directory, which is searched anyway.
const KUBERNETES_LINK: &str = "..data";

impl BrokerAccess {
    /// Returns the name and content of each file in Java's order: every YAML file below `acl.directory`, then
    /// `acl.file`. Blocks on disk I/O.
    pub fn read_acl_files(&self, disk: &dyn Disk) -> Result<Vec<(String, String)>, String> {
        let mut paths = Vec::new();
        find_yaml_files(disk, &self.acl_directory, &mut paths, &mut 0)?;
        if disk.exists(&self.acl_file) && !paths.contains(&self.acl_file) {
            paths.push(self.acl_file.clone());
        }
        let read = |path: PathBuf| {
            let content = disk.read(&path).map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
            Ok((path.display().to_string(), yaml_text(&content)))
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
        if !entry.is_dir && path.extension().is_some_and(|extension| extension == "yml" || extension == "yaml") {
            found.push(path);
        } else if entry.is_dir || (entry.name != KUBERNETES_LINK && is_link_to_dir(disk, &path)) {
            find_yaml_files(disk, &path, found, entry_count)?;
        }
    }
    Ok(())
}

/// Returns whether `path`, which is not itself a directory, leads to one. Java follows such links. A directory that may
/// not be read counts too, so that its accounts are not skipped silently.
fn is_link_to_dir(disk: &dyn Disk, path: &Path) -> bool {
    disk.list(path).err().is_none_or(|error| error.kind() == io::ErrorKind::PermissionDenied)
}
