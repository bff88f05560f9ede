//! Reads the permissions of a directory tree.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Returns everything below `dir`, with its permission bits.
pub fn modes(dir: &Path) -> Vec<(PathBuf, u32)> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(modes(&path));
        }
        found.push((path.clone(), path.metadata().unwrap().permissions().mode() & 0o777));
    }
    found
}

/// Returns everything below `dir` to which other users of the machine have access.
pub fn open_to_others(dir: &Path) -> Vec<PathBuf> {
    modes(dir).into_iter().filter(|(_, mode)| mode & 0o007 != 0).map(|(path, _)| path).collect()
}
