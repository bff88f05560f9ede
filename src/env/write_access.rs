//! Diagnosis of a data directory that this process cannot write, typically a volume that belongs to root.

use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

/// Maximum number of entries that are checked in one directory.
const ENTRIES_MAX: usize = 100;
/// Number of directory levels that are checked below a data directory.
const DEPTH_MAX: usize = 2;

/// Returns the text of `error`. If one of `dirs` is not writable, appends advice on how to fix the first such
/// directory. This function reads the file system, so call it only after a failure.
#[must_use]
pub fn with_write_access_hint(error: impl ToString, dirs: &[&Path]) -> String {
    let error = error.to_string();
    match dirs.iter().find_map(|dir| advice(dir)) {
        Some(advice) => format!("{error}; {advice}"),
        None => error,
    }
}

/// Returns advice on how to make `dir` writable, or `None` if no problem is found.
fn advice(dir: &Path) -> Option<String> {
    let dir = std::path::absolute(dir).ok()?;
    let nearest_existing = dir.ancestors().find(|ancestor| ancestor.exists())?;
    let (path, cause) = first_unwritable(nearest_existing, if nearest_existing == dir { DEPTH_MAX } else { 0 })?;
    let (path, quoted_dir, user, group) = (path.display(), shell_quote(&dir), geteuid().as_raw(), getegid().as_raw());
    if cause == Errno::ROFS {
        return Some(format!("{path} is on a read-only file system: mount a writable volume at {}", dir.display()));
    }
    // The advised command changes the owner of only the data directory, never of a parent such as /var/lib.
    let mkdir_prefix = if nearest_existing == dir { String::new() } else { format!("mkdir -p {quoted_dir} && ") };
    Some(format!(
        "user {user} may not write to {path}: as root, run: {mkdir_prefix}chown -R {user}:{group} {quoted_dir}"
    ))
}

/// Checks `path` and the entries up to `depth` levels below it. Returns the first one that this process cannot write,
/// and the cause.
fn first_unwritable(path: &Path, depth: usize) -> Option<(PathBuf, Errno)> {
    if let Err(cause @ (Errno::ACCESS | Errno::ROFS)) = accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS) {
        return Some((path.to_owned(), cause));
    }
    let depth = depth.checked_sub(1)?;
    let entries = std::fs::read_dir(path).ok()?.flatten().take(ENTRIES_MAX);
    // Skip `lost+found`: every ext4 volume has one that belongs to root, and nothing needs to write to it.
    entries.filter(|entry| entry.file_name() != "lost+found").find_map(|entry| first_unwritable(&entry.path(), depth))
}

/// Quotes a path for a POSIX shell, if it needs quoting.
fn shell_quote(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
